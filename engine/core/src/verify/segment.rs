//! Splits a segment file into valid batches and the bytes between them.

use std::io;
use std::ops::Range;
use std::path::Path;

use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::state::{Produced, TransactionMarker};
use thalweg_engine_format::unit::Offset;
use thalweg_protocol::batch::{BATCH_LENGTH_AT, BatchView, HEADER_BYTES, MAGIC, MAGIC_AT};

use super::source::Source;

/// A batch whose CRC matches. The CRC covers neither its offsets nor its leader epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    pub header: BatchHeader,
    pub position: u64,
    /// The producer, if the batch has records of a transaction.
    pub transaction: Option<i64>,
    pub marker: Option<TransactionMarker>,
    pub is_control: bool,
    /// Whether the batch has fewer records than offsets, which only compaction causes.
    pub is_compacted: bool,
    /// Whether the first record has no key, which shows that the batch was not compacted.
    pub is_keyless: bool,
}

impl Batch {
    pub fn end(&self) -> Offset {
        self.header.last_offset.saturating_add(1)
    }
}

/// A range of invalid bytes, up to the next valid batch or the end of the file.
#[derive(Debug)]
pub(super) struct Invalid {
    pub bytes: Range<u64>,
    pub why: String,
    /// The base offset of the next valid batch.
    pub next_offset: Option<Offset>,
}

pub(super) enum Piece {
    Batch(Batch),
    Invalid(Invalid),
    /// The file has only zeros from this position on.
    Zeros(u64),
}

pub(super) struct SegmentReader {
    pub source: Source,
    position: u64,
    /// The offsets that a batch of this segment can have.
    offsets: Range<Offset>,
}

impl SegmentReader {
    pub fn open(path: &Path, offsets: Range<Offset>) -> io::Result<SegmentReader> {
        Ok(SegmentReader { source: Source::open(path)?, position: 0, offsets })
    }

    pub fn next(&mut self) -> io::Result<Option<Piece>> {
        let start = self.position;
        if start >= self.source.len {
            return Ok(None);
        }
        let why = match self.header_at(start)? {
            Ok(header) => {
                self.position += header.total_bytes as u64;
                return Ok(Some(Piece::Batch(self.describe(header, start)?)));
            }
            Err(why) => why,
        };
        if self.source.next_non_zero(start)?.is_none() {
            self.position = self.source.len;
            return Ok(Some(Piece::Zeros(start)));
        }
        let next = self.find_next(start)?;
        self.position = next.map_or(self.source.len, |(position, _)| position);
        let next_offset = next.map(|(_, offset)| offset);
        Ok(Some(Piece::Invalid(Invalid { bytes: start..self.position, why, next_offset })))
    }

    /// The header of the valid batch at `position`, or why there is none.
    fn header_at(&mut self, position: u64) -> io::Result<Result<BatchHeader, String>> {
        let header = match BatchHeader::decode(self.source.bytes(position, HEADER_BYTES)?) {
            Ok(header) => header,
            Err(why) => return Ok(Err(why)),
        };
        let (total, left) = (header.total_bytes, self.source.len - position);
        if total as u64 > left {
            return Ok(Err(format!("a batch of {total} bytes exceeds the {left} bytes left in the file")));
        }
        let mut checksum = header.checksum();
        self.source.stream(position, total, |part| checksum.add(part))?;
        let (crc, stored) = (checksum.value(), header.crc);
        Ok(if crc == stored {
            Ok(header)
        } else {
            Err(format!("batch CRC {crc:#010x}, expected {stored:#010x}"))
        })
    }

    fn describe(&mut self, header: BatchHeader, position: u64) -> io::Result<Batch> {
        let mut batch = Batch {
            header,
            position,
            transaction: None,
            marker: None,
            is_control: false,
            is_compacted: false,
            is_keyless: false,
        };
        if header.format != MAGIC {
            return Ok(batch);
        }
        // Parse only the batch's first bytes. They hold a whole marker, or the first record apart from a long value.
        let mut front = [0; FRONT_BYTES];
        let len = header.total_bytes.min(FRONT_BYTES);
        front[..len].copy_from_slice(self.source.bytes(position, len)?);
        front[BATCH_LENGTH_AT..][..4].copy_from_slice(&((len - BATCH_LENGTH_AT - 4) as i32).to_be_bytes());
        let Ok(view) = BatchView::parse(&front[..len]) else { return Ok(batch) };
        batch.is_control = view.is_control();
        batch.is_compacted = view.count() <= view.last_offset_delta();
        batch.is_keyless = view.records().is_ok() && view.count() > 0 && begins_without_key(view.body());
        match Produced::of(&view) {
            Some(Produced::Marker(marker)) => batch.marker = Some(marker),
            Some(Produced::Records { claim, is_transactional: true }) if view.count() > 0 => {
                batch.transaction = Some(claim.producer_id);
            }
            _ => (),
        }
        Ok(batch)
    }

    /// The position and base offset of the first valid batch after the invalid one at `start`.
    fn find_next(&mut self, start: u64) -> io::Result<Option<(u64, Offset)>> {
        // The length field is probably intact. Trying it first also skips batches that are embedded in a
        // record's value.
        if let Ok(header) = BatchHeader::decode(self.source.bytes(start, HEADER_BYTES)?) {
            let after = start + header.total_bytes as u64;
            if let Some(offset) = self.candidate_at(after)? {
                return Ok(Some((after, offset)));
            }
        }
        let mut position = start + 1;
        // A batch has a non-zero length field, so it cannot begin deep in a run of zeros.
        while let Some(non_zero) = self.source.next_non_zero(position)? {
            position = position.max(non_zero.saturating_sub(MAGIC_AT as u64));
            let offsets = self.offsets.clone();
            let bytes = self.source.bytes(position, SEARCH_BYTES + MAGIC_AT)?;
            match bytes.windows(MAGIC_AT + 1).position(|front| is_plausible(front, &offsets)) {
                Some(at) => position += at as u64,
                None => {
                    position += SEARCH_BYTES as u64;
                    continue;
                }
            }
            if let Some(offset) = self.candidate_at(position)? {
                return Ok(Some((position, offset)));
            }
            position += 1;
        }
        Ok(None)
    }

    fn candidate_at(&mut self, position: u64) -> io::Result<Option<Offset>> {
        let offsets = self.offsets.clone();
        if !is_plausible(self.source.bytes(position, MAGIC_AT + 1)?, &offsets) {
            return Ok(None);
        }
        Ok(self.header_at(position)?.ok().map(|header| header.base_offset))
    }

    /// Makes the search after invalid bytes skip batches below `offset`.
    pub fn advance_to(&mut self, offset: Offset) {
        self.offsets.start = offset;
    }
}

const FRONT_BYTES: usize = 128;
const SEARCH_BYTES: usize = 4096;

fn is_plausible(front: &[u8], offsets: &Range<Offset>) -> bool {
    front.get(MAGIC_AT).is_some_and(|magic| *magic <= MAGIC as u8)
        && front
            .first_chunk()
            .is_some_and(|offset| offsets.contains(&Offset::new(i64::from_be_bytes(*offset))))
        && front[BATCH_LENGTH_AT..][..4] != [0; 4]
}

/// A record begins with four fields that end in a byte without the high bit: length, attributes, timestamp delta and offset delta.
/// The key's length follows, where -1 is the zigzag varint 1.
fn begins_without_key(records: &[u8]) -> bool {
    records.split_inclusive(|byte| byte & 0x80 == 0).nth(4) == Some(&[1])
}
