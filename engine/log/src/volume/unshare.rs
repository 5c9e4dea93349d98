//! Copy-on-write for a segment that has another hard link or reader, as after `cp -al`. A private copy
//! replaces the segment before it is modified, so the other link keeps its content.
//!
//! The copy is synced, renamed into place and its directory synced, so a crash leaves the old file or the whole copy.

use std::path::Path;

use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, FileUsers, OpenMode, PAGE_BYTES, UNSHARED_EXTENSION};
use thalweg_engine_io::reactor::{Boxed, File};
use thalweg_engine_io::small_file::sync;
use thalweg_engine_journal::disk::settled_users;

use super::Volume;
use crate::bounds::RELOCATION_WINDOW_BYTES;
use crate::canary::Canary;

impl Volume {
    /// Opens a segment in order to write from byte `kept` on.
    ///
    /// # Errors
    /// The error of the step that failed. The segment is unchanged.
    pub(crate) fn open_unshared<'a>(
        &'a self,
        path: &'a Path,
        kept: u64,
    ) -> Boxed<'a, Result<File, IoFailure>> {
        Box::pin(async move {
            self.forget_files(path);
            let file = self.files.open(path).await?;
            let is_shared = settled_users(&self.io, &file).await.is_ok_and(FileUsers::is_shared);
            if !is_shared || Canary::SharedSegmentOverwritten.is_active() {
                return Ok(file);
            }
            tracing::info!("{} has another hard link or reader. Replacing it with a copy", path.display());
            drop(file);
            self.open_copy(path, kept).await
        })
    }

    /// Replaces a segment with a copy of its first `kept` bytes, whether or not it is shared.
    ///
    /// # Errors
    /// The error of the step that failed. The segment is unchanged.
    pub(crate) fn open_copy<'a>(&'a self, path: &'a Path, kept: u64) -> Boxed<'a, Result<File, IoFailure>> {
        Box::pin(async move {
            let (file, temporary) =
                (self.files.open(path).await?, path.with_added_extension(UNSHARED_EXTENSION));
            let replaced = self.replace_with_copy(&file, path, &temporary, kept).await;
            self.forget_files(path);
            if replaced.is_err() {
                // If the temporary file remains, the next start removes it.
                let _ = self.io.unlink(temporary).await;
            }
            replaced?;
            self.files.open(path).await
        })
    }

    /// Sets the size of a segment. Returns its file, for the caller to sync.
    ///
    /// # Errors
    /// The error of the step that failed.
    pub async fn truncate_unshared(&self, path: &Path, bytes: u64) -> Result<File, IoFailure> {
        let file = self.files.open(path).await?;
        if file.len().is_ok_and(|len| len == bytes) {
            return Ok(file);
        }
        drop(file);
        let file = self.open_unshared(path, bytes).await?;
        file.truncate(bytes).await.context("truncate", path)?;
        Ok(file)
    }

    async fn replace_with_copy(
        &self,
        source: &File,
        path: &Path,
        temporary: &Path,
        bytes: u64,
    ) -> Result<(), IoFailure> {
        let copy = self.io.open(temporary, OpenMode::DirectCreate).await.context("create", temporary)?;
        let mut copied = 0;
        while copied < bytes {
            copied = copy_window((source, path), (&copy, temporary), copied, bytes).await?;
        }
        copy.truncate(bytes).await.context("truncate", temporary)?;
        copy.sync().await.context("sync", temporary)?;
        self.io.rename(temporary, path).await.context("rename", temporary)?;
        let directory = path.parent().unwrap_or(Path::new("."));
        // A failure fences the volume: later writes would go to a file whose rename a power loss may undo.
        sync(&self.io, directory).await.inspect_err(|failure| self.fence(failure.clone()))
    }
}

/// Copies one window from byte `at` to at most `end`, and returns the position reached. Writes are whole
/// pages: the last page is padded with zeros after `end`, and the next window writes it again.
pub(crate) async fn copy_window(
    (source, from): (&File, &Path),
    (target, to): (&File, &Path),
    at: u64,
    end: u64,
) -> Result<u64, IoFailure> {
    let start = at / PAGE_BYTES as u64 * PAGE_BYTES as u64;
    let left = usize::try_from(end - start).unwrap_or(usize::MAX);
    let len = left.min(RELOCATION_WINDOW_BYTES);
    let pages = len.next_multiple_of(PAGE_BYTES);
    let (read, mut buf) = source.read_at(AlignedBuf::zeroed(pages), pages, start).await;
    let read = read.context("read", from)?;
    if read < len {
        let error = std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
        return Err(IoFailure::new("read", from, error));
    }
    buf[len..].fill(0);
    target.write_at(buf.freeze().slice(..pages), start, false).await.context("write", to)?;
    Ok(start + len as u64)
}
