//! Allows one broker per log directory, by locking its `.lock` file for the life of the process.
//!
//! It is a record lock over the whole file (`fcntl(F_OFD_SETLK)`, Linux 3.15), because that conflicts with
//! Java's `FileLock`, so Kafka and Thalweg exclude each other too. The kernel releases the lock when the
//! process dies.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

const FILE_NAME: &str = ".lock";

/// The lock of a log directory, which is released on drop.
#[derive(Debug)]
pub(super) struct DirLock {
    _file: File,
    /// The lock file, if this start created it. It is removed again if the start is refused.
    provisional: Option<PathBuf>,
    /// The directories that this start created, innermost first. They are removed again if the start is refused.
    created_dirs: Vec<PathBuf>,
}

impl DirLock {
    pub(super) fn with_created_dirs(mut self, dirs: Vec<PathBuf>) -> DirLock {
        self.created_dirs = dirs;
        self
    }

    /// Leaves the file in the directory when the lock is dropped.
    pub(super) fn keep_file(&mut self) {
        self.provisional = None;
        self.keep_dirs();
    }

    /// Leaves the directory in place when the lock is dropped.
    pub(super) fn keep_dirs(&mut self) {
        self.created_dirs.clear();
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        if let Some(path) = &self.provisional {
            // Ignore errors: a leftover empty lock file is harmless.
            let _removed = std::fs::remove_file(path);
        }
        // Only an empty directory can be removed.
        let _removed = self.created_dirs.iter().try_for_each(std::fs::remove_dir);
    }
}

/// Why a log directory could not be locked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
    #[error(
        "log directory {} is in use by another broker (Thalweg or Kafka). Stop that broker, or change log.dirs", dir.display()
    )]
    Taken { dir: PathBuf },
    #[error("failed to acquire a lock on file {}: {source}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
}

/// Locks a directory.
///
/// # Errors
/// [`LockError`].
pub(super) fn lock(dir: &Path) -> Result<DirLock, LockError> {
    let path = dir.join(FILE_NAME);
    let failed = |source| LockError::Io { path: path.clone(), source };
    loop {
        let is_new = !path.exists();
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(failed)?;
        match fcntl(&file, FcntlArg::F_OFD_SETLK(&whole_file())) {
            // A refused start has removed the file since it was opened here, so this lock excludes no other
            // process. Try again.
            Ok(_) if file.metadata().map_err(failed)?.nlink() == 0 => {}
            Ok(_) => {
                return Ok(DirLock {
                    _file: file,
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
    fn a_refused_start_removes_only_a_lock_file_that_it_has_created() {
        let root = tempfile::tempdir().unwrap();
        let is_there = || root.path().join(FILE_NAME).exists();
        drop(lock(root.path()).unwrap());
        assert!(!is_there());
        lock(root.path()).unwrap().keep_file();
        drop(lock(root.path()).unwrap());
        assert!(is_there());
    }
}
