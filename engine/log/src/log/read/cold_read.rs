//! A read below the tail, from the request to the bytes of the response.
//!
//! The page cache is the only cache there. **Spans** are the only record of validation: they are runs of cached batches that this
//! broker has written or validated (`cold::trusted`). A [`ColdRead`] keeps no state: the shard's `ColdReader` owns the spans, and the
//! log's `Reader` the places where reads have ended.
//!
//! The server calls `Log::fetch` if the connection allows sendfile, and otherwise `Log::read_isolated`. A Fetch takes one of two ways:
//!
//! - [`ColdRead::file_range`], without TLS. It validates the requested batches that no span covers, which adds spans. It returns
//!   those spans as a [`FileRange`] for sendfile.
//! - [`ColdRead::read`], with TLS, below [`SEND_FILE_BYTES_MIN`], and whenever there is no range. It finds the first batch, fills buffers
//!   of its own (a [`SegmentWindow`]), validates what no span covers, adds spans, and returns the buffers. The shard itself copies cached
//!   bytes that spans cover, and a worker thread reads all others. The broker's own scans go this way too, but check every CRC and add no spans.
//!   Small fetches share one copy of validated bytes instead (`cold::copies`).
//!
//! After a range, and after a Fetch that continues where an earlier read has ended, a task [reads ahead](ColdRead::read_ahead). It validates
//! the next batches and drops its buffers, so the next Fetch finds spans.
//! While producers write, a consumer's read is [admitted](ColdRead::admit) as a whole, and each of its pieces is throttled.
//!
//! Invariants:
//! - Corrupt data is never served. Only `read` reports it, with file, position and offset. All other steps just stop before it,
//!   except that a range whose pages were evicted is validated again while it is sent. Damage there is logged, and closes the connection.
//! - A range lies below the high watermark, so only an unclean leader election truncates it. The log remembers the highest offset that
//!   it has sent this way, because a socket may hold the pages indefinitely.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::bounds::SPAN_BYTES_MAX;
use thalweg_engine_format::span::{Boundary, Limit, Span};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::reactor::Boxed;

use super::damage::{damage, note_gap};
use super::seek::Seek;
use super::slice::{Read, attempt};
use super::window::{BatchLocation, SegmentWindow};
use crate::bounds::{LARGE_BATCH_BYTES, READ_AHEAD_BYTES, SEND_FILE_BYTES_MIN};
use crate::log::cold::ColdSegment;
use crate::log::cold::throttle::{AdmittedRead, max_deferral, max_delay};
use crate::log::{FileRange, Isolation, Log, LogSlice, ReadRequest};

/// One read of segments, of the batches below offset `end`.
pub(crate) struct ColdRead<'l> {
    log: &'l Rc<Log>,
    request: &'l ReadRequest,
    isolation: Isolation,
    end: Offset,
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

