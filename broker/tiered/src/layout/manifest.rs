//! A validated manifest: where each chunk and index is stored, and how it is encoded.

use std::ops::Range;

use bytes::Bytes;

use super::bounds::{BLOCK_BYTES, CHUNKS_MAX, INDEX_BYTES_MAX, MANIFEST_BYTES_MAX, READ_CHUNK_BYTES_MAX};
use super::checksums::Checksums;
use super::codec::{Codec, ENCRYPTION_BYTES};
use super::document::{self, ChunkIndex, Document, Encryption, Extent};
use super::{IndexKind, chunk_sizes};
use crate::segment::RemoteSegment;

/// What is needed to read a segment's objects.
#[derive(Debug)]
pub struct Manifest {
    /// The size of the original file.
    pub(crate) size_bytes: u32,
    /// The size of all chunks but the last, in the original file. At least 1.
    pub(crate) chunk_bytes: u32,
    /// What encryption adds to each chunk.
    overhead: u32,
    /// Where each chunk ends in the object. Empty if that can be computed.
    ends: Vec<u64>,
    /// In the order of [`IndexKind`].
    pub(super) indexes: [Extent; 5],
    pub(super) codec: Codec,
    pub(super) checksums: Option<Checksums>,
}

/// The size of the blocks of a segment with these chunks.
pub(super) fn block_bytes(codec: &Codec, chunk_bytes: u32) -> u32 {
    let unit = codec.unit_bytes(chunk_bytes);
    (BLOCK_BYTES / unit).max(1) * unit
}

impl Manifest {
    /// The size of the parts of the original file that can be read without downloading more.
    pub(crate) fn block_bytes(&self) -> u32 {
        self.checksums
            .as_ref()
            .map_or_else(|| block_bytes(&self.codec, self.chunk_bytes), |sums| sums.block_size)
    }

    /// The stored size of an index; 0 if the segment has none.
    pub(crate) fn index_bytes(&self, kind: IndexKind) -> usize {
        self.indexes[kind as usize].size as usize
    }

    /// An estimate of the memory that this value occupies.
    pub(crate) fn memory_bytes(&self) -> usize {
        let checksum_bytes = size_of::<u32>() * (self.size_bytes / self.block_bytes()) as usize;
        size_of::<Manifest>() + size_of_val(self.ends.as_slice()) + self.codec.memory_bytes() + checksum_bytes
    }

    pub(super) fn stored_index(&self, kind: IndexKind) -> Range<u64> {
        let Extent { position, size } = self.indexes[kind as usize];
        u64::from(position)..u64::from(position) + u64::from(size)
    }

    /// The number of chunks.
    pub(super) fn count(&self) -> u32 {
        self.size_bytes.div_ceil(self.chunk_bytes)
    }

    /// The chunks that have the bytes of `range`, which is not empty.
    pub(super) fn covering(&self, range: &Range<u32>) -> Range<u32> {
        range.start / self.chunk_bytes..range.end.div_ceil(self.chunk_bytes)
    }

    /// A chunk's bytes in the original file.
    pub(super) fn original(&self, chunk: u32) -> Range<u32> {
        let start = chunk * self.chunk_bytes;
        start..(start + self.chunk_bytes).min(self.size_bytes)
    }

    /// The bytes of `chunks` in the object.
    pub(super) fn stored(&self, chunks: Range<u32>) -> Range<u64> {
        let start = |chunk: u32| match chunk.checked_sub(1) {
            None => 0,
            Some(previous) => self.ends.get(previous as usize).copied().unwrap_or_else(|| {
                u64::from(self.original(previous).end) + u64::from(chunk) * u64::from(self.overhead)
            }),
        };
        start(chunks.start)..start(chunks.end)
    }

    /// The part of the original file that is verified together with `range`.
    fn verified_with(&self, range: &Range<u32>) -> Range<u32> {
        let whole = self.checksums.as_ref().map_or(range.clone(), |checksums| checksums.covering(range));
        whole.start..whole.end.min(self.size_bytes)
    }

    /// The bytes of the object that are needed for `range` of the original file, which is not empty.
    pub(super) fn needed(&self, range: &Range<u32>) -> Range<u64> {
        let whole = self.verified_with(range);
        match self.codec.is_transforming() {
            true => self.stored(self.covering(&whole)),
            false => whole.start.into()..whole.end.into(),
        }
    }

    /// Decodes and verifies `range` of the original file from the bytes that are [needed](Self::needed) for it.
    pub(super) fn extract(&self, stored: Bytes, range: Range<u32>) -> Result<Bytes, String> {
        let whole = self.verified_with(&range);
        let bytes = if self.codec.is_transforming() { self.decode(stored, whole.clone())? } else { stored };
        if let Some(checksums) = &self.checksums {
            checksums.verify(whole.start, &bytes)?;
        }
        Ok(bytes.slice((range.start - whole.start) as usize..(range.end - whole.start) as usize))
    }

    /// Decodes `range` of the original file from `stored`, which has exactly the chunks that cover it.
    fn decode(&self, mut stored: Bytes, range: Range<u32>) -> Result<Bytes, String> {
        let mut out = Vec::new();
        for chunk in self.covering(&range) {
            let (original, extent) = (self.original(chunk), self.stored(chunk..chunk + 1));
            let encoded = stored.split_to((extent.end - extent.start) as usize);
            let decoded =
                self.codec.decode(encoded, original.len()).map_err(|why| format!("chunk {chunk}: {why}"))?;
            // A part of a chunk is copied, so that a cache does not hold more memory than it counts.
            if original == range {
                return Ok(decoded);
            }
            let (start, end) = (range.start.max(original.start), range.end.min(original.end));
            out.reserve_exact(range.len() - out.len());
            out.extend_from_slice(
                &decoded[(start - original.start) as usize..(end - original.start) as usize],
            );
        }
        Ok(out.into())
    }

