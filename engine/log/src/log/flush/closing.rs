//! Closes rolled segments: truncates each to its data length, then writes its indexes and the producer snapshot.
//!
//! The size is set before anything is written to the next segment, because it shows recovery that nothing is
//! missing between the two. The remaining steps take seconds on a slow disk, so appends continue meanwhile.
//! Until they finish, a stale index may exist that recovery would trust, so the log does not count as synced
//! beyond that segment. Small segments are closed in groups, whose cache flushes the device merges.
//!
//! Retention deletes only closed segments. So if inodes or a quota run out, a segment is closed without its indexes and snapshot,
//! which can be rebuilt.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::reactor::sync::OwnedPermit;
use thalweg_engine_io::small_file::unlink;

use super::segment_file::SegmentFile;
use super::sync::Syncer;
use crate::bounds::{CLOSING_RETRY_MS, SEGMENT_CLOSINGS_MAX};
use crate::log::index::IndexLock;
use crate::log::index::search::rebuild_in_background;
use crate::log::index::writer::{IndexWrite, WriteReason};
use crate::log::producers::snapshot::write_snapshot;
use crate::log::state::FlushLock;
use crate::log::tier::exact_snapshot::ExactSnapshots;
use crate::log::{Log, LogState, Phase, Segment, TransactionIndexes};

/// Truncates rolled, fully written segments to their data length.
pub(super) fn trim_rolled_segments<'a>(
    log: &'a Log,
    lock: &'a FlushLock,
) -> Boxed<'a, Result<(), IoFailure>> {
    Box::pin(async move {
        loop {
            let next = log.state().rolled(Phase::Closing);
            let Some((base_offset, _)) = next else { return Ok(()) };
            let bytes = log.state().segments().find(base_offset).map_or(0, |segment| segment.bytes());
            SegmentFile::of(log, base_offset).trim(lock, bytes).await?;
            log.state.borrow_mut().note_trimmed(lock, base_offset);
        }
    })
}

/// Writes the indexes and producer snapshots of the segments in [`Phase::Whole`].
///
/// # Errors
/// The first failed step.
pub(super) fn close_segments(log: &Rc<Log>) -> Boxed<'_, Result<(), IoFailure>> {
    Box::pin(async move {
        if log.state().rolled(Phase::Whole).is_none() {
            return Ok(());
        }
        let lock = Rc::new(log.indexer.lock().await);
        // Fix the target now, or continuous appends could keep the loop running forever.
        let written = log.state().offsets().written().end();
        while !log.is_removed() {
            let mut group = log.state().ready_to_close(written);
            if group.is_empty() {
                break;
            }
            let permits = permits_for_group(log, group.len());
            group.truncate(1 + permits.len());
            close_group(log, &lock, group).await.inspect_err(|_| log.flusher.note_failure())?;
        }
        Ok(())
    })
}

/// Closes segments in a background task, until none is left.
pub(super) fn close_in_background(log: &Rc<Log>) {
    if log.state().rolled(Phase::Whole).is_none() || !log.flusher.begin_closing() {
        return;
    }
    let (io, log) = (&log.io, Rc::clone(log));
    let closing = async move {
        loop {
            let volume = log.volume();
            let permit = volume.closings.acquire(1).await;
            let closed = close_segments(&log).await;
            // Release the permit, so that other logs go first.
            drop(permit);
            let Err(failure) = closed else {
                if log.is_removed() || log.state().rolled(Phase::Whole).is_none() {
                    break;
                }
                continue;
            };
            if volume.failure().is_some() {
                break;
            }
            // The volume reports a full disk once for all its logs.
            if !failure.is_no_space() {
                tracing::error!(
                    event = "segment_close_failed",
                    "Failed to close a segment of {}: {failure}. Retrying",
                    log.name
                );
            }
            log.io.sleep(Duration::from_millis(CLOSING_RETRY_MS)).await;
        }
        log.flusher.end_closing();
    };
    io.spawn("segment closing", closing).detach();
}

