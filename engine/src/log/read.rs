//! Serving reads: from the tail's chunks without a copy, from segments through the cold cache.
//!
//! Only whole batches leave, the first one being the batch that contains the offset asked for. What comes
//! from a segment is checked on the way, header against neighbours and every byte against its CRC: a damaged
//! medium is reported with file, position and offset, and never served.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use thalweg_protocol::batch::HEADER_BYTES;

use super::cold::ColdSource;
use super::cold_pace;
use super::segment::{FileKind, Phase};
use super::{Log, LogPosition, LogState};
use crate::batch::BatchHeader;
use crate::bounds::{COLD_CHUNK_BYTES, LARGE_BATCH_BYTES};
use crate::error::{Corruption, IoFailure, ReadError};
use crate::io::PAGE_BYTES;
use crate::volume::Volume;

/// Which records a reader sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All that are as durable as the topic asks for.
    #[default]
    Uncommitted,
    /// Of them those before the first open transaction.
    Committed,
    /// All that survive here: for the partition's other copies.
    Replica,
}

/// What to read.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub offset: i64,
    /// Bytes that the slices may add up to.
    pub max_bytes: usize,
    /// Return the first batch whole even if it is larger (KIP-74).
    pub at_least_one: bool,
    /// Nobody is likely to read it again soon: segments' bytes are not kept in memory behind the reader.
    pub once: bool,
}

/// Whole batches, starting with the one that contains the offset asked for; empty at the end of the log.
#[derive(Clone, Debug, Default)]
pub struct LogSlice {
    pub bytes: Vec<Bytes>,
    pub total_bytes: usize,
    pub high_watermark: i64,
    /// See [`Log::last_stable`].
    pub last_stable: i64,
    /// The reader sees nothing from here on.
    pub visible_end: i64,
    pub log_start: i64,
    /// Offset after the last batch in it.
    pub next_offset: i64,
}

/// A segment, as far as it can be read from its file.
#[derive(Clone)]
pub(super) struct ColdSegment {
    pub base_offset: i64,
    pub volume: Rc<Volume>,
    pub path: PathBuf,
    pub valid: u64,
    /// What the files held when this was looked up: see `Log::content`.
    pub content: u64,
    /// How long its reader may give way to appends, for each chunk.
    pub patience: Duration,
}

pub(super) const OFFSETS_GO_BACK: &str = "its offsets lie below those of the batch before it";

/// The header of a batch in a segment, with where it is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub position: u64,
    pub total: usize,
    pub base_offset: i64,
    pub last_offset: i64,
    pub max_timestamp: i64,
    header: BatchHeader,
}

