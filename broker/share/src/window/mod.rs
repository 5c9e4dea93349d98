//! The in-flight records of one group in one partition: a pure state machine, without I/O or a clock.
//!
//! ```text
//! available -> acquired -> acknowledged
//!     ^           |------> archiving -> archived     rejected or out of deliveries; archiving only with a dead-letter topic
//!     +-----------+                                  released, or the lock expired
//! ```
//!
//! Invariants:
//! - The ranges cover the offsets from the start offset to the end without a gap. Earlier records are
//!   finished, later ones were never delivered.
//! - A state change from a member's request is *pending* until its update is stored, and reverts if that
//!   fails. A pending record is not delivered, and the start offset does not pass it.
//! - Updates may be stored in any order: per offset the share coordinator keeps a finished state, or else the
//!   highest delivery count.

mod acknowledgement;
mod acquisition;
mod range;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::time::Duration;

use thalweg_coordinator::share_state::StateBatch;
use thalweg_engine_core::io::Monotonic;

pub use acknowledgement::{AcknowledgeType, Acknowledgement};
pub(crate) use acquisition::LogBatch;
pub use acquisition::{Acquired, Demand};
pub(crate) use range::Span;
use range::{Range, Ranges, State};

/// The group's settings. They may change between two events.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    pub lock_duration: Duration,
    pub deliveries_max: i16,
    pub locks_max: i64,
    pub may_renew: bool,
    pub has_dead_letters: bool,
}

/// A state change to write to the share coordinator. Pass it to [`Window::complete`] with the outcome of the write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Update {
    pub start_offset: i64,
    /// The number of acknowledged or archived records from the start offset on, used to compute the lag.
    pub finished: i32,
    pub batches: Vec<StateBatch>,
    /// Whether the updated ranges are pending, and revert if the write fails.
    is_revocable: bool,
}

/// Records whose dead letters are to be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeadLetters {
    pub span: Span,
    pub deliveries: i16,
    pub is_rejected: bool,
}

/// Stored state that this broker cannot interpret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the stored range {0:?} has an unknown state, or is out of order")]
pub(crate) struct InvalidState(StateBatch);

/// The in-flight records of one share partition.
#[derive(Debug, Clone)]
pub(crate) struct Window {
    start: i64,
    /// A lower bound of the start offset after a reload. The final states of the records between it and
    /// `start` may not be stored.
    stored_start: i64,
    /// The offset after the last range.
    end: i64,
    ranges: Ranges,
    /// A lower bound of the time at which the next lock expires.
    next_expiry: Option<Monotonic>,
    /// How many records have reached the delivery limit since the last [`take_exhausted`](Self::take_exhausted).
    exhausted: u64,
}

impl Window {
    /// Restores the window from the share coordinator's stored state.
    pub(crate) fn load(start: i64, batches: &[StateBatch], rules: &Rules) -> Result<Window, InvalidState> {
        let mut window = Window {
            start,
            stored_start: start,
            end: start,
            ranges: Ranges::default(),
            next_expiry: None,
            exhausted: 0,
        };
        for batch in batches.iter().filter(|batch| batch.last_offset >= start) {
            let span = Span { first: batch.first_offset.max(start), last: batch.last_offset };
            let is_in_order = window.end <= span.first && span.first <= span.last && span.last < i64::MAX;
            let state = State::stored(batch.delivery_state).filter(|_| is_in_order);
            let state = state.ok_or(InvalidState(*batch))?;
            window.extend_to(span.first, State::Available);
            let is_rejected = batch.delivery_count < rules.deliveries_max;
            window.ranges.put(Range { is_rejected, ..Range::new(span, state, batch.delivery_count) });
            window.end = span.last + 1;
        }
        window.advance();
        Ok(window)
    }

    #[cfg(test)]
    pub(crate) fn start_offset(&self) -> i64 {
        self.start
    }

    /// The offset of the first record that was never in flight.
    pub(crate) fn end_offset(&self) -> i64 {
        self.end
    }

    /// The number of records that count against the record lock limit: all from the first unfinished one on.
    /// An acceptance that is being stored counts as finished here, because delivering later records is safe
    /// even if that write fails.
    pub(crate) fn in_flight(&self) -> i64 {
        let unfinished = self.ranges.iter().find(|range| !range.state.is_terminal());
        unfinished.map_or(0, |range| self.end - range.span.first)
    }

    /// The offset to read next. None if there is nothing to redeliver, and the record lock limit allows no new records.
    pub(crate) fn next_offset(&self, rules: &Rules) -> Option<i64> {
        let again = self.ranges.iter().find(|range| range.is_available()).map(|range| range.span.first);
        again.or_else(|| (self.in_flight() < rules.locks_max).then_some(self.end))
    }

    pub(crate) fn has_locks(&self) -> bool {
        self.ranges.iter().any(|range| range.lock.is_some())
    }

