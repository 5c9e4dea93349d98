//! Limits that override what a setting asks for.

/// The most that a replica fetcher asks for in one request, whatever `replica.fetch.response.max.bytes` says.
pub const REPLICA_FETCH_BYTES_MAX: i32 = 64 << 20;

/// The shortest backoff after a failed replica fetch, whatever `replica.fetch.backoff.ms` says.
pub(crate) const REPLICA_FETCH_BACKOFF_MS_MIN: i64 = 10;

/// The members and pending member ids of one group, whatever `group.max.size` says.
pub const GROUP_MEMBERS_MAX: usize = 100_000;

/// Partitions of one response to DescribeTopicPartitions, whatever `max.request.partition.size.limit` says.
pub(crate) const DESCRIBED_PARTITIONS_MAX: i64 = 2000;

/// Sets of dynamic settings for which the values of config providers are kept.
pub const PROVIDED_RESULTS_MAX: usize = 32;

/// The longest cluster id that a user can choose, bytes. Kafka's own have 22.
pub const CLUSTER_ID_BYTES_MAX: usize = 255;

/// The largest file with a password that an environment variable can name, bytes.
pub(crate) const CREDENTIALS_BYTES_MAX: usize = 64 << 10;