impl Log {
    /// Reads from `offset` on what consumers may see.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read(self: &Rc<Self>, request: ReadRequest) -> Result<LogSlice, ReadError> {
        self.read_isolated(request, Isolation::Uncommitted).await
    }

    /// As [`read`](Self::read), for readers that may want committed transactions alone.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_isolated(
        self: &Rc<Self>,
        request: ReadRequest,
        isolation: Isolation,
    ) -> Result<LogSlice, ReadError> {
        self.check_readable()?;
        let slice = match self.read_tail(&request, isolation)? {
            Some(slice) => slice,
            None => self.consistent(async || self.read_cold(&request, isolation).await).await?,
        };
        self.count_read(isolation, slice.total_bytes);
        Ok(slice)
    }

    /// Bytes of the batches from `offset` on that consumers may see. None where only
    /// a segment file would tell.
    pub fn readable_bytes(&self, offset: i64, isolation: Isolation) -> Option<usize> {
        let state = self.state.borrow();
        let end = state.visible_end(isolation);
        if offset >= end {
            return Some(0);
        }
        state.tail.bytes_from(offset, end)
    }

    /// Reads from segment files, anew when they were replaced by compacted ones meanwhile.
    pub(super) async fn consistent<T>(
        &self,
        read: impl AsyncFn() -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        loop {
            self.unless_replacing().await;
            if let Some(corruption) = self.half_replaced() {
                return Err(corruption.into());
            }
            self.check_readable()?;
            let content = self.content.get();
            let outcome = read().await;
            if content == self.content.get() {
                return outcome.map_err(|error| self.attributed(error));
            }
        }
    }

    /// Damage that a failed sync explains is no corruption: the journal has what it left out, and the next start serves it.
    fn attributed(&self, error: ReadError) -> ReadError {
        let ReadError::Corrupt(corruption) = &error else { return error };
        let base = corruption.path.file_stem().and_then(|stem| stem.to_str()?.parse::<i64>().ok());
        let failure = base.and_then(|base| self.failed_sync(base, corruption.position));
        failure.map_or(error, Into::into)
    }

    /// Why a place in a segment may lack what was written there: it lies behind what was last synced, in a directory that failed
    /// since.
    fn failed_sync(&self, base_offset: i64, at: u64) -> Option<IoFailure> {
        let failure = self.volume().failure()?;
        let LogPosition { segment, position, .. } = self.state.borrow().reach.synced();
        // The last page was written again with what followed.
        let synced_pages = position / PAGE_BYTES as u64 * PAGE_BYTES as u64;
        (base_offset > segment || base_offset == segment && at >= synced_pages).then_some(failure)
    }

    fn read_tail(&self, request: &ReadRequest, isolation: Isolation) -> Result<Option<LogSlice>, ReadError> {
        let state = self.state.borrow();
        let (log_start, high_watermark) = (state.reach.log_start(), state.reach.high_watermark());
        if request.offset < log_start || request.offset > state.reach.end() {
            return Err(ReadError::OutOfRange { log_start, high_watermark });
        }
        let mut slice = state.empty_slice(request.offset, isolation);
        let end = state.visible_end(isolation);
        if request.offset >= end {
            return Ok(Some(slice));
        }
        let tail = state.tail.read(request.offset, end, request.max_bytes, request.at_least_one);
        let Some(slices) = tail else { return Ok(None) };
        for part in slices {
            slice.total_bytes += part.bytes.len();
            slice.next_offset = part.next_offset;
            slice.bytes.push(part.bytes);
        }
        Ok(Some(slice))
    }

    pub(super) async fn read_cold(
        self: &Rc<Self>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<LogSlice, ReadError> {
        let mut offset = request.offset;
        loop {
            let Some(segment) = self.cold_segment(offset) else { return Err(ReadError::Removed) };
            let segment = ColdSegment { patience: self.patience(request, isolation), ..segment };
            let start = self.seek(&segment, offset).await?;
            if let Some(first) = start {
                return self.collect(&segment, first, request, isolation).await;
            }
            // Nothing at or above the offset in this segment: on to the next, or to the tail.
            let next = self
                .state
                .borrow()
                .segments
                .iter()
                .map(|s| s.base_offset)
                .find(|base| *base > segment.base_offset);
            match next {
                Some(base) => offset = offset.max(base),
                None => {
                    return Err(self.damage(
                        &segment,
                        segment.valid,
                        offset,
                        "no batch where the log has one",
                    ));
                }
            }
            let again = ReadRequest { offset, ..*request };
            if let Some(slice) = self.read_tail(&again, isolation)? {
                return Ok(slice);
            }
        }
    }

    /// Consumers give way to appends. Followers have a pace of their own, and clients wait for what the server reads for itself.
    fn patience(&self, request: &ReadRequest, isolation: Isolation) -> Duration {
        if request.once || isolation == Isolation::Replica {
            return Duration::ZERO;
        }
        cold_pace::patience(self.state.borrow().tail.growth_rate(self.io.recent()))
    }

    /// The segment that would hold `offset`, as far as it is on disk.
    pub(super) fn cold_segment(&self, offset: i64) -> Option<ColdSegment> {
        let state = self.state.borrow();
        let after = state.segments.partition_point(|segment| segment.base_offset <= offset);
        let segment = state.segments.get(after.saturating_sub(1))?;
        Some(state.cold_view(self, segment.base_offset, segment.bytes))
    }

    /// Finds the first batch whose last offset is at or above `offset`. None: there is none in the segment.
    pub(super) async fn seek(
        self: &Rc<Self>,
        segment: &ColdSegment,
        offset: i64,
    ) -> Result<Option<Found>, ReadError> {
        let hint = self.position_hint(segment, offset).await?;
        let (mut position, mut end) = (hint, segment.base_offset);
        loop {
            match self.header_at(segment, position).await {
                Ok(Some(found)) if found.base_offset < end && hint == 0 => {
                    return Err(self.damage(segment, position, found.base_offset, OFFSETS_GO_BACK));
                }
                Ok(Some(found))
                    if found.last_offset >= offset
                        && found.base_offset >= end
                        && (position > hint || hint == 0 || found.base_offset <= offset) =>
                {
                    return Ok(Some(found));
                }
                Ok(Some(found)) if found.last_offset < offset && found.base_offset >= end => {
                    position += found.total as u64;
                    end = found.last_offset + 1;
                }
                // The index led astray: it is a hint. Look from the segment's start, and mend it.
                Ok(Some(_)) | Err(ReadError::Corrupt(_)) if hint > 0 => {
                    self.mend_index(segment).await;
                    return self.seek_from_start(segment, offset).await;
                }
                Ok(found) => return Ok(found),
                Err(error) => return Err(error),
            }
        }
    }

    async fn seek_from_start(
        self: &Rc<Self>,
        segment: &ColdSegment,
        offset: i64,
    ) -> Result<Option<Found>, ReadError> {
        let (mut position, mut end) = (0, segment.base_offset);
        while let Some(found) = self.header_at(segment, position).await? {
            if found.base_offset < end {
                return Err(self.damage(segment, position, found.base_offset, OFFSETS_GO_BACK));
            }
            if found.last_offset >= offset {
                return Ok(Some(found));
            }
            end = found.last_offset + 1;
            position += found.total as u64;
        }
        Ok(None)
    }

    /// The batch header at `position`; None at the end of the segment. Checks everything that can be told of
    /// a header without its body.
    pub(super) async fn header_at(
        self: &Rc<Self>,
        segment: &ColdSegment,
        position: u64,
    ) -> Result<Option<Found>, ReadError> {
        if position >= segment.valid {
            return Ok(None);
        }
        let left = usize::try_from(segment.valid - position).unwrap_or(usize::MAX);
        let header = self.bytes_at(segment, position, left.min(HEADER_BYTES)).await?;
        if header.iter().all(|byte| *byte == 0) && self.is_closed(segment.base_offset) {
            // As a rule what was allocated ahead.
            return self
                .failed_sync(segment.base_offset, position)
                .map_or(Ok(None), |failure| Err(failure.into()));
        }
        let fault = |what: String| self.damage(segment, position, -1, &what);
        let view = BatchHeader::decode(&header).map_err(fault)?;
        let base_offset = view.base_offset;
        if view.total_bytes > left {
            return Err(fault(format!("a batch of {} bytes where {left} are left", view.total_bytes)));
        }
        let offsets = segment.base_offset..self.cold_end(segment.base_offset);
        if !offsets.contains(&base_offset) || !offsets.contains(&view.last_offset) {
            return Err(fault(format!("offsets {base_offset} to {} among {offsets:?}", view.last_offset)));
        }
        if let Some(epoch) = self.epoch_expected(&view) {
            return Err(fault(format!("leader epoch {} where {epoch} wrote", view.leader_epoch)));
        }
        Ok(Some(Found {
            position,
            total: view.total_bytes,
            base_offset,
            last_offset: view.last_offset,
            max_timestamp: view.max_timestamp,
            header: view,
        }))
    }

    /// Whole batches from `first` on, within the request's bounds, to the end of what the segment's file has.
    async fn collect(
        self: &Rc<Self>,
        segment: &ColdSegment,
        first: Found,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<LogSlice, ReadError> {
        let (mut slice, visible_end) = {
            let state = self.state.borrow();
            (state.empty_slice(request.offset, isolation), state.visible_end(isolation))
        };
        let mut next = Some(first);
        let mut end = first.position;
        while let Some(found) = next.filter(|found| found.last_offset < visible_end) {
            let fits = slice.total_bytes + found.total <= request.max_bytes;
            let forced = request.at_least_one && slice.total_bytes == 0;
            if !fits && !forced {
                break;
            }
            if found.total > LARGE_BATCH_BYTES {
                if slice.total_bytes > 0 {
                    break;
                }
                return self.collect_large(segment, &found, slice).await;
            }
            let following = self.header_at(segment, found.position + found.total as u64).await;
            match self.checked_in_place(segment, &found, &following).await {
                Ok(_) => (),
                // The damage lies behind good batches: those are served, and the next read reports it.
                Err(_) if slice.total_bytes > 0 => break,
                Err(error) => return Err(error),
            }
            slice.total_bytes += found.total;
            slice.next_offset = found.last_offset + 1;
            end = found.position + found.total as u64;
            next = following.unwrap_or(None);
        }
        slice.bytes = self.parts(segment, first.position, slice.total_bytes).await?;
        let chunks = first.position / COLD_CHUNK_BYTES as u64..end / COLD_CHUNK_BYTES as u64;
        if request.once {
            self.pass_on(segment, chunks);
        } else {
            self.cold.read_ahead(self.source(segment), chunks.end);
        }
        Ok(slice)
    }

    /// For a walk that is done with `chunks` for good: what comes next is read ahead
    /// into the memory that they had.
    pub(super) fn pass_on(self: &Rc<Self>, segment: &ColdSegment, chunks: std::ops::Range<u64>) {
        let next = chunks.end;
        self.cold.let_go(self.source(segment), chunks);
        self.cold.read_ahead(self.source(segment), next);
    }

    /// Checks a batch's bytes against its CRC, and its offsets, which no CRC covers, against what follows it.
    pub(super) async fn checked_in_place(
        self: &Rc<Self>,
        segment: &ColdSegment,
        found: &Found,
        following: &Result<Option<Found>, ReadError>,
    ) -> Result<Vec<Bytes>, ReadError> {
        let parts = self.checked_batch(segment, found).await?;
        match following {
            Ok(Some(next)) if next.base_offset <= found.last_offset => {
                Err(self.damage(segment, next.position, next.base_offset, OFFSETS_GO_BACK))
            }
            _ => Ok(parts),
        }
    }

    /// A batch's bytes as slices of cold chunks, after checking them against its CRC.
    pub(super) async fn checked_batch(
        self: &Rc<Self>,
        segment: &ColdSegment,
        found: &Found,
    ) -> Result<Vec<Bytes>, ReadError> {
        let parts = self.parts(segment, found.position, found.total).await?;
        let mut checksum = found.header.checksum();
        parts.iter().for_each(|part| checksum.add(part));
        let (crc, expected) = (checksum.value(), found.header.crc);
        if crc != expected {
            let what = format!("batch CRC {crc:#010x}, expected {expected:#010x}");
            return Err(self.damage(segment, found.position, found.base_offset, &what));
        }
        Ok(parts)
    }

    /// `[position, position + len)` of the segment as slices of cold chunks.
    async fn parts(
        self: &Rc<Self>,
        segment: &ColdSegment,
        position: u64,
        len: usize,
    ) -> Result<Vec<Bytes>, ReadError> {
        let mut parts = Vec::with_capacity(1 + len / COLD_CHUNK_BYTES);
        let (mut at, mut left) = (position, len);
        while left > 0 {
            let index = at / COLD_CHUNK_BYTES as u64;
            let start = usize::try_from(at % COLD_CHUNK_BYTES as u64).unwrap_or(0);
            let chunk = self.cold.chunk(self.source(segment), index).await?;
            let end = (start + left).min(chunk.len());
            if end <= start {
                return Err(self.damage(segment, at, -1, "the segment ends within a batch"));
            }
            parts.push(chunk.slice(start..end));
            at += (end - start) as u64;
            left -= end - start;
        }
        Ok(parts)
    }

    async fn bytes_at(
        self: &Rc<Self>,
        segment: &ColdSegment,
        position: u64,
        len: usize,
    ) -> Result<Bytes, ReadError> {
        let mut parts = self.parts(segment, position, len).await?;
        if parts.len() == 1 {
            return Ok(parts.remove(0));
        }
        let mut joined = BytesMut::with_capacity(len);
        parts.iter().for_each(|part| joined.extend_from_slice(part));
        Ok(joined.freeze())
    }

    fn source<'a>(&'a self, segment: &'a ColdSegment) -> ColdSource<'a> {
        ColdSource {
            volume: &segment.volume,
            path: &segment.path,
            log: segment.content,
            segment: segment.base_offset,
            valid: segment.valid,
            is_behind: segment.volume.behind.has(&segment.path),
            patience: segment.patience,
        }
    }

    /// Offset after the last batch that a segment's file can have. Base offsets are under no CRC: one that
    /// reaches past this was changed.
    fn cold_end(&self, base_offset: i64) -> i64 {
        let state = self.state.borrow();
        let after = state.segments.partition_point(|segment| segment.base_offset <= base_offset);
        let next = state.segments.get(after).map_or(state.reach.end(), |segment| segment.base_offset);
        let written = state.reach.written();
        if written.segment == base_offset { next.min(written.offset) } else { next }
    }

    fn is_closed(&self, base_offset: i64) -> bool {
        self.state.borrow_mut().segment_mut(base_offset).is_some_and(|segment| segment.phase != Phase::Active)
    }

    pub(super) fn damage(&self, segment: &ColdSegment, position: u64, offset: i64, what: &str) -> ReadError {
        let corruption = Corruption { path: segment.path.clone(), position, offset, what: what.to_string() };
        // Of a file that was replaced meanwhile: it is read again.
        if segment.content == self.content.get() {
            tracing::error!("{}: {corruption}", self.name);
        }
        ReadError::Corrupt(corruption)
    }
}

/// Whole batch as one view, copying only if it spans chunks.
pub(super) fn joined(parts: Vec<Bytes>) -> Bytes {
    match <[Bytes; 1]>::try_from(parts) {
        Ok([only]) => only,
        Err(parts) => {
            let mut joined = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
            parts.iter().for_each(|part| joined.extend_from_slice(part));
            joined.freeze()
        }
    }
}

impl LogState {
    fn empty_slice(&self, offset: i64, isolation: Isolation) -> LogSlice {
        LogSlice {
            log_start: self.reach.log_start(),
            high_watermark: self.reach.high_watermark(),
            last_stable: self.visible_end(Isolation::Committed),
            visible_end: self.visible_end(isolation),
            next_offset: offset,
            ..LogSlice::default()
        }
    }

    /// How much of a segment of `bytes` its file has: all of a closed one, up to
    /// `written` of the one being written.
    pub(super) fn written_bytes(&self, base_offset: i64, bytes: u64) -> u64 {
        match self.reach.written().segment.cmp(&base_offset) {
            std::cmp::Ordering::Greater => bytes,
            std::cmp::Ordering::Equal => self.reach.written().position,
            std::cmp::Ordering::Less => 0,
        }
    }

    pub(super) fn cold_view(&self, log: &Log, base_offset: i64, bytes: u64) -> ColdSegment {
        let path = FileKind::Log.path(&log.directory(), base_offset);
        let valid = self.written_bytes(base_offset, bytes);
        ColdSegment {
            base_offset,
            volume: log.volume(),
            path,
            valid,
            content: log.content.get(),
            patience: Duration::ZERO,
        }
    }
}
