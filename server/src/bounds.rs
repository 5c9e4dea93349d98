//! The fixed limits of the server, with their relations checked at compile time.
//!
//! Limits that an operator can set (`socket.request.max.bytes`, `max.connections`, ...) are in the configuration. These
//! apply regardless of it.

use std::time::Duration;

pub(crate) use thalweg_metadata::bounds::PARTITIONS_PER_CREATION_MAX;
pub(crate) use thalweg_net::bounds::{LOG_REPEAT_INTERVAL, RECEIVE_BYTES_MIN};

/// The largest receive buffer that a connection keeps between requests, in bytes. It fits a request with one
/// batch of 16 KiB, the producers' default `batch.size`.
pub(crate) const IDLE_RECEIVE_BYTES_MAX: usize = 20 << 10;

/// A receive buffer has room for up to this many requests of the current size, which is how many a client
/// usually has in flight.
pub(crate) const RECEIVE_PIPELINED_REQUESTS: usize = 5;

/// The longest time that a response waits to be coalesced with those of requests that arrived with it.
pub(crate) const COALESCING_WAIT_MAX: Duration = Duration::from_millis(1);

/// A receive buffer grows to at most this multiple of the bytes that have arrived for its request.
pub(crate) const RECEIVE_GROWTH: usize = 4;

/// Bytes copied per step when a large receive buffer grows. The task yields between steps.
pub(crate) const RECEIVE_MOVE_BYTES: usize = 256 << 10;

/// The bytes of complete requests queued on a connection, above which the broker stops reading from it.
pub(crate) const WAITING_BYTES_MAX: usize = 64 << 10;

/// The most requests of one connection that run concurrently.
pub(crate) const OVERLAPPING_REQUESTS_MAX: usize = 64;

/// The most bytes of concurrently running requests per connection. A single larger request runs alone.
pub(crate) const OVERLAPPING_BYTES_MAX: usize = 16 << 20;

/// The unsent response bytes of a connection, above which it starts no new request.
pub(crate) const UNSENT_BYTES_MAX: usize = 1 << 20;

/// The request memory of all connections of a shard, in bytes. Above it, large requests are not received.
pub(crate) const SHARD_REQUEST_BYTES: usize = 64 << 20;

/// A request that holds more than this much memory is large.
pub(crate) const LARGE_REQUEST_BYTES: usize = 64 << 10;

/// While the shard's request memory is exhausted, a connection is closed if its large request makes no progress for
/// this long.
pub(crate) const STALLED_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// While the shard's response memory is exhausted, a client is disconnected if it reads fewer bytes than this
/// in [`STALLED_REQUEST_TIMEOUT`].
pub(crate) const SLOW_READER_BYTES_MIN: usize = 64 << 10;

/// The largest request of an API that has no other limit, in bytes. Decoded, it takes up to 15 times as much.
pub(crate) const REQUEST_BYTES_MAX: usize = 2 << 20;

/// The largest request of an API that lists all of a client's topics or partitions. Names are not copied when it is decoded, so
/// [`REQUEST_ELEMENTS_MAX`] bounds the memory that it takes besides its own bytes.
pub(crate) const LIST_REQUEST_BYTES_MAX: usize = 16 << 20;

/// The largest SyncGroup request. The leader's has the assignments of all members, which may take this much memory.
pub(crate) const SYNC_GROUP_BYTES_MAX: usize = 64 << 20;

/// The total size of a request's strings that are not UTF-8, in bytes. Replacing them takes the shard's time, and may triple them.
pub(crate) const INVALID_TEXT_BYTES_MAX: usize = 128 << 10;

/// The most array elements in one request that is decoded with `kafka-protocol`.
pub(crate) const REQUEST_ELEMENTS_MAX: usize = 100_000;

/// The most bytes of names in a request, where each name counts once for every element nested under it:
/// handlers hash, compare and copy a topic's name for each of its partitions. The longest list under the
/// longest legal name fits.
pub(crate) const REPEATED_NAME_BYTES_MAX: usize = 32 << 20;
const _: () = assert!(REQUEST_ELEMENTS_MAX * USUAL_NAME_BYTES_MAX < REPEATED_NAME_BYTES_MAX);

