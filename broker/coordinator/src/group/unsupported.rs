//! Groups whose records this broker does not understand, above all Kafka's streams groups (KIP-1071).
//!
//! Only their keys are read. The records stay in the log, and nothing is written that would keep Kafka from loading them again.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::BufMut;

use super::coordinator::{GroupCoordinator, GroupPartition};
use super::slot::{Group, Slot};
use super::write;
use crate::runtime::RecordSet;

const STREAMS_METADATA: i16 = 17;
const STREAMS_TARGET_EPOCH: i16 = 20;
const STREAMS_TOPOLOGY: i16 = 23;

/// The key types of a streams group without members, in the order in which Kafka removes them. It fails to load the partition if the
/// metadata's tombstone comes first.
const EMPTY_STREAMS_GROUP: [i16; 3] = [STREAMS_TARGET_EPOCH, STREAMS_METADATA, STREAMS_TOPOLOGY];

/// The keys of one group whose last value is not understood.
#[derive(Default)]
pub(super) struct UnsupportedKeys(BTreeSet<Vec<u8>>);

impl UnsupportedKeys {
    pub(super) fn insert(&mut self, key: &[u8]) {
        self.0.insert(key.to_vec());
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.0.remove(key);
    }

    /// None if there are no such keys.
    pub(super) fn summary(&self) -> Option<Unsupported> {
        let is_of_empty_group = |key: &Vec<u8>| {
            EMPTY_STREAMS_GROUP.iter().any(|key_type| key.starts_with(&key_type.to_be_bytes()))
        };
        let kind =
            if self.0.iter().all(is_of_empty_group) { Unsupported::EmptyStreams } else { Unsupported::InUse };
        (!self.0.is_empty()).then_some(kind)
    }
}

/// What the keys say about a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unsupported {
    /// A streams group without members.
    EmptyStreams,
    /// A streams group with members, or an unknown kind of group, which may have some.
    InUse,
}

/// The unsupported group that has this id. A slot that only holds its offsets does not count as a group of its own.
pub(super) fn owner(partition: &GroupPartition, name: &str) -> Option<Unsupported> {
    let unsupported = *partition.state.unsupported.borrow().get(name)?;
    let has_only_offsets = |slot: Rc<Slot>| matches!(&*slot.group.borrow(), Group::Classic(group) if group.protocol_type().is_none());
    partition.slot(name).is_none_or(has_only_offsets).then_some(unsupported)
}

/// Removes an [empty streams group](Unsupported::EmptyStreams), so that a classic group can have its id and its offsets.
pub(super) fn remove_empty_streams_group(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
) {
    let mut records = RecordSet::default();
    for key_type in EMPTY_STREAMS_GROUP {
        records.push_tombstone(|out| {
            out.put_i16(key_type);
            out.put_u16(slot.name.len() as u16);
            out.put_slice(slot.name.as_bytes());
        });
    }
    write::submit_change(groups, partition, slot, &records);
    partition.state.unsupported.borrow_mut().remove(&slot.name);
    tracing::info!(group = slot.name, "Converted the empty streams group to a classic group");
}

/// Logs one line for a partition that has been loaded.
pub(super) fn warn(partition: &GroupPartition) {
    /// More would make the line unreadable.
    const NAMED_MAX: usize = 10;
    let unsupported = partition.state.unsupported.borrow();
    if unsupported.is_empty() {
        return;
    }
    let named: Vec<_> = unsupported.keys().take(NAMED_MAX).collect();
    tracing::warn!(
        partition = %partition.log.name(),
        count = unsupported.len(),
        groups = ?named,
        "Groups of an unsupported type, such as streams groups, are not served while this broker leads the partition. Their records \
         are kept, and their offsets do not expire. To serve them, make a Kafka broker the leader."
    );
}
