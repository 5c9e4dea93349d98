//! One measurement: its counters, and the figures derived from them. Rates count this run's own acknowledgements.

mod rate;
mod segments;
mod warning;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::audit::Audit;
use crate::catch_up::CatchUp;
use crate::driver::Driver;
use crate::over_time::Interval;
use crate::pause::Pauses;
use crate::stats::{Latency, Stats};
use crate::wire::share::TopicId;
pub use rate::{ACKED_FRACTION_MIN, open_batches};
pub use segments::Segments;
pub use warning::{Code, Warning};

/// Queues grow quickly if a thread or a device is busy for more than this share of the time.
pub const SATURATED: f64 = 0.8;

/// One measurement. Rates are per second; CPU figures cover the window.
#[derive(Debug, Clone)]
pub struct Measured {
    pub stats: Stats,
    pub target: Arc<Target>,
    pub window_seconds: f64,
    /// The rate of `--rate`; `None` in a closed loop and without producers.
    pub offered_records_per_second: Option<f64>,
    pub linger: Duration,
    /// The most batches that the producers fill at the same time.
    pub open_batches: usize,
    pub throttle: Throttle,
    /// `None` without producers, or if the end offsets could not be read.
    pub log_growth: Option<LogGrowth>,
    pub own_cpu_ns: u64,
    /// The sum over all processes of `--server-pid`, like the memory.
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
    /// With `--processing-time`, the fraction of the time in which the busiest consumer was processing.
    pub consumer_busy: Option<f64>,
    /// The load generator's I/O driver, not the broker's.
    pub driver: Driver,
    pub pauses: Pauses,
    pub interrupted: bool,
    /// Whether this is an intermediate save of a run that goes on.
    pub is_partial: bool,
    /// With `--lag`, the catch-up result of each repeat.
    pub catch_ups: Vec<CatchUp>,
    /// What has failed, besides the errors that `stats` counts.
    pub errors: Vec<String>,
    /// Warnings that do not follow from the other fields.
    pub notes: Vec<Warning>,
    /// The mean size of a value: as configured, or in a run without producers as its consumers found it.
    pub record_bytes: f64,
    pub is_open_loop: bool,
    /// The number of repeats that are pooled in this one.
    pub windows: u32,
    /// The ids of the runs whose records it counts: one for each repeat and instance.
    pub run_ids: Vec<u32>,
    /// The start of the window.
    pub started: SystemTime,
    /// Wall-clock time, like `started`. A clock step affects only the difference between the two.
    pub finished: SystemTime,
    pub over_time: Vec<Interval>,
    /// The intervals after the window, in which its last records are acknowledged.
    pub drain_over_time: Vec<Interval>,
    pub audit: Option<Audit>,
}

/// The cluster and the topics under load, as the broker describes them.
#[derive(Debug, Clone, Default)]
pub struct Target {
    pub cluster_id: Option<String>,
    pub brokers: usize,
    pub topics: usize,
    /// Over all topics.
    pub partitions: usize,
    /// The lowest of any partition; 0 if the broker lists no replicas.
    pub replication_factor: usize,
    /// In the order of the topics; empty if the broker has none.
    pub topic_ids: Vec<TopicId>,
    /// All settings of the first topic; `None` if they could not be read.
    pub settings: Option<BTreeMap<String, String>>,
    /// The keys of `--topic-config`, with their effective values.
    pub named_settings: Vec<(String, String)>,
    /// The producers' codec, by its name in `--compression`.
    pub compression: String,
    /// Where the topics differ from the options.
    pub warnings: Vec<Warning>,
}

impl Target {
    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.as_ref()?.get(key).map(String::as_str)
    }
}

/// The responses with a throttle time, over the whole run.
#[derive(Debug, Clone, Copy, Default)]
pub struct Throttle {
    pub responses: u64,
    pub ms_max: u64,
}

/// How the growth of the end offsets over the whole run differs from the run's own records.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogGrowth {
    /// Offsets that the run's records cannot have taken.
    pub foreign_records: u64,
    /// Acknowledged records beyond the growth.
    pub missing_records: u64,
}

impl LogGrowth {
    pub fn plus(self, other: Self) -> Self {
        Self {
            foreign_records: self.foreign_records + other.foreign_records,
            missing_records: self.missing_records + other.missing_records,
        }
    }
}

/// How the records were packed into batches and requests.
#[derive(Debug, Clone, Copy, serde::Serialize)]
pub struct Batching {
    /// As sent, with the batch header and after compression.
    pub bytes_per_batch: f64,
    pub records_per_batch: f64,
    pub batches_per_request: f64,
}

impl Measured {
    /// An empty measurement of a window that begins at `started`.
    pub fn new(target: Arc<Target>, driver: Driver, started: SystemTime) -> Self {
        Self {
            stats: Stats::default(),
            target,
            window_seconds: 0.0,
            offered_records_per_second: None,
            linger: Duration::ZERO,
            open_batches: 1,
            throttle: Throttle::default(),
            log_growth: None,
            own_cpu_ns: 0,
            server_cpu_ns: None,
            server_resident_bytes: None,
            server_resident_bytes_peak: None,
            core_busy: Vec::new(),
            worker_busy: Vec::new(),
            worker_starved: Vec::new(),
            consumer_busy: None,
            driver,
            pauses: Pauses::default(),
            interrupted: false,
            is_partial: false,
            catch_ups: Vec::new(),
            errors: Vec::new(),
            notes: Vec::new(),
            record_bytes: 0.0,
            is_open_loop: false,
            windows: 1,
            run_ids: Vec::new(),
            started,
            finished: SystemTime::now(),
            over_time: Vec::new(),
            drain_over_time: Vec::new(),
            audit: None,
        }
    }

