//! Copy-on-write for a segment that has another hard link or reader, as after `cp -al`. A private copy
//! replaces the segment before it is modified, so the other link keeps its content.
//!
//! The copy is synced, renamed into place and its directory synced, so a crash leaves the old file or the whole copy.

use std::io;
use std::path::Path;

use super::Volume;
use crate::bounds::{OWN_CLOSE_CHECKS, OWN_CLOSE_PAUSE};
use crate::canary::Canary;
use crate::error::IoFailure;
use crate::io::{FileUsers, OpenMode, UNSHARED_EXTENSION};
use crate::reactor::{File, Io};
use crate::relocation::copy_window;

impl Volume {
    /// Opens a segment in order to write from byte `kept` on.
    ///
    /// # Errors
    /// The error of the step that failed. The segment is unchanged.
    pub(crate) async fn open_unshared(&self, path: &Path, kept: u64) -> Result<File, IoFailure> {
        self.forget_files(path);
        let file = self.files.open(path).await?;
        let is_shared = settled_users(&self.io, &file).await.is_ok_and(FileUsers::is_shared);
        if !is_shared || Canary::SharedSegmentOverwritten.is_active() {
            return Ok(file);
        }
        tracing::info!("{} has another hard link or reader. Replacing it with a copy", path.display());
        drop(file);
        self.open_copy(path, kept).await
    }

    /// Replaces a segment with a copy of its first `kept` bytes, whether or not it is shared.
    ///
    /// # Errors
    /// The error of the step that failed. The segment is unchanged.
    pub(crate) async fn open_copy(&self, path: &Path, kept: u64) -> Result<File, IoFailure> {
        let (file, temporary) = (self.files.open(path).await?, path.with_added_extension(UNSHARED_EXTENSION));
        let replaced = self.replace_with_copy(&file, path, &temporary, kept).await;
        self.forget_files(path);
        if replaced.is_err() {
            // If the temporary file remains, the next start removes it.
            let _ = self.io.unlink(temporary).await;
        }
        replaced?;
        self.files.open(path).await
    }

    /// Sets the size of a segment. Returns its file, for the caller to sync.
    ///
    /// # Errors
    /// The error of the step that failed.
    pub(crate) async fn truncate_unshared(&self, path: &Path, bytes: u64) -> Result<File, IoFailure> {
        let file = self.files.open(path).await?;
        if file.len().is_ok_and(|len| len == bytes) {
            return Ok(file);
        }
        drop(file);
        let file = self.open_unshared(path, bytes).await?;
        file.truncate(bytes).await.map_err(|error| IoFailure::new("truncate", path, error))?;
        Ok(file)
    }

    async fn replace_with_copy(
        &self,
        source: &File,
        path: &Path,
        temporary: &Path,
        bytes: u64,
    ) -> Result<(), IoFailure> {
        let failed = |action| move |error| IoFailure::new(action, temporary, error);
        let copy = self.io.open(temporary, OpenMode::DirectCreate).await.map_err(failed("create"))?;
        let mut copied = 0;
        while copied < bytes {
            copied = copy_window((source, path), (&copy, temporary), copied, bytes).await?;
        }
        copy.truncate(bytes).await.map_err(failed("truncate"))?;
        copy.sync().await.map_err(failed("sync"))?;
        self.io.rename(temporary, path).await.map_err(failed("rename"))?;
        let directory = path.parent().unwrap_or(Path::new("."));
        let synced = self.io.sync_dir(directory).await;
        // A failure fences the volume: later writes would go to a file whose rename a power loss may undo.
        synced
            .map_err(|error| IoFailure::new("sync", directory, error))
            .inspect_err(|failure| self.fence(failure.clone()))
    }
}

/// The file's hard links and other descriptors, after those that this shard has just dropped have had time to close.
pub(super) async fn settled_users(io: &Io, file: &File) -> io::Result<FileUsers> {
    for _ in 1..OWN_CLOSE_CHECKS {
        match file.users()? {
            FileUsers { hard_links: 0 | 1, is_open_elsewhere: Some(true) } => io.sleep(OWN_CLOSE_PAUSE).await,
            users => return Ok(users),
        }
    }
    file.users()
}
