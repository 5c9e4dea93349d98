//! Writes the journaled batches a second time, to segments: in full chunks, with direct I/O, and in log order.
//!
//! Space is preallocated in steps, the next segment is created while the current one fills, and old ones are
//! removed after a checkpoint. None of that delays an append, unless all chunks are waiting for the disk.
//! The chunks form a ring buffer, so they always hold the newest bytes of the log, which consumers read.

use std::collections::VecDeque;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use slab::Slab;
use thalweg_benches::report;
use thalweg_engine_core::io::AlignedBuf;

use crate::ring::{Finished, Purpose, Ring, Source};

const CHUNK_BYTES: usize = 1 << 20;
/// Enough chunks for three commit groups, so that the journal does not wait for segment writes.
const CHUNKS: usize = 14;
pub const MEMORY_BYTES: u64 = (CHUNKS * CHUNK_BYTES) as u64;
const WRITES_MAX: usize = 4;
/// The step size of preallocation. Segment sizes are multiples of it.
pub const ALLOCATE_BYTES: u64 = 64 << 20;
/// Another step is preallocated when less than this is left.
const ALLOCATED_AHEAD_MIN: u64 = 32 << 20;
/// The number of full segments that are kept besides the active one.
const RETIRED_KEPT: usize = 1;

const _: () = assert!(ALLOCATE_BYTES.is_multiple_of(CHUNK_BYTES as u64));

struct SegmentFile {
    path: CString,
    file: Option<File>,
    /// The file position of the next chunk.
    position: u64,
    allocated: u64,
    is_allocating: bool,
    /// Whether the file's directory entry is durable, so that the file may be written.
    is_ready: bool,
    writes: usize,
    /// Whether the file has completed writes that are not synced yet.
    is_dirty: bool,
}

/// A chunk with its position in the stream of all appended bytes.
struct Chunk {
    buffer: AlignedBuf,
    start: u64,
    /// The file that the chunk is being written to.
    file: usize,
}

pub struct Segments {
    dir: PathBuf,
    dir_file: File,
    segment_bytes: u64,
    chunks: Vec<Chunk>,
    /// Number of the first chunk among the registered buffers.
    first_number: u16,
    full: VecDeque<usize>,
    writing: Vec<usize>,
    appended: u64,
    files: Slab<SegmentFile>,
    made: u64,
    current: Option<usize>,
    next: Option<usize>,
    retired: VecDeque<usize>,
}

