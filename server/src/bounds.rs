//! The fixed limits of the server, with their relations checked at compile time.
//!
//! Limits that an operator can set (`socket.request.max.bytes`, `max.connections`, ...) are in the configuration. These
//! apply regardless of it.

use std::time::Duration;

pub(crate) use thalweg_metadata::bounds::PARTITIONS_PER_CREATION_MAX;
pub(crate) use thalweg_net::bounds::{LOG_REPEAT_INTERVAL, RECEIVE_BYTES_MIN};

/// Largest receive buffer of a connection that is between requests, bytes: it holds a request with a batch of 16 KiB, as producers
/// are shipped.
pub(crate) const RECEIVE_BYTES_BETWEEN_MAX: usize = 20 << 10;

/// A buffer for the rest of a request has room for so many like it, as clients have them in flight.
pub(crate) const RECEIVE_TOGETHER_REQUESTS: usize = 5;

/// The longest time that a response waits to be coalesced with those of requests that arrived with it.
pub(crate) const COALESCING_WAIT_MAX: Duration = Duration::from_millis(1);

/// A receive buffer grows to at most this multiple of the bytes that have arrived for its request.
pub(crate) const RECEIVE_GROWTH: usize = 4;

/// Bytes copied per step when a large receive buffer grows. The task yields between steps.
pub(crate) const RECEIVE_MOVE_BYTES: usize = 256 << 10;

/// Bytes of complete requests queued on a connection, above which it is not read.
pub(crate) const WAITING_BYTES_MAX: usize = 64 << 10;

/// Requests of one connection that run at the same time.
pub(crate) const OVERLAPPING_REQUESTS_MAX: usize = 64;

/// Bytes of requests of one connection that run at the same time; a single larger one runs alone.
pub(crate) const OVERLAPPING_BYTES_MAX: usize = 16 << 20;

/// Bytes of responses that a connection has not sent; beyond, it starts no request.
pub(crate) const UNSENT_BYTES_MAX: usize = 1 << 20;

/// Bytes of requests that a shard's connections hold together; beyond, large requests are not received.
pub(crate) const SHARD_REQUEST_BYTES: usize = 64 << 20;

/// A request that holds more than this much memory is large.
pub(crate) const LARGE_REQUEST_BYTES: usize = 64 << 10;

/// While the shard's request memory is exhausted, a connection is closed if its large request makes no progress for
/// this long.
pub(crate) const STALLED_REQUEST_MAX: Duration = Duration::from_secs(10);

/// While the shard's response memory is exhausted, a client that reads fewer bytes than this in that time is
/// disconnected.
pub(crate) const TAKEN_BYTES_MIN: usize = 64 << 10;

/// Body of a request that goes through `kafka-protocol`, bytes. Decoded it takes about 15 times as much.
pub(crate) const COLD_REQUEST_BYTES_MAX: usize = 2 << 20;

/// Elements of all arrays of such a request together.
pub(crate) const REQUEST_ELEMENTS_MAX: usize = 100_000;

/// Bytes of the names in a request, each counted once for every element below it: handlers hash, compare and copy a topic's name
/// for each of its partitions. The longest list below the longest legal name fits.
pub(crate) const REPEATED_NAME_BYTES_MAX: usize = 32 << 20;
const _: () = assert!(REQUEST_ELEMENTS_MAX * USUAL_NAME_BYTES_MAX < REPEATED_NAME_BYTES_MAX);

pub(crate) use thalweg_runtime::bounds::USUAL_NAME_BYTES_MAX;

/// Filters of one DeleteAcls that have a name and the pattern type MATCH: each is compared with every ACL.
pub(crate) const ACL_MATCH_FILTERS_MAX: usize = 100;

/// Compiled size of the pattern in ListTransactions, bytes: matching takes time in proportion to it.
pub(crate) const PATTERN_BYTES_MAX: usize = 32 << 10;

/// Bytes of transactional ids that are matched against it in one turn of the shard.
pub(crate) const MATCHED_BYTES_PER_TURN: usize = 16 << 10;

/// Partitions of one Produce response that name their rejected records; the others have only the error.
pub(crate) const PARTITIONS_WITH_RECORD_ERRORS_MAX: usize = 100;

/// Partitions of one Produce request, and its topics.
pub(crate) const PRODUCE_PARTITIONS_MAX: usize = 100_000;

/// Record bytes of one Fetch response, whatever the client allows (a first batch larger
/// than this still goes whole).
pub(crate) const FETCH_RESPONSE_BYTES_MAX: usize = 8 << 20;

/// Unsent response bytes of a shard above which Fetch responses get smaller.
pub(crate) const SHARD_UNSENT_BYTES: usize = 64 << 20;

/// Unsent response bytes of a shard at which no Fetch response is built; a first batch
/// may be larger than its share.
pub(crate) const SHARD_UNSENT_BYTES_MAX: usize = 2 * SHARD_UNSENT_BYTES;

/// Smallest bound of a Fetch response under memory pressure, record bytes.
pub(crate) const FETCH_RESPONSE_BYTES_MIN: usize = 64 << 10;

