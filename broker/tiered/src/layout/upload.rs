//! Uploads a segment: the log, then the indexes, and the manifest last, whose presence shows that the others are complete.

use std::sync::Arc;

use bytes::Bytes;
use thalweg_engine_core::log::SegmentIndexes;

use super::bounds::{BATCH_BYTES, CHUNKS_MAX, INDEX_BYTES_MAX, WRITTEN_CHUNK_BYTES_MAX};
use super::checksums::Checksums;
use super::codec::{Codec, ENCRYPTION_BYTES};
use super::document::{self, ChunkIndex, Description, Document, Encryption, Extent};
use super::parts::{PartWriter, Pieces};
use super::{ObjectError, Objects, Source, chunk_sizes, manifest, name};
use crate::segment::RemoteSegment;

/// Where a batch has its magic byte.
const MAGIC_POSITION: usize = 16;
/// Where the compression type is in the low bits: for magic 2, and for the older formats.
const COMPRESSION_POSITION: usize = 22;
const OLD_COMPRESSION_POSITION: usize = 17;
const COMPRESSION_MASK: u8 = 7;

impl Objects {
    /// Stores the three objects of `segment`, and returns its custom metadata. They are durable when it returns.
    ///
    /// # Errors
    /// Also if `source` does not deliver exactly the segment's size. Objects may remain, which [`Objects::delete`] removes.
    pub async fn upload(
        &self,
        segment: &RemoteSegment,
        indexes: &SegmentIndexes,
        source: &mut dyn Source,
    ) -> Result<Option<Bytes>, ObjectError> {
        let key = self.key(segment);
        let refuse = |why: String| ObjectError::Invalid(format!("Failed to upload {key}: {why}"));
        let all_indexes = [
            indexes.offset.clone(),
            indexes.time.clone(),
            indexes.producer_snapshot.clone(),
            indexes.leader_epochs.clone(),
            indexes.transactions.clone().unwrap_or_default(),
        ];
        // What cannot be read back or listed is refused before anything is stored.
        if all_indexes.iter().any(|index| index.len() > INDEX_BYTES_MAX as usize)
            || segment.size_bytes > i32::MAX as u32
        {
            return Err(refuse(format!("it exceeds 2 GiB, or an index exceeds {INDEX_BYTES_MAX} bytes")));
        }
        let custom_bytes = self.custom(segment, u64::from(u32::MAX)).map_or(0, |custom| custom.len());
        if custom_bytes > self.config.custom_metadata_bytes_max {
            return Err(refuse(format!(
                "its custom metadata needs {custom_bytes} bytes. Raise remote.log.metadata.custom.metadata.max.bytes, or \
                 remove fields from rsm.config.custom.metadata.fields.include"
            )));
        }

        let mut input = Input {
            source,
            key: &key,
            pending: Pieces::default(),
            missing: segment.size_bytes as usize,
            has_ended: false,
        };
        let (codec, encryption) = self.choose_codec(&mut input).await?;
        let (chunk_index, checksums, log_bytes) =
            self.upload_log(&mut input, segment.size_bytes, &codec).await?;
        let (extents, indexes_bytes) = self.upload_indexes(&key, all_indexes, &codec).await?;
        let [offset, timestamp, producer_snapshot, leader_epoch, transaction] = extents;
        let transaction = indexes.transactions.is_some().then_some(transaction);
        let document = Document {
            version: document::VERSION.to_owned(),
            chunk_index,
            segment_indexes: document::Indexes {
                offset,
                timestamp,
                producer_snapshot,
                leader_epoch,
                transaction,
            },
            compression: codec.is_compressed,
            encryption,
            remote_log_segment_metadata: Some(Description::of(segment, checksums)),
        };
        let json = serde_json::to_vec(&document).map_err(|error| refuse(error.to_string()))?;
        let stored_bytes = log_bytes + indexes_bytes + json.len() as u64;
        self.store.put(&format!("{key}{}", name::MANIFEST), vec![json.into()]).await?;
        Ok(self.custom(segment, stored_bytes))
    }

    async fn choose_codec(&self, input: &mut Input<'_>) -> Result<(Codec, Option<Encryption>), ObjectError> {
        // The plugin cannot read a variable chunk index without chunks.
        let mut is_compressed = self.config.compression && input.missing > 0;
        if is_compressed && self.config.compression_heuristic {
            input.fill(COMPRESSION_POSITION + 1).await?;
            let is_old = input.pending.byte_at(MAGIC_POSITION).is_some_and(|magic| magic < 2);
            let attributes =
                input.pending.byte_at(if is_old { OLD_COMPRESSION_POSITION } else { COMPRESSION_POSITION });
            is_compressed = attributes.is_some_and(|attributes| attributes & COMPRESSION_MASK == 0);
        }
        if !self.keyring.is_encrypting() {
            return Ok((Codec { is_compressed, cipher: None }, None));
        }
        let keyring = Arc::clone(&self.keyring);
        let created = self.offload(move || keyring.create()).await?;
        let (cipher, encryption) =
            created.map_err(|why| ObjectError::Key(format!("Failed to upload {}: {why}", input.key)))?;
        Ok((Codec { is_compressed, cipher: Some(Arc::new(cipher)) }, Some(encryption)))
    }

