//! The objects of a segment, in the layout of Aiven's plugin.
//!
//! A segment is three objects, `PREFIXtopic-TOPICID/PARTITION/START-UUID` with these endings:
//!
//! | ending | content |
//! |---|---|
//! | `.log` | The segment file in chunks, each optionally compressed and then encrypted |
//! | `.indexes` | The indexes end to end, each optionally encrypted |
//! | `.rsm-manifest` | JSON that locates the chunks and indexes, describes the segment, and has its checksums |
//!
//! Invariants: a manifest exists only while the other two objects are complete. What comes from the store is validated
//! before it sizes an allocation. Compression and cryptography never run on the caller's thread. Nothing is cached here.

mod bounds;
mod checksums;
mod chunk_sizes;
mod codec;
mod document;
mod keyring;
mod manifest;
mod name;
mod parts;
mod scan;
mod tally;
pub mod testing;
#[cfg(test)]
mod tests;
mod upload;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, try_join};
use thalweg_config::tiered::{Backend, TieredConfig};
use thalweg_engine_core::format::topic_id;

pub(crate) use self::bounds::BLOCK_BYTES;
use self::keyring::Keyring;
pub use self::manifest::Manifest;
use self::manifest::Parsed;
use self::name::Custom;
pub use self::scan::Scan;
pub(crate) use self::tally::{Counted, Tally};
use crate::segment::RemoteSegment;
use crate::store::{Store, StoreError};

/// Why an operation on a segment's objects has failed. The messages name the object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The local segment could not be read, or does not have its listed size.
    #[error("{0}")]
    Source(String),
    /// An object is damaged, belongs to another segment, or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// An encryption key is missing or wrong.
    #[error("{0}")]
    Key(String),
}

/// The bytes of a segment that is being uploaded.
pub trait Source {
    /// The next bytes; empty at the end.
    fn next(&mut self) -> LocalBoxFuture<'_, Result<Vec<Bytes>, String>>;
}

/// One of a segment's indexes, in the order in which they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum IndexKind {
    Offset,
    Time,
    ProducerSnapshot,
    LeaderEpochs,
    Transactions,
}

/// Writes, reads and deletes the objects of segments. All shards share one.
pub struct Objects {
    store: Arc<dyn Store>,
    config: TieredConfig,
    part_bytes: usize,
    keyring: Arc<Keyring>,
    /// The size of the parts that all uploads have in flight.
    in_flight: Tally,
    /// The read-ahead that the shards have beyond their own shares of the cache.
    pub(crate) borrowed_ahead: Tally,
}

impl Objects {
    /// Reads the files of the key pairs, which blocks.
    ///
    /// # Errors
    /// Names the setting of a key that cannot be used.
    pub fn new(store: Arc<dyn Store>, config: &TieredConfig) -> Result<Objects, String> {
        Ok(Objects {
            store,
            config: config.clone(),
            part_bytes: match &config.backend {
                Backend::S3(s3) => s3.part_bytes,
                Backend::Directory(_) => bounds::PART_BYTES,
            },
            keyring: Arc::new(config.encryption.as_ref().map(Keyring::load).transpose()?.unwrap_or_default()),
            in_flight: Tally::default(),
            borrowed_ahead: Tally::default(),
        })
    }

    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// The size of the parts in which a larger object is uploaded.
    pub fn part_bytes(&self) -> usize {
        self.part_bytes
    }

    /// Deletes the objects of `segment` that exist, the manifest first.
    ///
    /// # Errors
    /// Also if its custom metadata is not understood, or names the objects of another segment. Nothing is deleted then.
    pub async fn delete(&self, segment: &RemoteSegment) -> Result<(), ObjectError> {
        let mut keys = vec![self.key(segment), self.listed_key(segment)?];
        keys.dedup();
        let uuid = topic_id::format(segment.id.uuid);
        if let Some(key) = keys.iter().find(|key| !key.ends_with(&uuid)) {
            return Err(ObjectError::Invalid(format!(
                "{key} is not deleted, because it does not belong to segment {uuid}"
            )));
        }
        for suffixes in [&[name::MANIFEST][..], &[name::INDEXES, name::LOG]] {
            let names =
                keys.iter().flat_map(|key| suffixes.iter().map(move |suffix| format!("{key}{suffix}")));
            futures_util::future::try_join_all(names.map(|name| self.store.delete(&name))).await?;
        }
        Ok(())
    }

