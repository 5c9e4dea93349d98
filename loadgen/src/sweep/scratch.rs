//! Temporary directories of a sweep, below a directory that may hold anything else.
//!
//! Invariant: a directory is removed only by the sweep that created it, or by a later sweep that has proof
//! that it is abandoned. The proof is a marker file that names the directory, and that no process has locked.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use rustix::process::{Flock, FlockType, fcntl_getlk};

/// It has no hyphen before the unique part, so that no broker takes the directory for a partition.
const PREFIX: &str = "thalweg-sweep.";
const MARKER: &str = "thalweg-sweep.lock";
/// The file that Thalweg and Kafka lock in each log directory.
const BROKER_LOCK: &str = ".lock";

/// A new directory, which is removed with its content when this is dropped.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    /// The ancestors that did not exist before, deepest first.
    created: Vec<PathBuf>,
    _locked_marker: File,
}

impl Scratch {
    /// Creates a directory below `parent`, and `parent` too if it is missing.
    pub fn create(parent: &Path) -> Result<Self, String> {
        reclaim(parent);
        let created = parent.ancestors().take_while(|path| !path.exists()).map(Path::to_path_buf).collect();
        let path = parent.join(format!("{PREFIX}{}", super::unique()));
        let make = || fs::create_dir_all(parent).and_then(|()| DirBuilder::new().mode(0o700).create(&path));
        // Another sweep may remove the empty parent between the two steps.
        let made = make().or_else(|e| if e.kind() == io::ErrorKind::NotFound { make() } else { Err(e) });
        let failed = |e| format!("cannot create a directory in {}: {e}", parent.display());
        made.map_err(failed)?;
        let marker = mark(&path).inspect_err(|_| drop(remove(&path))).map_err(failed)?;
        Ok(Self { path, created, _locked_marker: marker })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(e) = remove(&self.path) {
            try_eprintln!("warning: {} could not be removed: {e}", self.path.display());
        }
        // This stops at the first directory that has other content.
        let _in_use = self.created.iter().try_for_each(fs::remove_dir);
    }
}

/// The marker gets its text after its lock, so no other sweep sees a valid marker without a lock.
fn mark(directory: &Path) -> io::Result<File> {
    let mut marker = File::create_new(directory.join(MARKER))?;
    marker.lock()?;
    marker.write_all(marker_text(directory).as_bytes())?;
    Ok(marker)
}

/// The text includes the directory's name, so that a copy under another name is never reclaimed.
fn marker_text(directory: &Path) -> String {
    let name = directory.file_name().unwrap_or_default().display();
    format!("{name} is a temporary directory of thalweg-loadgen sweep. Rename it to keep it.\n")
}

/// Removes the directories that killed sweeps have left in `parent`.
pub fn reclaim(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_candidate = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.file_type().is_ok_and(|kind| kind.is_dir());
        let path = entry.path();
        if is_candidate && let Some(_locked_marker) = lock_if_abandoned(&path) {
            match remove(&path) {
                Ok(()) => try_eprintln!("removed {}, which a killed sweep left behind", path.display()),
                Err(e) => try_eprintln!("warning: {} could not be removed: {e}", path.display()),
            }
        }
    }
}

fn lock_if_abandoned(directory: &Path) -> Option<File> {
    let marker = File::options().read(true).write(true).open(directory.join(MARKER)).ok()?;
    marker.try_lock().ok()?;
    let mut text = String::new();
    (&marker).take(4096).read_to_string(&mut text).ok()?;
    (text == marker_text(directory) && !has_running_broker(directory)).then_some(marker)
}

/// A broker may outlive its sweep, and a user may have started one here with the command from a report.
fn has_running_broker(directory: &Path) -> bool {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut locks = entries.filter_map(|entry| File::open(entry.path().join(BROKER_LOCK)).ok());
    locks.any(|file| !matches!(fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)), Ok(None)))
}

/// Removes the marker last, so that a later sweep can finish a removal that was interrupted.
fn remove(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        }
    }
    fs::remove_dir_all(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory as a killed sweep leaves it.
    fn abandoned(parent: &Path, name: &str) -> PathBuf {
        let path = parent.join(name);
        fs::create_dir_all(path.join("broker-0")).unwrap();
        fs::write(path.join(MARKER), marker_text(&path)).unwrap();
        path
    }

    #[test]
    fn only_the_new_directory_is_removed_also_through_a_symlink() {
        let root = tempfile::tempdir().unwrap();
        let (disk, link) = (root.path().join("disk"), root.path().join("link"));
        fs::create_dir(&disk).unwrap();
        fs::write(disk.join("mine"), "").unwrap();
        std::os::unix::fs::symlink(&disk, &link).unwrap();
        let scratch = Scratch::create(&link).unwrap();
        std::os::unix::fs::symlink(&disk, scratch.path().join("outside")).unwrap();
        drop(scratch);
        assert_eq!(fs::read_dir(&link).unwrap().count(), 1);
        assert!(disk.join("mine").exists());
    }

    #[test]
    fn a_parent_is_removed_only_if_it_was_created_and_is_empty() {
        let root = tempfile::tempdir().unwrap();
        drop(Scratch::create(&root.path().join("a/b")).unwrap());
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        let first = Scratch::create(&root.path().join("shared")).unwrap();
        let second = Scratch::create(&root.path().join("shared")).unwrap();
        assert!(first.path().exists(), "a directory that is in use is not reclaimed");
        drop(first);
        assert!(second.path().exists());
    }

    #[test]
    fn leftovers_are_reclaimed_only_with_proof() {
        let root = tempfile::tempdir().unwrap();
        let left = abandoned(root.path(), "thalweg-sweep.1");
        let (renamed, unmarked) =
            (root.path().join("thalweg-sweep.kept"), root.path().join("thalweg-sweep.3"));
        fs::rename(abandoned(root.path(), "thalweg-sweep.2"), &renamed).unwrap();
        fs::create_dir(&unmarked).unwrap();
        reclaim(root.path());
        assert_eq!([left.exists(), renamed.exists(), unmarked.exists()], [false, true, true]);
    }
}
