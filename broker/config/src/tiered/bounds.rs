//! Limits on the settings of tiered storage. Kafka and the plugin accept more, but keep on disk what is in memory here.

/// The largest chunk of new objects. A reader holds whole chunks in memory.
pub(crate) const CHUNK_BYTES_MAX: i64 = 16 << 20;

/// The most memory for manifests and indexes.
pub(crate) const INDEX_CACHE_BYTES_MAX: i64 = 64 << 20;

/// The most sample windows of a rate limit.
pub(crate) const QUOTA_WINDOWS_MAX: i64 = 1000;
