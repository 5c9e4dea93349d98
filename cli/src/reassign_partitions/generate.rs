//! `--generate`: places topics on brokers as the controller places new ones, regardless of where their replicas are now.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use serde::Deserialize;
use thalweg_controller::tools::{Origin, place};
use uuid::Uuid;

use super::{existing_replicas, plan, rollback_plan};
use crate::admin::TopicPartition;
use crate::admin::log_dir_moves::Targets;
use crate::admin::reassignments::{self, Assignment};
use crate::client::{Client, Node};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::{java, json_file};

#[derive(Deserialize)]
struct File {
    version: Option<i64>,
    #[serde(default)]
    topics: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
}

/// A broker's id and rack.
type Broker<'a> = (i32, Option<&'a str>);

/// # Errors
/// If a check, a request or the output fails.
pub fn run(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let ids = broker_ids(options.value("broker-list")?.unwrap_or_default())?;
    let topics = topics(options.value("topics-to-move-json-file")?.unwrap_or_default())?;
    let current = existing_replicas(client, &topics)?;
    let settled = after_running_reassignments(client, &current)?;
    let brokers = brokers(client.nodes()?, &ids, !options.has("disable-rack-aware"))?;
    let proposed = propose(&settled, &brokers)?;
    writeln!(out, "Current partition replica assignment\n{}\n", rollback_plan(client, &current)?)?;
    Ok(writeln!(
        out,
        "Proposed partition reassignment configuration\n{}",
        plan::to_json(&proposed, &Targets::new())
    )?)
}

fn broker_ids(list: &str) -> Result<Vec<i32>, Failure> {
    let id =
        |text: &str| text.trim().parse().or(Err(Failure::message(format!("For input string: \"{text}\""))));
    let ids = java::split(list, ',').map(id).collect::<Result<Vec<i32>, _>>()?;
    match java::join(json_file::duplicates(&ids), ",").as_str() {
        "" => Ok(ids),
        duplicates => Err(Failure::message(format!("Broker list contains duplicate entries: {duplicates}"))),
    }
}

fn topics(path: &str) -> Result<BTreeSet<String>, Failure> {
    let file: File = json_file::read(path, "list of topics")?;
    json_file::check_version(file.version)?;
    let names = || file.topics.iter().map(|entry| &entry.topic);
    match java::join(json_file::duplicates(names()), ",").as_str() {
        "" => Ok(names().cloned().collect()),
        duplicates => Err(Failure::message(format!(
            "List of topics to reassign contains duplicate entries: {duplicates}"
        ))),
    }
}

/// A partition that is moving has both its old and its new replicas, which would inflate the replication factor.
fn after_running_reassignments(client: &mut Client, current: &Assignment) -> Result<Assignment, Failure> {
    let running = reassignments::list_of(client, &Vec::from_iter(current.keys().cloned()))?;
    let mut settled = current.clone();
    settled.extend(
        running.into_iter().map(|(topic_partition, reassignment)| (topic_partition, reassignment.target())),
    );
    Ok(settled)
}

fn brokers<'a>(live: &'a [Node], ids: &[i32], is_rack_aware: bool) -> Result<Vec<Broker<'a>>, Failure> {
    let mut brokers = Vec::new();
    for id in ids {
        match live.iter().find(|node| node.id == *id) {
            Some(node) => brokers.push((*id, node.rack.as_deref().filter(|_| is_rack_aware))),
            None => tell!("WARN Broker {id} is not running, so the plan does not use it."),
        }
    }
    let in_racks = brokers.iter().filter(|(_, rack)| rack.is_some()).count();
    if in_racks != 0 && in_racks != brokers.len() {
        return Err(Failure::message(
            "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica assignment \
             without rack information.",
        ));
    }
    Ok(brokers)
}

/// Proposes an assignment. If the partitions of a topic have different replication factors, all get the highest.
fn propose(current: &Assignment, brokers: &[Broker<'_>]) -> Result<Assignment, Failure> {
    let mut topics: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for (topic_partition, replicas) in current {
        let (partitions, factor) = topics.entry(&topic_partition.topic).or_default();
        (*partitions, *factor) = (*partitions + 1, replicas.len().max(*factor));
    }
    let mut proposed = Assignment::new();
    for (topic, (partitions, factor)) in topics {
        let placed = place(brokers, partitions, factor, random_origin(brokers.len())).ok_or_else(|| {
            Failure::message(format!(
                "Replication factor: {factor} larger than available brokers: {}.",
                brokers.len()
            ))
        })?;
        proposed.extend((0..).map(|index| TopicPartition::new(topic, index)).zip(placed));
    }
    Ok(proposed)
}

/// A random start broker for each topic. Otherwise the first broker would lead all topics with one partition.
fn random_origin(brokers: usize) -> Origin {
    let random = || Uuid::new_v4().as_u128() as u32 as usize % brokers.max(1);
    Origin { broker: random(), shift: random(), partition: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Address;

    fn nodes(racks: &[Option<&str>]) -> Vec<Node> {
        let address = Address { host: "h".to_owned(), port: 1 };
        (0..)
            .zip(racks)
            .map(|(id, rack)| Node { id, address: address.clone(), rack: rack.map(str::to_owned) })
            .collect()
    }

    fn topic(factors: &[i32]) -> Assignment {
        (0..)
            .zip(factors)
            .map(|(index, factor)| (TopicPartition::new("t", index), (0..*factor).collect()))
            .collect()
    }

    #[test]
    fn replicas_are_in_different_racks_and_leaders_are_even() {
        let live = nodes(&[Some("a"), Some("a"), Some("b"), Some("b")]);
        let proposed = propose(&topic(&[2; 8]), &brokers(&live, &[0, 1, 2, 3], true).unwrap()).unwrap();
        assert!(proposed.values().all(|replicas| replicas[0] / 2 != replicas[1] / 2), "{proposed:?}");
        assert!(
            (0..4).all(|id| proposed.values().filter(|replicas| replicas[0] == id).count() == 2),
            "{proposed:?}"
        );
    }

    #[test]
    fn either_all_listed_brokers_have_a_rack_or_none() {
        let live = nodes(&[Some("a"), None, Some("b")]);
        assert!(brokers(&live, &[0, 1], true).unwrap_err().text().contains("--disable-rack-aware"));
        assert_eq!(brokers(&live, &[0, 1], false).unwrap(), [(0, None), (1, None)]);
        assert_eq!(brokers(&live, &[0, 2, 9], true).unwrap(), [(0, Some("a")), (2, Some("b"))]);
    }

    #[test]
    fn no_partition_loses_a_replica() {
        let proposed = propose(&topic(&[1, 2, 1]), &[(5, None), (6, None)]).unwrap();
        assert_eq!(proposed.values().map(Vec::len).collect::<Vec<_>>(), [2, 2, 2]);
        let refusal = propose(&topic(&[1, 2]), &[(5, None)]).unwrap_err().text();
        assert_eq!(refusal, "Replication factor: 2 larger than available brokers: 1.");
    }
}
