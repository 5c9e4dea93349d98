//! The end of a log: its directory is renamed away durably, then its files go in the background.

use std::path::Path;
use std::rc::Rc;

use super::retention::unlink_all;
use super::{Log, Status};
use crate::error::IoFailure;
use crate::format::names::DirectoryStage;
use crate::reactor::Io;
use crate::volume::shorten_file;

impl Log {
    /// Removes the partition. When it returns, no start will find it again. Its readers
    /// and writers get `Removed`.
    ///
    /// # Errors
    /// When the directory cannot be renamed; the log is closed all the same.
    pub(crate) async fn remove(self: &Rc<Self>) -> Result<(), IoFailure> {
        self.state.borrow_mut().status = Status::Removed;
        self.progress.notify_all();
        let _one = self.flushing.acquire(1).await;
        let _index = self.indexing.acquire(1).await;
        let unwritten = {
            let mut state = self.state.borrow_mut();
            let unwritten = state.tail.unwritten_bytes();
            while self.drop_front(&mut state) {}
            state.retired.clear();
            unwritten
        };
        let (volume, directory) = (self.volume(), self.directory());
        volume.room.written(unwritten);
        // Its files go: whether there is room now shows with the next write.
        volume.room.set_full(false);
        volume.forget_files(&directory);
        // A log that could not be written may have been all that kept the journal full.
        volume.checkpoint_stale.set(true);
        volume.checkpoint_wanted.notify_one();
        self.cold.forget(self.content.get(), None);
        let away = self.directory_in(&volume, DirectoryStage::Delete(self.id.topic));
        let io = self.io.clone();
        match io.rename(&directory, &away).await {
            // An earlier attempt has come this far, or somebody has removed it.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => (),
            renamed => renamed.map_err(|error| IoFailure::new("rename", &directory, error))?,
        }
        let parent = volume.dir();
        io.sync_dir(parent).await.map_err(|error| IoFailure::new("sync", parent, error))?;
        let background = io.clone();
        let rests = self.take_spill_files();
        let removal = async move {
            unlink_all(&background, rests).await;
            purge_slowly(&background, &away).await;
        };
        io.spawn("partition removal", removal).detach();
        Ok(())
    }
}

/// As [`purge`], beside clients whose commits share the device.
pub(crate) async fn purge_slowly(io: &Io, directory: &Path) {
    for entry in io.list_dir(directory).await.unwrap_or_default() {
        shorten_file(io, &directory.join(&entry.name)).await;
    }
    purge(io, directory).await;
}

/// Deletes a removed partition's files and its directory.
pub(crate) async fn purge(io: &Io, directory: &Path) {
    let entries = match io.list_dir(directory).await {
        Ok(entries) => entries,
        Err(error) => {
            tracing::warn!("Failed to list {}: {error}", directory.display());
            return;
        }
    };
    for entry in entries {
        let path = directory.join(&entry.name);
        if let Err(error) = io.unlink(&path).await {
            tracing::warn!("Failed to delete {}: {error}", path.display());
        }
    }
    if let Err(error) = io.remove_dir(directory).await {
        tracing::warn!("Failed to delete {}: {error}", directory.display());
    }
}
