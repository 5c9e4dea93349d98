//! The staging directory of a restore in each log directory, and `restore --cancel`.
//!
//! Invariant: [`UNCHANGED_NAME`] is durably removed before a restore changes the broker's data. While it exists, removing the
//! staging directories gives the broker its data back.

use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_engine_core::remote_part;
use thalweg_lifecycle::backup::INCOMPLETE_NAME;

use crate::backup::Result;
use crate::backup::destination::STAGING_SUFFIX;
use crate::backup::files::{self, Access};
use crate::backup::log_dir::Lock;
use crate::failure::Failure;

/// The file that records the arguments of the restore. It is written last and removed first.
const REQUEST_NAME: &str = "request";

/// An empty file: the restore has only copied so far.
const UNCHANGED_NAME: &str = "unchanged";

/// The batch with the broker's [changes of access](super::access), which outlives the metadata log that it comes from.
const ACCESS_NAME: &str = "access";

/// Call it before [`begin_changes`], which makes the file's name durable.
pub(super) fn store_access_changes(dirs: &[PathBuf], access: Access, batch: &[u8]) -> Result<()> {
    Access { mode: 0o600, ..access }.replace(&dirs[0].join(INCOMPLETE_NAME).join(ACCESS_NAME), batch)
}

/// What an interrupted restore has stored, once it has begun to change the broker's data.
pub(super) fn access_changes(dirs: &[PathBuf]) -> Result<Option<Vec<u8>>> {
    if is_unchanged(dirs) { Ok(None) } else { files::read(&dirs[0].join(INCOMPLETE_NAME).join(ACCESS_NAME)) }
}

/// The arguments of the interrupted restore into `dir`.
pub(super) fn request(dir: &Path) -> Result<Option<Vec<u8>>> {
    let staging = dir.join(INCOMPLETE_NAME);
    if staging.is_dir() { files::read(&staging.join(REQUEST_NAME)) } else { Ok(None) }
}

/// Whether no interrupted restore has changed the data in `dirs`.
pub(super) fn is_unchanged(dirs: &[PathBuf]) -> bool {
    let mut all = dirs.iter().map(|dir| dir.join(INCOMPLETE_NAME));
    all.all(|staging| staging.join(UNCHANGED_NAME).exists() || !staging.join(REQUEST_NAME).exists())
}

/// Creates the staging directories, or takes over those of an interrupted restore.
pub(super) fn open(dirs: &[PathBuf], access: Access, request: &str) -> Result<()> {
    let is_unchanged = is_unchanged(dirs);
    for dir in dirs {
        let staging = dir.join(INCOMPLETE_NAME);
        if staging.is_file() {
            // Up to release 0.4.0, the mark of a tiered log directory had this name.
            files::rename(&staging, &dir.join(remote_part::MARK_NAME))?;
        }
        access.make_dir(&staging)?;
        if is_unchanged {
            access.for_files().replace(&staging.join(UNCHANGED_NAME), &[])?;
        }
        [&staging, dir].into_iter().try_for_each(|dir| files::sync_dir(dir))?;
    }
    for staging in dirs.iter().map(|dir| dir.join(INCOMPLETE_NAME)) {
        access.for_files().replace(&staging.join(REQUEST_NAME), request.as_bytes())?;
        files::sync_dir(&staging)?;
    }
    Ok(())
}

/// From here on, the restore can only be completed.
pub(super) fn begin_changes(dirs: &[PathBuf]) -> Result<()> {
    dirs.iter().map(|dir| dir.join(INCOMPLETE_NAME)).try_for_each(|staging| {
        files::remove(&staging.join(UNCHANGED_NAME))?;
        files::sync_dir(&staging)
    })
}

/// Removes the staging directory of `dir`, if it has one.
pub(super) fn remove(dir: &Path) -> Result<()> {
    let staging = dir.join(INCOMPLETE_NAME);
    if staging.is_dir() {
        files::remove(&staging.join(REQUEST_NAME))?;
        files::remove(&staging)?;
    }
    files::sync_dir(dir)
}

/// Gives up an interrupted restore into `dirs`, which are resolved.
pub(super) fn cancel(dirs: &[PathBuf], out: &mut dyn Write) -> Result<()> {
    let is_restores = |dir: &&PathBuf| {
        dir.join(INCOMPLETE_NAME).is_dir() && !dir.to_string_lossy().ends_with(STAGING_SUFFIX)
    };
    let interrupted: Vec<PathBuf> = dirs.iter().filter(is_restores).cloned().collect();
    let lock = |dir: &PathBuf| Lock::exclusive(dir, Access::at(dir)?.for_files());
    let _locks = interrupted.iter().map(lock).collect::<Result<Vec<_>>>()?;
    if interrupted.is_empty() {
        return Err(Failure::message("No restore into these log directories was interrupted."));
    }
    // Without any mark, the restore may have been removing its staging directories at its end.
    let is_marked = |dir: &PathBuf| dir.join(INCOMPLETE_NAME).join(UNCHANGED_NAME).exists();
    if !is_unchanged(&interrupted) || !interrupted.iter().any(is_marked) {
        return Err(Failure::message(
            "The restore may have begun to replace the data, so it cannot be cancelled. Run it again, or restore everything from any \
             backup. The replaced data is kept.",
        ));
    }
    interrupted.iter().try_for_each(|dir| remove(dir))?;
    Ok(writeln!(out, "Restore cancelled: the log directories have the data that they had before it")?)
}
