//! Reading: serves batches from the tail, and from segments through the page cache (`cold_read`).
//!
//! Invariant: the reader's state consists of hints, whose loss costs only time. A read takes no lock unless it rebuilds an index. It
//! starts again if the files change under it (`Log::consistent`).

pub(super) mod cold_read;
pub(super) mod damage;
mod ends;
pub(super) mod file_range;
pub(super) mod large;
pub(super) mod lookup;
pub(super) mod seek;
pub(super) mod slice;
pub(super) mod walk;
pub(super) mod window;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::Boxed;

use self::cold_read::ColdRead;
use self::damage::Findings;
use self::ends::ReadEnds;
use self::file_range::FileRange;
use self::lookup::{TimestampLookup, TimestampedOffset};
use self::slice::{Isolation, LogSlice, Read, ReadRequest, attempt};
use self::walk::Resumption;
use super::{Log, LogState};
use crate::bounds::{READER_FORGOTTEN_AFTER, READER_LAGGING_FOR, READER_SILENT_AFTER};
use crate::log::cold::ColdSegment;

/// The recent activity of a log's consumers and followers.
#[derive(Default)]
pub(crate) struct Reader {
    /// The time and offset of the latest fetch.
    last_fetch: Cell<Option<(Monotonic, Offset)>>,
    /// The last time that a fetch requested an offset below the tail.
    last_behind: Cell<Option<Monotonic>>,
    ends: ReadEnds,
    last_damage: Cell<Option<Resumption>>,
    findings: Findings,
    /// Since when the throttle has let no read of this log's segments begin.
    deferred_since: Cell<Option<Monotonic>>,
}

impl Reader {
    /// Whether a reader lags, or all readers have stopped fetching before the log end.
    pub(super) fn lag(&self, log_end: Offset, now: Monotonic) -> bool {
        let is_away = |(at, offset): (Monotonic, Offset)| {
            offset < log_end && (READER_SILENT_AFTER..READER_FORGOTTEN_AFTER).contains(&now.since(at))
        };
        self.last_behind.get().is_some_and(|at| now.since(at) < READER_LAGGING_FOR)
            || self.last_fetch.get().is_some_and(is_away)
    }
}

impl Log {
    /// Records that a consumer or follower fetches from `offset`, whether or not there are records.
    pub fn note_fetch(&self, offset: Offset) {
        let now = self.io.cached_now();
        self.reader.last_fetch.set(Some((now, offset)));
        if offset < self.end() && !self.state().is_in_tail(offset) {
            self.reader.last_behind.set(Some(now));
        }
    }

    /// Reads batches from the request's offset up to the high watermark.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read(self: &Rc<Self>, request: ReadRequest) -> Result<LogSlice, ReadError> {
        self.read_isolated(request, Isolation::Uncommitted).await
    }

    /// As [`read`](Self::read), at the given isolation level.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_isolated(
        self: &Rc<Self>,
        request: ReadRequest,
        isolation: Isolation,
    ) -> Result<LogSlice, ReadError> {
        let slice = Read::below(self, &request, isolation, Offset::MAX).run().await?;
        self.traffic.count_read(isolation, slice.total_bytes);
        Ok(slice)
    }

    /// The size of the visible batches from `offset` on. None if `offset` is below the tail, where that would take I/O.
    pub fn readable_bytes(&self, offset: Offset, isolation: Isolation) -> Option<usize> {
        let state = self.state.borrow();
        let end = state.visible_end(isolation);
        if offset >= end {
            return Some(0);
        }
        state.tail().bytes_from(offset, end)
    }

    /// Runs a read of segment files, and retries it if they changed meanwhile.
    pub(crate) async fn consistent<T>(
        &self,
        read: impl AsyncFn() -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        loop {
            if let Some(outcome) = attempt(self, &read).await? {
                return Ok(outcome);
            }
        }
    }

    /// The on-disk part of the segment that would hold `offset`.
    pub(crate) fn cold_segment(&self, offset: Offset) -> Option<ColdSegment> {
        let state = self.state.borrow();
        let segment = state.segments().starting_at(offset).first()?;
        let (base_offset, bytes) = (segment.base_offset(), segment.bytes());
        let (path, valid) = (
            self.files.path_of(FileKind::Log, Offset::new(base_offset)),
            state.written_bytes(Offset::new(base_offset), bytes),
        );
        let (volume, content) = (self.volume(), self.files.content());
        Some(ColdSegment {
            base_offset: Offset::new(base_offset),
            volume,
            path,
            valid,
            content,
            max_delay: Duration::ZERO,
        })
    }

    /// As [`read_isolated`](Self::read_isolated), for a reader whose connection has no TLS. The batches of the range, if there is one,
    /// follow the slice's bytes. The slice's `total_bytes` and `next_offset` include them.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn fetch(
        self: &Rc<Self>,
        request: ReadRequest,
        isolation: Isolation,
    ) -> Result<(LogSlice, Option<FileRange>), ReadError> {
        let cold = ColdRead::below(self, &request, isolation, Offset::MAX);
        // Boxed, because a fetch moves this future for each partition, and most read the tail.
        if cold.allows_file_range()
            && let Some((slice, range)) = Box::pin(cold.file_range()).await?
        {
            self.traffic.count_read(isolation, slice.total_bytes);
            return Ok((slice, Some(range)));
        }
        Ok((self.read_isolated(request, isolation).await?, None))
    }

    /// The first record with a timestamp at or after `timestamp_ms`, in offset
    /// order, below the high watermark.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn offset_for_timestamp(
        self: &Rc<Self>,
        timestamp_ms: i64,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        self.look_up_timestamp(Some(timestamp_ms), Isolation::Uncommitted).await
    }

    /// As [`offset_for_timestamp`](Self::offset_for_timestamp), or as [`max_timestamp`](Self::max_timestamp)
    /// if `timestamp_ms` is None, at the given isolation level.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn look_up_timestamp(
        self: &Rc<Self>,
        timestamp_ms: Option<i64>,
        isolation: Isolation,
    ) -> Boxed<'_, Result<Option<TimestampedOffset>, ReadError>> {
        Box::pin(async move {
            let lookup = TimestampLookup::of(self, isolation);
            self.consistent(async || lookup.find(timestamp_ms).await).await
        })
    }

    /// The first record with the greatest timestamp (KIP-734).
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn max_timestamp(self: &Rc<Self>) -> Boxed<'_, Result<Option<TimestampedOffset>, ReadError>> {
        Box::pin(async move { self.look_up_timestamp(None, Isolation::Uncommitted).await })
    }
}

impl LogState {
    fn is_in_tail(&self, offset: Offset) -> bool {
        self.tail().reaches(offset)
    }
}
