//! The broker lifecycle state machine: decides which request this broker sends to the controller next, and when. Pure.
//!
//! ```text
//! register -> (fenced) catch up, prepare -> ask to be unfenced -> (running) -> ask to shut down -> end
//!    '- DUPLICATE_BROKER_REGISTRATION: end the session of a crashed predecessor, once, and poll
//! ```
//!
//! The caller executes one [`Step`] at a time and reports its outcome, so requests never overlap
//! (KAFKA-15950). A change that the controller or another broker waits for is sent at once, not at the next
//! heartbeat interval.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::AdvertisedListener;
use uuid::Uuid;

use crate::bounds::lifecycle::{CONTROLLED_SHUTDOWN_MAX, HEARTBEAT_GAP_MIN, POLL_INTERVAL, REFUSAL_BACKOFF};
use crate::config::KraftConfig;
use crate::features::FeatureRange;

/// The parts of a registration that may change while the broker runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RegistrationData {
    pub listeners: Vec<AdvertisedListener>,
    pub features: Vec<FeatureRange>,
}

/// The state of the broker.
#[derive(Debug, Clone, Default)]
pub(super) struct LocalState {
    /// The desired contents of the registration. None until the broker is ready to lead: its replicas have
    /// their roles and its listeners are open.
    pub registration_data: Option<RegistrationData>,
    /// The last metadata offset that is published.
    pub offset: i64,
    pub is_stopping: bool,
    /// Another broker is in controlled shutdown, which ends only when all other brokers have reported
    /// reaching its metadata offset.
    pub is_awaited: bool,
    pub failed_dirs: Vec<Uuid>,
    /// The cordoned log directories. None while the dynamic settings are unknown, or if the metadata version
    /// does not support cordons.
    pub cordoned_dirs: Option<Vec<Uuid>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Heartbeat {
    pub epoch: i64,
    pub offset: i64,
    pub wants_fence: bool,
    pub wants_shutdown: bool,
    pub failed_dirs: Vec<Uuid>,
    pub cordoned_dirs: Option<Vec<Uuid>>,
}

/// The controller's response to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HeartbeatResult {
    pub is_fenced: bool,
    pub may_shut_down: bool,
}

/// Why a request has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Unreachable,
    Refused(ResponseError),
    /// The cluster has a feature level that this broker does not support.
    Incompatible,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Register, or amend the registration under the same incarnation id.
    Register,
    /// Make the controller fence the previous incarnation, which moves its leaderships.
    EndSession(Heartbeat),
    Heartbeat(Heartbeat),
    /// Wait until this time, or until the broker's state changes.
    Wait(Monotonic),
    End(Ending),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The controller has granted the shutdown.
    Granted,
    /// The broker shuts down without ever having requested to be unfenced.
    NeverLed,
    /// The controller has not granted the shutdown in time.
    Abandoned,
    /// The controller has rejected the registration permanently.
    Refused,
    /// Another incarnation has the node id, or an operator has unregistered the broker.
    Replaced,
    /// A log directory failure could not be reported within `log.dir.failure.timeout.ms`.
    FailureUnreported,
}

/// The state machine for registration, heartbeats and controlled shutdown.
pub(super) struct Machine {
    interval: Duration,
    session: Duration,
    dir_failure_timeout: Duration,
    /// The broker epoch, and the contents of the current registration.
    registered: Option<(i64, RegistrationData)>,
    /// The broker epoch of a previous process that exited without a controlled shutdown.
    crashed_epoch: Option<i64>,
    is_duplicate: bool,
    /// The last accepted heartbeat, unless a request has failed or the registration has changed since.
    accepted: Option<Heartbeat>,
    /// When the controller last accepted a registration or a heartbeat.
    contact: Monotonic,
    not_before: Monotonic,
    amend_not_before: Monotonic,
    is_fenced: bool,
    may_lead: bool,
    /// How many failed directories have been reported to the controller, and since when another one is unreported.
    reported_failures: usize,
    unreported_since: Option<Monotonic>,
    stopping_since: Option<Monotonic>,
    ending: Option<Ending>,
}

