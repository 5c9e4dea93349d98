//! Size, count and time limits of the tools.

use std::time::Duration;

/// The size limit of one response. Kafka's brokers send less: `socket.request.max.bytes` and
/// `fetch.max.bytes` are below this.
pub const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// The time limit of one connection attempt to one address, regardless of the request timeout.
pub const CONNECT_MS_MAX: u64 = 10_000;

/// The pause between two lookups of bootstrap hosts that cannot be resolved yet.
pub const RESOLVE_INTERVAL: Duration = Duration::from_millis(100);

/// The time limit of `kafka-configs.sh` without a broker. It equals the connection timeout of Kafka's tool.
pub const ZOOKEEPER_MS_MAX: u64 = 30_000;

/// How long a migration may take to read or write all of ZooKeeper or etcd.
pub const EXPORT_MS_MAX: u64 = 600_000;

/// The generated broker ids that a migration reserves. Each takes a write.
pub const GENERATED_BROKER_IDS_MAX: i32 = 10_000;

/// The size at which a batch of bootstrap records is closed. Kafka reads batches of up to 8 MiB.
pub const BOOTSTRAP_BATCH_BYTES: usize = 512 << 10;

/// The size limits of one metadata log fetch, and of all fetches together.
pub const METADATA_FETCH_BYTES: i32 = 8 << 20;
pub const METADATA_BYTES_MAX: usize = 1 << 30;

/// The maximum number of topics in one DescribeConfigs request of `doctor`.
pub const DESCRIBED_TOPICS_MAX: usize = 200;

/// The maximum number of names that one finding lists. The others are only counted.
pub const NAMES_SHOWN_MAX: usize = 10;

/// The maximum number of planning rounds of a rebalance while topics keep changing.
pub const BALANCE_ROUNDS_MAX: usize = 10;

/// The size limit of one input line of the console producer. No record may be larger.
pub const LINE_BYTES_MAX: usize = 1_000_000_000;

/// How long a producing tool waits for the settings of its topic, once it has the topic's metadata.
pub const BATCH_LIMIT_WAIT: Duration = Duration::from_secs(10);

/// The size of one read from the console producer's input.
pub const READ_BYTES: usize = 64 << 10;

/// The limit on the decompressed size of one batch in a dump.
pub const DECOMPRESSED_BYTES_MAX: usize = 512 << 20;

/// The size limit of a segment's index: `segment.index.bytes` is an i32.
pub const INDEX_BYTES_MAX: u64 = i32::MAX as u64;

/// The size limit of a producer snapshot. A million producers take 46 MB.
pub const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// The size limit of the performance producer's payload file.
pub const PAYLOAD_FILE_BYTES_MAX: u64 = 1 << 30;

/// The range of I/O sizes of a backup or a restore. A throttled copy uses small chunks, which delay a
/// broker's writes less.
pub const COPY_CHUNK_BYTES: std::ops::RangeInclusive<usize> = 64 << 10..=4 << 20;

/// How many bytes a backup or a restore writes through the page cache between syncs, on a file system without
/// direct I/O.
pub const COPY_SYNC_BYTES: u64 = 8 << 20;

/// How many backup segments one broker segment may be split into before the small ones are merged by copying
/// them again.
pub const BACKUP_PARTS_MAX: usize = 32;

/// How long a backup waits for a running broker to connect.
pub const BACKUP_CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a backup waits for the consistent cut, for which the broker flushes its partitions.
pub const BACKUP_CUT_TIMEOUT: Duration = Duration::from_secs(600);

/// How many cuts a backup requests, if partitions are deleted or moved before it has opened their segments.
pub const BACKUP_CUTS_MAX: usize = 10;

/// The descriptors that the segments of a backup's source leave for the copy, and for connections to an object store.
pub const BACKUP_SPARE_FILES: u64 = 128;

/// A backup on the broker's disk leaves the disk's size divided by this free, above the broker's own reserve, and within this range.
pub const BACKUP_HEADROOM_SHARE: u64 = 20;
pub const BACKUP_HEADROOM_BYTES: std::ops::RangeInclusive<u64> = 16 << 20..=2 << 30;

/// The disk space that a backup expects to need for the small files of a partition, and the bytes of log per byte of index.
pub const BACKUP_PARTITION_OVERHEAD_BYTES: u64 = 32 << 10;
pub const BACKUP_INDEX_SHARE: u64 = 200;

/// How long `thalweg doctor --config` waits for the cluster. It outlasts a broker's wait for a local ZooKeeper.
pub const DOCTOR_CLUSTER_WAIT: Duration = Duration::from_secs(25);

/// How long `doctor` waits for a running broker that has found no usable member of etcd to inspect it again.
pub(crate) const DOCTOR_INSPECTION_WAIT: Duration = Duration::from_secs(12);

/// The most bytes of a running broker's metrics that `thalweg doctor` reads.
pub const DOCTOR_METRICS_BYTES_MAX: u64 = 64 << 20;

/// The interval between the progress lines of a backup or a restore, unless they go to a terminal.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How many leader epochs a restore with tiered storage skips. The lost broker may have used some after its last upload or backup: one
/// for each crash.
pub const RESTORE_EPOCH_SKIP: i32 = 1000;

/// The time in which the leader epoch of a restore grows by one. Epochs last for centuries at this rate.
pub const RESTORE_EPOCH_CLOCK_MS: i64 = 30_000;

/// How long a consumer may take to commit and leave its group, as in Java, and how long after a fatal error.
pub const CONSUMER_CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
pub const FAILED_CONSUMER_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a consumer with a shorter `--timeout-ms` waits for its partitions. It exceeds `group.initial.rebalance.delay.ms`.
pub const CONSUMER_JOIN_WAIT: Duration = Duration::from_secs(10);
/// How long a consumer that has timed out waits for a broker's response, and then for a last fetch.
pub const CONSUMER_PROBE_WAIT: Duration = Duration::from_secs(5);
pub const CONSUMER_FETCH_WAIT: Duration = Duration::from_millis(500);