pub(crate) use thalweg_runtime::bounds::{LOGGED_BYTES_MAX, USUAL_NAME_BYTES_MAX};

/// The most filters with a name and the pattern type MATCH in one DeleteAcls request. Each is compared with every ACL.
pub(crate) const ACL_MATCH_FILTERS_MAX: usize = 100;

/// The largest compiled size of a ListTransactions pattern, in bytes. Matching time is proportional to it.
pub(crate) const PATTERN_BYTES_MAX: usize = 32 << 10;

/// The bytes of transactional ids that ListTransactions matches against its pattern before it yields.
pub(crate) const MATCHED_BYTES_PER_TURN: usize = 16 << 10;

/// The most partitions in one Produce response that list their rejected records. The others have only the error code.
pub(crate) const PARTITIONS_WITH_RECORD_ERRORS_MAX: usize = 100;

/// The most partitions, and the most topics, in one Produce request.
pub(crate) const PRODUCE_PARTITIONS_MAX: usize = 100_000;

/// The most record bytes in one Fetch response, whatever the client allows. A larger first batch is still sent whole.
pub(crate) const FETCH_RESPONSE_BYTES_MAX: usize = 8 << 20;

/// Unsent response bytes of a shard above which Fetch responses get smaller.
pub(crate) const SHARD_UNSENT_BYTES: usize = 64 << 20;

/// Unsent response bytes of a shard at which no Fetch response is built; a first batch
/// may be larger than its share.
pub(crate) const SHARD_UNSENT_BYTES_MAX: usize = 2 * SHARD_UNSENT_BYTES;

/// The same limit for a response that is known to fit [`FETCH_RESPONSE_BYTES_MIN`], as that of a reader that keeps up does.
pub(crate) const SHARD_UNSENT_BYTES_MAX_IF_SMALL: usize = SHARD_UNSENT_BYTES_MAX + (16 << 20);

/// What a range of a segment file counts as among a shard's unsent bytes. It holds no records, but it keeps its file open.
pub(crate) const FILE_RANGE_CHARGE_BYTES: usize = 16 << 10;

/// A slice of records keeps its whole buffer in memory. So a Fetch that reads more partitions than this, or below the tail,
/// copies the slices that are shorter than half of a cold chunk.
pub(crate) const SLICED_PARTITIONS_MAX: usize = 8;
pub(crate) const SHARED_SLICE_BYTES_MIN: usize = thalweg_engine_core::bounds::COLD_CHUNK_BYTES / 2;

/// A Fetch also copies the slices of a tail that are shorter than its shard's unsent responses divided by this. So the more clients
/// stop reading, the less each keeps in memory beyond what it is counted as.
pub(crate) const COPIED_SLICE_UNSENT_SHARE: usize = 8;

/// The most partitions that a shard's consumers without a fetch session watch while they wait, not counting the first few of each.
/// Further ones poll at an interval, which is the default of `fetch.max.wait.ms`.
pub(crate) const SESSIONLESS_WATCHES_MAX: usize = 100_000;
pub(crate) const UNCOUNTED_WATCHES_MAX: usize = 16;
pub(crate) const UNWATCHED_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A follower's fetch that has to look at more partitions than this lets the shard's other tasks run meanwhile.
pub(crate) const FOLLOWER_PROBES_PER_TURN_MAX: usize = 1024;

/// The most record bytes that the probes of one Fetch bring back from other shards.
pub(crate) const EAGER_READ_BYTES_MAX: usize = 128 << 10;

/// How often a shard compares its number of partitions with the memory.
pub(crate) const PARTITION_COUNT_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Neighbouring pieces of a Fetch response up to this size are copied into one buffer.
pub(crate) const MERGED_PIECE_BYTES_MAX: usize = 4 << 10;

/// How long a Fetch that has records to send waits for remote reads that have just begun.
pub(crate) const REMOTE_READ_GRACE: Duration = Duration::from_millis(150);

