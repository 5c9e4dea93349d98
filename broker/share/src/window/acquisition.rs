//! Acquires records that have been read from the log: first redeliveries, then new records.
//!
//! Once a record has reached half the delivery limit, a delivery contains only half of its batch, then a
//! quarter and so on, and no other records. The last delivery contains a single record. So a record that
//! crashes its consumer does not use up the delivery attempts of its neighbours.

use std::sync::Arc;

use thalweg_engine_core::io::Monotonic;

use super::range::{Lock, Range, Span, State};
use super::{Rules, Window, earlier};

/// How many records a member requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    pub records_max: i64,
    /// Whether `records_max` is exact (`record_limit`). Otherwise it is rounded up to the end of a batch (`batch_optimized`).
    pub is_exact: bool,
    /// New records are divided into in-flight batches of about this many, at the boundaries of the log's batches.
    pub batch_size: i64,
}

/// Records that a member holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acquired {
    pub first_offset: i64,
    pub last_offset: i64,
    pub delivery_count: i16,
}

impl Acquired {
    /// The number of offsets in the range.
    pub fn count(&self) -> i64 {
        self.span().len()
    }

    fn new(span: Span, delivery_count: i16) -> Acquired {
        Acquired { first_offset: span.first, last_offset: span.last, delivery_count }
    }

    fn span(&self) -> Span {
        Span { first: self.first_offset, last: self.last_offset }
    }
}

/// A record batch of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogBatch {
    pub span: Span,
    /// The batch belongs to an aborted transaction, and the group reads only committed records.
    pub is_aborted: bool,
}

/// One acquisition in progress.
struct Acquisition<'a> {
    lock: Lock,
    demand: Demand,
    rules: &'a Rules,
    log: &'a [LogBatch],
    /// Records that may still be acquired.
    left: i64,
    acquired: Vec<Acquired>,
}

impl Window {
    /// The offset up to which the log must be read from `from` on to satisfy `demand`.
    pub(crate) fn last_offset_needed(&self, from: i64, demand: Demand, rules: &Rules) -> i64 {
        let room = rules.locks_max - self.in_flight();
        let mut left = if room > 0 { demand.records_max.min(room) } else { demand.records_max };
        let mut last = from;
        for range in self.ranges.overlapping(Span { first: from, last: i64::MAX }) {
            if range.is_available() {
                // Read to the end of the batch even in `record_limit` mode: any of its records may shrink the delivery.
                last = range.batch.map_or(range.span.take(left).last, |batch| batch.last);
                left -= range.span.len();
            }
            if left <= 0 {
                return last;
            }
        }
        if room > 0 { self.end.saturating_add(left - 1) } else { last }
    }

    /// Acquires records from `log`, the consecutive batches that a read at offset `from` has returned.
    pub(crate) fn acquire(
        &mut self,
        (member, demand): (&Arc<str>, Demand),
        (from, log): (i64, &[LogBatch]),
        now: Monotonic,
        rules: &Rules,
    ) -> Vec<Acquired> {
        let (Some(first), Some(last)) = (log.first(), log.last()) else { return Vec::new() };
        self.skip_compacted(Span { first: from, last: first.span.first - 1 });
        let mut read = Span { first: first.span.first.max(self.start), last: last.span.last };
        let mut left = demand.records_max.min(rules.locks_max - self.in_flight());
        if left <= 0 {
            (left, read.last) = (demand.records_max, read.last.min(self.end - 1));
        }
        let lock = Lock { member: Arc::clone(member), expires: now.after(rules.lock_duration) };
        self.next_expiry = Some(earlier(self.next_expiry, lock.expires));
        let mut acquisition = Acquisition { lock, demand, rules, log, left, acquired: Vec::new() };
        self.acquire_in(read, &mut acquisition);
        let mut acquired = self.without_aborted(acquisition.acquired, log);
        acquired.retain(|acquired| !self.archive_if_empty(acquired.span(), log));
        // Advance the start offset here. It normally moves when an update is stored, but a long run of
        // aborted records causes no update.
        if acquired.is_empty() && self.end - self.start >= rules.locks_max {
            self.advance();
        }
        acquired
    }

