//! Handles the [sidecar files](thalweg_engine_journal::journal::sidecar) of a shard's partitions at run time.

use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_format::format::topic_id;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure, StorageError};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::small_file::{sync, unlink};
use thalweg_engine_journal::journal::held::free_name;
use thalweg_engine_journal::journal::sidecar::HeldId;
use thalweg_engine_journal::journal::standing::Standing;
use thalweg_engine_log::volume::Volume;

use super::Storage;
use super::aside::Aside;
use crate::canary::Canary;

/// The held files of one shard's partitions, each with its log directory.
pub(super) type HeldFiles = HashMap<PartitionId, Vec<(PathBuf, HeldId)>>;

impl Storage {
    /// Loads the list of this shard's sidecar files in a log directory.
    ///
    /// # Errors
    /// If the directory cannot be listed: a held file in it would go unnoticed.
    pub(super) async fn find_sidecars(&self, volume: &Rc<Volume>) -> Result<(), IoFailure> {
        let dir = volume.dir();
        let entries = self.io.list_dir(dir).await.context("list", dir)?;
        let is_own = |id: PartitionId| id.owning_shard(self.shards) == self.shard;
        for entry in entries {
            if let Some(held) = HeldId::parse(&entry.name).filter(|held| is_own(held.partition)) {
                self.held.borrow_mut().entry(held.partition).or_default().push((dir.into(), held));
            } else if let Some((id, standing)) = Standing::parse(&entry.name).filter(|(id, _)| is_own(*id)) {
                self.standings.load(id, standing, dir.join(&entry.name));
            } else if let Some((id, aside)) = Aside::parse(volume, &entry.name).filter(|(id, _)| is_own(*id))
            {
                self.asides.borrow_mut().insert(id, aside);
            }
        }
        Ok(())
    }

    /// Lets [`create`](Self::create) make an empty log although the journal had records of the missing one.
    /// This is for a replica that fetches them from another broker. The held files are renamed and kept.
    ///
    /// # Errors
    /// If a file cannot be renamed.
    pub async fn set_held_records_aside(&self, id: PartitionId) -> Result<(), StorageError> {
        while let Some((dir, held)) = self.pending_held(id).filter(|_| self.log(id).is_none()) {
            let path = dir.join(held.file_name());
            free_name(&self.io, &dir, held.aside()).await?;
            self.io.rename(&path, dir.join(held.aside().file_name())).await.context("rename", &path)?;
            for (of, file) in self.held.borrow_mut().get_mut(&id).into_iter().flatten() {
                file.is_aside |= *of == dir && *file == held;
            }
            sync(&self.io, &dir).await?;
        }
        Ok(())
    }

    fn pending_held(&self, id: PartitionId) -> Option<(PathBuf, HeldId)> {
        self.held.borrow().get(&id)?.iter().find(|(_, held)| !held.is_aside).cloned()
    }

    /// Fails if the partition has a held file, because a new log would hide those records and reuse their offsets.
    pub(super) fn check_nothing_is_held(
        &self,
        name: &TopicPartition,
        id: PartitionId,
    ) -> Result<(), Corruption> {
        let pending = self.pending_held(id).filter(|_| !Canary::HeldRecordsHidden.is_active());
        let Some((dir, held)) = pending else { return Ok(()) };
        let what = format!(
            "this file has acknowledged records of {name} (topic id {}), whose directory is missing. Stop the broker, and put the \
             directory back. If it is lost, run: thalweg recover {}",
            topic_id::format(id.topic),
            dir.display()
        );
        Err(Corruption::of_file(dir.join(held.file_name()), what))
    }

    /// Deletes the sidecar files and the former log of a deleted partition.
    pub(super) async fn remove_sidecars(&self, id: PartitionId) -> Result<(), IoFailure> {
        self.raise_standing(id, |_| Standing::COMPLETE).await;
        self.delete_aside(id).await?;
        let files = self.held.borrow().get(&id).cloned();
        for (dir, held) in files.into_iter().flatten() {
            unlink(&self.io, &dir.join(held.file_name())).await?;
            sync(&self.io, &dir).await?;
        }
        self.held.borrow_mut().remove(&id);
        Ok(())
    }
}
