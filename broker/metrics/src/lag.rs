//! Consumer lag by group and topic, of the groups that this broker coordinates.
//!
//! A partition's high watermark comes from the local log if this broker leads it, and otherwise from [polling
//! its leader](crate::survey).
//! Invariant: a partition whose lag is not known is counted as unknown, never as 0.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::Partition as PartitionState;

use crate::findings::Measurement;
use crate::sample::Partition;
use crate::view::View;

/// The lag of one group on one topic for which it has committed offsets.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Lag<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    /// The total lag of the partitions whose lag is known.
    pub records: u64,
    /// The number of partitions whose lag is unknown.
    pub unknown: usize,
}

/// The lag of all groups that this broker coordinates.
#[derive(Debug, Default)]
pub(crate) struct Lags<'a> {
    /// The lags, sorted by group and topic. If there are too many, only the largest.
    pub lags: Vec<Lag<'a>>,
    /// The number of pairs of group and topic, including those that `lags` omits.
    pub pairs: usize,
    /// The number of committed offsets whose lag is unknown, over all groups and topics.
    pub unknown: usize,
    /// The highest lag that is wholly known, including those that `lags` omits.
    pub highest: Option<u64>,
}

/// Computes the lag for at most `max` pairs of group and topic.
pub(crate) fn of_groups<'a>(view: &'a View<'_>, max: usize) -> Lags<'a> {
    let mut lags: Vec<Lag<'a>> = all(view).into_values().collect();
    let (pairs, unknown) = (lags.len(), lags.iter().map(|lag| lag.unknown).sum());
    let highest = lags.iter().filter(|lag| lag.unknown == 0).map(|lag| lag.records).max();
    lags.sort_by_key(|lag| Reverse((lag.records, lag.unknown)));
    lags.truncate(max);
    lags.sort_by_key(|lag| (lag.group, lag.topic));
    Lags { lags, pairs, unknown, highest }
}

fn all<'a>(view: &'a View<'_>) -> BTreeMap<(&'a str, &'a str), Lag<'a>> {
    let (logs, is_coordinator) = (LocalLogs::of(view), view.has_current_roles());
    let mut lags = BTreeMap::new();
    for response in &view.responses {
        let Some(sample) = response.sample.as_deref().filter(|_| view.is_serving) else { continue };
        let is_current = is_coordinator && !response.is_overdue;
        for position in &sample.groups.groups {
            let group = position.group.as_str();
            // A negative offset means that no offset is committed.
            for (topic, index, offset) in position.offsets.iter().filter(|(_, _, offset)| *offset >= 0) {
                // A deleted topic has no lag, and its offsets are removed soon.
                let Some(topic) = view.image.topic(topic) else { continue };
                let Some(state) = topic.state(*index) else { continue };
                let (id, topic) = (PartitionId { topic: topic.id, index: *index }, topic.name.as_str());
                let lag = lags.entry((group, topic)).or_insert(Lag { group, topic, records: 0, unknown: 0 });
                match logs.lag(id, state, *offset, sample.survey.measurement(group, id)) {
                    Some(records) if is_current => lag.records = lag.records.saturating_add(records),
                    _ => lag.unknown += 1,
                }
            }
        }
    }
    lags
}

/// The replicas on this broker, from the shards that respond.
struct LocalLogs<'a> {
    broker: i32,
    logs: HashMap<PartitionId, &'a Partition>,
}

impl<'a> LocalLogs<'a> {
    fn of(view: &'a View<'_>) -> LocalLogs<'a> {
        let logs = view.current_samples().flat_map(|sample| &sample.partitions);
        LocalLogs { broker: view.image.broker.id, logs: logs.map(|log| (log.id, log)).collect() }
    }

    /// The lag of a group that has now committed `offset`.
    fn lag(
        &self,
        id: PartitionId,
        state: &PartitionState,
        offset: i64,
        measured: Option<Measurement>,
    ) -> Option<u64> {
        let is_in_sync_follower = || {
            state.has_leader() && state.leader != self.broker && state.placement.isr.contains(&self.broker)
        };
        let (end, committed) = match (self.logs.get(&id), measured) {
            (Some(log), _) if log.is_settled_leader => (log.high_watermark, offset),
            // The offset may have been reset since the measurement.
            (_, Some(Measurement::Taken { committed, high_watermark, .. })) => {
                (high_watermark, committed.min(offset))
            }
            // Until the first measurement, use the local in-sync follower. The leader's high watermark waits
            // for the ISR, so the follower's is only one fetch behind.
            (Some(log), None) if is_in_sync_follower() => (log.high_watermark, offset),
            _ => return None,
        };
        Some(u64::try_from(end.saturating_sub(committed.max(0))).unwrap_or(0))
    }
}