/// Closes consecutive segments, given as offset ranges, with one sync of the directory. A snapshot need
/// not be durable, but recovery takes it as proof that the preceding index is.
async fn close_group(
    log: &Rc<Log>,
    lock: &Rc<IndexLock>,
    group: Vec<Range<Offset>>,
) -> Result<(), IoFailure> {
    let segments = group.iter().map(|segment| (Rc::clone(lock), segment.clone()));
    concurrently(log, segments, async |log, (lock, segment)| {
        let write = IndexWrite::of(&log, &lock, segment.start, WriteReason::Closing);
        if write_unless_short(&log, write.run()).await? { Ok(()) } else { write.omit().await }
    })
    .await?;
    // This also syncs the active segment's directory entry, which the next roll would otherwise wait for.
    Syncer::of(log).names().await?;
    for segment in &group {
        if !log.state().producers().transactions.markers_in(Offset::bare(segment.clone())).is_empty() {
            TransactionIndexes::of(log).write(segment.clone()).await?;
        }
    }
    concurrently(log, group.clone(), async |log, segment| {
        if write_unless_short(&log, write_snapshot(&log, segment.end)).await? {
            return Ok(());
        }
        unlink(&log.io, &log.files.path_of(FileKind::Snapshot, segment.end)).await
    })
    .await?;
    ExactSnapshots::of(log).list_rolled(lock, group.last().map_or(Offset::MIN, |last| last.end)).await?;
    for closed in group {
        log.state.borrow_mut().note_closed(lock, closed.start);
        if !log.files.disk_space().is_full() {
            rebuild_in_background(log, closed.start);
        }
    }
    if log.state().options().compact {
        // Compaction takes only segments that a checkpoint covers, so that checkpoint must not be postponed.
        log.volume().checkpoints.stale.set(true);
    }
    log.indexer.count_open_entries(log.state().segments());
    Ok(())
}

/// Writes a file that can be rebuilt, and returns whether it did. A tiered log needs all of them for its uploads.
async fn write_unless_short(
    log: &Log,
    write: impl Future<Output = Result<(), IoFailure>>,
) -> Result<bool, IoFailure> {
    if log.volume().saves_inodes.get() && !log.state().is_tiered() {
        return Ok(false);
    }
    match write.await {
        Err(failure) if log.files.disk_space().is_hidden_shortage(&failure) && !log.state().is_tiered() => {
            Ok(false)
        }
        written => written.map(|()| true),
    }
}

/// Takes the free permits for closing up to `segments` segments at once. The first segment needs none, so
/// that a checkpoint never waits for other logs.
pub(super) fn permits_for_group(log: &Log, segments: usize) -> Vec<OwnedPermit> {
    let volume = log.volume();
    (1..segments).map_while(|_| volume.closings.try_acquire(1)).collect()
}

/// Runs `work` for all items concurrently. Every task runs to completion, even if another fails.
pub(super) async fn concurrently<T: 'static>(
    log: &Rc<Log>,
    items: impl IntoIterator<Item = T>,
    work: impl AsyncFn(Rc<Log>, T) -> Result<(), IoFailure> + Copy + 'static,
) -> Result<(), IoFailure> {
    let io = &log.io;
    let start = |item| {
        let log = Rc::clone(log);
        io.spawn("segment files", async move { work(log, item).await })
    };
    let mut outcome = Ok(());
    for task in items.into_iter().map(start).collect::<Vec<_>>() {
        outcome = outcome.and(task.await);
    }
    outcome
}

impl LogState {
    /// The base offset and end offset of the first rolled, fully written segment in this phase.
    fn rolled(&self, phase: Phase) -> Option<(Offset, Offset)> {
        let written = self.offsets().written().end();
        let is_ready = |pair: &&[Segment]| pair[0].phase() == phase && written >= pair[1].base();
        self.segments().open().windows(2).find(is_ready).map(|pair| (pair[0].base(), pair[1].base()))
    }

    /// The offsets of the oldest [`Phase::Whole`] segments that end by offset `end`, as many as can be closed together.
    fn ready_to_close(&self, end: Offset) -> Vec<Range<Offset>> {
        let is_ready = |pair: &&[Segment]| pair[0].phase() == Phase::Whole && pair[1].base() <= end;
        let ready = self.segments().open().windows(2).take_while(is_ready).take(SEGMENT_CLOSINGS_MAX);
        ready.map(|pair| pair[0].base()..pair[1].base()).collect()
    }

    /// The written position, capped at the start of the first segment that still has to be closed.
    pub(super) fn closed_end(&self) -> LogPosition {
        let written = self.offsets().written();
        let first = self.rolled(Phase::Closing).into_iter().chain(self.rolled(Phase::Whole)).min();
        first.map_or(written, |(segment, _)| written.min(LogPosition::start_of(segment)))
    }
}
