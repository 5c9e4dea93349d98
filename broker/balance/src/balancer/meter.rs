//! Rates from the brokers' counters: each partition's traffic, averaged over minutes, wherever its leader was.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Observation, Report};
use crate::TopicPartition;
use crate::message::Load;

/// The average forgets with a time constant of this share of `balancer.settle.ms`.
const MEMORY_SHARE: f64 = 0.4;

/// An average of amounts per second, in which older ones count less.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Speed {
    amount: f64,
    seconds: f64,
    at: Option<Duration>,
}

impl Speed {
    const MEMORY: Duration = Duration::from_secs(20);

    /// Adds what was gained since the last call.
    pub(super) fn add(&mut self, gained: u64, now: Duration) {
        let Some(elapsed) = self.at.replace(now).map(|at| now.saturating_sub(at)) else { return };
        let kept = (-elapsed.div_duration_f64(Speed::MEMORY)).exp();
        self.amount = self.amount * kept + gained as f64;
        self.seconds = self.seconds * kept + elapsed.as_secs_f64();
    }

    /// None while nothing is gained.
    pub(super) fn seconds_for(&self, left: u64) -> Option<u64> {
        (self.amount >= 1.0 && left > 0).then(|| (left as f64 * self.seconds / self.amount).ceil() as u64)
    }
}

/// In bytes, with older ones counting less.
#[derive(Clone, Copy, Default)]
struct Sums {
    written: f64,
    read: f64,
    written_last: u64,
}

#[derive(Default)]
pub(super) struct Meter {
    /// The last round's reports, each with its broker's epoch.
    reports: BTreeMap<i32, (Option<i64>, Load)>,
    /// Only the partitions that have traffic.
    sums: BTreeMap<TopicPartition, Sums>,
    /// The time that the sums cover, weighted as they are, and that of the last round alone.
    seconds: f64,
    seconds_last: f64,
    first_and_last: Option<(Duration, Duration)>,
}

impl Meter {
    pub(super) fn observe(&mut self, seen: &Observation) {
        let (first, last) = self.first_and_last.unwrap_or((seen.now, seen.now));
        self.first_and_last = Some((first, seen.now));
        self.seconds_last = seen.now.saturating_sub(last).as_secs_f64();
        let kept = (-self.seconds_last / (seen.config.settle.as_secs_f64() * MEMORY_SHARE)).exp();
        self.seconds = self.seconds * kept + self.seconds_last;
        self.sums.retain(|_, sums| {
            *sums = Sums { written: sums.written * kept, read: sums.read * kept, written_last: 0 };
            sums.written + sums.read >= 1.0
        });
        for (id, broker) in &seen.brokers {
            let earlier = self.reports.get(id).filter(|(epoch, _)| *epoch == broker.epoch);
            let Some((load, (_, earlier))) = broker.load().zip(earlier) else { continue };
            for (name, written, read) in load.traffic_since(earlier) {
                let sums = self.sums.entry(name).or_default();
                sums.written += written as f64;
                sums.read += read as f64;
                sums.written_last = sums.written_last.saturating_add(written);
            }
        }
    }

    pub(super) fn keep_reports(&mut self, seen: Observation) {
        let report = |(id, broker): (i32, super::BrokerState)| match broker.report {
            Report::Load(load) => Some((id, (broker.epoch, load))),
            Report::Missing | Report::Unsupported => None,
        };
        self.reports = seen.brokers.into_iter().filter_map(report).collect();
    }

    /// Whether it has observed for `settle`.
    pub(super) fn is_warm(&self, settle: Duration) -> bool {
        self.first_and_last.is_some_and(|(first, last)| last.saturating_sub(first) >= settle)
    }

    /// What clients write and read, in bytes per second.
    pub(super) fn rate(&self, name: &TopicPartition) -> u64 {
        self.sums.get(name).map_or(0, |sums| self.per_second(sums))
    }

    fn per_second(&self, sums: &Sums) -> u64 {
        ((sums.written + sums.read) / self.seconds.max(1.0)) as u64
    }

    /// What producers write, on average or lately, in bytes per second.
    pub(super) fn write_rate(&self, name: &TopicPartition) -> u64 {
        let rate = |sums: &Sums| {
            (sums.written / self.seconds.max(1.0)).max(sums.written_last as f64 / self.seconds_last.max(1.0))
        };
        self.sums.get(name).map_or(0, |sums| rate(sums) as u64)
    }

    pub(super) fn traffic(&self) -> Vec<(TopicPartition, u64)> {
        self.sums.iter().map(|(name, sums)| (name.clone(), self.per_second(sums))).collect()
    }
}
