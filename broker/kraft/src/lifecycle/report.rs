//! What the operator learns of the registration: log lines for failures that last, and readiness.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine::io::Monotonic;
use thalweg_lifecycle::NotReady;

use super::machine::{Fault, Machine};
use super::request::Failure;

pub(super) const UNREGISTERED: NotReady = NotReady("the broker is not registered with the controller");
const FENCED: NotReady = NotReady("the broker is fenced");
const CUT_OFF: NotReady =
    NotReady("no controller has accepted a heartbeat for longer than broker.session.timeout.ms");

/// Why the broker is not ready.
pub(super) fn obstacle(machine: &Machine, now: Monotonic) -> Option<NotReady> {
    match machine.epoch() {
        None => Some(UNREGISTERED),
        Some(_) if machine.is_cut_off(now) => Some(CUT_OFF),
        Some(_) => machine.is_fenced().then_some(FENCED),
    }
}

/// Logs a failure when its kind is new, and as an error each time that it has lasted for another `interval`.
pub(super) struct FailureLog {
    interval: Duration,
    /// The latest failure, and when it was last logged.
    latest: Option<(Fault, Monotonic)>,
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    First,
    Reminder,
}

impl FailureLog {
    pub(super) fn new(interval: Duration) -> FailureLog {
        FailureLog { interval, latest: None }
    }

    /// `what` completes "Unable to".
    pub(super) fn failed(&mut self, now: Monotonic, what: &str, Failure { fault, why }: &Failure) {
        let is_expected = *fault == Fault::Refused(ResponseError::DuplicateBrokerRegistration);
        match self.due(now, *fault) {
            Some(Line::First) if is_expected => {
                tracing::info!(event = "registration_delayed", "Waiting to {what}: {why}.")
            }
            Some(Line::First) => {
                tracing::warn!(event = "controller_request_failed", "Unable to {what}: {why}. Retrying.")
            }
            Some(Line::Reminder) => tracing::error!(
                event = "controller_request_failed",
                "Still unable to {what}: {why}. Retrying."
            ),
            None => {}
        }
    }

    /// Returns whether a failure has preceded it.
    pub(super) fn succeeded(&mut self) -> bool {
        self.latest.take().is_some()
    }

    fn due(&mut self, now: Monotonic, fault: Fault) -> Option<Line> {
        let line = match self.latest {
            Some((latest, at)) if latest == fault && now.since(at) < self.interval => return None,
            Some((latest, _)) if latest == fault => Line::Reminder,
            _ => Line::First,
        };
        self.latest = Some((fault, now));
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_failure_is_logged_once_and_then_at_each_registration_timeout() {
        let mut log = FailureLog::new(Duration::from_secs(60));
        let mut due =
            |seconds, fault| log.due(Monotonic::default().after(Duration::from_secs(seconds)), fault);
        let lines = [0, 1, 59, 60, 61, 120].map(|seconds| due(seconds, Fault::Unreachable));
        assert_eq!(lines, [Some(Line::First), None, None, Some(Line::Reminder), None, Some(Line::Reminder)]);
        assert_eq!(due(121, Fault::Refused(ResponseError::ClusterAuthorizationFailed)), Some(Line::First));
    }
}