impl Machine {
    pub(super) fn new(config: &KraftConfig) -> Machine {
        Machine {
            interval: config.heartbeat_interval,
            session: config.session_timeout,
            dir_failure_timeout: config.dir_failure_timeout,
            registered: None,
            crashed_epoch: None,
            is_duplicate: false,
            accepted: None,
            contact: Monotonic::default(),
            not_before: Monotonic::default(),
            amend_not_before: Monotonic::default(),
            is_fenced: true,
            may_lead: false,
            reported_failures: 0,
            unreported_since: None,
            stopping_since: None,
            ending: None,
        }
    }

    pub(super) fn set_crashed_epoch(&mut self, epoch: Option<i64>) {
        self.crashed_epoch = epoch;
    }

    pub(super) fn epoch(&self) -> Option<i64> {
        self.registered.as_ref().map(|(epoch, _)| *epoch)
    }

    /// Whether the broker has requested to be unfenced, so that a shutdown has to move leaderships.
    pub(super) fn may_lead(&self) -> bool {
        self.may_lead
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ending.is_some()
    }

    /// Whether the broker is fenced, according to the latest heartbeat response.
    pub(super) fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Whether the controller has accepted no request for a whole session timeout, and so has probably fenced
    /// the broker.
    pub(super) fn is_session_expired(&self, now: Monotonic) -> bool {
        now.since(self.contact) >= self.session
    }

    pub(super) fn next(&mut self, now: Monotonic, local_state: &LocalState) -> Step {
        if local_state.is_stopping {
            self.stopping_since.get_or_insert(now);
        }
        if self.registered.is_some() && local_state.failed_dirs.len() > self.reported_failures {
            self.unreported_since.get_or_insert(now);
        }
        if let Some(ending) = self.ending.or_else(|| self.overdue(now)) {
            return Step::End(ending);
        }
        if now < self.not_before {
            return Step::Wait(self.not_before);
        }
        match self.epoch() {
            Some(epoch) => self.next_when_registered(now, epoch, local_state),
            None => self.next_when_unregistered(),
        }
    }

    fn overdue(&self, now: Monotonic) -> Option<Ending> {
        let is_over = |since: Option<Monotonic>, limit| since.is_some_and(|since| now.since(since) >= limit);
        if self.stopping_since.is_some() && !self.may_lead {
            Some(Ending::NeverLed)
        } else if is_over(self.stopping_since, CONTROLLED_SHUTDOWN_MAX) {
            Some(Ending::Abandoned)
        } else {
            is_over(self.unreported_since, self.dir_failure_timeout).then_some(Ending::FailureUnreported)
        }
    }

    /// Registers, or first ends the crashed process's session. On Kafka 4 that heartbeat also renews the old
    /// session, so it is sent only once, and only after a duplicate registration error.
    fn next_when_unregistered(&self) -> Step {
        let Some(epoch) = self.crashed_epoch.filter(|_| self.is_duplicate) else { return Step::Register };
        Step::EndSession(Heartbeat {
            epoch,
            offset: -1,
            wants_fence: true,
            wants_shutdown: true,
            ..Heartbeat::default()
        })
    }

    fn next_when_registered(&mut self, now: Monotonic, epoch: i64, local_state: &LocalState) -> Step {
        let is_registered = local_state.registration_data.as_ref()
            == self.registered.as_ref().map(|(_, registration_data)| registration_data);
        self.may_lead |= is_registered;
        let heartbeat = Heartbeat {
            epoch,
            offset: local_state.offset,
            wants_fence: !self.may_lead,
            wants_shutdown: local_state.is_stopping,
            failed_dirs: local_state.failed_dirs.clone(),
            cordoned_dirs: local_state.cordoned_dirs.clone(),
        };
        let interval = if local_state.is_stopping { self.interval.min(POLL_INTERVAL) } else { self.interval };
        let due = self.contact.after(interval);
        // Send a heartbeat before amending the registration: an amendment omits failed directories, and the
        // controller ignores the failure of an unknown directory.
        if now >= due || self.differs_from_accepted(&heartbeat, local_state) {
            return Step::Heartbeat(heartbeat);
        }
        match local_state.registration_data.is_some() && !is_registered && !local_state.is_stopping {
            true if now >= self.amend_not_before => Step::Register,
            true => Step::Wait(due.min(self.amend_not_before)),
            false => Step::Wait(due),
        }
    }

