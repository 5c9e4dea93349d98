//! The replication throttle of a run. It is marked, so that any later run can distinguish it from an
//! operator's throttle and remove only this tool's ("our") settings.
//!
//! - In a topic's lists of throttled replicas, our entries have a leading zero: `07:3` is partition 7 on broker 3.
//! - Each rate that we set on a broker comes with a marker key, in the same request. The rate's value cannot
//!   be the marker,
//!   nor can an operator's rate be saved and restored, because Kafka 3.2 hides it. So an operator's rate
//!   stays in effect.
//!
//! [`crate::admin::throttles`] keeps our entries when it adds its own, and takes over a rate by removing its marker.
//! It clears these settings whoever owns them, as Kafka's tool does.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use thalweg_balance::planner::Move;

use super::report::list;
use super::snapshot::Snapshot;
use super::view::{self, View};
use crate::admin::TopicPartition;
use crate::admin::configs::{self, Change, Entry, Resource, Source};
use crate::admin::throttles::{FOLLOWER_REPLICAS, LEADER_REPLICAS, RATES, is_marked};
use crate::client::{Client, ClientError};
use crate::failure::Failure;

const TOPICS_PER_REQUEST: usize = 200;

pub struct Throttle {
    /// The throttle rate, in bytes per second.
    rate: u64,
    /// The topics whose lists may have our entries.
    topics: BTreeSet<String>,
    /// The brokers that may have our rates.
    brokers: BTreeSet<i32>,
    /// The brokers whose rates this run has set.
    updated: BTreeSet<i32>,
    inherited_moves: Vec<TopicPartition>,
    presumed_moves: Vec<TopicPartition>,
}

impl Throttle {
    /// Finds the throttle settings that earlier runs have left.
    pub fn find(client: &mut Client, snapshot: &Snapshot, rate: u64) -> Result<Throttle, ClientError> {
        let view = &snapshot.view;
        let mut brokers = BTreeSet::new();
        for broker in view.brokers.keys() {
            let settings = view::retry(client, |client| broker_settings(client, *broker))?;
            brokers.extend(RATES.iter().any(|(_, marker)| settings.contains(*marker)).then_some(broker));
        }
        let lists = read_lists(client, view.partitions.keys())?;
        let topics =
            lists.iter().filter(|(_, lists)| lists.has_own()).map(|(topic, _)| topic.clone()).collect();
        let running = |test: &dyn Fn(&Lists, &TopicPartition) -> bool| -> Vec<TopicPartition> {
            let topic_partitions = view.reassignments.keys();
            topic_partitions
                .filter(|topic_partition| {
                    lists.get(&topic_partition.topic).is_some_and(|one| test(one, topic_partition))
                })
                .cloned()
                .collect()
        };
        let inherited_moves = running(&Lists::owns);
        let presumed_moves = running(&|lists, _| lists.is_unmarkable() && !brokers.is_empty());
        Ok(Throttle { rate, topics, brokers, updated: BTreeSet::new(), inherited_moves, presumed_moves })
    }

    pub fn is_set(&self) -> bool {
        !self.topics.is_empty() || !self.brokers.is_empty()
    }

    /// The reassignments of earlier runs that were in progress when this one started.
    pub fn inherited_moves(&self) -> &[TopicPartition] {
        &self.inherited_moves
    }

    /// The reassignments in progress that cannot carry a marker, if an earlier run has left its rates. They
    /// may belong to that run or to another tool.
    pub fn presumed_moves(&self) -> &[TopicPartition] {
        &self.presumed_moves
    }

    /// Sets the rates of each running broker once, and returns those that keep an operator's rate. Before each batch it also
    /// restores missing rates: `kafka-reassign-partitions.sh --verify` removes them whenever no move is in progress.
    pub fn set_rates(
        &mut self,
        client: &mut Client,
        view: &View,
        starts_batch: bool,
    ) -> Result<Vec<i32>, ClientError> {
        let mut kept = Vec::new();
        for broker in view.brokers.keys().copied() {
            if self.updated.contains(&broker) {
                if starts_batch {
                    let changes = restoring_rates(&broker_settings(client, broker)?, self.rate);
                    alter(client, &Resource::Broker(Some(broker)), &changes)?;
                }
                continue;
            }
            let changes = setting_rates(&broker_settings(client, broker)?, self.rate);
            self.brokers.insert(broker);
            alter(client, &Resource::Broker(Some(broker)), &changes)?;
            self.updated.insert(broker);
            kept.extend((changes.len() < 2 * RATES.len()).then_some(broker));
        }
        Ok(kept)
    }

