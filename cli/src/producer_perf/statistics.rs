//! Latencies and rates of a run, for each reporting interval and in total.

use std::time::{Duration, Instant};

use crate::record_client::number::fixed;

/// The number of latencies kept for the percentiles. With more records, they are sampled.
const SAMPLES_MAX: u64 = 500_000;

/// The statistics of a whole run, and of its steady state, which begins after `--warmup-records`.
#[derive(Debug)]
pub struct Phases {
    whole: Statistics,
    steady: Option<Statistics>,
    warmup: u64,
    records: u64,
    is_steady_announced: bool,
}

impl Phases {
    pub fn new(records: u64, warmup: u64, interval: Duration) -> Phases {
        Phases {
            whole: Statistics::new(records, interval),
            steady: None,
            warmup,
            records,
            is_steady_announced: false,
        }
    }

    /// Notes that record number `iteration` is about to be sent.
    pub fn sending(&mut self, iteration: u64) {
        if self.warmup > 0 && iteration == self.warmup {
            self.steady = Some(Statistics::new(self.records - self.warmup, self.whole.interval));
        }
    }

    /// Counts a record that has been acknowledged.
    pub fn record(&mut self, iteration: u64, latency: Duration, bytes: u64) {
        self.whole.record(iteration, latency, bytes);
        if let Some((steady, iteration)) = self.steady.as_mut().zip(iteration.checked_sub(self.warmup)) {
            steady.record(iteration, latency, bytes);
        }
    }

    /// The progress lines that are due.
    pub fn reports(&mut self) -> Vec<String> {
        let whole = std::mem::take(&mut self.whole.reports);
        let Some(steady) = &mut self.steady else { return whole };
        let mut reports = std::mem::take(&mut steady.reports);
        if !reports.is_empty() && !std::mem::replace(&mut self.is_steady_announced, true) {
            reports.insert(0, "In steady state.".to_owned());
        }
        reports
    }

    /// The summary lines.
    pub fn totals(&mut self) -> Vec<String> {
        let steady = self.steady.as_mut().map(|steady| steady.total_report("steady state records"));
        [self.whole.total_report("records")].into_iter().chain(steady).collect()
    }
}

#[derive(Debug)]
struct Statistics {
    started: Instant,
    /// The time between two reports.
    interval: Duration,
    total: Sum,
    window_started: Instant,
    window: Sum,
    sampling: u64,
    latencies: Vec<u32>,
    /// Report lines that have not been printed yet.
    reports: Vec<String>,
}

#[derive(Debug, Default)]
struct Sum {
    records: u64,
    bytes: u64,
    latency_ms: u64,
    latency_ms_max: u64,
}

impl Sum {
    fn add(&mut self, latency_ms: u64, bytes: u64) {
        self.records += 1;
        self.bytes += bytes;
        self.latency_ms += latency_ms;
        self.latency_ms_max = self.latency_ms_max.max(latency_ms);
    }

    fn records_per_second(&self, elapsed: Duration) -> f64 {
        1000.0 * self.records as f64 / elapsed.as_millis() as f64
    }

    fn megabytes_per_second(&self, elapsed: Duration) -> String {
        fixed(1000.0 * self.bytes as f64 / elapsed.as_millis() as f64 / (1024.0 * 1024.0), 2)
    }

    fn latency(&self) -> f64 {
        self.latency_ms as f64 / self.records as f64
    }
}

impl Statistics {
    fn new(records: u64, interval: Duration) -> Statistics {
        let sampling = records / records.clamp(1, SAMPLES_MAX);
        let now = Instant::now();
        Statistics {
            started: now,
            interval,
            total: Sum::default(),
            window_started: now,
            window: Sum::default(),
            sampling: sampling.max(1),
            latencies: Vec::new(),
            reports: Vec::new(),
        }
    }

    /// Counts record number `iteration`, which has been acknowledged.
    fn record(&mut self, iteration: u64, latency: Duration, bytes: u64) {
        let latency_ms = u64::try_from(latency.as_millis()).unwrap_or(u64::MAX);
        self.total.add(latency_ms, bytes);
        self.window.add(latency_ms, bytes);
        if iteration.is_multiple_of(self.sampling) {
            self.latencies.push(u32::try_from(latency_ms).unwrap_or(u32::MAX));
        }
        if self.window_started.elapsed() >= self.interval {
            let report = self.window_report();
            self.reports.push(report);
            (self.window_started, self.window) = (Instant::now(), Sum::default());
        }
    }

    fn window_report(&self) -> String {
        let (window, elapsed) = (&self.window, self.window_started.elapsed());
        format!(
            "{} records sent, {} records/sec ({} MB/sec), {} ms avg latency, {} ms max latency.",
            window.records,
            fixed(window.records_per_second(elapsed), 1),
            window.megabytes_per_second(elapsed),
            fixed(window.latency(), 1),
            fixed(window.latency_ms_max as f64, 1)
        )
    }

    /// The summary line. `records` is the label of the record count.
    fn total_report(&mut self, records: &str) -> String {
        let elapsed = self.started.elapsed();
        self.latencies.sort_unstable();
        let [p50, p95, p99, p999] = [0.5, 0.95, 0.99, 0.999].map(|share| self.percentile(share));
        let total = &self.total;
        format!(
            "{} {records} sent, {} records/sec ({} MB/sec), {} ms avg latency, {} ms max latency, {p50} ms 50th, \
             {p95} ms 95th, {p99} ms 99th, {p999} ms 99.9th.",
            total.records,
            fixed(total.records_per_second(elapsed), 6),
            total.megabytes_per_second(elapsed),
            fixed(total.latency(), 2),
            fixed(total.latency_ms_max as f64, 2)
        )
    }

    fn percentile(&self, share: f64) -> u32 {
        let index = (share * self.latencies.len() as f64) as usize;
        self.latencies.get(index).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_line_has_kafkas_format() {
        let mut statistics = Statistics::new(100, Duration::MAX);
        for iteration in 0..100 {
            statistics.record(iteration, Duration::from_millis(iteration), 10);
        }
        let report = statistics.total_report("records");
        assert!(report.starts_with("100 records sent, "), "{report}");
        assert!(report.ends_with(
            "49.50 ms avg latency, 99.00 ms max latency, 50 ms 50th, 95 ms 95th, 99 ms 99th, 99 ms 99.9th."
        ));
        assert_eq!(Statistics::new(1_500_000, Duration::MAX).sampling, 3);
    }

    #[test]
    fn the_steady_state_leaves_out_warmup_records_that_are_acknowledged_late() {
        let mut phases = Phases::new(3, 1, Duration::MAX);
        (0..3).for_each(|iteration| phases.sending(iteration));
        for (iteration, latency_ms) in [(0, 900), (1, 2), (2, 4)] {
            phases.record(iteration, Duration::from_millis(latency_ms), 10);
        }
        let totals = phases.totals();
        assert!(totals[0].starts_with("3 records sent") && totals[0].contains("900.00 ms max"), "{totals:?}");
        assert!(
            totals[1].starts_with("2 steady state records sent") && totals[1].contains(" 4.00 ms max"),
            "{totals:?}"
        );
    }
}
