//! Removes group and other permissions from [private files](thalweg_engine_core::io::privacy) that an earlier version, a
//! copy or a restore has left readable.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use thalweg_engine_core::io::privacy::is_private_name;

/// The permission bits of group and others.
const SHARED: u32 = 0o077;

/// Restricts the private files of a log directory. A failure is logged: some file systems have no permissions.
pub(super) fn restrict(log_dir: &Path) {
    // A directory that cannot be listed is reported by recovery.
    let entries = fs::read_dir(log_dir).into_iter().flatten().flatten();
    let private = entries.filter(|entry| is_private_name(&entry.file_name())).map(|entry| entry.path());
    // Kafka's own metadata log stays as it is.
    let private = private.filter(|path| !path.join("quorum-state").exists());
    let failures: Vec<_> = private.filter_map(|path| Some((restrict_entry(&path).err()?, path))).collect();
    if let Some((error, path)) = failures.first() {
        tracing::warn!(
            files = failures.len(),
            "Failed to restrict the permissions of {}, which may contain credentials: {error}. Run chmod go= on {}",
            path.display(),
            log_dir.display()
        );
    }
}

fn restrict_entry(path: &Path) -> io::Result<()> {
    restrict_one(path)?;
    if !path.is_dir() {
        return Ok(());
    }
    fs::read_dir(path)?.try_for_each(|entry| restrict_one(&entry?.path()))
}

fn restrict_one(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & SHARED == 0 {
        Ok(())
    } else {
        fs::set_permissions(path, Permissions::from_mode(mode & !SHARED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_that_an_earlier_version_left_readable_become_private() {
        let root = tempfile::tempdir().unwrap();
        let modes = [
            ("__cluster_metadata-0/", 0o755, 0o700),
            ("__cluster_metadata-0/0.log", 0o644, 0o600),
            ("thalweg-journal.0.d.0", 0o644, 0o600),
            ("orders-0/", 0o755, 0o755),
            ("orders-0/0.log", 0o644, 0o644),
        ];
        for (name, before, _) in modes {
            let path = root.path().join(name);
            if name.ends_with('/') { fs::create_dir(&path) } else { fs::write(&path, "") }.unwrap();
            fs::set_permissions(path, Permissions::from_mode(before)).unwrap();
        }
        restrict(root.path());
        for (name, _, after) in modes {
            assert_eq!(
                fs::metadata(root.path().join(name)).unwrap().permissions().mode() & 0o777,
                after,
                "{name}"
            );
        }
    }
}
