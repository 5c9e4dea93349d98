//! Runs a window against a model with one entry per offset. Writes are reordered, fail, or fail although they were stored; locks
//! expire, leaders change, and the log is trimmed.
//!
//! At each step: no record is held by two members, none is delivered after its acceptance was confirmed, and
//! delivery counts match the model. At the end every record has been accepted, rejected or has reached the
//! delivery limit, the latter two with a dead letter.

use std::sync::Arc;

use thalweg_engine_sim::Prng;
use thalweg_runtime::testing::{Seeds, assert_coverage};

use super::tests::RULES;
use super::*;

const SEEDS: Seeds =
    Seeds { package: env!("CARGO_PKG_NAME"), test: "window::simulation", variable: "SHARE_SEED", count: 60 };
const MEMBERS: [&str; 3] = ["a", "b", "c"];

/// The model of one offset: the members' view, and the share coordinator's stored state.
#[derive(Debug, Clone, Default)]
struct Offset {
    is_aborted: bool,
    holder: Option<(&'static str, Monotonic)>,
    is_pending: bool,
    /// The delivery count on the current leader.
    deliveries: i16,
    /// Whether a member has accepted the record, and whether the broker has confirmed that.
    was_accepted: bool,
    is_confirmed: bool,
    /// The record was rejected, or has reached the delivery limit.
    may_be_discarded: bool,
    has_dead_letter: bool,
    /// Delivery count and state. A finished state wins, and then the higher pair.
    stored: Option<(i16, i8)>,
}

/// A safety rule that a canary breaks.
#[derive(Clone, Copy, PartialEq)]
enum Defect {
    ConfirmsFailedWrites,
    SkipsDeadLetters,
}

struct World {
    prng: Prng,
    rules: Rules,
    now: Monotonic,
    log: Vec<LogBatch>,
    log_start: i64,
    offsets: Vec<Offset>,
    stored_start: i64,
    window: Window,
    writes: Vec<Update>,
    defect: Option<Defect>,
    /// Redeliveries, rollbacks and reloads.
    counts: [usize; 3],
}

fn each(first: i64, last: i64) -> std::ops::RangeInclusive<usize> {
    first as usize..=last as usize
}

impl World {
    fn new(seed: u64, defect: Option<Defect>) -> World {
        let mut prng = Prng::new(seed);
        let (deliveries_max, locks_max) = (prng.pick(&[2, 3, 5, 10]), prng.pick(&[8, 30, 100]));
        let rules = Rules { deliveries_max, locks_max, has_dead_letters: prng.chance(0.5), ..RULES };
        let (mut log, mut offsets) = (Vec::new(), Vec::new());
        while offsets.len() < 200 {
            let (first, count, is_aborted) = (offsets.len(), prng.between(1, 12) as usize, prng.chance(0.1));
            offsets.resize(first + count, Offset { is_aborted, ..Offset::default() });
            log.push(LogBatch {
                span: Span { first: first as i64, last: (first + count - 1) as i64 },
                is_aborted,
            });
        }
        let (window, now, writes) = (Window::load(0, &[], &rules).unwrap(), Monotonic(0), Vec::new());
        World {
            prng,
            rules,
            now,
            log,
            log_start: 0,
            offsets,
            stored_start: 0,
            window,
            writes,
            defect,
            counts: [0; 3],
        }
    }

    fn step(&mut self) {
        let member = self.prng.pick(&MEMBERS);
        match self.prng.below(100) {
            0..25 => self.fetch(member),
            25..55 => self.acknowledge(member, None),
            55..85 => self.finish_write(0.25),
            85..90 => self.write_dead_letters(),
            90..95 => self.pass(12),
            95..97 => {
                let update = self.window.release_all(member, &self.rules);
                self.begin_write(update);
            }
            97..99 => self.reload(),
            _ => self.log_start += self.prng.below(8) as i64,
        }
    }

