//! Compares a segment's offset index and time index with its batches, in one streaming pass.
//!
//! The writer chooses which batches get entries. A Kafka follower indexes a whole fetch response at once,
//! with the position of its first batch and the last offset of its last batch.

use std::io;
use std::path::{Path, PathBuf};

use thalweg_engine_format::format::names::SegmentFileKind;
use thalweg_engine_format::format::names::SegmentFileKind::OffsetIndex;
use thalweg_engine_format::format::{index, time_index};
use thalweg_engine_format::unit::Offset;
use thalweg_protocol::batch::MAGIC;

use super::segment::Batch;
use super::source::{Source, is_zero};

/// The entries of an index file, which may end in preallocated zeros.
struct Entries<const BYTES: usize> {
    source: Source,
    position: u64,
}

impl<const BYTES: usize> Entries<BYTES> {
    fn peek(&mut self) -> io::Result<Option<[u8; BYTES]>> {
        let entry = self.source.bytes(self.position, BYTES)?.first_chunk().copied();
        // Timestamp 0 at the base offset is a legal first entry of a time index, and all zeros.
        if self.position == 0
            && BYTES == time_index::ENTRY_BYTES
            && !is_zero(self.source.bytes(0, 2 * BYTES)?)
        {
            return Ok(entry);
        }
        Ok(entry.filter(|entry| !is_zero(entry)))
    }

    fn fault(&self, what: String) -> Fault {
        Fault::Wrong(format!("the entry at byte {} {what}", self.position))
    }

    /// Checks that only zeros follow the entries. Call it after the last batch.
    fn finish(&mut self) -> Result<(), Fault> {
        if self.peek()?.is_some() {
            return Err(self.fault("lies beyond the end of the segment".to_owned()));
        }
        if let Some(at) = self.source.next_non_zero(self.position)? {
            return Err(Fault::Wrong(format!("byte {at} follows the last entry and is not zero")));
        }
        if !self.source.len.is_multiple_of(BYTES as u64) {
            return Err(Fault::Wrong(format!("its {} bytes are not a multiple of {BYTES}", self.source.len)));
        }
        Ok(())
    }
}

pub(super) enum Fault {
    Wrong(String),
    /// The file has lost its content, which a broker detects.
    Empty,
    Io(io::Error),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        Fault::Io(error)
    }
}

enum Kind {
    Offset {
        entries: Entries<{ index::ENTRY_BYTES }>,
        /// Whether a batch has been seen at the position of the next entry.
        is_placed: bool,
    },
    Time {
        entries: Entries<{ time_index::ENTRY_BYTES }>,
        indexed: i64,
        largest: i64,
    },
}

/// The check of one index file. Only its first fault is reported.
pub(super) struct Index {
    pub path: PathBuf,
    base_offset: Offset,
    state: Result<Kind, Fault>,
}

impl Index {
    pub fn open(path: &Path, base_offset: Offset, file: SegmentFileKind) -> Index {
        let kind = |source| match file {
            OffsetIndex => Kind::Offset { entries: Entries { source, position: 0 }, is_placed: false },
            _ => Kind::Time { entries: Entries { source, position: 0 }, indexed: -1, largest: -1 },
        };
        Index { path: path.to_owned(), base_offset, state: Source::open(path).map(kind).map_err(Fault::Io) }
    }

    pub fn push(&mut self, batch: &Batch) {
        let checked = match &mut self.state {
            Ok(Kind::Offset { entries, is_placed }) => {
                check_offsets(entries, is_placed, self.base_offset, batch)
            }
            Ok(Kind::Time { entries, indexed, largest }) => {
                *largest = batch.header.max_timestamp.max(*largest);
                check_times(entries, indexed, *largest, self.base_offset, batch)
            }
            Err(_) => Ok(()),
        };
        if let Err(fault) = checked {
            self.state = Err(fault);
        }
    }

    /// Finishes the check. A closed segment's time index must end with its greatest timestamp, which retention uses.
    pub fn finish(self, is_closed: bool) -> Result<(), Fault> {
        match self.state? {
            Kind::Offset { mut entries, .. } => entries.finish(),
            Kind::Time { mut entries, indexed, largest } => {
                entries.finish()?;
                match (is_closed && indexed.max(0) < largest, entries.source.len) {
                    (false, _) => Ok(()),
                    (true, 0) => Err(Fault::Empty),
                    (true, _) => Err(Fault::Wrong(format!(
                        "it ends at timestamp {indexed}, but the segment reaches {largest}"
                    ))),
                }
            }
        }
    }
}

fn check_offsets(
    entries: &mut Entries<8>,
    is_placed: &mut bool,
    base_offset: Offset,
    batch: &Batch,
) -> Result<(), Fault> {
    let Some([a, b, c, d, position @ ..]) = entries.peek()? else { return Ok(()) };
    let offset = base_offset.saturating_add(i32::from_be_bytes([a, b, c, d]).into());
    let position = u64::from(u32::from_be_bytes(position));
    *is_placed |= position == batch.position;
    if !*is_placed && position < batch.position {
        return Err(entries.fault(format!("has position {position}, where no further batch begins")));
    }
    if !*is_placed || offset > batch.header.last_offset {
        return Ok(());
    }
    // Kafka before 1.1 indexed first offsets.
    let is_first =
        position == batch.position && (offset == batch.header.base_offset || batch.header.format < MAGIC);
    if offset != batch.header.last_offset && !is_first {
        return Err(entries
            .fault(format!("has offset {offset}, which does not match the batch at position {position}")));
    }
    *is_placed = false;
    entries.position += index::ENTRY_BYTES as u64;
    Ok(())
}

fn check_times(
    entries: &mut Entries<12>,
    indexed: &mut i64,
    largest: i64,
    base_offset: Offset,
    batch: &Batch,
) -> Result<(), Fault> {
    while let Some([timestamp @ .., a, b, c, d]) = entries.peek()? {
        let (timestamp, relative) = (i64::from_be_bytes(timestamp), i32::from_be_bytes([a, b, c, d]));
        let offset = base_offset.saturating_add(relative.into());
        // The largest relative offset stands for all later ones.
        if offset > batch.header.last_offset || relative == i32::MAX && timestamp > largest {
            break;
        }
        if timestamp != largest || timestamp <= *indexed || relative < 0 {
            let what = format!(
                "has timestamp {timestamp} for offset {offset}, but the largest up to there is {largest}"
            );
            return Err(entries.fault(what));
        }
        *indexed = timestamp;
        entries.position += time_index::ENTRY_BYTES as u64;
    }
    Ok(())
}
