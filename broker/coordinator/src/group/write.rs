//! The records that the group coordinator writes, and what happens when they are stored.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::sync::{OneshotReceiver, OneshotSender};
use thalweg_protocol::coordinator::group::Key;

use super::classic::StoreId;
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::error::GroupError;
use super::record::{self, GroupMetadata};
use super::removal::Removal;
use super::slot::Slot;
use super::transactional::CommitNumber;
use crate::bounds::LOGGED_BYTES_MAX;
use crate::offset::{Commit, CommittedOffset};
use crate::runtime::{RecordSet, StoreError, TransactionalWriter};

/// Reports the result of a write to the request that waits for it.
pub(super) type Done = OneshotSender<Result<(), StoreError>>;

/// The receiving end of [`Done`].
pub(super) type Stored = OneshotReceiver<Result<(), StoreError>>;

/// The purpose of a write, and the effect to apply when it completes.
pub enum Effect {
    Commit {
        slot: Rc<Slot>,
        offsets: Vec<Commit>,
        done: Done,
    },
    /// The offsets stay pending until their transaction ends.
    TransactionalCommit {
        commit: CommitNumber,
        done: Done,
    },
    Group {
        slot: Rc<Slot>,
        /// [`Slot::conversions`] at the time of the write.
        conversions: u64,
        id: StoreId,
        /// The size of the record, uncompressed.
        bytes: usize,
    },
    /// A change of a consumer group or a share group, which is in memory already.
    Change {
        slot: Rc<Slot>,
    },
    /// A write that changes nothing, with which a response waits for all earlier writes.
    Barrier {
        done: Done,
    },
    /// One part of a removal.
    Tombstones {
        offsets: Vec<(StrBytes, i32)>,
        removal: Rc<Removal>,
    },
}

impl RecordSet {
    pub(super) fn push_offset(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
        committed: &CommittedOffset,
    ) {
        let key = Key::Offset { group, topic, partition };
        self.push(|out| key.encode(out), |out| record::encode_offset(out, committed));
        self.set_topic_id(committed.topic_id);
    }

    pub(super) fn push_group(&mut self, group: &str, metadata: &GroupMetadata) {
        self.push(|out| Key::Group { group }.encode(out), |out| record::encode_group(out, metadata));
    }
}

/// Queues a write. Records that may exceed `max.message.bytes` fail at once, unless compression may make them fit.
pub(super) fn submit(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    writer: Option<TransactionalWriter>,
    records: &RecordSet,
    effect: Effect,
) {
    if records.batch_bytes() > partition.compressible_bytes_max() {
        return complete(groups, partition, effect, Err(StoreError::TooLarge));
    }
    partition.write(groups, writer, records, effect);
}

/// Queues the records of a change that is in memory already. They form one batch, unless they exceed `max.message.bytes`.
pub(super) fn submit_change(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    slot: &Rc<Slot>,
    records: &RecordSet,
) {
    let write = |part: &RecordSet| {
        groups.control_plane.note_new_group_records();
        slot.unstored.set(slot.unstored.get() + 1);
        partition.write(groups, None, part, Effect::Change { slot: Rc::clone(slot) });
    };
    let bytes_max = partition.record_set_bytes_max();
    if records.batch_bytes() > bytes_max {
        records.split(bytes_max).iter().for_each(write);
    } else if !records.is_empty() {
        write(records);
    }
}

/// Applies the effect of a write. `stored` has the base offset of its batch.
pub(super) fn complete(
    groups: &Rc<GroupCoordinator>,
    partition: &Rc<GroupPartition>,
    effect: Effect,
    stored: Result<i64, StoreError>,
) {
    let result = stored.map(drop);
    match effect {
        Effect::Commit { slot, offsets, done } => {
            groups.update_offsets(&slot, |all| all.complete_all(offsets, stored.ok()));
            done.send(result);
        }
        Effect::TransactionalCommit { commit, done } => {
            partition.state.pending.complete(groups, commit, stored);
            done.send(result);
        }
        // The classic group that wrote the record has been converted since.
        Effect::Group { slot, conversions, .. } if conversions != slot.conversions.get() => (),
        Effect::Group { slot, id, bytes, .. } => {
            if result == Err(StoreError::TooLarge) {
                log_too_large(partition, &slot.name, bytes);
            }
            let _classic =
                groups.apply(partition, &slot, |group, clock, out| group.stored(clock, id, result, out));
        }
        Effect::Change { slot } => {
            slot.unstored.set(slot.unstored.get() - 1);
            if result.is_err() {
                partition.fail();
            }
        }
        Effect::Barrier { done } => done.send(result),
        Effect::Tombstones { offsets, removal } => removal.complete(groups, partition, &offsets, result),
    }
}

/// The members only get UNKNOWN_SERVER_ERROR, and rebalance again and again.
fn log_too_large(partition: &GroupPartition, group: &str, bytes: usize) {
    let group = &group[..group.floor_char_boundary(LOGGED_BYTES_MAX)];
    tracing::error!(
        event = "group_metadata_too_large",
        partition = %partition.log.name(),
        "Failed to store the metadata of group {group:?}, so it cannot complete its rebalance: the subscriptions and assignments take \
         {bytes} bytes uncompressed, and a batch of __consumer_offsets may have {}. Raise max.message.bytes of that topic, and its \
         segment.bytes if that is smaller, or set offsets.topic.compression.codec.",
        partition.message_bytes_max()
    );
}

/// Waits for the result of a write.
pub(super) async fn wait_for(stored: Stored) -> Result<(), GroupError> {
    match stored.await {
        Ok(result) => result.map_err(GroupError::from),
        // The broker is shutting down.
        Err(_) => Err(GroupError::NotCoordinator),
    }
}
