//! Serves a fetch with a range of a segment file, if the page cache has batches that need no validation (`trusted`).
//!
//! Invariant: a range lies below the high watermark, so only an unclean leader election truncates it. The log
//! remembers the highest offset that it has sent this way, because a socket may hold the pages indefinitely.

use std::rc::Rc;

use thalweg_engine_format::span::{Limit, Span};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::reactor::{Boxed, File};

use super::slice::Read;
use crate::bounds::{LARGE_BATCH_BYTES, SEND_FILE_BYTES_MIN};
use crate::log::cold::ColdSegment;
use crate::log::cold::trusted::Trust;
use crate::log::{FileRange, Isolation, Log, LogSlice, ReadRequest};

/// A file range that may be returned to a fetch, if it is still in the page cache.
struct Candidate {
    segment: ColdSegment,
    /// If the fetch offset lies within a span, the batches up to this offset are read into memory.
    prefix_end: Offset,
    span: Span,
    trust: Trust,
}

/// The part of a fetch that looks for a file range.
pub(super) struct FileFetch<'l> {
    log: &'l Rc<Log>,
    request: &'l ReadRequest,
    isolation: Isolation,
}

impl<'l> FileFetch<'l> {
    pub fn of(log: &'l Rc<Log>, request: &'l ReadRequest, isolation: Isolation) -> FileFetch<'l> {
        FileFetch { log, request, isolation }
    }

    /// Returns the batches that are in memory, and the range of those that follow.
    pub async fn run(&self) -> Result<(LogSlice, Option<FileRange>), ReadError> {
        let FileFetch { log, request, isolation } = *self;
        if let Some(candidate) = self.candidate()
            && let Some((slice, range)) = self.fetch_range(candidate).await?
        {
            return Ok((slice, Some(range)));
        }
        let (content, is_cold) = (log.files.content(), !log.state().is_in_tail(request.start()));
        let mut slice = log.read_isolated(*request, isolation).await?;
        if !is_cold || slice.total_bytes < SEND_FILE_BYTES_MIN {
            return Ok((slice, None));
        }
        let range = self.move_to_file_range(&mut slice, content).await;
        Ok((slice, range))
    }

    /// Replaces the batches that a read has just validated with a file range, which saves copying them into the socket.
    fn move_to_file_range<'a>(
        &'a self,
        slice: &'a mut LogSlice,
        content: u64,
    ) -> Boxed<'a, Option<FileRange>> {
        let Self { log, request, .. } = *self;
        Box::pin(async move {
            let segment = log.cold_segment(request.start()).filter(|segment| segment.content == content)?;
            let limit = Limit {
                bytes_max: LARGE_BATCH_BYTES,
                first_bytes_max: 0,
                end_offset: Offset::new(slice.next_offset.min(slice.high_watermark)),
                end_position: segment.valid,
            };
            let candidate = self.candidate_within(segment, request.start(), limit)?;
            let kept_bytes = slice.total_bytes.checked_sub(candidate.span.bytes as usize)?;
            if candidate.span.next_offset != Offset::new(slice.next_offset) {
                return None;
            }
            let file = candidate.segment.volume.files.open_to_read(&candidate.segment.path).await.ok()?;
            let (segment, span) = (candidate.segment.clone(), candidate.span);
            let range = self.confirm(candidate, &file)?;
            // Evict the chunks: the page cache serves other readers, and the next read reuses memory that is
            // still in the CPU cache.
            let chunk_of = |position| position / COLD_CHUNK_BYTES as u64;
            log.cold.evict(&segment, chunk_of(span.position)..chunk_of(span.end()));
            let mut left = kept_bytes;
            slice.bytes.retain_mut(|piece| {
                piece.truncate(left);
                left -= piece.len();
                !piece.is_empty()
            });
            Some(range)
        })
    }

    fn candidate(&self) -> Option<Candidate> {
        let Self { log, request, isolation } = *self;
        if request.max_bytes < SEND_FILE_BYTES_MIN
            || request.start() >= log.state.borrow().offsets().written().end()
        {
            return None;
        }
        let segment = log.cold_segment(request.start())?;
        let limit = Limit {
            bytes_max: request.max_bytes.min(LARGE_BATCH_BYTES),
            first_bytes_max: if request.at_least_one { LARGE_BATCH_BYTES } else { 0 },
            end_offset: log.visible_end(isolation).min(log.high_watermark()),
            end_position: segment.valid,
        };
        self.candidate_within(segment, request.start(), limit)
    }

    /// Completes a fetch with the candidate's range. None if the range cannot be sent from the file.
    fn fetch_range(
        &self,
        candidate: Candidate,
    ) -> Boxed<'_, Result<Option<(LogSlice, FileRange)>, ReadError>> {
        let Self { log, request, isolation } = *self;
        Box::pin(async move {
            let Candidate { segment, prefix_end, span, .. } = &candidate;
            let Ok(file) = segment.volume.files.open_to_read(&segment.path).await else { return Ok(None) };
            let read = Read::below(log, request, isolation, *prefix_end);
            if !log.state().is_in_tail(request.start()) {
                log.cold.throttle_file_range(span.bytes as usize, read.max_delay()).await;
            }
            let mut slice = read.run().await?;
            // After a batch from the tail, `next_offset` is the base offset of the next batch, even across an offset gap.
            let is_adjacent = (*prefix_end..=span.base_offset).contains(&Offset::new(slice.next_offset));
            let is_visible = span.next_offset <= Offset::new(slice.visible_end.min(slice.high_watermark));
            let added = (span.bytes as usize, span.next_offset);
            let range = (is_adjacent && is_visible).then(|| self.confirm(candidate, &file)).flatten();
            let Some(range) = range else { return Ok(None) };
            (slice.total_bytes, slice.next_offset) = (slice.total_bytes + added.0, added.1.get());
            log.cold.count_fetched(range.bytes(), 0);
            log.traffic.count_read(isolation, slice.total_bytes);
            Ok(Some((slice, range)))
        })
    }

    fn candidate_within(&self, segment: ColdSegment, offset: Offset, limit: Limit) -> Option<Candidate> {
        let log = self.log;
        let ((prefix_end, span), trust) = log.cold.trusted.run_from(segment.key(), offset, limit)?;
        debug_assert!(span.next_offset <= log.high_watermark(), "a range above the high watermark");
        (span.bytes as usize >= SEND_FILE_BYTES_MIN).then_some(Candidate { segment, prefix_end, span, trust })
    }

    /// Checks that the candidate is still valid, and returns its range. The caller must send the range.
    fn confirm(&self, Candidate { segment, span, trust, .. }: Candidate, file: &File) -> Option<FileRange> {
        let log = self.log;
        // If pages were evicted, the caller falls back to a read, which drops their spans.
        if log.files.is_swapping()
            || segment.content != log.files.content()
            || !trust.holds()
            || !file.is_cached(span.range())
        {
            return None;
        }
        let file = segment.volume.files.share(&segment.path, file)?;
        log.files.note_sent_below(span.next_offset);
        log.cold.count_sent_from_file(span.bytes as usize);
        Some(FileRange { file, path: segment.path, span, trust })
    }
}
