//! The log: one commit group fills while up to two are written, and the segments are written afterwards.
//! The writes may complete in any order, but the groups are committed in the order of the log.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use thalweg_benches::group::{GROUP_BYTES, Group, Pages};
use thalweg_benches::options::Options;
use thalweg_benches::wire::Produce;
use thalweg_benches::{journal, report};
use thalweg_engine_core::io::AlignedBuf;

use crate::checkpoint::Checkpoint;
use crate::ring::{Finished, Purpose, Ring, Source};
use crate::segment::Segments;
use crate::tail::{Entry, Tail};

/// A smaller group waits for the commit in flight. The disk is then not the limit, and more commits only cost CPU.
const SECOND_COMMIT_BYTES_MIN: usize = 64 << 10;
const GROUPS: u16 = 3;
const CHECKPOINT_NUMBER: u16 = GROUPS;
const FIRST_CHUNK_NUMBER: u16 = GROUPS + 1;

/// A group's memory, with its number among the registered buffers.
struct RegisteredBuffer {
    buffer: AlignedBuf,
    number: u16,
}

impl Pages for RegisteredBuffer {
    fn pages(&mut self) -> &mut [u8] {
        &mut self.buffer
    }
}

/// A commit group whose write, or that of an earlier group, is in flight.
struct InFlightGroup {
    buffer: RegisteredBuffer,
    bytes: usize,
    batches: usize,
    members: Vec<usize>,
    is_written: bool,
}

struct SegmentWriter {
    segments: Segments,
    checkpoint: Checkpoint,
}

pub struct Log {
    journal: File,
    cursor: journal::Cursor,
    /// With `--once`, the size of the journal, which replaces the segments: each pass over it writes to newly
    /// allocated blocks.
    fresh_bytes: Option<u64>,
    durable: bool,
    checks_crc: bool,
    sequence: u64,
    pub tail: Tail,
    /// The base offsets of the latest request's batches.
    base_offsets: Vec<i64>,
    /// The group that takes new batches.
    filling: Group<RegisteredBuffer>,
    /// The connection of each request in `filling`.
    members: Vec<usize>,
    spare: Vec<RegisteredBuffer>,
    in_flight: VecDeque<InFlightGroup>,
    segment_writer: Option<SegmentWriter>,
}

impl Log {
    /// Without `segment_bytes` there is only the journal. With `once`, the journal replaces the segments.
    ///
    /// # Errors
    /// The same as for open(2) and write(2) of the files in `options.dir`.
    pub fn new(
        ring: &mut Ring,
        options: &Options,
        path: &Path,
        segment_bytes: Option<u64>,
        once: bool,
    ) -> io::Result<Log> {
        let numbered = |number| RegisteredBuffer { buffer: AlignedBuf::zeroed(GROUP_BYTES), number };
        let (first, spare) = (numbered(0), Vec::from_iter((1..GROUPS).map(numbered)));
        let segment_writer = match segment_bytes {
            Some(segment_bytes) => Some(SegmentWriter {
                segments: Segments::new(&options.dir, segment_bytes, FIRST_CHUNK_NUMBER)?,
                checkpoint: Checkpoint::new(&options.dir, options.journal_bytes, CHECKPOINT_NUMBER)?,
            }),
            None => None,
        };
        let mut buffers = vec![&first.buffer];
        buffers.extend(spare.iter().map(|spare| &spare.buffer));
        if let Some(SegmentWriter { segments, checkpoint }) = &segment_writer {
            buffers.push(checkpoint.buffer());
            buffers.extend(segments.buffers());
        }
        // SAFETY: this log owns all the buffers, and lives as long as the process.
        unsafe { ring.register(&buffers) };
        // Each write carries its own sync flag, so one descriptor serves both durable and non-durable runs.
        let journal = journal::open(path, false)?;
        ring.register_file(journal.as_raw_fd())?;
        Ok(Log {
            journal,
            cursor: journal::Cursor::new(options.journal_bytes),
            fresh_bytes: once.then_some(options.journal_bytes),
            durable: options.durable,
            checks_crc: options.crc,
            sequence: 0,
            tail: Tail::default(),
            base_offsets: Vec::new(),
            filling: Group::new(first),
            members: Vec::new(),
            spare,
            in_flight: VecDeque::new(),
            segment_writer,
        })
    }

    pub fn has_room(&self, produce: &Produce<'_>) -> bool {
        self.filling.takes_all(produce.batch_count, produce.batch_bytes)
            && self.segments().is_none_or(|segments| segments.has_room(produce.batch_bytes))
    }

