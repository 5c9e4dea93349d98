//! A window of a segment in memory, which grows from a first batch as it is read. It decodes headers and
//! validates batches.
//!
//! Invariant: it holds on to every chunk that it has read, so it returns the very memory that was validated,
//! even if the cache has evicted it meanwhile. Each chunk is looked up in the cache once, however many
//! batches it has.

use std::ops::Range;

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::span::Span;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::ReadError;
use thalweg_protocol::batch::HEADER_BYTES;

use super::slice::OFFSETS_GO_BACK;
use crate::bounds::SPAN_EXPIRY_INTERVAL;
use crate::log::cold::ColdSegment;
use crate::log::cold::chunk::ColdChunk;
use crate::log::read::damage::damage;
use crate::log::read::slice::failed_sync;
use crate::log::{Log, ReadRequest};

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
}

/// A window of consecutive cold chunks of one segment.
pub(super) struct SegmentWindow<'a> {
    log: &'a Log,
    segment: &'a ColdSegment,
    /// Index of the first chunk.
    first: u64,
    /// The chunks read so far. All are full, except for the segment's last.
    chunks: Vec<ColdChunk>,
    /// Whether the read is for a consumer or follower.
    is_fetch: bool,
    /// For a fetch: the batches that it has validated and that are also in the page cache.
    validated: Vec<Span>,
}

impl<'a> SegmentWindow<'a> {
    /// Creates an empty window. Only data from `position` on may be read through it.
    pub fn new(log: &'a Log, segment: &'a ColdSegment, position: u64) -> SegmentWindow<'a> {
        SegmentWindow {
            log,
            segment,
            first: position / CHUNK_BYTES,
            chunks: Vec::new(),
            is_fetch: false,
            validated: Vec::new(),
        }
    }

    /// A fetch skips the CRC of trusted bytes. The broker's own reads, such as those of compaction, do not.
    pub fn for_request(self, request: &ReadRequest) -> SegmentWindow<'a> {
        SegmentWindow { is_fetch: !request.once, ..self }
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
        for (chunk, within) in self.pieces(position..end) {
            header[len..len + within.len()].copy_from_slice(&chunk.bytes[within.clone()]);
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
            Err(_) if header.iter().all(|byte| *byte == 0) && log.state().is_closed(segment.base_offset) => {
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
        if self.chunks.is_empty() {
            self.confirm_header(found).await?;
        }
        self.load_up_to(found.end()).await?;
        let range = found.position..found.end();
        let is_trusted =
            self.is_fetch && self.pieces(range.clone()).all(|(chunk, _)| chunk.is_trusted(&range));
        if !is_trusted {
            self.check_crc(found)?;
        }
        let following = self.header(found.end()).await.unwrap_or(None);
        if let Some(next) = following.filter(|next| next.base_offset <= found.last_offset) {
            return Err(damage(self.segment, next.position, next.base_offset, OFFSETS_GO_BACK));
        }
        if self.is_fetch
            && !is_trusted
            && let Some(Some(copied)) = self.pieces(range).map(|(chunk, _)| chunk.copied()).min()
        {
            self.validated.push(Span::of_batch(found.position, &found.header, copied));
        }
        Ok(following)
    }

    /// Reads the first header again, because its chunk may have been reloaded since the seek and no CRC
    /// covers the start of a header.
    async fn confirm_header(&mut self, found: &BatchLocation) -> Result<(), ReadError> {
        if self.header(found.position).await?.is_some_and(|again| again.header == found.header) {
            return Ok(());
        }
        let what = "batch header differs between two reads";
        Err(damage(self.segment, found.position, found.base_offset, what))
    }

    /// Computes the CRC, unless another reader has done so on the same memory.
    fn check_crc(&self, found: &BatchLocation) -> Result<(), ReadError> {
        let pieces = || self.pieces(found.position..found.end());
        if pieces().all(|(chunk, _)| chunk.is_validated(found.position, found.total)) {
            return Ok(());
        }
        let mut checksum = found.header.checksum();
        pieces().for_each(|(chunk, within)| checksum.add(&chunk.bytes[within]));
        self.log.cold.count_validated(found.total);
        let (crc, expected) = (checksum.value(), found.header.crc);
        if crc != expected {
            let what = format!("batch CRC {crc:#010x}, expected {expected:#010x}");
            return Err(damage(self.segment, found.position, found.base_offset, &what));
        }
        pieces().for_each(|(chunk, _)| chunk.mark_validated(found.position, found.total));
        Ok(())
    }

    /// Returns validated batches as slices of the chunks, without a copy.
    pub fn into_slices(mut self, range: Range<u64>) -> Vec<Bytes> {
        let Log { cold, io, .. } = self.log;
        if self.is_fetch {
            let from_disk =
                self.pieces(range.clone()).map(|(chunk, within)| chunk.take_disk_bytes(within.len()));
            cold.count_fetched((range.end - range.start) as usize, from_disk.sum());
        }
        let is_recent = |chunk: &ColdChunk| {
            chunk.copied().is_some_and(|at| io.cached_now().since(at) < SPAN_EXPIRY_INTERVAL)
        };
        if !self.validated.is_empty() && self.chunks.iter().all(is_recent) {
            cold.trusted.add(self.segment.key(), std::mem::take(&mut self.validated), io.cached_now());
        }
        self.pieces(range).map(|(chunk, within)| chunk.bytes.slice(within)).collect()
    }

    /// Loads the chunks up to position `end`, which must be within the segment's written data.
    async fn load_up_to(&mut self, end: u64) -> Result<(), ReadError> {
        debug_assert!(end <= self.segment.valid, "a walk past the end of a segment");
        for index in self.first + self.chunks.len() as u64..end.div_ceil(CHUNK_BYTES) {
            self.chunks.push(self.log.cold.chunk(self.segment, index).await?);
        }
        Ok(())
    }

    /// The chunks that overlap `range`, each with the overlapping part.
    fn pieces(&self, range: Range<u64>) -> impl Iterator<Item = (&ColdChunk, Range<usize>)> {
        let end = if range.is_empty() { 0 } else { range.end.div_ceil(CHUNK_BYTES) };
        (range.start / CHUNK_BYTES..end).map(move |index| {
            let within =
                |position: u64| position.saturating_sub(index * CHUNK_BYTES).min(CHUNK_BYTES) as usize;
            (&self.chunks[(index - self.first) as usize], within(range.start)..within(range.end))
        })
    }
}