    /// Replaces this tool's entries in a topic's throttled replicas with `moves`. A finished move must be
    /// removed at once, because brokers count the traffic of listed replicas against the rate even while they
    /// are in sync.
    pub fn set_moves(
        &mut self,
        client: &mut Client,
        topic: &str,
        moves: &[&Move],
    ) -> Result<(), ClientError> {
        let resource = Resource::Topic(topic.to_owned());
        let Some(entries) = view::existing(configs::describe(client, &resource, false))? else {
            return Ok(());
        };
        self.topics.insert(topic.to_owned());
        view::existing(alter(client, &resource, &Lists::of(&entries).throttling(moves)))?;
        if moves.is_empty() {
            self.topics.remove(topic);
        }
        Ok(())
    }

    /// Removes our throttle, unless moves still need it.
    pub fn release(&mut self, client: &mut Client, out: &mut dyn Write) -> Result<(), Failure> {
        if !self.is_set() {
            return Ok(());
        }
        let failed =
            |error| Failure::message(format!("The throttle is still set. {error} Run the command again."));
        let brokers_sharing_rates = view::retry(client, |client| self.remove(client)).map_err(failed)?;
        writeln!(out, "The throttle is removed.")?;
        if !brokers_sharing_rates.is_empty() {
            let brokers = list(&brokers_sharing_rates);
            writeln!(
                out,
                "Broker {brokers}: the rate stays for another tool's reassignment, whose --verify removes it."
            )?;
        }
        if !self.brokers.is_empty() {
            let brokers = list(&self.brokers);
            writeln!(
                out,
                "Broker {brokers}: not running, so the rate stays, unused. Once it runs, rebalance --cancel removes it."
            )?;
        }
        Ok(())
    }

    /// Removes this tool's throttle. Returns the brokers whose rate is kept for another tool's throttled reassignment.
    fn remove(&mut self, client: &mut Client) -> Result<BTreeSet<i32>, ClientError> {
        let view = View::fetch(client, Some(BTreeSet::new()))?;
        let brokers_sharing_rates =
            brokers_sharing_rates(&view, &read_lists(client, view.reassignments.keys())?)?;
        for topic in self.topics.clone() {
            self.set_moves(client, &topic, &[])?;
        }
        for broker in view.brokers.keys() {
            let changes =
                removing_rates(&broker_settings(client, *broker)?, brokers_sharing_rates.contains(broker));
            alter(client, &Resource::Broker(Some(*broker)), &changes)?;
            self.brokers.remove(broker);
        }
        Ok(brokers_sharing_rates)
    }
}

/// The brokers of the throttled reassignments in progress. Fails if one of those is ours.
fn brokers_sharing_rates(view: &View, lists: &BTreeMap<String, Lists>) -> Result<BTreeSet<i32>, ClientError> {
    let mut brokers = BTreeSet::new();
    for (topic_partition, reassignment) in &view.reassignments {
        let Some(lists) = lists.get(&topic_partition.topic) else { continue };
        if lists.owns(topic_partition) {
            return Err(ClientError::Unusable(format!(
                "The move of {topic_partition} is still in progress."
            )));
        }
        if lists
            .entries()
            .any(|entry| entry == "*" || entry.starts_with(&format!("{}:", topic_partition.partition)))
        {
            brokers.extend(&reassignment.replicas);
        }
    }
    Ok(brokers)
}

fn alter(client: &mut Client, resource: &Resource, changes: &[Change]) -> Result<(), ClientError> {
    if changes.is_empty() { Ok(()) } else { configs::alter(client, resource, changes) }
}

/// The dynamic per-broker keys of this broker, without cluster-wide defaults.
fn broker_settings(client: &mut Client, broker: i32) -> Result<BTreeSet<String>, ClientError> {
    let entries = configs::describe(client, &Resource::Broker(Some(broker)), false)?.into_iter();
    Ok(entries.filter(|entry| entry.source == Source::DYNAMIC_BROKER).map(|entry| entry.name).collect())
}

