//! Files that the process writes through a memory mapping.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::BorrowedFd;
use std::ptr::NonNull;

use nix::libc;
use nix::sys::statfs::{self, FsType, fstatfs};

use crate::io::{FileId, stream};

/// File systems on which mapped writes are unsafe. On a copy-on-write one, a store to an allocated page can
/// run out of space and kill the process. On network and FUSE file systems, other readers do not see the page
/// at once.
const UNSUPPORTED: [FsType; 5] = [
    statfs::BTRFS_SUPER_MAGIC,
    statfs::NFS_SUPER_MAGIC,
    statfs::FUSE_SUPER_MAGIC,
    FsType(0x2FC1_2FC1), // ZFS
    FsType(0xCA45_1A4E), // bcachefs
];

/// The mapped files of one driver, by descriptor. There are only a few.
#[derive(Default)]
pub(super) struct MappedFiles(BTreeMap<i32, Mapping>);

struct Mapping {
    start: NonNull<u8>,
    len: usize,
}

impl MappedFiles {
    pub(super) fn map(&mut self, file: FileId, len: u64) -> io::Result<()> {
        // SAFETY: a FileId is an open descriptor until it is given to CloseFile.
        let descriptor = unsafe { BorrowedFd::borrow_raw(file.0) };
        if UNSUPPORTED.contains(&fstatfs(descriptor)?.filesystem_type()) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let Ok(len) = usize::try_from(len) else { return Err(io::ErrorKind::Unsupported.into()) };
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the kernel chooses the address, so no existing mapping is replaced.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), len, access, libc::MAP_SHARED, file.0, 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let Some(start) = NonNull::new(start.cast()) else { return Err(io::ErrorKind::Unsupported.into()) };
        self.0.insert(file.0, Mapping { start, len });
        Ok(())
    }

    pub(super) fn unmap(&mut self, file: FileId) {
        self.0.remove(&file.0);
    }

    pub(super) fn store(&mut self, file: FileId, offset: u64, bytes: &[u8]) {
        let Some(mapping) = self.0.get_mut(&file.0) else { panic!("a store into a file that is not mapped") };
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        stream::copy(&mut mapping.bytes()[start..start + bytes.len()], bytes);
    }
}

impl Mapping {
    fn bytes(&mut self) -> &mut [u8] {
        // SAFETY: the memory is mapped for reading and writing, and initialised (unwritten parts of a file
        // are zeros). This is its only reference: only the file's driver maps it, and readers use system
        // calls.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), self.len) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: `map` mapped it with this length, and no reference to it is left.
        let unmapped = unsafe { libc::munmap(self.start.as_ptr().cast(), self.len) };
        debug_assert_eq!(unmapped, 0, "munmap of memory that is mapped");
    }
}
