//! Moves partitions between the log directories of a shard, in the background and one at a time.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::format::names::DirectoryStage;
use thalweg_engine_format::format::{partition_metadata, topic_id};
use thalweg_engine_io::error::{IoFailure, StorageError};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::small_file::{ensure_dir, sync};
use thalweg_engine_journal::bounds::CHECKPOINT_EVERY_MS;
use thalweg_engine_journal::disk::purge;
use thalweg_engine_log::bounds::RELOCATION_SWITCH_TIMEOUT_MS;
use thalweg_engine_log::log::relocation::{Copy, Relocation, RelocationError};
use thalweg_engine_log::log::{Goal, Log, cut_over};
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::bounds::{OLD_ENTRIES_POLL_INTERVAL, RELOCATION_LAG_BYTES};
use crate::canary::Canary;
use crate::partition_mark::{mark_with_id, unmark};

const SWITCH_TIMEOUT: Duration = Duration::from_millis(RELOCATION_SWITCH_TIMEOUT_MS);

impl Storage {
    /// Starts to move a partition to the log directory `dir`, while it is written and read. The move resumes
    /// after a restart, and [`Log::relocation`] shows its progress. Passing the partition's current directory
    /// cancels a move.
    ///
    /// # Errors
    /// If the partition or either log directory is offline, or the copy's directory cannot be created.
    pub fn relocate<'a>(
        self: &'a Rc<Self>,
        id: PartitionId,
        dir: &'a Path,
    ) -> Boxed<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let log = self.log(id).ok_or(StorageError::NoDirectory)?;
            log.files().wait_for_swap().await;
            if self.closing.get() {
                return Err(StorageError::Closing);
            }
            if let Some(corruption) = log.corruption().or_else(|| log.files().failed_swap()) {
                return Err(corruption.into());
            }
            if let Some(failure) = log.volume().failure().or_else(|| log.state().unflushed_cause()) {
                return Err(failure.into());
            }
            if log.relocation().is_some_and(|running| running.dir() == dir) {
                return Ok(());
            }
            let found = self.volumes.iter().find(|volume| volume.dir() == dir && volume.takes_new_logs());
            let target = found.ok_or_else(|| StorageError::DirectoryFailed(dir.to_path_buf()))?;
            while let Some(running) = log.relocation() {
                running.stop();
                self.cancel_move(&running).await;
                end(&log, &running);
                self.placement_changed();
            }
            if self.closing.get() {
                return Err(StorageError::Closing);
            }
            if Rc::ptr_eq(target, &log.volume()) {
                return Ok(());
            }
            let directory =
                target.directory_of(log.name(), DirectoryStage::Future(target.new_directory_id()));
            let relocation =
                Relocation::new(Rc::clone(target), directory.clone(), log.offsets().local_start());
            log.files().set_relocation(Some(Rc::clone(&relocation)));
            if let Err(failure) = self.make_copy_directory(&directory, id, target).await {
                end(&log, &relocation);
                return Err(failure.into());
            }
            self.placement_changed();
            self.io.spawn("relocation", Rc::clone(self).run_move(log, relocation)).detach();
            Ok(())
        })
    }

    /// Makes every cutover wait for [`Relocation::approve`], because a KRaft controller has to know the new
    /// directory first (KIP-858).
    pub fn require_move_approval(&self) {
        self.moves_need_approval.set(true);
    }

    async fn make_copy_directory(
        &self,
        directory: &Path,
        id: PartitionId,
        target: &Rc<Volume>,
    ) -> Result<(), IoFailure> {
        target.begin_use().await?;
        ensure_dir(&self.io, directory).await?;
        mark_with_id(&self.io, directory, id.topic).await?;
        self.store_standing_also_in(id, Some(target.dir())).await?;
        sync(&self.io, target.dir()).await
    }

    /// Durably cancels a move by deleting the copy's `partition.metadata`, without which recovery does not resume it.
    async fn cancel_move(&self, relocation: &Relocation) {
        let unlinked = self.io.unlink(relocation.directory.join(partition_metadata::FILE_NAME)).await;
        if let Err(error) = unlinked.and(self.io.sync_dir(relocation.directory.as_path()).await) {
            tracing::debug!(
                "Failed to invalidate the partition copy {}: {error}",
                relocation.directory.display()
            );
        }
    }

    pub(super) async fn resume_relocations(self: Rc<Self>) {
        for (id, dir) in self.interrupted.take() {
            if let Some(log) = self.log(id)
                && let Err(error) = self.relocate(id, &dir).await
            {
                tracing::error!(
                    event = "log_move_failed",
                    "Failed to resume moving {} to {}: {error}",
                    log.name(),
                    dir.display()
                );
            }
        }
    }

    /// Stops all moves. The next startup resumes them.
    pub(super) async fn stop_relocations(&self) {
        self.logs().iter().filter_map(|log| log.relocation()).for_each(|relocation| relocation.stop());
        let _last = self.relocating.acquire(1).await;
        // A move whose task has not run yet would discard its copy only after the shutdown.
        let unstarted = self.logs().into_iter().filter_map(|log| log.relocation());
        for relocation in
            unstarted.filter(|it| self.moves_need_approval.get() && !it.has_requested_approval())
        {
            self.discard(&relocation).await;
        }
    }

    async fn run_move(self: Rc<Self>, log: Rc<Log>, relocation: Rc<Relocation>) {
        let _lock = self.relocating.acquire(1).await;
        // Wait for a compaction in progress. One of this log aborts because of the move.
        drop(self.cleaning.acquire(1).await);
        let (name, dir) = (log.name(), relocation.dir().display());
        match self.copy(&log, &relocation).await {
            Ok(()) => {
                // Delete the topic id file if only the copy needed it, as recovery would.
                if log.id().topic == topic_id::from_name(&name.topic)
                    && !log.state().written_segments().is_empty()
                    && let Err(failure) = unmark(&self.io, &log.directory()).await
                {
                    tracing::warn!(
                        "Partition {name}: {failure}. Delete this file before you start Kafka on this log directory"
                    );
                }
                tracing::info!(event = "partition_moved", "Partition {name} moved to {dir}");
            }
            Err(error @ RelocationError::Undecided(_)) => {
                tracing::error!(
                    event = "log_move_failed",
                    "Failed to complete the move of {name} to {dir}: {error}"
                );
                return;
            }
            Err(error) => {
                match &error {
                    RelocationError::Stopped => tracing::info!("Stopped moving {name} to {dir}: {error}"),
                    error => {
                        tracing::error!(event = "log_move_failed", "Failed to move {name} to {dir}: {error}")
                    }
                }
                self.discard(&relocation).await;
            }
        }
        end(&log, &relocation);
        self.placement_changed();
    }

    /// The target's journal may still have entries from an earlier stay of the log, which recovery would replay on the copy. They are
    /// released once all shards that share the journal have synced their logs.
    async fn release_old_entries(
        &self,
        log: &Rc<Log>,
        relocation: &Relocation,
    ) -> Result<(), RelocationError> {
        let target = &relocation.target;
        let mut released = std::pin::pin!(async {
            while target.has_traces_of(log.id()) && !Canary::OldEntriesKeptByMove.is_active() {
                target.seat.request_parts();
                target.try_checkpointed().await?;
                let again_at = self.io.now().after(Duration::from_millis(CHECKPOINT_EVERY_MS));
                while target.has_traces_of(log.id()) && self.io.now() < again_at {
                    self.io.sleep(OLD_ENTRIES_POLL_INTERVAL).await;
                }
            }
            Ok(())
        });
        loop {
            relocation.check(log)?;
            if let Ok(outcome) = self.io.timeout(SWITCH_TIMEOUT, &mut released).await {
                return outcome;
            }
        }
    }

    /// Copies the log until the copy has caught up, and then cuts over.
    async fn copy(&self, log: &Rc<Log>, relocation: &Rc<Relocation>) -> Result<(), RelocationError> {
        let head = self.checkpoint_head(&relocation.target);
        self.release_old_entries(log, relocation).await?;
        let mut copy = Copy::new(log, relocation);
        let mut lag_before = u64::MAX;
        loop {
            relocation.check(log)?;
            let _ = log.flush(Goal::Committed).await?;
            copy.catch_up(log).await?;
            let lag = log.size_bytes().saturating_sub(copy.bytes());
            if lag == lag_before {
                // There was no progress, because the remaining data is not committed yet.
                self.io.sleep(SWITCH_TIMEOUT).await;
            }
            tracing::debug!("Moving {}: copied {} bytes, {lag} remaining", log.name(), copy.bytes());
            if lag <= RELOCATION_LAG_BYTES && self.moves_need_approval.get() && !relocation.is_approved() {
                if relocation.request_approval() {
                    self.placement_changed();
                }
                // Wait only briefly, so that the copy keeps following the log.
                relocation.wait_for_approval(&self.io, SWITCH_TIMEOUT).await;
                lag_before = u64::MAX;
                continue;
            }
            if lag <= RELOCATION_LAG_BYTES {
                relocation.target.open_lane(log.options().lane()).await;
                if cut_over(log, &mut copy, relocation, &head).await? {
                    return Ok(());
                }
                self.io.sleep(SWITCH_TIMEOUT).await;
            } else if lag > lag_before / 2 {
                copy.stop_throttling();
            }
            lag_before = lag;
        }
    }

    /// Deletes a copy. At shutdown its directory stays, empty, so that the next startup of Thalweg or Kafka
    /// resumes the move. The exception is if a KRaft controller may know of the new directory: Kafka would
    /// then replace the log with the empty copy.
    async fn discard(&self, relocation: &Relocation) {
        if !self.closing.get() || self.moves_need_approval.get() && !relocation.is_unannounced() {
            purge(&self.io, &relocation.directory).await;
            return;
        }
        let entries = self.io.list_dir(&relocation.directory).await.unwrap_or_default();
        for entry in entries.iter().filter(|entry| entry.name != partition_metadata::FILE_NAME) {
            // Ignore errors, because the next startup deletes what is left.
            let _ = self.io.unlink(relocation.directory.join(&entry.name)).await;
        }
    }
}

/// Clears the log's move, unless another one has replaced it.
fn end(log: &Log, relocation: &Rc<Relocation>) {
    if log.relocation().is_some_and(|current| Rc::ptr_eq(&current, relocation)) {
        log.files().set_relocation(None);
    }
}
