//! One measurement: its counters, the figures derived from them, and warnings about their reliability.

use std::time::SystemTime;

use crate::audit::Audit;
use crate::catch_up::CatchUp;
use crate::driver::Driver;
use crate::over_time::Interval;
use crate::pause::Pauses;
use crate::stats::{Latency, Stats};
use crate::wire::error;

/// One measurement. Rates are per second; CPU figures cover the window.
#[derive(Debug, Clone)]
pub struct Measured {
    pub stats: Stats,
    pub window_seconds: f64,
    /// The growth of the broker's end offsets in records, and the seconds between the two readings.
    pub broker: Option<(u64, f64)>,
    pub own_cpu_ns: u64,
    pub server_cpu_ns: Option<u64>,
    pub server_resident_bytes: Option<u64>,
    /// The highest resident memory in any sample of the time series.
    pub server_resident_bytes_peak: Option<u64>,
    /// The utilization of each core, from 0 to 1.
    pub core_busy: Vec<f64>,
    /// The utilization of each worker thread, excluding busy-waiting.
    pub worker_busy: Vec<f64>,
    /// The fraction of time that each worker thread was runnable but waited for a CPU.
    pub worker_starved: Vec<f64>,
    /// The load generator's I/O driver, not the broker's.
    pub driver: Driver,
    pub pauses: Pauses,
    pub interrupted: bool,
    /// With `--lag`, the catch-up result of each repeat.
    pub catch_ups: Vec<CatchUp>,
    pub errors: Vec<String>,
    pub record_bytes: usize,
    /// The number of partitions written or read, over all topics. For an existing topic, this may differ from
    /// `--partitions`.
    pub partitions: usize,
    pub is_open_loop: bool,
    pub started: SystemTime,
    /// Wall-clock time, like `started`. A clock step affects only the difference between the two.
    pub finished: SystemTime,
    pub over_time: Vec<Interval>,
    pub audit: Option<Audit>,
}

/// How the records were packed into batches and requests.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct Batching {
    /// As sent, with the batch header and after compression.
    pub bytes_per_batch: f64,
    pub records_per_batch: f64,
    pub batches_per_request: f64,
}

/// A worker's utilization or send delay beyond these limits means that the load generator was itself a bottleneck.
const BUSY_MAX: f64 = 0.9;
const SLIP_US_MAX: u64 = 1000;
const STARVED_MAX: f64 = 0.05;

impl Measured {
    /// Records produced per second, from the broker's end offsets, or from acknowledgements if the offsets
    /// are not usable.
    pub fn records_per_second(&self) -> f64 {
        match self.broker {
            Some((records, seconds)) if seconds > 0.0 => records as f64 / seconds,
            _ => self.stats.window_acked_records as f64 / self.window_seconds.max(1e-9),
        }
    }

    /// Bytes of record values per second, from the same source.
    pub fn bytes_per_second(&self) -> f64 {
        self.records_per_second() * self.record_bytes as f64
    }

    pub fn requests_per_second(&self) -> f64 {
        self.stats.window_acked_requests as f64 / self.window_seconds.max(1e-9)
    }

    /// The means over the batches acknowledged in the window; `None` if there are none.
    pub fn batching(&self) -> Option<Batching> {
        let s = &self.stats;
        let batches = s.window_acked_batches as f64;
        (s.window_acked_requests > 0).then(|| Batching {
            bytes_per_batch: s.acked_bytes as f64 / batches,
            records_per_batch: s.window_acked_records as f64 / batches,
            batches_per_request: batches / s.window_acked_requests as f64,
        })
    }

    pub fn keep_over_time(&mut self, intervals: Vec<Interval>) {
        let resident = intervals.iter().filter_map(|i| i.server_resident_bytes);
        self.server_resident_bytes_peak = resident.chain(self.server_resident_bytes).max();
        self.over_time = intervals;
    }

    /// Whether the consumers of every repeat with `--lag` have caught up.
    pub fn is_caught_up(&self) -> bool {
        self.catch_ups.iter().all(|catch_up| catch_up.seconds.is_some())
    }

    /// The records that CPU time is divided by. During a catch-up, reads are most of the broker's work.
    fn records_in_window(&self) -> u64 {
        match self.stats.window_acked_records {
            n if !self.catch_ups.is_empty() => n + self.stats.window_consumed_records,
            0 => self.stats.window_consumed_records,
            n => n,
        }
    }

    /// CPU seconds of the server for each GB (1e9 bytes) of record values.
    pub fn server_cpu_per_gb(&self) -> Option<f64> {
        let bytes = (self.records_in_window() * self.record_bytes as u64).max(1);
        self.server_cpu_ns.map(|ns| ns as f64 / bytes as f64)
    }

    /// Cores that were busy with anything but this process: the server and the kernel's work for it.
    pub fn core_busy_less_own(&self) -> f64 {
        let seconds = self.broker.map_or(self.window_seconds, |b| b.1).max(1e-9);
        (self.core_busy.iter().sum::<f64>() - self.own_cpu_ns as f64 / 1e9 / seconds).max(0.0)
    }

    pub fn us_per_record(&self, cpu_ns: u64) -> f64 {
        cpu_ns as f64 / 1000.0 / self.records_in_window().max(1) as f64
    }

    /// Whether any record was rejected, lost or corrupt, or the run hit another error.
    pub fn has_failed(&self) -> bool {
        let s = &self.stats;
        let is_unanswered = s.sent_records > 0 && s.acked_records == 0;
        let is_refused = !s.produce_errors.is_empty()
            || !s.fetch_errors.is_empty()
            || s.share.as_ref().is_some_and(|share| share.has_failed);
        let failed_verification = self.audit.as_ref().is_some_and(|audit| !audit.is_clean());
        // At a fixed rate, lagging consumers only show that the rate is too high, as unsent records do. That
        // is not a failure.
        let is_unread = s.unread_consumers > 0 && !self.is_open_loop;
        let is_stuck = self.pauses.unresolved().is_some();
        is_unanswered || is_refused || failed_verification || is_unread || is_stuck || !self.errors.is_empty()
    }

