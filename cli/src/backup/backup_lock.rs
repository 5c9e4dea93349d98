//! Keeps the tools and brokers from using a backup at the same time.
//!
//! `cp -al` would share a lock file between a backup and its copy. So a backup has none, and the tools lock the directory itself,
//! which no copy shares. The brokers' `.lock` exists only during an update, or if a broker or an earlier release has left it.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, unlinkat};

use super::Result;
use super::files::{self, Access, failed};
use super::log_dir::{self, LOCK_NAME, Lock};

/// A lock on a backup's directory. It follows the directory through a rename, and is released on drop.
pub(super) struct BackupLock {
    dir: File,
    /// Whether `.lock` was created for this lock, and goes with it.
    owns_file: bool,
    _brokers: Option<Lock>,
}

impl BackupLock {
    /// For a restore. It writes nothing.
    pub fn shared(dir: &Path) -> Result<BackupLock> {
        let mut lock = BackupLock::take(dir, File::try_lock_shared)?;
        if !has_lock_file_of_a_copy(dir)? {
            lock._brokers = Some(Lock::shared(dir)?.ok_or_else(|| log_dir::in_use(dir))?);
        }
        Ok(lock)
    }

    /// For an update. A new lock file gets `access`.
    pub fn exclusive(dir: &Path, access: Access) -> Result<BackupLock> {
        let (mut lock, file) = (BackupLock::staging(dir)?, dir.join(LOCK_NAME));
        if has_lock_file_of_a_copy(dir)? {
            files::remove(&file)?;
        }
        let is_new = file.symlink_metadata().is_err();
        lock._brokers = Some(Lock::exclusive(dir, access)?);
        lock.owns_file = is_new;
        Ok(lock)
    }

    /// For a directory that is marked as incomplete, which keeps brokers out.
    pub fn staging(dir: &Path) -> Result<BackupLock> {
        BackupLock::take(dir, File::try_lock)
    }

    fn take(path: &Path, try_lock: fn(&File) -> std::result::Result<(), TryLockError>) -> Result<BackupLock> {
        let dir = File::open(path).map_err(failed("open", path))?;
        let inode = |metadata: std::io::Result<std::fs::Metadata>| metadata.ok().map(|it| it.ino());
        match try_lock(&dir) {
            // An update may have replaced the directory since it was opened.
            Ok(()) if inode(dir.metadata()) == inode(path.metadata()) => {
                Ok(BackupLock { dir, owns_file: false, _brokers: None })
            }
            Ok(()) | Err(TryLockError::WouldBlock) => Err(log_dir::in_use(path)),
            Err(TryLockError::Error(error)) => Err(failed("lock", path)(error)),
        }
    }
}

impl Drop for BackupLock {
    fn drop(&mut self) {
        if self.owns_file {
            // A file that stays is harmless, and that of a replaced backup is already gone.
            let _removed = unlinkat(&self.dir, LOCK_NAME, AtFlags::empty());
        }
    }
}

/// Whether `.lock` has other links while no broker has started on `dir`, so that whoever holds it uses another directory.
fn has_lock_file_of_a_copy(dir: &Path) -> Result<bool> {
    let is_shared = dir.join(LOCK_NAME).symlink_metadata().is_ok_and(|file| file.nlink() > 1);
    Ok(is_shared && !log_dir::is_used(dir)?)
}
