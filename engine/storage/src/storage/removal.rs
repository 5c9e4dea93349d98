//! Removes a partition, and prepares for one with the same id to be created again, as when a replica is
//! reassigned away and back.
//!
//! Checkpoints and journals identify a partition by its id, so recovery would apply the removed log's entries
//! to the new one.
//! A checkpoint therefore declares the log empty before its new directory is created.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::names::DirectoryStage;
use thalweg_engine_io::error::{IoContext, StorageError};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::small_file::sync;
use thalweg_engine_journal::disk::purge;
use thalweg_engine_log::log::{
    Log, Traffic, close_permanently, flush_for_shutdown, leave_tombstone, remove_log,
};
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::canary::Canary;

/// Tracks the removed logs that may still have traces on disk.
#[derive(Default)]
pub(super) struct Removals {
    /// The logs that are closed, but whose directories could not be renamed.
    failed: HashMap<PartitionId, Rc<Log>>,
    /// The partitions that existed at startup. The base checkpoints list them until the next startup.
    pub at_start: HashSet<PartitionId>,
    /// Per log directory: the removed logs that may still be in its journals or running checkpoint, each with
    /// the first commit sequences after its removal.
    recent: HashMap<PathBuf, HashMap<PartitionId, [u64; 2]>>,
    /// How often each removed log has moved, unless never. An amendment of its last stay would outrank a successor with fewer moves.
    moves: HashMap<PartitionId, u32>,
    /// Logs that are being created again, and their log directories.
    declared: HashMap<PartitionId, (PathBuf, PartitionCheckpoint)>,
    /// See [`Storage::take_removed_traffic`].
    traffic: Traffic,
}

impl Removals {
    /// Records a durable checkpoint of `volume`, from which recovery replays the journals at the sequences `needed`.
    pub fn checkpointed(&mut self, volume: &Volume, needed: [u64; 2]) {
        if let Some(recent) = self.recent.get_mut(volume.dir()) {
            recent.retain(|_, next| needed[0] < next[0] || needed[1] < next[1]);
        }
    }

    /// The entries for logs that are declared empty, which a checkpoint of `volume` has in addition to its open logs.
    pub fn declared_on(&self, volume: &Volume) -> Vec<PartitionCheckpoint> {
        let here = self.declared.values().filter(|(dir, _)| dir == volume.dir());
        let mut here: Vec<_> = here.map(|(_, empty)| empty.clone()).collect();
        here.sort_by_key(|empty| empty.id);
        here
    }

    /// Ends the declaration once the new log is open, because checkpoints then record its real state.
    pub fn created(&mut self, log: &Log) {
        if let Some((_, empty)) = self.declared.remove(&log.id()) {
            log.succeed(empty.truncated_below, empty.moves);
        }
    }
}

