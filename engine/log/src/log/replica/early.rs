//! Early replication: followers fetch a batch while the leader's own commit of it is in flight.
//!
//! A crash can then leave a follower with a batch that the leader has lost. The follower truncates it only if the leader's next
//! batch has a later epoch, so the leader must recognize the epoch after a restart, and not append in it again.
//!
//! Invariant: while a follower can fetch an uncommitted batch of the current epoch, the log holds a committed batch of that epoch
//! above its start offset. After a crash, [`last_epoch`](crate::log::Log::last_epoch) is therefore that epoch. Acting on it is up to the caller.
//! Retention keeps the last batch until the log has a role again, so that the epoch also survives further restarts.

use thalweg_engine_format::unit::Offset;

use super::Replica;
use crate::canary::Canary;
use crate::log::{AppendLock, LogState};

impl LogState {
    /// Lets followers fetch the batch that was just appended, if that is safe. Returns whether they have to be woken.
    pub(crate) fn replicate_early(&mut self, lock: &AppendLock, replica: &Replica) -> bool {
        if !replica.replicates_early() || !self.has_committed_in(replica.leader_epoch()) {
            return false;
        }
        // If an earlier batch is uncommitted, its commit wakes the followers. Waking every waiter for each
        // append would cost more.
        let is_first = self.offsets().fetchable() == self.offsets().committed();
        debug_assert!(
            self.offsets().committed() > self.offsets().log_start()
                || Canary::FirstBatchReplicatedEarly.is_active(),
            "followers may fetch early from a log without a committed batch"
        );
        self.make_fetchable(lock);
        is_first
    }

    fn has_committed_in(&self, epoch: i32) -> bool {
        let last = self.epochs().starts().last();
        last.is_some_and(|last| {
            last.epoch == epoch && Offset::new(last.start_offset) < self.offsets().committed()
        }) || Canary::FirstBatchReplicatedEarly.is_active()
    }

    /// Whether raising the log start offset to `offset` would break the module's invariant.
    pub(crate) fn must_keep_below(&self, offset: Offset) -> bool {
        offset == self.offsets().committed()
            && offset > self.offsets().local_start()
            && offset < self.offsets().fetchable()
            && !Canary::DeletionErasesEpoch.is_active()
    }
}