    /// Undoes an acquisition that will never be sent to the member. It does not count as a delivery.
    pub(crate) fn revoke(&mut self, member: &str, acquired: &[Acquired]) {
        for acquired in acquired {
            let is_same =
                |range: &&mut Range| range.is_held_by(member) && range.deliveries == acquired.delivery_count;
            for range in self.ranges.isolate(acquired.span()).filter(is_same) {
                (range.state, range.lock) = (State::Available, None);
                range.deliveries -= 1;
            }
        }
    }

    /// Archives offsets at which the log has no record any more.
    fn skip_compacted(&mut self, missing: Span) {
        if missing.len() <= 0 {
            return;
        }
        let available = self.ranges.overlapping(missing).filter(|range| range.is_available());
        for span in available.map(|range| range.span.within(missing)).collect::<Vec<_>>() {
            self.ranges.isolate(span).for_each(Range::archive);
        }
        if self.ranges.is_empty() {
            self.move_log_start(missing.last + 1);
        }
        self.extend_to(missing.last + 1, State::Archived);
    }

    fn acquire_in(&mut self, mut rest: Span, acquisition: &mut Acquisition<'_>) {
        while acquisition.left > 0 && rest.len() > 0 {
            let next = self.ranges.overlapping(rest).find(|range| range.is_available());
            let (part, is_known) = match next {
                Some(range) => (range.batch.unwrap_or(range.span), range.batch.is_some()),
                None => (Span { first: self.end, last: rest.last }, false),
            };
            if is_known {
                self.acquire_again(part, part.within(rest), acquisition);
            } else if part.len() > 0 {
                self.acquire_new(part.within(rest), acquisition);
            }
            rest.first = part.last + 1;
        }
    }

    /// Acquires the available records in `read`, a part of the in-flight `batch`.
    fn acquire_again(&mut self, batch: Span, read: Span, acquisition: &mut Acquisition<'_>) {
        let available = self.ranges.overlapping(read).filter(|range| range.is_available());
        let available: Vec<_> = available.map(|range| (range.span.within(read), range.deliveries)).collect();
        let shrinks = available.iter().any(|(_, deliveries)| *deliveries >= shrinks_from(acquisition.rules));
        if shrinks && !acquisition.acquired.is_empty() {
            acquisition.left = 0;
            return;
        }
        let before = acquisition.acquired.len();
        for span in acquisition.choose(batch, &available) {
            for range in self.ranges.isolate(span) {
                (range.state, range.lock) = (State::Acquired, Some(acquisition.lock.clone()));
                range.deliveries = range.deliveries.saturating_add(1);
                acquisition.left -= span.len();
                let continued = acquisition.acquired[before..].last_mut();
                match continued.filter(|last| {
                    last.last_offset + 1 == span.first && last.delivery_count == range.deliveries
                }) {
                    Some(last) => last.last_offset = span.last,
                    None => acquisition.acquired.push(Acquired::new(span, range.deliveries)),
                }
            }
        }
        if shrinks {
            acquisition.left = 0;
        }
    }

    /// Acquires records of `read` that were never delivered.
    fn acquire_new(&mut self, read: Span, acquisition: &mut Acquisition<'_>) {
        let wanted = read.take(acquisition.left);
        let last_batch = acquisition.log.iter().find(|batch| batch.span.last >= wanted.last);
        let last_batch = last_batch.filter(|batch| batch.span.first <= wanted.last);
        let rounded =
            Span { last: last_batch.map_or(wanted.last, |batch| batch.span.last), ..read }.within(read);
        for batch in acquisition.divide(rounded) {
            self.ranges.put(Range::new(batch, State::Available, 0));
            let taken = if acquisition.demand.is_exact { wanted } else { batch };
            for range in self.ranges.isolate(taken) {
                (range.state, range.deliveries) = (State::Acquired, 1);
                range.lock = Some(acquisition.lock.clone());
            }
            acquisition.left -= taken.len();
            acquisition.acquired.push(Acquired::new(taken, 1));
        }
        self.end = self.end.max(rounded.last + 1);
    }

