//! Who may read the files of a log directory.
//!
//! Whoever reads a segment bypasses authentication and ACLs, so only the owner and its group have access. Some files are *private*
//! to the owner: the metadata log holds SCRAM credentials, and its records pass through the journals and spill files. Checkpoints
//! hold the journal id.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The permissions of a new file, before the umask.
pub const FILE_MODE: u32 = 0o640;
/// The permissions of a new directory, before the umask.
pub const DIRECTORY_MODE: u32 = 0o750;

/// Whether a file or directory with this name, directly in a log directory, is private with all that it contains.
pub fn is_private_name(name: &OsStr) -> bool {
    let own = ["thalweg-journal.", "thalweg-rest.", "thalweg-held.", "thalweg-checkpoint"];
    let name = name.as_bytes();
    // A topic's name may start like one of the engine's files, but its directory ends in `-PARTITION`.
    let is_own =
        |prefix: &&str| name.strip_prefix(prefix.as_bytes()).is_some_and(|rest| !rest.contains(&b'-'));
    own.iter().any(is_own)
        || name == METADATA
        || name.strip_prefix(METADATA).is_some_and(|rest| rest.starts_with(b"."))
}

const METADATA: &[u8] = b"__cluster_metadata-0";

/// The permissions for a new file at `path`: `usual`, restricted to the owner if the path is private.
pub fn mode(path: &Path, usual: u32) -> u32 {
    let mut names = path.iter().rev().take(2);
    if names.any(is_private_name) { usual & 0o700 } else { usual }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_may_hold_credentials_are_private() {
        let mode = |name: &str| mode(&Path::new("/data").join(name), FILE_MODE);
        for private in [
            "thalweg-journal.0.d.1",
            "thalweg-journal.0.d.1.7.torn",
            "thalweg-rest.1.00000000000000000000000000000001.0.5.9",
            "thalweg-checkpoint.0.tmp",
            "__cluster_metadata-0",
            "__cluster_metadata-0/00000000000000000000.log",
        ] {
            assert_eq!(mode(private), 0o600, "{private}");
        }
        for shared in
            ["meta.properties", "orders-0/0.log", "thalweg-journal.a-0/0.log", "__cluster_metadata-0-1"]
        {
            assert_eq!(mode(shared), 0o640, "{shared}");
        }
    }
}
