//! The target size of a journal: as large as its checkpoints need, which is usually below the configured maximum.
//!
//! Every new file is pre-written with zeros, and blocks that were never written before are the most expensive
//! for the device. So a journal reuses its files for as long as checkpoints free them in time. The size that
//! this takes depends on the bytes committed *during* a checkpoint, which grow with faster appends and
//! slower syncs. Large checkpoints raise it too, so that they are rare.

use std::cell::Cell;

use crate::bounds::{JOURNAL_BYTES_PER_CHECKPOINTED, JOURNAL_FLUSH_PERCENT, JOURNAL_INITIAL_BYTES};

pub(super) struct Demand {
    /// The value of `journal.bytes`.
    bytes_max: u64,
    wanted: Cell<u64>,
    /// The lower bound of `wanted`.
    least: Cell<u64>,
    /// The size that the journal may grow to while a sweep syncs its logs. None without a sweep.
    pub sweep_bytes: Cell<Option<u64>>,
    /// Total bytes of all commits so far.
    committed: Cell<u64>,
}

impl Demand {
    pub fn new(bytes_max: u64) -> Demand {
        let (wanted, least) =
            (Cell::new(JOURNAL_INITIAL_BYTES.min(bytes_max)), Cell::new(JOURNAL_INITIAL_BYTES));
        Demand { bytes_max, wanted, least, sweep_bytes: Cell::new(None), committed: Cell::new(0) }
    }

    /// Sets the bytes that should be committed before the journal needs a checkpoint.
    pub fn hold_between_checkpoints(&self, bytes: u64) {
        self.least.set(JOURNAL_INITIAL_BYTES.max(bytes * 100 / JOURNAL_FLUSH_PERCENT));
    }

    /// Records that a commit of `bytes` got its space in the journal.
    pub fn commit(&self, bytes: u64) {
        self.committed.set(self.committed.get() + bytes);
    }

    /// Bytes of all commits since the journal was opened.
    pub fn committed_bytes(&self) -> u64 {
        self.committed.get()
    }

    /// Updates the target size after a checkpoint that began at `committed_bytes`.
    pub fn checkpointed(&self, committed_bytes: u64) {
        let meanwhile = self.committed.get().saturating_sub(committed_bytes);
        let wanted = meanwhile.saturating_mul(JOURNAL_BYTES_PER_CHECKPOINTED);
        self.wanted.set(wanted.max(self.least.get()).min(self.bytes_max));
    }

    /// The total file size at which a checkpoint frees some files before the others are full.
    pub fn wanted_bytes(&self) -> u64 {
        self.wanted.get().max(self.sweep_bytes.get().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_checkpoints_raise_the_target_size_up_to_the_limit() {
        let demand = Demand::new(1 << 30);
        assert_eq!(demand.wanted_bytes(), JOURNAL_INITIAL_BYTES);
        let begun = demand.committed_bytes();
        demand.commit(20 << 20);
        demand.checkpointed(begun);
        assert_eq!(demand.wanted_bytes(), (20 << 20) * JOURNAL_BYTES_PER_CHECKPOINTED);
        demand.commit(500 << 20);
        demand.checkpointed(begun);
        assert_eq!(demand.wanted_bytes(), 1 << 30);
        demand.checkpointed(demand.committed_bytes());
        assert_eq!(demand.wanted_bytes(), JOURNAL_INITIAL_BYTES);
        demand.hold_between_checkpoints(100 << 20);
        demand.checkpointed(demand.committed_bytes());
        assert_eq!(demand.wanted_bytes(), 200 << 20);
        assert_eq!(Demand::new(1 << 20).wanted_bytes(), 1 << 20);
    }
}
