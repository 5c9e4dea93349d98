//! What replication needs from tiered storage (KIP-405), which is built on top of this crate.

use std::cell::OnceCell;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::Pending;
use uuid::Uuid;

/// The tiered storage of one shard.
pub trait RemoteTier {
    /// A replica has changed its role, or its log has been found to agree with its leader's.
    fn replica_changed(self: Rc<Self>, id: PartitionId);

    /// The uploaded segments that reach `offset`: they start at or below it, and their last offset is at least the one
    /// before it. They are ordered by their ends, and may belong to any history of the partition.
    fn segments_reaching(&self, id: PartitionId, offset: i64)
    -> Pending<'_, Result<Vec<SegmentEnd>, String>>;

    /// Downloads what a log needs to continue after a segment.
    fn state_after(&self, id: PartitionId, segment: Uuid) -> Pending<'_, Result<RemoteState, String>>;

    /// Counts a follower's attempt to continue after the remote part of its leader's log.
    fn record_restart(&self, id: PartitionId, has_failed: bool);
}

/// Where a remote segment ends.
#[derive(Clone, Copy, Debug)]
pub struct SegmentEnd {
    pub segment: Uuid,
    /// The offset after its last one.
    pub next_offset: i64,
    /// The leader epoch of its last record; -1 if its records have none.
    pub last_epoch: i32,
}

/// The state of a log at the end of a remote segment, in Kafka's file formats.
pub struct RemoteState {
    pub leader_epochs: Bytes,
    /// Empty if the segment was uploaded without one.
    pub producer_snapshot: Bytes,
}

/// The shard's tiered storage, if the broker has any. It is held weakly.
#[derive(Default)]
pub(crate) struct Tier(OnceCell<Weak<dyn RemoteTier>>);

impl Tier {
    pub(crate) fn set(&self, tier: Weak<dyn RemoteTier>) {
        assert!(self.0.set(tier).is_ok(), "a shard has one tiered storage");
    }

    pub(crate) fn get(&self) -> Option<Rc<dyn RemoteTier>> {
        self.0.get()?.upgrade()
    }

    pub(crate) fn replica_changed(&self, id: PartitionId) {
        if let Some(tier) = self.get() {
            tier.replica_changed(id);
        }
    }
}
