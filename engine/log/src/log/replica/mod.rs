//! The log as one of a partition's replicas: its role, its leader epochs and its high watermark.

mod early;
mod follower;
mod role;
mod wide_gap;

use std::ops::Range;

use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::state::EpochEnd;
use thalweg_engine_format::unit::Offset;
use thalweg_protocol::batch::MAGIC;

use super::{Isolation, Log, LogState};

pub use role::LogRole;
pub(crate) use role::Replica;

impl Log {
    /// Starts a leader epoch, as leader or as follower. A follower rejects producers' batches, including
    /// those that are already waiting. A leader starts the epoch at its log end offset, even before it
    /// appends a record.
    pub fn begin_epoch(&self, epoch: i32, leads: bool) {
        self.replica.begin_epoch(epoch, leads);
        self.set_replicated(Offset::UNKNOWN);
        if leads {
            self.state.borrow_mut().begin_epoch(epoch);
        } else if !self.is_emptied() {
            self.state.borrow_mut().forget_empty_epoch();
        }
        self.progress.announce_role(&self.state(), self.role());
    }

    /// Whether the log has had records, and all of them are deleted. It keeps a leader epoch all the same, which none of them exceeded.
    /// Without that, a leader could not tell it that an unclean election has put other records at their offsets.
    pub fn is_emptied(&self) -> bool {
        self.end() > Offset::ZERO && self.log_start() == self.end()
    }

    /// Gives an [emptied](Self::is_emptied) log that has no epoch that of a leader whose log ends at the same offset.
    pub fn note_epoch_if_emptied(&self, leader_epoch: i32) {
        if self.last_epoch() < 0 && self.is_emptied() {
            self.state.borrow_mut().begin_epoch(leader_epoch);
            self.volume().checkpoints.has_synced_logs.set(true);
        }
    }

    /// The role that the last [`begin_epoch`](Self::begin_epoch) has set.
    pub fn role(&self) -> LogRole {
        self.replica.role()
    }

    /// As [`wait_past`](Self::wait_past), and also resolves when the log no longer has this `role`.
    pub async fn wait_past_in(&self, role: LogRole, offset: Offset, isolation: Isolation) {
        self.wait_until(|state| state.visible_end(isolation) > offset || self.role() != role).await;
    }

    /// Sets whether replication controls the high watermark, through
    /// [`advance_high_watermark`](Self::advance_high_watermark). Otherwise it advances as soon as a batch is as
    /// durable as the topic requires.
    pub fn set_external_high_watermark(&self, is_external: bool) {
        let mut state = self.state.borrow_mut();
        if state.set_external_high_watermark(is_external) {
            self.announce_progress(&state);
        }
    }

    /// Advances the high watermark to `offset`, as far as this replica has the records.
    pub fn advance_high_watermark(&self, offset: Offset) {
        let mut state = self.state.borrow_mut();
        if state.advance_high_watermark(offset) {
            self.announce_progress(&state);
        }
    }

    /// The end offset of `epoch` in this replica, or of the latest epoch before it. A follower uses it to
    /// find where its log diverges from the leader's.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> EpochEnd {
        let state = self.state.borrow();
        let current = state.epochs().latest().unwrap_or(-1).max(epoch);
        // Pass a later epoch as the current one, so that this replica's latest epoch also gets an end offset.
        state.epochs().end_of(epoch, current.saturating_add(1), state.end().get())
    }

    /// The latest epoch in the leader epoch cache; -1 if the cache is empty.
    pub fn last_epoch(&self) -> i32 {
        self.state().epochs().latest().unwrap_or(-1)
    }

    /// Sets whether the partition has other replicas. Compaction then stops at missing records, instead of hiding that they are missing.
    pub fn set_has_peers(&self, has_peers: bool) {
        self.replica.set_has_peers(has_peers);
    }

    /// The log end offset when this process opened or created the log. None if recovery could not restore the whole log.
    pub fn end_at_open(&self) -> Option<Offset> {
        self.replica.end_at_open()
    }

    /// The leader epoch that is written into appended batches. A standalone broker bumps it after every
    /// unclean shutdown; in a cluster, [`begin_epoch`](Self::begin_epoch) sets it.
    pub fn leader_epoch(&self) -> i32 {
        self.replica.leader_epoch()
    }

    /// The end offset of `epoch`, for an OffsetForLeaderEpoch response.
    pub fn epoch_end(&self, epoch: i32) -> EpochEnd {
        let state = self.state.borrow();
        state.epochs().end_of(epoch, self.leader_epoch(), state.visible_end(Isolation::Replica).get())
    }

    /// The leader epoch in which `offset` was written; -1 if unknown.
    pub fn epoch_of(&self, offset: Offset) -> i32 {
        self.state().epochs().at(offset.get())
    }

    /// On the leader: sets whether followers may fetch new batches before they are committed here. Batches
    /// that are already fetchable stay so. [`begin_epoch`](Self::begin_epoch) turns it off.
    pub fn allow_early_replication(&self, is_allowed: bool) {
        self.replica.allow_early_replication(is_allowed);
    }

    /// On the leader: records that every in-sync follower has the records below `offset`. The high watermark
    /// advances to it as they are committed here. A lower offset replaces a higher one, since a replica may
    /// have joined the ISR.
    pub fn set_replicated(&self, offset: Offset) {
        self.state.borrow_mut().set_replicated(offset);
        self.advance_high_watermark(offset);
    }

    /// Waits until everything that followers can fetch now is committed. False if the log closes or its directory fails first.
    pub async fn wait_for_early_batches(&self) -> bool {
        let fetchable = self.state().offsets().fetchable();
        let is_committed =
            |state: &LogState| state.offsets().committed() >= fetchable.min(state.offsets().end());
        self.wait_until(|state| is_committed(state) || self.volume().failure().is_some()).await;
        self.with_state(is_committed)
    }

    /// Makes retention keep the last batch until the first [`begin_epoch`](Self::begin_epoch).
    pub fn await_role(&self) {
        self.replica.await_role();
    }
}

impl LogState {
    /// Checks a stored batch's offsets and leader epoch, which no CRC covers. Any epoch passes where the epoch
    /// cache is not exact.
    pub fn check_offsets_and_epoch(&self, header: &BatchHeader, range: Range<Offset>) -> Result<(), String> {
        let BatchHeader { base_offset: first, last_offset: last, leader_epoch, .. } = *header;
        if !range.contains(&first) || !range.contains(&last) {
            return Err(format!("batch offsets {first} to {last} are outside the expected range {range:?}"));
        }
        let expected = self.epochs().exactly_at(first.get());
        let other = expected.filter(|epoch| header.format == MAGIC && *epoch != leader_epoch);
        other.map_or(Ok(()), |epoch| Err(format!("batch has leader epoch {leader_epoch}, expected {epoch}")))
    }
}