    async fn upload_log(
        &self,
        input: &mut Input<'_>,
        size: u32,
        codec: &Codec,
    ) -> Result<(ChunkIndex, Option<Checksums>, u64), ObjectError> {
        let (mut chunk_bytes, mut batch_bytes) = (self.config.chunk_bytes, BATCH_BYTES);
        if codec.is_transforming() {
            chunk_bytes = chunk_bytes.clamp(size.div_ceil(CHUNKS_MAX).max(1), WRITTEN_CHUNK_BYTES_MAX);
            batch_bytes = batch_bytes.next_multiple_of(chunk_bytes as usize);
        }
        let mut writer = PartWriter::new(self, format!("{}{}", input.key, name::LOG));
        let (mut sizes, mut stored_bytes) = (Vec::new(), 0);
        let mut checksums =
            codec.cipher.is_none().then(|| Checksums::new(manifest::block_bytes(codec, chunk_bytes)));
        while !input.has_ended || input.pending.bytes() > 0 {
            input.fill(batch_bytes).await?;
            let mut pieces = input.pending.take(batch_bytes);
            if let Some(checksums) = &mut checksums {
                pieces.iter().for_each(|piece| checksums.append(piece));
            }
            if codec.is_transforming() {
                let codec = codec.clone();
                pieces = self
                    .encode(input.key, move || codec.encode(&pieces.concat(), chunk_bytes as usize))
                    .await?;
            }
            stored_bytes += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
            if codec.is_compressed {
                sizes.extend(pieces.iter().map(|chunk| chunk.len() as u32));
            }
            writer.write(pieces).await?;
        }
        writer.finish().await?;

        let mut index = ChunkIndex {
            kind: if codec.is_compressed { document::VARIABLE } else { document::FIXED }.to_owned(),
            original_chunk_size: chunk_bytes,
            original_file_size: size,
            ..ChunkIndex::default()
        };
        if codec.is_compressed {
            index.transformed_chunks =
                Some(self.encode(input.key, move || chunk_sizes::encode(&sizes)).await?);
        } else {
            let overhead = if codec.cipher.is_some() { ENCRYPTION_BYTES } else { 0 };
            let last = size.checked_sub(1).map_or(0, |end| end % chunk_bytes + 1 + overhead);
            (index.transformed_chunk_size, index.final_transformed_chunk_size) =
                (Some(chunk_bytes + overhead), Some(last));
        }
        Ok((index, checksums, stored_bytes))
    }

    async fn upload_indexes(
        &self,
        key: &str,
        mut indexes: [Bytes; 5],
        codec: &Codec,
    ) -> Result<([Extent; 5], u64), ObjectError> {
        if let Some(cipher) = codec.cipher.clone() {
            let seal = move || {
                for index in indexes.iter_mut().filter(|index| !index.is_empty()) {
                    *index = cipher.seal(index)?;
                }
                Ok(indexes)
            };
            indexes = self.encode(key, seal).await?;
        }
        let mut end = 0;
        let extents = indexes.each_ref().map(|index| {
            let extent = Extent { position: end, size: index.len() as u32 };
            end += extent.size;
            extent
        });
        let mut writer = PartWriter::new(self, format!("{key}{}", name::INDEXES));
        writer.write(indexes.into()).await?;
        writer.finish().await?;
        Ok((extents, end.into()))
    }

    async fn encode<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, ObjectError> {
        self.offload(work)
            .await?
            .map_err(|error| ObjectError::Invalid(format!("Failed to compress or encrypt {key}: {error}")))
    }
}

/// The segment's bytes, checked against its size.
struct Input<'a> {
    source: &'a mut dyn Source,
    key: &'a str,
    pending: Pieces,
    /// What the source has yet to deliver.
    missing: usize,
    has_ended: bool,
}

impl Input<'_> {
    /// Reads until `bytes` are pending, or to the end.
    async fn fill(&mut self, bytes: usize) -> Result<(), ObjectError> {
        let key = self.key;
        let fail =
            |why: String| ObjectError::Source(format!("Failed to read the local segment for {key}: {why}"));
        while self.pending.bytes() < bytes && !self.has_ended {
            let pieces = self.source.next().await.map_err(fail)?;
            self.has_ended = pieces.is_empty();
            let left = self.missing.checked_sub(pieces.iter().map(Bytes::len).sum());
            self.missing = left.ok_or_else(|| fail("it is longer than its listed size".to_owned()))?;
            if self.has_ended && self.missing > 0 {
                return Err(fail(format!("it is {} bytes shorter than its listed size", self.missing)));
            }
            self.pending.extend(pieces);
        }
        Ok(())
    }
}