impl<'l> ColdRead<'l> {
    pub fn below(
        log: &'l Rc<Log>,
        request: &'l ReadRequest,
        isolation: Isolation,
        end: Offset,
    ) -> ColdRead<'l> {
        ColdRead { log, request, isolation, end }
    }

    /// Whether the request is large enough for sendfile, and its first batch is in a file. That batch may be in the tail too.
    pub fn allows_file_range(&self) -> bool {
        let (offsets, start) = (self.log.offsets(), self.request.start());
        self.request.max_bytes >= SEND_FILE_BYTES_MIN
            && (offsets.local_start()..offsets.written().end()).contains(&start)
    }

    /// The batches as a range of their file. If the offset lies within a span, the slice has the rest of that span in memory.
    /// None if they cannot be sent from the file.
    pub async fn file_range(&self) -> Result<Option<(LogSlice, FileRange)>, ReadError> {
        let Self { log, request, isolation, .. } = *self;
        let Some(segment) = self.segment(request.start()) else { return Ok(None) };
        let limit = Limit {
            bytes_max: request.max_bytes.min(LARGE_BATCH_BYTES),
            first_bytes_max: if request.at_least_one { LARGE_BATCH_BYTES } else { 0 },
            end_offset: log.visible_end(isolation).min(log.high_watermark()),
            end_position: segment.valid,
        };
        let is_cold = !log.state().is_in_tail(request.start());
        if is_cold && request.start() < limit.end_offset && log.cold.sees_page_cache() {
            Box::pin(self.validate_requested(&segment, limit)).await?;
        }
        let run = log.cold.trusted.run_from(segment.key(), request.start(), limit);
        let Some(((prefix_end, span), trust)) =
            run.filter(|((_, span), _)| span.bytes as usize >= SEND_FILE_BYTES_MIN)
        else {
            return Ok(None);
        };
        let Ok(file) = segment.volume.files.open_to_read(&segment.path).await else { return Ok(None) };
        if is_cold {
            log.cold.throttle_cached(&segment, span.bytes as usize, true).await;
        }
        let mut slice = Read::below(log, request, isolation, prefix_end).run().await?;
        // After a batch from the tail, `next_offset` is the base offset of the next batch, even across an offset gap.
        let is_adjacent = (prefix_end..=span.base_offset).contains(&Offset::new(slice.next_offset));
        let is_visible = span.next_offset <= Offset::new(slice.visible_end.min(slice.high_watermark));
        // If pages were evicted, the caller falls back to `read`, which drops their spans.
        if !(is_adjacent
            && is_visible
            && is_current(log, &segment)
            && trust.holds()
            && file.is_cached(span.range()))
        {
            return Ok(None);
        }
        let Some(file) = segment.volume.files.share(&segment.path, &file) else { return Ok(None) };
        (slice.total_bytes, slice.next_offset) =
            (slice.total_bytes + span.bytes as usize, span.next_offset.get());
        self.note_sent(&segment, &span);
        self.read_ahead(&segment, span.end_boundary());
        Ok(Some((slice, FileRange { file, path: segment.path, span, trust })))
    }

    /// Adds the spans that are missing from the request's offset up to the limit.
    async fn validate_requested(&self, segment: &ColdSegment, limit: Limit) -> Result<(), ReadError> {
        let (log, offset) = (self.log, self.request.start());
        let end = |from: Boundary| segment.valid.min(from.position + limit.bytes_max as u64);
        let known = log.cold.trusted.boundary_before(segment.key(), offset);
        if known
            .is_some_and(|from| log.cold.trusted.skip(segment.key(), from, end(from)).position >= end(from))
        {
            return Ok(());
        }
        let deferred_since = log.reader.deferred_since.get();
        let Some(_admitted) = self.admit() else { return Ok(()) };
        // A deferral ends only when records are served. Otherwise the read that follows would begin a new one.
        log.reader.deferred_since.set(deferred_since);
        let validate = async || {
            let from = match known {
                Some(from) => Some(from),
                None if is_current(log, segment) => Seek::of(log, segment)
                    .batch_with(offset)
                    .await
                    .unwrap_or(None)
                    .map(|found| found.boundary()),
                None => None,
            };
            if let Some(from) = from {
                add_spans(log, segment, from, end(from), limit.bytes_max.max(limit.first_bytes_max)).await;
            }
            Ok(())
        };
        attempt(log, validate).await.map(drop)
    }

    fn note_sent(&self, segment: &ColdSegment, span: &Span) {
        let (cold, bytes) = (&self.log.cold, span.bytes as usize);
        self.log.files.note_sent_below(span.next_offset);
        self.log.reader.deferred_since.set(None);
        cold.count_sent_from_file(bytes);
        cold.count_fetched(bytes, cold.trusted.note_served(segment.key(), bytes));
    }

    /// The batches in memory. The caller retries if the files change meanwhile.
    pub fn read(&self) -> Boxed<'_, Result<LogSlice, ReadError>> {
        let Self { log, request, isolation, end } = *self;
        Box::pin(async move {
            let mut offset = request.start();
            let Some(_admitted) = self.admit() else { return Ok(self.empty_slice()) };
            loop {
                let Some(segment) = self.segment(offset) else { return Err(ReadError::Removed) };
                if let Some(slice) = self.continue_at(&segment, offset).await? {
                    return Ok(slice);
                }
                if let Some(slice) = Box::pin(self.search_and_collect(&segment, offset)).await? {
                    return Ok(slice);
                }
                // This segment has nothing at or above the offset, so continue with the next segment or the tail.
                let next = log.state.borrow().segments().base_after(segment.base_offset);
                let missing =
                    || damage(&segment, segment.valid, offset, "expected a record batch, found none");
                let next = next.ok_or_else(missing)?;
                note_gap(log, &segment, offset..next);
                offset = offset.max(next);
                let again = ReadRequest { offset: offset.get(), ..*request };
                if let Some(slice) = Read::below(log, &again, isolation, end).in_tail()? {
                    return Ok(slice);
                }
            }
        })
    }

    /// Reads from where an earlier read has ended, without a search. None if none has, or if the data was corrupted since: the
    /// search determines the extent.
    async fn continue_at(
        &self,
        segment: &ColdSegment,
        offset: Offset,
    ) -> Result<Option<LogSlice>, ReadError> {
        let Some((position, bytes)) = self.log.reader.ends.batch_at(segment, offset) else { return Ok(None) };
        if bytes > self.request.max_bytes && !self.request.at_least_one {
            return Ok(Some(self.empty_slice()));
        }
        let mut window = self.window(segment, position, bytes);
        let collected = match window.header(position).await {
            Ok(Some(first)) if first.base_offset == offset => {
                self.collect_in(window, segment, first, Offsets::Unchecked).await.map(|slice| (slice, first))
            }
            Ok(_) => return Ok(None),
            Err(error) => Err(error),
        };
        match collected {
            Ok((slice, first)) => {
                let (position, offset) =
                    (first.position + slice.total_bytes as u64, Offset::new(slice.next_offset));
                if !self.request.once && self.end == Offset::MAX && slice.total_bytes > 0 {
                    self.read_ahead(segment, Boundary { position, offset });
                }
                Ok(Some(slice))
            }
            Err(ReadError::Corrupt(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// None if the segment has no batch at or above `offset`.
    async fn search_and_collect(
        &self,
        segment: &ColdSegment,
        offset: Offset,
    ) -> Result<Option<LogSlice>, ReadError> {
        let seek = Seek::of(self.log, segment);
        let Some(first) = seek.batch_with(offset).await? else { return Ok(None) };
        match self.collect(segment, first).await {
            Err(ReadError::Corrupt(_)) => (),
            collected => return collected.map(Some),
        }
        // No CRC covers offsets, so this may be the wrong batch, or its successor may be the corrupt one.
        let Some(first) = seek.validated_batch_with(offset).await? else { return Ok(None) };
        let window = self.window(segment, first.position, first.total);
        Box::pin(self.collect_in(window, segment, first, Offsets::Validated)).await.map(Some)
    }

    /// Collects whole batches from `first` on, up to the request's limits or the end of the segment's written data.
    pub async fn collect(&self, segment: &ColdSegment, first: BatchLocation) -> Result<LogSlice, ReadError> {
        self.collect_in(self.window(segment, first.position, first.total), segment, first, Offsets::Unchecked)
            .await
    }

    async fn collect_in(
        &self,
        mut window: SegmentWindow<'_>,
        segment: &ColdSegment,
        first: BatchLocation,
        offsets: Offsets,
    ) -> Result<LogSlice, ReadError> {
        let Self { log, request, end, .. } = *self;
        let mut slice = self.empty_slice();
        let visible_end = end.min(Offset::new(slice.visible_end));
        let mut next = Some(first);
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
                // Other reads must not wait for its claims while this one waits for memory.
                drop(window);
                return Box::pin(self.collect_large(segment, &found, offsets, slice)).await;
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
        }
        if let Some(next) = next.filter(|next| next.base_offset == Offset::new(slice.next_offset)) {
            log.reader.ends.advance(segment, request.start(), &next);
        }
        if slice.total_bytes > 0 {
            // A worker has read a whole chunk. With spans for all of it, the next small fetches need no worker.
            while let Some(found) = next.filter(|found| window.can_validate_without_reading(found)) {
                next = window.check(&found).await.unwrap_or(None);
            }
            slice.bytes = window.into_slices(first.position..first.position + slice.total_bytes as u64);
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
        let log = self.log;
        let room = log.cold.large.room_for(&log.io, found.total).await?;
        let mut window = self.window(segment, found.position, found.total);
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

    /// Adds spans for the batches after `from` in the background, for a reader that moves forward.
    fn read_ahead(&self, segment: &ColdSegment, from: Boundary) {
        let (log, end) = (self.log, segment.valid.min(from.position + READ_AHEAD_BYTES as u64));
        let from = log.cold.trusted.skip(segment.key(), from, end);
        if from.position < end
            && !log.state().is_in_tail(from.offset)
            && let Some(permit) = log.cold.read_ahead_permit(segment)
            && log.cold.trusted.begin_read_ahead(segment.key(), from.position)
        {
            let (log, segment) = (Rc::clone(log), segment.clone());
            let task = async move {
                add_spans(&log, &segment, from, end, READ_AHEAD_BYTES).await;
                drop(permit);
            };
            self.log.io.spawn("read ahead", task).detach();
        }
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
        // However small a read is, it may load a whole chunk.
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
    fn max_delay(&self) -> Duration {
        let Self { log, request, isolation, .. } = *self;
        if request.once || isolation == Isolation::Replica {
            return Duration::ZERO;
        }
        max_delay(log.state.borrow().tail().growth_rate(log.io.cached_now()))
    }

    fn segment(&self, offset: Offset) -> Option<ColdSegment> {
        self.log.cold_segment(offset).map(|segment| ColdSegment { max_delay: self.max_delay(), ..segment })
    }

    /// A window for this read's batches, the first of which has `first_bytes`.
    fn window<'w>(
        &'w self,
        segment: &'w ColdSegment,
        position: u64,
        first_bytes: usize,
    ) -> SegmentWindow<'w> {
        let Self { log, request, end, .. } = *self;
        // A fetch has an end offset only for the rest of a span, which precedes its file range.
        let bytes = if request.once || end == Offset::MAX { request.max_bytes } else { SPAN_BYTES_MAX };
        let window =
            SegmentWindow::new(log, segment, position).for_batches(bytes.max(first_bytes), !request.once);
        window.beginning_with(first_bytes)
    }

    fn empty_slice(&self) -> LogSlice {
        self.log.state.borrow().empty_slice(self.request.start(), self.isolation)
    }
}

/// Validates the batches that begin between `from` and position `end` and have no span, and keeps none of them in memory. It stops at
/// an error, at the tail, and at a batch above `batch_bytes_max`.
async fn add_spans(log: &Log, segment: &ColdSegment, mut from: Boundary, end: u64, batch_bytes_max: usize) {
    loop {
        from = log.cold.trusted.skip(segment.key(), from, end);
        if from.position >= end || !is_current(log, segment) || log.state().is_in_tail(from.offset) {
            return;
        }
        if !log.cold.claims.wait_for(segment.key(), from.position).await {
            break;
        }
    }
    let mut window =
        SegmentWindow::new(log, segment, from.position).for_batches((end - from.position) as usize, true);
    // No CRC covers a base offset. Those of the later batches are checked against their predecessors too.
    let mut next =
        window.header(from.position).await.unwrap_or(None).filter(|first| first.base_offset >= from.offset);
    while let Some(found) = next {
        let is_wanted = found.position < end && found.total <= batch_bytes_max && is_current(log, segment);
        if !is_wanted && !window.can_validate_without_reading(&found) {
            return;
        }
        window.advance_to(found.position);
        next = window.check(&found).await.unwrap_or(None);
    }
}

/// Whether the log's files are still those in which the segment was looked up.
fn is_current(log: &Log, segment: &ColdSegment) -> bool {
    !log.files.is_swapping() && segment.content == log.files.content()
}
