//! Creates the missing directories of `log.dirs`, and locks all of them for this process.

use std::fs::File;
use std::path::{Path, PathBuf};

use thalweg_lifecycle::identity;

use super::BrokerError;
use super::dir_lock::{self, DirLock, LockError};

/// Creates and locks the log directories. One that fails is left out, as long as another one works.
///
/// # Errors
/// When one belongs to another server, or none can be used.
pub(super) fn take_dirs(all: &[PathBuf]) -> Result<(Vec<PathBuf>, Vec<DirLock>), BrokerError> {
    let (mut dirs, mut locks, mut failed) = (Vec::new(), Vec::new(), None);
    for dir in all {
        match take_dir(dir) {
            Ok(lock) => {
                dirs.push(dir.clone());
                locks.push(lock);
            }
            Err(error @ BrokerError::Lock(LockError::Taken { .. })) => return Err(error),
            Err(error) => {
                tracing::error!(
                    event = "log_dir_offline",
                    "{error}. The log directory and its partitions are offline"
                );
                failed = Some(error);
            }
        }
    }
    // They are dropped in this order, and the first may have created the parent of the others.
    locks.reverse();
    match failed {
        Some(error) if dirs.is_empty() => Err(error),
        _ => Ok((dirs, locks)),
    }
}

fn take_dir(dir: &Path) -> Result<DirLock, BrokerError> {
    let created = dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists());
    let created = created.map(Path::to_path_buf).collect();
    create_dir(dir)?;
    let lock = dir_lock::lock(dir)?.with_created_dirs(created);
    identity::check_readable(dir)?;
    Ok(lock)
}

/// Creates a log directory that is not there, so that it is there after a power loss too.
fn create_dir(dir: &Path) -> Result<(), BrokerError> {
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
        std::fs::create_dir_all(dir)?;
        parents.take(existing + 1).try_for_each(|parent| File::open(parent)?.sync_all())
    };
    durably().map_err(|source| BrokerError::Directory { dir: dir.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_fails_is_left_out_unless_it_is_the_last() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("file"), "").unwrap();
        let (good, bad) = (root.path().join("good"), root.path().join("file/bad"));
        let (dirs, locks) = take_dirs(&[bad.clone(), good.clone()]).unwrap();
        assert_eq!((&dirs[..], locks.len()), (&[good.clone()][..], 1));
        let taken = take_dirs(&[bad.clone(), good]).unwrap_err().to_string();
        assert!(taken.contains("in use by another broker"), "{taken}");
        assert!(take_dirs(&[bad]).is_err());
    }

    #[test]
    fn a_refused_start_removes_the_directories_that_it_has_created() {
        let root = tempfile::tempdir().unwrap();
        let dirs = ["a/b", "a/c"].map(|dir| root.path().join(dir));
        drop(take_dirs(&dirs).unwrap());
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0);
        take_dirs(&dirs).unwrap().1.iter_mut().for_each(DirLock::keep_file);
        assert!(dirs.iter().all(|dir| dir.is_dir()));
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
