//! Deletes a log: its directory is durably renamed, and then its files are deleted in the background.
//!
//! If the directory is a symbolic link, the link and the partition's files in its target are deleted. As in
//! Kafka, the target directory stays, with any other files in it.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::rc::Rc;

use thalweg_engine_format::format::names::DirectoryStage;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::small_file::{rename, sync};
use thalweg_engine_journal::disk::purge_slowly;

use super::deletion::unlink_all;
use crate::log::Log;
use crate::log::status::Status;
use crate::volume::Volume;

impl Log {
    /// Removes the partition durably. Its readers and writers get `Removed`.
    ///
    /// # Errors
    /// If the directory cannot be renamed. The log is closed in any case.
    pub async fn remove(self: &Rc<Self>) -> Result<(), IoFailure> {
        self.close_permanently().await;
        self.leave_tombstone().await?;
        let volume = self.volume();
        let away = rename_away(self, &volume).await?;
        let io = self.io.clone();
        sync(&io, volume.dir()).await?;
        let background = volume.discarder.clone();
        let spill_files = self.state.borrow_mut().journal.take_spill_files();
        let removal = async move {
            unlink_all(&background, spill_files).await;
            purge_slowly(&background, &away).await;
        };
        io.spawn("partition removal", removal).detach();
        Ok(())
    }

    /// Marks the log as removed, waits until nothing writes to its files, and frees its memory.
    pub async fn close_permanently(&self) {
        self.state.borrow_mut().status = Status::Removed;
        self.announce_progress(&self.state.borrow());
        let _lock = self.flusher.lock().await;
        let _index = self.indexer.lock().await;
        let unwritten = {
            let mut state = self.state.borrow_mut();
            let unwritten = state.tail.unwritten_bytes();
            while self.drop_front(&mut state) {}
            state.journal.forget_evicted(Offset::MAX);
            state.producers.release_charge();
            unwritten
        };
        let (volume, directory) = (self.volume(), self.directory());
        self.files.disk_space().discarded(unwritten);
        // Deleting the files frees space. The next write shows whether the disk is still full.
        self.files.disk_space().set_full(false);
        volume.forget_files(&directory);
        // Request a checkpoint: if this log could not be flushed, it may have been all that kept the journal full.
        volume.checkpoints.stale.set(true);
        // Otherwise it waits for its interval, because many partitions may be removed in a row.
        if (self.flusher.is_failing() || volume.is_journal_nearly_full())
            && !volume.checkpoints.pace.is_large()
        {
            volume.checkpoints.wanted.notify_one();
        }
        self.cold.forget(self.files.content(), None);
    }
}

/// Renames the directory to a `-delete` name, and returns the new path.
async fn rename_away(log: &Log, volume: &Volume) -> Result<PathBuf, IoFailure> {
    let directory = log.directory();
    let mut away = log.directory_in(volume, DirectoryStage::Delete(log.id.topic));
    let mut renamed = rename(&log.io, &directory, &away).await;
    let is_taken = |kind| matches!(kind, ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists);
    if renamed.as_ref().is_err_and(|failure| is_taken(failure.source.kind())) {
        // An earlier replica of this partition is still being deleted.
        away = log.directory_in(volume, DirectoryStage::Delete(log.new_id()));
        renamed = rename(&log.io, &directory, &away).await;
    }
    match renamed {
        // NotFound is no error: an earlier attempt has renamed the directory, or it was deleted externally.
        Err(failure) if failure.source.kind() != ErrorKind::NotFound => Err(failure),
        _ => Ok(away),
    }
}
