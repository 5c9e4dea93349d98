//! Rebuilds a consumer group from its records.
//!
//! Compaction keeps the last record of each key, so a member's assignment may precede the member, and two members may seem to own
//! a partition until a later record is read. Hence only the last record of each key is applied, once the whole log is read.

use std::collections::BTreeMap;

use super::Context;
use super::record::Record;
use super::state::ConsumerGroup;

/// The records of one group id that have been read so far.
#[derive(Default)]
pub(crate) struct Replay {
    /// The latest record for each encoded key.
    latest: BTreeMap<Vec<u8>, Record>,
}

impl Replay {
    /// Adds one record from the log.
    ///
    /// # Errors
    /// If the record is malformed, has an unknown version, or is not a consumer group record.
    pub(crate) fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        let decoded = Record::decode(key, value).map_err(|error| error.to_string())?;
        match decoded.ok_or("the record type is not one of a consumer group")? {
            Record::Epoch(None) => self.latest.clear(),
            _ if value.is_none() => drop(self.latest.remove(key)),
            record => drop(self.latest.insert(key.to_vec(), record)),
        }
        Ok(())
    }

    /// The group, with a new session for each member. None if only tombstones are left of it.
    pub(crate) fn finish(self, cx: &Context) -> Option<ConsumerGroup> {
        if self.latest.is_empty() {
            return None;
        }
        let mut group = ConsumerGroup::new();
        self.latest.into_values().for_each(|record| group.apply(record));
        group.start_sessions(cx);
        // The log may end in the middle of a change that did not fit into one batch.
        group.needs_epoch = group.has_incomplete_target(cx.topics);
        Some(group)
    }
}
