//! Tells a bad sector from a read that the device has failed just once, as a cloud volume may.

use std::collections::HashMap;
use std::path::PathBuf;

use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::Monotonic;

use super::Storage;
use crate::bounds::{READ_FAILURE_RECURRENCE, READ_FAILURES_MAX};

/// When each read that has failed recently did so first, by its file and the offset from which it began.
#[derive(Default)]
pub(super) struct ReadFailures(HashMap<(PathBuf, i64), Monotonic>);

impl ReadFailures {
    fn has_recurred(&mut self, place: (PathBuf, i64), now: Monotonic) -> bool {
        self.0.retain(|_, first| now.since(*first) < READ_FAILURE_RECURRENCE.end);
        if self.0.len() >= READ_FAILURES_MAX && !self.0.contains_key(&place) {
            return false;
        }
        READ_FAILURE_RECURRENCE.contains(&now.since(*self.0.entry(place).or_insert(now)))
    }
}

impl Storage {
    /// Notes that a read from `offset` has failed. True if the device has failed the same read a while ago too.
    pub fn is_lasting_damage(&self, offset: i64, failure: &IoFailure) -> bool {
        failure.is_damage()
            && self.read_failures.borrow_mut().has_recurred((failure.path.clone(), offset), self.io.now())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_the_same_read_recurs_and_only_within_the_range_of_times() {
        let mut failures = ReadFailures::default();
        let mut fail = |file: &str, offset, ms| {
            failures.has_recurred((file.into(), offset), Monotonic(0).after(Duration::from_millis(ms)))
        };
        assert!(!fail("a", 5, 0) && !fail("a", 5, 999));
        assert!(!fail("a", 6, 2_000) && !fail("b", 5, 2_000));
        assert!(fail("a", 5, 2_000));
        assert!(!fail("a", 5, 300_000) && fail("a", 5, 301_000));
    }

    #[test]
    fn many_failures_take_bounded_memory_and_displace_none() {
        let mut failures = ReadFailures::default();
        for offset in 0..2 * READ_FAILURES_MAX as i64 {
            assert!(!failures.has_recurred(("a".into(), offset), Monotonic(0)));
        }
        assert_eq!(failures.0.len(), READ_FAILURES_MAX);
        assert!(failures.has_recurred(("a".into(), 0), Monotonic(0).after(Duration::from_secs(1))));
    }
}
