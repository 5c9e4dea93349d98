//! Decides which of `log.dirs` are usable: by creating and locking them for a start, or without a change for a dry run.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::unistd::{AccessFlags, access};
use thalweg_engine_core::dir_lock::{DirLock, LockError};
use thalweg_engine_core::format::meta_properties;
use thalweg_engine_core::handover::KRAFT_MARK_NAME;
use thalweg_lifecycle::identity;
use thalweg_metadata::METADATA_LOG;

use crate::error::StartupError;

const LOCK_NAME: &str = ".lock";

/// Creates and locks the log directories. One that fails is left out, as long as another one works.
///
/// # Errors
/// If a directory is locked by another broker or listed twice, or if none can be used.
pub fn take_dirs(all: &[PathBuf]) -> Result<(Vec<PathBuf>, Vec<DirLock>), StartupError> {
    let (dirs, mut locks) = open_usable(all, DirLock::acquire)?;
    // Drop the locks in reverse order, because the first may have created the parent directory of the others.
    locks.reverse();
    Ok((dirs, locks))
}

/// The directories that [`take_dirs`] would return, and whether a broker has locked any of them.
pub(crate) fn inspect(all: &[PathBuf]) -> Result<(Vec<PathBuf>, bool), StartupError> {
    open_usable(all, is_locked).map(|(dirs, locked)| (dirs, locked.contains(&true)))
}

fn open_usable<T>(
    all: &[PathBuf],
    open: impl Fn(&Path) -> Result<T, LockError>,
) -> Result<(Vec<PathBuf>, Vec<T>), StartupError> {
    let (mut dirs, mut locks, mut failed) = (Vec::new(), Vec::new(), None);
    let open_checked = |dir: &Path| -> Result<T, StartupError> {
        check_links(dir)?;
        let lock = open(dir)?;
        identity::check_readable(dir)?;
        Ok(lock)
    };
    check_distinct(all)?;
    for dir in all {
        match open_checked(dir) {
            Ok(lock) => {
                dirs.push(dir.clone());
                locks.push(lock);
            }
            Err(error @ StartupError::Lock(LockError::Taken { .. })) => return Err(error),
            Err(error) => {
                tracing::error!(
                    event = "log_dir_offline",
                    "{error}. The log directory and its partitions are offline"
                );
                failed = Some(error);
            }
        }
    }
    match failed {
        Some(error) if dirs.is_empty() => Err(error),
        _ => Ok((dirs, locks)),
    }
}

/// Rejects duplicate log directories. Two entries may be symlinks to one directory.
fn check_distinct(all: &[PathBuf]) -> Result<(), StartupError> {
    let mut seen = HashMap::new();
    for dir in all {
        if let Some(other) = resolve(dir).and_then(|resolved| seen.insert(resolved, dir)) {
            return Err(StartupError::DuplicateDirectory { one: other.clone(), other: dir.clone() });
        }
    }
    Ok(())
}

/// The canonical path of a directory that may not exist yet.
pub(crate) fn resolve(dir: &Path) -> Option<PathBuf> {
    let dir = std::path::absolute(dir).ok()?;
    dir.ancestors().find_map(|base| Some(base.canonicalize().ok()?.join(dir.strip_prefix(base).ok()?)))
}

/// Rejects dangling symlinks. The checks before recovery would mistake one for a missing file, and the
/// directory for a new one.
fn check_links(dir: &Path) -> Result<(), StartupError> {
    let files = [meta_properties::FILE_NAME, METADATA_LOG, KRAFT_MARK_NAME].map(|name| dir.join(name));
    for link in dir.ancestors().chain(files.iter().map(PathBuf::as_path)) {
        if let Ok(target) = link.read_link()
            && let Err(source) = link.metadata()
        {
            return Err(StartupError::DanglingLink { link: link.to_owned(), target, source });
        }
    }
    Ok(())
}

/// Whether a broker holds the directory's lock. It fails where [`DirLock::acquire`] could not create the directory or the file.
fn is_locked(dir: &Path) -> Result<bool, LockError> {
    if !dir.is_dir() {
        let failed = |source| LockError::Directory { dir: dir.to_owned(), source };
        return check_creatable(dir).map(|()| false).map_err(failed);
    }
    let path = dir.join(LOCK_NAME);
    let query = || -> io::Result<bool> {
        let file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return check_creatable(&path).map(|()| false);
            }
            file => file?,
        };
        access(&path, AccessFlags::W_OK)?;
        let (l_type, l_whence) = (libc::F_WRLCK as libc::c_short, libc::SEEK_SET as libc::c_short);
        let mut lock = libc::flock { l_type, l_whence, l_start: 0, l_len: 0, l_pid: 0 };
        fcntl(&file, FcntlArg::F_OFD_GETLK(&mut lock))?;
        Ok(libc::c_int::from(lock.l_type) != libc::F_UNLCK)
    };
    query().map_err(|source| LockError::Io { path: path.clone(), source })
}

/// Checks that the nearest existing ancestor of `path` is a writable directory.
fn check_creatable(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|ancestor| ancestor.exists()).filter(|ancestor| ancestor.is_dir());
    Ok(access(existing.ok_or(ErrorKind::NotADirectory)?, AccessFlags::W_OK | AccessFlags::X_OK)?)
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
    fn an_inspection_agrees_with_a_start_and_changes_nothing() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("file"), "").unwrap();
        let [good, same, bad] = ["new/good", "new/./good/", "file/bad"].map(|name| root.path().join(name));
        let all = [bad.clone(), good.clone()];
        assert_eq!(inspect(&all).unwrap(), (vec![good.clone()], false));
        assert!(inspect(&[bad]).is_err() && inspect(&[good.clone(), same]).is_err());
        assert!(!root.path().join("new").exists());
        let (dirs, _locks) = take_dirs(&all).unwrap();
        assert_eq!(inspect(&all).unwrap(), (dirs, true));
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
