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
use crate::log::commit::tombstone::leave_tombstone;
use crate::volume::Volume;

/// Removes the partition durably. Its readers and writers get `Removed`.
///
/// # Errors
/// If the directory cannot be renamed. The log is closed in any case.
pub async fn remove_log(log: &Rc<Log>) -> Result<(), IoFailure> {
    close_permanently(log).await;
    leave_tombstone(log).await?;
    let volume = log.volume();
    let away = rename_away(log, &volume).await?;
    let io = log.io.clone();
    sync(&io, volume.dir()).await?;
    let background = volume.discarder.clone();
    let spill_files = log.state.borrow_mut().end_spill(Offset::MAX).unwrap_or_default();
    let removal = async move {
        unlink_all(&background, spill_files).await;
        purge_slowly(&background, &away).await;
    };
    io.spawn("partition removal", removal).detach();
    Ok(())
}

/// Marks the log as removed, waits until nothing writes to its files, and frees its memory.
pub async fn close_permanently(log: &Log) {
    log.state.borrow_mut().note_removed();
    log.announce_progress(&log.state.borrow());
    let lock = log.flusher.lock().await;
    let _index = log.indexer.lock().await;
    let unwritten = log.state.borrow_mut().discard(&lock, log);
    let (volume, directory) = (log.volume(), log.directory());
    log.files.disk_space().discarded(unwritten);
    // Deleting the files frees space. The next write shows whether the disk is still full.
    log.files.disk_space().set_full(false);
    volume.forget_files(&directory);
    // Request a checkpoint: if this log could not be flushed, it may have been all that kept the journal full.
    volume.checkpoints.stale.set(true);
    // Otherwise it waits for its interval, because many partitions may be removed in a row.
    if (log.flusher.is_failing() || volume.is_journal_nearly_full()) && !volume.checkpoints.pace.is_large() {
        volume.checkpoints.wanted.notify_one();
    }
    log.cold.forget(log.files.content(), None);
}

/// Renames the directory to a `-delete` name, and returns the new path.
async fn rename_away(log: &Log, volume: &Volume) -> Result<PathBuf, IoFailure> {
    let directory = log.directory();
    let mut away = volume.directory_of(log.name(), DirectoryStage::Delete(log.id.topic));
    let mut renamed = rename(&log.io, &directory, &away).await;
    let is_taken = |kind| matches!(kind, ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists);
    if renamed.as_ref().is_err_and(|failure| is_taken(failure.source.kind())) {
        // An earlier replica of this partition is still being deleted.
        away = volume.directory_of(log.name(), DirectoryStage::Delete(volume.new_directory_id()));
        renamed = rename(&log.io, &directory, &away).await;
    }
    match renamed {
        // NotFound is no error: an earlier attempt has renamed the directory, or it was deleted externally.
        Err(failure) if failure.source.kind() != ErrorKind::NotFound => Err(failure),
        _ => Ok(away),
    }
}