impl Segments {
    /// `segment_bytes`: a multiple of [`ALLOCATE_BYTES`].
    ///
    /// # Errors
    /// The same as for open(2) of the directory, and unlink(2) of a former run's segments.
    pub fn new(dir: &Path, segment_bytes: u64, first_number: u16) -> io::Result<Segments> {
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            let base_offset = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".log"));
            if base_offset.is_some_and(|digits| digits.len() == 20 && digits.parse::<u64>().is_ok()) {
                std::fs::remove_file(path)?;
            }
        }
        let chunk = |_| Chunk { buffer: AlignedBuf::zeroed(CHUNK_BYTES), start: 0, file: 0 };
        Ok(Segments {
            dir: dir.to_path_buf(),
            dir_file: File::open(dir)?,
            segment_bytes,
            chunks: (0..CHUNKS).map(chunk).collect(),
            first_number,
            full: VecDeque::new(),
            writing: Vec::new(),
            appended: 0,
            files: Slab::new(),
            made: 0,
            current: None,
            next: None,
            retired: VecDeque::new(),
        })
    }

    /// The chunks' memory, to register from `first_number` on.
    pub fn buffers(&self) -> impl Iterator<Item = &AlignedBuf> {
        self.chunks.iter().map(|chunk| &chunk.buffer)
    }

    /// Bytes appended so far.
    pub fn appended(&self) -> u64 {
        self.appended
    }

    /// The log position below which all bytes are written to segments, though not necessarily synced.
    pub fn written(&self) -> u64 {
        let waiting = self.full.iter().chain(&self.writing).map(|chunk| self.chunks[*chunk].start);
        waiting.min().unwrap_or(self.appended - self.appended % CHUNK_BYTES as u64)
    }

    /// The log position from which all bytes are in memory.
    pub fn memory_start(&self) -> u64 {
        self.appended.saturating_sub(MEMORY_BYTES)
    }

    pub fn has_room(&self, bytes: usize) -> bool {
        self.appended + bytes as u64 <= self.written() + MEMORY_BYTES
    }

    /// Copies `bytes` into the chunks.
    ///
    /// # Panics
    /// If there is no space. Check [`Segments::has_room`] first.
    pub fn append(&mut self, mut bytes: &[u8]) {
        assert!(self.has_room(bytes.len()), "an append without room");
        while !bytes.is_empty() {
            let (chunk, filled) = locate(self.appended);
            let (now, later) = bytes.split_at(bytes.len().min(CHUNK_BYTES - filled));
            self.chunks[chunk].buffer[filled..filled + now.len()].copy_from_slice(now);
            self.appended += now.len() as u64;
            if filled + now.len() == CHUNK_BYTES {
                self.chunks[chunk].start = self.appended - CHUNK_BYTES as u64;
                self.full.push_back(chunk);
            }
            bytes = later;
        }
    }

    /// Appends the bytes at `positions` to `out`.
    ///
    /// # Panics
    /// If they begin below [`Segments::memory_start`].
    pub fn read(&self, mut positions: Range<u64>, out: &mut Vec<u8>) {
        assert!(positions.start >= self.memory_start(), "a read of overwritten bytes");
        while !positions.is_empty() {
            let (chunk, at) = locate(positions.start);
            let bytes = (CHUNK_BYTES - at).min((positions.end - positions.start) as usize);
            out.extend_from_slice(&self.chunks[chunk].buffer[at..at + bytes]);
            positions.start += bytes as u64;
        }
    }

    /// Starts every file creation, allocation and write that is ready.
    ///
    /// # Errors
    /// A path with a zero byte in it.
    pub fn pump(&mut self, ring: &mut Ring) -> io::Result<()> {
        self.make_next(ring)?;
        self.allocate_ahead(ring);
        while self.writing.len() < WRITES_MAX && !self.full.is_empty() && self.roll() {
            let Some(current) = self.current else { break };
            let file = &mut self.files[current];
            let (Some(open), true) = (&file.file, file.position < file.allocated) else { break };
            let Some(chunk) = self.full.pop_front() else { break };
            let source = Source {
                start: self.chunks[chunk].buffer.as_ptr(),
                bytes: CHUNK_BYTES,
                number: self.first_number + chunk as u16,
            };
            // SAFETY: a chunk's memory lives as long as the floor, and is filled again only after this write.
            unsafe {
                ring.write(Purpose::SegmentWrite, chunk, open.as_raw_fd(), source, file.position, false)
            };
            file.position += CHUNK_BYTES as u64;
            file.writes += 1;
            self.chunks[chunk].file = current;
            self.writing.push(chunk);
        }
        Ok(())
    }

    fn make_next(&mut self, ring: &mut Ring) -> io::Result<()> {
        let half = |at: usize| self.files[at].position >= self.segment_bytes / 2;
        if self.next.is_some() || !self.current.is_none_or(half) {
            return Ok(());
        }
        let path = self.dir.join(format!("{:020}.log", self.made * self.segment_bytes));
        let path = CString::new(path.as_os_str().as_bytes())?;
        let next = self.files.insert(SegmentFile {
            path,
            file: None,
            position: 0,
            allocated: 0,
            is_allocating: false,
            is_ready: false,
            writes: 0,
            is_dirty: false,
        });
        self.made += 1;
        self.next = Some(next);
        // SAFETY: the path's bytes are on the heap and stay with the file, which is
        // not dropped before it is open.
        unsafe { ring.create(next, &self.files[next].path) }
        Ok(())
    }

    fn allocate_ahead(&mut self, ring: &mut Ring) {
        let Some(current) = self.current else { return };
        let file = &self.files[current];
        if file.allocated < self.segment_bytes && file.allocated - file.position < ALLOCATED_AHEAD_MIN {
            self.allocate(ring, current);
        }
    }

    fn allocate(&mut self, ring: &mut Ring, index: usize) {
        let file = &mut self.files[index];
        if let (Some(open), false) = (&file.file, file.is_allocating) {
            file.is_allocating = true;
            ring.allocate(index, open.as_raw_fd(), file.allocated, ALLOCATE_BYTES);
        }
    }

    /// Rolls to the next segment if the current one is full. Returns whether a segment is ready for writes.
    fn roll(&mut self) -> bool {
        if self.current.is_some_and(|at| self.files[at].position < self.segment_bytes) {
            return true;
        }
        let Some(next) = self.next.filter(|next| self.files[*next].is_ready) else { return false };
        self.next = None;
        if let Some(full) = self.current.replace(next) {
            self.retired.push_back(full);
            report::SEGMENT_ROLLS.add(1);
        }
        true
    }

    /// Handles the completion of a segment operation.
    ///
    /// # Errors
    /// If the write, allocation, open or sync failed, after which durability cannot be guaranteed.
    pub fn finish(&mut self, ring: &mut Ring, finished: Finished) -> io::Result<()> {
        let index = finished.index;
        match finished.purpose {
            Purpose::SegmentWrite => self.wrote(finished)?,
            Purpose::SegmentOpen => {
                // SAFETY: open has just returned this descriptor, so nothing else owns it.
                self.files[index].file = Some(unsafe { File::from_raw_fd(finished.result()?) });
                self.allocate(ring, index);
            }
            Purpose::SegmentAllocate => {
                finished.result()?;
                let file = &mut self.files[index];
                file.is_allocating = false;
                file.allocated += ALLOCATE_BYTES;
                if !file.is_ready {
                    ring.sync_directory(index, self.dir_file.as_raw_fd());
                }
            }
            Purpose::DirectorySync => {
                finished.result()?;
                self.files[index].is_ready = true;
            }
            Purpose::SegmentUnlink => {
                finished.result()?;
                self.files.remove(index);
            }
            other => unreachable!("{other:?} is not of the segments"),
        }
        Ok(())
    }

    fn wrote(&mut self, finished: Finished) -> io::Result<()> {
        finished.wrote(CHUNK_BYTES)?;
        let chunk = finished.index;
        self.writing.retain(|writing| *writing != chunk);
        let file = &mut self.files[self.chunks[chunk].file];
        file.writes -= 1;
        file.is_dirty = true;
        report::SEGMENT_BYTES.add(CHUNK_BYTES as u64);
        Ok(())
    }

    /// Starts an fdatasync of each file with unsynced writes, and returns their number.
    pub fn sync(&mut self, ring: &mut Ring) -> usize {
        let dirty = self.files.iter_mut().filter(|(_, file)| file.is_dirty);
        let mut syncs = 0;
        for (index, file) in dirty {
            if let Some(open) = &file.file {
                file.is_dirty = false;
                ring.sync(index, open.as_raw_fd());
                syncs += 1;
            }
        }
        syncs
    }

    /// After a checkpoint, removes the oldest segments beyond those that are kept.
    pub fn retire(&mut self, ring: &mut Ring) {
        while self.retired.len() > RETIRED_KEPT {
            let oldest = self.retired[0];
            let file = &mut self.files[oldest];
            if file.writes > 0 || file.is_dirty {
                return;
            }
            // Close the file before it is unlinked, so that the unlink frees its blocks, on a kernel worker thread.
            file.file = None;
            self.retired.pop_front();
            // SAFETY: the path's bytes are on the heap and stay with the file until the unlink has finished.
            unsafe { ring.unlink(oldest, &self.files[oldest].path) }
        }
    }
}

/// The chunk that holds a log position, and the position within that chunk.
fn locate(position: u64) -> (usize, usize) {
    let at = (position % MEMORY_BYTES) as usize;
    (at / CHUNK_BYTES, at % CHUNK_BYTES)
}
