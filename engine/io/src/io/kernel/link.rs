//! Links and leases: resolves paths, detects a file's other links and readers, and creates files without
//! truncating a shared one.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::libc::{self, c_int};

use crate::io::{FileUsers, PathStatus, Symlink};

/// From asm-generic/fcntl.h; the libc crate lacks it.
const F_SETSIG: c_int = 10;
/// From linux/fcntl.h and linux/stat.h; the libc crate lacks them, and statx(2), for musl.
const AT_STATX_DONT_SYNC: c_int = 0x4000;
const STATX_NLINK: u32 = 0x4;

pub(super) fn list_links(dir: &Path) -> io::Result<Vec<Symlink>> {
    let mut links = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // An entry that is removed during the listing is skipped.
        if entry.file_type().is_ok_and(|kind| kind.is_symlink())
            && let Ok(target) = fs::read_link(entry.path())
        {
            links.push(Symlink { name: entry.file_name().to_string_lossy().into_owned(), target });
        }
    }
    links.sort();
    Ok(links)
}

pub(super) fn path_status(path: &Path) -> io::Result<PathStatus> {
    let own = fs::symlink_metadata(path)?;
    let link_target = own.is_symlink().then(|| fs::read_link(path)).transpose()?;
    let target = if own.is_symlink() { fs::metadata(path)? } else { own };
    Ok(PathStatus { device: target.dev(), inode: target.ino(), hard_links: target.nlink(), link_target })
}

pub(super) fn file_users(file: &File) -> io::Result<FileUsers> {
    let metadata = file.metadata()?;
    let is_open_elsewhere = if metadata.is_file() { is_open_elsewhere(file) } else { None };
    Ok(FileUsers { hard_links: metadata.nlink(), is_open_elsewhere })
}

/// Asks for the cached link count only. fstat(2) may wait for the server of a network file system. It also reads the timestamps,
/// after which Linux 6.13 and later update the inode with the next write.
pub(super) fn is_unlinked(file: &File) -> bool {
    // A `struct statx` has 256 bytes. Its first word is `stx_mask`, and its fifth is `stx_nlink`.
    let (mut status, flags) = ([0u32; 64], libc::AT_EMPTY_PATH | AT_STATX_DONT_SYNC);
    // SAFETY: the path is a C string, and the kernel writes no more than the 256 bytes of `status`.
    let result = unsafe {
        libc::syscall(
            libc::SYS_statx,
            file.as_raw_fd(),
            c"".as_ptr(),
            flags,
            STATX_NLINK,
            status.as_mut_ptr(),
        )
    };
    if result < 0 {
        // A seccomp filter may forbid statx(2).
        return nix::sys::stat::fstat(file).is_ok_and(|status| status.st_nlink == 0);
    }
    status[0] & STATX_NLINK != 0 && status[4] == 0
}

/// The kernel grants a write lease only to the sole descriptor of a file (fcntl(2)). The lease is released at once.
fn is_open_elsewhere(file: &File) -> Option<bool> {
    // An open during the lease signals its holder. The default, SIGIO, would end the process; SIGURG is ignored. Releasing a lease
    // resets this choice.
    control(file, F_SETSIG, libc::SIGURG).ok()?;
    match control(file, libc::F_SETLEASE, libc::F_WRLCK) {
        Ok(()) => {
            let is_broken = query(file, libc::F_GETLEASE) != libc::F_WRLCK;
            control(file, libc::F_SETLEASE, libc::F_UNLCK).ok().map(|()| is_broken)
        }
        // NFS and SMB also return this error unless the server has delegated the file.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock && is_local(file) => Some(true),
        Err(_) => None,
    }
}

fn is_local(file: &File) -> bool {
    // NFS, SMB2 and CIFS (linux/magic.h).
    const REMOTE: [u32; 3] = [0x6969, 0xFE53_4D42, 0xFF53_4D42];
    nix::sys::statfs::fstatfs(file).is_ok_and(|system| !REMOTE.contains(&(system.filesystem_type().0 as u32)))
}

fn control(file: &File, command: c_int, argument: c_int) -> io::Result<()> {
    // SAFETY: these commands take an integer, not a pointer.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), command, argument) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn query(file: &File, command: c_int) -> c_int {
    // SAFETY: the command takes no argument.
    unsafe { libc::fcntl(file.as_raw_fd(), command) }
}

/// Returns an empty file named `path`. `open` opens a path for writing, with further flags.
///
/// An existing file is truncated if it has no other link or reader. Otherwise a new one is renamed over it,
/// so the name exists at all times.
pub(super) fn create(path: &Path, open: impl Fn(&Path, c_int) -> io::Result<File>) -> io::Result<File> {
    let create_new = |path| open(path, libc::O_CREAT | libc::O_EXCL);
    match create_new(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => (),
        created => return created,
    }
    match open(path, 0) {
        Ok(file) if !file_users(&file)?.is_shared() => return file.set_len(0).map(|()| file),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        // The file is shared, or the name is a dangling symbolic link.
        _ => (),
    }
    let temporary = path.with_added_extension(crate::io::UNSHARED_EXTENSION);
    // A crash may have left the temporary file.
    let _ = fs::remove_file(&temporary);
    let file = create_new(&temporary)?;
    fs::rename(&temporary, path).map(|()| file)
}
