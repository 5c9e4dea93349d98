//! Tells a log directory from its copies. A restarted broker may end the session of its predecessor only if that process is certainly
//! dead. That holds if it ran in this very directory since this machine booted, because the new process holds the directory's lock.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The directory that a file was written in. No copy has the same, not even a snapshot of the disk on another machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    boot_id: String,
    device: u64,
    inode: u64,
}

impl Origin {
    /// None if the system does not tell. It blocks.
    pub fn of(dir: &Path) -> Option<Origin> {
        let dir = std::fs::metadata(dir).ok()?;
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        Some(Origin { boot_id: boot_id.trim().to_owned(), device: dir.dev(), inode: dir.ino() })
    }
}
