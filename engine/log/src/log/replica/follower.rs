//! The log as a follower replica: it appends the leader's batches unchanged, and takes the high watermark
//! from the leader.
//!
//! The leader validates offsets, epochs and producers; here a batch only has to be intact and to continue the
//! log. These appends are as durable as any other before they are reported, so a replica never claims more
//! than it has stored.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::{BatchHeader, StoredBatch};
use thalweg_engine_format::state::Produced;
use thalweg_engine_format::state::produced::BatchOffsets;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, Rejection};
use thalweg_engine_journal::journal::Lane;

use super::wide_gap::{cross_gap, is_behind_wide_gap};
use crate::log::append::Admission;
use crate::log::append::produce::NewBatch;
use crate::log::history::truncation::append_error;
use crate::log::{Isolation, Log, LogState, ReadRequest};

impl Log {
    /// Whether the log's disk has room for an append.
    pub fn has_disk_space(&self) -> bool {
        !matches!(Admission::to(self).check(0), Err(AppendError::NoSpace { .. }))
    }

    /// Compares this replica from offset `from` with the leader's `batches`, byte for byte, and truncates it
    /// at the first difference. Returns the offset at which to continue, or None once the whole log matches
    /// the leader's.
    ///
    /// This is for logs in message formats 0 and 1, which have no leader epochs to detect a divergence.
    ///
    /// # Errors
    /// If the log cannot be read or [truncated](Self::truncate_to).
    pub async fn truncate_at_divergence(
        self: &Rc<Self>,
        mut from: Offset,
        batches: &[u8],
    ) -> Result<Option<Offset>, AppendError> {
        for theirs in StoredBatch::all(batches) {
            if from >= self.end() {
                break;
            }
            if theirs.header.last_offset < from {
                continue;
            }
            let request = ReadRequest::scan(from, 1);
            let ours = self.read_isolated(request, Isolation::Replica).await.map_err(append_error)?;
            if ours.bytes.concat() != theirs.bytes {
                self.truncate_to(from).await?;
                return Ok(None);
            }
            from = theirs.header.last_offset.next();
        }
        Ok(Some(from).filter(|from| *from < self.end()))
    }

    /// Appends the leader's batches unchanged. Resolves with the log end offset when they are as durable as
    /// the topic's `durability` requires.
    ///
    /// # Errors
    /// As [`append`](Self::append). A batch that is corrupt or overlaps the log end stops the append, and the
    /// batches before it stay. If the offsets are out of order, no batch is appended.
    pub async fn append_as_follower(self: &Rc<Self>, batches: Bytes) -> Result<Offset, AppendError> {
        self.copy_batches(batches, true).await
    }

    /// As [`append_as_follower`](Self::append_as_follower), but may resolve before the commit. The caller reports only what is
    /// [`committed`](Self::committed), and can [wait for the rest](Self::wait_for_appends).
    ///
    /// # Errors
    /// The same, except for a commit that fails later.
    pub async fn queue_as_follower(self: &Rc<Self>, batches: Bytes) -> Result<Offset, AppendError> {
        self.copy_batches(batches, false).await
    }

    async fn copy_batches(self: &Rc<Self>, batches: Bytes, waits: bool) -> Result<Offset, AppendError> {
        self.state().check_appendable()?;
        let admission = Admission::to(self);
        admission.check(batches.len())?;
        check_order(&batches)?;
        // DeleteRecords may leave the leader's log start offset inside a batch. An empty replica then starts
        // at that batch's base offset.
        if let Ok(Some(first)) = StoredBatch::first(&batches)
            && self.local_start() == self.end()
            && (first.header.base_offset + 1..=first.header.last_offset).contains(&self.offsets().end())
            && first.has_valid_crc()
        {
            self.truncate_to(first.header.base_offset).await?;
        }
        let mut lock = admission.lock().await?;
        if self.appender.must_switch_lane(&lock) {
            self.change_lane(&lock).await?;
        }
        let (mut at, mut last, mut outcome, mut has_gaps) = (0, None, Ok(()), false);
        while at < batches.len() {
            let copied = match checked(&batches[at..], self.offsets().end()) {
                Ok(Some(copied)) => copied,
                // The fetch size limit split this batch. The next fetch returns it whole.
                Ok(None) => break,
                Err(what) => {
                    outcome = Err(Rejection::Unreadable { what });
                    break;
                }
            };
            let BatchHeader { base_offset, last_offset, total_bytes, .. } = copied.header;
            let batch = &batches[at..at + total_bytes];
            at += total_bytes;
            if last_offset < self.offsets().end() {
                continue;
            }
            if is_behind_wide_gap(self.offsets().end(), last_offset) {
                cross_gap(self, &lock, base_offset).await?;
            }
            if self.state.borrow_mut().should_leave_journal() {
                lock = self.leave_journal(lock).await;
            }
            let admitted = admission.admit(batch.len()).await?;
            if !self.state().is_tail_ready() {
                self.prepare_tail().await?;
            }
            self.state().check_appendable()?;
            admission.confirm(batch.len())?;
            has_gaps |= base_offset > self.offsets().end();
            let place = BatchOffsets { base_offset, last_offset, timestamp_ms: copied.header.max_timestamp };
            let produced = copied.view().and_then(|view| Produced::of(&view));
            let (epoch, now_ms) = (copied.header.leader_epoch, self.io.wall_clock_ms());
            let new_batch = NewBatch { batch, place, epoch, produced, now_ms };
            last = self.add(&lock, new_batch, |_| (), admitted).or(last);
        }
        drop(lock);
        if let Some(last) = last.filter(|_| waits || has_gaps || outcome.is_err()) {
            last.done().await?;
        }
        if has_gaps && self.state().needs_gapless_segments() {
            // When recovery scans the segments, it would mistake an offset gap for lost data, so checkpoint
            // past the gap.
            let lock = self.appender.lock().await;
            let reached = self.flush_and_sync().await?;
            self.note_synced(reached);
            drop(lock);
            Box::pin(self.volume().try_state_stored()).await?;
        }
        outcome.map(|()| self.end()).map_err(AppendError::from)
    }
}

/// Checks that the offsets increase. No checksum covers a base offset, so only the next batch reveals one
/// that is too high.
fn check_order(batches: &[u8]) -> Result<(), Rejection> {
    let mut previous = Offset::UNKNOWN;
    for BatchHeader { last_offset, .. } in StoredBatch::all(batches).map(|batch| batch.header) {
        if last_offset <= previous {
            let what = format!("Out of order offsets found: {last_offset} follows {previous}");
            return Err(Rejection::Unreadable { what });
        }
        previous = last_offset;
    }
    Ok(())
}

/// Validates the first batch of `bytes`. None if it is incomplete.
fn checked(bytes: &[u8], end: Offset) -> Result<Option<StoredBatch<'_>>, String> {
    let Some(batch) = StoredBatch::first(bytes)? else { return Ok(None) };
    let BatchHeader { base_offset, last_offset, crc, .. } = batch.header;
    if !batch.has_valid_crc() {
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
    /// Whether recovery may have to scan the segments for data that neither checkpoint nor journals cover.
    fn needs_gapless_segments(&self) -> bool {
        self.journal().lane() == Lane::Cached || self.needs_segment_scan()
    }
}
