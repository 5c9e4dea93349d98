//! Throttles compaction and moves between log directories. They work in slices, with a pause after each that
//! is longer while the shard receives appends, and while other shards and jobs draw on the disk's budget.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::reactor::sync::Latch;
use thalweg_engine_journal::bounds::SHARED_PAUSE_MAX;
use thalweg_engine_journal::disk::{Budget, Job, Share};

use crate::bounds::{CLEAN_BUSY_SHARE, CLEAN_PAUSE_MAX, CLEAN_PER_APPENDED};
use crate::volume::Volume;

/// The throttle of one background job. Other jobs yield to it for as long as it exists, so drop it before a long wait.
pub struct Throttle {
    io: Io,
    /// The budgets of the job's disks, and its share of each.
    disks: Vec<(Rc<Budget>, Share)>,
    bytes_per_second: Option<f64>,
    slice_began: Monotonic,
    /// The delay that is still needed to stay within the rate limit.
    debt: Duration,
    /// The cancellation signal, which also ends all pauses. The job checks it after each slice.
    over: Latch,
}

impl Throttle {
    pub fn new(io: &Io, volumes: &[Rc<Volume>], bytes_per_second: Option<f64>, over: &Latch) -> Throttle {
        let mut budgets = Vec::from_iter(volumes.iter().map(|volume| volume.budget()));
        budgets.dedup_by(|one, other| one.has_same_disk(other));
        Throttle {
            io: io.clone(),
            bytes_per_second,
            slice_began: io.now(),
            disks: budgets.into_iter().map(|budget| (Rc::clone(budget), budget.join(Job::Rewrite))).collect(),
            debt: Duration::ZERO,
            over: over.clone(),
        }
    }

    /// Pauses or yields after a slice of work on `bytes` bytes.
    pub async fn slice(&mut self, bytes: usize) {
        let io = self.io.clone();
        if let Some(rate) = self.bytes_per_second {
            self.debt += Duration::from_secs_f64((bytes as f64 / rate.max(1.0)).min(3_600.0));
        }
        let pause = self.pause_for_producers(bytes as u64, io.now()).max(self.debt);
        if pause.is_zero() {
            io.yield_now().await;
        } else {
            let from = io.now();
            let _over = io.timeout(pause, self.over.wait()).await;
            self.debt = self.debt.saturating_sub(io.now().since(from));
        }
        self.slice_began = io.now();
    }

    fn pause_for_producers(&self, bytes: u64, now: Monotonic) -> Duration {
        let worked = now.since(self.slice_began);
        let is_interrupted = self.disks.iter().any(|(budget, _)| budget.load().quiet_for(now) < worked);
        let alone =
            if is_interrupted { (worked * CLEAN_BUSY_SHARE).min(CLEAN_PAUSE_MAX) } else { Duration::ZERO };
        let for_others = self.disks.iter().map(|(budget, share)| {
            ((worked + alone) * (share.parts(now) - 1)).min(budget.time_to_outpace(
                bytes,
                CLEAN_PER_APPENDED,
                now,
            ))
        });
        alone + for_others.max().unwrap_or_default().min(SHARED_PAUSE_MAX)
    }
}
