//! The limits and timeouts of the etcd client.

use std::time::Duration;

/// The most compares, and the most operations, of a transaction (the default of etcd's `--max-txn-ops`).
pub(crate) const TXN_OPS_MAX: usize = 128;

/// A set takes one compare, and a creation or deletion at most two. The rest is for the session key and the callers' checks.
pub(crate) const SETS_AT_ONCE: usize = 120;
pub(crate) const NODES_AT_ONCE: usize = 60;
const _: () = assert!(SETS_AT_ONCE + 6 <= TXN_OPS_MAX && 2 * NODES_AT_ONCE + 2 <= TXN_OPS_MAX);

/// The most bytes of node data in a transaction. With its keys, it stays below the default `--max-request-bytes` of 1.5 MiB.
pub(crate) const TXN_DATA_BYTES_MAX: usize = 1200 << 10;

/// The longest path. It is above any that a name of 32 KiB gives, and a request with it stays below `--max-request-bytes`.
pub(crate) const PATH_BYTES_MAX: usize = 256 << 10;

/// A transaction with more compares asks which one has failed only after a failure, because asking adds half to its cost.
pub(crate) const EXPLAINED_COMPARES_MAX: usize = 8;

/// The most keys of one range response. The gateway of etcd 3.4 refuses a response of more than 4 MiB.
pub(crate) const PAGE_KEYS: usize = 4000;

/// The most bytes of an HTTP response's head, and of a body or a line of a stream.
pub(crate) const HEAD_BYTES_MAX: usize = 16 << 10;
pub(crate) const BODY_BYTES_MAX: usize = 256 << 20;

/// The most characters of etcd's error message that are shown.
pub(crate) const MESSAGE_CHARS_MAX: usize = 300;

/// The timeout of a read or write. etcd gives up after 7 s.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a member has to respond in the first round over the members, unless the TTL allows less.
pub(crate) const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// After this long without a usable member, etcd counts as down. An election in etcd is shorter.
pub(crate) const OUTAGE_AFTER: Duration = Duration::from_secs(3);

/// How long a reconnection waits for the key store and the trust store to be read again.
pub(crate) const KEY_STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// How many more connections ask a single address before it is believed to lack the data. If a load balancer picks one of three
/// members at random, all of them reach the same one in one of 6,000 starts.
pub(crate) const BALANCER_SAMPLES: usize = 8;

/// How many connections in a row may reach a stray member before its address is given up for this round.
pub(crate) const CONNECTIONS_PAST_STRAY_MAX: usize = 4;

/// For how many rounds most members must be of another etcd cluster before the session's own counts as replaced.
pub(crate) const ROUNDS_UNTIL_REPLACED: usize = 3;

/// A certificate is reported when this much of its life is left, or a quarter if that is less. Automatic renewals come earlier.
pub(crate) const CERTIFICATE_WARNING_BEFORE: Duration = Duration::from_secs(30 * 24 * 3600);

/// The timeout of each request of a health check.
pub(crate) const INSPECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// A database that has reached this share of its quota is reported.
pub(crate) const QUOTA_WARNING_PERCENT: u64 = 80;

/// Compaction is reported as missing if there was none in the first revisions, or has been none for a time.
pub(crate) const UNCOMPACTED_REVISIONS_MAX: i64 = 100_000;
pub(crate) const UNCOMPACTED_TIME_MAX: Duration = Duration::from_secs(26 * 3600);

/// The longest backoff after a round over the members, and between writes while the database is full.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The interval between two log lines about the same failure.
pub(crate) const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// After this long without a watch event, a session causes one. A watch that stays silent as long again is broken.
pub(crate) const WATCH_PROBE_AFTER: Duration = Duration::from_secs(30);
