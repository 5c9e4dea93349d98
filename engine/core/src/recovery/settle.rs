//! Makes the replayed logs durable in their segments, and removes from their directories what is not part of them.
//!
//! Invariant: no file is removed or shortened before its log is synced, because it may have the only durable copy of a record.

use std::cell::RefCell;
use std::rc::Rc;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::{SegmentSeed, Unflushed};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::small_file::{sync, unlink};
use thalweg_engine_journal::segment_scan::SegmentScan;
use thalweg_engine_log::log::{Log, TransactionIndexes, spill_in_recovery, write_tail};

use super::derived;
use super::directory::Directory;
use super::logs::{Logs, Notes};
use super::past_run::PastRun;
use super::stale::StaleFiles;
use super::writeback::Writeback;

/// Flushes and syncs everything that was replayed. A log that cannot be written gets a spill file of `next_generation`.
pub(super) async fn settle(
    dir: &Directory,
    logs: &mut Logs,
    mut writeback: Writeback,
    stale: &mut StaleFiles,
    next_generation: u64,
) -> Result<(), IoFailure> {
    for open in logs.iter_mut().filter(|open| open.is_served()) {
        let (log, Notes { repairs, found, .. }) = open.with_notes();
        repairs.save_trailing_bytes(log, found).await?;
    }
    for (log, failure) in sync_all(logs, &mut writeback).await? {
        let unflushed = spill(&dir.past, &log, failure, next_generation).await?;
        // An interrupted recovery may have left a spill file with the same name.
        stale.keep(&unflushed.file);
        logs.get_mut(log.id()).into_iter().for_each(|open| open.leave_out(unflushed.clone()));
    }
    for open in logs.iter().filter(|open| open.may_change()) {
        let (log, notes) = (open.log(), open.notes());
        remove_leftovers(dir, log, &notes.found).await?;
        // A crash has interrupted a truncation, or an index has survived records that were not synced.
        if notes.last_indexed_abort.is_some_and(|last| last >= log.offsets().end()) {
            TransactionIndexes::of(log).trim(log.offsets().end()).await?;
        }
        notes.repairs.apply(dir, log).await?;
    }
    derived::rebuild(logs, &mut writeback).await?;
    assert!(writeback.is_idle(), "segments are still being changed");
    Ok(())
}

/// Returns the logs whose segments could not be written.
async fn sync_all(logs: &Logs, writeback: &mut Writeback) -> Result<Vec<(Rc<Log>, IoFailure)>, IoFailure> {
    let unwritten = Rc::new(RefCell::new(Vec::new()));
    for open in logs.iter().filter(|open| open.is_served() && open.log().state().is_dirty()) {
        let (log, unwritten) = (Rc::clone(open.log()), Rc::clone(&unwritten));
        let work = async move {
            if let Err(failure) = write_tail(&log).await {
                unwritten.borrow_mut().push((log, failure));
                return Ok(());
            }
            let reached = log.sync().await?;
            log.note_synced(reached);
            Ok(())
        };
        writeback.start(work).await?;
    }
    writeback.finish().await?;

    Ok(unwritten.take())
}

/// Takes a log offline whose segments cannot be written. The new base checkpoint records its state before
/// the replay and a spill file has the rest, so the next recovery gets the same result.
///
/// # Errors
/// `failure`, if it affects more than this log or the next recovery could not reproduce the state.
async fn spill(
    past: &PastRun,
    log: &Rc<Log>,
    failure: IoFailure,
    next_generation: u64,
) -> Result<Unflushed, IoFailure> {
    if failure.is_no_space() && !log.files().is_on_other_disk() || past.is_distrusted() {
        return Err(failure);
    }
    let unflushed = match spill_in_recovery(log, failure.clone(), next_generation).await {
        Ok(unflushed) => unflushed,
        Err(error) => {
            tracing::error!(
                event = "spill_failed",
                "Failed to write a spill file for {}: {error}",
                log.name()
            );
            return Err(failure);
        }
    };
    tracing::error!(
        event = "recovery_flush_failed",
        "Partition {} is offline until a restart can write its segments: {failure}",
        log.name()
    );
    Ok(unflushed)
}

/// Removes the segment files that are not part of the log: deleted ones, and unsynced ones whose content
/// was replayed into others. A later recovery could not distinguish them from live segments, so this
/// precedes the new base checkpoint. A segment that begins after the log's end is neither, and is renamed
/// instead.
async fn remove_leftovers(dir: &Directory, log: &Log, found: &[SegmentSeed]) -> Result<(), IoFailure> {
    assert!(
        !log.state().is_dirty(),
        "a leftover segment of {} may have the only durable copy of a record",
        log.name()
    );
    let kept: Vec<Offset> = log.to_seed().segments.iter().map(|segment| segment.base()).collect();

    let mut removed = false;
    for segment in found.iter().filter(|segment| !kept.contains(&segment.base())) {
        let base_offset = segment.base();
        let is_kept = dir.past.is_distrusted()
            || base_offset >= log.offsets().end()
                && !SegmentScan::open(&dir.io, &log.directory(), segment).await?.rest_is_zero().await?;
        let path = FileKind::Log.path_at(&log.directory(), base_offset);
        if is_kept {
            dir.keep_as_torn(&path).await?;
        } else {
            unlink(&dir.io, &path).await?;
        }
        dir.remove_indexes(&log.directory(), base_offset).await?;
        removed = true;
    }
    if removed {
        sync(&dir.io, &log.directory()).await?;
    }
    Ok(())
}
