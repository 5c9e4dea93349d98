//! Decides whether logs with `durability=disk` share their syncs.
//!
//! A log that writes its appends only to its segment saves the journal's copy, but the first write to fresh
//! blocks changes file-system metadata, which also costs writes. Several logs that are synced together pay
//! that cost once. So logs with too little load to bypass the journal individually may bypass it as a group.
//! That helps when the disk is limited by bandwidth, but not when it is limited by IOPS, as a spinning disk
//! is. The benefit is therefore measured by trying it.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;

use crate::bounds::{
    DIRECT_BYTES_MIN, SHARED_BYTES_MIN, SHARED_SYNC_GAIN_MIN, SHARED_SYNC_RETRY, SHARING_KEPT,
    SHARING_WINDOW, SLOW_BYTES_PER_S, SLOW_EVIDENCE_BYTES,
};

/// Whether logs share their syncs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SharedSyncs {
    /// Only if a trial has shown that shared syncs are faster.
    #[default]
    WhereFaster,
    Always,
    Never,
}

#[derive(Clone, Copy)]
enum Stage {
    /// Each log syncs separately, and no trial starts before this time.
    Separate(Monotonic),
    /// Shared syncs are on trial. The value is the durable throughput without them, bytes per second.
    Trial(f64),
    Shared(Monotonic),
}

/// The measurements of one time window.
#[derive(Default)]
struct Window {
    began: Monotonic,
    /// Logs are switching modes during this window, so its measurements are ignored.
    is_transition: bool,
    durable_bytes: u64,
    /// The sum of the bytes in flight of all logs that reach `SHARED_BYTES_MIN`.
    load_bytes: u64,
    /// Bytes of background flushes, which no acknowledgement waited for.
    behind_bytes: u64,
    behind_time: Duration,
    behind_until: Monotonic,
}

/// Measures a volume's throughput, and switches shared syncs on and off.
pub(crate) struct SharedSyncPolicy {
    rule: SharedSyncs,
    stage: Cell<Stage>,
    window: RefCell<Window>,
    /// The number of the current window.
    number: Cell<u32>,
}

impl SharedSyncPolicy {
    pub fn new(rule: SharedSyncs) -> SharedSyncPolicy {
        let stage = Cell::new(Stage::Separate(Monotonic(0)));
        SharedSyncPolicy { rule, stage, window: RefCell::default(), number: Cell::new(1) }
    }

    pub fn is_on(&self) -> bool {
        match self.rule {
            SharedSyncs::WhereFaster => !matches!(self.stage.get(), Stage::Separate(_)),
            rule => rule == SharedSyncs::Always,
        }
    }

    /// Records a completed background flush of `bytes`.
    pub fn note_background_flush(&self, bytes: u64, began: Monotonic, now: Monotonic) {
        let window = &mut *self.window.borrow_mut();
        window.behind_bytes += bytes;
        window.behind_time += now.since(began.max(window.behind_until));
        window.behind_until = now;
    }

    /// Records that `bytes` of a log became durable.
    pub fn note_durable(&self, bytes: u64, now: Monotonic) {
        let mut window = self.window.borrow_mut();
        window.durable_bytes += bytes;
        if now.since(window.began) >= SHARING_WINDOW {
            let is_transition = self.end_window(&window, now);
            *window =
                Window { began: now, is_transition, behind_until: window.behind_until, ..Window::default() };
        }
    }

    /// Records that a log had `bytes` in flight. `counted` is the last window in which that log was counted.
    pub fn note_load(&self, bytes: u64, counted: &mut u32) {
        if bytes >= SHARED_BYTES_MIN && std::mem::replace(counted, self.number.get()) != self.number.get() {
            self.window.borrow_mut().load_bytes += bytes;
        }
    }