    fn fetch(&mut self, member: &'static str) {
        self.window.move_log_start(self.log_start);
        let Some(from) = self.window.next_offset(&self.rules) else { return };
        let (records_max, batch_size) = (self.prng.between(1, 25) as i64, self.prng.between(1, 25) as i64);
        let demand = Demand { records_max, is_exact: self.prng.chance(0.5), batch_size };
        let needed = self.window.last_offset_needed(from, demand, &self.rules);
        let log = &self.log[self.log.partition_point(|batch| batch.span.last < from)..];
        let (read, claim) =
            (&log[..log.partition_point(|batch| batch.span.first <= needed)], (&Arc::from(member), demand));
        let with_whole_log = self.window.clone().acquire(claim, (from, log), self.now, &self.rules);
        let acquired = self.window.acquire(claim, (from, read), self.now, &self.rules);
        assert_eq!(acquired, with_whole_log, "the read was too short");
        assert!(!demand.is_exact || acquired.iter().map(Acquired::count).sum::<i64>() <= records_max);
        acquired.iter().for_each(|acquired| self.deliver(member, acquired));
    }

    fn deliver(&mut self, member: &'static str, acquired: &Acquired) {
        for at in each(acquired.first_offset, acquired.last_offset) {
            let offset = &mut self.offsets[at];
            assert!(!offset.is_confirmed, "offset {at} is delivered after its acceptance was confirmed");
            assert!(
                offset.holder.is_none() && !offset.is_pending && !offset.is_aborted,
                "offset {at}: {offset:?}"
            );
            offset.deliveries += 1;
            assert!(
                acquired.delivery_count == offset.deliveries
                    && offset.deliveries <= self.rules.deliveries_max
            );
            offset.holder = Some((member, self.now.after(self.rules.lock_duration)));
            offset.may_be_discarded |= offset.deliveries == self.rules.deliveries_max;
            self.counts[0] += usize::from(offset.deliveries > 1);
        }
    }

    /// Acknowledges a range that starts at a record held by `member`. The range may include other members' records.
    fn acknowledge(&mut self, member: &'static str, kind: Option<AcknowledgeType>) {
        use AcknowledgeType::*;
        let start = self.window.start_offset() as usize;
        let holds =
            |offset: &Offset| !offset.is_pending && offset.holder.is_some_and(|(holder, _)| holder == member);
        let held: Vec<_> = (start..self.offsets.len()).filter(|at| holds(&self.offsets[*at])).collect();
        let Some(&first) = held.get(self.prng.below(held.len().max(1) as u64) as usize) else { return };
        let run = self.offsets[first..].iter().take_while(|offset| holds(offset)).count();
        let is_valid = kind.is_some() || self.prng.chance(0.9);
        let count = if is_valid { self.prng.between(1, run as u64) as usize } else { run + 1 };
        let choices = [Accept, Accept, Accept, Release, Release, Reject, Renew];
        let types =
            (0..self.prng.pick(&[1, count])).map(|_| kind.unwrap_or_else(|| self.prng.pick(&choices)));
        let acknowledgement =
            Acknowledgement::new(first as i64, (first + count - 1) as i64, types.collect()).unwrap();
        let outcome =
            self.window.acknowledge(member, std::slice::from_ref(&acknowledgement), self.now, &self.rules);
        assert_eq!(outcome.is_ok(), is_valid, "{acknowledgement:?}: {outcome:?}");
        for (span, kind) in acknowledgement.runs().filter(|_| is_valid) {
            for offset in &mut self.offsets[each(span.first, span.last)] {
                offset.was_accepted |= kind == Accept;
                offset.may_be_discarded |= kind == Reject;
                if kind == Renew {
                    offset.holder = Some((member, self.now.after(self.rules.lock_duration)));
                }
            }
        }
        self.begin_write(outcome.unwrap_or(None));
    }

    fn begin_write(&mut self, update: Option<Update>) {
        for batch in update.iter().filter(|update| update.is_revocable).flat_map(|update| &update.batches) {
            self.offsets[each(batch.first_offset, batch.last_offset)]
                .iter_mut()
                .for_each(|one| one.is_pending = true);
        }
        self.writes.extend(update);
    }

    fn finish_write(&mut self, failure_chance: f64) {
        if self.writes.is_empty() {
            return;
        }
        let update = self.writes.swap_remove(self.prng.below(self.writes.len() as u64) as usize);
        let has_failed = self.prng.chance(failure_chance);
        if !has_failed || self.prng.chance(0.5) {
            self.store(&update);
        }
        let is_confirmed = !has_failed || self.defect == Some(Defect::ConfirmsFailedWrites);
        self.window.complete(&update, is_confirmed);
        self.counts[1] += usize::from(has_failed && update.is_revocable);
        for batch in update.batches.iter().filter(|_| update.is_revocable) {
            for offset in &mut self.offsets[each(batch.first_offset, batch.last_offset)] {
                offset.is_pending = false;
                offset.holder.take_if(|_| is_confirmed);
                offset.is_confirmed |= is_confirmed && batch.delivery_state == 2;
            }
        }
    }

