//! Settings of tiered storage (KIP-405): Kafka's own, and those of Aiven's plugin, whose object layout Thalweg uses.
//!
//! A file that works for Kafka with that plugin works here. Its class names choose built-in back ends, and are optional.
//!
//! Invariants: a wrong value prevents startup, but a kind of store that Thalweg lacks only makes tiered storage
//! [unavailable](TieredStorage::Unavailable). Whether it is on never changes while the broker runs. Credentials are
//! [`Secret`](crate::Secret)s, so no `Debug` output has them.

mod aws;
mod backend;
mod credentials;
pub(crate) mod plugin;
mod profile_file;
pub(crate) mod resolve;
mod s3;
#[cfg(test)]
mod tests;
pub(crate) mod warnings;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

#[doc(hidden)]
pub use self::profile_file::check_profile_file;
pub use self::s3::{S3Config, S3Credentials, S3Keys, S3Origins};
use crate::Windows;

/// Whether this broker has tiered storage.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum TieredStorage {
    /// `remote.log.storage.system.enable` is false.
    #[default]
    Off,
    /// It is enabled but cannot work, for this reason.
    Unavailable(String),
    On(Arc<TieredConfig>),
}

impl TieredStorage {
    /// The settings, if tiered storage is on.
    #[inline]
    pub fn config(&self) -> Option<&Arc<TieredConfig>> {
        match self {
            TieredStorage::On(config) => Some(config),
            _ => None,
        }
    }

    /// Why no topic can be tiered on this broker, with the fix. None if tiered storage is on.
    pub fn why_not(&self) -> Option<&str> {
        match self {
            TieredStorage::Off => Some(
                "remote.log.storage.system.enable is false. Set it to true in server.properties, and configure a store",
            ),
            TieredStorage::Unavailable(reason) => Some(reason),
            TieredStorage::On(_) => None,
        }
    }
}

/// The broker's settings of tiered storage. Sizes, rates and limits are for the whole broker, not per shard.
///
/// The fields marked "dynamic" can change at run time: read them from the configuration of the current metadata image.
#[derive(Debug, Clone, PartialEq)]
pub struct TieredConfig {
    pub backend: Backend,
    /// `rsm.config.key.prefix`: the start of every object's key. No slash is added.
    pub key_prefix: String,
    /// `rsm.config.chunk.size`: the chunk size of new objects; at least 1.
    pub chunk_bytes: u32,
    /// `rsm.config.compression.enabled`: whether the chunks of new objects are compressed.
    pub compression: bool,
    /// `rsm.config.compression.heuristic.enabled`: with `compression`, a segment whose first batch is compressed is
    /// stored as it is.
    pub compression_heuristic: bool,
    /// None unless `rsm.config.encryption.enabled` is true.
    pub encryption: Option<EncryptionConfig>,
    /// `rsm.config.custom.metadata.fields.include`.
    pub custom_metadata: CustomMetadataFields,
    /// `remote.log.metadata.custom.metadata.max.bytes`: an upload whose custom metadata is longer fails.
    pub custom_metadata_bytes_max: usize,

    /// `remote.log.manager.task.interval.ms`: how often a leader looks for segments to upload or delete.
    pub task_interval: Duration,
    /// `remote.log.manager.task.retry.backoff.ms`: the delay after a first failure. It doubles with each further one.
    pub retry_backoff: Duration,
    /// `remote.log.manager.task.retry.backoff.max.ms`; at least `retry_backoff`.
    pub retry_backoff_max: Duration,
    /// `remote.log.manager.task.retry.jitter`: the fraction, from 0 to 0.5, by which a delay varies either way.
    pub retry_jitter: f64,
    /// `remote.log.manager.copier.thread.pool.size`: how many segments are uploaded at a time; at least 1. Dynamic.
    pub copies_max: usize,
    /// `remote.log.manager.expiration.thread.pool.size`: how many segments are deleted at a time; at least 1. Dynamic.
    pub deletions_max: usize,
    /// `remote.log.manager.copy.*`. The rate is also limited by `rsm.config.upload.rate.limit.bytes.per.second`.
    pub copy_quota: RemoteQuota,
    /// `follower.fetch.last.tiered.offset.enable`: whether an empty follower starts after the last uploaded offset, instead
    /// of at the leader's local log start. Dynamic.
    pub follower_skips_uploaded: bool,

    /// `remote.log.reader.threads`: how many remote reads run at a time; at least 1. Dynamic.
    pub reads_max: usize,
    /// `remote.log.manager.fetch.*`.
    pub fetch_quota: RemoteQuota,
    /// `remote.fetch.max.wait.ms`: how long a Fetch waits for remote records. Dynamic.
    pub fetch_wait_max: Duration,
    /// `remote.list.offsets.request.timeout.ms`: the timeout of a remote lookup whose request has none. Dynamic.
    pub list_offsets_timeout: Duration,
    /// `remote.log.index.file.cache.total.size.bytes`, limited to what suits memory: for manifests and indexes. Dynamic.
    pub index_cache_bytes: u64,
    /// `remote.log.index.file.cache.ttl.ms`: how long an unused manifest or index stays cached; None for no limit.
    pub index_cache_ttl: Option<Duration>,
    /// `rsm.config.fetch.chunk.cache.size`: the memory for chunks.
    pub chunk_cache_bytes: u64,
    /// `rsm.config.fetch.chunk.cache.retention.ms`: how long an unused chunk stays cached; None for no limit.
    pub chunk_cache_ttl: Option<Duration>,
    /// `rsm.config.fetch.chunk.cache.prefetch.max.size`: how far ahead of a consumer chunks are read. 0 disables read-ahead.
    pub prefetch_bytes: u64,

    pub list_topic: ListTopicConfig,
}

impl TieredConfig {
    /// The default settings, with a directory as the store.
    pub fn for_directory(root: PathBuf) -> TieredConfig {
        resolve::defaults(Backend::Directory(root))
    }
}

/// Where the objects are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a broker has one")]
pub enum Backend {
    /// `rsm.config.storage.root`.
    Directory(PathBuf),
    S3(S3Config),
}

/// The RSA key pairs that wrap the data keys of segments. Their files are read when the store is opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptionConfig {
    /// `rsm.config.encryption.key.pair.id`: the pair for new segments. It is in `key_pairs`.
    pub active_key_id: String,
    /// `rsm.config.encryption.key.pairs`, by id.
    pub key_pairs: BTreeMap<String, KeyPairFiles>,
}

/// The PEM files of one key pair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPairFiles {
    /// `rsm.config.encryption.key.pairs.ID.public.key.file`.
    pub public_key: PathBuf,
    /// `rsm.config.encryption.key.pairs.ID.private.key.file`.
    pub private_key: PathBuf,
}

/// Which fields an upload records in the custom metadata of its segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CustomMetadataFields {
    /// REMOTE_SIZE.
    pub remote_size: bool,
    /// OBJECT_PREFIX.
    pub object_prefix: bool,
    /// OBJECT_KEY.
    pub object_key: bool,
}

/// A limit on the bytes that a broker uploads or reads from the store.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RemoteQuota {
    /// None for no limit; never 0. Dynamic.
    pub bytes_per_second: Option<u64>,
    pub windows: Windows,
}

/// How `__remote_log_metadata` is created: `rlmm.config.remote.log.metadata.topic.*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListTopicConfig {
    /// `num.partitions`. Once the topic exists, its own count applies.
    pub partitions: i32,
    /// `replication.factor`.
    pub replication_factor: i16,
    /// `min.isr`.
    pub min_isr: i16,
    /// `retention.ms`; -1 for no limit.
    pub retention_ms: i64,
}
