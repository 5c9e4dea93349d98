//! Log truncation: back to the offset where the log diverges from the leader's, or fully, to restart at a
//! later offset.
//!
//! Truncated records must not reappear, although journals still have their batches and segments their bytes.
//! So before any file is shortened, a durable checkpoint records where the log ends and which commits no
//! longer apply to it. Appends resume only after the files are shortened. A crash before the checkpoint
//! leaves the log unchanged, and it is truncated again.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::canary::Canary;
use thalweg_engine_io::error::{AppendError, IoContext, IoFailure, ReadError};
use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::small_file::sync;
use thalweg_engine_journal::bounds::JOURNAL_RETRY_MS;

use super::boundary::position_of;
use super::carry::Carried;
use super::restart::{Predecessor, truncate_into_remote};
use crate::log::files::deletion::unlink_all;
use crate::log::files::replace::rename_to_deleted;
use crate::log::producers::rebuild::{RebuiltProducers, rebuild_producers};
use crate::log::segment::linked::if_linked;
use crate::log::tier::exact_snapshot::ExactSnapshots;
use crate::log::{AppendLock, Log, LogState, Segment, TransactionIndexes};

/// What a truncation leaves on disk.
pub(super) enum Remainder {
    /// The records before the new log end offset, and the producer state that had to be read from them.
    Prefix(RebuiltProducers),
    Nothing(Predecessor),
}

impl Log {
    /// Durably truncates the log to offset `end`, and returns the new log end offset. A batch that spans
    /// `end` is removed whole.
    /// If `end` is below the log start offset, the log is truncated fully and starts at `end`, because the
    /// leader may have other records there. If it is in the remote part, the log keeps that part up to `end`.
    ///
    /// # Errors
    /// If the log is offline or its directory fails. It then rejects appends until a restart.
    pub fn truncate_to(self: &Rc<Self>, end: i64) -> Boxed<'_, Result<i64, AppendError>> {
        Box::pin(async move {
            let lock = self.quiesce().await?;
            if end >= self.end() {
                self.forget_empty_epoch();
                return Ok(self.end());
            }
            if end < self.log_start() {
                drop(lock);
                self.truncate_fully_and_start_at(end).await?;
                return Ok(end);
            }
            if end < self.local_start() {
                truncate_into_remote(self, &lock, end).await?;
                return Ok(end);
            }
            let at = position_of(self, end).await.map_err(append_error)?;
            let rebuilt = rebuild_producers(self, at.offset).await.map_err(append_error)?;
            tracing::info!(
                "Truncating {} from offset {} to {} to match the leader's log",
                self.name,
                self.end(),
                at.offset
            );
            Truncation::to(self, &lock, at).run(Remainder::Prefix(rebuilt), Carried::default()).await?;
            drop(lock);
            Ok(at.offset)
        })
    }

    /// Truncates the log fully and starts it at `offset`, because the leader has none of its records.
    ///
    /// # Errors
    /// As [`truncate_to`](Self::truncate_to).
    pub fn truncate_fully_and_start_at(self: &Rc<Self>, offset: i64) -> Boxed<'_, Result<(), AppendError>> {
        Box::pin(async move {
            let lock = self.quiesce().await?;
            tracing::info!(
                "Truncating {} fully and starting at offset {offset}: the leader has none of its records",
                self.name
            );
            let at = LogPosition::start_of(offset);
            Truncation::to(self, &lock, at)
                .run(Remainder::Nothing(Predecessor::default()), Carried::default())
                .await?;
            drop(lock);
            Ok(())
        })
    }

    pub fn is_truncating(&self) -> bool {
        self.with_state(|state| state.history.is_truncating || state.journal.is_carrying())
    }

    /// Changes with each truncation, after which an offset may have another record.
    pub fn truncations(&self) -> u32 {
        self.state.borrow().history.truncations
    }

    /// Takes the append lock, and flushes and syncs all appended data.
    pub(super) async fn quiesce(self: &Rc<Self>) -> Result<AppendLock, AppendError> {
        let lock = self.appender.lock().await;
        self.flush_all_appends(&lock).await.map(|()| lock)
    }

    pub(super) async fn flush_all_appends(self: &Rc<Self>, _: &AppendLock) -> Result<(), AppendError> {
        if let Some(relocation) = self.relocation() {
            // Cancel the move, because its copy has the records that are about to be truncated.
            relocation.stop();
        }
        self.wait_for_replacement().await;
        loop {
            self.check_appendable()?;
            self.wait_committed(self.end() - 1).await?;
            self.wait_direct().await;
            let _permit = self.volume().file_users.truncation().await;
            let reached = self.flush_and_sync().await?;
            self.note_synced(reached);
            if reached.offset == self.end() {
                return Ok(());
            }
        }
    }
}

