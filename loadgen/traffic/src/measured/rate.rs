//! Whether the broker kept up with `--rate`. Runs and searches share this rule.
//!
//! A backlog shows as fewer acknowledgements in the window than scheduled records. But however fast the broker is,
//! the last records of each window are still on their way at its end, and in a short window they are many.

use super::{Measured, Target};

/// A rate is held if this fraction of the scheduled records is acknowledged within the window. With a growing
/// backlog, fewer are.
pub const ACKED_FRACTION_MIN: f64 = 0.98;
/// However short the window is, a rate is not held if more than this fraction is missing.
const TOLERANCE_MAX: f64 = 0.5;

/// A producer fills a batch for each partition if it is keyed, and otherwise one for each leader.
pub fn open_batches(producers: usize, is_keyed: bool, target: &Target) -> usize {
    producers * if is_keyed { target.partitions } else { target.brokers.min(target.partitions) }.max(1)
}

/// The fractions of the scheduled records that may be missing.
struct Tolerances {
    /// In the window, if no request waits behind another. A queue at the broker must not excuse itself.
    unloaded: f64,
    /// In the window, at the median service time. This applies only if the second half keeps up.
    loaded: f64,
    /// In the second half of the window, because acknowledgements arrive a batch at a time.
    second_half: f64,
}

impl Measured {
    fn tolerances(&self) -> Option<Tolerances> {
        let (offered, service) = (self.offered_records_per_second?, &self.stats.service);
        let fastest_s = self.stats.service_ns_min.unwrap_or(service.histogram().min() * 1000) as f64 / 1e9;
        let (median_s, linger_s) = (service.percentile(50.0) as f64 / 1e6, self.linger.as_secs_f64());
        let batched = self.batching().map_or(f64::MAX, |it| it.records_per_batch * self.open_batches as f64);
        // A batch that fills does not wait for the linger.
        let lingering = batched.min(offered * linger_s);
        let due = (offered * self.window_seconds / f64::from(self.windows)).max(1e-9);
        let fraction =
            |records: f64, of: f64| ((records + 1.0) / of).clamp(1.0 - ACKED_FRACTION_MIN, TOLERANCE_MAX);
        let burst = batched.min(offered * (linger_s + median_s));
        Some(Tolerances {
            unloaded: fraction(lingering + offered * fastest_s, due),
            loaded: fraction(burst + offered * median_s, due),
            second_half: fraction(burst, due / 2.0),
        })
    }

    fn due_records(&self) -> Option<f64> {
        Some(self.offered_records_per_second? * self.window_seconds)
    }

    /// Whether the broker kept up with `--rate`; `None` without one.
    pub fn is_rate_held(&self) -> Option<bool> {
        let (due, tolerances, s) = (self.due_records()?, self.tolerances()?, &self.stats);
        let reaches = |acked: u64, due: f64, tolerance: f64| acked as f64 >= due * (1.0 - tolerance);
        // After a short warm-up, the requests in flight still build up. Unlike a backlog, they soon stop growing.
        let has_settled = reaches(s.window_acked_records, due, tolerances.loaded)
            && reaches(s.late_acked_records, due / 2.0, tolerances.second_half);
        Some(
            s.unsent_records == 0
                && (has_settled || reaches(s.window_acked_records, due, tolerances.unloaded)),
        )
    }

    /// The fraction of a held rate that the broker's capacity may fall short by; `None` without a rate.
    pub fn rate_tolerance(&self) -> Option<f64> {
        self.tolerances().map(|it| it.unloaded.max(it.second_half.min(it.loaded)))
    }

    /// Records of the warm-up that a pause pushed into the window.
    pub(super) fn warmup_backlog(&self) -> u64 {
        let Some((due, tolerance)) = self.due_records().zip(self.rate_tolerance()) else { return 0 };
        let surplus = self.stats.window_acked_records as f64 - due;
        if surplus > due * tolerance { surplus as u64 } else { 0 }
    }
}
