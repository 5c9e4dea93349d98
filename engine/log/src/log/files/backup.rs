//! A consistent cut of a log for a backup: a description of everything up to the log end offset, which stays
//! valid while appends continue.
//!
//! The caller [pins](Log::pin_segments) the segments, takes the [cut](Log::cut_for_backup), has it
//! [flushed](Log::flush_to), and opens the segment files before it drops the pin. An open file outlives its deletion.

use std::io::ErrorKind;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::format::epoch_checkpoint::EpochStart;
use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, IoFailure, ReadError};

use crate::log::status::Status;
use crate::log::{AppendLock, Goal, Log, SegmentPin};

/// A point-in-time snapshot of a log's state. Together with the segment data, it has all that a clean
/// shutdown would leave.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogCut {
    /// The lowest offset on disk.
    pub log_start: i64,
    /// The log start offset, if the records from there up to `log_start` are only in remote storage.
    pub remote_start: Option<i64>,
    pub log_end: i64,
    /// The first dirty offset: the log is compacted below it.
    pub first_dirty_offset: i64,
    /// The segments, in offset order. Their files may be longer than the sizes given here.
    pub segments: Vec<SegmentSeed>,
    pub epochs: Vec<EpochStart>,
    /// The aborted transactions, in the order of their markers.
    pub aborted: Vec<AbortedTransaction>,
    /// The content of the producer snapshot at `log_end`.
    pub producer_snapshot: Vec<u8>,
}

/// Where a log's committed records are. Unlike a [`LogCut`], it needs no flush, so it works on a full or failed disk.
pub struct CommittedCut {
    pub offsets: Range<Offset>,
    /// The first dirty offset: the log is compacted below it.
    pub first_dirty_offset: Offset,
    /// The offsets of each segment, with its size if it has ended. They reach up to `unwritten_from`.
    pub segments: Vec<(Range<Offset>, Option<u64>)>,
    pub unwritten_from: Offset,
    /// The batches that are only in memory and in the journal.
    pub unwritten: Vec<Bytes>,
}

impl Log {
    /// Keeps retention and compaction from removing or replacing a segment until the pin is dropped. It waits for a replacement
    /// that is under way. The removal of the partition, a move to another log directory and a follower's truncation are not held up.
    pub async fn pin_segments(&self) -> SegmentPin {
        self.files.pin().await
    }

    /// Makes appends and truncations wait until the lock is dropped.
    pub async fn lock_appends(&self) -> AppendLock {
        self.appender.lock().await
    }

    /// As [`lock_appends`](Self::lock_appends), for a caller that may hold a pin, which comes later in the lock order. None after `timeout`.
    pub async fn lock_appends_within(&self, timeout: Duration) -> Option<AppendLock> {
        self.appender.lock_within(&self.io, timeout).await
    }

    /// Describes all that has been appended, committed or not. None if the partition has been removed.
    ///
    /// # Errors
    /// If the log is corrupt, or has records that could not be written to its segments.
    pub fn cut_for_backup(&self) -> Result<Option<LogCut>, AppendError> {
        if let Some(corruption) = self.corruption().or_else(|| self.files.failed_swap()) {
            return Err(corruption.into());
        }
        if let Some(cause) = self.state().unflushed_cause() {
            return Err(cause.into());
        }
        let state = self.state.borrow();
        if matches!(state.status(), Status::Removed) {
            return Ok(None);
        }
        let log_end = state.end();
        let segments = state.segments().iter().filter(|segment| segment.bytes() > 0);
        let epochs = state.epochs().starts().iter();
        Ok(Some(LogCut {
            log_start: state.local_start().min(log_end).get(),
            remote_start: state.offsets().remote_start().map(Offset::get),
            log_end: log_end.get(),
            first_dirty_offset: state.history().first_dirty_offset.get(),
            segments: segments
                .map(|s| SegmentSeed { base_offset: s.base_offset(), bytes: s.bytes() })
                .collect(),
            epochs: epochs.map(|s| EpochStart { epoch: s.epoch, start_offset: s.start_offset }).collect(),
            aborted: state.producers().transactions.markers_in(i64::MIN..i64::MAX),
            producer_snapshot: state.producer_snapshot(log_end),
        }))
    }

    /// Describes the committed records. It stays valid for as long as the segments are [pinned](Self::pin_segments), or their files
    /// are open and [kept](super::Files::note_sent_below).
    ///
    /// # Errors
    /// As [`cut_for_backup`](Self::cut_for_backup).
    pub fn committed_cut(&self) -> Result<CommittedCut, ReadError> {
        self.state().check_readable()?;
        self.files.failed_swap().map_or(Ok(()), Err)?;
        let state = self.state.borrow();
        let (flushed, committed) = (state.offsets().flushed_end(), state.offsets().committed());
        let segments = state.local_segments();
        let next_bases = segments.iter().skip(1).map(|next| next.base()).chain([Offset::MAX]);
        let written = segments.iter().zip(next_bases).map(|(segment, next)| {
            (segment.base()..next.min(flushed), (next <= flushed).then_some(segment.bytes()))
        });
        let unwritten = if flushed < committed {
            state.tail().read(flushed, committed, usize::MAX, true)
        } else {
            Some(Vec::new())
        };
        let Some(unwritten) = unwritten else { panic!("{} has evicted unwritten records", self.name) };
        Ok(CommittedCut {
            offsets: state.local_start()..committed,
            first_dirty_offset: state.cleaned(),
            segments: written
                .filter(|(offsets, _)| offsets.end > offsets.start.max(state.local_start()))
                .collect(),
            unwritten_from: flushed,
            unwritten: unwritten.into_iter().map(|slice| slice.bytes).collect(),
        })
    }

    /// Returns when everything below offset `end` is committed and in segment files, synced or not.
    ///
    /// # Errors
    /// If a commit or write fails, or the log has been truncated below `end`.
    pub async fn flush_to(self: &Rc<Self>, end: Offset) -> Result<(), AppendError> {
        while self.with_state(|state| state.offsets().flushed_end() < end) {
            if self.end() < end {
                return Err(IoFailure::new("flush", self.directory(), ErrorKind::UnexpectedEof.into()).into());
            }
            let progress = self.progress.next_change();
            if self.state().offsets().committed() >= end {
                return Ok(self.write_out(Goal::Committed).await.map(drop)?);
            }
            self.state().check_appendable()?;
            self.volume().check_acknowledging()?;
            progress.await;
        }
        Ok(())
    }
}
