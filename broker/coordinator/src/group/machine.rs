//! The inputs and outputs that the state machines of consumer groups (KIP-848) and share groups (KIP-932) have in common.
//!
//! Such a machine changes its memory at once and emits the records of the change. The coordinator holds every response of the
//! group back until those records are stored, and reloads the partition from its log if they fail.

use kafka_protocol::protocol::StrBytes;
use thalweg_messages::record::Record;

pub(crate) use super::classic::Clock;
use super::topics::Topics;
use crate::runtime::RecordSet;

/// Everything outside the group that a state machine can read during one event.
pub(crate) struct Context<'a, S> {
    /// The group id.
    pub name: &'a str,
    pub clock: Clock,
    pub topics: &'a dyn Topics,
    pub settings: S,
    /// The bytes by which the memory budget lets the group grow.
    pub room: usize,
}

/// The records and log messages that an event produces. The coordinator processes them even if the event
/// returns an error.
#[derive(Default)]
pub(crate) struct Output {
    pub records: RecordSet,
    /// Lines for the log, without the group id.
    pub notices: Vec<String>,
    /// How many times the group epoch was bumped.
    pub rebalances: u64,
}

impl Output {
    pub(crate) fn put(&mut self, key: &impl Record, value: &impl Record) {
        self.records.put(key, value);
    }

    /// Adds a tombstone.
    pub(crate) fn delete(&mut self, key: &impl Record) {
        self.records.delete(key);
    }

    pub(crate) fn notice(&mut self, line: String) {
        self.notices.push(line);
    }
}

/// Copies a string, so that a group does not keep a connection's buffer alive.
pub(crate) fn own(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