fn setting_rates(settings: &BTreeSet<String>, rate: u64) -> Vec<Change> {
    let own =
        RATES.into_iter().filter(|(key, marker)| settings.contains(*marker) || !settings.contains(*key));
    own.flat_map(<[&str; 2]>::from).map(|key| Change::Set(key.to_owned(), rate.to_string())).collect()
}

/// The changes that restore missing rates. A rate that an operator has changed during the run is kept.
fn restoring_rates(settings: &BTreeSet<String>, rate: u64) -> Vec<Change> {
    let missing = RATES.into_iter().filter(|(key, _)| !settings.contains(*key));
    missing.flat_map(<[&str; 2]>::from).map(|key| Change::Set(key.to_owned(), rate.to_string())).collect()
}

fn removing_rates(settings: &BTreeSet<String>, markers_only: bool) -> Vec<Change> {
    let own = RATES.into_iter().filter(|(_, marker)| settings.contains(*marker));
    let keys = own.flat_map(|(key, marker)| (!markers_only).then_some(key).into_iter().chain([marker]));
    keys.map(|key| Change::Delete(key.to_owned())).collect()
}

/// The throttled replica lists of the topics of these partitions, except for deleted topics.
fn read_lists<'a>(
    client: &mut Client,
    topic_partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Result<BTreeMap<String, Lists>, ClientError> {
    let topics = Vec::from_iter(
        topic_partitions.map(|topic_partition| topic_partition.topic.as_str()).collect::<BTreeSet<_>>(),
    );
    let mut lists = BTreeMap::new();
    let mut batches: Vec<&[&str]> = topics.chunks(TOPICS_PER_REQUEST).collect();
    while let Some(batch) = batches.pop() {
        let resources: Vec<Resource> =
            batch.iter().map(|topic| Resource::Topic((*topic).to_owned())).collect();
        match view::existing(configs::describe_all(client, &resources, false))? {
            Some(all) => {
                lists.extend(batch.iter().zip(all).map(|(topic, one)| ((*topic).to_owned(), Lists::of(&one))))
            }
            None if batch.len() > 1 => batches.extend(batch.chunks(batch.len() / 2)),
            None => {}
        }
    }
    Ok(lists)
}

/// A topic's throttled replicas: each list is `*`, or `PARTITION:BROKER` entries.
struct Lists {
    leaders: Vec<String>,
    followers: Vec<String>,
}

impl Lists {
    fn of(entries: &[Entry]) -> Lists {
        let value =
            |key| entries.iter().find(|entry| entry.name == key).and_then(|entry| entry.value.as_deref());
        Lists::parse(value(LEADER_REPLICAS).unwrap_or_default(), value(FOLLOWER_REPLICAS).unwrap_or_default())
    }

    fn parse(leaders: &str, followers: &str) -> Lists {
        let split = |list: &str| {
            list.split(',').map(str::trim).filter(|one| !one.is_empty()).map(str::to_owned).collect()
        };
        Lists { leaders: split(leaders), followers: split(followers) }
    }

    fn entries(&self) -> impl Iterator<Item = &String> {
        self.leaders.iter().chain(&self.followers)
    }

    fn has_own(&self) -> bool {
        self.entries().any(|entry| is_marked(entry))
    }

    /// Whether a partition's reassignment is marked as ours.
    fn owns(&self, topic_partition: &TopicPartition) -> bool {
        let prefix = format!("0{}:", topic_partition.partition);
        self.entries().any(|entry| entry.starts_with(&prefix))
    }

    /// Whether both lists are `*`, so that they cannot hold a marked entry.
    fn is_unmarkable(&self) -> bool {
        self.leaders == ["*"] && self.followers == ["*"]
    }

    /// The changes that replace our entries with those of `moves`. Any old replica can become the leader.
    fn throttling(&self, moves: &[&Move]) -> Vec<Change> {
        let entry = |one: &Move, broker: i32| format!("0{}:{broker}", one.topic_partition.partition);
        let leaders = moves.iter().flat_map(|one| one.from.iter().map(|broker| entry(one, *broker)));
        let followers = moves.iter().flat_map(|one| one.added().map(|broker| entry(one, broker)));
        let changes = [
            replacing(LEADER_REPLICAS, &self.leaders, leaders),
            replacing(FOLLOWER_REPLICAS, &self.followers, followers),
        ];
        changes.into_iter().flatten().collect()
    }
}

