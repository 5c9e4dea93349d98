//! Removes segments from the front of a log. Their files are renamed to `.deleted` once the new log start offset is durable, and
//! unlinked after `file.delete.delay.ms`, in the background. The active segment stays.

use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_journal::disk::Discarder;

use super::replace::rename_to_deleted;
use crate::bounds::DELETED_SEGMENTS_PER_LOCK;
use crate::log::flush::sync::Syncer;
use crate::log::history::PendingDeletion;
use crate::log::history::amend::store_state;
use crate::log::{Log, LogState, Phase};

/// Why a segment is deleted, in Kafka's words.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DeletionReason {
    RetentionTime { ms: i64 },
    RetentionSize { bytes: u64 },
    LogStart { offset: Offset },
    Empty,
}

impl fmt::Display for DeletionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RetentionTime { ms } => write!(f, "log retention time {ms}ms breach"),
            Self::RetentionSize { bytes } => write!(f, "log retention size {bytes} breach"),
            Self::LogStart { offset } => write!(f, "log start offset {offset} breach"),
            Self::Empty => f.write_str("having no records"),
        }
    }
}

/// What becomes of the records of deleted segments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Deleted,
    /// They stay in the log, in remote storage.
    Remote,
}

/// The base offset of a segment to delete, and why.
pub(super) type Deletion = (Offset, DeletionReason);

/// Advances the log start offset in memory, and returns it.
pub(crate) async fn advance_start(log: &Rc<Log>, before: Offset) -> Result<Offset, ReadError> {
    let target = if before == Offset::UNKNOWN { log.high_watermark().get() } else { before.get() };
    // Wait for a cutover to another log directory, which has already recorded the log start offset.
    log.files.wait_for_swap().await;
    while log.with_state(|state| state.must_keep_below(Offset::new(target))) {
        if !log.wait_for_early_batches().await {
            return Err(log.volume().failure().map_or(ReadError::Removed, Into::into));
        }
        log.files.wait_for_swap().await;
    }
    log.state().check_readable()?;
    let gone = {
        let state = &mut *log.state.borrow_mut();
        if Offset::new(target) > state.high_watermark() || target < 0 {
            return Err(state.out_of_range());
        }
        state.start_at(Offset::new(target));
        log.progress.inform_watches(state, log.role());
        state.below(state.local_start())
    };
    drop_segments(log, gone, Fate::Deleted);
    Ok(log.offsets().log_start())
}

/// Deletes the closed segments that lie wholly below the local start.
pub(crate) fn drop_deleted_segments(log: &Rc<Log>) {
    drop_segments(log, log.with_state(|state| state.below(state.local_start())), Fate::Deleted);
}

/// Removes segments from the front of the log, and deletes their files in the background. It does nothing
/// during a segment swap, or while a backup or early replication needs them; the next retention check
/// retries.
pub(super) fn drop_segments(log: &Rc<Log>, gone: Vec<Deletion>, fate: Fate) -> usize {
    if !log.files.may_delete() {
        return 0;
    }
    let Some((last, _)) = gone.last().copied() else { return 0 };
    let next = {
        let mut state = log.state.borrow_mut();
        let next = state.segments().base_after(last).unwrap_or(state.end());
        if state.must_keep_below(next) {
            return 0;
        }
        state.remove_segments(log, last, next, fate == Fate::Remote);
        log.indexer.forget(|base| base <= last);
        log.volume().checkpoints.stale.set(true);
        log.progress.inform_watches(&state, log.role());
        next
    };
    log.cold.forget(log.files.content(), Some(next));
    log.indexer.count_all_entries(log.state().segments());
    report_deletions(log, &gone, next, fate);
    let gone = log.state.borrow_mut().begin_deletion(gone.into_iter().map(|(base, _)| base).collect());
    let (io, log) = (&log.io, Rc::clone(log));
    let delay = Duration::from_millis(log.options().file_delete_delay_ms);
    let count = gone.base_offsets.len();
    io.spawn("segment deletion", async move { delete_files(&log, gone, delay).await }).detach();
    count
}

/// Logs one line for each run of segments with the same reason. `next` is the base offset after the last of them.
fn report_deletions(log: &Log, gone: &[Deletion], next: Offset, fate: Fate) {
    let (kind, tier) = if fate == Fate::Remote { ("uploaded ", "local ") } else { ("", "") };
    let mut runs = gone.chunk_by(|one, other| one.1 == other.1).peekable();
    while let Some(run) = runs.next() {
        let end = runs.peek().map_or(next, |following| following[0].0);
        tracing::info!(
            event = "segments_deleted",
            "Deleting segments of {}: {} {kind}segments below offset {end}, due to {tier}{}",
            log.name,
            run.len(),
            run[0].1
        );
    }
}

async fn delete_files(log: &Rc<Log>, gone: PendingDeletion, delay: Duration) {
    // Wait until the log start offset is durable. Otherwise a crash after some of the deletions would
    // leave a hole in the log.
    while store_state(log).await.is_err() {
        if log.volume().failure().is_some() || log.is_removed() {
            // The next recovery deals with the segments below the log start offset.
            return;
        }
    }
    let (mut renamed, mut are_all_gone) = (Vec::new(), true);
    let deleting = log.files.lock_deletions().await;
    if log.state().is_closing() {
        // The final checkpoint lists these files as pending, so the next start would delete restored ones too.
        return;
    }
    // Release the flush lock between groups, because appends may wait for it.
    for group in gone.base_offsets.chunks(DELETED_SEGMENTS_PER_LOCK) {
        let _lock = log.flusher.lock().await;
        if log.is_removed() {
            return;
        }
        // After a full truncation, a new segment may have the same name.
        let is_left = |base: &&Offset| log.state().history().is_left_to(&gone, **base);
        for (base, kind) in
            group.iter().filter(is_left).flat_map(|base| FileKind::ALL.map(|kind| (*base, kind)))
        {
            let path = log.files.path_of(kind, base);
            log.volume().forget_files(&path);
            match rename_to_deleted(&log.io, &path).await {
                Ok(deleted) => renamed.extend(deleted),
                Err(_) => are_all_gone = false,
            }
        }
    }
    if are_all_gone && Syncer::of(log).names().await.is_ok() {
        log.state.borrow_mut().end_deletion(&deleting, &gone);
        log.volume().checkpoints.stale.set(true);
    }
    drop(deleting);
    log.files.disk_space().sleep_unless_short(delay).await;
    if !log.is_removed() {
        unlink_all(&log.volume().discarder, renamed).await;
    }
}

pub async fn unlink_all(discarder: &Discarder, paths: impl IntoIterator<Item = PathBuf>) {
    for path in paths {
        let is_deleted = path.extension().is_some_and(|extension| extension == "deleted");
        let unlinked =
            if is_deleted { discarder.discard_file(&path).await } else { discarder.io().unlink(&path).await };
        match unlinked {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!("Failed to delete {}: {error}", path.display());
            }
            _ => (),
        }
    }
}

impl LogState {
    /// The closed segments that lie wholly below `offset`.
    pub(super) fn below(&self, offset: Offset) -> Vec<Deletion> {
        let pairs = self.segments().iter().zip(self.segments().iter().skip(1));
        pairs
            .take_while(|(segment, next)| segment.phase() == Phase::Closed && next.base() <= offset)
            .map(|(segment, _)| (segment.base(), DeletionReason::LogStart { offset }))
            .collect()
    }
}
