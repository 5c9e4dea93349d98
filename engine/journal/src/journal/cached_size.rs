//! The target size of a cached journal: large enough that each log accumulates an efficient write before it
//! has to flush.
//!
//! The journal does not grow much beyond that, even on a slow disk. The kernel writes its dirty pages back
//! every 30 s, and the first use of a page costs more than the copy into it. While many segment pages wait
//! for a slow disk, the kernel also writes the journal back over and over: one of 256 MiB took 38 % of a
//! cloud volume's bandwidth.

use std::cell::Cell;

use crate::bounds::{CACHED_JOURNAL_BASE_BYTES, CACHED_JOURNAL_GROWTH_FACTOR, EFFICIENT_FLUSH_BYTES_MIN};

pub(super) struct CachedSize {
    bytes_max: u64,
    bytes: Cell<u64>,
    /// No file was freed since the last call of `decay`.
    is_idle: Cell<bool>,
}

impl CachedSize {
    /// `bytes_max` is the journal's hard limit.
    pub fn new(bytes_max: u64) -> CachedSize {
        let bytes = Cell::new(base_bytes(bytes_max));
        CachedSize { bytes_max, bytes, is_idle: Cell::new(true) }
    }

    /// The target size, which the journal stays within while flushes keep up.
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// Whether many logs have raised the target size above its base value.
    pub fn has_grown(&self) -> bool {
        self.bytes.get() > base_bytes(self.bytes_max)
    }

    /// The size that the journal may reach while flushes lag.
    pub fn bytes_max(&self) -> u64 {
        (self.bytes.get() * CACHED_JOURNAL_GROWTH_FACTOR).min(self.bytes_max)
    }

    /// Records that `logs` logs have to flush `bytes` early to free a file. The target size doubles if those
    /// writes are small.
    pub fn note_forced_flush(&self, logs: usize, bytes: u64) {
        self.is_idle.set(false);
        if bytes < logs as u64 * EFFICIENT_FLUSH_BYTES_MIN {
            self.bytes.set((self.bytes.get() * 2).min(self.bytes_max));
        }
    }

    /// Halves the target size, down to its base value, if no file was freed since the last call. Call it periodically.
    pub fn decay(&self) {
        if self.is_idle.replace(true) {
            self.bytes.set((self.bytes.get() / 2).max(base_bytes(self.bytes_max)));
        }
    }
}

fn base_bytes(bytes_max: u64) -> u64 {
    CACHED_JOURNAL_BASE_BYTES.min(bytes_max / CACHED_JOURNAL_GROWTH_FACTOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_flushes_grow_the_cached_journal_and_idle_periods_shrink_it() {
        let cached_size = CachedSize::new(256 << 20);
        let base = cached_size.bytes();
        assert_eq!(cached_size.bytes_max(), CACHED_JOURNAL_GROWTH_FACTOR * base);
        cached_size.note_forced_flush(10, 10 * EFFICIENT_FLUSH_BYTES_MIN);
        cached_size.note_forced_flush(0, 0);
        assert_eq!(cached_size.bytes(), base, "nothing small was written");
        assert!(!cached_size.has_grown());
        cached_size.note_forced_flush(10, 10 * EFFICIENT_FLUSH_BYTES_MIN - 1);
        assert_eq!(cached_size.bytes(), 2 * base);
        assert!(cached_size.has_grown());
        (0..10).for_each(|_| cached_size.note_forced_flush(2_000, 8 << 20));
        assert_eq!((cached_size.bytes(), cached_size.bytes_max()), (256 << 20, 256 << 20));
        cached_size.decay();
        assert_eq!(cached_size.bytes(), 256 << 20, "there was work");
        (0..10).for_each(|_| cached_size.decay());
        assert_eq!(cached_size.bytes(), base);
    }
}
