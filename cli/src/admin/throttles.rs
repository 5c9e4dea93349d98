//! Replication throttles, set and cleared as Kafka's reassignment tool does it.
//!
//! A throttle has two parts: each topic lists its throttled replicas, and each broker has a rate. Setting a topic's
//! lists replaces them, so [`Moves`] always includes the reassignments that are already in progress.
//!
//! `thalweg rebalance` marks its entries and rates. Its entries stay marked here, and a rate that is set here loses its marker.

use std::collections::{BTreeMap, BTreeSet};

use super::TopicPartition;
use super::configs::{self, Change, Resource};
use super::reassignments::{Assignment, Reassignment};
use crate::client::{Client, ClientError};

pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
pub const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Each rate's key, and the key that marks the rate as that of `thalweg rebalance`.
pub const RATES: [(&str, &str); 2] =
    [(LEADER_RATE, "thalweg.rebalance.leader.rate"), (FOLLOWER_RATE, "thalweg.rebalance.follower.rate")];

/// Whether an entry of a list has the leading zero of `thalweg rebalance`, as `07:3` has.
pub fn is_marked(entry: &str) -> bool {
    entry.starts_with('0') && !entry.starts_with("0:")
}

/// The brokers that each partition is copied from and to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Moves(BTreeMap<TopicPartition, Move>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Move {
    /// All original replicas, since any of them can become the leader.
    sources: Vec<i32>,
    destinations: Vec<i32>,
    /// Whether the move is newly proposed. It then replaces any move in progress, regardless of which tool
    /// started that.
    is_proposed: bool,
}

impl Moves {
    /// The moves once `proposed` has been added to those `in_progress`. A proposed partition that is neither in
    /// progress nor in `current` does not exist, and is left out.
    pub fn new(
        in_progress: &BTreeMap<TopicPartition, Reassignment>,
        proposed: &Assignment,
        current: &Assignment,
    ) -> Moves {
        let mut moves = BTreeMap::new();
        for (topic_partition, reassignment) in in_progress {
            let running = Move {
                sources: reassignment.original(),
                destinations: reassignment.adding.clone(),
                is_proposed: false,
            };
            moves.insert(topic_partition.clone(), running);
        }
        for (topic_partition, replicas) in proposed {
            let original = in_progress.get(topic_partition).map(Reassignment::original);
            let Some(sources) = original.or_else(|| current.get(topic_partition).cloned()) else { continue };
            let destinations = replicas.iter().copied().filter(|id| !sources.contains(id)).collect();
            moves.insert(topic_partition.clone(), Move { sources, destinations, is_proposed: true });
        }
        Moves(moves)
    }

    /// Every source and destination.
    pub fn brokers(&self) -> BTreeSet<i32> {
        self.0.values().flat_map(|one| one.sources.iter().chain(&one.destinations)).copied().collect()
    }

    /// The leader and the follower list that replace a topic's `current` ones. Entries are `partition:broker`, sorted as text.
    fn throttled_replicas(&self, topic: &str, current: [&str; 2]) -> [String; 2] {
        let [mut leaders, mut followers] = current.map(|list| self.marked_entries(topic, list));
        let marked: BTreeSet<i32> =
            leaders.iter().chain(&followers).filter_map(|entry| partition_of(entry)).collect();
        for (topic_partition, one) in
            self.0.iter().filter(|(topic_partition, _)| topic_partition.topic == topic)
        {
            let mark = if marked.contains(&topic_partition.partition) { "0" } else { "" };
            let entry = |broker: &i32| format!("{mark}{}:{broker}", topic_partition.partition);
            leaders.extend(one.sources.iter().map(entry));
            followers.extend(one.destinations.iter().map(entry));
        }
        [leaders, followers].map(|entries| Vec::from_iter(entries).join(","))
    }

    /// The marked entries of `list`, except those of the proposed partitions.
    fn marked_entries(&self, topic: &str, list: &str) -> BTreeSet<String> {
        let is_proposed =
            |partition| self.0.get(&TopicPartition::new(topic, partition)).is_some_and(|one| one.is_proposed);
        let marked = list.split(',').map(str::trim).filter(|entry| is_marked(entry));
        marked.filter(|entry| !partition_of(entry).is_some_and(is_proposed)).map(str::to_owned).collect()
    }
}

fn partition_of(entry: &str) -> Option<i32> {
    entry.split_once(':')?.0.parse().ok()
}

/// Lists the moving replicas as throttled in their topics. That has no effect without [`set_rates`].
///
/// # Errors
/// The first error that a broker returns.
pub fn set_replicas(client: &mut Client, moves: &Moves) -> Result<(), ClientError> {
    for topic in moves.0.keys().map(|topic_partition| topic_partition.topic.as_str()).collect::<BTreeSet<_>>()
    {
        let resource = Resource::Topic(topic.to_owned());
        let entries = configs::describe(client, &resource, false)?;
        let current = [LEADER_REPLICAS, FOLLOWER_REPLICAS].map(|key| {
            entries
                .iter()
                .find(|entry| entry.name == key)
                .and_then(|entry| entry.value.as_deref())
                .unwrap_or_default()
        });
        let [leaders, followers] = moves.throttled_replicas(topic, current);
        let changes = [
            Change::Set(LEADER_REPLICAS.to_owned(), leaders),
            Change::Set(FOLLOWER_REPLICAS.to_owned(), followers),
        ];
        configs::alter(client, &resource, &changes)?;
    }
    Ok(())
}

