//! The quorum as one pure state machine. Its caller decides when a batch commits, and which voter leads.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError::NotController;
use kafka_protocol::messages::{ApiKey, EnvelopeResponse};
use thalweg_messages::metadata::{BeginTransactionRecord, EndTransactionRecord, NoOpRecord};

use crate::controller::{Controller, Records};
use crate::dispatch;
use crate::log::Log;
use crate::raft::Voter;
use crate::settings::{DEFAULT_FEATURES, ELR_VERSION, Settings};
use crate::state::{self, BROKER, MIN_ISR, State};
use crate::wire::Call;

const NO_OP_INTERVAL: Duration = Duration::from_millis(500);

/// A response, and when to send it.
pub(crate) enum Reply {
    Now(Bytes),
    /// Sent once the high watermark reaches this offset. If the leader changes first, NOT_CONTROLLER is sent instead.
    AfterCommit(Bytes, i64),
    /// An empty fetch response. The fetch is handled again if the log changes within this time.
    Poll(Bytes, Duration),
}

/// The state of the controller quorum.
#[derive(Clone)]
pub(crate) struct Quorum {
    pub settings: Rc<Settings>,
    pub epoch: i32,
    pub leader: Option<i32>,
    pub log: Log,
    pub committed: State,
    /// The leader's active controller, which exists from the leader's first commit on.
    pub controller: Option<Controller>,
    last_no_op: Duration,
    last_session_check: Duration,
}

impl Quorum {
    pub fn new(settings: Settings) -> Quorum {
        let first = settings.voters[0].0;
        let mut quorum = Quorum {
            settings: Rc::new(settings),
            epoch: 0,
            leader: None,
            log: Log::default(),
            committed: State::default(),
            controller: None,
            last_no_op: Duration::ZERO,
            last_session_check: Duration::ZERO,
        };
        quorum.elect(first);
        quorum
    }

    /// Starts an election. Only the first `kept` uncommitted batches have reached the next leader.
    pub fn resign(&mut self, kept: usize) {
        self.log.truncate(kept);
        (self.epoch, self.leader, self.controller) = (self.epoch + 1, None, None);
    }

    pub fn elect(&mut self, leader: i32) {
        (self.epoch, self.leader) = (self.epoch + 1, Some(leader));
        self.log.append_leader_change(self.epoch, leader);
    }

    pub fn can_commit(&self) -> bool {
        self.leader.is_some() && self.log.uncommitted_batches() > 0
    }

    /// Commits the next batch. A new leader's first commit also commits all batches that it inherited.
    pub fn commit(&mut self, now: Duration) {
        let count = if self.controller.is_some() { 1 } else { self.log.uncommitted_batches() };
        (0..count).for_each(|_| self.log.commit(&mut self.committed));
        if self.log.bytes_since_snapshot >= self.settings.snapshot_interval_bytes {
            self.take_snapshot();
        }
        if self.controller.is_none() {
            self.activate(now);
        }
    }

    /// Takes a snapshot, except within the transaction that formats the cluster.
    pub fn take_snapshot(&mut self) {
        if !self.committed.features.is_empty() {
            self.log.take_snapshot(&self.committed);
        }
    }

    fn activate(&mut self, now: Duration) {
        let offsets = self.log.registrations.clone();
        self.controller =
            Some(Controller::activate(&self.settings, self.committed.clone(), offsets, self.epoch, now));
        if self.committed.features.is_empty() {
            let features =
                DEFAULT_FEATURES.iter().filter(|(name, _)| self.settings.has_elr || *name != ELR_VERSION);
            let mut records = vec![BeginTransactionRecord::default().into()];
            records.extend(features.map(|(name, level)| state::feature(name, *level)));
            let min_isr = self.settings.min_isr.to_string();
            records.extend(self.settings.has_elr.then(|| state::config(BROKER, "", MIN_ISR, Some(&min_isr))));
            records.push(EndTransactionRecord::default().into());
            self.write(records);
        }
    }

    pub fn write(&mut self, records: Records) {
        let Some(controller) = self.controller.as_mut().filter(|_| !records.is_empty()) else { return };
        (self.log.end()..).zip(&records).for_each(|(offset, record)| controller.replay(record, offset));
        self.log.append(self.epoch, records);
    }

    /// Does the controller's periodic work.
    pub fn tick(&mut self, now: Duration) {
        if now >= self.last_no_op + NO_OP_INTERVAL {
            self.last_no_op = now;
            self.write(vec![NoOpRecord {}.into()]);
        }
        if now >= self.last_session_check + self.settings.session_timeout / 8 {
            self.last_session_check = now;
            while let Some(records) =
                self.controller.as_mut().and_then(|active| active.expire_one_session(now))
            {
                self.write(records);
            }
        }
    }

    /// Handles a request that has reached `voter`.
    pub fn handle(&mut self, voter: i32, call: &Call, now: Duration) -> Reply {
        match call.api {
            ApiKey::ApiVersions => Reply::Now(
                call.respond(&dispatch::api_versions(&self.committed, self.log.high_watermark() - 1)),
            ),
            ApiKey::Fetch => {
                let (response, wait) = self.voter(voter).fetch(&call.request());
                Reply::Poll(call.respond(&response), wait)
            }
            ApiKey::FetchSnapshot => {
                Reply::Now(call.respond(&self.voter(voter).fetch_snapshot(&call.request())))
            }
            ApiKey::DescribeQuorum => {
                Reply::Now(call.respond(&self.voter(voter).describe_quorum(call.version)))
            }
            ApiKey::Envelope => self.forwarded(voter, call, now),
            _ => self.execute(voter, call, now),
        }
    }

    fn forwarded(&mut self, voter: i32, call: &Call, now: Duration) -> Reply {
        let wrap = |response| call.respond(&EnvelopeResponse::default().with_response_data(Some(response)));
        match dispatch::open_envelope(call) {
            Err(error) => Reply::Now(dispatch::refusal(call, error)),
            Ok(inner) if inner.api != ApiKey::DescribeQuorum && !self.is_active(voter) => {
                Reply::Now(dispatch::refusal(call, NotController))
            }
            Ok(inner) => match self.handle(voter, &inner, now) {
                Reply::AfterCommit(response, offset) => Reply::AfterCommit(wrap(response), offset),
                Reply::Now(response) | Reply::Poll(response, _) => Reply::Now(wrap(response)),
            },
        }
    }

    /// Even a request that writes nothing waits for the records that it has seen.
    fn execute(&mut self, voter: i32, call: &Call, now: Duration) -> Reply {
        let Some(controller) = self.controller.as_mut().filter(|_| self.leader == Some(voter)) else {
            return Reply::Now(dispatch::refusal(call, NotController));
        };
        (controller.now, controller.next_offset) = (now, self.log.end());
        let mut records = Records::new();
        match dispatch::execute(controller, call, &mut records) {
            Ok(response) => {
                self.write(records);
                Reply::AfterCommit(response, self.log.end())
            }
            Err(error) => Reply::Now(dispatch::refusal(call, error)),
        }
    }

    fn is_active(&self, voter: i32) -> bool {
        self.leader == Some(voter) && self.controller.is_some()
    }

    fn voter(&self, id: i32) -> Voter<'_> {
        let high_watermark = if self.controller.is_some() { self.log.high_watermark() } else { -1 };
        Voter {
            id,
            epoch: self.epoch,
            leader: self.leader,
            high_watermark,
            log: &self.log,
            settings: &self.settings,
        }
    }
}
