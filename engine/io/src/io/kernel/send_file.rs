//! sendfile(2) from a descriptor that all shards share.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use nix::libc::{self, c_int, off_t};
use nix::sys::resource::{UsageWho, getrusage};

use super::blocking::uninterrupted;
use super::file_call::borrowed;
use crate::io::{FileId, SharedFile, SocketId};

struct Descriptor(Option<File>);

impl Drop for Descriptor {
    /// Closes a deleted file on another thread: the last close frees its blocks, which a shard must not wait
    /// for. That happens only if a response outlives its segment.
    fn drop(&mut self) {
        if let Some(file) = self.0.take().filter(|file| file.metadata().is_ok_and(|it| it.nlink() == 0)) {
            // If the thread cannot be started, the file is closed here.
            let _ = std::thread::Builder::new().name("thalweg-close".into()).spawn(move || drop(file));
        }
    }
}

pub(super) fn share(file: FileId) -> io::Result<SharedFile> {
    let file = borrowed(file).try_clone()?;
    Ok(SharedFile::new(FileId(file.as_raw_fd()), Arc::new(Descriptor(Some(file)))))
}

/// Reads the whole range with a blocking call.
pub(super) fn read(file: &SharedFile, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    borrowed(file.id()).read_exact_at(&mut bytes, range.start).map(|()| bytes)
}

/// Makes the socket nonblocking just for this call. sendfile has no such flag, and on some kernels io_uring's
/// sends fail instead of waiting if the socket stays nonblocking.
pub(super) fn send(socket: SocketId, file: &SharedFile, range: Range<u64>) -> io::Result<usize> {
    let (mut offset, len) = (range.start as off_t, (range.end - range.start) as usize);
    set_nonblocking(socket, true)?;
    // SAFETY: both descriptors are open, and the offset outlives the call.
    let sent = uninterrupted(|| unsafe { libc::sendfile(socket.0, file.id().0, &raw mut offset, len) });
    set_nonblocking(socket, false).and(sent)
}

pub(super) fn blocks_read() -> u64 {
    getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| usage.block_reads() as u64)
}

fn set_nonblocking(socket: SocketId, is_on: bool) -> io::Result<()> {
    let value = c_int::from(is_on);
    // SAFETY: the value outlives the call.
    uninterrupted(|| unsafe { libc::ioctl(socket.0, libc::FIONBIO, &raw const value) } as isize).map(drop)
}
