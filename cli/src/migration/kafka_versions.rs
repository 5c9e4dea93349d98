//! Adapts metadata to the Kafka releases that may read it: 3.2.0 with ZooKeeper, and 4 with KRaft. Does no I/O.

use std::collections::BTreeSet;

use thalweg_config::{is_listener_setting, split_prefix, topic_key};
use thalweg_controller::tools::{Export, Settings};
use thalweg_metadata::acl::{self, ResourceKind};

use crate::finding::{Finding, listed};

/// The topic keys that work in Kafka 3.2.0. It refuses to alter a topic that has any other.
const TOPIC_KEYS: [&str; 26] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "index.interval.bytes",
    "leader.replication.throttled.replicas",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.difference.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "preallocate",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
    "unclean.leader.election.enable",
];

/// Its dynamic broker keys besides the listeners' and the defaults of [`TOPIC_KEYS`], by prefix. Thread counts and metric
/// reporters are left out: they have no effect here, and one that Kafka rejects makes it ignore all dynamic settings.
const BROKER_PREFIXES: [&str; 6] = [
    "log.cleaner.backoff.ms",
    "log.cleaner.io.max.bytes.per.second",
    "max.connection",
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// The topic keys whose lower bound Kafka 4 has raised. Its brokers cannot open a log with a smaller value.
const KAFKA_4_MINIMUMS: [(&str, i64); 3] =
    [("segment.bytes", 1 << 20), ("segment.index.bytes", 4), ("flush.messages", 1)];

/// Removes the settings that Kafka 3.2.0 lacks, and returns a message that names them.
fn restrict_to_kafka_3(export: &mut Export) -> Option<String> {
    let mut dropped = BTreeSet::new();
    let mut restrict = |settings: &mut Settings, is_known: fn(&str) -> bool| {
        dropped.extend(settings.extract_if(.., |key, _| !is_known(key)).map(|(key, _)| key));
    };
    export.brokers.values_mut().for_each(|settings| restrict(settings, is_broker_key));
    export.topics.iter_mut().for_each(|topic| restrict(&mut topic.settings, |key| TOPIC_KEYS.contains(&key)));
    (!dropped.is_empty())
        .then(|| format!("these settings are not copied to Kafka 3.2: {}", listed(&Vec::from_iter(dropped))))
}

fn is_broker_key(name: &str) -> bool {
    let is_default = |key: &&str| topic_key(key).is_some_and(|key| key.synonym == Some(name));
    TOPIC_KEYS.iter().any(is_default)
        || BROKER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || is_listener_setting(name)
        || split_prefix(name).is_some()
}

/// Restricts the settings to Kafka 3.2.0's, and refuses what it would lose or not enforce.
pub(super) fn adapt_to_kafka_3(
    export: &mut Export,
    tiered: &[String],
    has_newer_values: bool,
) -> Vec<Finding> {
    let is_newer =
        |it: &acl::Binding| acl::is_range(&it.entry.host) || it.resource.kind == ResourceKind::User;
    let faults = [
        (!tiered.is_empty(), "has no tiered storage. Copy the tiered topics with MirrorMaker 2"),
        (
            has_newer_values,
            "cannot read the offsets or transactions, which have Kafka 4's format. Use MirrorMaker 2",
        ),
        (
            export.acls.iter().any(is_newer),
            "ignores the ACLs that have the resource type USER or a range of hosts. Find them with `kafka-acls.sh --list`, and replace them",
        ),
        (
            export.has_group_records,
            "would lose committed offsets. Follow \"Remove the records of newer groups\" in docs/zookeeper.md",
        ),
    ];
    let otherwise = "If all brokers will be Thalweg, set cluster.mode=zookeeper in the new file";
    let faults = faults.into_iter().filter(|(applies, _)| *applies);
    let faults = faults.map(|(_, what)| Finding::Fault(format!("Kafka 3.2 {what}. {otherwise}")));
    faults
        .chain(restrict_to_kafka_3(export).map(|what| Finding::Advice(format!("{what}. {otherwise}"))))
        .collect()
}

/// Raises the settings with which a broker of Kafka 4 would not start.
pub(super) fn adapt_to_kafka_4(export: &mut Export) -> Option<Finding> {
    let mut raised = Vec::new();
    let mut raise = |owner: &str, settings: &mut Settings| {
        for (name, min) in KAFKA_4_MINIMUMS {
            for key in [Some(name), topic_key(name).and_then(|key| key.synonym)].into_iter().flatten() {
                if let Some(value) =
                    settings.get_mut(key).filter(|value| value.trim().parse().is_ok_and(|set: i64| set < min))
                {
                    *value = min.to_string();
                    raised.push(format!("{key} of {owner}"));
                }
            }
        }
    };
    export.brokers.values_mut().for_each(|settings| raise("the broker", settings));
    export.topics.iter_mut().for_each(|topic| raise(&topic.name, &mut topic.settings));
    (!raised.is_empty())
        .then(|| Finding::Advice(format!("these are raised to Kafka 4's minimum: {}", listed(&raised))))
}
