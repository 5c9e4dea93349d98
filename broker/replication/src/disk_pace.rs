//! Tells a disk that hangs or crawls from the counts of its [`Pulse`], which are sampled once per [tick](HEALTH_TICK). Pure.
//!
//! Time is counted in ticks, so a process that was frozen or starved does not blame its disk.

use std::collections::VecDeque;
use std::time::Duration;

use thalweg_engine_core::disk::{Pulse, StepCounts};

use crate::bounds::{HEALTH_TICK, SLOW_DISK_COMMIT, SLOW_DISK_HOLD_TICKS, SLOW_DISK_WINDOW_TICKS};

/// The recent samples of one kind of step.
#[derive(Default)]
struct Window {
    samples: VecDeque<StepCounts>,
    /// For how many ticks steps have been pending, and none has ended.
    stalled_ticks: u32,
}

impl Window {
    fn add(&mut self, counts: StepCounts) {
        let is_stalled =
            counts.begun > counts.ended && self.samples.back().is_some_and(|it| it.ended == counts.ended);
        self.stalled_ticks = if is_stalled { self.stalled_ticks.saturating_add(1) } else { 0 };
        self.samples.push_back(counts);
        if self.samples.len() > SLOW_DISK_WINDOW_TICKS as usize + 1 {
            self.samples.pop_front();
        }
    }

    fn busy_ticks(&self) -> u32 {
        self.samples.iter().skip(1).map(|counts| u32::from(counts.begun > counts.ended)).sum()
    }

    /// How long a step takes.
    fn step_time(&self) -> Duration {
        let ended =
            self.samples.back().zip(self.samples.front()).map_or(0, |(last, first)| last.ended - first.ended);
        let mean = HEALTH_TICK * self.busy_ticks() / u32::try_from(ended.max(1)).unwrap_or(u32::MAX);
        mean.max(HEALTH_TICK.saturating_mul(self.stalled_ticks))
    }
}

#[derive(Default)]
pub(crate) struct DiskPace {
    windows: [Window; Pulse::KINDS],
    /// For how many more ticks the disk counts as slow.
    slow_ticks: u32,
}

impl DiskPace {
    /// On a disk without `has_space`, commits wait for that instead.
    pub(crate) fn tick(&mut self, counts: [StepCounts; Pulse::KINDS], has_space: bool) {
        self.windows.iter_mut().zip(counts).for_each(|(window, counts)| window.add(counts));
        let is_slow =
            |it: &Window| it.busy_ticks() == SLOW_DISK_WINDOW_TICKS && it.step_time() >= SLOW_DISK_COMMIT;
        let is_slow = has_space && self.windows.iter().any(is_slow);
        self.slow_ticks = if is_slow { SLOW_DISK_HOLD_TICKS } else { self.slow_ticks.saturating_sub(1) };
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.slow_ticks > 0
    }

    /// How long a commit takes now, to the precision of a tick.
    pub(crate) fn commit_time(&self) -> Duration {
        self.windows.iter().map(Window::step_time).max().unwrap_or_default()
    }

    /// Whether nothing has been written during the window.
    pub(crate) fn is_idle(&self) -> bool {
        let is_idle = |it: &Window| it.busy_ticks() == 0 && it.samples.front() == it.samples.back();
        !self.is_slow() && self.windows.iter().all(is_idle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the disk is slow at each of 50 ticks, if `counts` gives the begun and the ended durable writes.
    fn slow_ticks(has_space: bool, counts: impl Fn(u64) -> (u64, u64)) -> Vec<u64> {
        let mut pace = DiskPace::default();
        let is_slow = |tick: &u64| {
            let ((begun, ended), cached) = (counts(*tick), StepCounts { begun: tick * 50, ended: tick * 50 });
            pace.tick([StepCounts { begun, ended }, cached, StepCounts::default()], has_space);
            pace.is_slow()
        };
        (0..50).filter(is_slow).collect()
    }

    #[test]
    fn a_disk_that_hangs_is_slow_after_a_second_although_writes_to_the_page_cache_go_on() {
        assert_eq!(slow_ticks(true, |_| (1, 0)), Vec::from_iter(10..50));
        assert_eq!(slow_ticks(false, |_| (1, 0)), [0; 0], "a full disk has rules of its own");
    }

    #[test]
    fn a_disk_with_two_writes_a_second_is_slow_and_a_busy_one_is_not() {
        assert_eq!(slow_ticks(true, |tick| (tick / 5 + 2, tick / 5)).first(), Some(&10));
        assert_eq!(slow_ticks(true, |tick| (tick + 2, tick)), [0; 0]);
    }

    #[test]
    fn a_hiccup_is_forgotten_and_a_hang_is_over_three_seconds_after_its_end() {
        assert_eq!(slow_ticks(true, |tick| (1, u64::from(tick >= 9))), [0; 0]);
        assert_eq!(slow_ticks(true, |tick| (1, u64::from(tick > 12))), Vec::from_iter(10..42));
    }
}
