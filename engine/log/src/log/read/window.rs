//! The buffers of one read: a window of a segment, which grows from a first batch as it is read. It decodes headers and
//! validates batches. The window of a fetch adds spans for them.
//!
//! Invariant: a validation applies only to the bytes that were read, because a disk can return different ones the second time. So the
//! window returns the very memory that it has validated, and a span covers pages only while they stay cached.

use std::ops::Range;

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::span::{Boundary, Span};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::io::Monotonic;
use thalweg_protocol::batch::HEADER_BYTES;

use super::slice::OFFSETS_GO_BACK;
use crate::bounds::{LONG_BATCH_BYTES, SEARCH_READ_BYTES, SEND_FILE_BYTES_MIN};
use crate::log::Log;
use crate::log::cold::trusted::{Trust, contains};
use crate::log::cold::{ColdSegment, Piece};
use crate::log::read::damage::damage;
use crate::log::read::slice::failed_sync;

const CHUNK_BYTES: u64 = COLD_CHUNK_BYTES as u64;

/// A batch's header and its position in a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchLocation {
    pub position: u64,
    pub total: usize,
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: i64,
    pub header: BatchHeader,
}

impl BatchLocation {
    /// The position of the next batch.
    pub fn end(&self) -> u64 {
        self.position + self.total as u64
    }

    pub fn boundary(&self) -> Boundary {
        Boundary { position: self.position, offset: self.base_offset }
    }

    /// The position after the next batch's header, which the check of this batch reads.
    fn checked_end(&self) -> u64 {
        self.end() + HEADER_BYTES as u64
    }
}

/// Consecutive pieces of one segment.
pub(crate) struct SegmentWindow<'a> {
    log: &'a Log,
    segment: &'a ColdSegment,
    pieces: Vec<Piece<'a>>,
    /// The position after the last piece.
    end: u64,
    /// How far the caller expects to read.
    wanted_end: u64,
    /// The least size of the next read of a search, which does not know how far it will get.
    search_bytes: u64,
    /// A read of long batches stops here, because a part of the next one would be read in vain.
    long_batch_end: u64,
    /// Whether the read is for a consumer or follower.
    is_fetch: bool,
    /// Whether it is for a fetch that is too small for sendfile.
    is_small_fetch: bool,
    validated: Validated,
}

/// The batches that a fetch has validated since it last waited.
#[derive(Default)]
struct Validated {
    /// Those that the page cache has too.
    spans: Vec<Span>,
    /// The trust under which the first of those was read.
    trust: Option<Trust>,
    bytes: usize,
    disk_bytes: usize,
    /// The position after the last batch that was checked.
    end: u64,
}

