//! Consecutive offsets in one state, and the ordered set of such ranges.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_coordinator::share_state::StateBatch;
use thalweg_engine_core::io::Monotonic;

/// The state of a record. The values are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Available = 0,
    Acquired = 1,
    Acknowledged = 2,
    /// The record's dead letter has not been written yet.
    Archiving = 3,
    Archived = 4,
}

impl State {
    /// Decodes the state of a stored range. Acquisitions do not survive a leader change.
    pub(super) fn stored(number: i8) -> Option<State> {
        match number {
            0 | 1 => Some(State::Available),
            2 => Some(State::Acknowledged),
            3 => Some(State::Archiving),
            4 => Some(State::Archived),
            _ => None,
        }
    }

    pub(super) fn is_terminal(self) -> bool {
        matches!(self, State::Acknowledged | State::Archived)
    }
}

/// An inclusive range of offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    pub first: i64,
    pub last: i64,
}

impl Span {
    pub(crate) fn len(self) -> i64 {
        self.last - self.first + 1
    }

    pub(super) fn within(self, other: Span) -> Span {
        Span { first: self.first.max(other.first), last: self.last.min(other.last) }
    }

    /// The first `count` offsets of the span.
    pub(super) fn take(self, count: i64) -> Span {
        Span { last: self.first + count.min(self.len()) - 1, ..self }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Lock {
    pub member: Arc<str>,
    pub expires: Monotonic,
}

/// Consecutive offsets with the same state.
#[derive(Debug, Clone)]
pub(super) struct Range {
    pub span: Span,
    /// The in-flight batch that contains this range: the offsets that were first acquired, or loaded,
    /// together. Responses list ranges per batch, and its size determines how deliveries shrink. None in the
    /// gaps between loaded batches.
    pub batch: Option<Span>,
    /// Whether the batch has been split into per-offset states. Kafka's error messages differ in that case.
    pub is_split: bool,
    pub state: State,
    pub deliveries: i16,
    /// The acquisition lock. It is also kept while a state change is pending, for a rollback.
    pub lock: Option<Lock>,
    /// The state is not stored yet, and reverts to acquired if that fails.
    pub is_pending: bool,
    /// The reason for archiving: true if a member rejected the records, false if they reached the delivery limit.
    pub is_rejected: bool,
}

impl Range {
    /// Creates a range that is a whole in-flight batch.
    pub(super) fn new(span: Span, state: State, deliveries: i16) -> Range {
        let (batch, lock) = (Some(span), None);
        Range { span, batch, is_split: false, state, deliveries, lock, is_pending: false, is_rejected: false }
    }

    pub(super) fn is_available(&self) -> bool {
        self.state == State::Available && !self.is_pending
    }

    pub(super) fn is_held_by(&self, member: &str) -> bool {
        self.state == State::Acquired && self.lock.as_ref().is_some_and(|lock| *lock.member == *member)
    }

    pub(super) fn archive(&mut self) {
        (self.state, self.lock) = (State::Archived, None);
    }

    /// Appends this range's state to an update. Ranges must be added in ascending order.
    pub(super) fn store_in(&self, batches: &mut Vec<StateBatch>) {
        let Span { first: first_offset, last: last_offset } = self.span;
        let (delivery_state, delivery_count) = (self.state as i8, self.deliveries);
        let continued = batches.last_mut().filter(|last| {
            last.last_offset + 1 == first_offset
                && (last.delivery_state, last.delivery_count) == (delivery_state, delivery_count)
        });
        match continued {
            Some(last) => last.last_offset = last_offset,
            None => batches.push(StateBatch { first_offset, last_offset, delivery_state, delivery_count }),
        }
    }
}

/// Ranges that do not overlap, by their last offset.
#[derive(Debug, Clone, Default)]
pub(super) struct Ranges(BTreeMap<i64, Range>);

impl Ranges {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Range> {
        self.0.values()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Range> {
        self.0.values_mut()
    }

    /// The ranges that overlap `span`.
    pub(super) fn overlapping(&self, span: Span) -> impl Iterator<Item = &Range> {
        let ranges = self.0.range(span.first..).map(|(_, range)| range);
        ranges.take_while(move |range| range.span.first <= span.last && span.first <= span.last)
    }

    /// Splits the ranges at the bounds of `span`, and returns those inside it.
    pub(super) fn isolate(&mut self, span: Span) -> impl Iterator<Item = &mut Range> {
        if span.first <= span.last {
            self.split_before(span.first);
            self.split_before(span.last + 1);
        }
        let ranges = self.0.range_mut(span.first..).map(|(_, range)| range);
        ranges.take_while(move |range| range.span.last <= span.last)
    }

    /// Inserts `range`, replacing any ranges at its offsets.
    pub(super) fn put(&mut self, range: Range) {
        let replaced: Vec<i64> = self.isolate(range.span).map(|old| old.span.last).collect();
        replaced.iter().for_each(|last| drop(self.0.remove(last)));
        self.0.insert(range.span.last, range);
    }

    pub(super) fn remove_before(&mut self, offset: i64) {
        self.split_before(offset);
        while let Some(first) = self.0.first_entry().filter(|first| *first.key() < offset) {
            first.remove();
        }
    }

    fn split_before(&mut self, offset: i64) {
        let Some((_, range)) = self.0.range_mut(offset..).next() else { return };
        if range.span.first < offset {
            range.is_split = true;
            let before = Range { span: Span { last: offset - 1, ..range.span }, ..range.clone() };
            range.span.first = offset;
            self.0.insert(offset - 1, before);
        }
    }
}
