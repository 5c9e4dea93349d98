//! The statistics of one worker, and their merge over all workers. Histograms are added bucket by bucket,
//! never averaged, so a merged percentile is the percentile of all samples.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;

use crate::buckets;
use crate::consumer::group::GroupStats;
use crate::consumer::share_group::ShareStats;
use crate::pause::Stop;

/// The largest recordable latency, one hour in microseconds. Longer ones are clamped to it.
const LATENCY_US_MAX: u64 = 3_600_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;

/// Latencies in microseconds.
#[derive(Debug, Clone)]
pub struct Latency(Histogram<u64>);

impl Default for Latency {
    fn default() -> Self {
        // The bounds are constants that `hdrhistogram` documents as valid.
        #[allow(clippy::expect_used)]
        let histogram =
            Histogram::new_with_bounds(1, LATENCY_US_MAX, SIGNIFICANT_DIGITS).expect("bounds are valid");
        Self(histogram)
    }
}

/// The median: the mean of the two middle values if the count is even, and 0 if there are no values.
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => 0.0,
        n if n % 2 == 1 => sorted[n / 2],
        n => (sorted[n / 2 - 1] + sorted[n / 2]) / 2.0,
    }
}

/// The minimum and the maximum; `None` if there are no values.
pub fn range(values: &[f64]) -> Option<(f64, f64)> {
    values.iter().map(|v| (*v, *v)).reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)))
}

impl Latency {
    /// A copy of a stored histogram, whatever its bounds are.
    pub fn of(stored: &Histogram<u64>) -> Self {
        let mut copy = Self::default();
        stored
            .iter_recorded()
            .for_each(|v| copy.0.saturating_record_n(v.value_iterated_to(), v.count_at_value()));
        copy
    }

    /// The latencies of one interval of a time series.
    pub fn of_buckets(samples: &[(usize, u64)]) -> Self {
        let mut latency = Self::default();
        for (bucket, records) in samples.iter().filter(|(bucket, _)| *bucket < buckets::BUCKETS) {
            latency.record((buckets::middle_us(*bucket) * 1000.0) as u64, *records);
        }
        latency
    }

    pub fn record(&mut self, ns: u64, count: u64) {
        self.0.saturating_record_n(ns / 1000, count);
    }

    pub fn merge(&mut self, other: &Latency) {
        // Both histograms have the same bounds, so no sample can be out of range.
        self.0 += &other.0;
    }

    pub fn histogram(&self) -> &Histogram<u64> {
        &self.0
    }

    pub fn percentile(&self, p: f64) -> u64 {
        self.0.value_at_percentile(p)
    }
}

/// Counters and histograms of one worker, or of all after [`Stats::merge`].
///
/// "In the window" means that the record's intended time (closed loop: its send) lies in the measurement.
#[derive(Debug, Clone, Default)]
pub struct Stats {
    /// Intended send time to acknowledgement, per record, in the window.
    pub latency: Latency,
    /// Actual send to acknowledgement, per record, in the window.
    pub service: Latency,
    /// Intended send time to arrival at a consumer, per record, in the window.
    pub end_to_end: Latency,
    /// How late a send began after it could have (due, and a slot free), per request, in the window.
    pub slip: Latency,
    /// The latency of EndTxn requests, per transaction, in the window.
    pub commit: Latency,
    /// From the first batch of a transaction to its last, per transaction that ends after the warm-up.
    pub transaction_fill: Latency,
    /// The latency of OffsetCommit requests, over the whole run.
    pub offset_commit: Latency,
    pub sent_records: u64,
    pub acked_records: u64,
    pub acked_batches: u64,
    /// Bytes of the batches acknowledged in the window, as they went over the wire.
    pub acked_bytes: u64,
    pub window_acked_records: u64,
    /// Those of `window_acked_records` that were acknowledged in the second half of the window.
    pub late_acked_records: u64,
    /// The shortest service time, including the warm-up, in which no queue has formed yet.
    pub service_ns_min: Option<u64>,
    pub window_acked_value_bytes: u64,
    pub window_acked_batches: u64,
    pub window_acked_requests: u64,
    pub window_transactions: u64,
    /// One for each partition of each transaction. Each takes an offset.
    pub transaction_markers: u64,
    /// Records in the window that were never acknowledged. The histograms include their age at the end of the run.
    pub censored_records: u64,
    /// Records of the window that were due and never sent.
    pub unsent_records: u64,
    /// Records of the window that no consumer received, over all groups. `end_to_end` includes their age at the end of the run.
    pub undelivered_records: u64,
    /// Consumers that had not read what was produced when the drain ended.
    pub unread_consumers: u64,
    /// Sent, and then the connection was lost or the leader changed: outcome unknown (without idempotence).
    pub unknown_records: u64,
    pub resent_batches: u64,
    pub reconnects: u64,
    pub stops: Vec<Stop>,
    pub consumed_records: u64,
    pub consumed_bytes: u64,
    pub window_consumed_records: u64,
    pub window_consumed_bytes: u64,
    /// Rejected records, by Kafka error code.
    pub produce_errors: BTreeMap<i16, u64>,
    pub fetch_errors: BTreeMap<i16, u64>,
    /// Set in a run with a share group. Its consumers count a record as consumed when the broker confirms its
    /// acceptance.
    pub share: Option<ShareStats>,
    /// Set in a run with `--commit`.
    pub group: Option<GroupStats>,
}

