//! Which part of a partition of the state topic is still needed. Pure.
//!
//! It follows the stored records, not the state in memory, which is ahead of them.

use std::collections::HashMap;

use super::key::ShareKey;
use super::record::StateRecord;

/// The effect of a record on the earlier records of its share partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// An update needs the earlier records.
    Update,
    /// A snapshot replaces the earlier records.
    Snapshot,
    /// After a tombstone, neither the earlier records nor the tombstone itself are needed.
    Tombstone,
}

impl From<&StateRecord> for Kind {
    fn from(record: &StateRecord) -> Kind {
        match record {
            StateRecord::Update(_) => Kind::Update,
            StateRecord::Snapshot(_) => Kind::Snapshot,
            StateRecord::Tombstone => Kind::Tombstone,
        }
    }
}

/// Tracks the first offset of a state topic partition that is still needed.
#[derive(Default)]
pub(super) struct Retention {
    /// The base offset of the first batch that each share partition needs.
    first_needed: HashMap<ShareKey, i64>,
    /// The base offset of the latest batch.
    latest: i64,
}

impl Retention {
    /// Notes a record that is stored in the batch at `base_offset`.
    pub(super) fn stored(&mut self, key: &ShareKey, kind: Kind, base_offset: i64) {
        self.latest = base_offset;
        match kind {
            Kind::Update if self.first_needed.contains_key(key) => (),
            Kind::Update | Kind::Snapshot => drop(self.first_needed.insert(key.detached(), base_offset)),
            Kind::Tombstone => drop(self.first_needed.remove(key)),
        }
    }

    /// A replay from this offset on gives the same state as a replay of the whole log.
    pub(super) fn first_needed_offset(&self) -> i64 {
        self.first_needed.values().copied().min().unwrap_or(self.latest)
    }
}
