//! Serves reads: from the tail's chunks without a copy, and from segments through the cold cache.
//!
//! A read returns whole batches, starting with the one that contains the requested offset. Batches from a
//! segment are validated (`window`): each header against its neighbours and, unless the batch is `trusted`,
//! the content against its CRC.
//! Corrupt data is reported with file, position and offset, and never served.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_io::reactor::Boxed;

use super::damage::{attributed, damage, log_once, note_gap};
use super::seek::Seek;
use super::window::{BatchLocation, SegmentWindow};
use crate::bounds::LARGE_BATCH_BYTES;
use crate::log::cold::ColdSegment;
use crate::log::cold::throttle::{AdmittedRead, max_deferral, max_delay};
use crate::log::{Log, LogState, Phase};

/// The isolation level, which determines the records that a reader sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// `read_uncommitted`: the records below the high watermark.
    #[default]
    Uncommitted,
    /// `read_committed`: the records below the last stable offset.
    Committed,
    /// For followers: the records that are committed here, and those that are [replicated
    /// early](Log::allow_early_replication).
    Replica,
}

/// The parameters of a read.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub offset: i64,
    /// The maximum total size of the returned batches.
    pub max_bytes: usize,
    /// Return the first batch whole even if it is larger (KIP-74). Without it, a throttled read may return nothing.
    pub at_least_one: bool,
    /// Whether this is a one-time scan. Its chunks are then evicted from the cold cache as soon as they are read.
    pub once: bool,
}

impl ReadRequest {
    #[inline]
    pub(crate) fn start(&self) -> Offset {
        Offset::new(self.offset)
    }

    /// A step of a one-time scan, which returns at least one batch.
    pub(crate) fn scan(offset: Offset, max_bytes: usize) -> ReadRequest {
        ReadRequest { offset: offset.get(), max_bytes, at_least_one: true, once: true }
    }
}

/// Whole batches, starting with the one that contains the requested offset; empty at the end of the log.
#[derive(Clone, Debug, Default)]
pub struct LogSlice {
    pub bytes: Vec<Bytes>,
    pub total_bytes: usize,
    pub high_watermark: i64,
    /// See [`Log::last_stable_offset`].
    pub last_stable: i64,
    /// The offset after the last record that is visible at the read's isolation level.
    pub visible_end: i64,
    pub log_start: i64,
    /// The offset after the last batch in this slice.
    pub next_offset: i64,
}

pub(super) const OFFSETS_GO_BACK: &str = "the batch's offsets are lower than those of the previous batch";

/// Runs `read` once. None if the files were replaced or truncated meanwhile, or if it failed while
/// segments were deleted.
pub(super) async fn attempt<T>(
    log: &Log,
    read: impl AsyncFnOnce() -> Result<T, ReadError>,
) -> Result<Option<T>, ReadError> {
    if let Some(corruption) = log.files.failed_swap() {
        return Err(corruption.into());
    }
    if log.files.is_swapping() {
        log.files.wait_for_swap().await;
        return Ok(None);
    }
    log.state().check_readable()?;
    let (content, local_start) = (log.files.content(), log.local_start());
    let outcome = read().await;
    if content != log.files.content()
        || outcome.is_err() && (local_start != log.local_start() || log.is_removed())
    {
        return Ok(None);
    }
    outcome.map(Some).map_err(|error| attributed(log, error)).inspect_err(|error| log_once(log, error))
}

/// The I/O failure that may explain missing data at this position: one in the log directory, if the
/// position was not synced yet.
pub(super) fn failed_sync(log: &Log, base_offset: Offset, at: u64) -> Option<IoFailure> {
    let failure = log.volume().failure()?;
    let LogPosition { segment, position, .. } = log.state.borrow().synced();
    // The last partial page is rewritten with later data, so it does not count as synced.
    let synced_pages = position / PAGE_BYTES as u64 * PAGE_BYTES as u64;
    (base_offset > Offset::new(segment) || base_offset == Offset::new(segment) && at >= synced_pages)
        .then_some(failure)
}

/// See [`SegmentWindow::header`].
pub(crate) async fn header_at(
    log: &Rc<Log>,
    segment: &ColdSegment,
    position: u64,
) -> Result<Option<BatchLocation>, ReadError> {
    SegmentWindow::new(log, segment, position).header(position).await
}

/// What is known of the offsets in the header of a read's first batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Offsets {
    Unchecked,
    /// They continue those of the batch before it.
    Validated,
}

impl Offsets {
    /// Whether the check of `first` has failed only because of the header after it.
    fn excuses(self, error: &ReadError, first: &BatchLocation) -> bool {
        self == Offsets::Validated && matches!(error, ReadError::Corrupt(at) if at.position > first.position)
    }
}

/// One read, of the batches below offset `end`.
pub(crate) struct Read<'l> {
    log: &'l Rc<Log>,
    request: &'l ReadRequest,
    isolation: Isolation,
    end: Offset,
}

