//! Throttles compaction and moves between log directories. They work in slices, with a pause after each that
//! is longer while the shard receives appends.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::reactor::sync::Latch;

use crate::bounds::{CLEAN_BUSY_SHARE, CLEAN_PAUSE_MAX};
use crate::volume::Volume;

/// The throttle of one background job.
pub struct Throttle {
    io: Io,
    /// The volumes on the job's disks, whose appends slow it down.
    volumes: Vec<Rc<Volume>>,
    bytes_per_second: Option<f64>,
    slice_began: Monotonic,
    /// The total of appended bytes at the end of the last slice.
    appended: u64,
    /// The delay that is still needed to stay within the rate limit.
    debt: Duration,
    /// The cancellation signal, which also ends all pauses. The job checks it after each slice.
    over: Latch,
}

impl Throttle {
    pub fn new(io: &Io, volumes: Vec<Rc<Volume>>, bytes_per_second: Option<f64>, over: &Latch) -> Throttle {
        Throttle {
            io: io.clone(),
            bytes_per_second,
            slice_began: io.now(),
            appended: appended(&volumes),
            volumes,
            debt: Duration::ZERO,
            over: over.clone(),
        }
    }

    /// Pauses or yields after a slice of work on `bytes` bytes.
    pub async fn slice(&mut self, bytes: usize) {
        let io = self.io.clone();
        let worked = io.now().since(self.slice_began);
        let is_busy = appended(&self.volumes) != self.appended;
        if let Some(rate) = self.bytes_per_second {
            self.debt += Duration::from_secs_f64((bytes as f64 / rate.max(1.0)).min(3_600.0));
        }
        let share = if is_busy { worked * CLEAN_BUSY_SHARE } else { Duration::ZERO };
        let pause = share.min(CLEAN_PAUSE_MAX).max(self.debt);
        if pause.is_zero() {
            io.yield_now().await;
        } else {
            let from = io.now();
            let _over = io.timeout(pause, self.over.wait()).await;
            self.debt = self.debt.saturating_sub(io.now().since(from));
        }
        self.appended = appended(&self.volumes);
        self.slice_began = io.now();
    }
}

fn appended(volumes: &[Rc<Volume>]) -> u64 {
    volumes.iter().map(|volume| volume.disk_space.appended_bytes()).sum()
}