impl Storage {
    /// Durably removes a partition. Its files are deleted in the background.
    ///
    /// # Errors
    /// If its directory cannot be renamed. The log is closed in any case, and the next call retries.
    pub fn remove(&self, id: PartitionId) -> Boxed<'_, Result<(), StorageError>> {
        Box::pin(async move {
            // Block checkpoints, because one without the log would release its commits. Until the rename is
            // durable, a power loss may bring the directory back, and it would then lack those records.
            let _departure = loop {
                let Some(log) = self.log(id) else { break None };
                let volume = log.volume();
                let departure = volume.checkpoints.exclude_for(id).await;
                if Rc::ptr_eq(&volume, &log.volume()) {
                    break Some(departure);
                }
            };
            let begun = self.begun.borrow_mut().remove(&id);
            self.removals.borrow_mut().declared.remove(&id);
            let log = self.log(id).or_else(|| self.removals.borrow().failed.get(&id).cloned());
            let removed = match (log, begun) {
                (Some(log), _) => self.remove_open(&log).await,
                (None, Some((_, directory))) if self.io.list_dir(&directory).await.is_ok() => {
                    purge(&self.io, &directory).await;
                    Ok(())
                }
                _ => Ok(()),
            };
            removed?;
            Ok(self.remove_sidecars(id).await?)
        })
    }

    /// The caller excludes checkpoints.
    pub(super) async fn remove_open(&self, log: &Rc<Log>) -> Result<(), StorageError> {
        self.take_log(log.id());
        let removed = remove_log(log).await;
        let failed = &mut self.removals.borrow_mut().failed;
        drop(if removed.is_ok() {
            failed.remove(&log.id())
        } else {
            failed.insert(log.id(), Rc::clone(log))
        });
        Ok(removed?)
    }

    fn take_log(&self, id: PartitionId) -> Option<Rc<Log>> {
        let log = self.logs.borrow_mut().remove(id)?;
        self.removals.borrow_mut().traffic += log.take_traffic();
        self.removals.borrow_mut().moves.extend(Some((id, log.moves())).filter(|(_, moves)| *moves > 0));
        let (volume, recent) = (log.volume(), &mut self.removals.borrow_mut().recent);
        recent.entry(volume.dir().to_path_buf()).or_default().insert(id, volume.next_sequences());
        Some(log)
    }

    /// The traffic that [`Log::take_traffic`] had not returned yet when logs were removed, since the last call.
    pub fn take_removed_traffic(&self) -> Traffic {
        std::mem::take(&mut self.removals.borrow_mut().traffic)
    }

    /// Closes a log that is neither appended to nor being moved, and renames its directory to
    /// `TOPIC-N.ID-stray` with all its records.
    /// Returns that path, or None if there is no such log.
    ///
    /// # Errors
    /// When its segments cannot be completed or its directory cannot be renamed. The log stays open then.
    pub fn mark_stray(&self, id: PartitionId) -> Boxed<'_, Result<Option<PathBuf>, StorageError>> {
        Box::pin(async move {
            let Some(log) = self.log(id) else { return Ok(None) };
            let volume = log.volume();
            if let Some(failure) = volume.failure().or_else(|| log.state().unflushed_cause()) {
                return Err(failure.into());
            }
            if log.corruption().is_none() {
                flush_for_shutdown(&log).await?;
            }
            let stray = volume.directory_of(log.name(), DirectoryStage::Stray(volume.new_directory_id()));
            self.rename_away(&log, &stray).await?;
            Ok(Some(stray))
        })
    }

    /// Durably gives the log's directory a name that no broker opens, and closes the log.
    pub(super) async fn rename_away(&self, log: &Rc<Log>, path: &Path) -> Result<(), StorageError> {
        let (volume, directory) = (log.volume(), log.directory());
        let _departure = volume.checkpoints.exclude_for(log.id()).await;
        leave_tombstone(log).await?;
        self.io.rename(&directory, path).await.context("rename", &directory)?;
        self.take_log(log.id());
        close_permanently(log).await;
        Ok(sync(&self.io, volume.dir()).await.inspect_err(|failure| volume.fence(failure.clone()))?)
    }

    /// Partitions that are closed, and whose [removal](Self::remove) has failed.
    pub fn failed_removals(&self) -> Vec<(TopicPartition, PartitionId)> {
        self.removals.borrow().failed.values().map(|log| (log.name().clone(), log.id())).collect()
    }

    /// Returns once recovery can no longer apply an earlier log's entries with this id to a new log on `volume`.
    pub(super) async fn forget_removed(
        &self,
        volume: &Volume,
        name: &TopicPartition,
        id: PartitionId,
    ) -> Result<(), StorageError> {
        let truncated_below = volume.next_sequences();
        {
            let removals = &mut *self.removals.borrow_mut();
            // The earlier log may also have moved away from here before it was removed.
            let is_recent = removals.recent.get(volume.dir()).is_some_and(|recent| recent.contains_key(&id))
                || volume.has_traces_of(id) && !Canary::MovedLogForgotten.is_active();
            let moves = removals.moves.get(&id).filter(|_| !Canary::MovesRestarted.is_active());
            if !is_recent && !removals.at_start.contains(&id) && !removals.declared.contains_key(&id) {
                return Ok(());
            }
            let empty = PartitionCheckpoint {
                high_watermark: self.in_cluster.then_some(0),
                truncated_below,
                moves: moves.copied().unwrap_or(0),
                ..PartitionCheckpoint::empty(id, name.clone())
            };
            removals.declared.insert(id, (volume.dir().to_path_buf(), empty));
        }
        // Wait for the commits that are already queued. They still accept batches, and recovery would ignore
        // the new log's batches in them.
        loop {
            volume.try_state_stored().await?;
            if volume
                .journals()
                .all(|journal| journal.committed_sequence() + 1 >= truncated_below[journal.lane().index()])
            {
                return Ok(());
            }
        }
    }

    /// Tries a failed removal again.
    pub(super) async fn finish_removal(&self, id: PartitionId) -> Result<(), StorageError> {
        let has_failed = self.removals.borrow().failed.contains_key(&id);
        if has_failed { self.remove(id).await } else { Ok(()) }
    }
}
