//! Consumers that start behind (`--lag`): which partitions still lag, and how long it took to catch up.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::units::figure;

/// The partitions whose consumers have not reached the high watermark yet. Shared by all workers.
#[derive(Debug, Default)]
pub struct Lagging {
    partitions: Vec<AtomicBool>,
    count: AtomicUsize,
}

impl Lagging {
    pub fn all(partitions: usize) -> Self {
        Self {
            partitions: (0..partitions).map(|_| AtomicBool::new(true)).collect(),
            count: AtomicUsize::new(partitions),
        }
    }

    /// Notes that a partition was read to its high watermark. Returns true once, for the last partition that lagged.
    pub fn caught_up(&self, index: u32) -> bool {
        self.partitions.get(index as usize).is_some_and(|lags| lags.swap(false, Ordering::AcqRel))
            && self.count.fetch_sub(1, Ordering::AcqRel) == 1
    }

    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }
}

/// The outcome of one measurement with `--lag`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CatchUp {
    /// The lag at the start, over all partitions.
    pub lag_records: u64,
    /// The time that the consumers took to catch up; `None` if the measurement ended first.
    pub seconds: Option<f64>,
}

impl CatchUp {
    /// The mean of several repeats. It has a time only if each of them has one.
    pub fn mean(all: &[Self]) -> Option<Self> {
        let seconds: Option<f64> = all.iter().map(|one| one.seconds).sum();
        Some(Self {
            lag_records: all.iter().map(|one| one.lag_records).sum::<u64>().checked_div(all.len() as u64)?,
            seconds: seconds.map(|sum| sum / all.len() as f64),
        })
    }

    pub fn describe(&self, record_bytes: f64) -> String {
        let megabytes = figure(self.lag_records as f64 * record_bytes / 1e6);
        let lag = format!("from a lag of {} records ({megabytes} MB)", self.lag_records);
        match self.seconds {
            Some(seconds) => format!("in {} s, {lag}", figure(seconds)),
            None => format!("not within the measurement, {lag}"),
        }
    }

    pub fn json(&self) -> Value {
        json!({ "lag_records": self.lag_records, "seconds": self.seconds })
    }
}
