//! How fast a shard cleans, or copies a log that is moved: in slices, with a pause after each that is longer
//! while the shard takes batches.

use std::rc::Rc;
use std::time::Duration;

use crate::bounds::{CLEAN_BUSY_SHARE, CLEAN_PAUSE_MAX};
use crate::io::Monotonic;
use crate::reactor::Io;
use crate::reactor::sync::Latch;
use crate::volume::Volume;

/// See the module.
pub(crate) struct Pace {
    io: Io,
    /// The directories that share the work's disks.
    volumes: Vec<Rc<Volume>>,
    bytes_per_second: Option<f64>,
    slice_began: Monotonic,
    /// Bytes that had been appended at the end of the last slice.
    appended: u64,
    /// Bytes moved ahead of what the bound allows, as time.
    debt: Duration,
    /// Once it is set there are no more pauses: who works looks at it after each slice, and ends.
    over: Latch,
}

impl Pace {
    pub fn new(io: &Io, volumes: Vec<Rc<Volume>>, bytes_per_second: Option<f64>, over: &Latch) -> Pace {
        Pace {
            io: io.clone(),
            bytes_per_second,
            slice_began: io.now(),
            appended: appended(&volumes),
            volumes,
            debt: Duration::ZERO,
            over: over.clone(),
        }
    }

    /// A slice of work on `bytes` bytes is done.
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
    volumes.iter().map(|volume| volume.room.appended_bytes()).sum()
}
