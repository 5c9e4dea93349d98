//! A commit of thousands of offsets. It is encoded, and its entries are allocated, over many turns of the event loop.
//!
//! It is as atomic as any other commit: one turn checks the sender again and queues all records as one batch, and one applies them.

use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_metadata::MetadataImage;

use super::classic::Identity;
use super::commit::{check_growth, check_sender, claimant, encode_after, finish, slot_for_commit};
use super::consumer::CommitKind;
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::error::GroupError;
use super::slot::Slot;
use super::write::{self, Effect, Stored};
use crate::bounds::OFFSETS_PER_YIELD;
use crate::offset::Commit;
use crate::runtime::RecordSet;

/// Like [`commit`](super::commit()), but a later commit may overtake it. The topics of `offsets` were found in `image`.
///
/// # Errors
/// Why no offset is committed. Clients retry after [`GroupError::NotAvailable`], which is also the error if the group or one of the
/// topics is deleted meanwhile.
pub async fn commit_in_turns(
    groups: &Rc<GroupCoordinator>,
    group: StrBytes,
    member: Identity,
    offsets: Vec<Commit>,
    version: i16,
    image: Arc<MetadataImage>,
) -> Result<(), GroupError> {
    let id = groups.locate_group(&group)?;
    let _long = groups.mesh().long_call(groups.owning_shard(id)).await;
    let committed = groups.with_partition(id, move |owner, partition| async move {
        let submitted = async {
            let slot = slot_for_commit(&owner, &partition, &group, &member, version)?;
            let commit = LargeCommit { groups: &owner, partition: &partition, slot, offsets, begun: 0 };
            commit.submit(&member, CommitKind::Plain { version }, &image).await
        };
        finish(&owner, &partition, &group, submitted.await).await
    });
    committed.await
}

/// A commit that is not queued yet.
struct LargeCommit<'a> {
    groups: &'a Rc<GroupCoordinator>,
    partition: &'a Rc<GroupPartition>,
    slot: Rc<Slot>,
    offsets: Vec<Commit>,
    /// How many of the offsets the group counts as being written.
    begun: usize,
}

impl LargeCommit<'_> {
    async fn submit(
        mut self,
        member: &Identity,
        kind: CommitKind,
        image: &MetadataImage,
    ) -> Result<Option<Stored>, GroupError> {
        check_sender(self.groups, self.partition, &self.slot, member, kind, &self.offsets)?;
        if self.offsets.is_empty() {
            return Ok(None);
        }
        let records = self.prepare().await?;
        check_sender(self.groups, self.partition, &self.slot, member, kind, &self.offsets)?;
        if self.has_lost_topic_of(image) {
            return Err(GroupError::NotAvailable);
        }
        let (slot, offsets, (done, stored)) =
            (Rc::clone(&self.slot), std::mem::take(&mut self.offsets), oneshot());
        write::submit(self.groups, self.partition, None, &records, Effect::Commit { slot, offsets, done });
        Ok(Some(stored))
    }

    /// Encodes the records, and registers the writes.
    async fn prepare(&mut self) -> Result<RecordSet, GroupError> {
        let (mut records, mut growth) = (RecordSet::default(), 0);
        for some in self.offsets.chunks(OFFSETS_PER_YIELD) {
            records = encode_after(records, self.partition, &self.slot.name, some)?;
            growth += self.slot.offsets.borrow().growth(some);
            self.pause().await?;
        }
        self.sort().await?;
        let claimant = claimant(&self.slot);
        check_growth(self.groups, &self.slot, claimant, growth)?;
        for some in self.offsets.chunks(OFFSETS_PER_YIELD) {
            // Other commits may have taken the memory.
            check_growth(self.groups, &self.slot, claimant, self.slot.offsets.borrow().growth(some))?;
            self.groups.update_offsets(&self.slot, |offsets| {
                some.iter().for_each(|(topic, index, _)| offsets.begin(topic, *index));
            });
            self.begun += some.len();
            self.pause().await?;
        }
        Ok(records)
    }

    /// Sorts the offsets by topic, which shortens the turn that applies them. The sort is stable, so the last of a partition's offsets
    /// still wins. Its final step only merges sorted runs.
    async fn sort(&mut self) -> Result<(), GroupError> {
        let by_topic = |one: &Commit, other: &Commit| one.0.cmp(&other.0);
        for some in self.offsets.chunks_mut(OFFSETS_PER_YIELD) {
            some.sort_by(by_topic);
            self.groups.io.yield_now().await;
        }
        self.offsets.sort_by(by_topic);
        self.pause().await
    }

    /// Yields, and fails if the group is gone afterwards.
    async fn pause(&self) -> Result<(), GroupError> {
        self.groups.io.yield_now().await;
        if self.partition.has_failed() {
            return Err(GroupError::NotCoordinator);
        }
        if self.has_group() { Ok(()) } else { Err(GroupError::NotAvailable) }
    }

    fn has_group(&self) -> bool {
        self.partition.slot(&self.slot.name).is_some_and(|current| Rc::ptr_eq(&current, &self.slot))
    }

    /// Whether a topic has been deleted since `earlier`. Its offsets must not be stored behind their tombstones, or the next topic of
    /// that name would inherit them.
    fn has_lost_topic_of(&self, earlier: &MetadataImage) -> bool {
        let current = self.groups.metadata.snapshot();
        let is_lost =
            |name: &str| earlier.topic(name).is_some_and(|topic| current.topic_by_id(topic.id).is_none());
        !std::ptr::eq(earlier, &*current) && self.offsets.iter().any(|(topic, ..)| is_lost(topic))
    }
}

/// Ends the writes of a commit that has failed or was cancelled. A group that is gone has already returned its memory.
impl Drop for LargeCommit<'_> {
    fn drop(&mut self) {
        if self.has_group() {
            self.groups.update_offsets(&self.slot, |offsets| {
                for (topic, index, _) in self.offsets.iter().take(self.begun) {
                    offsets.complete(topic, *index, None);
                }
            });
        }
    }
}
