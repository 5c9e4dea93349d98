//! The time series of a run: counters and latencies for each interval. It shows stalls that
//! percentiles over the whole run would hide.
//!
//! The main thread samples counters that the workers publish anyway, so it costs them nothing. An interval
//! holds the responses that arrived in it: none during a stall, and afterwards the latencies that the stall
//! caused.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::buckets::{self, Counts};
use crate::host;
use crate::plan::{Plan, Progress, Traffic};
use crate::stats::Stats;

/// Beyond this number, adjacent intervals are joined, so that a run of days has a result of a few megabytes.
const INTERVALS_MAX: usize = 4096;

/// `(bucket of buckets.rs, records)`, ascending.
pub type Sparse = Vec<(usize, u64)>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Interval {
    /// From the start of the window to the start of the interval.
    pub at_seconds: f64,
    pub seconds: f64,
    pub acked_records: u64,
    /// Bytes of record values, which is the unit of all throughput figures.
    pub acked_bytes: u64,
    #[serde(default)]
    pub acked_batch_bytes: u64,
    #[serde(default)]
    pub acked_batches: u64,
    #[serde(default)]
    pub acked_requests: u64,
    pub consumed_records: u64,
    pub consumed_bytes: u64,
    pub errors: u64,
    /// Requests in flight at the end of the interval.
    pub in_flight: u64,
    pub server_cpu_seconds: Option<f64>,
    pub server_resident_bytes: Option<u64>,
    /// The time from scheduled send to response, for the records acknowledged in this interval.
    pub latency: Sparse,
    pub end_to_end: Sparse,
}

impl Interval {
    /// Adds the counts and latencies of `other`.
    pub fn add(&mut self, other: &Interval) {
        self.acked_records += other.acked_records;
        self.acked_bytes += other.acked_bytes;
        self.acked_batch_bytes += other.acked_batch_bytes;
        self.acked_batches += other.acked_batches;
        self.acked_requests += other.acked_requests;
        self.consumed_records += other.consumed_records;
        self.consumed_bytes += other.consumed_bytes;
        self.errors += other.errors;
        for (own, more) in [(&mut self.latency, &other.latency), (&mut self.end_to_end, &other.end_to_end)] {
            let mut sum = BTreeMap::from_iter(own.drain(..));
            more.iter().for_each(|(bucket, records)| *sum.entry(*bucket).or_default() += records);
            own.extend(sum);
        }
    }

    /// This interval, extended by the one that follows it.
    fn followed_by(mut self, next: &Interval) -> Self {
        self.add(next);
        Self {
            seconds: self.seconds + next.seconds,
            in_flight: next.in_flight,
            server_cpu_seconds: self.server_cpu_seconds.zip(next.server_cpu_seconds).map(|(a, b)| a + b),
            server_resident_bytes: self.server_resident_bytes.max(next.server_resident_bytes),
            ..self
        }
    }

    /// The fraction of this interval that lies in `span`, which is in seconds since the start of the window.
    pub fn share_in(&self, span: &Range<f64>) -> f64 {
        let overlap = (self.at_seconds + self.seconds).min(span.end) - self.at_seconds.max(span.start);
        (overlap / self.seconds.max(1e-9)).clamp(0.0, 1.0)
    }

    /// The counts and latencies of a `share` of this interval.
    pub fn scaled(&self, share: f64) -> Self {
        let part = |count: u64| (count as f64 * share).round() as u64;
        let parts = |all: &Sparse| {
            all.iter().map(|(bucket, n)| (*bucket, part(*n))).filter(|(_, n)| *n > 0).collect()
        };
        Self {
            acked_records: part(self.acked_records),
            acked_bytes: part(self.acked_bytes),
            acked_batch_bytes: part(self.acked_batch_bytes),
            acked_batches: part(self.acked_batches),
            acked_requests: part(self.acked_requests),
            consumed_records: part(self.consumed_records),
            consumed_bytes: part(self.consumed_bytes),
            errors: part(self.errors),
            latency: parts(&self.latency),
            end_to_end: parts(&self.end_to_end),
            ..Self::default()
        }
    }
}