/// The record bytes that a Fetch response may still have under memory pressure.
pub(crate) const FETCH_RESPONSE_BYTES_MIN: usize = 64 << 10;

/// The most concurrent down-conversions for old clients. Each may decompress to
/// `thalweg_engine_core::bounds::DECOMPRESSED_BYTES_MAX`.
pub(crate) const CONVERSIONS_DOWN_MAX: usize = 2;

/// The most connections over their IP quota that are held for the throttle time before they are closed.
/// Further ones are closed at once.
pub(crate) const CONNECTIONS_HELD_MAX: usize = 1000;

/// The most clients whose usage is tracked separately per quota type. Further clients share one meter.
pub(crate) const METERS_MAX: usize = 100_000;

/// The most partitions in one incremental fetch session. A larger request is served without a session.
pub(crate) const FETCH_SESSION_PARTITIONS_MAX: usize = 10_000;

/// The memory that a partition takes in a fetch session, in bytes. One with a long topic name counts several times.
pub(crate) const FETCH_SESSION_PARTITION_BYTES: usize = 480;

/// How often a consumer's fetch probes all partitions of its session. That finds a better read replica (KIP-392) for an idle one.
pub(crate) const CONSUMER_FULL_PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a shard waits for a remote read on behalf of a fetch, before that has to ask again.
pub(crate) const REMOTE_WAIT_STEP: Duration = Duration::from_secs(1);

/// The most partitions in all fetch sessions of a shard, if it has the memory for them. Above it, new
/// sessions are refused.
pub(crate) const FETCH_SESSIONS_PARTITIONS_MAX: usize = 1_000_000;

/// How long a shutdown waits for running requests and unsent responses.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between two attempts to apply stored listener settings that have failed.
pub(crate) const LISTENER_RETRY_EVERY: Duration = Duration::from_secs(5);

/// The backoff of an acceptor that is at `max.connections`, or whose accept failed (too many open files).
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A connection moves to another shard after this many consecutive requests for only that shard's partitions.
pub(crate) const AFFINITY_REQUESTS_MIN: u32 = 64;

/// Record bytes up to which a request is cheaper on the owning shard than split across two cores. It fits a default 16
/// KiB producer batch.
pub(crate) const AFFINITY_BYTES_MAX: usize = 20 << 10;

/// The size of the per-address connection tables at which addresses without connections are evicted.
pub(crate) const ADDRESSES_KEPT_MAX: usize = 4096;

const _: () = assert!(RECEIVE_BYTES_MIN <= IDLE_RECEIVE_BYTES_MAX);
const _: () = assert!(IDLE_RECEIVE_BYTES_MAX <= LARGE_REQUEST_BYTES);
const _: () = assert!(RECEIVE_GROWTH > 1);
const _: () = assert!(LARGE_REQUEST_BYTES < SHARD_REQUEST_BYTES);
const _: () = assert!(OVERLAPPING_BYTES_MAX < SHARD_REQUEST_BYTES);
const _: () = assert!(REQUEST_BYTES_MAX <= LIST_REQUEST_BYTES_MAX);
const _: () = assert!(LIST_REQUEST_BYTES_MAX <= SYNC_GROUP_BYTES_MAX);
const _: () = assert!(SYNC_GROUP_BYTES_MAX <= SHARD_REQUEST_BYTES);
const _: () = assert!(AUTO_CREATIONS_MAX <= PARTITIONS_PER_CREATION_MAX);
const _: () = assert!(FETCH_RESPONSE_BYTES_MIN <= FETCH_RESPONSE_BYTES_MAX);
const _: () = assert!(FETCH_RESPONSE_BYTES_MAX < SHARD_UNSENT_BYTES);
// A response must hold at most one large batch, or two responses could deadlock waiting for each other's memory.
const _: () = assert!(FETCH_RESPONSE_BYTES_MAX <= thalweg_engine_core::bounds::LARGE_BATCH_BYTES);