/// Sets the leader and the follower rate. Each broker stores its own, so all of them must be running.
///
/// # Errors
/// The first error that a broker returns.
pub fn set_rates(
    client: &mut Client,
    brokers: &BTreeSet<i32>,
    bytes_per_second: i64,
) -> Result<(), ClientError> {
    let changes = unmarking(RATES.map(|(key, _)| Change::Set(key.to_owned(), bytes_per_second.to_string())));
    alter_each(client, broker_resources(brokers), &changes)
}

/// Adds the deletion of the rate markers to `changes`. A marker that outlived its rate would let `thalweg
/// rebalance` overwrite and remove the next rate.
fn unmarking(changes: impl IntoIterator<Item = Change>) -> Vec<Change> {
    changes.into_iter().chain(RATES.map(|(_, marker)| Change::Delete(marker.to_owned()))).collect()
}

/// Sets the rate of moves between the log directories of each broker.
///
/// # Errors
/// The first error that a broker returns.
pub fn set_log_dir_rate(
    client: &mut Client,
    brokers: &BTreeSet<i32>,
    bytes_per_second: i64,
) -> Result<(), ClientError> {
    let change = Change::Set(LOG_DIR_RATE.to_owned(), bytes_per_second.to_string());
    alter_each(client, broker_resources(brokers), &[change])
}

/// Removes all three rates from running brokers.
///
/// # Errors
/// The first error that a broker returns.
pub fn clear_rates(client: &mut Client, brokers: &BTreeSet<i32>) -> Result<(), ClientError> {
    let changes = [LEADER_RATE, FOLLOWER_RATE, LOG_DIR_RATE].map(|key| Change::Delete(key.to_owned()));
    alter_each(client, broker_resources(brokers), &unmarking(changes))
}

/// Removes both lists of throttled replicas from topics.
///
/// # Errors
/// The first error that a broker returns.
pub fn clear_replicas(client: &mut Client, topics: &BTreeSet<String>) -> Result<(), ClientError> {
    let changes = [LEADER_REPLICAS, FOLLOWER_REPLICAS].map(|key| Change::Delete(key.to_owned()));
    alter_each(client, topics.iter().cloned().map(Resource::Topic).collect(), &changes)
}

fn broker_resources(brokers: &BTreeSet<i32>) -> Vec<Resource> {
    brokers.iter().map(|id| Resource::Broker(Some(*id))).collect()
}

/// Continues after a failure, so that a deleted topic or a stopped broker does not leave the others throttled.
fn alter_each(client: &mut Client, resources: Vec<Resource>, changes: &[Change]) -> Result<(), ClientError> {
    let mut outcome = Ok(());
    for resource in &resources {
        outcome = outcome.and(configs::alter(client, resource, changes));
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assignment(partitions: &[(&str, i32, &[i32])]) -> Assignment {
        partitions
            .iter()
            .map(|(topic, index, ids)| (TopicPartition::new(topic, *index), ids.to_vec()))
            .collect()
    }

    fn lists(moves: &Moves, topic: &str) -> [String; 2] {
        moves.throttled_replicas(topic, ["", ""])
    }

    fn moving_from_1_to_3() -> BTreeMap<TopicPartition, Reassignment> {
        let running = Reassignment { replicas: vec![2, 3, 1], adding: vec![3], removing: vec![1] };
        BTreeMap::from([(TopicPartition::new("t", 0), running)])
    }

    #[test]
    fn all_original_replicas_are_throttled_as_leaders_and_only_new_ones_as_followers() {
        let current = assignment(&[("t", 2, &[1, 2]), ("t", 10, &[1]), ("u", 0, &[1, 2])]);
        let proposed = assignment(&[("t", 2, &[2, 3]), ("t", 10, &[4]), ("u", 0, &[2, 1])]);
        let moves = Moves::new(&BTreeMap::new(), &proposed, &current);
        assert_eq!(lists(&moves, "t"), ["10:1,2:1,2:2", "10:4,2:3"]);
        assert_eq!(lists(&moves, "u"), ["0:1,0:2", ""]);
        assert_eq!(moves.brokers(), BTreeSet::from([1, 2, 3, 4]));
    }

    #[test]
    fn an_additional_move_keeps_the_throttle_of_one_in_progress() {
        let (current, proposed) = (assignment(&[("t", 1, &[4])]), assignment(&[("t", 1, &[5])]));
        let moves = Moves::new(&moving_from_1_to_3(), &proposed, &current);
        assert_eq!(lists(&moves, "t"), ["0:1,0:2,1:4", "0:3,1:5"]);
    }

    #[test]
    fn a_replica_that_is_still_being_added_is_not_a_source() {
        let (current, proposed) = (assignment(&[("t", 0, &[2, 3, 1])]), assignment(&[("t", 0, &[3, 4])]));
        let moves = Moves::new(&moving_from_1_to_3(), &proposed, &current);
        assert_eq!(lists(&moves, "t"), ["0:1,0:2", "0:3,0:4"]);
    }

    #[test]
    fn the_entries_of_a_rebalance_stay_marked_unless_the_plan_takes_over_their_partition() {
        let (current, proposed) = (assignment(&[("t", 1, &[4])]), assignment(&[("t", 1, &[5])]));
        let moves = Moves::new(&moving_from_1_to_3(), &proposed, &current);
        let replaced = moves.throttled_replicas("t", ["*", "00:3, 01:6,07:3,9:9"]);
        assert_eq!(replaced, ["00:1,00:2,1:4", "00:3,07:3,1:5"]);
    }
}
