//! The log: one commit group fills while the previous one is written, and the segments are written afterwards.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use thalweg_benches::group::{GROUP_BYTES, Group, Pages};
use thalweg_benches::options::Options;
use thalweg_benches::wire::Produce;
use thalweg_benches::{journal, report};
use thalweg_engine::io::AlignedBuf;

use crate::checkpoint::Checkpoint;
use crate::ring::{Finished, Purpose, Ring, Source};
use crate::segment::Segments;

const GROUPS: u16 = 2;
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

/// A commit group whose write is in flight.
struct InFlightGroup {
    buffer: RegisteredBuffer,
    bytes: usize,
    members: Vec<usize>,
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
    end_offset: i64,
    /// The group that takes new batches; `None` only while it is being sealed.
    filling: Option<Group<RegisteredBuffer>>,
    /// The connection of each request in `filling`.
    members: Vec<usize>,
    spare: Option<RegisteredBuffer>,
    in_flight: Option<InFlightGroup>,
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
        let (first, second) = (numbered(0), numbered(1));
        let segment_writer = match segment_bytes {
            Some(segment_bytes) => Some(SegmentWriter {
                segments: Segments::new(&options.dir, segment_bytes, FIRST_CHUNK_NUMBER)?,
                checkpoint: Checkpoint::new(&options.dir, options.journal_bytes, CHECKPOINT_NUMBER)?,
            }),
            None => None,
        };
        let mut buffers = vec![&first.buffer, &second.buffer];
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
            end_offset: 0,
            filling: Some(Group::new(first)),
            members: Vec::new(),
            spare: Some(second),
            in_flight: None,
            segment_writer,
        })
    }

    /// Offset of the next record.
    pub fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// Appends the batches of a request from connection `member`. Returns their first offset, or `None` if there is no buffer space.
    ///
    /// # Errors
    /// If CRC checks are enabled and the CRC is wrong.
    pub fn append(&mut self, produce: &Produce<'_>, member: usize) -> io::Result<Option<i64>> {
        let bytes = produce.batch_bytes;
        let Some(filling) =
            self.filling.as_mut().filter(|filling| filling.takes_all(produce.batch_count, bytes))
        else {
            return Ok(None);
        };
        if self.segment_writer.as_ref().is_some_and(|behind| !behind.segments.has_room(bytes)) {
            return Ok(None);
        }
        if self.checks_crc && !produce.crc_ok() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a batch with a wrong CRC"));
        }
        let base_offset = self.end_offset;
        for batch in produce.batches() {
            filling.push(self.end_offset, batch.bytes);
            self.end_offset += i64::from(batch.records);
            if let Some(behind) = &mut self.segment_writer {
                behind.segments.append(batch.bytes);
            }
        }
        self.members.push(member);
        report::BATCHES.add(produce.batch_count as u64);
        Ok(Some(base_offset))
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
        let Some(bytes) = self.filling.as_ref().filter(|group| !group.is_empty()).map(Group::padded_bytes)
        else {
            return Ok(());
        };
        if self.in_flight.is_some() {
            return Ok(());
        }
        if let (Some(fresh_bytes), 0) = (self.fresh_bytes, self.cursor.next(bytes)) {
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
        let (Some(full), Some(spare)) = (self.filling.take(), self.spare.take()) else {
            unreachable!("two groups, and none is in flight")
        };
        self.filling = Some(Group::new(spare));
        self.sequence += 1;
        let (buffer, bytes) = full.seal(self.sequence);
        let position = self.cursor.take(bytes);
        let source = Source { start: buffer.buffer.as_ptr(), bytes, number: buffer.number };
        let file = self.journal.as_raw_fd();
        // SAFETY: the buffer's memory is on the heap, and stays in `in_flight` untouched
        // until the write has finished.
        unsafe { ring.write(Purpose::Commit, 0, file, source, position, self.durable) };
        self.in_flight = Some(InFlightGroup { buffer, bytes, members: std::mem::take(&mut self.members) });
        Ok(())
    }

    /// Handles the completion of the commit in flight. Returns the connection of each of its requests.
    ///
    /// # Errors
    /// If the write failed, after which durability cannot be guaranteed.
    pub fn committed(&mut self, finished: Finished) -> io::Result<Vec<usize>> {
        let Some(InFlightGroup { buffer, bytes, members }) = self.in_flight.take() else {
            unreachable!("a commit finished that was never started")
        };
        finished.wrote(bytes)?;
        self.spare = Some(buffer);
        report::COMMITS.add(1);
        report::JOURNAL_BYTES.add(bytes as u64);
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
