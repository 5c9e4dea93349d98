//! Handles the [sidecar files](thalweg_engine_journal::journal::sidecar) of a shard's partitions at run time.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::format::topic_id;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure, StorageError};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::small_file::{sync, unlink, write_synced};
use thalweg_engine_journal::journal::held::free_name;
use thalweg_engine_journal::journal::sidecar::{Corrupt, HeldId, Rewound, Trimmed};
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::canary::Canary;

/// The files that recovery has left for one shard's partitions, each with its log directory.
#[derive(Default)]
pub(super) struct Sidecars {
    held: HashMap<PartitionId, Vec<(PathBuf, HeldId)>>,
    rewound: HashMap<PartitionId, Vec<PathBuf>>,
    trimmed: HashMap<PartitionId, Vec<(PathBuf, Trimmed)>>,
    corrupt: HashMap<PartitionId, Vec<(PathBuf, Corrupt)>>,
}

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
                self.sidecars.borrow_mut().held.entry(held.partition).or_default().push((dir.into(), held));
            } else if let Some(Rewound(id)) = Rewound::parse(&entry.name).filter(|it| is_own(it.0)) {
                self.sidecars.borrow_mut().rewound.entry(id).or_default().push(dir.into());
                if !self.in_cluster {
                    self.accept_rewound(id).await;
                }
            } else if let Some(it) = Trimmed::parse(&entry.name).filter(|it| is_own(it.partition)) {
                self.sidecars.borrow_mut().trimmed.entry(it.partition).or_default().push((dir.into(), it));
            } else if let Some(it) = Corrupt::parse(&entry.name).filter(|it| is_own(it.partition)) {
                self.sidecars.borrow_mut().corrupt.entry(it.partition).or_default().push((dir.into(), it));
            }
        }
        Ok(())
    }

    /// Whether the log may start at `log_start` only because its first segments were removed from the disk. Other replicas
    /// may have the last copy of those records.
    pub fn is_trimmed(&self, id: PartitionId, log_start: i64) -> bool {
        let sidecars = self.sidecars.borrow();
        sidecars
            .trimmed
            .get(&id)
            .into_iter()
            .flatten()
            .any(|(_, trimmed)| Offset::new(log_start) <= trimmed.log_start)
    }

    /// Copies the marks of a trimmed log to the log directory `dir`. The caller syncs that.
    pub(super) async fn copy_trimmed(&self, id: PartitionId, dir: &Path) -> Result<(), IoFailure> {
        let marks = self.sidecars.borrow().trimmed.get(&id).cloned().unwrap_or_default();
        let Some(trimmed) = marks.iter().map(|(_, it)| *it).max_by_key(|it| it.log_start) else {
            return Ok(());
        };
        write_synced(&self.io, &dir.join(trimmed.file_name()), Bytes::new()).await?;
        self.sidecars.borrow_mut().trimmed.entry(id).or_default().push((dir.into(), trimmed));
        Ok(())
    }

    /// Whether the log lacks records that this broker has acknowledged, as after a restore of an older copy.
    /// Other replicas may have them, so being in the ISR does not qualify this one as leader.
    pub fn is_rewound(&self, id: PartitionId) -> bool {
        self.sidecars.borrow().rewound.contains_key(&id)
    }

    /// Durably sets [`is_rewound`](Self::is_rewound) for a log that the caller knows to be incomplete. It does nothing
    /// if there is no such log.
    ///
    /// # Errors
    /// If the file that records it cannot be written.
    pub async fn mark_rewound(&self, id: PartitionId) -> Result<(), IoFailure> {
        let Some(log) = self.log(id).filter(|_| !self.is_rewound(id)) else { return Ok(()) };
        let dir = log.volume().dir().to_path_buf();
        write_synced(&self.io, &dir.join(Rewound(id).file_name()), Bytes::new()).await?;
        sync(&self.io, &dir).await?;
        self.sidecars.borrow_mut().rewound.insert(id, vec![dir]);
        Ok(())
    }

    /// Clears [`is_rewound`](Self::is_rewound), once the replica has left the ISR or no other replica has more records.
    pub async fn accept_rewound(&self, id: PartitionId) {
        let dirs = self.sidecars.borrow_mut().rewound.remove(&id);
        for dir in dirs.into_iter().flatten() {
            // Ignore errors: if the file stays, the next startup only treats the log as rewound again.
            let _ = unlink(&self.io, &dir.join(Rewound(id).file_name())).await;
            let _ = sync(&self.io, &dir).await;
        }
    }

    /// The offsets at which reads have found the log corrupt, also before a restart.
    pub fn corrupt_offsets(&self, id: PartitionId) -> Vec<i64> {
        self.sidecars.borrow().corrupt.get(&id).into_iter().flatten().map(|(_, it)| it.offset.get()).collect()
    }

    /// Durably adds to the [`corrupt_offsets`](Self::corrupt_offsets). It does nothing if there is no such log.
    ///
    /// # Errors
    /// If the file that records it cannot be written.
    pub async fn mark_corrupt(&self, id: PartitionId, offset: i64) -> Result<(), IoFailure> {
        let Some(log) = self.log(id) else { return Ok(()) };
        let (dir, mark) =
            (log.volume().dir().to_path_buf(), Corrupt { partition: id, offset: Offset::new(offset) });
        write_synced(&self.io, &dir.join(mark.file_name()), Bytes::new()).await?;
        self.sidecars.borrow_mut().corrupt.entry(id).or_default().push((dir.clone(), mark));
        if log.is_removed() {
            self.clear_corrupt_offsets(id).await;
        }
        sync(&self.io, &dir).await
    }

    pub async fn clear_corrupt_offsets(&self, id: PartitionId) {
        let marks = self.sidecars.borrow_mut().corrupt.remove(&id);
        for (dir, mark) in marks.into_iter().flatten() {
            // Ignore errors: a file that stays costs the next start one read.
            let _ = unlink(&self.io, &dir.join(mark.file_name())).await;
        }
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
            for (of, file) in self.sidecars.borrow_mut().held.get_mut(&id).into_iter().flatten() {
                file.is_aside |= *of == dir && *file == held;
            }
            sync(&self.io, &dir).await?;
        }
        Ok(())
    }

    fn pending_held(&self, id: PartitionId) -> Option<(PathBuf, HeldId)> {
        self.sidecars.borrow().held.get(&id)?.iter().find(|(_, held)| !held.is_aside).cloned()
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

    /// Deletes the sidecar files of a deleted partition.
    pub(super) async fn remove_sidecars(&self, id: PartitionId) -> Result<(), IoFailure> {
        self.accept_rewound(id).await;
        self.clear_corrupt_offsets(id).await;
        let trimmed = self.sidecars.borrow_mut().trimmed.remove(&id);
        for (dir, trimmed) in trimmed.into_iter().flatten() {
            // Ignore errors: a file that stays can only keep records from being deleted.
            let _ = unlink(&self.io, &dir.join(trimmed.file_name())).await;
        }
        let files = self.sidecars.borrow().held.get(&id).cloned();
        for (dir, held) in files.into_iter().flatten() {
            unlink(&self.io, &dir.join(held.file_name())).await?;
            sync(&self.io, &dir).await?;
        }
        self.sidecars.borrow_mut().held.remove(&id);
        Ok(())
    }
}
