//! Member ids that a group has assigned and that have not joined yet (KIP-394).
//!
//! They count against the limits of their group like members, because a client can request any number of them.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;

/// The member ids that were assigned and have not joined yet.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// When each id expires.
    due: BTreeMap<StrBytes, Monotonic>,
    bytes: usize,
}

impl Pending {
    pub(super) fn len(&self) -> usize {
        self.due.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    /// The approximate memory usage of the pending ids.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, id: &[u8]) -> bool {
        self.due.contains_key(id)
    }

    pub(super) fn insert(&mut self, id: StrBytes, due: Monotonic) {
        let bytes = held_bytes(&id);
        if self.due.insert(id, due).is_none() {
            self.bytes += bytes;
        }
    }

    /// Removes an id. Returns whether it was pending.
    pub(super) fn remove(&mut self, id: &[u8]) -> bool {
        let Some((id, _)) = self.due.remove_entry(id) else { return false };
        self.bytes -= held_bytes(&id);
        true
    }

    /// Removes the expired ids, and returns whether there were any.
    pub(super) fn expire(&mut self, now: Monotonic) -> bool {
        let before = self.due.len();
        self.due.retain(|id, due| {
            let stays = *due > now;
            self.bytes -= if stays { 0 } else { held_bytes(id) };
            stays
        });
        self.due.len() < before
    }

    pub(super) fn earliest(&self) -> Option<Monotonic> {
        self.due.values().min().copied()
    }
}

fn held_bytes(id: &StrBytes) -> usize {
    FIXED_BYTES + id.len()
}

/// The memory of an id without its text.
const FIXED_BYTES: usize = 128;
