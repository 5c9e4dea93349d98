//! Keeps the cost of periodic checkpoints in proportion to the appends.
//!
//! A checkpoint has every partition and every producer, however few have changed. So a large one is written
//! only once several times its size has been appended, or after some minutes. The journal has the records
//! meanwhile. A checkpoint that anything waits for is never postponed.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;

use crate::bounds::{APPENDED_PER_CHECKPOINT_BYTE, LARGE_CHECKPOINT_BYTES};

/// The last checkpoint of a volume, and what was appended since.
#[derive(Default)]
pub struct CheckpointPace {
    bytes: Cell<u64>,
    taken_at: Cell<Monotonic>,
    appended_bytes: Cell<u64>,
}

impl CheckpointPace {
    pub fn note_append(&self, bytes: usize) {
        self.appended_bytes.set(self.appended_bytes.get() + bytes as u64);
    }

    pub fn note_checkpoint(&self, bytes: usize, now: Monotonic) {
        self.note_size(bytes);
        self.taken_at.set(now);
        self.appended_bytes.set(0);
    }

    /// Records the size of a checkpoint that may have nothing new from this shard.
    pub fn note_size(&self, bytes: usize) {
        self.bytes.set(bytes as u64);
    }

    /// The size of the last checkpoint.
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    pub fn is_large(&self) -> bool {
        self.bytes() > LARGE_CHECKPOINT_BYTES
    }

    /// The bytes that should be appended between two checkpoints.
    pub fn interval_bytes(&self) -> u64 {
        self.bytes() * APPENDED_PER_CHECKPOINT_BYTE
    }

    /// Whether a checkpoint that would only record appends may wait.
    pub fn may_postpone(&self, now: Monotonic, interval_max: Duration) -> bool {
        self.is_large()
            && self.appended_bytes.get() < self.interval_bytes()
            && now.since(self.taken_at.get()) < interval_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_checkpoint_waits_for_enough_appends_or_time() {
        let (pace, start) = (CheckpointPace::default(), Monotonic(7));
        let minute = Duration::from_secs(60);
        pace.note_checkpoint(LARGE_CHECKPOINT_BYTES as usize, start);
        assert!(!pace.may_postpone(start, minute));
        pace.note_checkpoint(10 << 20, start);
        pace.note_append(39 << 20);
        assert!(pace.may_postpone(start, minute) && !pace.may_postpone(start.after(minute), minute));
        pace.note_append(1 << 20);
        assert!(!pace.may_postpone(start, minute));
    }
}