/// Replaces this tool's entries in one list. Writes even if nothing seems to change, since the list may have
/// been read from a broker that lags.
fn replacing(key: &str, list: &[String], own: impl Iterator<Item = String>) -> Option<Change> {
    if list == ["*"] {
        return None;
    }
    let entries: Vec<String> = list.iter().filter(|entry| !is_marked(entry)).cloned().chain(own).collect();
    Some(if entries.is_empty() {
        Change::Delete(key.to_owned())
    } else {
        Change::Set(key.to_owned(), entries.join(","))
    })
}

#[cfg(test)]
mod tests {
    use super::super::view::tests::{moving, view};
    use super::*;
    use crate::admin::throttles::{FOLLOWER_RATE, LEADER_RATE};

    fn set(key: &str, value: &str) -> Change {
        Change::Set(key.to_owned(), value.to_owned())
    }

    fn delete(key: &str) -> Change {
        Change::Delete(key.to_owned())
    }

    #[test]
    fn an_operators_throttled_replicas_are_preserved() {
        let planned = Move {
            topic_partition: TopicPartition::new("t", 0),
            from: vec![1, 2],
            to: vec![3, 2],
            bytes: 0,
            reason: thalweg_balance::planner::Reason::Even,
        };
        let changes = Lists::parse("0:1, 10:2,07:1", "").throttling(&[&planned]);
        assert_eq!(changes, [set(LEADER_REPLICAS, "0:1,10:2,00:1,00:2"), set(FOLLOWER_REPLICAS, "00:3")]);
        let changes = Lists::parse("0:1,10:2,00:1,00:2", "00:3").throttling(&[]);
        assert_eq!(changes, [set(LEADER_REPLICAS, "0:1,10:2"), delete(FOLLOWER_REPLICAS)]);
        assert_eq!(Lists::parse("*", "").throttling(&[&planned]), [set(FOLLOWER_REPLICAS, "00:3")]);
    }

    #[test]
    fn only_a_marked_reassignment_belongs_to_this_tool() {
        let owns = |leaders, followers| Lists::parse(leaders, followers).owns(&TopicPartition::new("t", 1));
        assert!(owns("*", "01:3"));
        assert!(!owns("1:2", "1:3,011:3") && !owns("*", "*") && !owns("", ""));
        assert!(Lists::parse("*", "*").is_unmarkable() && !Lists::parse("*", "").is_unmarkable());
    }

    #[test]
    fn an_operators_rate_is_neither_overwritten_nor_removed() {
        let (_, marker) = RATES[1];
        let mut settings = BTreeSet::from([LEADER_RATE.to_owned()]);
        assert_eq!(setting_rates(&settings, 5), [set(FOLLOWER_RATE, "5"), set(marker, "5")]);
        settings.extend([FOLLOWER_RATE.to_owned(), marker.to_owned()]);
        assert_eq!(setting_rates(&settings, 9), [set(FOLLOWER_RATE, "9"), set(marker, "9")]);
        assert_eq!(removing_rates(&settings, false), [delete(FOLLOWER_RATE), delete(marker)]);
        assert_eq!(removing_rates(&settings, true), [delete(marker)]);
    }

    #[test]
    fn rates_stay_for_a_throttled_reassignment_in_progress() {
        let view = moving(view(&[1, 2, 3], &[&[2, 1]]), 1, 2);
        let needing =
            |followers| brokers_sharing_rates(&view, &[("t".to_owned(), Lists::parse("", followers))].into());
        assert_eq!(needing("0:2").unwrap(), BTreeSet::from([1, 2]));
        assert_eq!(needing("5:2").unwrap(), BTreeSet::new());
        assert!(needing("00:2").is_err());
    }

    #[test]
    fn a_batch_restores_a_removed_rate_and_keeps_a_changed_one() {
        let [(_, leader_marker), (_, marker)] = RATES;
        let settings = BTreeSet::from([LEADER_RATE, leader_marker, marker].map(str::to_owned));
        assert_eq!(restoring_rates(&settings, 5), [set(FOLLOWER_RATE, "5"), set(marker, "5")]);
    }
}
