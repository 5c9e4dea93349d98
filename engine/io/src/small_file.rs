//! Small, rarely used files. They are read whole, and replaced atomically: after a crash they have the old
//! content or the new.

use std::path::Path;

use bytes::Bytes;

use crate::error::{IoContext, IoFailure};
use crate::io::{AlignedBuf, OpenMode};
use crate::reactor::{Boxed, Io};

/// Largest small file that is read whole, bytes.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Writes `content` to a temporary file and renames it over `path`. The change is durable on return.
///
/// # Errors
/// The error of the step that failed. The file keeps its old content.
pub fn replace_file<'a>(io: &'a Io, path: &'a Path, content: Bytes) -> Boxed<'a, Result<(), IoFailure>> {
    Box::pin(async move {
        rename_into_place(io, path, content).await?;
        sync(io, path.parent().unwrap_or(Path::new("."))).await
    })
}

/// Like [`replace_file`], but a power loss may restore the old content until the caller has synced the directory.
///
/// # Errors
/// The error of the step that failed. The file keeps its old content.
pub async fn rename_into_place(io: &Io, path: &Path, content: Bytes) -> Result<(), IoFailure> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    let file = create_with(io, temporary, content).await?;
    file.sync().await.context("sync", temporary)?;
    rename(io, temporary, path).await
}

/// Writes a file without syncing it, for data that can be rebuilt.
///
/// # Errors
/// The error of the step that failed.
pub async fn write_file(io: &Io, path: &Path, content: Bytes) -> Result<(), IoFailure> {
    create_with(io, path, content).await.map(drop)
}

/// Writes and syncs a file. Its name is durable only once the directory is synced.
///
/// # Errors
/// The error of the step that failed.
pub async fn write_synced(io: &Io, path: &Path, content: Bytes) -> Result<(), IoFailure> {
    let file = create_with(io, path, content).await?;
    file.sync().await.context("sync", path)
}

/// Writes a file and returns it, for the caller to sync.
///
/// # Errors
/// The error of the step that failed.
pub fn create_with<'a>(
    io: &'a Io,
    path: &'a Path,
    content: Bytes,
) -> Boxed<'a, Result<crate::reactor::File, IoFailure>> {
    Box::pin(async move {
        let file = io.open(path, OpenMode::BufferedCreate).await.context("create", path)?;
        file.write_at(content, 0, false).await.context("write", path)?;
        Ok(file)
    })
}

/// The content of a small file; None when it does not exist.
///
/// # Errors
/// As open(2) and read(2), or if the file exceeds the size limit.
pub fn read_file<'a>(io: &'a Io, path: &'a Path) -> Boxed<'a, Result<Option<Vec<u8>>, IoFailure>> {
    Box::pin(async move { read_file_within(io, path, FILE_BYTES_MAX).await })
}

/// Like [`read_file`], with a size limit of `bytes_max`.
///
/// # Errors
/// As [`read_file`].
pub async fn read_file_within(io: &Io, path: &Path, bytes_max: u64) -> Result<Option<Vec<u8>>, IoFailure> {
    let file = match io.open(path, OpenMode::Buffered).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened.context("open", path)?,
    };
    let bytes = file.len().context("stat", path)?;
    if bytes > bytes_max {
        let error =
            std::io::Error::other(format!("the file has {bytes} bytes, more than the limit of {bytes_max}"));
        return Err(IoFailure::new("read", path, error));
    }
    let len = usize::try_from(bytes).unwrap_or(0);
    if len == 0 {
        return Ok(Some(Vec::new()));
    }
    let (read, buf) = file.read_at(AlignedBuf::zeroed(len), len, 0).await;
    let read = read.context("read", path)?;
    Ok(Some(buf[..read].to_vec()))
}

/// Removes a file, if it exists.
pub async fn unlink(io: &Io, path: &Path) -> Result<(), IoFailure> {
    match io.unlink(path).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        unlinked => unlinked.context("remove", path),
    }
}

/// Makes the names in a directory durable.
pub async fn sync(io: &Io, dir: &Path) -> Result<(), IoFailure> {
    io.sync_dir(dir).await.context("sync", dir)
}

/// Creates a directory, unless it exists.
pub async fn ensure_dir(io: &Io, dir: &Path) -> Result<(), IoFailure> {
    match io.make_dir(dir).await {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(()),
        made => made.context("create directory", dir),
    }
}

pub async fn rename(io: &Io, from: &Path, to: &Path) -> Result<(), IoFailure> {
    io.rename(from, to).await.context("rename", from)
}