/// The statistics of the part `span` of a time series. As in a whole run, rates count the responses that arrived in it,
/// and latencies the records that were scheduled in it. Latencies have the precision of [`buckets`].
pub fn stats_of<'i>(intervals: impl Iterator<Item = &'i Interval>, span: &Range<f64>) -> Stats {
    let (mut stats, mut inside) = (Stats::default(), Interval::default());
    for interval in intervals {
        inside.add(&interval.scaled(interval.share_in(span)));
        for (histogram, samples) in
            [(&mut stats.latency, &interval.latency), (&mut stats.end_to_end, &interval.end_to_end)]
        {
            for (bucket, records) in samples.iter().filter(|(bucket, _)| *bucket < buckets::BUCKETS) {
                let us = buckets::middle_us(*bucket);
                let scheduled_inside = interval.share_in(&(span.start + us / 1e6..span.end + us / 1e6));
                let records = (*records as f64 * scheduled_inside).round() as u64;
                if records > 0 {
                    histogram.record((us * 1000.0) as u64, records);
                }
            }
        }
    }
    Stats {
        sent_records: inside.acked_records,
        acked_records: inside.acked_records,
        acked_batches: inside.acked_batches,
        acked_bytes: inside.acked_batch_bytes,
        window_acked_records: inside.acked_records,
        window_acked_value_bytes: inside.acked_bytes,
        window_acked_batches: inside.acked_batches,
        window_acked_requests: inside.acked_requests,
        consumed_records: inside.consumed_records,
        consumed_bytes: inside.consumed_bytes,
        window_consumed_records: inside.consumed_records,
        window_consumed_bytes: inside.consumed_bytes,
        ..stats
    }
}

/// Totals of all workers at one moment.
#[derive(Debug, Clone, Default)]
pub struct Totals {
    pub at_ns: u64,
    pub acked_records: u64,
    pub acked_batch_bytes: u64,
    pub acked_value_bytes: u64,
    pub acked_batches: u64,
    pub acked_requests: u64,
    pub consumed_records: u64,
    pub consumed_bytes: u64,
    /// From the mean size of the values, because consumers do not decode every record.
    pub consumed_value_bytes: u64,
    pub errors: u64,
    pub in_flight: u64,
    pub latency: Counts,
    pub end_to_end: Counts,
    pub server_cpu_ns: Option<u64>,
    pub server_resident_bytes: Option<u64>,
}

impl Totals {
    pub fn read(plan: &Plan, servers: &[i32]) -> Self {
        let sum = |f: fn(&Progress) -> u64| plan.progress.iter().map(f).sum::<u64>();
        let consumed_records = sum(|p| p.consumed_records.load(Ordering::Relaxed));
        let settled = sum(|p| p.settled_batches.load(Ordering::Relaxed));
        Self {
            at_ns: plan.clock.now(),
            acked_records: sum(|p| p.acked_records.load(Ordering::Relaxed)),
            acked_batch_bytes: sum(|p| p.acked_bytes.load(Ordering::Relaxed)),
            acked_value_bytes: sum(|p| p.acked_value_bytes.load(Ordering::Relaxed)),
            acked_batches: sum(|p| p.acked_batches.load(Ordering::Relaxed)),
            acked_requests: sum(|p| p.acked_requests.load(Ordering::Relaxed)),
            consumed_records,
            consumed_value_bytes: (consumed_records as f64 * plan.value_bytes()) as u64,
            consumed_bytes: sum(|p| p.consumed_bytes.load(Ordering::Relaxed)),
            errors: sum(|p| p.errors.load(Ordering::Relaxed)),
            in_flight: sum(|p| p.sent_batches.load(Ordering::Relaxed)).saturating_sub(settled),
            latency: Counts::sum(plan.progress.iter().map(|p| &p.latency)),
            end_to_end: Counts::sum(plan.progress.iter().map(|p| &p.end_to_end)),
            server_cpu_ns: host::sum_over(servers, host::process_cpu_ns),
            server_resident_bytes: host::sum_over(servers, host::resident_bytes),
        }
    }
}

