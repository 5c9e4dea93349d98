//! Names the `*.torn` files in which recovery keeps what it removes from a log.
//!
//! Invariant: such a file may be the only copy of its records, so a later one never replaces it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::error::{IoContext, IoFailure};
use crate::io::OpenMode;
use crate::reactor::Io;

/// The name of the `number`th file that is kept of `path`: `PATH.torn`, `PATH-2.torn`, and so on.
pub fn name(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    if number > 1 {
        name.push(format!("-{number}"));
    }
    name.push(".torn");
    name.into()
}

/// The size of a file, or None if it does not exist.
pub async fn size(io: &Io, path: &Path) -> Result<Option<u64>, IoFailure> {
    match io.open(path, OpenMode::Buffered).await.and_then(|file| file.len()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => bytes.map(Some).context("open", path),
    }
}

/// Renames a file to its first unused [`name`], and returns that. The caller syncs the directory.
pub async fn keep(io: &Io, path: &Path) -> Result<PathBuf, IoFailure> {
    let mut number = 1;
    while size(io, &name(path, number)).await?.is_some() {
        number += 1;
    }
    let kept = name(path, number);
    io.rename(path, &kept).await.context("rename", path)?;
    Ok(kept)
}
