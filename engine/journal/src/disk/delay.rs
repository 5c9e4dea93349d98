//! Records what slow commits have waited for, in one shard's part of a log directory.
//!
//! A wait for the broker's own resources has a known cause. The kernel does not tell why a write is slow, so that cause is inferred
//! from what else the shard has done meanwhile.

use std::cell::Cell;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_io::reactor::{Activity, FileWork, Io};

use super::pulse::{Pulse, Wait};
use crate::bounds::{COMPETING_OPERATIONS_MIN, SLOW_COMMIT};

/// What a slow commit has waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DelayCause {
    /// The write was slow although the shard did little else.
    Disk,
    /// The shard ran other tasks, or had no CPU, for most of the time.
    Cpu,
    /// This and the next four: most of the operations that the shard completed meanwhile were of that [`FileWork`].
    Flush,
    Sync,
    Allocation,
    Deletion,
    Read,
    JournalSpace,
    /// The tail cache was full of records that are not flushed yet.
    Memory,
    /// The log changed its durability or began to bypass the journal, or its last page had to be read.
    LogSetup,
}

impl DelayCause {
    pub const ALL: [DelayCause; 10] = {
        use DelayCause::{
            Allocation, Cpu, Deletion, Disk, Flush, JournalSpace, LogSetup, Memory, Read, Sync,
        };
        [Disk, Cpu, Flush, Sync, Allocation, Deletion, Read, JournalSpace, Memory, LogSetup]
    };

    /// The value of the label `cause` in metrics.
    pub fn label(self) -> &'static str {
        match self {
            DelayCause::Disk => "disk",
            DelayCause::Cpu => "cpu",
            DelayCause::Flush => "flush",
            DelayCause::Sync => "sync",
            DelayCause::Allocation => "allocation",
            DelayCause::Deletion => "deletion",
            DelayCause::Read => "read",
            DelayCause::JournalSpace => "journal_space",
            DelayCause::Memory => "memory",
            DelayCause::LogSetup => "log_setup",
        }
    }

    /// The likely cause of a write that took `took`, from the shard's activity before and after it.
    fn of_write(took: Duration, before: &Activity, after: &Activity) -> DelayCause {
        if after.occupied.saturating_sub(before.occupied) > took / 2 {
            return DelayCause::Cpu;
        }
        let count = |work: FileWork| after.completed[work as usize] - before.completed[work as usize];
        let most = FileWork::ALL.into_iter().max_by_key(|work| count(*work));
        match most.filter(|work| count(*work) >= COMPETING_OPERATIONS_MIN) {
            Some(FileWork::Flush) => DelayCause::Flush,
            Some(FileWork::Sync) => DelayCause::Sync,
            Some(FileWork::Allocation) => DelayCause::Allocation,
            Some(FileWork::Read) => DelayCause::Read,
            // With `discard`, a single deletion can stop a disk.
            _ if count(FileWork::Deletion) > 0 => DelayCause::Deletion,
            _ => DelayCause::Disk,
        }
    }
}

/// The number and the total duration of the slow waits, by cause.
#[derive(Clone, Copy, Debug, Default)]
pub struct DelayTotals([(u64, Duration); DelayCause::ALL.len()]);

impl DelayTotals {
    pub fn of(&self, cause: DelayCause) -> (u64, Duration) {
        self.0[cause as usize]
    }
}

impl AddAssign for DelayTotals {
    fn add_assign(&mut self, other: DelayTotals) {
        for (sum, (count, duration)) in self.0.iter_mut().zip(other.0) {
            *sum = (sum.0 + count, sum.1 + duration);
        }
    }
}

pub struct Delays {
    io: Io,
    totals: Cell<DelayTotals>,
    pulse: Arc<Pulse>,
}

impl Delays {
    pub(super) fn new(io: &Io, pulse: Arc<Pulse>) -> Delays {
        Delays { io: io.clone(), totals: Cell::default(), pulse }
    }

    /// What the commits of all shards wait for on this disk now.
    pub fn pulse(&self) -> &Arc<Pulse> {
        &self.pulse
    }

    pub fn totals(&self) -> DelayTotals {
        self.totals.get()
    }

    /// Runs a step that holds up a commit for a known `cause`.
    pub async fn wait<T>(&self, cause: DelayCause, step: impl Future<Output = T>) -> T {
        let (began, _counted) = (self.io.cached_now(), self.pulse.begin(Wait::Resource));
        let output = step.await;
        self.record(self.io.cached_now().since(began), || cause);
        output
    }

    /// Runs the write of a commit.
    pub(crate) async fn write<T>(&self, kind: Wait, write: impl Future<Output = T>) -> T {
        let (began, before, _counted) = (self.io.cached_now(), self.io.activity(), self.pulse.begin(kind));
        let output = write.await;
        let took = self.io.cached_now().since(began);
        self.record(took, || DelayCause::of_write(took, &before, &self.io.activity()));
        output
    }

    fn record(&self, took: Duration, cause: impl FnOnce() -> DelayCause) {
        if took >= SLOW_COMMIT {
            let mut totals = self.totals.get();
            let total = &mut totals.0[cause() as usize];
            *total = (total.0 + 1, total.1 + took);
            self.totals.set(totals);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_write_is_attributed_to_what_the_shard_did_most_meanwhile() {
        let cause = |occupied_ms, completed| {
            let after = Activity { completed, occupied: Duration::from_millis(occupied_ms) };
            DelayCause::of_write(Duration::from_millis(40), &Activity::default(), &after)
        };
        assert_eq!(cause(1, [2, 1, 0, 0, 0]), DelayCause::Disk, "these few have waited for the disk too");
        assert_eq!(cause(1, [2, 0, 0, 1, 0]), DelayCause::Deletion);
        assert_eq!(cause(1, [20, 60, 0, 1, 0]), DelayCause::Sync);
        assert_eq!(cause(30, [20, 60, 0, 1, 0]), DelayCause::Cpu);
    }
}
