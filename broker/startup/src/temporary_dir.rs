//! Log directories in places that the system empties at boot, or cleans by age.

use std::fs::File;
use std::path::Path;

use crate::log_dirs::resolve;

const TEMPORARY_ROOTS: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];

/// What the operator must know if the system may delete the files of this log directory.
pub fn warning(dir: &Path) -> Option<String> {
    let resolved = resolve(dir)?;
    let root = TEMPORARY_ROOTS.into_iter().find(|root| resolved.starts_with(root))?;
    Some(format!(
        "The log directory {} is under {root}, where the system may delete its records at a reboot or while the broker is stopped. \
         To keep them, stop the broker, move the directory to a lasting place such as /var/lib/thalweg/data, and set log.dirs to that",
        dir.display()
    ))
}

/// Keeps `systemd-tmpfiles` from deleting old segments for as long as the returned file is open: it skips a directory that has a BSD
/// lock, with all that is below it (tmpfiles.d(5)). None if the file system has no such locks.
pub fn protect(dir: &Path) -> Option<File> {
    // The cleaner holds an exclusive lock only while it passes through the directory.
    File::open(dir).ok().filter(|dir| dir.lock_shared().is_ok())
}

#[cfg(test)]
mod tests {
    use std::fs::TryLockError;

    use super::*;

    #[test]
    fn only_a_directory_that_the_system_cleans_gets_a_warning() {
        for dir in ["/tmp/kafka-logs", "/var/tmp/a/b", "/tmp"] {
            assert!(warning(Path::new(dir)).is_some_and(|text| text.contains(dir)), "{dir}");
        }
        for dir in ["/var/lib/thalweg/data", "/tmpfiles/data", "/srv/tmp"] {
            assert_eq!(warning(Path::new(dir)), None, "{dir}");
        }
    }

    #[test]
    fn the_cleaner_cannot_lock_a_protected_directory() {
        let dir = tempfile::tempdir().unwrap();
        let _protection = protect(dir.path()).unwrap();
        assert!(matches!(File::open(dir.path()).unwrap().try_lock(), Err(TryLockError::WouldBlock)));
    }
}
