//! Each broker's throttle for the balancer's copies. It is halved when that broker's producers or ISRs suffer, and rises slowly.
//!
//! What producers write to a moving partition comes on top, so that every copy gains on its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use super::survey::Survey;
use crate::PartitionState;
use crate::bounds::{PACE_INTERVAL, PACE_STEPS};
use crate::message::Pace;
use crate::planner::{Move, Reason};

/// Producers suffer if this share of their requests is slower than the usual 99th percentile, and at least so many are.
const SLOW_SHARE: f64 = 0.02;
const SLOW_REQUESTS_MIN: f64 = 3.0;

/// A pace that rose again at once would make producers suffer every few seconds, which decides their p99.
const HELD_INTERVALS: u8 = 8;

/// How much of the usual latencies a newer measurement leaves.
const USUAL_KEPT: f64 = 0.9;

struct BrokerPace {
    steps: u64,
    /// How many more intervals the pace stays, after it was halved.
    held: u8,
    judged_at: Duration,
    /// The counters and the number of replicas out of sync at that time.
    latency: Vec<u64>,
    out_of_sync: usize,
    /// The requests by their latency, at times without copies.
    usual: Vec<f64>,
    /// Whether any copy has run since.
    is_disturbed: bool,
}

#[derive(Default)]
pub(super) struct Pacer(BTreeMap<i32, BrokerPace>);

impl Pacer {
    pub(super) fn paces(&mut self, survey: &Survey<'_>, starting: &[Move]) -> BTreeMap<i32, Pace> {
        let seen = survey.seen;
        let running =
            seen.partitions.iter().filter_map(|one| Some((one, one.reason?, Vec::from_iter(one.adding()))));
        let starting = starting.iter().filter_map(|one| {
            Some((
                &seen.partitions[seen.index_of(&one.topic_partition)?],
                one.reason,
                Vec::from_iter(one.added()),
            ))
        });
        let copies: Vec<(&PartitionState, Reason, Vec<i32>)> =
            running.chain(starting).filter(|(_, _, added)| !added.is_empty()).collect();
        self.judge(survey, !copies.is_empty());

        // By broker: the rate of its fastest kind of move, and what producers write.
        let (mut paces, mut rates) = (BTreeMap::<i32, Pace>::new(), BTreeMap::<i32, (u64, u64)>::new());
        for (partition, reason, added) in &copies {
            let full = survey
                .order()
                .filter(|_| reason.is_ordered())
                .map_or(seen.config.bytes_per_second, |order| order.throttle);
            // Any replica may become the leader.
            for id in partition.replicas.iter().chain(added) {
                let pace = paces.entry(*id).or_default();
                pace.copies.extend(added.iter().map(|added| (partition.name.clone(), *added)));
                let steps = self.0.get(id).map_or(PACE_STEPS / 2, |pace| pace.steps);
                // A lost replica is worth slower producers.
                let steps = if *reason == Reason::Restore { steps.max(PACE_STEPS / 4) } else { steps };
                let (rate, written) = rates.entry(*id).or_default();
                *rate = (*rate).max(full / PACE_STEPS * steps);
                if partition.leader == Some(*id) || added.contains(id) {
                    *written += survey.meter.write_rate(&partition.name)
                        * if added.contains(id) { 1 } else { added.len() as u64 };
                }
                pace.bytes_per_second = rate.saturating_add(*written);
            }
        }
        paces
    }

    fn judge(&mut self, survey: &Survey<'_>, is_copying: bool) {
        let now = survey.seen.now;
        let mut out_of_sync = BTreeMap::<i32, usize>::new();
        for partition in &survey.seen.partitions {
            partition
                .replicas
                .iter()
                .filter(|id| !partition.isr.contains(id))
                .for_each(|id| *out_of_sync.entry(*id).or_default() += 1);
        }
        self.0.retain(|id, _| survey.load(*id).is_some());
        for (id, load) in survey.standings.keys().filter_map(|id| Some((*id, survey.load(*id)?))) {
            let (latency, out_of_sync) = (&load.produce_latency, out_of_sync.get(&id).copied().unwrap_or(0));
            let pace = self.0.entry(id).or_insert_with(|| BrokerPace {
                steps: PACE_STEPS / 2,
                held: 0,
                judged_at: now,
                latency: latency.clone(),
                out_of_sync,
                usual: vec![0.0; latency.len()],
                is_disturbed: false,
            });
            if now.saturating_sub(pace.judged_at) >= PACE_INTERVAL {
                pace.adjust(latency, out_of_sync);
                pace.judged_at = now;
            }
            pace.is_disturbed |= is_copying;
        }
    }
}

impl BrokerPace {
    fn adjust(&mut self, latency: &[u64], out_of_sync: usize) {
        let recent = Vec::from_iter(
            latency.iter().zip(&self.latency).map(|(now, before)| now.saturating_sub(*before) as f64),
        );
        if !self.is_disturbed {
            self.usual
                .iter_mut()
                .zip(&recent)
                .for_each(|(usual, recent)| *usual = *usual * USUAL_KEPT + recent);
            self.steps = PACE_STEPS / 2;
        } else if out_of_sync > self.out_of_sync || self.is_slower(&recent) {
            (self.steps, self.held) = ((self.steps / 2).max(1), HELD_INTERVALS);
        } else if self.held > 0 {
            self.held -= 1;
        } else {
            self.steps = (self.steps + 1).min(PACE_STEPS);
        }
        (self.latency, self.out_of_sync, self.is_disturbed) = (latency.to_vec(), out_of_sync, false);
    }

    fn is_slower(&self, recent: &[f64]) -> bool {
        let from = |buckets: &[f64], first: usize| buckets.iter().skip(first).sum::<f64>();
        let usual = from(&self.usual, 0);
        let first_slow = (0..self.usual.len()).find(|first| from(&self.usual, *first) <= usual / 100.0);
        let slow = first_slow.filter(|_| usual >= 1.0).map_or(0.0, |first| from(recent, first));
        slow >= SLOW_REQUESTS_MIN.max(from(recent, 0) * SLOW_SHARE)
    }
}