impl<'l> Read<'l> {
    pub fn below(log: &'l Rc<Log>, request: &'l ReadRequest, isolation: Isolation, end: Offset) -> Read<'l> {
        Read { log, request, isolation, end }
    }

    /// Reads from the tail, or else from the segments.
    pub async fn run(&self) -> Result<LogSlice, ReadError> {
        let Self { log, request, isolation, .. } = *self;
        let slice = loop {
            log.state().check_readable()?;
            if let Some(slice) = self.in_tail()? {
                break slice;
            }
            // Boxed, because a fetch moves this future for each partition, and most read the tail.
            let cold = Box::pin(attempt(log, async || self.in_segments().await));
            if let Some(slice) = cold.await? {
                break slice;
            }
        };
        if isolation == Isolation::Committed && request.start() < log.offsets().local_start() {
            // The records were deleted during the read, and so was the list of their aborted transactions.
            return Err(log.with_state(LogState::out_of_range));
        }
        Ok(slice)
    }

    fn in_tail(&self) -> Result<Option<LogSlice>, ReadError> {
        let Self { log, request, isolation, end } = *self;
        let state = log.state.borrow();
        if request.start() < state.local_start() || request.start() > state.end() {
            return Err(state.out_of_range());
        }
        let mut slice = state.empty_slice(request.start(), isolation);
        let visible_end = end.min(Offset::new(slice.visible_end));
        if request.start() >= visible_end {
            return Ok(Some(slice));
        }
        let tail = state.tail().read(
            Offset::new(request.offset),
            visible_end,
            request.max_bytes,
            request.at_least_one,
        );
        let Some(slices) = tail else { return Ok(None) };
        for part in slices {
            slice.total_bytes += part.bytes.len();
            slice.next_offset = part.next_offset.get();
            slice.bytes.push(part.bytes);
        }
        if !request.once {
            log.cold.count_fetched(slice.total_bytes, 0);
        }
        Ok(Some(slice))
    }

    pub fn in_segments(&self) -> Boxed<'_, Result<LogSlice, ReadError>> {
        let Self { log, request, .. } = *self;
        Box::pin(async move {
            let mut offset = request.start();
            let Some(_admitted) = self.admit() else {
                return Ok(log.state.borrow().empty_slice(offset, self.isolation));
            };
            loop {
                let Some(segment) = log.cold_segment(offset) else { return Err(ReadError::Removed) };
                let segment = ColdSegment { max_delay: self.max_delay(), ..segment };
                let start = Seek::of(log, &segment).batch_with(offset).await?;
                if let Some(first) = start {
                    match self.collect(&segment, first).await {
                        Err(ReadError::Corrupt(_)) => (),
                        collected => return collected,
                    }
                    // No CRC covers offsets, so this may be the wrong batch, or its successor may be the corrupt one.
                    if let Some(first) = Seek::of(log, &segment).validated_batch_with(offset).await? {
                        return Box::pin(self.collect_from(&segment, first, Offsets::Validated)).await;
                    }
                }
                // This segment has nothing at or above the offset, so continue with the next segment or the tail.
                let next = log.state.borrow().segments().base_after(segment.base_offset);
                let missing =
                    || damage(&segment, segment.valid, offset, "expected a record batch, found none");
                let next = next.ok_or_else(missing)?;
                note_gap(log, &segment, offset..next);
                offset = offset.max(next);
                let again = ReadRequest { offset: offset.get(), ..*request };
                if let Some(slice) = (Read { request: &again, ..*self }).in_tail()? {
                    return Ok(slice);
                }
            }
        })
    }

    /// Counts a consumer's read against the throttle. None if it has to be left to a later fetch: the reads of a fetch run
    /// concurrently and each waits only briefly, so together they would exceed the rate.
    fn admit(&self) -> Option<AdmittedRead<'l>> {
        let Self { log, request, .. } = *self;
        let (pace, deferred_since, now) = (&log.cold.pace, &log.reader.deferred_since, log.io.cached_now());
        if self.max_delay().is_zero() {
            return Some(pace.admit(0));
        }
        let in_segment = || log.cold_segment(request.start()).map_or(0, |segment| segment.valid);
        // However small a read is, it loads a whole chunk.
        let wanted = request.max_bytes.max(COLD_CHUNK_BYTES) as u64;
        let bytes = if pace.is_active(now) { in_segment().min(wanted) } else { 0 };
        if !request.at_least_one && pace.is_saturated(now) {
            let since = deferred_since.get().unwrap_or(now);
            if now.since(since) < max_deferral(bytes, log.state.borrow().tail().growth_rate(now)) {
                deferred_since.set(Some(since));
                return None;
            }
        }
        deferred_since.set(None);
        Some(pace.admit(bytes))
    }

    /// The maximum throttle delay per chunk. Only consumers are throttled here: followers have their own
    /// limits, and clients wait for the broker's internal reads.
    pub fn max_delay(&self) -> Duration {
        let Self { log, request, isolation, .. } = *self;
        if request.once || isolation == Isolation::Replica {
            return Duration::ZERO;
        }
        max_delay(log.state.borrow().tail().growth_rate(log.io.cached_now()))
    }

    /// Collects whole batches from `first` on, up to the request's limits or the end of the segment's written data.
    pub async fn collect(&self, segment: &ColdSegment, first: BatchLocation) -> Result<LogSlice, ReadError> {
        self.collect_from(segment, first, Offsets::Unchecked).await
    }

    async fn collect_from(
        &self,
        segment: &ColdSegment,
        first: BatchLocation,
        offsets: Offsets,
    ) -> Result<LogSlice, ReadError> {
        let Self { log, request, isolation, end } = *self;
        let mut slice = log.state.borrow().empty_slice(request.start(), isolation);
        let visible_end = end.min(Offset::new(slice.visible_end));
        // With an end offset, the caller sends the rest with sendfile, so there is no need to read ahead.
        let reads_on = end == Offset::MAX;
        let mut window = SegmentWindow::new(log, segment, first.position).for_request(request);
        let mut next = Some(first);
        let mut reached = first.position;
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
                return self.collect_large(segment, &found, offsets, slice).await;
            }
            next = match window.check(&found).await {
                Ok(following) => following,
                // Serve the valid batches before the corrupt one. The next read reports the error.
                Err(_) if slice.total_bytes > 0 => break,
                Err(error) if offsets.excuses(&error, &found) => None,
                Err(error) => return Err(error),
            };
            slice.total_bytes += found.total;
            slice.next_offset = found.last_offset.next().get();
            reached = found.end();
        }
        if reached == first.position {
            return Ok(slice);
        }
        if let Some(next) = next.filter(|next| next.base_offset == Offset::new(slice.next_offset)) {
            log.reader.ends.advance(segment, request.start(), &next);
        }
        slice.bytes = window.into_slices(first.position..reached);
        let chunks = first.position / COLD_CHUNK_BYTES as u64..reached / COLD_CHUNK_BYTES as u64;
        if request.once {
            log.cold.evict_and_read_ahead(segment, chunks);
        } else if reads_on {
            log.cold.read_ahead(segment, chunks.end);
            log.cold.evict_copies(segment, chunks);
        }
        Ok(slice)
    }

    /// Reads one large batch and returns it in `slice`.
    async fn collect_large(
        &self,
        segment: &ColdSegment,
        found: &BatchLocation,
        offsets: Offsets,
        slice: LogSlice,
    ) -> Result<LogSlice, ReadError> {
        let Self { log, request, .. } = *self;
        let room = log.cold.large.room_for(&log.io, found.total).await?;
        let mut window = SegmentWindow::new(log, segment, found.position).for_request(request);
        if let Err(error) = window.check(found).await
            && !offsets.excuses(&error, found)
        {
            return Err(error);
        }
        let parts = window.into_slices(found.position..found.end());

        Ok(LogSlice {
            bytes: room.hold_for(parts),
            total_bytes: found.total,
            next_offset: found.last_offset.next().get(),
            ..slice
        })
    }
}

