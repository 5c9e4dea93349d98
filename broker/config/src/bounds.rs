//! Hard limits that override the configured values.

/// The maximum response size of a replica fetch, regardless of `replica.fetch.response.max.bytes`.
pub const REPLICA_FETCH_BYTES_MAX: i32 = 64 << 20;

/// The minimum backoff after a failed replica fetch, regardless of `replica.fetch.backoff.ms`.
pub(crate) const REPLICA_FETCH_BACKOFF_MS_MIN: i64 = 10;

/// The maximum number of members and pending member ids in one group, regardless of `group.max.size`.
pub const GROUP_MEMBERS_MAX: usize = 100_000;

/// The maximum number of partitions in a DescribeTopicPartitions response, regardless of
/// `max.request.partition.size.limit`.
pub(crate) const DESCRIBED_PARTITIONS_MAX: i64 = 2000;

/// How many sets of dynamic settings have their config provider results cached.
pub const PROVIDED_RESULTS_MAX: usize = 32;

/// The longest cluster id that a user can choose, in bytes. Ids that Kafka generates have 22.
pub const CLUSTER_ID_BYTES_MAX: usize = 255;

/// The size limit of a password file that an environment variable names, in bytes.
pub(crate) const CREDENTIALS_BYTES_MAX: usize = 64 << 10;

/// The size limit of `~/.aws/config` and `~/.aws/credentials`, in bytes.
pub(crate) const PROFILE_FILE_BYTES_MAX: u64 = 4 << 20;

/// The largest chunk of new objects in tiered storage. A reader holds whole chunks in memory.
pub(crate) const CHUNK_BYTES_MAX: i64 = 16 << 20;

/// The most memory for the manifests and indexes of remote segments. Kafka accepts more, but keeps them on disk.
pub(crate) const INDEX_CACHE_BYTES_MAX: i64 = 64 << 20;

/// The most sample windows of a rate limit of tiered storage.
pub(crate) const QUOTA_WINDOWS_MAX: i64 = 1000;