    fn differs_from_accepted(&self, heartbeat: &Heartbeat, local_state: &LocalState) -> bool {
        let Some(accepted) = &self.accepted else { return true };
        let offset_matters = local_state.is_awaited || self.is_fenced && self.may_lead;
        let offset = if offset_matters { heartbeat.offset } else { accepted.offset };
        *accepted != Heartbeat { offset, ..heartbeat.clone() }
    }

    /// Handles the outcome of [`Step::Register`]: the broker epoch and the registered contents.
    pub(super) fn on_registration(
        &mut self,
        now: Monotonic,
        outcome: Result<(i64, RegistrationData), Fault>,
    ) {
        match (outcome, self.epoch()) {
            // The controller no longer had this incarnation's registration, and has registered it as a new one.
            (Ok((epoch, _)), Some(own)) if epoch != own => self.ending = Some(Ending::Replaced),
            (Ok(registered), _) => {
                (self.registered, self.accepted, self.contact) = (Some(registered), None, now)
            }
            (Err(_), Some(_)) => self.amend_not_before = now.after(REFUSAL_BACKOFF),
            (Err(fault), None) => self.on_refusal(now, fault),
        }
    }

    fn on_refusal(&mut self, now: Monotonic, fault: Fault) {
        use ResponseError::{DuplicateBrokerRegistration, InconsistentClusterId, InvalidRegistration};
        self.is_duplicate = fault == Fault::Refused(DuplicateBrokerRegistration);
        match fault {
            Fault::Incompatible | Fault::Refused(InconsistentClusterId | InvalidRegistration) => {
                self.ending = Some(Ending::Refused);
            }
            _ if self.is_duplicate && self.crashed_epoch.is_some() => {}
            Fault::Unreachable | Fault::Refused(DuplicateBrokerRegistration) => {
                self.not_before = now.after(POLL_INTERVAL)
            }
            Fault::Refused(_) => self.not_before = now.after(REFUSAL_BACKOFF),
        }
    }

    /// Handles the outcome of [`Step::EndSession`]. A rejection means that the conflicting session is not the
    /// crashed process's.
    pub(super) fn on_session_end(&mut self, outcome: Result<HeartbeatResult, Fault>) {
        self.is_duplicate = false;
        if outcome != Err(Fault::Unreachable) {
            self.crashed_epoch = None;
        }
    }

    /// The outcome of [`Step::Heartbeat`].
    pub(super) fn on_heartbeat(
        &mut self,
        now: Monotonic,
        sent: Heartbeat,
        outcome: Result<HeartbeatResult, Fault>,
    ) {
        match outcome {
            Ok(result) => self.on_heartbeat_result(now, sent, result),
            Err(Fault::Refused(ResponseError::StaleBrokerEpoch | ResponseError::BrokerIdNotRegistered)) => {
                self.ending = Some(Ending::Replaced);
            }
            Err(_) if sent.wants_shutdown && self.is_session_expired(now) => {
                self.ending = Some(Ending::Abandoned)
            }
            Err(_) => (self.accepted, self.not_before) = (None, now.after(self.interval.min(POLL_INTERVAL))),
        }
    }

    fn on_heartbeat_result(&mut self, now: Monotonic, sent: Heartbeat, result: HeartbeatResult) {
        if result.may_shut_down {
            // If this broker has not requested the shutdown, another process has ended its session.
            self.ending = Some(if sent.wants_shutdown { Ending::Granted } else { Ending::Replaced });
        }
        (self.reported_failures, self.unreported_since) = (sent.failed_dirs.len(), None);
        (self.is_fenced, self.contact, self.accepted) = (result.is_fenced, now, Some(sent));
        self.not_before = now.after(HEARTBEAT_GAP_MIN);
    }
}

#[cfg(test)]
mod tests;
