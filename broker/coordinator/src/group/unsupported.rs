//! Groups whose records this broker does not understand, above all Kafka's streams groups (KIP-1071).
//!
//! Only their keys are read. The records stay in the log, and nothing is written that would keep Kafka from loading them again.
//! A streams member cannot send a heartbeat here, so its session ends one timeout after the load. Its records are removed only
//! with the group, when a classic member joins or the group is deleted.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::BufMut;
use thalweg_engine_core::io::Monotonic;

use super::coordinator::{GroupCoordinator, GroupPartition};
use super::slot::{Group, Slot};
use super::write;
use crate::runtime::RecordSet;

const STREAMS_METADATA: i16 = 17;
const STREAMS_MEMBER: i16 = 19;
const STREAMS_TARGET_EPOCH: i16 = 20;
const STREAMS_TARGET_ASSIGNMENT: i16 = 21;
const STREAMS_CURRENT_ASSIGNMENT: i16 = 22;
const STREAMS_TOPOLOGY: i16 = 23;

/// The key types of a streams member and of its group, in the tombstone order that Kafka needs to load the partition.
const OF_STREAMS_MEMBER: [i16; 3] = [STREAMS_CURRENT_ASSIGNMENT, STREAMS_TARGET_ASSIGNMENT, STREAMS_MEMBER];
const OF_STREAMS_GROUP: [i16; 3] = [STREAMS_TARGET_EPOCH, STREAMS_METADATA, STREAMS_TOPOLOGY];

/// The key types of the partition metadata that previews of share groups and streams groups stored. Kafka 4.4
/// skips them.
const RETIRED: [i16; 2] = [9, 18];

/// The keys of one group whose last value is not understood: the key type, and the bytes after it.
#[derive(Default)]
pub(super) struct UnsupportedKeys(BTreeSet<(i16, Vec<u8>)>);

impl UnsupportedKeys {
    pub(super) fn insert(&mut self, key_type: i16, key: &[u8]) {
        if !RETIRED.contains(&key_type) {
            self.0.insert((key_type, key[size_of::<i16>()..].to_vec()));
        }
    }

    pub(super) fn remove(&mut self, key_type: i16, key: &[u8]) {
        if !self.0.is_empty() {
            self.0.remove(&(key_type, key[size_of::<i16>()..].to_vec()));
        }
    }

    /// The group that these keys describe. None if there are no keys.
    pub(super) fn group(&self, loaded_at: Monotonic) -> Option<UnsupportedGroup> {
        let mut members = BTreeSet::new();
        for (key_type, fields) in &self.0 {
            if OF_STREAMS_MEMBER.contains(key_type) {
                members.insert(fields.clone());
            } else if !OF_STREAMS_GROUP.contains(key_type) {
                return Some(UnsupportedGroup::Unknown);
            }
        }
        (!self.0.is_empty()).then_some(UnsupportedGroup::Streams { members, loaded_at })
    }
}

/// The kind of an unsupported group, inferred from its record keys.
pub(super) enum UnsupportedGroup {
    /// A streams group. Each member is its encoded group id and member id, as in its keys.
    Streams { members: BTreeSet<Vec<u8>>, loaded_at: Monotonic },
    /// The group has records from a newer Kafka version, which this broker cannot remove.
    Unknown,
}

/// Whether the id of an unsupported group may be taken over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unsupported {
    /// A streams group without members, or whose members' sessions have expired.
    EmptyStreams,
    /// A streams group with members, or an unknown kind of group, which may have some.
    InUse,
}

/// The unsupported group that has this id. A slot that only holds its offsets does not count as a group of its own.
pub(super) fn owner(
    groups: &GroupCoordinator,
    partition: &GroupPartition,
    name: &str,
) -> Option<Unsupported> {
    let is_empty = match partition.state.unsupported.borrow().get(name)? {
        UnsupportedGroup::Streams { members, loaded_at } => {
            let timeout = groups.metadata.image().group_settings(name).streams_session_timeout;
            members.is_empty() || groups.io.now().since(*loaded_at) >= timeout
        }
        UnsupportedGroup::Unknown => false,
    };
    let has_only_offsets = |slot: Rc<Slot>| matches!(&*slot.group.borrow(), Group::Classic(group) if group.protocol_type().is_none());
    let unsupported = if is_empty { Unsupported::EmptyStreams } else { Unsupported::InUse };
    partition.slot(name).is_none_or(has_only_offsets).then_some(unsupported)
}

/// Removes an [empty streams group](Unsupported::EmptyStreams), so that a classic group takes over its id and
/// its offsets.
pub(super) fn remove_empty_streams_group(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
) {
    let removed = partition.state.unsupported.borrow_mut().remove(&slot.name);
    let Some(UnsupportedGroup::Streams { members, .. }) = removed else {
        unreachable!("only a streams group counts as empty")
    };
    let group = [&(slot.name.len() as u16).to_be_bytes(), slot.name.as_bytes()].concat();
    let of_members = members.iter().flat_map(|member| OF_STREAMS_MEMBER.map(|key_type| (key_type, member)));
    let mut records = RecordSet::default();
    for (key_type, fields) in of_members.chain(OF_STREAMS_GROUP.map(|key_type| (key_type, &group))) {
        records.push_tombstone(|out| {
            out.put_i16(key_type);
            out.put_slice(fields);
        });
    }
    write::submit_change(groups, partition, slot, &records);
    let expired_members = members.len();
    tracing::info!(
        group = slot.name,
        expired_members,
        "Converted the empty streams group to a classic group"
    );
}

/// Logs one warning about the unsupported groups of a partition that has been loaded.
pub(super) fn warn(partition: &GroupPartition) {
    /// The most groups that are listed by name. More would make the line unreadable.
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
