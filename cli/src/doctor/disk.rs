//! Checks one log directory: its file system, its free space, and the latency of a durable write.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::libc::O_DSYNC;
use nix::sys::statfs::{
    BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, FsType, NFS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs,
};
use nix::sys::statvfs::statvfs;
use thalweg_engine_core::bounds::DISK_RESERVE_BYTES;
use thalweg_engine_core::disk::reserve_bytes_of;
use thalweg_startup::temporary_dir;

use super::Finding::{self, Advice, Fault, Good};
use super::size;

const WRITES: usize = 50;

/// The XFS magic number from statfs(2). `nix` defines it only for glibc.
const XFS_SUPER_MAGIC: FsType = FsType(0x5846_5342);
const PAGE: [u8; 4096] = [0; 4096];

/// Above this median latency, durable appends noticeably delay every producer that waits for them.
const SLOW: Duration = Duration::from_millis(5);

/// No device can persist a page faster than this. A lower latency means that some layer acknowledges writes
/// before they are durable.
const TOO_FAST: Duration = Duration::from_micros(5);

pub fn check(dir: &Path) -> Vec<Finding> {
    let shown = dir.display();
    // If the broker has yet to create the directory, check its nearest existing ancestor.
    let mut ancestors = dir.ancestors().chain(dir.is_relative().then_some(Path::new(".")));
    let Some(existing_dir) = ancestors.find(|existing_dir| existing_dir.exists()) else {
        return vec![Fault(format!("{shown} does not exist"))];
    };
    let kind = match statfs(existing_dir) {
        Ok(found) => found.filesystem_type(),
        Err(error) => return vec![Fault(format!("{shown}: {error}"))],
    };
    let mut findings = vec![file_system(dir, kind)];
    findings.extend(temporary_dir::warning(dir).map(Advice));
    findings.extend(room(dir, existing_dir));
    findings.push(match durable_write(existing_dir) {
        Err(error) => Fault(format!("{shown} is not writable: {error}")),
        Ok(median) if median > SLOW => Advice(format!(
            "{shown}: a durable write takes {median:.1?}, which adds to produce latency. Use a faster disk, \
             or durability=os for topics that may lose their latest records on power loss"
        )),
        Ok(median) if median < TOO_FAST && kind != TMPFS_MAGIC => Advice(format!(
            "{shown}: a durable write takes {median:.1?}, which is too fast for a real disk. Acknowledged \
             records may be lost on power loss"
        )),
        Ok(median) => Good(format!("{shown}: a durable write takes {median:.1?}")),
    });
    findings
}

fn file_system(dir: &Path, kind: FsType) -> Finding {
    let shown = dir.display();
    if dir.starts_with("/tmp") {
        return Advice(format!(
            "{shown} is under /tmp, which many systems clear at boot. Set log.dirs to another directory"
        ));
    }
    match kind {
        EXT4_SUPER_MAGIC => Good(format!("{shown} is on ext4")),
        XFS_SUPER_MAGIC => Good(format!("{shown} is on XFS")),
        TMPFS_MAGIC => Advice(format!("{shown} is in memory (tmpfs): its data is lost on reboot")),
        OVERLAYFS_SUPER_MAGIC => Advice(format!(
            "{shown} is in the container's writable layer: its data is deleted with the container. Mount a volume there"
        )),
        NFS_SUPER_MAGIC => Advice(format!(
            "{shown} is on NFS: the broker blocks while the NFS server is unreachable. Use a local disk"
        )),
        BTRFS_SUPER_MAGIC => {
            Advice(format!("{shown} is on Btrfs, a copy-on-write file system: ext4 and XFS are faster"))
        }
        FsType(other) => {
            Advice(format!("{shown} is on an untested file system ({other:#x}): ext4 and XFS are tested"))
        }
    }
}

fn room(dir: &Path, existing_dir: &Path) -> Option<Finding> {
    // Some file systems, such as ramfs, report no size.
    let found = statvfs(existing_dir).ok().filter(|found| found.blocks() > 0)?;
    let free = found.blocks_available() as u64 * found.fragment_size() as u64;
    let (shown, text) = (dir.display(), size(free));
    let reserve = reserve_bytes_of(found.blocks() as u64 * found.fragment_size() as u64);
    Some(match free {
        free if free < reserve => {
            Fault(format!("{shown} has {text} free: appends are rejected below {}", size(reserve)))
        }
        free if free < 16 * DISK_RESERVE_BYTES => Advice(format!("{shown} has {text} free")),
        _ => Good(format!("{shown} has {text} free")),
    })
}

/// The median latency of several durable one-page writes that overwrite existing blocks.
fn durable_write(dir: &Path) -> io::Result<Duration> {
    let path = dir.join(format!(".thalweg-doctor.{}", std::process::id()));
    let measured = measure(&path);
    fs::remove_file(&path)?;
    measured
}

fn measure(path: &Path) -> io::Result<Duration> {
    File::create_new(path)?.write_all_at(&PAGE, 0)?;
    let file = OpenOptions::new().write(true).custom_flags(O_DSYNC).open(path)?;
    file.write_all_at(&PAGE, 0)?;
    let mut took = Vec::with_capacity(WRITES);
    for _ in 0..WRITES {
        let begun = Instant::now();
        file.write_all_at(&PAGE, 0)?;
        took.push(begun.elapsed());
    }
    took.sort_unstable();
    Ok(took[WRITES / 2])
}
