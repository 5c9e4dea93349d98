//! A read's request and result, and the choice of its source: the tail's chunks, without a copy, or a [`ColdRead`] below them.
//!
//! A read returns whole batches, starting with the one that contains the requested offset.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::io::PAGE_BYTES;

use super::cold_read::ColdRead;
use super::damage::{attributed, log_once};
use super::window::{BatchLocation, SegmentWindow};
use crate::log::cold::ColdSegment;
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
    /// Whether this is a one-time scan. It then computes every CRC, adds no spans, and is not throttled.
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
        let Self { log, request, isolation, end } = *self;
        let slice = loop {
            log.state().check_readable()?;
            if let Some(slice) = self.in_tail()? {
                break slice;
            }
            // Boxed, because a fetch moves this future for each partition, and most read the tail.
            let cold =
                Box::pin(attempt(log, async || ColdRead::below(log, request, isolation, end).read().await));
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

    /// None if the offset is below the tail.
    pub(super) fn in_tail(&self) -> Result<Option<LogSlice>, ReadError> {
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

    pub(crate) fn is_rolled(&self, base_offset: Offset) -> bool {
        self.segments().find(base_offset).is_some_and(|segment| segment.phase() != Phase::Active)
    }

    pub(super) fn empty_slice(&self, offset: Offset, isolation: Isolation) -> LogSlice {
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