/// Samples the time series. Its times are relative to `window_start_ns`.
#[derive(Debug)]
pub struct Sampler {
    window_start_ns: u64,
    interval_ns: u64,
    next_ns: u64,
    servers: Vec<i32>,
    last: Option<Totals>,
    intervals: Vec<Interval>,
}

/// The sampling interval: 0.1 s in short runs and up to 1 s in long ones, which gives a few hundred intervals
/// until that limit is reached.
fn interval(window: Duration) -> Duration {
    match window.as_secs() {
        0..=30 => Duration::from_millis(100),
        31..=120 => Duration::from_millis(250),
        121..=300 => Duration::from_millis(500),
        _ => Duration::from_secs(1),
    }
}

impl Sampler {
    pub fn new(window_start_ns: u64, traffic: &Traffic, servers: Vec<i32>) -> Self {
        Self {
            window_start_ns,
            interval_ns: interval(traffic.duration).as_nanos() as u64,
            next_ns: window_start_ns,
            servers,
            last: None,
            intervals: Vec::new(),
        }
    }

    /// When the next reading is due.
    pub fn next_ns(&self) -> u64 {
        self.next_ns
    }

    /// Takes a reading if one is due.
    pub fn tick(&mut self, plan: &Plan) {
        if plan.clock.now() >= self.next_ns {
            self.take(plan);
        }
    }

    pub fn intervals(&self) -> &[Interval] {
        &self.intervals
    }

    /// The intervals since the window was closed.
    pub fn finish(mut self, plan: &Plan) -> Vec<Interval> {
        self.take(plan);
        self.intervals
    }

    /// Takes the intervals up to now.
    pub fn close_window(&mut self, plan: &Plan) -> Vec<Interval> {
        // A very short last interval, whose rates would be based on a few milliseconds, is left to the drain.
        if self.last.as_ref().is_some_and(|t| plan.clock.now() > t.at_ns + self.interval_ns / 2) {
            self.take(plan);
        }
        std::mem::take(&mut self.intervals)
    }

    fn take(&mut self, plan: &Plan) {
        let now = Totals::read(plan, &self.servers);
        while self.next_ns <= now.at_ns {
            self.next_ns += self.interval_ns;
        }
        if let Some(last) = &self.last {
            self.intervals.push(self.between(last, &now));
        }
        self.last = Some(now);
        if self.intervals.len() == INTERVALS_MAX {
            let pairs = self.intervals.as_chunks().0.iter();
            self.intervals = pairs.map(|[first, second]| first.clone().followed_by(second)).collect();
            self.interval_ns *= 2;
        }
    }

    fn between(&self, last: &Totals, now: &Totals) -> Interval {
        let cpu = now.server_cpu_ns.zip(last.server_cpu_ns).map(|(now, last)| now.saturating_sub(last));
        Interval {
            at_seconds: last.at_ns.saturating_sub(self.window_start_ns) as f64 / 1e9,
            seconds: now.at_ns.saturating_sub(last.at_ns) as f64 / 1e9,
            acked_records: now.acked_records.saturating_sub(last.acked_records),
            acked_bytes: now.acked_value_bytes.saturating_sub(last.acked_value_bytes),
            acked_batch_bytes: now.acked_batch_bytes.saturating_sub(last.acked_batch_bytes),
            acked_batches: now.acked_batches.saturating_sub(last.acked_batches),
            acked_requests: now.acked_requests.saturating_sub(last.acked_requests),
            consumed_records: now.consumed_records.saturating_sub(last.consumed_records),
            consumed_bytes: now.consumed_bytes.saturating_sub(last.consumed_bytes),
            errors: now.errors.saturating_sub(last.errors),
            in_flight: now.in_flight,
            server_cpu_seconds: cpu.map(|ns| ns as f64 / 1e9),
            server_resident_bytes: now.server_resident_bytes,
            latency: now.latency.since(&last.latency).sparse(),
            end_to_end: now.end_to_end.since(&last.end_to_end).sparse(),
        }
    }
}
