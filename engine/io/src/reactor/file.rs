//! Asynchronous file operations (open, read, write, sync) and directory operations.

use std::cell::OnceCell;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};

use super::op::unexpected;
use super::sync::Semaphore;
use super::turn::Io;
use crate::error::{is_out_of_descriptors, taken_away};
use crate::io::{AlignedBuf, Buffer, DirEntry, FileId, FileUsers, Op, OpenMode, Outcome, PAGE_BYTES};

/// How long [`Io::sync_dir`] waits before it retries when the process is out of file descriptors.
const DESCRIPTOR_RETRY: Duration = Duration::from_millis(100);

/// An open file. Clones share it; the last one dropped closes it, in the background.
#[derive(Clone)]
pub struct File {
    open: Rc<OpenFile>,
}

struct OpenFile {
    io: Io,
    id: FileId,
    /// The alignment at which a short read or write is resumed: a page for direct I/O, otherwise a byte.
    unit: usize,
    /// Serializes the calls of [`File::sync_serialized`].
    syncing: OnceCell<Semaphore>,
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.io.submit_detached(Op::CloseFile { file: self.id });
    }
}

impl Io {
    /// Opens a file; see [`OpenMode`].
    ///
    /// # Errors
    /// As open(2).
    pub async fn open(&self, path: impl Into<PathBuf>, mode: OpenMode) -> io::Result<File> {
        let path = path.into();
        let direct = matches!(mode, OpenMode::Direct | OpenMode::DirectCreate);
        let unit = if direct { PAGE_BYTES } else { 1 };
        match self.submit(Op::Open { path, mode }).await.result? {
            Outcome::File(id) => {
                Ok(File { open: Rc::new(OpenFile { io: self.clone(), id, unit, syncing: OnceCell::new() }) })
            }
            other => Err(unexpected(other)),
        }
    }

    /// Lists a directory, sorted by name. A name that changes meanwhile may be missing.
    ///
    /// # Errors
    /// As readdir(3).
    pub async fn list_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.driver().query_dir(path).await
    }

    /// Free and total bytes of the file system that holds `path`.
    ///
    /// # Errors
    /// As statvfs(3).
    pub async fn disk_space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.driver().query_space(path).await
    }

    /// Renames; durable after [`Io::sync_dir`] of both directories.
    ///
    /// # Errors
    /// As rename(2).
    pub async fn rename(&self, from: impl Into<PathBuf>, to: impl Into<PathBuf>) -> io::Result<()> {
        self.run(Op::Rename { from: from.into(), to: to.into() }).await
    }

    /// Removes a file's name; durable after [`Io::sync_dir`] of its directory.
    ///
    /// # Errors
    /// As unlink(2).
    pub async fn unlink(&self, path: impl Into<PathBuf>) -> io::Result<()> {
        self.run(Op::Unlink { path: path.into() }).await
    }

    /// Makes a directory; durable after [`Io::sync_dir`] of its parent.
    ///
    /// # Errors
    /// As mkdir(2).
    pub async fn make_dir(&self, path: impl Into<PathBuf>) -> io::Result<()> {
        self.run(Op::MakeDir { path: path.into() }).await
    }

    /// Removes an empty directory; durable after [`Io::sync_dir`] of its parent.
    ///
    /// # Errors
    /// As rmdir(2).
    pub async fn remove_dir(&self, path: impl Into<PathBuf>) -> io::Result<()> {
        self.run(Op::RemoveDir { path: path.into() }).await
    }

    /// Makes the current entries of a directory durable. That briefly needs a file descriptor. If none is
    /// available, it waits and retries, because the caller has already changed the entries and cannot roll
    /// back.
    ///
    /// # Errors
    /// As open(2), except for EMFILE and ENFILE, and as fsync(2).
    pub async fn sync_dir(&self, path: impl Into<PathBuf>) -> io::Result<()> {
        let path = path.into();
        let mut waits = false;
        loop {
            match self.run(Op::SyncDir { path: path.clone() }).await {
                Err(error) if is_out_of_descriptors(&error) => {
                    if !std::mem::replace(&mut waits, true) {
                        tracing::warn!(
                            "Failed to sync directory {}: {error}. Retrying. Close connections or raise the \
                             open file limit (ulimit -n)",
                            path.display()
                        );
                    }
                    self.sleep(DESCRIPTOR_RETRY).await;
                }
                outcome => return outcome,
            }
        }
    }
}