    /// Warnings about the reliability of the figures.
    pub fn warnings(&self) -> Vec<String> {
        let s = &self.stats;
        let busiest = self.worker_busy.iter().copied().fold(0.0, f64::max);
        let starved = self.worker_starved.iter().copied().fold(0.0, f64::max);
        let late = s.slip.percentile(99.0);
        let checks = [
            (
                busiest > BUSY_MAX,
                format!(
                    "load generator saturated: a worker used {:.0} % of its core; add --threads or --cpus",
                    busiest * 100.0
                ),
            ),
            (
                starved > STARVED_MAX,
                format!(
                    "load generator starved: a worker spent {:.0} % of the time waiting for a CPU used by other work",
                    starved * 100.0
                ),
            ),
            (
                late > SLIP_US_MAX,
                format!("load generator saturated: 1 % of sends started {late} us or more late"),
            ),
            (s.unsent_records > 0, self.unsent()),
            (
                s.unread_consumers > 0,
                format!(
                    "{} consumers had not read to the end within --drain; raise it, or lower the rate",
                    s.unread_consumers
                ),
            ),
            (
                !self.is_caught_up() && !self.interrupted,
                "the consumers did not catch up within --duration; raise it, or lower the producers' --rate"
                    .into(),
            ),
            (
                s.censored_records > 0,
                format!(
                    "{} records had no response when the run ended; their latency is a lower bound",
                    s.censored_records
                ),
            ),
            (
                s.unknown_records > 0,
                format!(
                    "{} records were in flight when a connection was lost or a leader changed, and may or may not be stored",
                    s.unknown_records
                ),
            ),
            (self.interrupted, "interrupted: the window is shorter than requested".to_string()),
            (
                self.broker.is_none()
                    && s.window_acked_records > 0
                    && s.commit.histogram().is_empty()
                    && self.catch_ups.is_empty(),
                "throughput from acknowledgements: the broker's end offsets could not be read".to_string(),
            ),
        ];
        let mut out = self.pauses.warnings();
        out.extend(checks.into_iter().filter(|(is, _)| *is).map(|(_, text)| text));
        for (api, errors) in [("Produce", &s.produce_errors), ("Fetch", &s.fetch_errors)] {
            out.extend(
                errors
                    .iter()
                    .map(|(code, n)| format!("{api} failed {n} times: {} ({code})", error::name(*code))),
            );
        }
        for (code, n) in s.share.iter().flat_map(|share| &share.acknowledge_errors) {
            out.push(format!("the acknowledgement of {n} records failed: {} ({code})", error::name(*code)));
        }
        out.extend(self.errors.iter().cloned());
        out
    }

    fn unsent(&self) -> String {
        let unsent = format!("{} records were due and never sent", self.stats.unsent_records);
        match self.pauses.0.is_empty() {
            true => format!("the rate was not reached: {unsent}"),
            false => format!("{unsent} in a run that was paused for {:.2} s", self.pauses.total_seconds()),
        }
    }

    /// The sum of several measurements: histograms and counts added, CPU and time too.
    pub fn pooled(all: &[Measured]) -> Option<Measured> {
        let mut out = all.first()?.clone();
        for m in &all[1..] {
            out.stats.merge(&m.stats);
            out.window_seconds += m.window_seconds;
            out.broker = out.broker.zip(m.broker).map(|(a, b)| (a.0 + b.0, a.1 + b.1));
            out.own_cpu_ns += m.own_cpu_ns;
            out.server_cpu_ns = out.server_cpu_ns.zip(m.server_cpu_ns).map(|(a, b)| a + b);
            out.server_resident_bytes = out.server_resident_bytes.max(m.server_resident_bytes);
            out.server_resident_bytes_peak = out.server_resident_bytes_peak.max(m.server_resident_bytes_peak);
            out.finished = m.finished;
            out.pauses.0.extend_from_slice(&m.pauses.0);
            out.catch_ups.extend_from_slice(&m.catch_ups);
            out.interrupted |= m.interrupted;
            out.errors.extend(m.errors.iter().cloned());
            for (a, b) in out.worker_busy.iter_mut().zip(&m.worker_busy) {
                *a = a.max(*b);
            }
            for (a, b) in out.worker_starved.iter_mut().zip(&m.worker_starved) {
                *a = a.max(*b);
            }
            for (a, b) in out.core_busy.iter_mut().zip(&m.core_busy) {
                *a += b;
            }
            out.audit = match (out.audit, &m.audit) {
                (Some(sum), Some(one)) => Some(sum.plus(one)),
                (sum, one) => sum.or_else(|| one.clone()),
            };
        }
        out.core_busy.iter_mut().for_each(|b| *b /= all.len() as f64);
        Some(out)
    }

    /// `(JSON key, display name, histogram)` of each kind of latency.
    pub fn latencies(&self) -> [(&'static str, &'static str, &Latency); 5] {
        let s = &self.stats;
        let first = if self.is_open_loop { "latency (from intended send)" } else { "latency (closed loop)" };
        [
            ("latency", first, &s.latency),
            ("service", "service time (from actual send)", &s.service),
            ("end_to_end", "end to end (to a consumer)", &s.end_to_end),
            ("slip", "slip of sends", &s.slip),
            ("commit", "end of a transaction", &s.commit),
        ]
    }
}
