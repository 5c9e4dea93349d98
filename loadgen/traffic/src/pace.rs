//! The send schedule of records, and a precise wait for their send times.
//!
//! A schedule is fixed before the run and never adapts to the broker, which makes the load an open loop. A
//! wait sleeps on a timerfd (a high-resolution kernel timer) until shortly before the due time. Then it
//! spins, yielding to the worker's other connections.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use crate::clock::Clock;
use crate::driver::{Driver, Timer};

/// How long before the due time a wait turns from sleeping to spinning.
const SPIN_NS: u64 = 40_000;

/// Due time of each record of one producer.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    start_ns: u64,
    interval_ns: f64,
}

impl Schedule {
    /// `share`: position of this producer among `of` producers, which start evenly spread over one interval.
    pub fn new(start_ns: u64, records_per_second: f64, share: usize, of: usize) -> Self {
        let interval_ns = 1e9 / records_per_second;
        let offset = interval_ns * share as f64 / of as f64;
        Self { start_ns: start_ns + offset as u64, interval_ns }
    }

    pub fn at(&self, record: u64) -> u64 {
        self.start_ns + (record as f64 * self.interval_ns) as u64
    }

    pub fn interval_ns(&self) -> f64 {
        self.interval_ns
    }

    /// Number of records due at or before `now`.
    pub fn due(&self, now: u64) -> u64 {
        let Some(elapsed) = now.checked_sub(self.start_ns) else { return 0 };
        let mut n = (elapsed as f64 / self.interval_ns) as u64;
        while self.at(n) <= now {
            n += 1;
        }
        while n > 0 && self.at(n - 1) > now {
            n -= 1;
        }
        n
    }
}

/// Sleeps until a given time, with a precision of a few microseconds. Each producer has one.
#[derive(Debug)]
pub struct Alarm {
    clock: Clock,
    timer: Timer,
    /// Nanoseconds the worker spent spinning, which its CPU figure leaves out.
    spun_ns: Rc<Cell<u64>>,
}

impl Alarm {
    pub fn new(driver: Driver, clock: Clock, spun_ns: Rc<Cell<u64>>) -> io::Result<Self> {
        Ok(Self { clock, timer: Timer::new(driver)?, spun_ns })
    }

    pub async fn until(&mut self, due_ns: u64) -> io::Result<()> {
        let ahead = due_ns.saturating_sub(self.clock.now());
        if ahead > SPIN_NS {
            self.timer.sleep(Duration::from_nanos(ahead - SPIN_NS)).await?;
        }
        loop {
            let before = self.clock.now();
            if before >= due_ns {
                return Ok(());
            }
            tokio::task::yield_now().await;
            self.spun_ns.set(self.spun_ns.get() + (self.clock.now() - before));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_counts_the_records_scheduled_up_to_now() {
        let s = Schedule::new(1000, 1e6, 0, 1);
        assert_eq!(s.due(999), 0);
        assert_eq!(s.due(1000), 1);
        assert_eq!(s.due(1999), 1);
        assert_eq!(s.due(2000), 2);
        let odd = Schedule::new(0, 333_333.0, 1, 3);
        for n in 1..5000 {
            assert_eq!(odd.due(odd.at(n)), n + 1);
            assert_eq!(odd.due(odd.at(n) - 1), n);
        }
    }
}
