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
use crate::units;

/// How long before the due time a wait turns from sleeping to spinning.
const SPIN_NS: u64 = 40_000;

/// Each period of the window begins with a burst. The mean rate stays as it is.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct Burst {
    /// The rate of a burst over the rate between two.
    pub factor: f64,
    pub length_ns: u64,
    pub period_ns: u64,
}

impl std::str::FromStr for Burst {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |(factor, times): (&str, &str)| {
            let nanoseconds = |time| u64::try_from(units::duration(time).ok()?.as_nanos()).ok();
            let (length, period) = times.split_once('/')?;
            Some(Self {
                factor: factor.parse().ok()?,
                length_ns: nanoseconds(length)?,
                period_ns: nanoseconds(period)?,
            })
        };
        let is_valid =
            |it: &Self| it.factor > 1.0 && it.factor <= 1000.0 && (1..it.period_ns).contains(&it.length_ns);
        text.split_once("x:").and_then(parse).filter(is_valid).ok_or_else(|| {
            "write a factor above 1 and up to 1000, a length and a longer period, such as 5x:2s/10s".into()
        })
    }
}

impl Burst {
    /// The time that a burst's records would take at the mean rate.
    fn spread_ns(self) -> f64 {
        let (heavy, light) = (self.factor * self.length_ns as f64, (self.period_ns - self.length_ns) as f64);
        self.period_ns as f64 * heavy / (heavy + light)
    }

    /// Maps each period onto itself, in two straight pieces that meet where `from` becomes `to`.
    fn map(self, ns: u64, from: f64, to: f64) -> u64 {
        let (phase, period) = ((ns % self.period_ns) as f64, self.period_ns as f64);
        let mapped = if phase < from {
            phase * to / from
        } else {
            to + (phase - from) * (period - to) / (period - from)
        };
        ns - ns % self.period_ns + mapped as u64
    }
}

/// Due time of each record of one producer.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    start_ns: u64,
    interval_ns: f64,
    /// With the start of the first period.
    burst: Option<(Burst, u64)>,
}

impl Schedule {
    /// `share`: position of this producer among `of` producers, which start evenly spread over one interval.
    pub fn new(start_ns: u64, records_per_second: f64, share: usize, of: usize) -> Self {
        let interval_ns = 1e9 / records_per_second;
        let offset = interval_ns * share as f64 / of as f64;
        Self { start_ns: start_ns + offset as u64, interval_ns, burst: None }
    }

    pub fn with_bursts(self, burst: Option<Burst>, first_ns: u64) -> Self {
        Self { burst: burst.map(|burst| (burst, first_ns)), ..self }
    }

    #[inline]
    pub fn at(&self, record: u64) -> u64 {
        let even_ns = self.start_ns + (record as f64 * self.interval_ns) as u64;
        match self.burst {
            Some((burst, first_ns)) if even_ns > first_ns => {
                first_ns + burst.map(even_ns - first_ns, burst.spread_ns(), burst.length_ns as f64)
            }
            _ => even_ns,
        }
    }

    /// The mean time between `count` records from `first` on.
    pub fn interval_ns(&self, first: u64, count: u64) -> f64 {
        match self.burst {
            Some(_) if count > 1 => (self.at(first + count - 1) - self.at(first)) as f64 / (count - 1) as f64,
            _ => self.interval_ns,
        }
    }

    /// Number of records due at or before `now`.
    pub fn due(&self, now: u64) -> u64 {
        let even_ns = match self.burst {
            Some((burst, first_ns)) if now > first_ns => {
                first_ns + burst.map(now - first_ns, burst.length_ns as f64, burst.spread_ns())
            }
            _ => now,
        };
        let elapsed = even_ns.saturating_sub(self.start_ns);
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
    fn a_burst_has_its_factor_and_keeps_the_mean_rate() {
        const S: u64 = 1_000_000_000;
        let schedule = Schedule::new(0, 1800.0, 0, 1).with_bursts(Some("5x:2s/10s".parse().unwrap()), S);
        let counts = [(0, 1), (1, 2), (2, 3), (3, 4), (10, 11), (11, 12)]
            .map(|(from, to)| schedule.due(to * S) - schedule.due(from * S));
        assert!(
            counts
                .iter()
                .zip([1800, 5000, 5000, 1000, 1000, 5000])
                .all(|(count, wanted)| count.abs_diff(wanted) <= 1),
            "{counts:?}"
        );
        assert!((0..40_000).all(|record| schedule.due(schedule.at(record)) == record + 1));
        for bad in ["5x", "1x:1s/2s", "5x:2s/2s", "5x:0/2s", "nanx:1s/2s", "5:1s/2s"] {
            assert!(bad.parse::<Burst>().is_err(), "{bad}");
        }
    }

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
