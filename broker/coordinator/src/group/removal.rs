//! Removes offsets or a whole group. The tombstones may span several batches, and the removal is complete when all are stored.

use std::cell::Cell;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::coordinator::group::Key;

use super::coordinator::{GroupCoordinator, GroupPartition};
use super::draft::Draft;
use super::error::GroupError;
use super::slot::{Group, Kind, Slot};
use super::write::{self, Done, Effect};
use crate::bounds::BATCH_BYTES;
use crate::runtime::{RecordSet, StoreError};

/// What happens to a classic group without members when its last offset is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EmptyGroup {
    Removed,
    /// The group is kept until the next check for expired offsets.
    Kept,
}

/// Whether only offsets or the whole group is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    Offsets(EmptyGroup),
    /// `recorded`: the group has a metadata record.
    WholeGroup {
        recorded: bool,
    },
}

/// The state that all writes of one removal share.
pub struct Removal {
    slot: Rc<Slot>,
    extent: Extent,
    outcome: Outcome,
    done: Cell<Option<Done>>,
}

/// Combines the results of several writes.
struct Outcome {
    left: Cell<usize>,
    failed: Cell<Option<StoreError>>,
}

impl Outcome {
    fn new(writes: usize) -> Outcome {
        Outcome { left: Cell::new(writes), failed: Cell::new(None) }
    }

    /// Adds one result. After the last one it returns the first error, or success.
    fn add(&self, result: Result<(), StoreError>) -> Option<Result<(), StoreError>> {
        self.failed.set(self.failed.get().or(result.err()));
        self.left.set(self.left.get() - 1);
        (self.left.get() == 0).then(|| self.failed.get().map_or(Ok(()), Err))
    }
}

/// Removes a group that has no members, with all its offsets.
///
/// # Errors
/// [`GroupError::NonEmpty`], or [`GroupError::NotFound`] if it is already being removed.
pub(super) fn remove_group(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    done: Option<Done>,
) -> Result<(), GroupError> {
    remove_drafted_group(groups, partition, slot, None, done)
}

/// Encodes the tombstones of a group with many offsets, ahead of [`remove_drafted_group`].
pub(super) async fn draft_tombstones(
    groups: &GroupCoordinator,
    partition: &GroupPartition,
    group: &str,
) -> Option<Draft<Chunk>> {
    draft_tombstones_where(groups, partition, &partition.slot(group)?, |_| true).await
}

/// Like [`draft_tombstones`] for some topics, ahead of [`remove_drafted_offsets`].
pub(super) async fn draft_tombstones_where(
    groups: &GroupCoordinator,
    partition: &GroupPartition,
    slot: &Rc<Slot>,
    is_chosen: impl Fn(&str) -> bool,
) -> Option<Draft<Chunk>> {
    let draft = Draft::new(&groups.io, Rc::clone(slot), None, |all, entries| {
        let chosen = entries.iter().filter(|(topic, ..)| is_chosen(topic));
        let keys: Vec<_> = chosen.map(|&(topic, index, _)| (topic.clone(), index)).collect();
        if !keys.is_empty() {
            all.extend(chunks(
                &slot.name,
                &keys,
                Extent::Offsets(EmptyGroup::Kept),
                chunk_bytes_max(partition),
            ));
        }
    });
    draft.await
}

/// Like [`remove_group`].
pub(super) fn remove_drafted_group(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    draft: Option<Draft<Chunk>>,
    done: Option<Done>,
) -> Result<(), GroupError> {
    if slot.kind() != Kind::Classic {
        if slot.group.borrow().member_count() > 0 {
            return Err(GroupError::NonEmpty);
        }
        groups.replace_with_empty_group(partition, slot);
    }
    groups.apply(partition, slot, |group, clock, _| group.begin_deletion(clock))??;
    let (drafted, offsets) = match draft.and_then(|draft| draft.if_current(slot)) {
        Some(drafted) => (drafted, Vec::new()),
        None => (Vec::new(), slot.offsets.borrow().keys()),
    };
    // The first metadata record is written with the first generation.
    let extent = Extent::WholeGroup { recorded: slot.group.borrow().epoch() > 0 };
    write_tombstones(groups, partition, slot, drafted, &offsets, extent, done);
    Ok(())
}

/// Removes some offsets of a group.
pub(super) fn remove_offsets(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    offsets: &[(StrBytes, i32)],
    empty_group: EmptyGroup,
    done: Option<Done>,
) {
    write_tombstones(groups, partition, slot, Vec::new(), offsets, Extent::Offsets(empty_group), done);
}

/// Removes the offsets of `drafted` and `others`, and then the group if it is empty.
pub(super) fn remove_drafted_offsets(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    drafted: Vec<Chunk>,
    others: &[(StrBytes, i32)],
    done: Done,
) {
    write_tombstones(
        groups,
        partition,
        slot,
        drafted,
        others,
        Extent::Offsets(EmptyGroup::Removed),
        Some(done),
    );
}

fn chunk_bytes_max(partition: &GroupPartition) -> usize {
    partition.record_set_bytes_max().min(BATCH_BYTES)
}

