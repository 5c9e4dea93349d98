//! Early replication: followers fetch a batch while the leader's own commit of it is in flight.
//!
//! A crash can then leave a follower with a batch that the leader has lost. The follower truncates it only if the leader's next
//! batch has a later epoch, so the leader must recognize the epoch after a restart, and not append in it again.
//!
//! Invariant: while a follower can fetch an uncommitted batch of the current epoch, the log holds a committed batch of that epoch
//! above its start offset. After a crash, [`Log::last_epoch`] is therefore that epoch. Acting on it is up to the caller.
//! Retention keeps the last batch until the log has a role again, so that the epoch also survives further restarts.

use thalweg_engine_format::unit::Offset;

use crate::canary::Canary;
use crate::log::{Log, LogState};

impl Log {
    /// On the leader: sets whether followers may fetch new batches before they are committed here. Batches
    /// that are already fetchable stay so. [`begin_epoch`](Self::begin_epoch) turns it off.
    pub fn allow_early_replication(&self, is_allowed: bool) {
        self.replica.allow_early_replication(is_allowed);
    }

    /// On the leader: records that every in-sync follower has the records below `offset`. The high watermark
    /// advances to it as they are committed here. A lower offset replaces a higher one, since a replica may
    /// have joined the ISR.
    pub fn set_replicated(&self, offset: i64) {
        self.state.borrow_mut().offsets.set_replicated(Offset::new(offset));
        self.advance_high_watermark(offset);
    }

    /// Waits until everything that followers can fetch now is committed. False if the log closes or its directory fails first.
    pub async fn wait_for_early_batches(&self) -> bool {
        let fetchable = self.state.borrow().offsets.fetchable();
        let is_committed = |state: &LogState| state.offsets.committed() >= fetchable.min(state.offsets.end());
        self.wait_until(|state| is_committed(state) || self.volume().failure().is_some()).await;
        self.with_state(is_committed)
    }

    /// Makes retention keep the last batch until the first [`begin_epoch`](Self::begin_epoch).
    pub fn await_role(&self) {
        self.replica.await_role();
    }

    /// Lets followers fetch the batch that was just appended, if that is safe.
    pub(crate) fn replicate_early(&self, state: &mut LogState) {
        if !self.replica.replicates_early() || !state.has_committed_in(self.leader_epoch()) {
            return;
        }
        // If an earlier batch is uncommitted, its commit wakes the followers. Waking every waiter for each
        // append would cost more.
        let is_first = state.offsets.fetchable() == state.offsets.committed();
        state.offsets.make_fetchable();
        if is_first {
            self.announce_progress(state);
        }
    }
}

impl LogState {
    fn has_committed_in(&self, epoch: i32) -> bool {
        let last = self.epochs.starts().last();
        last.is_some_and(|last| {
            last.epoch == epoch && Offset::new(last.start_offset) < self.offsets.committed()
        }) || Canary::FirstBatchReplicatedEarly.is_active()
    }

    /// Whether raising the log start offset to `offset` would break the module's invariant.
    pub(crate) fn must_keep_below(&self, offset: Offset) -> bool {
        offset == self.offsets.committed()
            && offset > self.offsets.local_start()
            && offset < self.offsets.fetchable()
            && !Canary::DeletionErasesEpoch.is_active()
    }
}
