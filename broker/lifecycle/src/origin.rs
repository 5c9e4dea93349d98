//! Distinguishes a log directory from its copies. A restarted broker may end the session of its previous
//! process only if that process is certainly dead. That is so if it ran in this same directory since the
//! machine booted, because the new process holds the directory's lock.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Identifies the directory that a file was written in. Every copy has a different origin, even a disk
/// snapshot on another machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    boot_id: String,
    device: u64,
    inode: u64,
}

impl Origin {
    /// Returns None if the operating system does not provide the information. This call blocks.
    pub fn of(dir: &Path) -> Option<Origin> {
        let dir = std::fs::metadata(dir).ok()?;
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        Some(Origin { boot_id: boot_id.trim().to_owned(), device: dir.dev(), inode: dir.ino() })
    }
}