impl<'a> SegmentWindow<'a> {
    /// Creates an empty window for a search. Only data from `position` on may be read through it.
    pub fn new(log: &'a Log, segment: &'a ColdSegment, position: u64) -> SegmentWindow<'a> {
        SegmentWindow {
            log,
            segment,
            pieces: Vec::new(),
            end: position,
            wanted_end: position,
            search_bytes: SEARCH_READ_BYTES,
            long_batch_end: 0,
            is_fetch: false,
            is_small_fetch: false,
            validated: Validated::default(),
        }
    }

    /// Prepares a new window for `bytes` of batches. A fetch skips the CRC of trusted bytes. The broker's own reads, such as those
    /// of compaction, do not.
    pub(super) fn for_batches(mut self, bytes: usize, is_fetch: bool) -> SegmentWindow<'a> {
        self.wanted_end = self.end.saturating_add(bytes.saturating_add(HEADER_BYTES) as u64);
        (self.search_bytes, self.is_fetch) = (0, is_fetch);
        self.is_small_fetch = is_fetch && bytes < SEND_FILE_BYTES_MIN;
        self
    }

    /// If the first batch is long, expects the others to be as long.
    pub(super) fn beginning_with(mut self, first_bytes: usize) -> SegmentWindow<'a> {
        if first_bytes >= LONG_BATCH_BYTES {
            let bytes = self.wanted_end - self.end - HEADER_BYTES as u64;
            self.long_batch_end = self.wanted_end - bytes % first_bytes as u64;
        }
        self
    }

    /// Frees the pieces before `position`, which must not decrease.
    pub fn advance_to(&mut self, position: u64) {
        if self.pieces.first().is_some_and(|piece| piece.end() <= position) {
            self.add_spans();
            self.pieces.retain(|piece| piece.end() > position);
        }
        self.end = self.end.max(position);
    }

    /// The header at `position`, validated as far as possible without its body. None at the end of the
    /// segment, or at zeros in a closed one.
    pub async fn header(&mut self, position: u64) -> Result<Option<BatchLocation>, ReadError> {
        if position >= self.segment.valid {
            return Ok(None);
        }
        let end = self.segment.valid.min(position + HEADER_BYTES as u64);
        self.load_up_to(end).await?;
        let (mut header, mut len) = ([0; HEADER_BYTES], 0);
        for (piece, within) in self.pieces(position..end) {
            header[len..len + within.len()].copy_from_slice(&piece.bytes[within.clone()]);
            len += within.len();
        }
        self.decode(position, &header[..len])
    }

    fn decode(&self, position: u64, header: &[u8]) -> Result<Option<BatchLocation>, ReadError> {
        let SegmentWindow { log, segment, .. } = *self;
        let fault = |what: String| damage(segment, position, Offset::UNKNOWN, &what);
        let header = match BatchHeader::decode(header) {
            Ok(header) => header,
            // Zeros are either preallocated space or corruption. Only a `Walk` can distinguish them.
            Err(_) if header.iter().all(|byte| *byte == 0) && log.state().is_rolled(segment.base_offset) => {
                let failure = failed_sync(log, segment.base_offset, position);
                return failure.map_or(Ok(None), |failure| Err(failure.into()));
            }
            Err(what) => return Err(fault(what)),
        };
        let BatchHeader { base_offset, last_offset, total_bytes: total, max_timestamp, .. } = header;
        let left = segment.valid - position;
        if total as u64 > left {
            return Err(fault(format!(
                "batch of {total} bytes exceeds the {left} bytes left in the segment"
            )));
        }
        let offsets = segment.base_offset..log.state().cold_end(segment.base_offset);
        log.state().check_offsets_and_epoch(&header, offsets).map_err(fault)?;
        Ok(Some(BatchLocation { position, total, base_offset, last_offset, max_timestamp, header }))
    }

    /// Checks a batch's CRC, and checks its offsets, which no CRC covers, against the next header. Returns
    /// that header, or None if the segment ends or the header is corrupt; the read of the next batch reports
    /// that.
    pub async fn check(&mut self, found: &BatchLocation) -> Result<Option<BatchLocation>, ReadError> {
        self.wanted_end = self.wanted_end.max(found.checked_end());
        if found.total > COLD_CHUNK_BYTES / 2 {
            self.long_batch_end = found.checked_end();
        }
        if self.pieces.is_empty() {
            self.confirm_header(found).await?;
        }
        self.load_up_to(found.end()).await?;
        let range = found.position..found.end();
        let is_trusted =
            self.is_fetch && self.pieces(range.clone()).all(|(piece, _)| contains(&piece.trusted, &range));
        if !is_trusted {
            self.check_crc(found)?;
        }
        let following = self.header(found.end()).await.unwrap_or(None);
        if let Some(next) = following.filter(|next| next.base_offset <= found.last_offset) {
            return Err(damage(self.segment, next.position, next.base_offset, OFFSETS_GO_BACK));
        }
        if self.is_fetch && !is_trusted {
            self.note_validated(found);
        }
        self.validated.end = found.end();
        Ok(following)
    }

    /// Whether the batch needs validation, and the window has all that this takes.
    pub(super) fn can_validate_without_reading(&self, found: &BatchLocation) -> bool {
        found.checked_end().min(self.segment.valid) <= self.end
            && self.pieces.last().is_some_and(|piece| piece.source.is_some())
    }

    /// Reads the first header again, because another window has found it and no CRC covers the start of a header.
    async fn confirm_header(&mut self, found: &BatchLocation) -> Result<(), ReadError> {
        if self.header(found.position).await?.is_some_and(|again| again.header == found.header) {
            return Ok(());
        }
        let what = "batch header differs between two reads";
        Err(damage(self.segment, found.position, found.base_offset, what))
    }

    fn check_crc(&self, found: &BatchLocation) -> Result<(), ReadError> {
        let mut checksum = found.header.checksum();
        self.pieces(found.position..found.end())
            .for_each(|(piece, within)| checksum.add(&piece.bytes[within]));
        self.log.cold.count_validated(found.total);
        let (crc, expected) = (checksum.value(), found.header.crc);
        if crc != expected {
            let what = format!("batch CRC {crc:#010x}, expected {expected:#010x}");
            return Err(damage(self.segment, found.position, found.base_offset, &what));
        }
        Ok(())
    }

    fn note_validated(&mut self, found: &BatchLocation) {
        let pieces = || self.pieces(found.position..found.end()).map(|(piece, _)| piece);
        let is_disk = pieces().any(|piece| piece.is_disk);
        let cached_since = |piece: &Piece<'_>| -> Option<Monotonic> {
            piece.source.as_ref().filter(|source| source.trust.holds()).map(|source| source.since)
        };
        if let Some(Some(since)) = pieces().map(cached_since).min() {
            if self.validated.trust.is_none() {
                let trust =
                    pieces().find_map(|piece| piece.source.as_ref()).map(|source| source.trust.clone());
                self.validated.trust = trust;
            }
            self.validated.spans.push(Span::of_batch(found.position, &found.header, since));
        }
        self.validated.bytes += found.total;
        self.validated.disk_bytes += if is_disk { found.total } else { 0 };
    }

    /// Adds the spans of the validated batches, and releases the claims on their pieces. This runs before every wait, during which
    /// the pages could change.
    fn add_spans(&mut self) {
        let (trusted, key) = (&self.log.cold.trusted, self.segment.key());
        let Validated { spans, trust, bytes, disk_bytes, end } = &mut self.validated;
        if let Some(trust) = trust.take() {
            trusted.add_validated(key, spans.drain(..), &trust);
        }
        if *bytes > 0 {
            trusted.note_validated(key, std::mem::take(bytes), std::mem::take(disk_bytes));
        }
        self.pieces.iter_mut().take_while(|piece| piece.end() <= *end).for_each(|piece| piece.source = None);
    }

    /// Returns validated batches as slices of the pieces, without a copy.
    pub(super) fn into_slices(mut self, range: Range<u64>) -> Vec<Bytes> {
        if self.is_fetch {
            self.add_spans();
            let (cold, bytes) = (&self.log.cold, (range.end - range.start) as usize);
            cold.count_fetched(bytes, cold.trusted.note_served(self.segment.key(), bytes));
        }
        self.pieces(range).map(|(piece, within)| piece.bytes.slice(within)).collect()
    }

    /// Reads up to position `end` at least, which must be within the segment's written data.
    async fn load_up_to(&mut self, end: u64) -> Result<(), ReadError> {
        debug_assert!(end <= self.segment.valid, "a walk past the end of a segment");
        while self.end < end {
            self.add_spans();
            let mut limit = self.segment.valid.min(self.end + CHUNK_BYTES);
            if self.long_batch_end >= end {
                limit = limit.min(self.long_batch_end);
            }
            let wanted = self.end..limit.min(end.max(self.wanted_end).max(self.end + self.search_bytes));
            let cold = &self.log.cold;
            let copied =
                if self.is_small_fetch { cold.read_from_copy(self.segment, &wanted).await? } else { None };
            let piece = match copied {
                Some(piece) => piece,
                None => cold.read(self.segment, wanted, self.is_fetch.then_some(limit)).await?,
            };
            (self.end, self.search_bytes) = (piece.end(), CHUNK_BYTES.min(2 * self.search_bytes));
            self.pieces.push(piece);
        }
        Ok(())
    }

    /// The pieces that overlap `range`, each with the overlapping part.
    fn pieces(&self, range: Range<u64>) -> impl Iterator<Item = (&Piece<'a>, Range<usize>)> {
        let first = self.pieces.partition_point(|piece| piece.end() <= range.start);
        self.pieces[first..].iter().take_while(move |piece| piece.position < range.end).map(move |piece| {
            let within =
                |position: u64| (position.clamp(piece.position, piece.end()) - piece.position) as usize;
            (piece, within(range.start)..within(range.end))
        })
    }
}

impl Drop for SegmentWindow<'_> {
    fn drop(&mut self) {
        self.add_spans();
    }
}
