//! Allows one broker or engine per log directory, by locking its `.lock` file.
//!
//! It is a record lock over the whole file (`fcntl(F_OFD_SETLK)`, Linux 3.15), because that conflicts with
//! Java's `FileLock`, so Kafka and Thalweg exclude each other too. It belongs to the open file, so it also
//! excludes other threads of this process. The kernel releases it when the process dies. Direct writes
//! can outlive that, so their files have locks of their own (`io/write_lock.rs`).

use std::fs::{DirBuilder, File};
use std::os::fd::IntoRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::io::{abandoned, privacy};

const FILE_NAME: &str = ".lock";

/// The lock of a log directory, which is released on drop. If a driver has given up on a stalled operation in the directory,
/// the lock is held until the process exits.
#[derive(Debug)]
pub struct DirLock {
    dir: PathBuf,
    /// None only during the drop.
    file: Option<File>,
    /// The lock file, if this start created it. It is removed again if the start is refused.
    provisional: Option<PathBuf>,
    /// The directories that this start created, innermost first. They are removed again if the start is refused.
    created_dirs: Vec<PathBuf>,
}

impl DirLock {
    /// Locks a directory, and creates it durably if it is missing. Unless [`keep_file`](Self::keep_file) is called, dropping
    /// the lock removes what this call has created.
    ///
    /// # Errors
    /// [`LockError`].
    pub fn acquire(dir: &Path) -> Result<DirLock, LockError> {
        let created = dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists());
        let created = created.map(Path::to_path_buf).collect();
        create_dir(dir)?;
        let mut lock = lock(dir)?;
        lock.created_dirs = created;
        Ok(lock)
    }

    /// Leaves the file in the directory when the lock is dropped.
    pub fn keep_file(&mut self) {
        self.provisional = None;
        self.keep_dirs();
    }

    /// Leaves the directory in place when the lock is dropped.
    pub fn keep_dirs(&mut self) {
        self.created_dirs.clear();
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        let Some(file) = self.file.take() else { return };
        if abandoned::may_change(&self.dir) {
            let _leaked = file.into_raw_fd();
            tracing::error!(
                event = "log_dir_lock_kept",
                "{} stays locked until this process exits, because I/O operations in it have not completed",
                self.dir.display()
            );
            return;
        }
        if let Some(path) = &self.provisional {
            // Ignore errors: a leftover empty lock file is harmless.
            let _removed = std::fs::remove_file(path);
        }
        // Only an empty directory can be removed.
        let _removed = self.created_dirs.iter().try_for_each(std::fs::remove_dir);
        // Closing the file is not enough while a child process that another thread is starting shares it.
        let _unlocked = fcntl(&file, FcntlArg::F_OFD_SETLK(&libc::flock { l_type: UNLOCK, ..whole_file() }));
    }
}

/// Why a log directory could not be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error(
        "log directory {} is in use by another broker (Thalweg or Kafka). Stop that broker, or change log.dirs", dir.display()
    )]
    Taken { dir: PathBuf },
    #[error("cannot create log directory {}: {source}. Create it, or change log.dirs", dir.display())]
    Directory { dir: PathBuf, source: std::io::Error },
    #[error("failed to acquire a lock on file {}: {source}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
}

/// Creates a missing log directory durably, so that it survives a power loss.
fn create_dir(dir: &Path) -> Result<(), LockError> {
    if dir.is_dir() {
        return Ok(());
    }
    tracing::info!("Log directory {} not found, creating it.", dir.display());
    let parents = dir
        .ancestors()
        .skip(1)
        .map(|parent| if parent.as_os_str().is_empty() { Path::new(".") } else { parent });
    let existing = parents.clone().position(Path::is_dir).unwrap_or(0);
    let durably = || {
        DirBuilder::new().recursive(true).mode(privacy::DIRECTORY_MODE).create(dir)?;
        parents.take(existing + 1).try_for_each(|parent| File::open(parent)?.sync_all())
    };
    durably().map_err(|source| LockError::Directory { dir: dir.to_owned(), source })
}

fn lock(dir: &Path) -> Result<DirLock, LockError> {
    let path = dir.join(FILE_NAME);
    let failed = |source| LockError::Io { path: path.clone(), source };
    loop {
        let is_new = !path.exists();
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(privacy::FILE_MODE)
            .open(&path)
            .map_err(failed)?;
        match fcntl(&file, FcntlArg::F_OFD_SETLK(&whole_file())) {
            // A refused start has removed the file since it was opened here, so this lock excludes no other
            // process. Try again.
            Ok(_) if file.metadata().map_err(failed)?.nlink() == 0 => {}
            Ok(_) => {
                return Ok(DirLock {
                    dir: dir.to_owned(),
                    file: Some(file),
                    provisional: is_new.then(|| path.clone()),
                    created_dirs: Vec::new(),
                });
            }
            Err(Errno::EAGAIN | Errno::EACCES) => return Err(LockError::Taken { dir: dir.to_owned() }),
            Err(errno) => return Err(failed(errno.into())),
        }
    }
}

fn whole_file() -> libc::flock {
    // A length of 0 locks the whole file. The process id must be 0 for an OFD lock.
    libc::flock { l_type: WRITE, l_whence: START, l_start: 0, l_len: 0, l_pid: 0 }
}

const WRITE: libc::c_short = libc::F_WRLCK as libc::c_short;
const UNLOCK: libc::c_short = libc::F_UNLCK as libc::c_short;
const START: libc::c_short = libc::SEEK_SET as libc::c_short;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_lock_is_exclusive_and_released_on_drop() {
        let root = tempfile::tempdir().unwrap();
        let held = lock(root.path()).unwrap();
        let refused = lock(root.path()).unwrap_err().to_string();
        assert!(
            refused.contains("in use") && refused.contains(&root.path().display().to_string()),
            "{refused}"
        );
        drop(held);
        assert!(lock(root.path()).is_ok());
    }

    #[test]
    fn only_a_directory_with_abandoned_operations_stays_locked() {
        let [stalled, healthy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let locks = [&stalled, &healthy].map(|dir| lock(dir.path()).unwrap());
        abandoned::note(Some(stalled.path()));
        drop(locks);
        assert!(matches!(lock(stalled.path()), Err(LockError::Taken { .. })));
        assert!(lock(healthy.path()).is_ok());
    }

    #[test]
    fn a_refused_start_removes_only_a_lock_file_that_it_has_created() {
        let root = tempfile::tempdir().unwrap();
        let is_there = || root.path().join(FILE_NAME).exists();
        drop(lock(root.path()).unwrap());
        assert!(!is_there());
        lock(root.path()).unwrap().keep_file();
        drop(lock(root.path()).unwrap());
        assert!(is_there());
    }

    #[test]
    fn a_missing_directory_is_created_with_its_parents() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a/b/c");
        create_dir(&dir).unwrap();
        create_dir(&dir).unwrap();
        assert!(dir.is_dir());
        std::fs::write(root.path().join("file"), "").unwrap();
        let refused = create_dir(&root.path().join("file/sub")).unwrap_err().to_string();
        assert!(refused.contains("file/sub"), "{refused}");
    }
}
