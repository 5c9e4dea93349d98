//! Deletes a log: its directory is durably renamed, and then its files are deleted in the background.
//!
//! If the directory is a symbolic link, the link and the partition's files in its target are deleted. As in
//! Kafka, the target directory stays, with any other files in it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::retention::unlink_all;
use super::{Log, Status};
use crate::error::IoFailure;
use crate::format::names::DirectoryStage;
use crate::format::{epoch_checkpoint, partition_metadata};
use crate::reactor::Io;
use crate::volume::{Discarder, Volume};

impl Log {
    /// The helper that deletes files in this log's directory.
    pub(super) fn discarder(&self) -> Discarder {
        self.volume().discarder.clone()
    }

    /// Removes the partition durably. Its readers and writers get `Removed`.
    ///
    /// # Errors
    /// If the directory cannot be renamed. The log is closed in any case.
    pub(crate) async fn remove(self: &Rc<Self>) -> Result<(), IoFailure> {
        self.close_permanently().await;
        self.leave_tombstone().await?;
        let volume = self.volume();
        let away = self.rename_away(&volume).await?;
        let io = self.io.clone();
        let parent = volume.dir();
        io.sync_dir(parent).await.map_err(|error| IoFailure::new("sync", parent, error))?;
        let background = volume.discarder.clone();
        let spill_files = self.take_spill_files();
        let removal = async move {
            unlink_all(&background, spill_files).await;
            purge_slowly(&background, &away).await;
        };
        io.spawn("partition removal", removal).detach();
        Ok(())
    }

    /// Marks the log as removed, waits until nothing writes to its files, and frees its memory.
    pub(crate) async fn close_permanently(&self) {
        self.state.borrow_mut().status = Status::Removed;
        self.announce_progress(&self.state.borrow());
        let _lock = self.flushing.acquire(1).await;
        let _index = self.indexing.acquire(1).await;
        let unwritten = {
            let mut state = self.state.borrow_mut();
            let unwritten = state.tail.unwritten_bytes();
            while self.drop_front(&mut state) {}
            state.evicted.clear();
            state.producer_charge = None;
            unwritten
        };
        let (volume, directory) = (self.volume(), self.directory());
        self.disk_space().discarded(unwritten);
        // Deleting the files frees space. The next write shows whether the disk is still full.
        self.disk_space().set_full(false);
        volume.forget_files(&directory);
        // Request a checkpoint: if this log could not be flushed, it may have been all that kept the journal full.
        volume.checkpoint_stale.set(true);
        // A large one waits for its interval, because many partitions may be removed in a row.
        if !volume.checkpoint_pace.is_large() {
            volume.checkpoint_wanted.notify_one();
        }
        self.cold.forget(self.content.get(), None);
    }

    /// Renames the directory to a `-delete` name, and returns the new path.
    async fn rename_away(&self, volume: &Volume) -> Result<PathBuf, IoFailure> {
        let directory = self.directory();
        let mut away = self.directory_in(volume, DirectoryStage::Delete(self.id.topic));
        let mut renamed = self.io.rename(&directory, &away).await;
        let is_taken = |kind| matches!(kind, ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists);
        if renamed.as_ref().is_err_and(|error| is_taken(error.kind())) {
            // An earlier replica of this partition is still being deleted.
            away = self.directory_in(volume, DirectoryStage::Delete(self.new_id()));
            renamed = self.io.rename(&directory, &away).await;
        }
        match renamed {
            // NotFound is no error: an earlier attempt has renamed the directory, or it was deleted externally.
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(IoFailure::new("rename", &directory, error))
            }
            _ => Ok(away),
        }
    }
}

/// As [`purge`], but throttled, so that it does not delay commits on the same device.
pub(crate) async fn purge_slowly(discarder: &Discarder, directory: &Path) {
    purge_with(discarder.io(), directory, async |path| discarder.discard_file(path).await).await;
}

/// Deletes a removed partition's files and its directory.
pub(crate) async fn purge(io: &Io, directory: &Path) {
    purge_with(io, directory, async |path| io.unlink(path).await).await;
}

async fn purge_with(io: &Io, directory: &Path, delete: impl AsyncFn(&Path) -> std::io::Result<()>) {
    let entries = match io.list_dir(directory).await {
        Ok(entries) => entries,
        Err(error) => {
            tracing::warn!("Failed to list {}: {error}", directory.display());
            return;
        }
    };
    let is_link = io.driver().path_status(directory).is_ok_and(|status| status.link_target.is_some());
    for entry in entries.iter().filter(|entry| !is_link || is_partition_file(&entry.name)) {
        let path = directory.join(&entry.name);
        if let Err(error) = delete(&path).await {
            tracing::warn!("Failed to delete {}: {error}", path.display());
        }
    }
    let removed = if is_link { io.unlink(directory).await } else { io.remove_dir(directory).await };
    if let Err(error) = removed {
        tracing::warn!("Failed to delete {}: {error}", directory.display());
    }
}

/// Whether a broker writes files with this name, also in their temporary forms.
fn is_partition_file(name: &str) -> bool {
    let is_of_segment =
        name.split_once('.').is_some_and(|(base, _)| base.len() == 20 && base.parse::<u64>().is_ok());
    let others = [partition_metadata::FILE_NAME, epoch_checkpoint::FILE_NAME, "thalweg."];
    is_of_segment || others.iter().any(|prefix| name.starts_with(prefix))
}
