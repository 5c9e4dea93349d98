//! Decides what this broker says to the controller next, and when. Pure.
//!
//! ```text
//! register -> (fenced) catch up, prepare -> ask to be unfenced -> (running) -> ask to shut down -> end
//!    '- DUPLICATE_BROKER_REGISTRATION: end the session of a crashed predecessor, once, and poll
//! ```
//!
//! The caller carries out one [`Step`] at a time and reports its outcome, so requests never overlap (KAFKA-15950). Whatever the
//! controller or another broker waits for is sent at once, not at the next interval.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine::io::Monotonic;
use thalweg_metadata::AdvertisedListener;
use uuid::Uuid;

use crate::bounds::lifecycle::{CONTROLLED_SHUTDOWN_MAX, HEARTBEAT_GAP_MIN, POLL_INTERVAL, REFUSAL_BACKOFF};
use crate::config::KraftConfig;
use crate::features::FeatureRange;

/// The parts of a registration that may change while the broker runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Offer {
    pub listeners: Vec<AdvertisedListener>,
    pub features: Vec<FeatureRange>,
}

/// The state of the broker.
#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    /// What the registration should say. None until the broker is prepared to lead: its replicas are taken on and its listeners
    /// are open.
    pub offer: Option<Offer>,
    /// The last metadata offset that is published.
    pub offset: i64,
    pub is_stopping: bool,
    /// Another broker is in controlled shutdown, which ends when all others have reported its offset.
    pub is_awaited: bool,
    pub failed_dirs: Vec<Uuid>,
    /// None while the dynamic settings are unknown, or the metadata version has no cordons.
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
pub(super) struct Verdict {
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
    /// Have the controller fence the previous incarnation, which moves its leaders.
    EndSession(Heartbeat),
    Heartbeat(Heartbeat),
    /// Until then, or until the facts change.
    Wait(Monotonic),
    End(Ending),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The controller has granted the shutdown.
    Granted,
    /// A shutdown of a broker that has never asked to be unfenced.
    NeverLed,
    /// The controller has not granted the shutdown in time.
    Abandoned,
    /// The registration is refused for good.
    Refused,
    /// Another incarnation has the node id, or an operator has unregistered the broker.
    Replaced,
    /// `log.dir.failure.timeout.ms` is over.
    FailureUnreported,
}

/// See the module.
pub(super) struct Machine {
    interval: Duration,
    session: Duration,
    dir_failure_timeout: Duration,
    /// The broker epoch, and what the registration says.
    registered: Option<(i64, Offer)>,
    /// The epoch of a predecessor that has ended without the controller's leave.
    crashed_epoch: Option<i64>,
    is_duplicate: bool,
    /// The latest heartbeat, unless a request has failed or the registration has changed since.
    accepted: Option<Heartbeat>,
    /// When the controller last accepted a registration or a heartbeat.
    contact: Monotonic,
    not_before: Monotonic,
    amend_not_before: Monotonic,
    is_fenced: bool,
    may_lead: bool,
    /// The number of failed directories that the controller knows, and since when there are more.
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

    /// Whether the broker has asked to be unfenced, so that a shutdown has to move leaders.
    pub(super) fn may_lead(&self) -> bool {
        self.may_lead
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ending.is_some()
    }

    /// By the latest response.
    pub(super) fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Whether the controller has not accepted anything for a session, and so has probably fenced the broker.
    pub(super) fn is_cut_off(&self, now: Monotonic) -> bool {
        now.since(self.contact) >= self.session
    }

