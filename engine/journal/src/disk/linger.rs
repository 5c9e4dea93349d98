//! Decides whether a direct append lingers for more batches before it writes.
//!
//! Closed-loop producers, which send the next batch as soon as the last one is acknowledged, split into two
//! groups. Each waits while the other's batches are written, although one write for both may take little
//! longer. For open-loop producers, which send at their own rate, lingering only adds latency.
//! So the log tries both strategies in turn, compares throughput and latency, and keeps the better one for a while.

use std::time::Duration;

use thalweg_engine_io::io::Monotonic;

use crate::bounds::{
    DIRECT_LINGER_GAIN_MIN, DIRECT_LINGER_KEPT_WRITES, DIRECT_LINGER_MAX, DIRECT_LINGER_TRIAL_WRITES,
};

/// Measurements of one strategy. It sums rates and not durations, so that a random disk stall weighs no more
/// than one write.
#[derive(Clone, Copy, Default)]
struct Trial {
    writes: u32,
    batches: f64,
    /// The sum over all writes of the batches per second since the previous write.
    rates: f64,
    /// The sum over all batches of the reciprocal of the latency in seconds.
    inverse_latency: f64,
}

impl Trial {
    fn note(&mut self, batches: f64, since_last: Duration, waited: Duration) {
        self.writes += 1;
        self.batches += batches;
        self.rates += batches / since_last.as_secs_f64().max(1e-9);
        self.inverse_latency += batches * batches / waited.as_secs_f64().max(1e-9);
    }

    /// The score: mean throughput times mean reciprocal latency, so that neither is gained at the expense of the other.
    fn score(&self) -> f64 {
        self.rates / f64::from(self.writes) * self.inverse_latency / self.batches
    }
}

#[derive(Clone, Copy)]
enum Stage {
    /// Measuring writes that start immediately.
    Immediate,
    /// Measuring writes that linger. Holds the score of immediate writes.
    Waiting(f64),
    Chosen {
        waits: bool,
    },
}

/// The measurements of a completed write.
pub struct Ended {
    pub began: Monotonic,
    pub now: Monotonic,
    pub batches: usize,
    /// The total latency of the batches, from the arrival of each to the end of the write.
    pub waited: Duration,
    /// Batches that arrived during the write.
    pub arrived: usize,
}

/// A log's adaptive linger for direct appends.
pub struct Linger {
    stage: Stage,
    trial: Trial,
    last_end: Monotonic,
    /// The number of batches that were in flight when the last write ended, and the deadline for as many to
    /// arrive again.
    expected: usize,
    until: Monotonic,
}

impl Linger {
    pub fn new(now: Monotonic) -> Linger {
        Linger { stage: Stage::Immediate, trial: Trial::default(), last_end: now, expected: 0, until: now }
    }

    /// How much longer the next write should linger, given the number of `batches` that are waiting.
    pub fn delay(&self, batches: usize, now: Monotonic) -> Duration {
        let waits = matches!(self.stage, Stage::Waiting(_) | Stage::Chosen { waits: true });
        if waits && batches < self.expected { self.until.since(now) } else { Duration::ZERO }
    }

    pub fn is_complete(&self, batches: usize) -> bool {
        batches == self.expected
    }

    pub fn note(&mut self, ended: &Ended) {
        let Ended { began, now, batches, waited, arrived } = *ended;
        self.expected = batches + arrived;
        self.until = now.after((now.since(began) * 2).min(DIRECT_LINGER_MAX));
        let since_last = now.since(std::mem::replace(&mut self.last_end, now));
        self.trial.note(batches as f64, since_last, waited);
        self.stage = match self.stage {
            Stage::Immediate if self.trial.writes == DIRECT_LINGER_TRIAL_WRITES => {
                Stage::Waiting(self.trial.score())
            }
            Stage::Waiting(other) if self.trial.writes == DIRECT_LINGER_TRIAL_WRITES => {
                Stage::Chosen { waits: self.trial.score() > other * DIRECT_LINGER_GAIN_MIN }
            }
            Stage::Chosen { .. } if self.trial.writes == DIRECT_LINGER_KEPT_WRITES => Stage::Immediate,
            _ => return,
        };
        self.trial = Trial::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: Duration = Duration::from_micros(200);

    /// Simulates writes of constant duration, and returns the batches per write in the steady state.
    /// `sends_after` gives the minimum delay from each event to a producer's next batch.
    fn batches_for_a_write(sends_after: impl Fn(Moment) -> Duration) -> usize {
        let at = |now: Duration| Monotonic(u64::try_from(now.as_nanos()).unwrap());
        let mut linger = Linger::new(at(Duration::ZERO));
        // When the next batch of each producer arrives.
        let mut due = [0, 10, 100, 110].map(Duration::from_micros);
        let (mut now, mut batches) = (Duration::ZERO, 0);
        for _ in 0..4 * DIRECT_LINGER_TRIAL_WRITES {
            now = now.max(*due.iter().min().unwrap());
            loop {
                batches = due.iter().filter(|due| **due <= now).count();
                let next = due.iter().filter(|due| **due > now).min();
                let delay = linger.delay(batches, at(now));
                match next {
                    Some(next) if !delay.is_zero() => now = (*next).min(now + delay),
                    _ => break,
                }
            }
            let (began, ended) = (now, now + WRITE);
            let is_written = |due: &Duration| *due <= began;
            let waited = due.iter().filter(|due| is_written(due)).map(|due| ended - *due).sum();
            let arrived = due.iter().filter(|due| !is_written(due) && **due <= ended).count();
            linger.note(&Ended { began: at(began), now: at(ended), batches, waited, arrived });
            for due in due.iter_mut().filter(|due| is_written(due)) {
                *due = (*due + sends_after(Moment::Sent)).max(ended + sends_after(Moment::Acknowledged));
            }
            now = ended;
        }
        batches
    }

    enum Moment {
        Sent,
        Acknowledged,
    }

    #[test]
    fn a_write_lingers_for_closed_loop_producers() {
        let at_once = |moment| match moment {
            Moment::Sent => Duration::ZERO,
            Moment::Acknowledged => Duration::from_micros(20),
        };
        assert_eq!(batches_for_a_write(at_once), 4);
    }

    #[test]
    fn a_write_does_not_linger_for_open_loop_producers() {
        let paced = |moment| match moment {
            Moment::Sent => Duration::from_micros(600),
            Moment::Acknowledged => Duration::ZERO,
        };
        assert!(batches_for_a_write(paced) < 4);
    }
}