    fn store(&mut self, update: &Update) {
        self.stored_start = self.stored_start.max(update.start_offset);
        for batch in &update.batches {
            for offset in &mut self.offsets[each(batch.first_offset, batch.last_offset)] {
                let both = offset.stored.into_iter().chain([(batch.delivery_count, batch.delivery_state)]);
                offset.stored = both.max_by_key(|&(count, state)| (matches!(state, 2 | 4), count, state));
            }
        }
    }

    fn write_dead_letters(&mut self) {
        let letters = self.window.dead_letters(self.prng.between(1, 20) as i64);
        for at in letters.iter().flat_map(|one| each(one.span.first, one.span.last)) {
            assert!(self.offsets[at].may_be_discarded && !self.offsets[at].is_pending);
            self.offsets[at].has_dead_letter = self.defect != Some(Defect::SkipsDeadLetters);
        }
        let update = self.window.archive(letters.iter().map(|one| one.span));
        self.begin_write(update);
    }

    fn pass(&mut self, seconds: u64) {
        self.now = self.now.after(Duration::from_secs(seconds));
        for offset in self.offsets.iter_mut().filter(|offset| !offset.is_pending) {
            offset.holder.take_if(|(_, expires)| *expires <= self.now);
        }
        let update = self.window.expire(self.now, &self.rules);
        self.begin_write(update);
    }

    /// Simulates a leader change. Each write in flight is either stored before the new leader's read, or fenced.
    fn reload(&mut self) {
        for update in std::mem::take(&mut self.writes) {
            if self.prng.chance(0.5) {
                self.store(&update);
            }
        }
        let mut batches = Vec::new();
        for (at, offset) in (0..).zip(&mut self.offsets) {
            (offset.holder, offset.is_pending) = (None, false);
            offset.deliveries = offset.stored.map_or(0, |(deliveries, _)| deliveries);
            let Some((deliveries, state)) = offset.stored else { continue };
            Range::new(Span { first: at, last: at }, State::stored(state).unwrap(), deliveries)
                .store_in(&mut batches);
        }
        self.window = Window::load(self.stored_start, &batches, &self.rules).unwrap();
        self.counts[2] += 1;
    }

    /// Runs without faults, with members that accept every record, until the queue is empty.
    fn drain(&mut self) {
        self.reload();
        for _ in 0..2000 {
            self.fetch("a");
            self.acknowledge("a", Some(AcknowledgeType::Accept));
            self.write_dead_letters();
            self.finish_write(0.0);
            let is_at_end = self.window.next_offset(&self.rules) >= Some(self.offsets.len() as i64);
            if is_at_end && self.window.in_flight() == 0 {
                return;
            }
        }
        panic!("the queue is stuck: {:?}", self.window);
    }

    fn check_nothing_is_lost(&self) {
        for (at, offset) in self.offsets.iter().enumerate().skip(self.log_start as usize) {
            let is_discarded =
                offset.may_be_discarded && (offset.has_dead_letter || !self.rules.has_dead_letters);
            assert!(
                offset.is_aborted || offset.was_accepted || is_discarded,
                "offset {at} is lost: {offset:?}"
            );
        }
    }
}

fn run(seed: u64, defect: Option<Defect>) -> [usize; 3] {
    let mut world = World::new(seed, defect);
    (0..400).for_each(|_| world.step());
    world.drain();
    world.check_nothing_is_lost();
    world.counts
}

#[test]
fn no_record_is_lost_or_redelivered_after_its_acceptance() {
    let counts = SEEDS.run(|seed| run(seed, None));
    for (at, what) in ["redeliveries", "rollbacks", "reloads"].into_iter().enumerate() {
        assert_coverage(what, 3.0, counts.iter().map(|counts| counts[at]));
    }
}

#[test]
#[should_panic(expected = "after its acceptance was confirmed")]
fn canary_an_acknowledgement_that_is_confirmed_without_being_stored() {
    (0..50).for_each(|seed| _ = run(seed, Some(Defect::ConfirmsFailedWrites)));
}

#[test]
#[should_panic(expected = "is lost")]
fn canary_a_record_that_is_archived_without_its_dead_letter() {
    (0..50).for_each(|seed| _ = run(seed, Some(Defect::SkipsDeadLetters)));
}
