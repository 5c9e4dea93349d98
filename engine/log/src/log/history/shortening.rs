//! The last step of a [truncation](super::truncation): shortens and deletes the files that have the truncated records.
//!
//! Invariant: no file changes before the truncation is durable, and before readers in other processes can notice it.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, IoContext, IoFailure};
use thalweg_engine_io::small_file::{sync, write_file};
use thalweg_engine_journal::bounds::JOURNAL_RETRY_MS;
use thalweg_engine_journal::journal::Lane;
use thalweg_engine_journal::journal::sidecar::Truncated;

use crate::canary::Canary;
use crate::log::files::deletion::unlink_all;
use crate::log::files::replace::rename_to_deleted;
use crate::log::segment::linked::if_linked;
use crate::log::state::FlushLock;
use crate::log::tier::exact_snapshot::ExactSnapshots;
use crate::log::{Log, TransactionIndexes};

/// The files of a log whose state is truncated. Nothing is flushed until it has run.
#[must_use]
pub(crate) struct Shortening<'l> {
    pub(super) log: &'l Rc<Log>,
    pub(super) at: LogPosition,
    /// The base offsets of the segments that are removed whole.
    pub(super) gone: Vec<Offset>,
    /// Whether an amendment has made the truncation durable.
    pub(super) is_amended: bool,
}

impl Shortening<'_> {
    pub async fn run(self) -> Result<(), AppendError> {
        let Self { log, at, .. } = self;
        let volume = log.volume();
        let permit = volume.file_users.truncation(log.id).await;
        let needs_checkpoint = !self.is_amended || self.tell_readers().await.is_err();
        drop(permit);
        if needs_checkpoint {
            self.wait_for_checkpoint().await?;
        }
        let _permit = volume.file_users.truncation(log.id).await;
        let _deleting = log.files.lock_deletions().await;
        let lock = log.flusher.lock().await;
        log.state().check_appendable()?;
        while let Err(failure) = self.truncate_files(&lock).await {
            let appendable = log.state().check_appendable();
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
        log.files.note_truncated(at.end());
        log.state.borrow_mut().end_truncation(&lock);
        // Until the next checkpoint, recovery expects truncated data in the files. After an amendment, a large one may take its time.
        let due =
            if needs_checkpoint { &volume.checkpoints.stale } else { &volume.checkpoints.has_synced_logs };
        due.set(true);
        if log.state().has_tail() {
            log.enqueue();
        }
        Ok(())
    }

    async fn wait_for_checkpoint(&self) -> Result<(), AppendError> {
        let (log, volume) = (self.log, self.log.volume());
        while let Err(failure) = volume.try_state_stored().await {
            log.state().check_appendable()?;
            volume.check_acknowledging()?;
            tracing::warn!(
                "Failed to write the checkpoint that must precede the truncation of {}: {failure}. Retrying",
                log.name
            );
            log.io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
        }
        Ok(())
    }

    /// Brings the log's [`Truncated`] file up to date, because readers do not follow the journal. They also notice a checkpoint.
    async fn tell_readers(&self) -> Result<(), IoFailure> {
        let (log, volume, directory) = (self.log, self.log.volume(), self.log.directory());
        if !volume.has_outside_readers.get() {
            return Ok(());
        }
        let below = log.with_state(|state| state.journal().truncated_below[Lane::Durable.index()]).get();
        let path = directory.join(Truncated { generation: volume.generation(), below }.file_name());
        let files = log.io.list_dir(&directory).await.context("list", &directory)?;
        // The new file comes first, because a listing can miss a file that is being renamed.
        write_file(&log.io, &path, Bytes::new()).await?;
        let earlier = files.iter().filter(|file| Truncated::parse(&file.name).is_some());
        unlink_all(&volume.discarder, earlier.map(|file| directory.join(&file.name))).await;
        Ok(())
    }

    async fn truncate_files(&self, lock: &FlushLock) -> Result<(), IoFailure> {
        let Self { log, at, .. } = *self;
        assert!(log.state().is_truncating(), "files are shortened outside a truncation");
        let directory = log.directory();
        let is_created = log.state().active().created();
        if is_created {
            let path = FileKind::Log.path(&directory, at.segment);
            let file = if log.files.has_sent_from(at.end()) && !Canary::SentPagesTruncated.is_active() {
                log.volume().open_copy(&path, at.position).await?
            } else {
                log.volume().truncate_unshared(&path, at.position).await?
            };
            log.state.borrow_mut().note_linked(lock, if_linked(&log.io, &directory, at));
            file.sync().await.context("sync", &path)?;
        }
        let mut deleted: Vec<PathBuf> = Vec::new();
        for &base_offset in &self.gone {
            // The snapshot at the new local start has replaced that of a segment with the same base offset.
            let keeps_snapshot = base_offset == at.base() && log.is_remote(base_offset - 1);
            for kind in
                FileKind::ALL.into_iter().filter(|kind| !keeps_snapshot || *kind != FileKind::Snapshot)
            {
                let live = kind.path_at(&directory, base_offset);
                log.volume().forget_files(&live);
                deleted.extend(rename_to_deleted(&log.io, &live).await?);
            }
        }
        TransactionIndexes::of(log).trim(at.end()).await?;
        if log.state().is_tiered() {
            ExactSnapshots::of(log).unlist_above(at.end()).await?;
        }
        sync(&log.io, &directory).await?;
        let discarder = log.volume().discarder.clone();
        log.io.spawn("segment deletion", async move { unlink_all(&discarder, deleted).await }).detach();
        Ok(())
    }
}