    /// Checks the chunk index against the sizes, and returns the value for `ends`.
    fn parse_ends(&self, index: &ChunkIndex) -> Result<Vec<u64>, String> {
        let (count, is_compressed) = (self.count(), self.codec.is_compressed);
        let Some(last) = count.checked_sub(1) else { return Ok(Vec::new()) };
        let stored = |chunk| Some(self.original(chunk).len() as u32 + self.overhead);
        let is_right = index.final_transformed_chunk_size == stored(last)
            && (last == 0 || index.transformed_chunk_size == stored(0));
        let text = match (index.kind.as_str(), is_compressed, &index.transformed_chunks) {
            (document::FIXED, false, None) if is_right => return Ok(Vec::new()),
            (document::VARIABLE, true, Some(text)) => text,
            (kind, ..) => {
                return Err(format!("its {kind:.20} chunk index does not fit its size or compression"));
            }
        };
        if count > CHUNKS_MAX {
            return Err(format!("it has {count} compressed chunks, and the limit is {CHUNKS_MAX}"));
        }
        let (mut ends, mut end) = (Vec::with_capacity(count as usize), 0);
        for (chunk, size) in (0..).zip(chunk_sizes::decode(text, count as usize)?) {
            let frame_bytes_max = zstd::zstd_safe::compress_bound(self.original(chunk).len());
            if size <= self.overhead || (size - self.overhead) as usize > frame_bytes_max {
                return Err(format!("chunk {chunk} cannot have {size} bytes"));
            }
            end += u64::from(size);
            ends.push(end);
        }
        Ok(ends)
    }
}

/// A manifest whose data key has not been unwrapped yet.
pub(super) struct Parsed {
    pub(super) manifest: Manifest,
    pub(super) encryption: Option<Encryption>,
    pub(super) segment: Option<RemoteSegment>,
}

impl Parsed {
    pub(super) fn parse(json: &[u8]) -> Result<Parsed, String> {
        if json.len() > MANIFEST_BYTES_MAX {
            return Err(format!("it has more than {MANIFEST_BYTES_MAX} bytes"));
        }
        // The parser's message quotes the input, at any length.
        let mut document: Document =
            serde_json::from_slice(json).map_err(|error| format!("{:.200}", error.to_string()))?;
        if document.version != document::VERSION {
            return Err(format!("its version is {:.20}, and only 1 is supported", document.version));
        }
        let overhead = if document.encryption.is_some() { ENCRYPTION_BYTES } else { 0 };
        let (index, size_bytes) = (&document.chunk_index, document.chunk_index.original_file_size);
        if index.original_chunk_size == 0 || size_bytes > i32::MAX as u32 {
            return Err("its chunk size or file size is out of range".to_owned());
        }
        let chunk_bytes = index.original_chunk_size.min(size_bytes).max(1);
        if (document.compression || overhead > 0) && chunk_bytes > READ_CHUNK_BYTES_MAX {
            return Err(format!(
                "its chunks have {chunk_bytes} bytes, and compressed or encrypted ones may have {READ_CHUNK_BYTES_MAX}"
            ));
        }
        let indexes = parse_indexes(&document.segment_indexes, overhead)?;
        let codec = Codec { is_compressed: document.compression, cipher: None };
        let checksums = document.remote_log_segment_metadata.as_mut().and_then(|own| own.checksums.take());
        let unit = codec.unit_bytes(chunk_bytes);
        if checksums.as_ref().is_some_and(|sums| !sums.fit(size_bytes) || sums.block_size < unit) {
            return Err("its checksums do not fit its size or its chunks".to_owned());
        }
        let mut manifest =
            Manifest { size_bytes, chunk_bytes, overhead, ends: Vec::new(), indexes, codec, checksums };
        manifest.ends = manifest.parse_ends(index)?;
        let segment = document.remote_log_segment_metadata.map(|own| own.segment(size_bytes)).transpose()?;
        Ok(Parsed { manifest, encryption: document.encryption, segment })
    }

    /// Checks that this is the manifest of `listed`.
    pub(super) fn check(&self, listed: &RemoteSegment) -> Result<(), String> {
        let size = self.manifest.size_bytes;
        if size != listed.size_bytes {
            return Err(format!("it describes {size} bytes, but the segment has {}", listed.size_bytes));
        }
        let Some(own) = &self.segment else { return Ok(()) };
        if (own.id.partition, own.id.uuid) != (listed.id.partition, listed.id.uuid) {
            return Err("it belongs to another segment".to_owned());
        }
        let (found, expected) = (own.start_offset..=own.end_offset, listed.start_offset..=listed.end_offset);
        if found != expected {
            return Err(format!("it describes the offsets {found:?}, but the segment has {expected:?}"));
        }
        Ok(())
    }
}

fn parse_indexes(indexes: &document::Indexes, overhead: u32) -> Result<[Extent; 5], String> {
    let transaction = indexes.transaction.unwrap_or_default();
    let all =
        [indexes.offset, indexes.timestamp, indexes.producer_snapshot, indexes.leader_epoch, transaction];
    let mut end = 0;
    for Extent { position, size } in all.into_iter().filter(|extent| extent.size > 0) {
        if size <= overhead || size - overhead > INDEX_BYTES_MAX {
            return Err(format!("it has an index of {size} bytes, and the limit is {INDEX_BYTES_MAX}"));
        }
        if position != end {
            return Err("its indexes overlap or leave a gap".to_owned());
        }
        end += size;
    }
    Ok(all)
}
