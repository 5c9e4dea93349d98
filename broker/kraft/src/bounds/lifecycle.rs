//! Limits of the connections to controllers, the registration and the shutdown.

use std::time::Duration;

/// The longest delay between two attempts to reach the active controller, unless `controller.quorum.retry.backoff.ms` is longer.
pub(crate) const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(250);

/// The minimum timeout for connecting to a controller, even if `controller.quorum.request.timeout.ms` is lower.
pub(crate) const CONNECT_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// The minimum time between two heartbeats, however often the broker's state changes.
pub(crate) const HEARTBEAT_GAP_MIN: Duration = Duration::from_millis(10);

/// How often a broker polls the controller while it waits for its previous session to expire, or for
/// permission to shut down.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The backoff after a rejection that only an operator can resolve.
pub(crate) const REFUSAL_BACKOFF: Duration = Duration::from_secs(1);

/// The longest controlled shutdown while the controller responds, as in Kafka.
pub(crate) const CONTROLLED_SHUTDOWN_MAX: Duration = Duration::from_secs(300);

/// The longest wait for each of the last steps of a shutdown: the final metadata, and the session file.
pub(crate) const SHUTDOWN_STEP_MAX: Duration = Duration::from_secs(2);

/// The longest wait for reading the session file, and its largest size.
pub(crate) const SESSION_READ_MAX: Duration = Duration::from_secs(2);
pub(crate) const SESSION_BYTES_MAX: u64 = 4 << 10;

/// How long a client's InitProducerId waits for a block of producer ids.
pub(crate) const PRODUCER_ID_WAIT_MAX: Duration = Duration::from_secs(10);

/// How long a coordinator waits for confirmation that a topic is deleted.
pub(crate) const DELETION_CHECK_MAX: Duration = Duration::from_secs(5);

const _: () = assert!(HEARTBEAT_GAP_MIN.as_millis() < POLL_INTERVAL.as_millis());

/// How many distinct failure reasons are logged immediately while requests to the controllers keep failing.
/// Further ones appear only in the periodic reminder.
pub(crate) const FAILURE_REASONS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_does_not_kill_a_broker_during_its_controlled_shutdown() {
        let unit = include_str!("../../../../packaging/debian/thalweg.service");
        let seconds = unit.lines().find_map(|line| line.strip_prefix("TimeoutStopSec=")).unwrap();
        assert!(
            Duration::from_secs(seconds.parse().unwrap()) > CONTROLLED_SHUTDOWN_MAX + 2 * SHUTDOWN_STEP_MAX
        );
    }
}