impl File {
    /// The driver's id of the file. It is valid as long as a clone of this `File` exists.
    pub fn id(&self) -> FileId {
        self.open.id
    }

    /// Reads `len` bytes (at most the buffer's size) from `offset` into the front of `buf`, fewer only at the
    /// end of the file. With direct I/O, `offset` and `len` must be multiples of the page size.
    ///
    /// The buffer is returned, unless the future is dropped first.
    pub async fn read_at(&self, buf: AlignedBuf, len: usize, offset: u64) -> (io::Result<usize>, AlignedBuf) {
        assert!(len <= buf.len(), "read of {len} bytes into a buffer of {}", buf.len());
        let (first, mut buf) = self.read_once(buf, len, offset).await;
        let mut done = match first {
            Ok(done) if 0 < done && done < len => done,
            whole => return (whole, buf),
        };
        while done < len {
            // Only another read distinguishes the end of the file from a short read. A direct read has to
            // restart at a page boundary.
            let from = done - done % self.open.unit;
            let rest = AlignedBuf::zeroed(len - from);
            let (more, rest) = self.read_once(rest, len - from, offset + from as u64).await;
            match more {
                Err(error) => return (Err(error), buf),
                Ok(count) if from + count <= done => break,
                Ok(count) => {
                    buf[from..from + count].copy_from_slice(&rest[..count]);
                    done = from + count;
                }
            }
        }
        (Ok(done), buf)
    }

    async fn read_once(&self, buf: AlignedBuf, len: usize, offset: u64) -> (io::Result<usize>, AlignedBuf) {
        if len == 0 {
            return (Ok(0), buf);
        }
        let completion = self.open.io.submit(Op::Read { file: self.open.id, offset, len, buf }).await;
        let Buffer::Aligned(buf) = completion.buffer else { panic!("the driver kept the buffer of a read") };
        (count(completion.result), buf)
    }

    /// Writes all of `data` at `offset`. With `durable` it is on stable storage when this returns. With
    /// direct I/O, it must consist of whole pages. A failed write may have written a part.
    ///
    /// # Errors
    /// As write(2); `WriteZero` if a write makes no progress.
    pub async fn write_at(&self, mut data: Bytes, mut offset: u64, durable: bool) -> io::Result<()> {
        while !data.is_empty() {
            let rest = data.len();
            let file = self.open.id;
            let write = Op::Write { file, offset, data: data.clone(), durable };
            let written = count(self.open.io.submit(write).await.result)?;
            // After a short direct write, the next one has to start at a page boundary.
            let kept = if written >= rest { rest } else { written - written % self.open.unit };
            if kept == 0 {
                return Err(io::Error::new(io::ErrorKind::WriteZero, "the write made no progress"));
            }
            data.advance(kept);
            offset += kept as u64;
        }
        Ok(())
    }

    /// Writes `first` followed by `second`, with a single vectored write unless that is short.
    ///
    /// # Errors
    /// As [`write_at`](Self::write_at).
    pub async fn write_both(
        &self,
        first: Bytes,
        second: Bytes,
        offset: u64,
        durable: bool,
    ) -> io::Result<()> {
        if first.is_empty() || second.is_empty() {
            return self.write_at(if first.is_empty() { second } else { first }, offset, durable).await;
        }
        let (file, data) = (self.open.id, [first.clone(), second.clone()]);
        let written = count(self.open.io.submit(Op::WriteBoth { file, offset, data, durable }).await.result)?;
        if written == first.len() + second.len() {
            return Ok(());
        }
        // After a short direct write, the next one has to start at a page boundary.
        let kept = (written - written % self.open.unit).min(first.len());
        self.write_at(first.slice(kept..), offset + kept as u64, durable).await?;
        self.write_at(second, offset + first.len() as u64, durable).await
    }

    /// Writes the concatenation of `parts` to the page cache, where it survives a process crash. The file
    /// must not use direct I/O.
    ///
    /// # Errors
    /// As [`write_at`](Self::write_at).
    pub async fn write_gathered(&self, parts: &[Bytes], offset: u64) -> io::Result<()> {
        debug_assert_eq!(self.open.unit, 1, "a gathering write to a file that was opened for direct I/O");
        let written = count(self.open.io.submit_gathered(self.open.id, offset, parts.to_vec()).await.result)?;
        if written == parts.iter().map(Bytes::len).sum() {
            return Ok(());
        }
        self.write_at(Bytes::from(parts.concat()).slice(written..), offset + written as u64, false).await
    }