    /// Records per second that were acknowledged in the window. It never exceeds the offered rate, because any
    /// excess is a backlog of the warm-up.
    pub fn records_per_second(&self) -> f64 {
        let acked = self.stats.window_acked_records as f64 / self.window_seconds.max(1e-9);
        self.offered_records_per_second.map_or(acked, |offered| acked.min(offered))
    }

    /// The rate that a run is about: that of its consumers if they catch up or nothing is produced.
    pub fn headline_records_per_second(&self) -> f64 {
        match self.stats.sent_records == 0 || !self.catch_ups.is_empty() {
            true => self.stats.window_consumed_records as f64 / self.window_seconds.max(1e-9),
            false => self.records_per_second(),
        }
    }

    /// Bytes of record values per second.
    pub fn bytes_per_second(&self) -> f64 {
        self.records_per_second() * self.value_bytes()
    }

    /// The mean size of the values that were acknowledged in the window, or else of those consumed.
    pub fn value_bytes(&self) -> f64 {
        match self.stats.window_acked_records {
            0 => self.record_bytes,
            records => self.stats.window_acked_value_bytes as f64 / records as f64,
        }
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
        let bytes = (self.records_in_window() as f64 * self.value_bytes()).max(1.0);
        self.server_cpu_ns.map(|ns| ns as f64 / bytes)
    }

    /// Cores that were busy with anything but this process: the server and the kernel's work for it.
    pub fn core_busy_less_own(&self) -> f64 {
        let seconds = self.window_seconds.max(1e-9);
        (self.core_busy.iter().sum::<f64>() - self.own_cpu_ns as f64 / 1e9 / seconds).max(0.0)
    }

    pub fn us_per_record(&self, cpu_ns: u64) -> f64 {
        cpu_ns as f64 / 1000.0 / self.records_in_window().max(1) as f64
    }

    /// The sum of several measurements: histograms and counts added, CPU and time too.
    pub fn pooled(all: &[Measured]) -> Option<Measured> {
        let mut out = all.first()?.clone();
        for m in &all[1..] {
            out.add(m);
            out.window_seconds += m.window_seconds;
            out.windows += m.windows;
            out.log_growth = out.log_growth.zip(m.log_growth).map(|(a, b)| a.plus(b));
            out.server_cpu_ns = out.server_cpu_ns.zip(m.server_cpu_ns).map(|(a, b)| a + b);
            out.server_resident_bytes = out.server_resident_bytes.max(m.server_resident_bytes);
            out.server_resident_bytes_peak = out.server_resident_bytes_peak.max(m.server_resident_bytes_peak);
            out.consumer_busy = out.consumer_busy.zip(m.consumer_busy).map(|(a, b)| a.max(b));
            out.finished = m.finished;
            out.pauses.0.extend_from_slice(&m.pauses.0);
            out.catch_ups.extend_from_slice(&m.catch_ups);
            for (a, b) in out.worker_busy.iter_mut().zip(&m.worker_busy) {
                *a = a.max(*b);
            }
            for (a, b) in out.worker_starved.iter_mut().zip(&m.worker_starved) {
                *a = a.max(*b);
            }
            for (a, b) in out.core_busy.iter_mut().zip(&m.core_busy) {
                *a += b;
            }
        }
        out.core_busy.iter_mut().for_each(|b| *b /= all.len() as f64);
        Some(out)
    }

    /// Adds what is summed alike over the repeats of a run and over instances that ran side by side.
    pub fn add(&mut self, other: &Measured) {
        self.stats.merge(&other.stats);
        self.own_cpu_ns += other.own_cpu_ns;
        self.throttle.responses += other.throttle.responses;
        self.throttle.ms_max = self.throttle.ms_max.max(other.throttle.ms_max);
        self.interrupted |= other.interrupted;
        self.is_partial |= other.is_partial;
        self.errors.extend_from_slice(&other.errors);
        self.run_ids.extend_from_slice(&other.run_ids);
        let new_notes = Vec::from_iter(other.notes.iter().filter(|note| !self.notes.contains(note)).cloned());
        self.notes.extend(new_notes);
        self.audit = match (self.audit.take(), &other.audit) {
            (Some(sum), Some(one)) => Some(sum.plus(one)),
            (sum, one) => sum.or_else(|| one.clone()),
        };
    }

    /// `(JSON key, display name, histogram)` of each kind of latency.
    pub fn latencies(&self) -> [(&'static str, &'static str, &Latency); 6] {
        let s = &self.stats;
        let first = if self.is_open_loop { "latency (from intended send)" } else { "latency (closed loop)" };
        [
            ("latency", first, &s.latency),
            ("service", "service time (from actual send)", &s.service),
            ("end_to_end", "end to end (to a consumer)", &s.end_to_end),
            ("slip", "slip of sends", &s.slip),
            ("commit", "end of a transaction", &s.commit),
            ("offset_commit", "offset commit", &s.offset_commit),
        ]
    }
}
