//! The simulated page cache: the cached pages of each file, and the pages that sockets hold after a sendfile.
//!
//! A socket reads a page when it transmits, so the simulation panics if one changes before the peer has taken it. A truncation
//! drops the folios after the new end, which stay intact for the socket, and zeroes the rest of the folio in which the file then ends.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use nix::errno::Errno;
use thalweg_engine_io::bounds::FOLIO_BYTES_MAX;
use thalweg_engine_io::io::{FileId, PAGE_BYTES, SharedFile, SocketId};

use super::submit::Handle;
use super::{SimWorld, World};
use crate::directory::InodeId;
use crate::image::Extents;

/// The bytes that a cache miss reads ahead, beyond its own range.
const READAHEAD_BYTES: u64 = 1 << 20;

/// The cached pages of all files. A new world starts with an empty cache.
#[derive(Default)]
pub(crate) struct PageCache {
    pages: BTreeMap<InodeId, Extents>,
    shared: BTreeMap<i32, Shared>,
    held: Vec<Held>,
    /// By file, the last byte that was read ahead. A read of it starts the next readahead, like the kernel's mark on a page.
    marks: BTreeMap<InodeId, u64>,
    /// How often a read of cached pages has made the kernel read ahead.
    pub readaheads: u64,
}

struct Shared {
    inode: InodeId,
    process: u32,
    users: Weak<()>,
}

/// A file range that a socket still references after a sendfile.
struct Held {
    inode: InodeId,
    range: Range<u64>,
    socket: i32,
    /// The stream position at which the range ends.
    stream_end: u64,
}

impl PageCache {
    fn has(&self, inode: InodeId, range: &Range<u64>) -> bool {
        self.pages.get(&inode).is_some_and(|pages| pages.missing(range.start, range.end - range.start) == 0)
    }

    pub(crate) fn evict(&mut self, inode: InodeId) {
        self.pages.remove(&inode);
    }
}

impl SimWorld {
    /// Empties the page cache. Unsynced data is neither lost nor made durable by that.
    pub fn drop_page_cache(&self) {
        self.world.borrow_mut().page_cache.pages.clear();
    }
}

impl World {
    fn inode_of(&self, driver: usize, file: FileId) -> Option<InodeId> {
        let shared = || self.page_cache.shared.get(&file.0).map(|shared| shared.inode);
        self.drivers[driver].files.get(&file.0).map(|handle| handle.inode).or_else(shared)
    }

    pub(crate) fn is_cached(&self, driver: usize, file: FileId, range: &Range<u64>) -> bool {
        self.inode_of(driver, file).is_some_and(|inode| self.page_cache.has(inode, range))
    }

    pub(crate) fn note_buffered_read(&mut self, inode: InodeId, range: Range<u64>) {
        if !range.is_empty() && !self.page_cache.has(inode, &range) {
            let end = (range.end + READAHEAD_BYTES).min(self.disk.file(inode).len());
            self.page_cache.pages.entry(inode).or_default().add(range.start, end.saturating_sub(range.start));
            self.page_cache.marks.insert(inode, end.saturating_sub(1));
        }
    }

