//! Reading: serves batches from the tail, and from segments through the cold cache.
//!
//! Invariant: the reader's state consists of hints, whose loss costs only time. A read takes no lock unless it rebuilds an index. It
//! starts again if the files change under it (`Log::consistent`).

mod ends;
mod fetch;
pub(super) mod file_range;
pub(super) mod large;
pub(super) mod lookup;
pub(super) mod seek;
pub(super) mod slice;
pub(super) mod walk;
pub(super) mod window;

use std::cell::Cell;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::io::Monotonic;

use self::ends::ReadEnds;
use self::walk::Resumption;
use super::{Log, LogState};
use crate::bounds::{READER_FORGOTTEN_AFTER, READER_LAGGING_FOR, READER_SILENT_AFTER};

/// The recent activity of a log's consumers and followers.
#[derive(Default)]
pub(crate) struct Reader {
    /// The time and offset of the latest fetch.
    last_fetch: Cell<Option<(Monotonic, i64)>>,
    /// The last time that a fetch requested an offset below the tail.
    last_behind: Cell<Option<Monotonic>>,
    ends: ReadEnds,
    last_damage: Cell<Option<Resumption>>,
}

impl Reader {
    /// Whether a reader lags, or all readers have stopped fetching before the log end.
    pub(super) fn lag(&self, log_end: i64, now: Monotonic) -> bool {
        let is_away = |(at, offset): (Monotonic, i64)| {
            offset < log_end && (READER_SILENT_AFTER..READER_FORGOTTEN_AFTER).contains(&now.since(at))
        };
        self.last_behind.get().is_some_and(|at| now.since(at) < READER_LAGGING_FOR)
            || self.last_fetch.get().is_some_and(is_away)
    }
}

impl Log {
    /// Records that a consumer or follower fetches from `offset`, whether or not there are records.
    pub fn note_fetch(&self, offset: i64) {
        let now = self.io.cached_now();
        self.reader.last_fetch.set(Some((now, offset)));
        if offset < self.end() && !self.state().is_in_tail(offset) {
            self.reader.last_behind.set(Some(now));
        }
    }
}

impl LogState {
    fn is_in_tail(&self, offset: i64) -> bool {
        self.tail.reaches(Offset::new(offset))
    }
}