    /// Downloads the manifest of `segment`, and checks it against the segment.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn manifest(&self, segment: &RemoteSegment) -> Result<Arc<Manifest>, ObjectError> {
        // The plugin looks only under the current prefix. After a change of the prefix, the manifest is with its log.
        let (mut key, listed) =
            (self.key(segment) + name::MANIFEST, self.listed_key(segment)? + name::MANIFEST);
        let mut json = self.store.get(&key, bounds::MANIFEST_BYTES_MAX).await;
        if matches!(json, Err(StoreError::NotFound(_))) && listed != key {
            key = listed;
            json = self.store.get(&key, bounds::MANIFEST_BYTES_MAX).await;
        }
        let (json, segment, keyring) = (json?, segment.clone(), Arc::clone(&self.keyring));
        let parse = move || {
            let checked = Parsed::parse(&json).and_then(|parsed| parsed.check(&segment).map(|()| parsed));
            let Parsed { mut manifest, encryption, .. } = checked.map_err(|why| invalid(&key, &why))?;
            let cipher = encryption.map(|encryption| keyring.unwrap(&encryption)).transpose();
            manifest.codec.cipher =
                cipher.map_err(|why| ObjectError::Key(format!("Failed to read {key}: {why}")))?.map(Arc::new);
            Ok(Arc::new(manifest))
        };
        self.offload(parse).await?
    }

    /// Reads and verifies `range` of the original file, which should be a whole [block](Manifest::block_bytes). Unless the
    /// segment is compressed or encrypted, the store's response is returned without a copy.
    ///
    /// # Errors
    /// Also if the range reaches beyond the file.
    pub async fn read(
        &self,
        segment: &RemoteSegment,
        manifest: &Arc<Manifest>,
        range: Range<u32>,
    ) -> Result<Bytes, ObjectError> {
        let key = self.listed_key(segment)? + name::LOG;
        if range.start > range.end || range.end > manifest.size_bytes {
            return Err(invalid(&key, &format!("it lacks the range {range:?}")));
        }
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let stored = match manifest.checksums.is_some() || manifest.codec.cipher.is_some() {
            true => self.download(&key, manifest.needed(&range)).await?,
            false => self.download_with_sample(&key, manifest.needed(&range)).await?,
        };
        if manifest.checksums.is_none() && !manifest.codec.is_transforming() {
            return Ok(stored);
        }
        let manifest = Arc::clone(manifest);
        self.offload(move || manifest.extract(stored, range)).await?.map_err(|why| invalid(&key, &why))
    }

    /// Reads an index, in Kafka's format. It is empty if the segment has none.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn index(
        &self,
        segment: &RemoteSegment,
        manifest: &Arc<Manifest>,
        kind: IndexKind,
    ) -> Result<Bytes, ObjectError> {
        let key = self.listed_key(segment)? + name::INDEXES;
        let stored = self.download(&key, manifest.stored_index(kind)).await?;
        let Some(cipher) = manifest.codec.cipher.clone().filter(|_| !stored.is_empty()) else {
            return Ok(stored);
        };
        self.offload(move || cipher.open(stored)).await?.map_err(|why| invalid(&key, &why))
    }

    /// Downloads the manifest and the indexes of these `kinds` twice, for a caller that keeps them permanently: no checksum ties
    /// them to their segment. None if the two downloads differ.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn confirmed_indexes<const N: usize>(
        &self,
        segment: &RemoteSegment,
        kinds: [IndexKind; N],
    ) -> Result<Option<[Bytes; N]>, ObjectError> {
        let (mut first, mut second) = ([const { Bytes::new() }; N], [const { Bytes::new() }; N]);
        for indexes in [&mut first, &mut second] {
            let manifest = self.manifest(segment).await?;
            for (index, kind) in indexes.iter_mut().zip(kinds) {
                *index = self.index(segment, &manifest, kind).await?;
            }
        }
        Ok((first == second).then_some(first))
    }

    async fn download(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let expected = range.end - range.start;
        let bytes = self.store.get_range(key, range).await?;
        match bytes.len() as u64 {
            size if size == expected => Ok(bytes),
            size => Err(invalid(key, &format!("the store returned {size} bytes instead of {expected}"))),
        }
    }

    /// Requests the start of `range` a second time, which detects a response that belongs to another object or range.
    async fn download_with_sample(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let (start, sample_end) = (range.start, range.end.min(range.start + bounds::SAMPLE_BYTES));
        let (bytes, sample) =
            try_join(self.download(key, range), self.download(key, start..sample_end)).await?;
        match bytes.starts_with(&sample) {
            true => Ok(bytes),
            false => Err(invalid(key, &format!("two downloads from position {start} differ"))),
        }
    }

    /// The key under which `segment` is uploaded now, without its suffix.
    fn key(&self, segment: &RemoteSegment) -> String {
        format!("{}{}", self.config.key_prefix, name::main_key(segment))
    }

    /// The key of the log and the indexes, which the custom metadata may override.
    fn listed_key(&self, segment: &RemoteSegment) -> Result<String, ObjectError> {
        let Some(custom) = Custom::decode(segment.custom.as_deref().unwrap_or_default()) else {
            let key = self.key(segment);
            return Err(ObjectError::Invalid(format!(
                "The custom metadata of {key} is not in the format of Aiven's plugin. Another plugin may have uploaded it"
            )));
        };
        let main_key = custom.main_key.unwrap_or_else(|| name::main_key(segment));
        Ok(format!("{}{main_key}", custom.prefix.as_ref().unwrap_or(&self.config.key_prefix)))
    }

    fn custom(&self, segment: &RemoteSegment, stored_bytes: u64) -> Option<Bytes> {
        let fields = self.config.custom_metadata;
        let custom = Custom {
            remote_size: fields.remote_size.then_some(stored_bytes as i64),
            prefix: fields.object_prefix.then(|| self.config.key_prefix.clone()),
            main_key: fields.object_key.then(|| name::main_key(segment)),
        };
        custom.encode()
    }

    async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let (sender, result) = std::sync::mpsc::sync_channel(1);
        self.store.offload(Box::new(move || drop(sender.send(work())))).await?;
        result
            .try_recv()
            .map_err(|error| StoreError::Failed(format!("The store did not run an offloaded task: {error}")))
    }
}

fn invalid(key: &str, why: &str) -> ObjectError {
    ObjectError::Invalid(format!("The object {key} is invalid: {why}"))
}