/// Reads whose records are converted at the same time for old clients: each may decompress to
/// `thalweg_engine::bounds::UNPACKED_BYTES_MAX`.
pub(crate) const CONVERSIONS_DOWN_MAX: usize = 2;

/// Bytes of records that are converted before the shard's other tasks run.
pub(crate) const CONVERTED_BYTES_PER_TURN: usize = 256 << 10;

/// Connections of addresses above their quota that are held before they are closed; those beyond are closed at once.
pub(crate) const CONNECTIONS_HELD_MAX: usize = 1000;

/// Clients whose use of a quota of one kind is kept apart; those beyond share one.
pub(crate) const METERS_MAX: usize = 100_000;

/// Partitions of one incremental fetch session; a request for more gets no session (Kafka: sessionless).
pub(crate) const FETCH_SESSION_PARTITIONS_MAX: usize = 10_000;

/// What a partition takes in a fetch session, bytes. One with a long topic name counts several times.
pub(crate) const FETCH_SESSION_PARTITION_BYTES: usize = 256;

/// Partitions of all fetch sessions of a shard that has the memory for them; beyond, new ones are refused.
pub(crate) const FETCH_SESSIONS_PARTITIONS_MAX: usize = 1_000_000;

/// How long a shutdown waits for running requests and unsent responses.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(2);

/// Pause between two attempts to apply stored listener settings that have failed.
pub(crate) const LISTENER_RETRY_EVERY: Duration = Duration::from_secs(5);

/// Pause of an acceptor that is at `max.connections`, or whose accept failed (too many open files).
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Requests in a row for partitions of one other shard after which a connection moves there.
pub(crate) const AFFINITY_REQUESTS_MIN: u32 = 64;

/// Record bytes up to which a request is cheaper on the owning shard than split across two cores. It fits a default 16
/// KiB producer batch.
pub(crate) const AFFINITY_BYTES_MAX: usize = 20 << 10;

/// Addresses that a count of connections is kept for, before those without connections are forgotten.
pub(crate) const ADDRESSES_KEPT_MAX: usize = 4096;

/// Bytes of a client id or an address that reach a log line.
pub(crate) const LOGGED_BYTES_MAX: usize = 120;

const _: () = assert!(RECEIVE_BYTES_MIN <= RECEIVE_BYTES_BETWEEN_MAX);
const _: () = assert!(RECEIVE_BYTES_BETWEEN_MAX <= LARGE_REQUEST_BYTES);
const _: () = assert!(RECEIVE_GROWTH > 1);
const _: () = assert!(LARGE_REQUEST_BYTES < SHARD_REQUEST_BYTES);
const _: () = assert!(OVERLAPPING_BYTES_MAX < SHARD_REQUEST_BYTES);
const _: () = assert!(COLD_REQUEST_BYTES_MAX < SHARD_REQUEST_BYTES);
const _: () = assert!(AUTO_CREATIONS_MAX <= PARTITIONS_PER_CREATION_MAX);
const _: () = assert!(FETCH_RESPONSE_BYTES_MIN <= FETCH_RESPONSE_BYTES_MAX);
const _: () = assert!(FETCH_RESPONSE_BYTES_MAX < SHARD_UNSENT_BYTES);
// A response has one large batch at most: two could wait for each other.
const _: () = assert!(FETCH_RESPONSE_BYTES_MAX <= thalweg_engine::bounds::LARGE_BATCH_BYTES);

/// Topics that one Metadata request creates; a client that asks for more asks again.
pub(crate) const AUTO_CREATIONS_MAX: usize = 1000;

/// Partitions of one request that a shard reads, or looks into, at the same time.
pub(crate) const LOOKUPS_MAX: usize = 64;

/// Transactions or groups of one request that are served at the same time.
pub(crate) const ENTRIES_AT_ONCE: usize = 256;

/// Broker ids in the lists of replicas of such a request, for each partition that it may have.
pub(crate) const BROKER_IDS_PER_PARTITION: usize = 16;

/// Broker ids in one of those lists.
pub(crate) const REPLICAS_MAX: usize = 1000;

/// Brokers and their listeners in such a request, and the bytes of their hosts, names and racks.
pub(crate) const CLUSTER_ADDRESSES_MAX: usize = 50_000;
pub(crate) const CLUSTER_ADDRESS_BYTES_MAX: usize = 8 << 20;

/// Topics that a shard samples for metrics before it yields.
pub(crate) const TOPICS_PER_TURN: usize = 200;

/// How long a shard's metrics sample is reused.
pub(crate) const SAMPLE_FRESH: Duration = Duration::from_secs(1);

/// How long a shard may take to deliver a sample.
pub(crate) const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a shard asks other brokers for end offsets and reassignments while somebody reads them.
pub(crate) const SURVEY_INTERVAL: Duration = Duration::from_secs(5);

/// How long another broker may take to respond to such a request.
pub(crate) const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a response is used if no newer one comes. That bridges a leader change.
pub(crate) const SURVEY_AGE_MAX: Duration = Duration::from_secs(20);

