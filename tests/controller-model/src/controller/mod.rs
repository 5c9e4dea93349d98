//! The active controller. It bases its decisions on its own state, which includes uncommitted records.
//!
//! As in Kafka, a request only generates records. They are replayed after the request, so no part of a
//! request sees what another part has written.

mod broker;
mod config;
mod election;
mod partition;
mod reassignment;
mod replica;
mod session;
mod tiering;
mod topic;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_sim::Prng;
use thalweg_messages::metadata::Record;

use self::partition::Change;
use self::session::Sessions;
use crate::settings::Settings;
use crate::state::{BROKER, MIN_ISR, State};
use crate::wire::text;

pub(crate) type Records = Vec<Record>;

/// Why one item of an admin request is refused. The messages are Kafka's.
type Refusal = (ResponseError, String);

/// The state of the active controller.
#[derive(Clone)]
pub(crate) struct Controller {
    /// The time at which the current request is handled.
    pub now: Duration,
    /// The offset of the current request's first record.
    pub next_offset: i64,
    pub misses_restart_of: Option<i32>,
    settings: Rc<Settings>,
    state: State,
    sessions: Sessions,
    /// A broker has caught up when it has seen the record at this offset.
    registration_offsets: BTreeMap<i32, i64>,
    entropy: u64,
}

impl Controller {
    pub fn activate(
        settings: &Rc<Settings>,
        state: State,
        registration_offsets: BTreeMap<i32, i64>,
        epoch: i32,
        now: Duration,
    ) -> Controller {
        Controller {
            now,
            next_offset: 0,
            misses_restart_of: None,
            sessions: Sessions::activate(&state, settings.session_timeout, now),
            entropy: settings.seed ^ (epoch as u64) << 32,
            settings: Rc::clone(settings),
            state,
            registration_offsets,
        }
    }

    pub fn replay(&mut self, record: &Record, offset: i64) {
        self.state.replay(record);
        match record {
            Record::RegisterBroker(broker) => {
                self.registration_offsets.insert(broker.broker_id, offset);
                self.sessions.forget(broker.broker_id);
            }
            Record::BrokerRegistrationChange(change) => {
                self.sessions.report(change.broker_id, -1, self.state.brokers[&change.broker_id].fenced);
            }
            _ => (),
        }
    }

    fn random(&mut self) -> u64 {
        self.entropy = Prng::new(self.entropy).bits();
        self.entropy
    }

    fn check_epoch(&self, broker: i32, epoch: i64) -> Result<(), ResponseError> {
        let is_current = self.state.brokers.get(&broker).is_some_and(|known| known.broker_epoch == epoch);
        if is_current { Ok(()) } else { Err(ResponseError::StaleBrokerEpoch) }
    }

    /// Begins a change of an existing partition.
    fn change(&self, topic: &str, index: i32) -> Change<'_> {
        let configured = self.state.topic_setting(topic, MIN_ISR).or(self.state.setting(BROKER, "", MIN_ISR));
        let min_isr =
            configured.map_or(self.settings.min_isr, |value| value.parse().expect("a validated number"));
        let topic = &self.state.topics[topic];
        // Kafka takes the replication factor from the first partition only.
        Change::new(&self.state, topic, index, min_isr.min(topic.partitions[0].replicas.len()))
    }
}

fn refuse<T>(error: ResponseError, message: impl Into<String>) -> Result<T, Refusal> {
    Err((error, message.into()))
}

/// An error code and its message. An empty message is left out.
fn outcome<T>(result: &Result<T, Refusal>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(_) => (0, None),
        Err((error, message)) => (error.code(), (!message.is_empty()).then(|| text(message))),
    }
}

fn without(list: &[i32], removed: &[i32]) -> Vec<i32> {
    list.iter().copied().filter(|id| !removed.contains(id)).collect()
}

fn contains_all(list: &[i32], wanted: &[i32]) -> bool {
    wanted.iter().all(|id| list.contains(id))
}

fn has_duplicates<T: PartialEq>(list: &[T]) -> bool {
    list.iter().enumerate().any(|(at, item)| list[..at].contains(item))
}