impl Stats {
    pub fn merge(&mut self, o: &Stats) {
        self.latency.merge(&o.latency);
        self.service.merge(&o.service);
        self.end_to_end.merge(&o.end_to_end);
        self.slip.merge(&o.slip);
        self.commit.merge(&o.commit);
        self.transaction_fill.merge(&o.transaction_fill);
        self.sent_records += o.sent_records;
        self.acked_records += o.acked_records;
        self.acked_batches += o.acked_batches;
        self.acked_bytes += o.acked_bytes;
        self.window_acked_records += o.window_acked_records;
        self.late_acked_records += o.late_acked_records;
        self.service_ns_min = self.service_ns_min.into_iter().chain(o.service_ns_min).min();
        self.window_acked_value_bytes += o.window_acked_value_bytes;
        self.window_acked_batches += o.window_acked_batches;
        self.window_acked_requests += o.window_acked_requests;
        self.window_transactions += o.window_transactions;
        self.transaction_markers += o.transaction_markers;
        self.consumed_records += o.consumed_records;
        self.consumed_bytes += o.consumed_bytes;
        self.window_consumed_records += o.window_consumed_records;
        self.window_consumed_bytes += o.window_consumed_bytes;
        self.add_incidents(o);
    }

    /// Adds what a time series does not have: failures, retries, and the work of groups.
    pub fn add_incidents(&mut self, o: &Stats) {
        self.offset_commit.merge(&o.offset_commit);
        if let Some(group) = &o.group {
            self.group.get_or_insert_default().merge(group);
        }
        self.censored_records += o.censored_records;
        self.unsent_records += o.unsent_records;
        self.undelivered_records += o.undelivered_records;
        self.unread_consumers += o.unread_consumers;
        self.unknown_records += o.unknown_records;
        self.resent_batches += o.resent_batches;
        self.reconnects += o.reconnects;
        self.stops.extend_from_slice(&o.stops);
        add_all(&mut self.produce_errors, &o.produce_errors);
        add_all(&mut self.fetch_errors, &o.fetch_errors);
        if let Some(share) = &o.share {
            self.share.get_or_insert_default().merge(share);
        }
    }
}

pub(crate) fn add_all(into: &mut BTreeMap<i16, u64>, from: &BTreeMap<i16, u64>) {
    for (code, n) in from {
        *into.entry(*code).or_default() += n;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payload::SplitMix;

    #[test]
    fn merged_percentiles_are_those_of_the_pooled_samples() {
        let mut random = SplitMix(42);
        let (mut merged, mut pooled, mut raw) = (Stats::default(), Latency::default(), Vec::new());
        for worker in 0..4u64 {
            let mut one = Stats::default();
            for _ in 0..20_000 {
                let us = 50 + random.below(100) * (worker * worker * 40 + 1);
                one.latency.record(us * 1000, 1);
                pooled.record(us * 1000, 1);
                raw.push(us);
            }
            merged.merge(&one);
        }
        raw.sort_unstable();
        for p in [50.0, 90.0, 99.0, 99.9, 99.99, 100.0] {
            assert_eq!(merged.latency.percentile(p), pooled.percentile(p));
            let exact = raw[((raw.len() as f64 * p / 100.0).ceil() as usize - 1).min(raw.len() - 1)] as f64;
            let error = (merged.latency.percentile(p) as f64 - exact).abs() / exact;
            assert!(error < 0.002, "p{p}: {} for {exact}", merged.latency.percentile(p));
        }
    }
}
