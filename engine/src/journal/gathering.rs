//! How much a cached journal holds before segments take it over: enough for its logs to gather what is worth a write each.
//!
//! Not much more than that, whatever the disk does: the kernel writes every half minute what was used of the journal, and a page
//! that is used for the first time costs more than the copy into it. While much of segments waits in its memory for a slow disk, it
//! writes the journal as well, over and over: one of 256 MiB took 38 % of a cloud volume.

use std::cell::Cell;

use crate::bounds::{CACHED_JOURNAL_CALM_BYTES, CACHED_JOURNAL_ROOM, WRITE_WORTH_BYTES};

pub(super) struct Gathering {
    bytes_max: u64,
    bytes: Cell<u64>,
    /// No file was freed since the last look.
    is_idle: Cell<bool>,
}

impl Gathering {
    /// For a journal that may have so many bytes.
    pub fn new(bytes_max: u64) -> Gathering {
        let bytes = Cell::new(calm_bytes(bytes_max));
        Gathering { bytes_max, bytes, is_idle: Cell::new(true) }
    }

    /// What the journal goes round in while segments keep up.
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// Whether many logs have made it larger than it is otherwise.
    pub fn has_grown(&self) -> bool {
        self.bytes.get() > calm_bytes(self.bytes_max)
    }

    /// What it may have now, for when they do not.
    pub fn bytes_max(&self) -> u64 {
        (self.bytes.get() * CACHED_JOURNAL_ROOM).min(self.bytes_max)
    }

    /// A file is freed, for which so many logs have to write so many bytes before they come to it by themselves.
    pub fn gathered(&self, logs: usize, bytes: u64) {
        self.is_idle.set(false);
        if bytes < logs as u64 * WRITE_WORTH_BYTES {
            self.bytes.set((self.bytes.get() * 2).min(self.bytes_max));
        }
    }

    /// To be called now and then: goes back once there is little to do.
    pub fn relax(&self) {
        if self.is_idle.replace(true) {
            self.bytes.set((self.bytes.get() / 2).max(calm_bytes(self.bytes_max)));
        }
    }
}

fn calm_bytes(bytes_max: u64) -> u64 {
    CACHED_JOURNAL_CALM_BYTES.min(bytes_max / CACHED_JOURNAL_ROOM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_logs_gather_more_and_a_pause_ends_it() {
        let gathering = Gathering::new(256 << 20);
        let calm = gathering.bytes();
        assert_eq!(gathering.bytes_max(), CACHED_JOURNAL_ROOM * calm);
        gathering.gathered(10, 10 * WRITE_WORTH_BYTES);
        gathering.gathered(0, 0);
        assert_eq!(gathering.bytes(), calm, "nothing small was written");
        assert!(!gathering.has_grown());
        gathering.gathered(10, 10 * WRITE_WORTH_BYTES - 1);
        assert_eq!(gathering.bytes(), 2 * calm);
        assert!(gathering.has_grown());
        (0..10).for_each(|_| gathering.gathered(2_000, 8 << 20));
        assert_eq!((gathering.bytes(), gathering.bytes_max()), (256 << 20, 256 << 20));
        gathering.relax();
        assert_eq!(gathering.bytes(), 256 << 20, "there was work");
        (0..10).for_each(|_| gathering.relax());
        assert_eq!(gathering.bytes(), calm);
    }
}