    /// Releases the expired locks. The records are available at once, because a failed write would only lose
    /// a delivery count.
    pub(crate) fn expire(&mut self, now: Monotonic, rules: &Rules) -> Option<Update> {
        self.next_expiry.take_if(|expiry| *expiry <= now)?;
        let mut batches = Vec::new();
        for range in self.ranges.iter_mut().filter(|range| range.state == State::Acquired) {
            match range.lock.as_ref().map(|lock| lock.expires).filter(|expires| *expires > now) {
                Some(expires) => self.next_expiry = Some(earlier(self.next_expiry, expires)),
                None => {
                    (range.state, range.lock) = (returned(range, rules), None);
                    range.is_rejected = false;
                    self.exhausted += exhausted(range);
                    range.store_in(&mut batches);
                }
            }
        }
        self.update(batches, false)
    }

    /// Applies the outcome of storing `update`.
    pub(crate) fn complete(&mut self, update: &Update, is_stored: bool) {
        if is_stored {
            self.stored_start = self.stored_start.max(update.start_offset);
        }
        if update.is_revocable {
            self.settle(&update.batches, is_stored);
        }
        self.advance();
    }

    /// Forgets the records that retention or DeleteRecords has removed. Returns whether there were any.
    pub(crate) fn move_log_start(&mut self, log_start: i64) -> bool {
        let moves = log_start > self.start;
        if moves {
            self.ranges.remove_before(log_start);
            (self.start, self.end) = (log_start, self.end.max(log_start));
        }
        moves
    }

    /// The first records whose dead letters have not been written yet, up to `count_max`.
    pub(crate) fn dead_letters(&self, count_max: i64) -> Vec<DeadLetters> {
        let mut left = count_max;
        let waiting = self.ranges.iter().filter(|range| range.state == State::Archiving && !range.is_pending);
        let letters = waiting.map_while(|range| {
            let span = (left > 0).then(|| range.span.take(left))?;
            left -= span.len();
            Some(DeadLetters { span, deliveries: range.deliveries, is_rejected: range.is_rejected })
        });
        letters.collect()
    }

    /// Archives those of [`dead_letters`](Self::dead_letters) that have been written.
    pub(crate) fn archive(&mut self, written: impl Iterator<Item = Span>) -> Option<Update> {
        let mut batches = Vec::new();
        for span in written {
            for range in self.ranges.isolate(span) {
                debug_assert!(range.state == State::Archiving && !range.is_pending);
                range.archive();
                range.store_in(&mut batches);
            }
        }
        self.update(batches, false)
    }

    pub(crate) fn take_exhausted(&mut self) -> u64 {
        std::mem::take(&mut self.exhausted)
    }

    /// Commits or reverts pending ranges.
    fn settle(&mut self, batches: &[StateBatch], is_stored: bool) {
        for batch in batches {
            for range in self.ranges.isolate(Span { first: batch.first_offset, last: batch.last_offset }) {
                debug_assert!(range.is_pending);
                range.is_pending = false;
                if is_stored {
                    range.lock = None;
                    self.exhausted += exhausted(range);
                } else if let Some(lock) = &range.lock {
                    range.state = State::Acquired;
                    self.next_expiry = Some(earlier(self.next_expiry, lock.expires));
                }
            }
        }
    }

    /// Moves the start offset past the records whose final state cannot revert.
    fn advance(&mut self) {
        let owed = self.ranges.iter().find(|range| !range.state.is_terminal() || range.is_pending);
        self.start = owed.map_or(self.end, |range| range.span.first);
        self.ranges.remove_before(self.start);
    }

    /// Extends the window up to `offset` with a range that belongs to no batch.
    fn extend_to(&mut self, offset: i64, state: State) {
        if offset > self.end {
            let span = Span { first: self.end, last: offset - 1 };
            self.ranges.put(Range { batch: None, ..Range::new(span, state, 0) });
            self.end = offset;
        }
    }

    fn update(&self, batches: Vec<StateBatch>, is_revocable: bool) -> Option<Update> {
        (!batches.is_empty()).then(|| self.update_with(batches, is_revocable))
    }

    fn update_with(&self, batches: Vec<StateBatch>, is_revocable: bool) -> Update {
        let finished = self.ranges.iter().filter(|range| range.state.is_terminal());
        let finished = i32::try_from(finished.map(|range| range.span.len()).sum::<i64>()).unwrap_or(i32::MAX);
        Update { start_offset: self.start, finished, batches, is_revocable }
    }
}

/// The next state of an acquired record that is released or whose lock expires.
fn returned(range: &Range, rules: &Rules) -> State {
    if range.deliveries < rules.deliveries_max { State::Available } else { discarded(rules) }
}

fn discarded(rules: &Rules) -> State {
    if rules.has_dead_letters { State::Archiving } else { State::Archived }
}

/// How many records of a just released range were discarded because they reached the delivery limit.
fn exhausted(range: &Range) -> u64 {
    let is_discarded = matches!(range.state, State::Archiving | State::Archived);
    if is_discarded && !range.is_rejected { range.span.len().unsigned_abs() } else { 0 }
}

fn earlier(known: Option<Monotonic>, other: Monotonic) -> Monotonic {
    known.map_or(other, |known| known.min(other))
}
