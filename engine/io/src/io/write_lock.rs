//! Shows whether a direct write to a file may still arrive, although its process has died.
//!
//! A direct write through io_uring outlives a killed process, and so the lock on its log directory. But it keeps
//! the open file alive, and a lock that belongs to an open file (`F_OFD_SETLK`) lasts as long as that. So a
//! descriptor takes such a lock before its first direct write. Other operations run on threads, for which the
//! exit of the process waits.
//!
//! The lock is not tied to the ring, because a zero-copy send keeps a ring alive until its peer responds.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

/// The locked byte. It lies beyond the end of any file, because SMB enforces locks on reads and writes.
const POSITION: libc::off_t = 1 << 62;

fn byte(kind: libc::c_int) -> libc::flock {
    let (l_type, l_whence) = (kind as libc::c_short, libc::SEEK_SET as libc::c_short);
    libc::flock { l_type, l_whence, l_start: POSITION, l_len: 1, l_pid: 0 }
}

/// Takes the lock, which any number of descriptors can share.
pub(super) fn take(file: &File) {
    // A file system without locks has already failed the start, at the lock of the log directory.
    let _locked = fcntl(file, FcntlArg::F_OFD_SETLK(&byte(libc::F_RDLCK)));
}

/// Whether a descriptor that has written directly to this regular file is still open, or has a write in flight.
///
/// False for a file with another hard link: its writer may be a running broker of which this directory is a
/// copy, and such a file is never changed in place.
pub fn has_direct_writer(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    let mut holder = byte(libc::F_WRLCK);
    fcntl(&file, FcntlArg::F_OFD_GETLK(&mut holder)).is_ok()
        && libc::c_int::from(holder.l_type) != libc::F_UNLCK
        && holder.l_start == POSITION
        && file.metadata().is_ok_and(|metadata| metadata.nlink() == 1)
}