    /// Archives `span` if compaction has left no batch in it. The member would never learn of an acquisition
    /// from a response without records.
    fn archive_if_empty(&mut self, span: Span, log: &[LogBatch]) -> bool {
        let next = log.get(log.partition_point(|batch| batch.span.last < span.first));
        let is_empty = next.is_none_or(|batch| batch.span.first > span.last);
        if is_empty {
            self.ranges.isolate(span).for_each(Range::archive);
        }
        is_empty
    }

    /// Archives the aborted records among `acquired`, and returns the others.
    fn without_aborted(&mut self, acquired: Vec<Acquired>, log: &[LogBatch]) -> Vec<Acquired> {
        if !log.iter().any(|batch| batch.is_aborted) {
            return acquired;
        }
        let mut kept = Vec::new();
        for whole in acquired {
            let mut rest = whole.span();
            let batches = &log[log.partition_point(|batch| batch.span.last < rest.first)..];
            let batches = batches.iter().take_while(|batch| batch.span.first <= whole.last_offset);
            for aborted in
                batches.filter(|batch| batch.is_aborted).map(|batch| batch.span.within(whole.span()))
            {
                self.ranges.isolate(aborted).for_each(Range::archive);
                kept.push(Acquired::new(Span { last: aborted.first - 1, ..rest }, whole.delivery_count));
                rest.first = aborted.last + 1;
            }
            kept.push(Acquired::new(rest, whole.delivery_count));
        }
        kept.retain(|acquired| acquired.count() > 0);
        kept
    }
}

impl Acquisition<'_> {
    /// Chooses the records for this delivery from the `available` ranges of `batch`, each given with its
    /// delivery count.
    fn choose(&self, batch: Span, available: &[(Span, i16)]) -> Vec<Span> {
        let (limit, shrinks_from) = (self.rules.deliveries_max, shrinks_from(self.rules));
        let mut count_max = if self.demand.is_exact { self.left } else { i64::MAX };
        let (mut chosen, mut count, mut has_shrunk) = (Vec::new(), 0, false);
        for &(span, deliveries) in available {
            let is_last_delivery = limit > 2 && deliveries == limit - 1;
            if count == count_max || is_last_delivery && count > 0 {
                break;
            }
            if deliveries >= shrinks_from && !std::mem::replace(&mut has_shrunk, true) {
                let halvings = (deliveries - shrinks_from + 1).min(62);
                let share = if is_last_delivery { 1 } else { (batch.len() >> halvings).max(1) };
                // As in Kafka, the reduced size is ignored if earlier records of the batch have already reached it.
                count_max = if share > count { count_max.min(share) } else { count_max };
            }
            chosen.push(span.take(count_max - count));
            count += span.len().min(count_max - count);
        }
        chosen
    }

    /// The in-flight batches that the new records in `span` form.
    fn divide(&self, span: Span) -> Vec<Span> {
        let (mut batches, mut first) = (Vec::new(), span.first);
        if !self.demand.is_exact {
            let bases = self.log.iter().map(|batch| batch.span.first).take_while(|base| *base <= span.last);
            for base in bases {
                if base - first >= self.demand.batch_size.max(1) {
                    batches.push(Span { first, last: base - 1 });
                    first = base;
                }
            }
        }
        batches.push(Span { first, ..span });
        batches
    }
}

/// The delivery count from which a record is delivered in smaller batches.
fn shrinks_from(rules: &Rules) -> i16 {
    (rules.deliveries_max - rules.deliveries_max / 2).max(2)
}