/// Writes the chunks that are already `encoded`, and then those of `offsets` and `extent`.
fn write_tombstones(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    mut encoded: Vec<Chunk>,
    offsets: &[(StrBytes, i32)],
    extent: Extent,
    done: Option<Done>,
) {
    encoded.extend(chunks(&slot.name, offsets, extent, chunk_bytes_max(partition)));
    let outcome = Outcome::new(encoded.len());
    let removal = Rc::new(Removal { slot: Rc::clone(slot), extent, outcome, done: Cell::new(done) });
    for Chunk { records, offsets } in encoded {
        // A write without records is a barrier behind the group's pending writes, so it is unnecessary if
        // there are none.
        if records.is_empty() && slot.unstored.get() == 0 {
            removal.complete(groups, partition, &offsets, Ok(()));
        } else {
            let effect = Effect::Tombstones { offsets, removal: Rc::clone(&removal) };
            write::submit(groups, partition, None, &records, effect);
        }
    }
}

impl Removal {
    /// Handles the result of writing the tombstones for `keys`.
    pub(super) fn complete(
        &self,
        groups: &Rc<GroupCoordinator>,
        partition: &Rc<GroupPartition>,
        keys: &[(StrBytes, i32)],
        result: Result<(), StoreError>,
    ) {
        if result.is_ok() {
            partition.state.pending.remove(groups, &self.slot, keys);
            groups.update_offsets(&self.slot, |offsets| {
                keys.iter().for_each(|(topic, index)| offsets.remove(topic, *index));
            });
        }
        let Some(outcome) = self.outcome.add(result) else { return };
        match (self.extent, outcome) {
            // The request waits for the removal of the group too.
            (Extent::Offsets(EmptyGroup::Removed), Ok(()))
                if self.slot.kind() == Kind::Classic && self.slot.is_empty_without(0) =>
            {
                let removed = remove_group(groups, partition, &self.slot, self.done.take());
                debug_assert!(removed.is_ok(), "an empty group can be removed");
            }
            (Extent::Offsets(_), _) => (),
            (Extent::WholeGroup { .. }, Ok(())) => groups.remove(partition, &self.slot),
            (Extent::WholeGroup { .. }, Err(_)) => {
                if let Group::Classic(group) = &mut *self.slot.group.borrow_mut() {
                    group.undo_deletion(groups.clock());
                }
            }
        }
        if let Some(done) = self.done.take() {
            done.send(outcome);
        }
    }
}

/// Tombstones that are stored together, and the offsets that they remove.
#[derive(Default)]
pub(super) struct Chunk {
    records: RecordSet,
    pub offsets: Vec<(StrBytes, i32)>,
}

/// At least one chunk, each of at most `bytes_max` unless it is a single tombstone. The group's own tombstone comes last.
fn chunks(group: &str, offsets: &[(StrBytes, i32)], extent: Extent, bytes_max: usize) -> Vec<Chunk> {
    let mut full = Vec::new();
    let mut chunk = Chunk::default();
    let mut add = |chunk: &mut Chunk, key: Key<'_>| {
        chunk.records.push_tombstone(|out| key.encode(out));
        if chunk.records.batch_bytes() > bytes_max && chunk.records.len() > 1 {
            chunk.records.pop();
            full.push(std::mem::take(chunk));
            chunk.records.push_tombstone(|out| key.encode(out));
        }
    };
    for (topic, index) in offsets {
        add(&mut chunk, Key::Offset { group, topic, partition: *index });
        chunk.offsets.push((topic.clone(), *index));
    }
    if extent == (Extent::WholeGroup { recorded: true }) {
        add(&mut chunk, Key::Group { group });
    }
    full.push(chunk);
    full
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_fails_if_any_of_its_writes_fails() {
        let outcome = Outcome::new(3);
        assert_eq!(outcome.add(Ok(())), None);
        assert_eq!(outcome.add(Err(StoreError::TooLarge)), None);
        assert_eq!(outcome.add(Ok(())), Some(Err(StoreError::TooLarge)));
        assert_eq!(Outcome::new(1).add(Ok(())), Some(Ok(())));
    }

    #[test]
    fn tombstones_are_split_by_size_and_none_is_lost() {
        let topic = StrBytes::from_string("t".repeat(200));
        let offsets: Vec<_> = (0..500).map(|index| (topic.clone(), index)).collect();
        let recorded = Extent::WholeGroup { recorded: true };
        for bytes_max in [1, 300, 5_000, 1 << 20] {
            let chunks = chunks("g", &offsets, recorded, bytes_max);
            let fits = |chunk: &Chunk| chunk.records.batch_bytes() <= bytes_max || chunk.records.len() == 1;
            assert!(chunks.iter().all(fits), "{bytes_max}");
            assert_eq!(chunks.iter().map(|chunk| chunk.records.len()).sum::<usize>(), 501);
            let removed: Vec<_> = chunks.into_iter().flat_map(|chunk| chunk.offsets).collect();
            assert_eq!(removed, offsets);
        }
        assert_eq!(
            chunks("g", &[], Extent::Offsets(EmptyGroup::Kept), 1 << 20).len(),
            1,
            "a request waits for it"
        );
    }
}
