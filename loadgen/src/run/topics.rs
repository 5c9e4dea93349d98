//! Prepares the topics of a run, and reads back what the broker applied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{LEADER_TIMEOUT, RunError};
use crate::cli::RunOptions;
use crate::cluster::{Cluster, ClusterError, Placed};
use crate::consumer::{group, share_group};
use crate::measured::{Target, Warning};
use crate::sweep::precedence;
use crate::wire::request::{NewTopic, Resource};
use crate::wire::share::TopicId;
use crate::wire::{self, error};

/// How long to wait for a topic to appear. A broker that has just joined its cluster receives the topic
/// metadata with a delay.
const TOPIC_METADATA_TIMEOUT: Duration = Duration::from_secs(3);
/// The followers of a new partition count as in sync before they fetch it. They begin once their pending fetch has
/// returned (`replica.fetch.wait.max.ms`), and back off if the leader is not ready (`replica.fetch.backoff.ms`).
/// This is the sum of the two defaults.
pub const FOLLOWER_START_TIME: Duration = Duration::from_millis(1500);

type Settings = BTreeMap<String, String>;

/// Creates the topics if the options ask for it, and returns their partitions and the facts about them.
pub(super) fn prepare(
    cluster: &mut Cluster<'_>,
    o: &RunOptions,
    topics: &[String],
) -> Result<(Vec<Placed>, Target), RunError> {
    check_apis(cluster, o)?;
    cluster.check_advertised_addresses()?;
    if let Some(name) = &o.share_group {
        share_group::check_unused(cluster, name, o.reuse_share_group)?;
    }
    if o.create_topics {
        create(cluster, o, topics)?;
    }
    let placed =
        cluster.placement(topics, if o.create_topics { LEADER_TIMEOUT } else { TOPIC_METADATA_TIMEOUT })?;
    let compression = format!("{:?}", o.compression).to_lowercase();
    let mut target =
        Target { topic_ids: ids(cluster, topics), compression, ..describe(cluster, topics, &placed) };
    if o.create_topics {
        check_layout(o, topics, &placed, &mut target)?;
    }
    read_settings(cluster, o, topics, &mut target)?;
    if target.replication_factor > 1 && topics.iter().any(|topic| cluster.has_created(topic)) {
        cluster.pause(FOLLOWER_START_TIME)?;
    }
    Ok((placed, target))
}

/// What the metadata says about the topics.
pub(super) fn describe(cluster: &Cluster<'_>, topics: &[String], placed: &[Placed]) -> Target {
    let replicas = || placed.iter().map(|p| p.replicas);
    let (fewest, most) = (replicas().min().unwrap_or(0), replicas().max().unwrap_or(0));
    let lagging = placed.iter().filter(|p| p.in_sync < p.replicas).count();
    let warnings = [
        (fewest < most).then(|| {
            format!("the partitions have {fewest} to {most} replicas, and the result records {fewest}")
        }),
        (lagging > 0).then(|| {
            format!(
                "{lagging} of {} partitions were under-replicated, so fewer replicas were measured",
                placed.len()
            )
        }),
    ];
    Target {
        cluster_id: cluster.id().map(str::to_string),
        brokers: cluster.broker_count(),
        topics: topics.len(),
        partitions: placed.len(),
        replication_factor: fewest,
        warnings: warnings.into_iter().flatten().map(Warning::plain).collect(),
        ..Target::default()
    }
}

/// The ids of the topics, which tell each from a later one of the same name; empty if they cannot be read.
pub(super) fn ids(cluster: &mut Cluster<'_>, topics: &[String]) -> Vec<TopicId> {
    cluster
        .check_versions(&[wire::METADATA_WITH_IDS])
        .and_then(|()| cluster.topic_ids(topics))
        .unwrap_or_default()
}

fn check_apis(cluster: &mut Cluster<'_>, o: &RunOptions) -> Result<(), ClusterError> {
    let mut needed = vec![wire::METADATA, wire::LIST_OFFSETS, wire::PRODUCE, wire::FETCH];
    needed.extend(o.create_topics.then_some(wire::CREATE_TOPICS));
    needed.extend(o.delete_topics.then_some(wire::DELETE_TOPICS));
    needed.extend(o.is_idempotent().then_some(wire::INIT_PRODUCER_ID));
    if o.transaction > 0 {
        needed.extend([wire::FIND_COORDINATOR, wire::ADD_PARTITIONS_TO_TXN, wire::END_TXN]);
    }
    needed.extend(group::APIS.into_iter().filter(|_| o.commits()));
    cluster.check_versions(&needed)?;
    if o.share_group.is_some() {
        share_group::check_support(cluster)?;
    }
    Ok(())
}

fn create(cluster: &mut Cluster<'_>, o: &RunOptions, topics: &[String]) -> Result<(), ClusterError> {
    let new = |name| NewTopic {
        name,
        partitions: o.partitions as i32,
        replication: o.replication_factor,
        configs: &o.topic_config,
    };
    let wanted: Vec<_> = topics.iter().map(|t| new(t.as_str())).collect();
    wanted.chunks(100).try_for_each(|chunk| cluster.create_topics(chunk))
}

fn existing_topic(topic: &str, has: &str, option: &str) -> RunError {
    RunError::Options(format!(
        "topic {topic} already exists with {has}, so {option} cannot be applied. Use another --topic, or leave \
         the option out to measure the topic as it is"
    ))
}

