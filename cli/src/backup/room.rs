//! The disk space that a backup may use. On a disk of the broker it leaves enough for producers to continue.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{statfs, statvfs};
use thalweg_engine_core::bounds::DISK_RESERVE_BYTES;

use super::Result;
use super::files::failed;
use super::status::Status;
use crate::bounds::{BACKUP_HEADROOM_BYTES, BACKUP_HEADROOM_SHARE};
use crate::doctor::size;

/// The magic numbers of Btrfs and ZFS. Their subvolumes have different device numbers and share their free space, and they may
/// compress.
const POOLED_FILE_SYSTEMS: [u32; 2] = [0x9123_683e, 0x2fc1_2fc1];

/// The file system to which a backup is written.
#[derive(Clone)]
pub(super) struct Room {
    dir: PathBuf,
    /// The bytes that must stay free. 0 unless the broker uses the file system too.
    headroom: u64,
}

impl Room {
    /// `dir` is an existing directory on the file system, and `used` are paths on those of the broker.
    pub fn new(dir: &Path, used: &[PathBuf]) -> Result<Room> {
        let device = dir.metadata().map_err(failed("read", dir))?.dev();
        let own_pool = pool(dir);
        let is_shared = used.iter().any(|path| {
            path.metadata().is_ok_and(|it| it.dev() == device) || own_pool.is_some() && pool(path) == own_pool
        });
        let (total, _) = space(dir)?;
        Ok(Room { dir: dir.to_owned(), headroom: if is_shared { headroom(total) } else { 0 } })
    }

    pub fn is_shared_with_broker(&self) -> bool {
        self.headroom > 0
    }

    /// Fails unless `bytes` more fit.
    pub fn check(&self, bytes: u64) -> Result<()> {
        let (total, free) = space(&self.dir)?;
        // Some network and FUSE file systems report no size.
        let is_unknown = total == 0 || !self.is_shared_with_broker() && pool(&self.dir).is_some();
        if is_unknown || free >= bytes + self.headroom {
            return Ok(());
        }
        let kept = match self.is_shared_with_broker() {
            true => format!(", of which {} must stay free for the broker", size(self.headroom)),
            false => String::new(),
        };
        Err(Status::NoSpace.because(format!(
            "Not enough disk space in {}: the backup needs another {}, and {} are free{kept}. Free some space, or back up to \
             another disk.",
            self.dir.display(),
            size(bytes),
            size(free)
        )))
    }
}

/// The broker refuses appends below its reserve, so it gets a share of the disk above that.
fn headroom(disk_bytes: u64) -> u64 {
    let share = disk_bytes / BACKUP_HEADROOM_SHARE;
    DISK_RESERVE_BYTES + share.clamp(*BACKUP_HEADROOM_BYTES.start(), *BACKUP_HEADROOM_BYTES.end())
}

/// The size of the file system, and the bytes that are free for users other than root.
fn space(dir: &Path) -> Result<(u64, u64)> {
    let space = statvfs(dir).map_err(failed("read the free space of", dir))?;
    Ok((space.f_blocks.saturating_mul(space.f_frsize), space.f_bavail.saturating_mul(space.f_frsize)))
}

fn pool(path: &Path) -> Option<u32> {
    statfs(path).ok().map(|it| it.f_type as u32).filter(|kind| POOLED_FILE_SYSTEMS.contains(kind))
}
