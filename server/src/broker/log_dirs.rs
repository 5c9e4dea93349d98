//! Creates the missing directories of `log.dirs`, and locks all of them for this process.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use thalweg_engine::dir_lock::{DirLock, LockError};
use thalweg_engine::format::meta_properties;
use thalweg_engine::handover::KRAFT_MARK_NAME;
use thalweg_lifecycle::identity;
use thalweg_metadata::METADATA_LOG;

use super::BrokerError;

/// Creates and locks the log directories. One that fails is left out, as long as another one works.
///
/// # Errors
/// If a directory is locked by another broker or listed twice, or if none can be used.
pub(super) fn take_dirs(all: &[PathBuf]) -> Result<(Vec<PathBuf>, Vec<DirLock>), BrokerError> {
    let (mut dirs, mut locks, mut failed) = (Vec::new(), Vec::new(), None);
    check_distinct(all)?;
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
    // Drop the locks in reverse order, because the first may have created the parent directory of the others.
    locks.reverse();
    match failed {
        Some(error) if dirs.is_empty() => Err(error),
        _ => Ok((dirs, locks)),
    }
}

/// Rejects duplicate log directories. Two entries may be symlinks to one directory.
fn check_distinct(all: &[PathBuf]) -> Result<(), BrokerError> {
    let mut seen = HashMap::new();
    for dir in all {
        if let Some(other) = dir.canonicalize().ok().and_then(|resolved| seen.insert(resolved, dir)) {
            return Err(BrokerError::DuplicateDirectory { one: other.clone(), other: dir.clone() });
        }
    }
    Ok(())
}

/// Rejects dangling symlinks. The checks before recovery would mistake one for a missing file, and the
/// directory for a new one.
fn check_links(dir: &Path) -> Result<(), BrokerError> {
    let files = [meta_properties::FILE_NAME, METADATA_LOG, KRAFT_MARK_NAME].map(|name| dir.join(name));
    for link in dir.ancestors().chain(files.iter().map(PathBuf::as_path)) {
        if let Ok(target) = link.read_link()
            && let Err(source) = link.metadata()
        {
            return Err(BrokerError::DanglingLink { link: link.to_owned(), target, source });
        }
    }
    Ok(())
}

fn take_dir(dir: &Path) -> Result<DirLock, BrokerError> {
    check_links(dir)?;
    let lock = DirLock::acquire(dir)?;
    identity::check_readable(dir)?;
    Ok(lock)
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
    fn two_links_to_one_directory_are_refused_and_a_dangling_link_is_offline() {
        let root = tempfile::tempdir().unwrap();
        let [disk, link] = ["disk", "link"].map(|name| root.path().join(name));
        let refusal = |dirs: &[&PathBuf]| {
            take_dirs(&Vec::from_iter(dirs.iter().copied().cloned())).unwrap_err().to_string()
        };
        std::os::unix::fs::symlink(&disk, &link).unwrap();
        assert!(refusal(&[&link]).contains("Mount") && !disk.exists());
        std::fs::create_dir(&disk).unwrap();
        assert!(refusal(&[&disk, &link]).contains("Duplicate log directory"));
        drop(take_dirs(std::slice::from_ref(&link)).unwrap());
        std::os::unix::fs::symlink("missing", disk.join(METADATA_LOG)).unwrap();
        assert!(refusal(&[&link]).contains(METADATA_LOG));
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
}