// One broker that does not respond must not outdate the responses of the others.
const _: () = assert!(SURVEY_INTERVAL.as_secs() + 2 * SURVEY_TIMEOUT.as_secs() < SURVEY_AGE_MAX.as_secs());

/// The requests stop this long after the last scrape. Prometheus needs a scrape at least every five minutes.
pub(crate) const SURVEY_IDLE_AFTER: Duration = Duration::from_secs(6 * 60);

/// Partitions in one such request, and committed offsets that a shard processes before it yields.
pub(crate) const SURVEY_PARTITIONS_PER_TURN: usize = 2000;

/// Partitions that each list of the status page names.
pub(crate) const STATUS_PARTITIONS_MAX: usize = 100;

/// Connections to `metrics.listener`; one more ends the oldest.
pub(crate) const HTTP_CONNECTIONS_MAX: usize = 8;

/// How long an HTTP client may take to send its request, and again to read the response.
pub(crate) const HTTP_TIME_MAX: Duration = Duration::from_secs(5);

/// Bytes of a request there.
pub(crate) const HTTP_HEAD_BYTES_MAX: usize = 8 << 10;

/// Stack of a thread that serves one of them.
pub(crate) const HTTP_STACK_BYTES: usize = 512 << 10;

/// Bytes of a text about a member that its client chooses: with what is added to it, it must fit
/// into an int16 of a record.
pub(crate) const CLIENT_TEXT_BYTES_MAX: usize = 16 << 10;

const _: () = assert!(CLIENT_TEXT_BYTES_MAX + 64 <= thalweg_protocol::coordinator::STRING_BYTES_MAX);

/// How long a client's request is held at a broker that has no metadata yet. Then its connection is closed, so that the client
/// turns to another broker before its own request timeout.
pub(crate) const HELD_REQUEST_MAX: Duration = Duration::from_secs(15);

/// How often keystore and truststore files are checked for changes.
pub(crate) const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The most JWKS keys that are tried for a token, and the minimum interval between reloads that clients can trigger.
pub(crate) const TOKEN_KEYS_MAX: usize = 64;
pub(crate) const TOKEN_KEYS_READ_EVERY_MIN: Duration = Duration::from_secs(10);

/// How long a client's TLS handshake may take.
pub(crate) const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// The timeout for sending the TLS close notification.
pub(crate) const TLS_CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Bytes of a SCRAM credential's salt. Kafka's clients send about 26.
pub(crate) const SCRAM_SALT_BYTES_MAX: usize = 1 << 10;

/// Messages that a client may send before it has authenticated. The longest login takes five: ApiVersions twice, SaslHandshake, and two of SCRAM.
pub(crate) const LOGIN_MESSAGES_MAX: u32 = 10;

/// How long it may take to authenticate: Kafka's clients give up by then (`socket.connection.setup.timeout.max.ms`).
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes of messages that such clients hold together on a shard; beyond, only small ones are received.
pub(crate) const SHARD_LOGIN_BYTES: usize = 8 << 20;

/// Time that a shard spends on SASL messages before they pause, and the least that one message counts for.
pub(crate) const LOGIN_SLICE: Duration = Duration::from_micros(200);
pub(crate) const LOGIN_STEP_COST_MIN: Duration = Duration::from_micros(20);

/// The pause is this multiple of the time spent, up to a limit: a thread that was preempted measures too much.
pub(crate) const LOGIN_PAUSE_FACTOR: u32 = 3;
pub(crate) const LOGIN_PAUSE_MAX: Duration = Duration::from_millis(20);

/// Different failed logins that are logged within [`LOG_REPEAT_INTERVAL`].
pub(crate) const LOGIN_FAILURES_LOGGED_MAX: usize = 20;

/// Bytes of a log line's message; the rest is left out.
pub(crate) const LOG_MESSAGE_BYTES_MAX: usize = 16 << 10;

/// Iterations that a SCRAM credential may have (Kafka's bounds).
pub(crate) const SCRAM_ITERATIONS: std::ops::RangeInclusive<i32> = 4096..=16_384;

/// How long the shutdown of a standalone broker waits for the markers of decided transactions.
pub(crate) const SHUTDOWN_MARKERS_TIMEOUT: Duration = Duration::from_secs(1);

/// How often the broker looks for a backup tool in its log directories, ms.
pub(crate) const BACKUP_POLL_MS: u16 = 250;

/// How long a backup waits for the markers of decided transactions, while further decisions wait for the backup.
pub(crate) const BACKUP_PAUSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long retention and compaction wait for a backup tool that has stopped responding.
pub(crate) const BACKUP_TOOL_TIMEOUT: Duration = Duration::from_secs(60);

/// Logs that a shard pins or cuts for a backup before it yields.
pub(crate) const BACKUP_LOGS_PER_TURN: usize = 64;

/// Logs that a shard flushes for a backup at the same time.
pub(crate) const BACKUP_FLUSHES_MAX: usize = 4;
