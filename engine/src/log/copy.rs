//! The log as a follower replica: it appends the leader's batches unchanged, and takes the high watermark
//! from the leader.
//!
//! The leader validates offsets, epochs and producers; here a batch only has to be intact and to continue the
//! log. These appends are as durable as any other before they are reported, so a replica never claims more
//! than it has stored.

use std::rc::Rc;

use bytes::Bytes;

use super::append::Addition;
use super::produced::{Place, Produced};
use super::truncation::append_error;
use super::{EpochEnd, Isolation, Log, LogState, ReadRequest};
use crate::batch::{BatchHeader, StoredBatch};
use crate::bounds::UNCOMMITTED_BYTES_MAX;
use crate::canary::Canary;
use crate::error::{AppendError, Rejection};
use crate::journal::Lane;

/// A log's leader epoch, and whether this broker leads in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogRole {
    leader_epoch: i32,
    leads: bool,
}

impl Log {
    /// Whether others have to have a batch before consumers see it. Otherwise they see all that is as durable as the topic asks
    /// for, and nobody need say so.
    pub fn let_tell(&self, is_told: bool) {
        let mut state = self.state.borrow_mut();
        if state.reach.let_tell(is_told) {
            state.settle_transactions();
            drop(state);
            self.progress.notify_all();
        }
    }

    /// How far this copy has `epoch`, or the one before it: for finding out where it agrees with its leader's.
    pub fn epoch_reach(&self, epoch: i32) -> EpochEnd {
        let state = self.state.borrow();
        let current = state.epochs.latest().unwrap_or(-1).max(epoch);
        // Also of the last epoch there is an end here: what comes behind it is the leader's to say.
        state.epochs.end_of(epoch, current.saturating_add(1), state.reach.end())
    }

    /// Consumers may see what lies below `offset`, as far as this copy has it.
    pub fn tell_high_watermark(&self, offset: i64) {
        let mut state = self.state.borrow_mut();
        if state.reach.tell(offset) {
            state.settle_transactions();
            drop(state);
            self.progress.notify_all();
        }
    }

    /// The offset after the last one that survives here.
    pub fn committed(&self) -> i64 {
        self.state.borrow().reach.committed()
    }

    /// Another leader epoch begins, in which this broker leads or does not: then producers' batches are refused, those on their way
    /// too. A leader stamps them with its epoch, which begins at the end of its log, also before the first record.
    pub fn begin_epoch(&self, epoch: i32, leads: bool) {
        self.leader_epoch.set(epoch);
        self.is_leading.set(leads);
        self.awaits_role.set(false);
        self.allow_early_replication(false);
        self.set_replicated(-1);
        if leads {
            let mut state = self.state.borrow_mut();
            let end = state.reach.end();
            state.epochs.note(epoch, end);
        } else {
            self.forget_empty_epoch();
        }
        self.progress.notify_all();
    }

    /// What [`begin_epoch`](Self::begin_epoch) has said last.
    pub fn role(&self) -> LogRole {
        LogRole { leader_epoch: self.leader_epoch.get(), leads: self.is_leading.get() }
    }

    /// As [`wait_past`](Self::wait_past), and also resolves when the log no longer has this `role`.
    pub async fn wait_past_in(&self, role: LogRole, offset: i64, isolation: Isolation) {
        self.wait_until(|state| state.visible_end(isolation) > offset || self.role() != role).await;
    }

    /// Drops an epoch in which this broker led and wrote nothing. No other log has it, so every leader would answer a fetch in
    /// it with a divergence that no truncation removes.
    pub(super) fn forget_empty_epoch(&self) {
        if !Canary::EmptyEpochKept.is_active() {
            let state = &mut *self.state.borrow_mut();
            state.epochs.trim_above(state.reach.end());
        }
    }

    /// Whether its disk has room for an append.
    pub fn has_room(&self) -> bool {
        !matches!(self.check_room(self.claim(), 0), Err(AppendError::NoSpace { .. }))
    }

    /// The last epoch of which the log has something; -1 if it has nothing.
    pub fn last_epoch(&self) -> i32 {
        self.state.borrow().epochs.latest().unwrap_or(-1)
    }

    /// Holds what this copy has from offset `from` on against its leader's batches there, byte for byte, and cuts off what is
    /// something else. Returns from which offset on that is still to be done; None: up to its end this is the leader's log.
    ///
    /// For logs without leader epochs, by which it would be known at once: all they have is in the record formats 0 and 1.
    ///
    /// # Errors
    /// When the log cannot be read, or not be [`cut`](Self::cut).
    pub async fn compare_copies(
        self: &Rc<Self>,
        mut from: i64,
        batches: &[u8],
    ) -> Result<Option<i64>, AppendError> {
        for theirs in StoredBatch::all(batches) {
            if from >= self.end() {
                break;
            }
            if theirs.header.last_offset < from {
                continue;
            }
            let request = ReadRequest { offset: from, max_bytes: 1, at_least_one: true, once: true };
            let ours = self.read_isolated(request, Isolation::Replica).await.map_err(append_error)?;
            if ours.bytes.concat() != theirs.bytes {
                self.cut(from).await?;
                return Ok(None);
            }
            from = theirs.header.last_offset + 1;
        }
        Ok(Some(from).filter(|from| *from < self.end()))
    }

