//! The tasks that wait in [`Io::defer`](super::Io::defer), and their share of each turn of the event loop.
//!
//! They run one at a time, in turns in which no other task is ready. A request takes a few consecutive turns,
//! so it waits for at most one deferred task. A shard that has no idle turns gives them time in proportion to
//! that of the other tasks, so they do not starve.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

use super::sync::{OneshotReceiver, OneshotSender, oneshot};
use crate::bounds::{DEFERRED_SKIPPED_TIME_MAX, DEFERRED_SKIPPED_TURNS_MAX, DEFERRED_TIME_DIVISOR};

#[derive(Default)]
pub(super) struct Deferred {
    waiting: RefCell<VecDeque<OneshotSender<()>>>,
    /// The turns and the time that other tasks have had since a deferred one ran.
    skipped: Cell<(u32, Duration)>,
}

impl Deferred {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.borrow().is_empty()
    }

    pub(super) fn join(&self) -> OneshotReceiver<()> {
        let (resume, resumed) = oneshot();
        self.waiting.borrow_mut().push_back(resume);
        resumed
    }

    /// The time for deferred tasks in this turn. `busy` is the time that other tasks took, if any ran. A
    /// result of zero allows one deferred task, and None allows none.
    pub(super) fn allowance(&self, busy: Option<Duration>) -> Option<Duration> {
        let (turns, time) = self.skipped.take();
        let Some(time) = busy.map(|busy| time + busy) else { return Some(Duration::ZERO) };
        if turns < DEFERRED_SKIPPED_TURNS_MAX && time < DEFERRED_SKIPPED_TIME_MAX {
            self.skipped.set((turns + 1, time));
            return None;
        }
        Some(time / DEFERRED_TIME_DIVISOR)
    }

    /// Wakes the oldest task, and returns whether there was one.
    pub(super) fn resume_one(&self) -> bool {
        let oldest = self.waiting.borrow_mut().pop_front();
        oldest.map(|resume| resume.send(())).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deferred_tasks_skip_a_few_short_turns_and_then_get_a_share_of_their_time() {
        let (deferred, short, long) =
            (Deferred::default(), Duration::from_micros(2), Duration::from_millis(2));
        assert_eq!((deferred.allowance(Some(short)), deferred.allowance(None)), (None, Some(Duration::ZERO)));
        assert!((0..DEFERRED_SKIPPED_TURNS_MAX).all(|_| deferred.allowance(Some(short)).is_none()));
        assert_eq!(deferred.allowance(Some(short)), Some(short * (DEFERRED_SKIPPED_TURNS_MAX + 1) / 2));
        assert_eq!(deferred.allowance(Some(long)), Some(long / 2));
    }
}