    /// Appends the batches of a request from connection `member`, and returns their base offsets. Check
    /// [`Log::has_room`] first.
    ///
    /// # Errors
    /// If a partition does not exist, or if CRC checks are enabled and a CRC is wrong.
    pub fn append(&mut self, produce: &Produce<'_>, member: usize) -> io::Result<impl Iterator<Item = i64>> {
        if self.checks_crc && !produce.crc_ok() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a batch with a wrong CRC"));
        }
        let topic = self.tail.resolve(produce.topic);
        self.base_offsets.clear();
        for batch in produce.batches() {
            let base_offset = self.tail.append(topic, batch)?;
            self.base_offsets.push(base_offset);
            self.filling.push(base_offset, batch.bytes);
            if let Some(behind) = &mut self.segment_writer {
                behind.segments.append(batch.bytes);
                self.evict();
            }
        }
        self.members.push(member);
        report::BATCHES.add(produce.batch_count as u64);
        Ok(self.base_offsets.iter().copied())
    }

    /// Appends a committed batch of the tail to `out`, with its base offset.
    pub fn read(&self, entry: &Entry, out: &mut Vec<u8>) {
        let Some(segments) = self.segments() else { unreachable!("a batch in memory without segments") };
        out.extend_from_slice(&entry.base_offset.to_be_bytes());
        segments.read(entry.position + size_of::<i64>() as u64..entry.position + entry.bytes as u64, out);
    }

    fn segments(&self) -> Option<&Segments> {
        self.segment_writer.as_ref().map(|writer| &writer.segments)
    }

    /// Drops the batches from the tail that are no longer in memory. Without segments, that is all of them.
    fn evict(&mut self) {
        self.tail.evict_below(self.segments().map_or(u64::MAX, Segments::memory_start));
    }

    /// At the end of a loop iteration, starts a commit of the new batches, and any segment and checkpoint work.
    ///
    /// # Errors
    /// The same as for [`Segments::pump`] and [`journal::renew`].
    pub fn pump(&mut self, ring: &mut Ring) -> io::Result<()> {
        self.commit(ring)?;
        if let Some(SegmentWriter { segments, checkpoint }) = &mut self.segment_writer {
            segments.pump(ring)?;
            checkpoint.pump(ring, segments);
        }
        Ok(())
    }

    fn commit(&mut self, ring: &mut Ring) -> io::Result<()> {
        let bytes = self.filling.padded_bytes();
        let may_overlap = bytes >= SECOND_COMMIT_BYTES_MIN && !ring.techniques().is_lockstep();
        if self.filling.is_empty() || self.spare.is_empty() || !(self.in_flight.is_empty() || may_overlap) {
            return Ok(());
        }
        if let (Some(fresh_bytes), 0) = (self.fresh_bytes, self.cursor.next(bytes)) {
            // The blocks of a write in flight must stay.
            if !self.in_flight.is_empty() {
                return Ok(());
            }
            journal::renew(&self.journal, fresh_bytes)?;
        }
        if let Some(SegmentWriter { segments, checkpoint }) = &mut self.segment_writer {
            let position = self.cursor.next(bytes);
            if !checkpoint.admits(position, bytes) {
                report::JOURNAL_STALLS.add(1);
                return Ok(());
            }
            checkpoint.enter(position, bytes, segments.appended());
        }
        let Some(spare) = self.spare.pop() else { unreachable!("a commit without a spare buffer") };
        let full = std::mem::replace(&mut self.filling, Group::new(spare));
        let (batches, members) = (full.batches() as usize, std::mem::take(&mut self.members));
        self.sequence += 1;
        let (buffer, bytes) = full.seal(self.sequence);
        let position = self.cursor.take(bytes);
        let source = Source { start: buffer.buffer.as_ptr(), bytes, number: buffer.number };
        let file = self.journal.as_raw_fd();
        // SAFETY: the buffer's memory is on the heap, and stays in `in_flight` untouched
        // until the write has finished.
        unsafe { ring.write(Purpose::Commit, buffer.number.into(), file, source, position, self.durable) };
        self.in_flight.push_back(InFlightGroup { buffer, bytes, batches, members, is_written: false });
        Ok(())
    }

    /// Handles the completion of a group's write. Returns the connection of each request that is now committed.
    ///
    /// # Errors
    /// If the write failed, after which durability cannot be guaranteed.
    pub fn committed(&mut self, finished: Finished) -> io::Result<Vec<usize>> {
        let is_finished = |group: &&mut InFlightGroup| usize::from(group.buffer.number) == finished.index;
        let Some(group) = self.in_flight.iter_mut().find(is_finished) else {
            unreachable!("a commit finished that was never started")
        };
        finished.wrote(group.bytes)?;
        group.is_written = true;
        let mut members = Vec::new();
        while let Some(group) = self.in_flight.pop_front_if(|group| group.is_written) {
            members.extend(group.members);
            self.tail.commit(group.batches);
            self.spare.push(group.buffer);
            report::COMMITS.add(1);
            report::JOURNAL_BYTES.add(group.bytes as u64);
        }
        self.evict();
        Ok(members)
    }

    /// Handles the completion of any other file operation.
    ///
    /// # Errors
    /// The same as for [`Segments::finish`] and [`Checkpoint::finish`].
    pub fn finish(&mut self, ring: &mut Ring, finished: Finished) -> io::Result<()> {
        let Some(SegmentWriter { segments, checkpoint }) = &mut self.segment_writer else {
            unreachable!("{finished:?} without segments")
        };
        match finished.purpose {
            Purpose::SegmentSync | Purpose::CheckpointWrite => checkpoint.finish(ring, segments, finished),
            _ => segments.finish(ring, finished),
        }
    }
}