/// Joins the parts of a batch, and copies only if it spans chunks.
pub(crate) fn joined(parts: Vec<Bytes>) -> Bytes {
    match <[Bytes; 1]>::try_from(parts) {
        Ok([only]) => only,
        Err(parts) => parts.concat().into(),
    }
}

impl LogState {
    /// The offset after the last batch that a segment's file can hold. No CRC covers a base offset, so this
    /// bound detects a corrupt one.
    pub(crate) fn cold_end(&self, base_offset: Offset) -> Offset {
        let next = self.segments().base_after(base_offset).unwrap_or(self.end());
        let written = self.offsets().written();
        if written.base() == base_offset { next.min(written.end()) } else { next }
    }

    pub(crate) fn is_closed(&self, base_offset: Offset) -> bool {
        self.segments().find(base_offset).is_some_and(|segment| segment.phase() != Phase::Active)
    }

    fn empty_slice(&self, offset: Offset, isolation: Isolation) -> LogSlice {
        LogSlice {
            log_start: self.log_start().get(),
            high_watermark: self.high_watermark().get(),
            last_stable: self.visible_end(Isolation::Committed).get(),
            visible_end: self.visible_end(isolation).get(),
            next_offset: offset.get(),
            ..LogSlice::default()
        }
    }

    /// How many of a segment's `bytes` are in its file: all of an earlier segment, and up to the written
    /// position of the current one.
    pub(crate) fn written_bytes(&self, base_offset: Offset, bytes: u64) -> u64 {
        match self.offsets().written().base().cmp(&base_offset) {
            std::cmp::Ordering::Greater => bytes,
            std::cmp::Ordering::Equal => self.offsets().written().position,
            std::cmp::Ordering::Less => 0,
        }
    }
}
