//! Derives a topic's replicas, ISRs and leader epochs from the logs of all brokers. Pure.

use serde::{Deserialize, Serialize};

use crate::bounds::RESTORE_EPOCH_MARGIN;
use crate::node::{StateNode, TopicNode};

/// A log that a broker has reported.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LogReport {
    pub broker: i32,
    pub topic: String,
    pub id: String,
    pub index: i32,
    /// The last leader epoch, or -1.
    pub epoch: i32,
    /// The first offset of that epoch.
    pub epoch_start: i64,
    pub end: i64,
    /// The leader epoch of the last record that is known to be committed, or -1, and the offset after it.
    pub committed: (i32, i64),
    pub is_tiered: bool,
}

impl LogReport {
    /// Whether the log ends, or continues in a later epoch, before another's `committed`.
    fn lacks(&self, (epoch, end): (i32, i64)) -> bool {
        let shared_end = if self.epoch == epoch { self.end } else { self.epoch_start };
        epoch >= 0 && (self.epoch < epoch || shared_end < end)
    }
}

/// The topic's node, with every broker that has a log as a replica, and without reassignments, whose completion would delete
/// logs. If no log has the id in `stored`, the topic was created again. A partition that `stored` lacks begins with the replicas that a
/// broker has `seen`. `logs` keeps only those of the resulting topic.
pub(super) fn assignment(
    stored: Option<&TopicNode>,
    seen: &[Vec<i32>],
    logs: &mut Vec<LogReport>,
) -> TopicNode {
    let stored = stored.filter(|topic| logs.iter().any(|log| Some(&log.id) == topic.topic_id.as_ref()));
    let topic_id =
        stored.map_or_else(|| logs.first().map(|log| log.id.clone()), |topic| topic.topic_id.clone());
    logs.retain(|log| Some(&log.id) == topic_id.as_ref());
    let mut partitions = stored.map(|topic| topic.partitions.clone()).unwrap_or_default();
    let last_index = logs.iter().map(|log| log.index).max().unwrap_or(-1);
    for (index, replicas) in (0..=last_index).zip(seen).filter(|(_, replicas)| !replicas.is_empty()) {
        partitions.entry(index.to_string()).or_insert_with(|| replicas.clone());
    }
    for log in logs.iter() {
        let replicas = partitions.entry(log.index.to_string()).or_default();
        if !replicas.contains(&log.broker) {
            replicas.push(log.broker);
        }
    }
    // Partitions are numbered without gaps, also if all replicas of one are lost.
    if let Some(last) = logs.iter().max_by_key(|log| log.index) {
        for index in 0..last.index {
            partitions.entry(index.to_string()).or_insert_with(|| vec![last.broker]);
        }
    }
    TopicNode { version: 3, topic_id, partitions, ..TopicNode::default() }
}

/// The state of a partition that has these logs: only the most complete ones are in sync, in an epoch that was never used.
pub(super) fn state(stored: Option<&StateNode>, logs: &[LogReport]) -> StateNode {
    // A log that retention has emptied has no epoch, and its end offset is committed.
    let emptied = logs.iter().filter(|log| log.epoch < 0).map(|log| log.end).max();
    // The latest epoch alone does not decide: a later leader may have committed older records, and appended none.
    let committed = logs.iter().map(|log| log.committed).max().unwrap_or_default();
    let completeness =
        |log: &LogReport| (Some(log.end) >= emptied, !log.lacks(committed), log.epoch, log.end);
    let best = logs.iter().map(completeness).max();
    let epochs = logs.iter().map(|log| log.epoch).chain(stored.map(|state| state.leader_epoch));
    StateNode {
        version: 1,
        leader: -1,
        leader_epoch: epochs.max().unwrap_or(0).saturating_add(RESTORE_EPOCH_MARGIN),
        controller_epoch: stored.map_or(0, |state| state.controller_epoch),
        isr: logs.iter().filter(|log| Some(completeness(log)) == best).map(|log| log.broker).collect(),
        leader_recovery_state: 0,
        thalweg_broker_epoch: None,
        thalweg_new_replicas: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_most_complete_logs_are_in_sync() {
        let of = |ends: [(i32, i64); 3]| {
            let logs = (1..).zip(ends).map(|(broker, (epoch, end))| LogReport {
                broker,
                epoch,
                end,
                ..LogReport::default()
            });
            state(None, &logs.collect::<Vec<_>>())
        };
        assert_eq!(of([(4, 90), (5, 80), (5, 80)]).isr, [2, 3]);
        assert_eq!(of([(4, 10), (-1, 80), (-1, 0)]).isr, [2]);
        assert!(of([(4, 10), (70_000, 80), (-1, 0)]).leader_epoch > 70_000);
    }

    #[test]
    fn committed_records_outrank_an_uncommitted_later_epoch() {
        let isr = |epoch_start, end, committed| {
            let older =
                LogReport { broker: 1, epoch: 4, end: 90, committed: (4, 90), ..LogReport::default() };
            let later =
                LogReport { broker: 2, epoch: 5, epoch_start, end, committed, ..LogReport::default() };
            state(None, &[older, later]).isr
        };
        assert_eq!(isr(80, 85, (4, 80)), [1]);
        assert_eq!(isr(80, 95, (4, 80)), [1]);
        assert_eq!(isr(90, 95, (4, 80)), [2]);
        assert_eq!(isr(80, 85, (5, 85)), [2], "an unclean election is not undone");
    }

    /// Such a topic came back with two replicas, and refused `acks=all` during the next rolling restart.
    #[test]
    fn a_topic_that_was_created_while_a_broker_was_down_keeps_its_replica_there() {
        let log = |broker| LogReport { broker, ..LogReport::default() };
        let topic = assignment(None, &[vec![2, 3, 1]], &mut vec![log(1), log(2)]);
        assert_eq!(topic.partitions["0"], [2, 3, 1]);
    }

    #[test]
    fn every_log_stays_a_replica_and_a_recreated_topic_replaces_its_predecessor() {
        let mut stored = TopicNode::new(uuid::Uuid::from_u128(7), &[vec![2, 1]]);
        stored.removing_replicas.insert("0".to_owned(), vec![1]);
        let replicas = |id: &str| {
            let log = |broker, index| LogReport { broker, index, id: id.to_owned(), ..LogReport::default() };
            let topic = assignment(Some(&stored), &[], &mut vec![log(1, 0), log(4, 0), log(3, 2)]);
            assert!(topic.removing_replicas.is_empty() && topic.topic_id.as_deref() == Some(id));
            topic.partitions.into_values().collect::<Vec<_>>()
        };
        assert_eq!(replicas(stored.topic_id.as_ref().unwrap()), [vec![2, 1, 4], vec![3], vec![3]]);
        assert_eq!(replicas("new"), [vec![1, 4], vec![3], vec![3]]);
    }
}