/// Makes a log end `at` a position. Appends are paused throughout.
pub(super) struct Truncation<'l> {
    log: &'l Rc<Log>,
    _lock: &'l AppendLock,
    at: LogPosition,
}

impl<'l> Truncation<'l> {
    pub fn to(log: &'l Rc<Log>, _lock: &'l AppendLock, at: LogPosition) -> Truncation<'l> {
        Truncation { log, _lock, at }
    }

    /// Truncates the state, durably checkpoints where the log ends, and then truncates its files. The log continues with `carried`.
    pub async fn run(&self, remainder: Remainder, carried: Carried) -> Result<(), AppendError> {
        let Self { log, at, .. } = *self;
        let gone = self.truncate_state(remainder, carried).await?;
        let volume = log.volume();
        while let Err(failure) = volume.try_state_stored().await {
            log.check_appendable()?;
            volume.check_acknowledging()?;
            tracing::warn!(
                "Failed to write the checkpoint that must precede the truncation of {}: {failure}. Retrying",
                log.name
            );
            log.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
        }
        let _permit = volume.file_users.truncation().await;
        let _deleting = log.files.lock_deletions().await;
        let _lock = log.flusher.lock().await;
        log.check_appendable()?;
        while let Err(failure) = self.truncate_files(&gone).await {
            let appendable = log.check_appendable();
            if failure.is_shortage() && matches!(appendable, Err(AppendError::Removed)) {
                return appendable;
            }
            if failure.is_shortage() && appendable.is_ok() && volume.failure().is_none() {
                tracing::warn!("Failed to truncate {}: {failure}. Retrying", log.name);
                log.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
                continue;
            }
            // Fence the volume, or later appends would be written among the truncated data.
            volume.fence(failure.clone());
            return Err(failure.into());
        }
        log.files.invalidate(&log.cold);
        log.files.note_truncated(at.offset);
        log.state.borrow_mut().history.is_truncating = false;
        volume.checkpoints.stale.set(true);
        if log.has_tail() {
            log.enqueue();
        }
        Ok(())
    }

    /// Truncates the in-memory state to `at`. Returns the base offsets of the removed segments.
    async fn truncate_state(&self, remainder: Remainder, carried: Carried) -> Result<Vec<i64>, AppendError> {
        let Self { log, at, .. } = *self;
        // Wait for a checkpoint in progress, which would record the state before the truncation.
        let volume = log.volume();
        let _departure = volume.checkpoints.lock.acquire(1).await;
        let _lock = log.flusher.lock().await;
        // The lock keeps the segment that becomes active again from being closed meanwhile.
        let _index = log.indexer.lock().await;
        log.check_appendable()?;
        // Make reads in progress retry.
        log.files.invalidate(&log.cold);
        let mut guard = log.state.borrow_mut();
        let state = &mut *guard;
        log.disk_space().discarded(state.tail.unwritten_bytes());
        while log.drop_front(state) {}
        state.journal.truncate(&volume, carried.first_sequence());
        let gone = match remainder {
            Remainder::Prefix(rebuilt) => state.truncate_to(at, rebuilt, log.io.now()),
            Remainder::Nothing(predecessor) => state.truncate_fully(at, predecessor),
        };
        carried.append_to(log, state);
        drop(guard);
        log.indexer.note_truncation(at.segment, &log.state.borrow().segments);
        log.announce_progress(&log.state.borrow());
        Ok(gone)
    }

    async fn truncate_files(&self, gone: &[i64]) -> Result<(), IoFailure> {
        let Self { log, at, .. } = *self;
        assert!(log.is_truncating(), "files are shortened outside a truncation");
        let directory = log.directory();
        let is_created = log.state.borrow().active().created;
        if is_created {
            let path = FileKind::Log.path(&directory, at.segment);
            let file = if log.files.has_sent_from(at.offset) && !Canary::SentPagesTruncated.is_active() {
                log.volume().open_copy(&path, at.position).await?
            } else {
                log.volume().truncate_unshared(&path, at.position).await?
            };
            log.state.borrow_mut().segments.linked_end = if_linked(&log.io, &directory, at);
            file.sync().await.context("sync", &path)?;
        }
        let mut deleted: Vec<PathBuf> = Vec::new();
        for &base_offset in gone {
            // The snapshot at the new local start has replaced that of a segment with the same base offset.
            let keeps_snapshot = base_offset == at.segment && log.is_remote(base_offset - 1);
            for kind in
                FileKind::ALL.into_iter().filter(|kind| !keeps_snapshot || *kind != FileKind::Snapshot)
            {
                let live = kind.path(&directory, base_offset);
                log.volume().forget_files(&live);
                deleted.extend(rename_to_deleted(&log.io, &live).await?);
            }
        }
        TransactionIndexes::of(log).trim(at.offset).await?;
        if log.is_tiered() {
            ExactSnapshots::of(log).unlist_above(at.offset).await?;
        }
        sync(&log.io, &directory).await?;
        let discarder = log.volume().discarder.clone();
        log.io.spawn("segment deletion", async move { unlink_all(&discarder, deleted).await }).detach();
        Ok(())
    }
}