/// Compares the partitions and replicas of topics that existed before with the options.
fn check_layout(
    o: &RunOptions,
    topics: &[String],
    placed: &[Placed],
    target: &mut Target,
) -> Result<(), RunError> {
    let factor = o.replication_factor as usize;
    if let Some(other) = placed.iter().find(|p| factor > 0 && p.replicas > 0 && p.replicas != factor) {
        let has = format!("replication factor {}", other.replicas);
        return Err(existing_topic(&topics[other.topic], &has, &format!("--replication-factor {factor}")));
    }
    let asked = topics.len() * o.partitions as usize;
    if placed.len() != asked {
        let text = format!(
            "using {} instead of {asked}, because a topic already exists; use another --topic to change that",
            crate::answer::words::counted(&placed.len().to_string(), "partition")
        );
        try_eprintln!("thalweg-loadgen: {text}");
        target.warnings.push(Warning::plain(text));
    }
    Ok(())
}

/// Reads the settings of the first topic, and refuses any topic that existed before with other ones than `--topic-config`.
fn read_settings(
    cluster: &mut Cluster<'_>,
    o: &RunOptions,
    topics: &[String],
    target: &mut Target,
) -> Result<(), RunError> {
    let requested: Settings = o.topic_config.iter().cloned().collect();
    let existing = Vec::from_iter(topics.iter().filter(|topic| !cluster.has_created(topic)));
    let first = match (settings_of(cluster, &topics[0]), existing.first().filter(|_| !requested.is_empty())) {
        (Ok(first), _) => Some(first),
        (Err(_), None) => None,
        (Err(e), Some(topic)) => {
            target.warnings.push(Warning::plain(format!(
                "topic {topic} already exists, so --topic-config was not applied, and its settings could not be read: {e}"
            )));
            return Ok(());
        }
    };
    // All topics that the run has created are alike, so one stands for them.
    let created = topics.iter().find(|topic| cluster.has_created(topic));
    let mut unlike = None;
    for (topic, first) in existing.iter().copied().chain(created).zip(first.iter().cycle()) {
        let Ok(effective) = settings_of(cluster, topic) else { continue };
        let is_applied =
            |key: &String, value| effective.get(key).is_some_and(|found| is_same_value(found, value));
        if let Some((key, value)) =
            requested.iter().find(|(key, value)| Some(topic) != created && !is_applied(key, value))
        {
            let has = effective.get(key).map_or(format!("no {key}"), |found| format!("{key}={found}"));
            return Err(existing_topic(topic, &has, &format!("--topic-config {key}={value}")));
        }
        let keys = Vec::from_iter(differing_settings(first, &effective).map(|(key, ..)| key.as_str()));
        let text = || {
            format!(
                "topics {} and {topic} differ in {}, and the result records the first",
                topics[0],
                keys.join(", ")
            )
        };
        unlike = unlike.or_else(|| (!keys.is_empty()).then(text));
    }
    target.warnings.extend(unlike.map(Warning::plain));
    target.settings = first;
    target.warnings.extend(target.settings.as_mut().and_then(apply_flush_limit).map(Warning::plain));
    let effective = |key: &String| target.settings.as_ref()?.get(key);
    let read_back = |(key, value): &(String, String)| (key.clone(), effective(key).unwrap_or(value).clone());
    target.named_settings = o.topic_config.iter().map(read_back).collect();
    Ok(())
}

/// Sets the durability that a flush limit implies, which DescribeConfigs does not show. Returns a warning if it did.
pub(super) fn apply_flush_limit(settings: &mut Settings) -> Option<String> {
    let warning = precedence::check_durability(settings, &Settings::new()).err()?;
    settings.insert("durability".into(), "disk".into());
    Some(warning)
}

/// Each key with its two values, where those differ.
pub(super) fn differing_settings<'s>(
    a: &'s Settings,
    b: &'s Settings,
) -> impl Iterator<Item = (&'s String, &'s String, &'s String)> {
    a.iter().filter_map(|(key, value)| Some((key, value, b.get(key).filter(|other| *other != value)?)))
}

pub(super) fn settings_of(cluster: &mut Cluster<'_>, topic: &str) -> Result<Settings, ClusterError> {
    cluster.check_versions(&[wire::DESCRIBE_CONFIGS])?;
    let deadline = Instant::now() + TOPIC_METADATA_TIMEOUT;
    loop {
        match cluster.describe_configs(Resource::Topic, topic) {
            // This broker may learn of a new topic later than the one that listed its leaders.
            Err(ClusterError::Refused { code: error::UNKNOWN_TOPIC_OR_PARTITION, .. })
                if Instant::now() < deadline =>
            {
                cluster.pause(Duration::from_millis(50))?;
            }
            described => {
                return Ok(described?.into_iter().filter_map(|d| Some((d.name, d.value?))).collect());
            }
        }
    }
}

/// Brokers normalize the spelling of numbers, booleans and lists.
fn is_same_value(a: &str, b: &str) -> bool {
    let items = |text: &str| text.split(',').map(|item| item.trim().to_lowercase()).collect::<BTreeSet<_>>();
    let fraction =
        |text: &str| text.trim().parse::<f64>().ok().filter(|_| a.contains('.') || b.contains('.'));
    items(a) == items(b) || fraction(a).is_some_and(|number| Some(number) == fraction(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_compared_as_a_broker_normalizes_them() {
        for (a, b) in [("0.5", "0.50"), ("1.0", "1"), ("true", "TRUE"), ("compact,delete", "delete, compact")]
        {
            assert!(is_same_value(a, b), "{a} {b}");
        }
        for (a, b) in
            [("9223372036854775807", "9223372036854775806"), ("compact", "compact,delete"), ("0.5", "x")]
        {
            assert!(!is_same_value(a, b), "{a} {b}");
        }
    }
}
