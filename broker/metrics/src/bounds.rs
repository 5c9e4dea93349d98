//! The fixed limits of samples, surveys and the HTTP endpoint.

use std::time::Duration;

/// Topics that a shard samples for metrics before it yields.
pub(crate) const TOPICS_PER_TURN: usize = 200;

/// For how long after a refused write the status page reports it as a problem.
pub(crate) const REFUSED_WRITE_PROBLEM_AGE: Duration = Duration::from_secs(60);

/// How long a shard's metrics sample is reused.
pub(crate) const SAMPLE_AGE_MAX: Duration = Duration::from_secs(1);

/// How long a shard may take to deliver a sample.
pub(crate) const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a shard polls other brokers for end offsets and reassignments while the metrics are being scraped.
pub const SURVEY_INTERVAL: Duration = Duration::from_secs(5);

/// The timeout of a request to another broker for end offsets or reassignments.
pub(crate) const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long polled end offsets and reassignments are used if no newer response arrives. That bridges a leader change.
pub const SURVEY_AGE_MAX: Duration = Duration::from_secs(20);

// One unresponsive broker must not make the responses of the others expire.
const _: () = assert!(SURVEY_INTERVAL.as_secs() + 2 * SURVEY_TIMEOUT.as_secs() < SURVEY_AGE_MAX.as_secs());

/// Polling of other brokers stops this long after the last scrape. Prometheus needs a scrape at least every
/// five minutes.
pub const SURVEY_IDLE_AFTER: Duration = Duration::from_secs(6 * 60);

/// The most partitions in one request for end offsets, and the committed offsets that a shard processes
/// before it yields.
pub(crate) const SURVEY_PARTITIONS_PER_TURN: usize = 2000;

/// The most partitions in each list of the status page.
pub(crate) const STATUS_PARTITIONS_MAX: usize = 100;

/// The most connections to `metrics.listener`. A further connection closes the oldest.
pub(crate) const HTTP_CONNECTIONS_MAX: usize = 8;

/// How long an HTTP client may take to send its request, and again to read the response.
pub(crate) const HTTP_TIMEOUT: Duration = Duration::from_secs(5);

/// The largest HTTP request to `metrics.listener`, in bytes and in headers.
pub(crate) const HTTP_HEAD_BYTES_MAX: usize = 8 << 10;
pub(crate) const HTTP_HEADERS_MAX: usize = 128;

/// The stack size of a thread that serves an HTTP connection.
pub(crate) const HTTP_STACK_BYTES: usize = 512 << 10;

/// The backoff after a failed accept (too many open files).
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The pause between two inspections of etcd.
pub(crate) const ETCD_INSPECTION_INTERVAL: Duration = Duration::from_secs(10);

/// The time over which `thalweg top` and the status page measure rates. Consumers commit as often by default.
pub(crate) const ACTIVITY_WINDOW: Duration = Duration::from_secs(5);

/// How long a broker waits for another one's activity, and for any other response.
pub(crate) const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(9);
pub(crate) const INQUIRY_TIMEOUT: Duration = Duration::from_secs(3);

/// How many clients a shard counts by name. Beyond it, the less busy half is summed up.
pub(crate) const CLIENTS_METERED_MAX: usize = 512;

/// The most committed offsets in one request for their lag, and how many of them a shard looks up on its disk.
pub(crate) const LAGS_PER_REQUEST: usize = 2000;
pub(crate) const LAG_DISK_READS_MAX: usize = 32;

/// More logs or offsets are processed on a thread of their own, and so is a larger message.
pub(crate) const ITEMS_INLINE_MAX: usize = 2000;
pub(crate) const BYTES_INLINE_MAX: usize = 64 << 10;

/// The rows in each list of the status page's load.
pub(crate) const STATUS_TOP_ROWS: usize = 20;

/// How long `/may-stop` waits for the controller.
pub(crate) const STOP_REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