    pub(super) fn next(&mut self, now: Monotonic, facts: &Facts) -> Step {
        if facts.is_stopping {
            self.stopping_since.get_or_insert(now);
        }
        if self.registered.is_some() && facts.failed_dirs.len() > self.reported_failures {
            self.unreported_since.get_or_insert(now);
        }
        if let Some(ending) = self.ending.or_else(|| self.overdue(now)) {
            return Step::End(ending);
        }
        if now < self.not_before {
            return Step::Wait(self.not_before);
        }
        match self.epoch() {
            Some(epoch) => self.next_when_registered(now, epoch, facts),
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

    /// That heartbeat also renews the old session on Kafka 4, so it is sent only if that session is in the way, and only once.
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

    fn next_when_registered(&mut self, now: Monotonic, epoch: i64, facts: &Facts) -> Step {
        let is_registered = facts.offer.as_ref() == self.registered.as_ref().map(|(_, offer)| offer);
        self.may_lead |= is_registered;
        let heartbeat = Heartbeat {
            epoch,
            offset: facts.offset,
            wants_fence: !self.may_lead,
            wants_shutdown: facts.is_stopping,
            failed_dirs: facts.failed_dirs.clone(),
            cordoned_dirs: facts.cordoned_dirs.clone(),
        };
        let interval = if facts.is_stopping { self.interval.min(POLL_INTERVAL) } else { self.interval };
        let due = self.contact.after(interval);
        // A heartbeat goes first: an amendment omits failed directories, and the controller ignores the failure of an unknown one.
        if now >= due || self.has_news(&heartbeat, facts) {
            return Step::Heartbeat(heartbeat);
        }
        match facts.offer.is_some() && !is_registered && !facts.is_stopping {
            true if now >= self.amend_not_before => Step::Register,
            true => Step::Wait(due.min(self.amend_not_before)),
            false => Step::Wait(due),
        }
    }

    fn has_news(&self, heartbeat: &Heartbeat, facts: &Facts) -> bool {
        let Some(accepted) = &self.accepted else { return true };
        let offset_matters = facts.is_awaited || self.is_fenced && self.may_lead;
        let offset = if offset_matters { heartbeat.offset } else { accepted.offset };
        *accepted != Heartbeat { offset, ..heartbeat.clone() }
    }

    /// The outcome of [`Step::Register`]: the broker epoch and what was offered.
    pub(super) fn on_registration(&mut self, now: Monotonic, outcome: Result<(i64, Offer), Fault>) {
        match (outcome, self.epoch()) {
            // The controller had forgotten this incarnation, and took it for a new one.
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

    /// The outcome of [`Step::EndSession`]. A refusal means that the session in the way is not that predecessor's.
    pub(super) fn on_session_end(&mut self, outcome: Result<Verdict, Fault>) {
        self.is_duplicate = false;
        if outcome != Err(Fault::Unreachable) {
            self.crashed_epoch = None;
        }
    }

    /// The outcome of [`Step::Heartbeat`].
    pub(super) fn on_heartbeat(&mut self, now: Monotonic, sent: Heartbeat, outcome: Result<Verdict, Fault>) {
        match outcome {
            Ok(verdict) => self.on_verdict(now, sent, verdict),
            Err(Fault::Refused(ResponseError::StaleBrokerEpoch | ResponseError::BrokerIdNotRegistered)) => {
                self.ending = Some(Ending::Replaced);
            }
            Err(_) if sent.wants_shutdown && self.is_cut_off(now) => self.ending = Some(Ending::Abandoned),
            Err(_) => (self.accepted, self.not_before) = (None, now.after(self.interval.min(POLL_INTERVAL))),
        }
    }

    fn on_verdict(&mut self, now: Monotonic, sent: Heartbeat, verdict: Verdict) {
        if verdict.may_shut_down {
            // Unasked, it means that another process has ended this session.
            self.ending = Some(if sent.wants_shutdown { Ending::Granted } else { Ending::Replaced });
        }
        (self.reported_failures, self.unreported_since) = (sent.failed_dirs.len(), None);
        (self.is_fenced, self.contact, self.accepted) = (verdict.is_fenced, now, Some(sent));
        self.not_before = now.after(HEARTBEAT_GAP_MIN);
    }
}

#[cfg(test)]
mod tests;
