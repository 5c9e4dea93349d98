//! Throttles reads of old records from disk while the shard receives appends.
//!
//! An unthrottled replay reads, verifies and sends megabytes at once, and appends wait behind it for CPU and
//! disk. So while producers are active, its reads are spread evenly at a configured rate. Without producers,
//! reads are not throttled.
//!
//! Invariant: throttling never keeps a consumer from catching up. All consumers together get a multiple of
//! the shard's append rate, and each, however many there are, gets a multiple of its own log's append rate.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::io::Monotonic;
use thalweg_engine_journal::disk::Load;

use super::cpu_load::{CpuLoad, CpuTimes};
use crate::bounds::{
    CATCH_UP_FACTOR, COLD_DEFERRAL_MAX, COLD_PACED_FOR, COLD_WAIT_MAX, LOW_BYTE_RATE_MAX,
    MODERATE_BATCH_RATE_MAX, MODERATE_BYTE_RATE_MAX,
};

/// A shard's throttle for cold reads.
#[derive(Default)]
pub(crate) struct ColdThrottle {
    /// The throttled read rate. None disables throttling.
    bytes_per_second: Option<f64>,
    /// The shard's appends to all disks, since this throttle protects its core too.
    pub load: Load,
    cpu: CpuLoad,
    /// The earliest time at which the next throttled read may start.
    next_slot: Cell<Monotonic>,
    /// The bytes that the throttled reads in progress have asked for.
    admitted_bytes: Cell<u64>,
}

/// A read that counts against the throttle until it is dropped.
pub(crate) struct AdmittedRead<'t> {
    throttle: &'t ColdThrottle,
    bytes: u64,
}

impl Drop for AdmittedRead<'_> {
    fn drop(&mut self) {
        self.throttle.admitted_bytes.set(self.throttle.admitted_bytes.get() - self.bytes);
    }
}

impl ColdThrottle {
    pub fn new(bytes_per_second: Option<u64>) -> ColdThrottle {
        ColdThrottle {
            bytes_per_second: bytes_per_second.map(|rate| rate.max(1) as f64),
            ..ColdThrottle::default()
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.bytes_per_second.is_some()
    }

    /// Whether appends leave the shard CPU to spare.
    pub fn is_load_moderate(&self, now: Monotonic, cpu_time: impl FnOnce() -> CpuTimes) -> bool {
        let rates = self.load.rates();
        rates.batches <= MODERATE_BATCH_RATE_MAX
            && (rates.bytes <= LOW_BYTE_RATE_MAX
                || self.cpu.has_spare(now, cpu_time).unwrap_or(rates.bytes <= MODERATE_BYTE_RATE_MAX))
    }

    /// The current read limit in bytes per second. None while reads are not throttled.
    fn rate(&self, now: Monotonic) -> Option<f64> {
        let set = self.bytes_per_second.filter(|_| self.load.quiet_for(now) < COLD_PACED_FOR)?;
        Some(set.max(self.load.rates().bytes * CATCH_UP_FACTOR))
    }

    /// Whether reads are being throttled.
    pub fn is_active(&self, now: Monotonic) -> bool {
        self.rate(now).is_some()
    }

    /// Whether so many reads are delayed that readahead should pause.
    pub fn is_backlogged(&self, now: Monotonic) -> bool {
        self.next_slot.get().since(now) > COLD_WAIT_MAX / 2
    }

    /// Whether the reads in progress need more than the longest wait, so that a further one would exceed the rate.
    pub fn is_saturated(&self, now: Monotonic) -> bool {
        self.rate(now)
            .is_some_and(|rate| self.admitted_bytes.get() as f64 > rate * COLD_WAIT_MAX.as_secs_f64())
    }

    pub fn admit(&self, bytes: u64) -> AdmittedRead<'_> {
        self.admitted_bytes.set(self.admitted_bytes.get() + bytes);
        AdmittedRead { throttle: self, bytes }
    }

    /// Reserves a time slot for a read of `bytes` and returns its delay. A read whose slot is more than
    /// `max_delay` away waits only that long and takes no slot.
    pub fn reserve_slot(&self, bytes: usize, max_delay: Duration, now: Monotonic) -> Duration {
        let Some(rate) = self.rate(now) else { return Duration::ZERO };
        let wait = self.next_slot.get().since(now);
        if wait >= max_delay {
            return max_delay;
        }
        self.next_slot.set(now.after(wait + Duration::from_secs_f64(bytes as f64 / rate)));
        wait
    }
}

/// The maximum delay per chunk for a consumer of a log that grows by `growth_rate` bytes per second.
pub(crate) fn max_delay(growth_rate: f64) -> Duration {
    let seconds = COLD_CHUNK_BYTES as f64 / (growth_rate.max(1.0) * CATCH_UP_FACTOR);
    Duration::from_secs_f64(seconds).min(COLD_WAIT_MAX)
}

/// The longest time for which reads of `bytes` from such a log are left to later fetches.
pub(crate) fn max_deferral(bytes: u64, growth_rate: f64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / (growth_rate.max(1.0) * CATCH_UP_FACTOR)).min(COLD_DEFERRAL_MAX)
}