    /// Appends batches of the partition's leader, as they are. Resolves when they are as durable as the topic's `durability` says,
    /// with the offset after them.
    ///
    /// # Errors
    /// As [`append`](Self::append); a batch that is damaged or does not follow on ends it, and those before it stay. If
    /// their offsets do not rise, none is appended.
    pub async fn append_copies(self: &Rc<Self>, batches: Bytes) -> Result<i64, AppendError> {
        self.check_appendable()?;
        let claim = self.claim();
        self.check_room(claim, batches.len())?;
        check_order(&batches)?;
        // DeleteRecords may leave the leader's log start inside a batch, and an empty copy begins there.
        if let Ok(Some(first)) = StoredBatch::first(&batches)
            && self.log_start() == self.end()
            && (first.header.base_offset + 1..=first.header.last_offset).contains(&self.end())
            && first.is_sound()
        {
            Box::pin(self.begin_at(first.header.base_offset)).await?;
        }
        let turn = self.with_retries(claim, self.placing.acquire(1)).await?;
        if self.lane_stale.get() {
            Box::pin(self.change_lane()).await?;
        }
        let (mut at, mut last, mut outcome, mut has_gaps) = (0, None, Ok(()), false);
        while at < batches.len() {
            let copied = match checked(&batches[at..], self.end()) {
                Ok(Some(copied)) => copied,
                // Cut off by the leader's bound on bytes: the next fetch brings it whole.
                Ok(None) => break,
                Err(what) => {
                    outcome = Err(Rejection::Unreadable { what });
                    break;
                }
            };
            let BatchHeader { base_offset, last_offset, total_bytes, .. } = copied.header;
            let batch = batches.slice(at..at + total_bytes);
            at += total_bytes;
            if last_offset < self.end() {
                continue;
            }
            if self.is_behind_wide_gap(last_offset) {
                Box::pin(self.cross_gap(base_offset)).await?;
            }
            if self.should_leave_journal() {
                self.leave_journal().await;
            }
            self.wait_for_memory(claim).await?;
            let room = self.volume().admission.acquire(batch.len().min(UNCOMMITTED_BYTES_MAX));
            let admitted = self.with_retries(claim, room).await?;
            self.prepare_tail().await?;
            self.check_appendable()?;
            if !self.room().has_credit(batch.len() as u64) {
                self.check_room(claim, batch.len())?;
            }
            has_gaps |= base_offset > self.end();
            let place = Place { base_offset, last_offset, timestamp_ms: copied.header.max_timestamp };
            let produced = copied.view().and_then(|view| Produced::of(&view));
            let addition = Addition { batch: &batch, place, epoch: copied.header.leader_epoch, produced };
            last = self.add(addition, |_| (), admitted).or(last);
        }
        drop(turn);
        if let Some(last) = last {
            last.done().await?;
        }
        if has_gaps && self.state.borrow().needs_gapless_segments() {
            // A start that looks through its segments would take a gap for a loss.
            let turn = self.placing.acquire(1).await;
            self.note_synced(self.settle().await?);
            drop(turn);
            self.volume().try_checkpointed().await?;
        }
        outcome.map(|()| self.end()).map_err(AppendError::from)
    }
}

/// No checksum covers a base offset, so only the batch behind it shows that one is too high.
fn check_order(batches: &[u8]) -> Result<(), Rejection> {
    let mut previous = -1;
    for BatchHeader { last_offset, .. } in StoredBatch::all(batches).map(|batch| batch.header) {
        if last_offset <= previous {
            let what = format!("Out of order offsets found: {last_offset} follows {previous}");
            return Err(Rejection::Unreadable { what });
        }
        previous = last_offset;
    }
    Ok(())
}

/// The batch that `bytes` begin with. None if it is not all there.
fn checked(bytes: &[u8], end: i64) -> Result<Option<StoredBatch<'_>>, String> {
    let Some(batch) = StoredBatch::first(bytes)? else { return Ok(None) };
    let BatchHeader { base_offset, last_offset, crc, .. } = batch.header;
    if !batch.is_sound() {
        return Err(format!("the CRC of the batch at offset {base_offset} does not match {crc:#010x}"));
    }
    if base_offset < end && last_offset >= end {
        return Err(format!(
            "the batch with offsets {base_offset} to {last_offset} overlaps the log end offset {end}"
        ));
    }
    Ok(Some(batch))
}

impl LogState {
    /// Whether a start may have to look for more in its segments than a checkpoint and the journals say.
    fn needs_gapless_segments(&self) -> bool {
        self.lane == Lane::Cached || self.may_lead()
    }
}
