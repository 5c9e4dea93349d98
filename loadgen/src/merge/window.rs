//! Adds the measurements that instances made side by side, over the time that all of them measured.
//!
//! Windows that coincide, as with `--start-at`, are added exactly. Any other is cut by its time series.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use crate::measured::{LogGrowth, Measured};
use crate::over_time::{self, Interval};
use crate::pause::Pauses;
use crate::stats::Stats;

/// A window that exceeds the common one by no more than this many seconds is not cut.
const ALIGNMENT_SECONDS: f64 = 0.002;
/// A shorter overlap has too few intervals of the time series.
const OVERLAP_SECONDS_MIN: f64 = 0.5;

/// The time that all instances measured.
pub struct CommonWindow {
    start: SystemTime,
    seconds: f64,
}

impl CommonWindow {
    /// `None` if the windows hardly overlap.
    pub fn of(all: &[&Measured]) -> Option<Self> {
        let start = all.iter().map(|m| m.started).max()?;
        let seconds = all.iter().map(|m| m.window_seconds - offset(m, start)).reduce(f64::min)?;
        let window = Self { start, seconds };
        (seconds > 0.0 && (seconds >= OVERLAP_SECONDS_MIN || all.iter().all(|m| window.is_all_of(m))))
            .then_some(window)
    }

    pub fn is_all_of(&self, m: &Measured) -> bool {
        m.window_seconds - self.seconds <= ALIGNMENT_SECONDS
    }

    /// This window on the time axis of `m`.
    fn span_in(&self, m: &Measured) -> Range<f64> {
        offset(m, self.start)..offset(m, self.start) + self.seconds
    }

    /// The part of `m` that lies in this window. Counts over a whole run stay as they are.
    pub fn cut(&self, m: &Measured) -> Measured {
        let (span, mut part) = (self.span_in(m), m.clone());
        if !self.is_all_of(m) {
            let inside = over_time::stats_of(m.over_time.iter().chain(&m.drain_over_time), &span);
            let Stats { sent_records, acked_records, acked_batches, consumed_records, .. } = m.stats;
            part.stats = Stats { sent_records, acked_records, acked_batches, consumed_records, ..inside };
            part.stats.add_incidents(&m.stats);
            part.stats.window_transactions =
                (m.stats.window_transactions as f64 * self.seconds / m.window_seconds) as u64;
            part.own_cpu_ns = (m.own_cpu_ns as f64 * self.seconds / m.window_seconds) as u64;
            let cpu = m
                .over_time
                .iter()
                .map(|interval| Some(interval.server_cpu_seconds? * interval.share_in(&span)));
            part.server_cpu_ns = cpu.sum::<Option<f64>>().map(|seconds| (seconds * 1e9) as u64);
        }
        part.over_time
            .iter_mut()
            .chain(&mut part.drain_over_time)
            .for_each(|interval| interval.at_seconds -= span.start);
        part.pauses.0.iter_mut().for_each(|pause| pause.at_seconds -= span.start);
        let finished = self.start + Duration::try_from_secs_f64(self.seconds).unwrap_or_default();
        Measured { started: self.start, finished, window_seconds: self.seconds, ..part }
    }
}

fn offset(m: &Measured, later: SystemTime) -> f64 {
    later.duration_since(m.started).unwrap_or_default().as_secs_f64()
}

/// The sum of measurements that have been cut to one window. `is_counted` says whose broker processes are added.
pub fn sum(parts: &[Measured], is_counted: &[bool]) -> Measured {
    let mut sum = Measured { log_growth: None, ..parts[0].clone() };
    for part in &parts[1..] {
        sum.add(part);
        sum.worker_busy.extend(&part.worker_busy);
        sum.worker_starved.extend(&part.worker_starved);
        sum.linger = sum.linger.max(part.linger);
        sum.open_batches += part.open_batches;
    }
    sum.offered_records_per_second =
        parts.iter().filter_map(|part| part.offered_records_per_second).reduce(|a, b| a + b);
    sum.is_open_loop = sum.offered_records_per_second.is_some();
    let (records, bytes) = (sum.stats.window_acked_records, sum.stats.window_acked_value_bytes);
    if records > 0 {
        sum.record_bytes = bytes as f64 / records as f64;
    }
    sum.pauses = Pauses::joined(parts.iter().flat_map(|part| part.pauses.0.clone()).collect());
    let servers =
        || parts.iter().zip(is_counted).filter(|(_, is_counted)| **is_counted).map(|(part, _)| part);
    let total = |figure: fn(&Measured) -> Option<u64>| {
        servers().map(figure).sum::<Option<u64>>().filter(|_| is_counted.contains(&true))
    };
    sum.server_cpu_ns = total(|part| part.server_cpu_ns);
    sum.server_resident_bytes = total(|part| part.server_resident_bytes);
    sum.server_resident_bytes_peak = total(|part| part.server_resident_bytes_peak);
    (sum.over_time, sum.drain_over_time) = series(parts, sum.window_seconds);
    sum
}

/// The records that none of `parts`, which wrote to the same topics, accounts for. To each, the others are foreign.
pub fn foreign_records(parts: &[&Measured]) -> Option<LogGrowth> {
    let sent: u64 = parts.iter().map(|part| part.stats.sent_records).sum();
    let grown = parts
        .iter()
        .filter_map(|part| Some(part.log_growth?.foreign_records + part.stats.sent_records))
        .max()?;
    // An intermediate save does not say how much its run wrote afterwards.
    let is_known = !parts.iter().any(|part| part.is_partial);
    is_known.then(|| LogGrowth { foreign_records: grown.saturating_sub(sent), missing_records: 0 })
}

/// The sum of the time series, in the window and after it, on the intervals of the instance that has the longest ones.
fn series(parts: &[Measured], seconds: f64) -> (Vec<Interval>, Vec<Interval>) {
    let all = || parts.iter().flat_map(|part| part.over_time.iter().chain(&part.drain_over_time));
    let mean_length = |part: &Measured| {
        part.over_time.iter().map(|i| i.seconds).sum::<f64>() / part.over_time.len().max(1) as f64
    };
    let count =
        (seconds / parts.iter().map(mean_length).fold(0.05, f64::max)).round().clamp(1.0, 8192.0) as usize;
    let step = seconds / count as f64;
    let slots = |interval: &Interval| {
        let slot = |at: f64| ((at / step).max(0.0) as usize).min(2 * count);
        slot(interval.at_seconds)..=slot(interval.at_seconds + interval.seconds)
    };
    let used = all().map(|interval| slots(interval).end() + 1).fold(count, usize::max);
    let mut sum = Vec::from_iter((0..used).map(|slot| Interval {
        at_seconds: slot as f64 * step,
        seconds: step,
        ..Interval::default()
    }));
    for interval in all() {
        for slot in &mut sum[slots(interval)] {
            slot.add(&interval.scaled(interval.share_in(&(slot.at_seconds..slot.at_seconds + step))));
        }
    }
    let drain = sum.split_off(count);
    (sum, drain)
}