/// The most topics that one Metadata request auto-creates. A client that needs more retries.
pub(crate) const AUTO_CREATIONS_MAX: usize = 1000;

/// The most partitions of one request that a shard reads or searches concurrently.
pub(crate) const LOOKUPS_MAX: usize = 64;

/// The most transactions or groups of one request that are served concurrently.
pub(crate) const ENTRIES_AT_ONCE: usize = 256;

/// The broker ids that the replica lists of a controller request may hold, per partition that the request may have.
pub(crate) const BROKER_IDS_PER_PARTITION: usize = 16;

/// The most broker ids in one replica list of a controller request.
pub(crate) const REPLICAS_MAX: usize = 1000;

/// The most brokers and listeners in a controller request, and the most bytes of their hosts, names and racks.
pub(crate) const CLUSTER_ADDRESSES_MAX: usize = 50_000;
pub(crate) const CLUSTER_ADDRESS_BYTES_MAX: usize = 8 << 20;

/// A longer request is decoded in parts of about this size, one in each turn of the event loop.
pub(crate) const DECODED_BYTES_PER_TURN: usize = 32 << 10;

/// The most bytes of a client-supplied string about a group member. With the suffix that the broker adds, it
/// must fit into a record's string with an int16 length.
pub(crate) const CLIENT_TEXT_BYTES_MAX: usize = 16 << 10;

const _: () = assert!(CLIENT_TEXT_BYTES_MAX + 64 <= thalweg_protocol::coordinator::STRING_BYTES_MAX);

/// How long a client's request is held at a broker that has no metadata yet. Then its connection is closed, so that the client
/// turns to another broker before its own request timeout.
pub(crate) const HELD_REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How often keystore and truststore files are checked for changes.
pub(crate) const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How long a client's TLS handshake may take.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for sending the TLS close notification.
pub(crate) const TLS_CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Bytes of a SCRAM credential's salt. Kafka's clients send about 26.
pub(crate) const SCRAM_SALT_BYTES_MAX: usize = 1 << 10;

/// The most messages that a client may send before it has authenticated. The longest login takes five:
/// ApiVersions twice, SaslHandshake, and two of SCRAM.
pub(crate) const LOGIN_MESSAGES_MAX: u32 = 10;

/// How long a client may take to authenticate. Kafka's clients give up by then
/// (`socket.connection.setup.timeout.max.ms`).
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The request memory of all unauthenticated clients of a shard, in bytes. Above it, only small messages are received.
pub(crate) const SHARD_LOGIN_BYTES: usize = 8 << 20;

/// The time that a shard spends on SASL messages before it pauses them, and the minimum time that one message
/// is charged.
pub(crate) const LOGIN_SLICE: Duration = Duration::from_micros(200);
pub(crate) const LOGIN_STEP_COST_MIN: Duration = Duration::from_micros(20);

/// The pause is this multiple of the time spent. It is capped, because a preempted thread measures too much time.
pub(crate) const LOGIN_PAUSE_FACTOR: u32 = 3;
pub(crate) const LOGIN_PAUSE_MAX: Duration = Duration::from_millis(20);

/// The most distinct login failures that are logged within [`LOG_REPEAT_INTERVAL`].
pub(crate) const LOGIN_FAILURES_LOGGED_MAX: usize = 20;

/// The most bytes of a log message. The rest is truncated.
pub(crate) const LOG_MESSAGE_BYTES_MAX: usize = 16 << 10;

/// Iterations that a SCRAM credential may have (Kafka's bounds).
pub(crate) const SCRAM_ITERATIONS: std::ops::RangeInclusive<i32> = 4096..=16_384;

/// How long the shutdown of a standalone broker waits for the markers of decided transactions.
pub(crate) const SHUTDOWN_MARKERS_TIMEOUT: Duration = Duration::from_secs(1);

/// How often the broker looks for a backup tool in its log directories.
pub(crate) const BACKUP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a Produce request waits for the disk at least, whatever its timeout is.
pub(crate) const COMMIT_WAIT_MIN: Duration = Duration::from_secs(1);
