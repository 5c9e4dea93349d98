//! Splits long work into turns of the event loop, so that the shard's other tasks run in between.
//!
//! A turn ends after [`WORK_PER_TURN`] or [`STEPS_PER_TURN_MAX`], so short work never yields. A simulated clock stands still
//! within a turn, so there only the number of steps counts.

use std::future::Future;

use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Io;

use crate::bounds::{STEPS_PER_CLOCK_READING, STEPS_PER_TURN_MAX, WORK_PER_TURN};

/// The clock and the other tasks of a shard.
pub trait EventLoop {
    fn now(&self) -> Monotonic;
    /// Lets the other tasks run.
    fn pause(&self) -> impl Future<Output = ()>;
}

impl EventLoop for Io {
    fn now(&self) -> Monotonic {
        Io::now(self)
    }

    fn pause(&self) -> impl Future<Output = ()> {
        self.yield_now()
    }
}

/// None never yields. It is for work that other tasks must not overtake.
impl EventLoop for Option<&Io> {
    fn now(&self) -> Monotonic {
        self.map_or(Monotonic(0), Io::now)
    }

    async fn pause(&self) {
        if let Some(io) = self {
            io.yield_now().await;
        }
    }
}

/// Decides when a loop yields.
pub struct Turns<'a, L> {
    event_loop: &'a L,
    steps_per_reading: usize,
    /// The steps of this turn, and its first clock reading.
    steps: usize,
    began: Option<Monotonic>,
}

impl<'a, L: EventLoop> Turns<'a, L> {
    /// For steps of some microseconds at most.
    pub fn new(event_loop: &'a L) -> Turns<'a, L> {
        Turns { event_loop, steps_per_reading: STEPS_PER_CLOCK_READING, steps: 0, began: None }
    }

    /// Reads the clock in every step.
    pub fn for_long_steps(event_loop: &'a L) -> Turns<'a, L> {
        Turns { steps_per_reading: 1, ..Turns::new(event_loop) }
    }

    /// Counts a step, and yields if the turn is over.
    pub async fn step(&mut self) {
        if self.count_step() {
            self.event_loop.pause().await;
        }
    }

    /// Counts a step. Returns true if the turn is over, and the caller is to yield.
    pub fn count_step(&mut self) -> bool {
        self.steps += 1;
        if !self.steps.is_multiple_of(self.steps_per_reading) {
            return false;
        }
        let now = self.event_loop.now();
        let is_over =
            self.steps >= STEPS_PER_TURN_MAX || now.since(*self.began.get_or_insert(now)) >= WORK_PER_TURN;
        if is_over {
            (self.steps, self.began) = (0, None);
        }
        is_over
    }
}

/// Consumes an iterator in [`Turns`]. Each item is a step, so the items that a `filter` removes are not counted.
pub trait InTurns: Iterator + Sized {
    fn for_each_in_turns(
        self,
        event_loop: &impl EventLoop,
        mut work: impl FnMut(Self::Item),
    ) -> impl Future<Output = ()> {
        async move {
            let mut turns = Turns::new(event_loop);
            for item in self {
                work(item);
                turns.step().await;
            }
        }
    }

    fn collect_in_turns(self, event_loop: &impl EventLoop) -> impl Future<Output = Vec<Self::Item>> {
        async move {
            let mut items = Vec::with_capacity(self.size_hint().0);
            self.for_each_in_turns(event_loop, |item| items.push(item)).await;
            items
        }
    }

    /// Collects the items that are wanted.
    fn filter_in_turns(
        self,
        event_loop: &impl EventLoop,
        mut is_wanted: impl FnMut(&Self::Item) -> bool,
    ) -> impl Future<Output = Vec<Self::Item>> {
        async move {
            let mut items = Vec::with_capacity(self.size_hint().0);
            self.for_each_in_turns(event_loop, |item| items.extend(Some(item).filter(&mut is_wanted))).await;
            items
        }
    }
}

impl<I: Iterator> InTurns for I {}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use super::*;
    use crate::testing::{FakeLoop, at_once};

    fn pauses(steps: usize, step_time: Duration) -> usize {
        let fake = FakeLoop::default();
        let items = (0..steps).inspect(|_| fake.elapsed.update(|elapsed| elapsed + step_time));
        assert!(at_once(items.collect_in_turns(&fake)).into_iter().eq(0..steps));
        fake.pauses.get()
    }

    #[test]
    fn short_work_never_yields() {
        assert_eq!(pauses(STEPS_PER_TURN_MAX - 1, Duration::ZERO), 0);
        assert_eq!(pauses(STEPS_PER_CLOCK_READING, WORK_PER_TURN), 0);
    }

    #[test]
    fn a_turn_ends_by_its_steps_or_by_the_clock() {
        assert_eq!(pauses(3 * STEPS_PER_TURN_MAX, Duration::ZERO), 3);
        assert_eq!(pauses(6 * STEPS_PER_CLOCK_READING, WORK_PER_TURN), 3);
    }

    #[test]
    fn unwanted_items_are_steps_too() {
        let fake = FakeLoop::default();
        assert_eq!(at_once((0..STEPS_PER_TURN_MAX).filter_in_turns(&fake, |item| *item == 7)), [7]);
        assert_eq!(fake.pauses.get(), 1);
    }
}