    /// fdatasync: all completed writes are on stable storage when this returns.
    ///
    /// # Errors
    /// As fdatasync(2). After an error, what was not synced may be lost even if a later sync succeeds.
    pub async fn sync(&self) -> io::Result<()> {
        self.open.io.run(Op::Sync { file: self.open.id }).await
    }

    /// Like [`sync`](Self::sync), but serialized with other calls of this method. The kernel reports a
    /// failure to only one of several overlapping syncs, so another could otherwise succeed before that
    /// failure is known.
    pub async fn sync_serialized(&self) -> io::Result<()> {
        let _one = self.open.syncing.get_or_init(|| Semaphore::new(1)).acquire(1).await;
        self.sync().await
    }

    /// Starts the writeback of a range's dirty pages, and waits until the device has accepted them.
    ///
    /// # Errors
    /// As sync_file_range(2). After an error the range may be lost.
    pub async fn write_back(&self, offset: u64, len: u64) -> io::Result<()> {
        self.open.io.run(Op::WriteBack { file: self.open.id, offset, len }).await
    }

    /// Reserves space for `[offset, offset + len)`; with `extend` the file's size grows over it, with zeros.
    ///
    /// # Errors
    /// As fallocate(2). On a file system without fallocate, nothing is reserved, but the size still grows.
    pub async fn allocate(&self, offset: u64, len: u64, extend: bool) -> io::Result<()> {
        match self.open.io.run(Op::Allocate { file: self.open.id, offset, len, extend }).await {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                self.extend_to(offset + len, extend).await
            }
            outcome => outcome,
        }
    }

    /// Reserves space for the first `len` bytes, and grows the file over them.
    ///
    /// # Errors
    /// As fallocate(2); `Unsupported` if the file system lacks it.
    pub async fn allocate_blocks(&self, len: u64) -> io::Result<()> {
        self.open.io.run(Op::Allocate { file: self.open.id, offset: 0, len, extend: true }).await
    }

    async fn extend_to(&self, end: u64, extend: bool) -> io::Result<()> {
        if extend && self.len()? < end {
            return self.truncate(end).await;
        }
        Ok(())
    }

    /// Reserves space for the first `len` bytes, which read as zeros, and maps them: see [`store`](Self::store).
    ///
    /// # Errors
    /// As fallocate(2) and mmap(2); `Unsupported` if the file system lacks either.
    pub async fn map(&self, len: u64) -> io::Result<()> {
        let (file, io) = (self.open.id, &self.open.io);
        self.allocate_blocks(len).await?;
        io.driver().map(file, len)
    }

    /// Copies bytes into a mapped file synchronously. They survive a process crash; the kernel writes them back later.
    ///
    /// # Errors
    /// See [`Driver::store`](crate::io::Driver::store).
    pub fn store(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.open.io.driver().store(self.open.id, offset, bytes)
    }

    /// Sets the file's size in bytes.
    ///
    /// # Errors
    /// As ftruncate(2).
    pub async fn truncate(&self, len: u64) -> io::Result<()> {
        self.open.io.run(Op::Truncate { file: self.open.id, len }).await
    }

    /// The file's size in bytes.
    ///
    /// # Errors
    /// As fstat(2).
    pub fn len(&self) -> io::Result<u64> {
        self.open.io.driver().file_len(self.open.id)
    }

    /// See [`Driver::is_cached`](crate::io::Driver::is_cached).
    pub fn is_cached(&self, range: Range<u64>) -> bool {
        self.open.io.driver().is_cached(self.open.id, range)
    }

    /// The file's hard links, and whether it is open elsewhere.
    ///
    /// # Errors
    /// As fstat(2).
    pub fn users(&self) -> io::Result<FileUsers> {
        self.open.io.driver().file_users(self.open.id)
    }

    /// Checks that the file still has a name. Writes to a file without one succeed, and are lost when it is closed.
    ///
    /// # Errors
    /// [`taken_away`].
    pub fn check_linked(&self) -> io::Result<()> {
        if self.open.io.driver().is_unlinked(self.open.id) { Err(taken_away()) } else { Ok(()) }
    }

    /// Whether the file is empty.
    ///
    /// # Errors
    /// As fstat(2).
    pub fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|len| len == 0)
    }
}

pub(super) fn count(result: io::Result<Outcome>) -> io::Result<usize> {
    match result? {
        Outcome::Count(count) => Ok(count),
        other => Err(unexpected(other)),
    }
}