    pub(crate) fn read_cached(
        &mut self,
        driver: usize,
        file: FileId,
        offset: u64,
        target: &mut [u8],
    ) -> io::Result<()> {
        let inode = self.inode_of(driver, file).filter(|_| !self.dead).ok_or(Errno::EBADF)?;
        let (seed, range) = (self.options.seed, offset..offset + target.len() as u64);
        assert!(
            self.page_cache.has(inode, &range),
            "simulation, seed {seed}: a read would wait for the disk"
        );
        let next = range.end..self.disk.file(inode).len().min(range.end + PAGE_BYTES as u64);
        let is_marked = self.page_cache.marks.get(&inode).is_some_and(|mark| range.contains(mark));
        if is_marked && !next.is_empty() && !self.page_cache.has(inode, &next) {
            self.page_cache.readaheads += 1;
            self.note_buffered_read(inode, next);
        }
        let is_whole = self.disk.file(inode).read(offset, target) == target.len();
        if is_whole { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Updates the cache for a write, and panics if it changes pages that a socket holds. Call it before the
    /// write takes effect.
    pub(crate) fn note_write(&mut self, handle: &Handle, offset: u64, data: &[u8]) {
        if handle.is_direct() {
            if let Some(pages) = self.page_cache.pages.get_mut(&handle.inode) {
                pages.remove(offset, data.len() as u64);
            }
            return;
        }
        self.page_cache.pages.entry(handle.inode).or_default().add(offset, data.len() as u64);
        for held in self.held_within(handle.inode, offset..offset + data.len() as u64) {
            let new = &data[(held.start - offset) as usize..(held.end - offset) as usize];
            let seed = self.options.seed;
            assert!(
                self.contents(handle.inode, &held) == new,
                "simulation, seed {seed}: pages in a socket were overwritten"
            );
        }
    }

    pub(crate) fn note_truncation(&mut self, inode: InodeId, len: u64) {
        let (seed, zeroed) =
            (self.options.seed, self.held_within(inode, len..len.next_multiple_of(FOLIO_BYTES_MAX)));
        assert!(zeroed.is_empty(), "simulation, seed {seed}: pages in a socket were zeroed by a truncation");
        self.page_cache.held.retain(|held| held.inode != inode || held.range.start < len);
        if let Some(pages) = self.page_cache.pages.get_mut(&inode) {
            pages.truncate(len);
        }
    }

    /// The parts of a range that sockets still hold.
    fn held_within(&mut self, inode: InodeId, range: Range<u64>) -> Vec<Range<u64>> {
        self.release_taken();
        let of_file = self.page_cache.held.iter().filter(|held| held.inode == inode);
        let parts = of_file.map(|held| held.range.start.max(range.start)..held.range.end.min(range.end));
        parts.filter(|part| !part.is_empty()).collect()
    }

    fn release_taken(&mut self) {
        let connections = &self.network.connections;
        self.page_cache.held.retain(|held| {
            connections
                .get(&held.socket)
                .is_some_and(|it| !it.reset && it.to_client.taken() < held.stream_end)
        });
    }

    fn contents(&self, inode: InodeId, range: &Range<u64>) -> Vec<u8> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let count = self.disk.file(inode).read(range.start, &mut bytes);
        bytes.truncate(count);
        bytes
    }

    pub(crate) fn share_file(&mut self, driver: usize, file: FileId) -> io::Result<SharedFile> {
        let (inode, process) =
            (self.inode_of(driver, file).ok_or(Errno::EBADF)?, self.drivers[driver].process);
        self.descriptor_opened(process)?;
        self.disk.duplicate(inode);
        let (id, users) = (self.fresh_id(), Arc::new(()));
        self.page_cache.shared.insert(id, Shared { inode, process, users: Arc::downgrade(&users) });
        Ok(SharedFile::new(FileId(id), users))
    }

    /// Closes the shared files whose last clone was dropped.
    pub(crate) fn close_unused_shared_files(&mut self) {
        let unused: Vec<_> =
            self.page_cache.shared.extract_if(.., |_, it| it.users.strong_count() == 0).collect();
        for (_, Shared { inode, process, .. }) in unused {
            self.disk.close(inode);
            self.descriptor_closed(process);
        }
    }

    pub(crate) fn read_shared(&mut self, file: &SharedFile, range: Range<u64>) -> io::Result<Vec<u8>> {
        let inode =
            self.page_cache.shared.get(&file.id().0).filter(|_| !self.dead).ok_or(Errno::EBADF)?.inode;
        self.note_buffered_read(inode, range.clone());
        let bytes = self.contents(inode, &range);
        if bytes.len() as u64 == range.end - range.start {
            Ok(bytes)
        } else {
            Err(io::ErrorKind::UnexpectedEof.into())
        }
    }

    pub(crate) fn send_file(
        &mut self,
        socket: SocketId,
        file: &SharedFile,
        range: Range<u64>,
    ) -> io::Result<usize> {
        let inode =
            self.page_cache.shared.get(&file.id().0).filter(|_| !self.dead).ok_or(Errno::EBADF)?.inode;
        let seed = self.options.seed;
        assert!(
            self.page_cache.has(inode, &range),
            "simulation, seed {seed}: a sendfile would wait for the disk"
        );
        let connection = self.network.connections.get(&socket.0).ok_or(Errno::EBADF)?;
        connection.send_ready().ok_or(Errno::EAGAIN)??;
        let len = self.shortened_stream(connection.send_room().min((range.end - range.start) as usize));
        let bytes = self.contents(inode, &(range.start..range.start + len as u64));
        let (len, arrival) = (bytes.len(), self.schedule_poll(socket.0));
        let pipe = &mut self.network.connections.get_mut(&socket.0).ok_or(Errno::EBADF)?.to_client;
        let (arrival, stream_end) = (pipe.push(arrival, Bytes::from(bytes)), pipe.pushed());
        self.schedule_poll_at(socket.0, arrival);
        self.release_taken();
        let range = range.start..range.start + len as u64;
        self.page_cache.held.push(Held { inode, range, socket: socket.0, stream_end });
        Ok(len)
    }
}