    /// Chooses the next stage. Returns whether shared syncs are switched on or off.
    fn end_window(&self, window: &Window, now: Monotonic) -> bool {
        self.number.set(self.number.get().wrapping_add(1));
        if window.is_transition {
            return false;
        }
        let had_shared = self.is_on();
        self.stage.set(self.next_stage(window, now));
        let changes = self.is_on() != had_shared;
        if changes {
            tracing::debug!("Logs {} their syncs", if self.is_on() { "share" } else { "no longer share" });
        }
        changes
    }

    fn next_stage(&self, window: &Window, now: Monotonic) -> Stage {
        let rate = window.durable_bytes as f64 / now.since(window.began).as_secs_f64();
        let has_enough_load = window.load_bytes >= DIRECT_BYTES_MIN;
        match self.stage.get() {
            Stage::Separate(until) if now >= until && has_enough_load && window.is_slow() => {
                Stage::Trial(rate)
            }
            Stage::Trial(apart) if rate > apart * SHARED_SYNC_GAIN_MIN => {
                Stage::Shared(now.after(SHARING_KEPT))
            }
            Stage::Trial(_) => Stage::Separate(now.after(SHARED_SYNC_RETRY)),
            Stage::Shared(until) if now >= until || !has_enough_load => Stage::Separate(now),
            stage => stage,
        }
    }
}

impl Window {
    fn is_slow(&self) -> bool {
        let rate = self.behind_bytes as f64 / self.behind_time.as_secs_f64().max(1e-9);
        self.behind_bytes >= SLOW_EVIDENCE_BYTES && rate < SLOW_BYTES_PER_S
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// A disk with four logs that each have 64 KiB in flight.
    struct Disk {
        sharing: SharedSyncPolicy,
        now: Monotonic,
        counted: [u32; 4],
    }

    impl Disk {
        fn new() -> Disk {
            Disk {
                sharing: SharedSyncPolicy::new(SharedSyncs::default()),
                now: Monotonic(1),
                counted: [0; 4],
            }
        }

        /// Simulates `seconds` with these rates in MB/s: `apart` with separate syncs, `together` with shared
        /// ones, and `behind` for background flushes. Returns whether syncs are shared at the end.
        fn run(&mut self, seconds: u64, apart: u64, together: u64, behind: u64) -> bool {
            for _ in 0..seconds * 10 {
                let began = self.now;
                self.now = self.now.after(Duration::from_millis(100));
                if !self.sharing.is_on() {
                    self.sharing.note_background_flush(behind * MB / 10, began, self.now);
                }
                self.counted.iter_mut().for_each(|counted| self.sharing.note_load(64 << 10, counted));
                let rate = if self.sharing.is_on() { together } else { apart };
                self.sharing.note_durable(rate * MB / 10, self.now);
            }
            self.sharing.is_on()
        }
    }

    #[test]
    fn shared_syncs_stay_on_if_they_are_faster() {
        let mut disk = Disk::new();
        assert!(disk.run(60, 60, 95, 60));
    }

    #[test]
    fn shared_syncs_are_rarely_retried_if_they_are_slower() {
        let mut disk = Disk::new();
        let tried = (0..300).filter(|_| disk.run(1, 30, 5, 30)).count();
        assert!((1..=6).contains(&tried), "for {tried} s");
    }

    #[test]
    fn shared_syncs_are_not_tried_on_a_fast_disk() {
        let mut disk = Disk::new();
        assert!((0..60).all(|_| !disk.run(1, 60, 95, 400)));
    }

    #[test]
    fn shared_syncs_stop_when_only_one_log_is_busy() {
        let mut disk = Disk::new();
        assert!(disk.run(60, 60, 95, 60));
        // The other three logs have stopped.
        for _ in 0..40 {
            disk.now = disk.now.after(Duration::from_millis(100));
            disk.sharing.note_load(64 << 10, &mut disk.counted[0]);
            disk.sharing.note_durable(MB, disk.now);
        }
        assert!(!disk.sharing.is_on());
    }
}
