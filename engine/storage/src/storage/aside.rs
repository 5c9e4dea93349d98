//! The former log of a replica that copies its partition again. It is kept until the new log is complete.
//!
//! Its directory is named as a stray whose id is the topic's. So no broker opens it, Kafka included, and a start finds it by that name.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_io::error::{IoFailure, StorageError};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::small_file::{rename, sync};
use thalweg_engine_journal::disk::purge_slowly;
use thalweg_engine_log::log::flush_for_shutdown;
use thalweg_engine_log::volume::Volume;

use super::Storage;

/// Where a former log is.
#[derive(Clone)]
pub(super) struct Aside {
    volume: Rc<Volume>,
    name: TopicPartition,
}

impl Aside {
    /// The former log that an entry of the volume's directory may be. Any other stray has an id that no topic has.
    pub fn parse(volume: &Rc<Volume>, entry: &str) -> Option<(PartitionId, Aside)> {
        let PartitionDirectory { topic, partition, stage } = PartitionDirectory::parse(entry)?;
        let DirectoryStage::Stray(id) = stage else { return None };
        let aside = Aside { volume: Rc::clone(volume), name: TopicPartition { topic, partition } };
        Some((PartitionId { topic: id, index: partition }, aside))
    }

    fn path(&self, id: PartitionId) -> PathBuf {
        self.volume.directory_of(&self.name, DirectoryStage::Stray(id.topic))
    }
}

impl Storage {
    /// The directory of the partition's former log, if one is set aside.
    pub fn aside(&self, id: PartitionId) -> Option<PathBuf> {
        self.asides.borrow().get(&id).map(|aside| aside.path(id))
    }

    /// The partitions that have a log, and a former one.
    pub fn partitions_with_aside(&self) -> Vec<PartitionId> {
        let mut ids =
            Vec::from_iter(self.asides.borrow().keys().copied().filter(|id| self.log(*id).is_some()));
        ids.sort_unstable();
        ids
    }

    /// Closes a log that is neither appended to nor being moved, and renames its directory, so that an empty one can be created. If a
    /// former log is set aside already, this one is only an unfinished copy, and is deleted.
    ///
    /// # Errors
    /// If the directory cannot be renamed.
    pub async fn set_aside(&self, id: PartitionId) -> Result<(), StorageError> {
        let Some(log) = self.log(id) else { return Ok(()) };
        let aside = Aside { volume: log.volume(), name: log.name().clone() };
        if self.aside(id).is_some() {
            let _departure = aside.volume.checkpoints.exclude_for(id).await;
            return self.remove_open(&log).await;
        }
        if log.corruption().is_none() {
            // The damage may be in the way. The leader has the records that stay unwritten then.
            let _as_far_as_possible = flush_for_shutdown(&log).await;
        }
        let renamed = self.rename_away(&log, &aside.path(id)).await;
        if self.log(id).is_none() {
            self.asides.borrow_mut().insert(id, aside);
        }
        renamed
    }

    /// Deletes the partition's former log, in the background.
    ///
    /// # Errors
    /// If its directory cannot be renamed.
    pub async fn delete_aside(&self, id: PartitionId) -> Result<(), IoFailure> {
        if let Some((volume, path)) = self.rename_aside(id, DirectoryStage::Delete).await? {
            let background = volume.discarder.clone();
            self.io
                .spawn("partition removal", async move { purge_slowly(&background, &path).await })
                .detach();
        }
        Ok(())
    }

    /// Makes the partition's former log an ordinary stray, which no broker deletes. Returns its new path.
    ///
    /// # Errors
    /// If its directory cannot be renamed.
    pub async fn keep_aside(&self, id: PartitionId) -> Result<Option<PathBuf>, IoFailure> {
        Ok(self.rename_aside(id, DirectoryStage::Stray).await?.map(|(_, path)| path))
    }

    async fn rename_aside(
        &self,
        id: PartitionId,
        stage: fn(uuid::Uuid) -> DirectoryStage,
    ) -> Result<Option<(Rc<Volume>, PathBuf)>, IoFailure> {
        let Some(aside) = self.asides.borrow().get(&id).cloned() else { return Ok(None) };
        let path = aside.volume.directory_of(&aside.name, stage(aside.volume.new_directory_id()));
        let is_there = match rename(&self.io, &aside.path(id), &path).await {
            // An operator has removed it.
            Err(failure) if failure.source.kind() == ErrorKind::NotFound => false,
            renamed => renamed.map(|()| true)?,
        };
        sync(&self.io, aside.volume.dir()).await?;
        self.asides.borrow_mut().remove(&id);
        Ok(is_there.then_some((aside.volume, path)))
    }
}
