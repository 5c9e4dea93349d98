//! Serving reads: from the tail's chunks without a copy, from segments through the cold cache.
//!
//! Only whole batches leave, the first one being the batch that contains the offset asked for. What comes
//! from a segment is checked on the way (`stretch`), header against neighbours and, unless it is `trusted`, every byte against its CRC:
//! a damaged medium is reported with file, position and offset, and never served.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::cold::ColdSource;
use super::cold_pace;
use super::segment::{FileKind, Phase};
use super::stretch::{Found, Stretch};
use super::{Log, LogPosition, LogState};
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
    /// For followers: all that are committed here, and those that are [replicated early](Log::allow_early_replication).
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

impl ColdSegment {
    /// What the cold cache needs to know of it.
    pub fn source(&self) -> ColdSource<'_> {
        ColdSource {
            volume: &self.volume,
            path: &self.path,
            log: self.content,
            segment: self.base_offset,
            valid: self.valid,
            patience: self.patience,
        }
    }
}

pub(super) const OFFSETS_GO_BACK: &str = "the batch's offsets are lower than those of the previous batch";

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
        let slice = self.read_below(request, isolation, i64::MAX).await?;
        self.count_read(isolation, slice.total_bytes);
        Ok(slice)
    }

    /// Only batches below the offset `end`.
    pub(super) async fn read_below(
        self: &Rc<Self>,
        request: ReadRequest,
        isolation: Isolation,
        end: i64,
    ) -> Result<LogSlice, ReadError> {
        let slice = loop {
            self.check_readable()?;
            if let Some(slice) = self.read_tail(&request, isolation, end)? {
                break slice;
            }
            if let Some(slice) = self.attempt(async || self.read_cold(&request, isolation, end).await).await?
            {
                break slice;
            }
        };
        if isolation == Isolation::Committed && request.offset < self.log_start() {
            // Deleted during the read, and with them the knowledge of which were aborted.
            return Err(ReadError::OutOfRange {
                log_start: self.log_start(),
                high_watermark: self.high_watermark(),
            });
        }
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

    /// The files change, so reads under way start again, and what is cached or trusted of them is dropped.
    pub(super) fn renew_content(&self) {
        self.cold.forget(self.content.replace(self.cold.new_key()), None);
    }

    /// Reads from segment files, again if they have changed meanwhile.
    pub(super) async fn consistent<T>(
        &self,
        read: impl AsyncFn() -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        loop {
            if let Some(outcome) = self.attempt(&read).await? {
                return Ok(outcome);
            }
        }
    }

    /// None: the files were replaced or truncated meanwhile, or the read failed while some were deleted.
    async fn attempt<T>(
        &self,
        read: impl AsyncFnOnce() -> Result<T, ReadError>,
    ) -> Result<Option<T>, ReadError> {
        if let Some(corruption) = self.half_replaced() {
            return Err(corruption.into());
        }
        if self.replacing.get() {
            self.unless_replacing().await;
            return Ok(None);
        }
        self.check_readable()?;
        let (content, log_start) = (self.content.get(), self.log_start());
        let outcome = read().await;
        if content != self.content.get() || outcome.is_err() && log_start != self.log_start() {
            return Ok(None);
        }
        outcome.map(Some).map_err(|error| self.attributed(error))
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
    pub(super) fn failed_sync(&self, base_offset: i64, at: u64) -> Option<IoFailure> {
        let failure = self.volume().failure()?;
        let LogPosition { segment, position, .. } = self.state.borrow().reach.synced();
        // The last page was written again with what followed.
        let synced_pages = position / PAGE_BYTES as u64 * PAGE_BYTES as u64;
        (base_offset > segment || base_offset == segment && at >= synced_pages).then_some(failure)
    }

    fn read_tail(
        &self,
        request: &ReadRequest,
        isolation: Isolation,
        end: i64,
    ) -> Result<Option<LogSlice>, ReadError> {
        let state = self.state.borrow();
        let (log_start, high_watermark) = (state.reach.log_start(), state.reach.high_watermark());
        if request.offset < log_start || request.offset > state.reach.end() {
            return Err(ReadError::OutOfRange { log_start, high_watermark });
        }
        let mut slice = state.empty_slice(request.offset, isolation);
        let end = end.min(slice.visible_end);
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
        if !request.once {
            self.cold.count_fetched(slice.total_bytes, 0);
        }
        Ok(Some(slice))
    }

    pub(super) async fn read_cold(
        self: &Rc<Self>,
        request: &ReadRequest,
        isolation: Isolation,
        end: i64,
    ) -> Result<LogSlice, ReadError> {
        let mut offset = request.offset;
        loop {
            let Some(segment) = self.cold_segment(offset) else { return Err(ReadError::Removed) };
            let segment = ColdSegment { patience: self.patience(request, isolation), ..segment };
            let start = self.seek(&segment, offset).await?;
            if let Some(first) = start {
                return self.collect(&segment, first, request, isolation, end).await;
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
                        "expected a record batch, found none",
                    ));
                }
            }
            let again = ReadRequest { offset, ..*request };
            if let Some(slice) = self.read_tail(&again, isolation, end)? {
                return Ok(slice);
            }
        }
    }

    /// Consumers give way to appends. Followers have a pace of their own, and clients wait for what the server reads for itself.
    pub(super) fn patience(&self, request: &ReadRequest, isolation: Isolation) -> Duration {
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

    /// See [`Stretch::header`].
    pub(super) async fn header_at(
        self: &Rc<Self>,
        segment: &ColdSegment,
        position: u64,
    ) -> Result<Option<Found>, ReadError> {
        Stretch::new(self, segment, position).header(position).await
    }

    /// Whole batches from `first` on, within the request's bounds, to the end of what the segment's file has.
    async fn collect(
        self: &Rc<Self>,
        segment: &ColdSegment,
        first: Found,
        request: &ReadRequest,
        isolation: Isolation,
        end_offset: i64,
    ) -> Result<LogSlice, ReadError> {
        let mut slice = self.state.borrow().empty_slice(request.offset, isolation);
        let visible_end = slice.visible_end.min(end_offset);
        // Otherwise the rest is sent from the file.
        let reads_on = end_offset == i64::MAX;
        let mut stretch = Stretch::new(self, segment, first.position).for_request(request);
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
                return self.collect_large(segment, &found, request, slice).await;
            }
            next = match stretch.check(&found).await {
                Ok(following) => following,
                // The damage lies behind good batches: those are served, and the next read reports it.
                Err(_) if slice.total_bytes > 0 => break,
                Err(error) => return Err(error),
            };
            slice.total_bytes += found.total;
            slice.next_offset = found.last_offset + 1;
            end = found.end();
        }
        if end == first.position {
            return Ok(slice);
        }
        if let Some(next) = next.filter(|next| next.base_offset == slice.next_offset) {
            self.read_ends.advance(segment, request.offset, &next);
        }
        slice.bytes = stretch.into_slices(first.position..end);
        let chunks = first.position / COLD_CHUNK_BYTES as u64..end / COLD_CHUNK_BYTES as u64;
        if request.once {
            self.pass_on(segment, chunks);
        } else if reads_on {
            self.cold.read_ahead(segment.source(), chunks.end);
        }
        Ok(slice)
    }

    /// For a walk that is done with `chunks` for good: what comes next is read ahead
    /// into the memory that they had.
    pub(super) fn pass_on(self: &Rc<Self>, segment: &ColdSegment, chunks: std::ops::Range<u64>) {
        let next = chunks.end;
        self.cold.let_go(segment.source(), chunks);
        self.cold.read_ahead(segment.source(), next);
    }

    /// Offset after the last batch that a segment's file can have. Base offsets are under no CRC: one that
    /// reaches past this was changed.
    pub(super) fn cold_end(&self, base_offset: i64) -> i64 {
        let state = self.state.borrow();
        let after = state.segments.partition_point(|segment| segment.base_offset <= base_offset);
        let next = state.segments.get(after).map_or(state.reach.end(), |segment| segment.base_offset);
        let written = state.reach.written();
        if written.segment == base_offset { next.min(written.offset) } else { next }
    }

    pub(super) fn is_closed(&self, base_offset: i64) -> bool {
        self.state.borrow_mut().segment_mut(base_offset).is_some_and(|segment| segment.phase != Phase::Active)
    }

    pub(super) fn damage(&self, segment: &ColdSegment, position: u64, offset: i64, what: &str) -> ReadError {
        let corruption = Corruption { path: segment.path.clone(), position, offset, what: what.to_string() };
        // Of a file that was replaced meanwhile: it is read again.
        if segment.content == self.content.get() {
            tracing::error!(event = "segment_corrupt", "{}: {corruption}", self.name);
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
