//! Removing a partition, and what has to happen before one with the same id is created again, as when a replica is reassigned
//! away and back.
//!
//! Checkpoints and journals know a partition by its id, so a start would take what they have of the removed log for the new one's.
//! A checkpoint therefore declares the log empty before its new directory is created.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::rc::Rc;

use super::Storage;
use crate::checkpoint::PartitionCheckpoint;
use crate::error::{IoFailure, StorageError};
use crate::format::names::DirectoryStage;
use crate::id::{PartitionId, TopicPartition};
use crate::log::{Log, Traffic, purge};
use crate::volume::Volume;

/// What may be on disk of removed logs.
#[derive(Default)]
pub(super) struct Removals {
    /// Closed, but their directories could not be renamed.
    failed: HashMap<PartitionId, Rc<Log>>,
    /// The base checkpoints have these until the next start.
    pub at_start: HashSet<PartitionId>,
    /// By log directory: removed logs that its journals or running checkpoint may have, each with the first sequences that do not.
    recent: HashMap<PathBuf, HashMap<PartitionId, [u64; 2]>>,
    /// Logs that are being created again, and their log directories.
    declared: HashMap<PartitionId, (PathBuf, PartitionCheckpoint)>,
    /// See [`Storage::take_removed_traffic`].
    traffic: Traffic,
}

impl Removals {
    /// A checkpoint of `volume` is durable, by which a start reads its journals from the sequences `needed` on.
    pub fn checkpointed(&mut self, volume: &Volume, needed: [u64; 2]) {
        if let Some(recent) = self.recent.get_mut(volume.dir()) {
            recent.retain(|_, next| needed[0] < next[0] || needed[1] < next[1]);
        }
    }

    /// What a checkpoint of `volume` has beside its open logs.
    pub fn declared_on(&self, volume: &Volume) -> Vec<PartitionCheckpoint> {
        let here = self.declared.values().filter(|(dir, _)| dir == volume.dir());
        let mut here: Vec<_> = here.map(|(_, empty)| empty.clone()).collect();
        here.sort_by_key(|empty| empty.id);
        here
    }

    /// The log is open, and checkpoints have it as it is.
    pub fn created(&mut self, log: &Log) {
        if let Some((_, empty)) = self.declared.remove(&log.id()) {
            log.ignore_commits_below(empty.cut_below);
        }
    }
}

impl Storage {
    /// Removes a partition; when it returns no start finds it again. Its files go in the background.
    ///
    /// # Errors
    /// When its directory cannot be renamed. The log is closed all the same, and the next call tries again.
    pub async fn remove(&self, id: PartitionId) -> Result<(), StorageError> {
        // A checkpoint without the log gives up its commits. Until the directory's new name is durable, a power loss may
        // bring the old one back, which would lack them.
        let _departure = loop {
            let Some(log) = self.log(id) else { break None };
            let volume = log.volume();
            let departure = volume.checkpointing.acquire(1).await;
            if Rc::ptr_eq(&volume, &log.volume()) {
                break Some(departure);
            }
        };
        let begun = self.begun.borrow_mut().remove(&id);
        let open = self.take_log(id);
        self.removals.borrow_mut().declared.remove(&id);
        let log = open.or_else(|| self.removals.borrow().failed.get(&id).cloned());
        let removed = match (log, begun) {
            (Some(log), _) => {
                let removed = log.remove().await;
                let failed = &mut self.removals.borrow_mut().failed;
                drop(if removed.is_ok() { failed.remove(&id) } else { failed.insert(id, log) });
                removed
            }
            (None, Some((_, directory))) if self.io.list_dir(&directory).await.is_ok() => {
                purge(&self.io, &directory).await;
                Ok(())
            }
            _ => Ok(()),
        };
        removed?;
        Ok(self.remove_sidecars(id).await?)
    }

    fn take_log(&self, id: PartitionId) -> Option<Rc<Log>> {
        let log = self.logs.borrow_mut().remove(&id)?;
        self.removals.borrow_mut().traffic += log.take_traffic();
        let (volume, recent) = (log.volume(), &mut self.removals.borrow_mut().recent);
        recent.entry(volume.dir().to_path_buf()).or_default().insert(id, volume.next_sequences());
        Some(log)
    }

    /// The traffic that [`Log::take_traffic`] had not returned yet when logs were removed, since the last call.
    pub fn take_removed_traffic(&self) -> Traffic {
        std::mem::take(&mut self.removals.borrow_mut().traffic)
    }

    /// Closes a log that nobody appends to or moves, and renames its directory to `TOPIC-N.ID-stray`, where it keeps all its records.
    /// Returns that path, or None if there is no such log.
    ///
    /// # Errors
    /// When its segments cannot be completed or its directory cannot be renamed. The log stays open then.
    pub async fn mark_stray(&self, id: PartitionId) -> Result<Option<PathBuf>, StorageError> {
        let Some(log) = self.log(id) else { return Ok(None) };
        let (volume, directory) = (log.volume(), log.directory());
        if let Some(failure) = volume.failure().or_else(|| log.left_out()) {
            return Err(failure.into());
        }
        if log.corruption().is_none() {
            log.finish().await?;
        }
        let _departure = volume.checkpointing.acquire(1).await;
        log.leave_tombstone().await?;
        let stray = log.directory_in(&volume, DirectoryStage::Stray(log.new_id()));
        let renamed = self.io.rename(&directory, &stray).await;
        renamed.map_err(|error| IoFailure::new("rename", &directory, error))?;
        self.take_log(id);
        log.close_for_good().await;
        self.sync_names(volume.dir()).await.inspect_err(|failure| volume.fence(failure.clone()))?;
        Ok(Some(stray))
    }

    /// Partitions that are closed, and whose [removal](Self::remove) has failed.
    pub fn unremoved(&self) -> Vec<(TopicPartition, PartitionId)> {
        self.removals.borrow().failed.values().map(|log| (log.name().clone(), log.id())).collect()
    }

    /// Returns when no start would give a new log on `volume` anything of an earlier one with this id.
    pub(super) async fn forget_removed(
        &self,
        volume: &Volume,
        name: &TopicPartition,
        id: PartitionId,
    ) -> Result<(), StorageError> {
        let cut_below = volume.next_sequences();
        {
            let removals = &mut *self.removals.borrow_mut();
            let is_recent = removals.recent.get(volume.dir()).is_some_and(|recent| recent.contains_key(&id));
            if !is_recent && !removals.at_start.contains(&id) && !removals.declared.contains_key(&id) {
                return Ok(());
            }
            let told = self.in_cluster.then_some(0);
            let empty =
                PartitionCheckpoint { told, cut_below, ..PartitionCheckpoint::empty(id, name.clone()) };
            removals.declared.insert(id, (volume.dir().to_path_buf(), empty));
        }
        // A commit that was queued by then still takes batches, and must not take the new log's.
        loop {
            volume.try_checkpointed().await?;
            if volume
                .journals()
                .all(|journal| journal.committed_sequence() + 1 >= cut_below[journal.lane().index()])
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
