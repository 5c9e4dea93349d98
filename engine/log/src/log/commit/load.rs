//! Tracks a log's bytes in flight to the disk, which decide whether it uses direct appends.

use crate::bounds::DIRECT_AFTER;

/// The bytes that are appended but not durable yet, and whether that amount has been large recently.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    bytes: u64,
    has_grown: bool,
    /// The number of high samples since the last low one. If negative, the number of low samples since the
    /// last high one.
    streak: i32,
    is_large: bool,
    /// When the log was last counted as a candidate for shared syncs; see `volume::sharing`.
    pub counted: u32,
}

impl Load {
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        self.has_grown = true;
    }

    /// Records that `bytes` became durable. Returns the bytes in flight until then, or None if nothing was
    /// added since the last call.
    pub fn remove(&mut self, bytes: usize) -> Option<u64> {
        let most = self.bytes;
        self.bytes = self.bytes.saturating_sub(bytes as u64);
        std::mem::take(&mut self.has_grown).then_some(most)
    }

    /// Records a sample of the bytes in flight. Returns whether the load has just become large.
    pub fn note(&mut self, bytes: u64, large: u64) -> bool {
        if bytes >= large {
            self.streak = self.streak.max(0) + 1;
        } else if bytes < large / 2 {
            self.streak = self.streak.min(0) - 1;
        }
        let was_large = self.is_large;
        if self.streak >= DIRECT_AFTER {
            self.is_large = true;
        } else if self.streak <= -DIRECT_AFTER {
            self.is_large = false;
        }
        self.is_large && !was_large
    }

    pub fn is_large(&self) -> bool {
        self.is_large
    }

    /// Resets the history, so that the load has to qualify as large again.
    pub fn forget(&mut self) {
        *self = Load { bytes: self.bytes, has_grown: self.has_grown, ..Load::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the load is large if `batches` of 64 KiB are always in flight and two become durable at a time.
    fn is_large_with(batches: u64) -> bool {
        let mut load = Load::default();
        (0..batches).for_each(|_| load.add(64 << 10));
        for _ in 0..DIRECT_AFTER {
            let most = load.remove(64 << 10).unwrap();
            assert_eq!(load.remove(64 << 10), None, "of the same batches");
            load.note(most, 160 << 10);
            (0..2).for_each(|_| load.add(64 << 10));
        }
        load.is_large()
    }

    #[test]
    fn the_load_is_the_peak_of_bytes_in_flight() {
        assert!(!is_large_with(2));
        assert!(is_large_with(3));
    }

    #[test]
    fn a_load_stays_large_until_it_falls_below_half_the_threshold() {
        let mut load = Load::default();
        let note = |load: &mut Load, bytes| (0..DIRECT_AFTER).filter(|_| load.note(bytes, 100)).count();
        assert_eq!((note(&mut load, 99), load.is_large()), (0, false));
        assert_eq!((note(&mut load, 100), load.is_large()), (1, true));
        assert_eq!((note(&mut load, 50), load.is_large()), (0, true));
        for _ in 0..DIRECT_AFTER {
            assert!(load.is_large());
            load.note(50, 100);
            load.note(49, 100);
        }
        assert!(!load.is_large());
    }
}