impl LogState {
    /// Truncates the state to `at`. Returns the base offsets of the segment files after it.
    fn truncate_to(&mut self, at: LogPosition, rebuilt: RebuiltProducers, now: Monotonic) -> Vec<i64> {
        let gone = self.segments.split_after(at.segment);
        let active = self.segments.active_mut();
        active.bytes = at.position;
        active.reopen(&self.options);
        active.allocated = at.position;
        (active.max_timestamp, active.untimed) = (None, false);
        if at.position == 0 {
            (active.first_timestamp_ms, active.started) = (None, None);
        } else {
            active.started.get_or_insert(now);
        }
        self.offsets.truncate_to(at);
        self.epochs.truncate_from_end(at.offset);
        self.producers.truncate_to(at.offset, rebuilt);
        self.finish_truncation(at, gone)
    }

    /// Resets the state to an empty log at `at`. Returns the base offsets of all previous segment files.
    fn truncate_fully(&mut self, at: LogPosition, predecessor: Predecessor) -> Vec<i64> {
        let gone = self.segments.restart(Segment::new(at.segment, &self.options, 0));
        let Predecessor { remote_start, epochs, state } = predecessor;
        self.offsets.restart(Offset(remote_start.unwrap_or(at.offset)), at);
        self.epochs = epochs;
        self.producers.replace(state);
        self.finish_truncation(at, gone)
    }

    fn finish_truncation(&mut self, at: LogPosition, gone: Vec<Segment>) -> Vec<i64> {
        let is_changed = |segment| segment == at.segment || self.segments.find(segment).is_none();
        self.unsynced.forget(is_changed);

        self.unsynced.note_trimmed(at.segment);
        self.tail.forget_carry();
        self.history.begin_truncation(at.offset);
        self.forget_uploaded_end();
        self.tier.iter_mut().for_each(|tier| tier.rolled.clear());
        self.settle_transactions();
        // A segment that was never written may have a file too: the mark of a topic without an id.
        let has_file = |segment: &&Segment| segment.created || segment.base_offset < at.segment;
        gone.iter().filter(has_file).map(|segment| segment.base_offset).collect()
    }
}

pub(crate) fn append_error(error: ReadError) -> AppendError {
    match error {
        ReadError::Io(failure) => failure.into(),
        ReadError::Corrupt(corruption) => corruption.into(),
        ReadError::Removed | ReadError::OutOfRange { .. } | ReadError::NoMemory { .. } => {
            AppendError::Removed
        }
    }
}
