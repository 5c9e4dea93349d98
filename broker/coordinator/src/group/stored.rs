//! Collects the records of one group id during a load, and builds the group from them.
//!
//! After compaction any record may be the first of its group, so each kind of group collects its own records. Records that this
//! broker does not understand, such as those of streams groups, stay in the log untouched.

use thalweg_engine_core::io::Monotonic;
use thalweg_protocol::coordinator::group::Key;

use super::classic::{self, Limits};
use super::event::Environment;
use super::machine::Output;
use super::record::GroupMetadata;
use super::slot::Group;
use super::unsupported::{UnsupportedGroup, UnsupportedKeys};
use super::{consumer, share};
use crate::offset::Offsets;

/// The records of one group id that a load has replayed.
#[derive(Default)]
pub(super) struct StoredGroup {
    metadata: Option<GroupMetadata>,
    /// The records of other group types than classic. Boxed, because most groups have none.
    newer: Option<Box<NewerRecords>>,
    pub offsets: Offsets,
    /// An open transaction has offsets of this group.
    pub is_open: bool,
    /// The timestamp of the last of the `newer` records.
    pub changed_ms: i64,
}

/// The records with key types above 2.
#[derive(Default)]
struct NewerRecords {
    consumer: consumer::Replay,
    share: share::Replay,
    unsupported: UnsupportedKeys,
    /// A classic group's record came after all of these, written by a broker that skips these key types.
    is_superseded: bool,
}

impl StoredGroup {
    pub(super) fn apply_classic(&mut self, metadata: Option<GroupMetadata>) {
        if let Some(newer) = &mut self.newer {
            newer.is_superseded = metadata.is_some();
        }
        self.metadata = metadata;
    }

    /// Adds a record with a key type above 2.
    ///
    /// # Errors
    /// If a record of a known type cannot be decoded.
    pub(super) fn apply_newer(
        &mut self,
        key_type: i16,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), String> {
        let newer = self.newer.get_or_insert_default();
        newer.is_superseded &= value.is_none();
        let applied = match key_type {
            3..=8 | 16 => Some(newer.consumer.apply(key, value)),
            10..=15 => Some(newer.share.apply(key, value)),
            _ => None,
        };
        if applied == Some(Ok(())) || value.is_none() {
            newer.unsupported.remove(key_type, key);
        } else {
            newer.unsupported.insert(key_type, key);
        }
        applied.unwrap_or(Ok(()))
    }

    pub(super) fn has_newer_records(&self) -> bool {
        self.newer.is_some()
    }

    pub(super) fn unsupported(&self, loaded_at: Monotonic) -> Option<UnsupportedGroup> {
        self.newer.as_ref()?.unsupported.group(loaded_at)
    }

    /// The group and its offsets; None if only tombstones are left. `repair` receives the records to write so
    /// that the log has only one kind of group.
    pub(super) fn finish(
        self,
        limits: Limits,
        environment: &Environment<'_>,
        repair: &mut Output,
    ) -> Option<(Group, Offsets)> {
        let is_superseded = self.newer.as_ref().is_some_and(|newer| newer.is_superseded);
        match (self.newer.and_then(|newer| newer.finish(environment)), &self.metadata) {
            (Some(older), Some(metadata)) if is_superseded => {
                supersede(environment.name, &older, metadata, repair)
            }
            (Some(group), _) => return Some((group, self.offsets)),
            (None, None) if self.offsets.is_empty() && !self.is_open => return None,
            (None, _) => (),
        }
        Some((Group::Classic(classic::Group::loaded(limits, self.metadata, environment.clock)), self.offsets))
    }
}

impl NewerRecords {
    fn finish(self, environment: &Environment<'_>) -> Option<Group> {
        let consumer = self.consumer.finish(&environment.consumer()).map(Group::Consumer);
        consumer.or_else(|| self.share.finish(&environment.share()).map(Group::Share))
    }
}

/// Removes the members of an `older` consumer group, which a later conversion would bring back. Kafka fails
/// on their tombstones while it has a classic group of that name, so the classic record is deleted first and
/// then written again.
fn supersede(name: &str, older: &Group, metadata: &GroupMetadata, repair: &mut Output) {
    let Group::Consumer(older) = older else { return };
    repair.records.push_tombstone(|out| Key::Group { group: name }.encode(out));
    older.tombstones(name, repair);
    repair.records.push_group(name, metadata);
}
