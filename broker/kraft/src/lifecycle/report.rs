//! Reports the registration's state to the operator: log messages for persistent failures, and readiness.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::io::Monotonic;
use thalweg_lifecycle::NotReady;

use super::machine::{Fault, Machine};
use super::request::Failure;
use crate::bounds::lifecycle::FAILURE_REASONS_MAX;

pub(super) const UNREGISTERED: NotReady = NotReady("the broker is not registered with the controller");
const FENCED: NotReady = NotReady("the broker is fenced");
pub(super) const SESSION_EXPIRED: NotReady =
    NotReady("no controller has accepted a heartbeat for longer than broker.session.timeout.ms");

/// Why the broker is not ready.
pub(super) fn not_ready_reason(machine: &Machine, now: Monotonic) -> Option<NotReady> {
    match machine.epoch() {
        None => Some(UNREGISTERED),
        Some(_) if machine.is_session_expired(now) => Some(SESSION_EXPIRED),
        Some(_) => machine.is_fenced().then_some(FENCED),
    }
}

/// Logs a failure when its reason is new, and again as an error every `interval` while it persists.
pub(super) struct FailureLog {
    interval: Duration,
    /// The reasons that have been logged since the last success, and the time of the last log message.
    reasons: Vec<String>,
    logged: Monotonic,
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    First,
    Reminder,
}

impl FailureLog {
    pub(super) fn new(interval: Duration) -> FailureLog {
        FailureLog { interval, reasons: Vec::new(), logged: Monotonic::default() }
    }

    /// Records a failure. `what` is the action that failed, worded to follow "Unable to".
    pub(super) fn failed(&mut self, now: Monotonic, what: &str, Failure { fault, why }: &Failure) {
        let is_expected = *fault == Fault::Refused(ResponseError::DuplicateBrokerRegistration);
        match self.due(now, why) {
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

    /// Records a success. Returns whether it follows a failure.
    pub(super) fn succeeded(&mut self) -> bool {
        !std::mem::take(&mut self.reasons).is_empty()
    }

    fn due(&mut self, now: Monotonic, why: &str) -> Option<Line> {
        let line =
            if self.reasons.len() < FAILURE_REASONS_MAX && !self.reasons.iter().any(|known| known == why) {
                self.reasons.push(why.to_owned());
                Line::First
            } else {
                (now.since(self.logged) >= self.interval).then_some(Line::Reminder)?
            };
        self.logged = now;
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_failure_is_logged_once_and_then_at_each_registration_timeout() {
        let mut log = FailureLog::new(Duration::from_secs(60));
        let mut due = |seconds, why| log.due(Monotonic::default().after(Duration::from_secs(seconds)), why);
        let lines = [0, 1, 59, 60, 61, 120].map(|seconds| due(seconds, "connection refused"));
        assert_eq!(lines, [Some(Line::First), None, None, Some(Line::Reminder), None, Some(Line::Reminder)]);
        assert_eq!(due(121, "wrong password"), Some(Line::First), "a controller has started late");
        assert_eq!(due(122, "connection refused"), None, "another one is still down");
    }
}
