//! What a tool accepts at most from a broker and from its files.

use std::time::Duration;

/// Bytes of one response. Kafka's own brokers send less: `socket.request.max.bytes` and
/// `fetch.max.bytes` are below this.
pub const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// How long one attempt to connect to one address may take, whatever the request timeout is.
pub const CONNECT_MS_MAX: u64 = 10_000;

/// The pause between two lookups of bootstrap hosts that cannot be resolved yet.
pub const RESOLVE_INTERVAL: Duration = Duration::from_millis(100);

/// How long `kafka-configs.sh --zookeeper` may take, as long as Kafka's tool waits for a connection.
pub const ZOOKEEPER_MS_MAX: u64 = 30_000;

/// How long `migrate-to-kraft` may take to read all of ZooKeeper.
pub const EXPORT_MS_MAX: u64 = 600_000;

/// Bytes after which a batch of bootstrap records ends. Kafka reads batches of up to 8 MiB.
pub const BOOTSTRAP_BATCH_BYTES: usize = 512 << 10;

/// Bytes of the metadata log that are fetched at once, and that are read in all.
pub const METADATA_FETCH_BYTES: i32 = 8 << 20;
pub const METADATA_BYTES_MAX: usize = 1 << 30;

/// Topics whose settings `doctor` asks for in one request.
pub const DESCRIBED_TOPICS_MAX: usize = 200;

/// Names in one finding. The others are counted.
pub const NAMES_SHOWN_MAX: usize = 10;

/// Brokers whose bytes differ by less than this are balanced, whatever `--tolerance` says.
pub const BALANCE_TOLERANCE_BYTES_MIN: u64 = 64 << 20;

/// The lowest `--throttle` of a rebalance, in bytes per second. Anything below is a number that lacks its unit.
pub const BALANCE_THROTTLE_MIN: u64 = 1 << 10;

/// Partitions that a rebalance copies at once, and that it reorders at once. The throttle lists of so many fit in a topic setting.
pub const BALANCE_MOVES_MAX: usize = 500;

/// How often a rebalance plans again because topics change under it.
pub const BALANCE_ROUNDS_MAX: usize = 10;

/// Bytes of one line of the console producer's input: no record may be larger.
pub const LINE_BYTES_MAX: usize = 1_000_000_000;

/// Bytes that are read from the console producer's input at once.
pub const READ_BYTES: usize = 64 << 10;

/// Bytes that the records of one batch may unpack to when they are dumped.
pub const UNPACKED_BYTES_MAX: u64 = 512 << 20;

/// Bytes of an index of a segment: `segment.index.bytes` is an i32.
pub const INDEX_BYTES_MAX: u64 = i32::MAX as u64;

/// Bytes of a producer snapshot: a million producers take 46 MB.
pub const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// Bytes of the file that the performance producer takes its records from.
pub const PAYLOAD_FILE_BYTES_MAX: u64 = 1 << 30;

/// Bytes that a backup or a restore reads and writes at once: a throttled one takes small steps, which delay a broker's writes less.
pub const COPY_CHUNK_BYTES: std::ops::RangeInclusive<usize> = 64 << 10..=4 << 20;

/// Bytes that they write through the page cache between syncs, on a file system without direct I/O.
pub const COPY_SYNC_BYTES: u64 = 8 << 20;

/// Segments of a backup that stem from one segment of the broker, before the small ones are copied again as one.
pub const BACKUP_PARTS_MAX: usize = 32;

/// How long a backup waits for a running broker to connect.
pub const BACKUP_CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// How long it waits for the cut, for which the broker flushes its partitions.
pub const BACKUP_CUT_TIMEOUT: Duration = Duration::from_secs(600);

/// How many cuts it asks for, if partitions are deleted or moved before it has opened their segments.
pub const BACKUP_CUTS_MAX: usize = 5;

/// The interval between the progress lines of a backup or a restore, unless they go to a terminal.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
