//! Converts a standalone broker's metadata to the form that a ZooKeeper cluster's export has. Does no I/O.
//!
//! Invariant: with the exported settings, Kafka's retention and compaction remove no record that this broker keeps.

use std::collections::BTreeMap;

use thalweg_config::{BrokerConfig, TopicConfig, topic_key};
use thalweg_engine_core::log::LogOptions;
use thalweg_metadata::quota::{Entity, Name, text_of};
use thalweg_metadata::{MetadataImage, Topic, internal_topic, resolve_topic_config};
use thalweg_zookeeper::tools::{Export, ExportedPartition, ExportedTopic, Settings};

use crate::backup::standalone::StoredBroker;
use crate::finding::Finding::{self, Advice};
use crate::finding::listed;

const POLICY: &str = "cleanup.policy";
const RETENTION_MS: &str = "retention.ms";
const UNLIMITED: &str = "-1";

/// The topic keys with which a greater or negative value keeps more records. Kafka's `retention.bytes` is unlimited by default.
const DURATIONS: [&str; 3] = [RETENTION_MS, "delete.retention.ms", "min.compaction.lag.ms"];

/// The export, and what the operator should know about it. `file` is the configuration with which the broker has run.
pub(super) fn export(stored: &StoredBroker, file: &BrokerConfig) -> (Export, Vec<Finding>) {
    let (image, id) = (&stored.image, stored.image.broker.id);
    let mut findings = Vec::new();
    let config = file.with_stored_dynamic(image.config.stored(), |name, _| {
        findings.push(Advice(format!("the dynamic broker setting {name} is invalid, and is not copied")));
    });
    let mut defaults = config.dynamic.cluster.clone();
    for (key, value) in retaining_defaults(&file.topic_defaults) {
        if !defaults.contains_key(key) {
            findings.push(Advice(format!(
                "{key}={value} becomes a cluster-wide default, which overrides Kafka's file"
            )));
            defaults.insert(key.to_owned(), value);
        }
    }
    let (mut topics, mut unusable) = (Vec::new(), Vec::new());
    for topic in image.topics() {
        let resolved = resolve_topic_config(&config, &topic.name, topic.config.stored());
        unusable.extend(resolved.unusable.keys().map(|key| format!("{key} of {}", topic.name)));
        let settings = topic_settings(&config, &topic.name, &resolved);
        topics.push(ExportedTopic { settings, ..without_settings(topic, stored) });
    }
    if !unusable.is_empty() {
        findings.push(Advice(format!("invalid topic settings are not copied: {}", listed(&unusable))));
    }
    let groups =
        image.configured_groups().map(|group| (group.to_owned(), image.stored_group_settings(group)));
    let export = Export {
        cluster_id: stored.cluster_id.clone(),
        topics,
        brokers: [(String::new(), defaults), (id.to_string(), config.dynamic.broker.clone())].into(),
        groups: groups.collect(),
        clients: clients(image),
        acls: image.acls().iter().map(|(_, binding)| binding.clone()).collect(),
        tokens: image.tokens().iter().map(|token| token.record.clone()).collect(),
        next_producer_id: image.next_producer_id,
        has_group_records: stored.has_group_records,
        ..Export::default()
    };
    (export, findings)
}

/// The defaults of the file that keep more than Kafka's own, by broker key. The others are left to Kafka's file, which they
/// would override.
fn retaining_defaults(file: &TopicConfig) -> Vec<(&'static str, String)> {
    let retaining = |name: &str| {
        let key = topic_key(name)?;
        let (value, default) = (file.value(key)?, key.default?);
        let duration = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
        let keeps_more = if name == POLICY { value != default } else { duration(&value) > duration(default) };
        keeps_more.then_some((key.synonym?, value))
    };
    DURATIONS.into_iter().chain([POLICY]).filter_map(retaining).collect()
}

/// The topic's overrides. Where the broker deletes less than they say, as for its internal topics or beside an invalid
/// setting, they are made to say so.
fn topic_settings(config: &BrokerConfig, name: &str, topic: &TopicConfig) -> Settings {
    let mut settings = topic.overrides.clone();
    let deletion = |log: &LogOptions| (log.compact, log.retention_ms, log.retention_bytes);
    let overrides = topic.overrides.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let nominal = deletion(&config.stored_topic_config(overrides, |_, _| {}).log);
    let (compacts, ms, bytes) = deletion(&internal_topic::log_options(name, &topic.log));
    if nominal != (compacts, ms, bytes) {
        let limit = |limit: Option<u64>| limit.map_or(UNLIMITED.to_owned(), |limit| limit.to_string());
        let policy = if compacts { "compact,delete" } else { "delete" };
        let explicit =
            [(POLICY, policy.to_owned()), (RETENTION_MS, limit(ms)), ("retention.bytes", limit(bytes))];
        settings.extend(explicit.map(|(key, value)| (key.to_owned(), value)));
    }
    settings
}

fn without_settings(topic: &Topic, stored: &StoredBroker) -> ExportedTopic {
    let id = stored.image.broker.id;
    let partition = |index| ExportedPartition {
        replicas: vec![id],
        isr: vec![id],
        leader_epoch: stored.leader_epochs.get(&(topic.name.clone(), index)).copied().unwrap_or(0),
        partition_epoch: 0,
    };
    let partitions = topic.partition_ids().map(|id| partition(id.index)).collect();
    ExportedTopic { name: topic.name.clone(), id: topic.id, partitions, ..ExportedTopic::default() }
}

/// The quotas and SCRAM credentials.
fn clients(image: &MetadataImage) -> Vec<(Entity, Settings)> {
    let mut clients: BTreeMap<Entity, Settings> = image
        .users()
        .map(|(user, credentials)| (Entity::User(Name::Is(user.to_owned())), credentials.clone()))
        .collect();
    for (entity, quotas) in image.quotas().iter() {
        let quotas = quotas.iter().map(|(key, value)| (key.clone(), text_of(key, *value)));
        clients.entry(entity.clone()).or_default().extend(quotas);
    }
    clients.into_iter().collect()
}

/// The topic keys whose lower bound Kafka 4 has raised. Its brokers cannot open a log with a smaller value.
const KAFKA_4_MINIMUMS: [(&str, i64); 3] =
    [("segment.bytes", 1 << 20), ("segment.index.bytes", 4), ("flush.messages", 1)];

/// Adapts an export to the brokers of Kafka 4, and refuses what they would not serve.
pub(super) fn adapt_to_kraft(
    export: &mut Export,
    stored: &StoredBroker,
    file: &BrokerConfig,
) -> Vec<Finding> {
    let fault =
        |what: &String| Finding::Fault(format!("cannot hand over {what}. Repair it, or delete its topic"));
    let mut findings = Vec::from_iter(stored.offline.iter().map(fault));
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
    for topic in &mut export.topics {
        raise(&topic.name, &mut topic.settings);
        let is_requested =
            topic.settings.remove("remote.storage.enable").is_some_and(|value| value == "true");
        if (is_requested && file.tiered.config().is_some()) || stored.remote_topics.contains(&topic.name) {
            findings.push(Finding::Fault(format!(
                "topic {} is tiered, and its remote records cannot be handed over. Copy it with MirrorMaker 2, as docs/migrate.md \
                 describes",
                topic.name
            )));
        }
    }
    if !raised.is_empty() {
        findings.push(Advice(format!("these are raised to Kafka 4's minimum: {}", listed(&raised))));
    }
    findings
}

#[cfg(test)]
pub(super) mod tests {
    use thalweg_engine_core::format::metadata_record::ConfigRecord;
    use thalweg_metadata::{ImageBuilder, creation};
    use uuid::Uuid;

    use super::*;

    fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
        text.split_whitespace().map(|setting| setting.split_once('=').unwrap())
    }

    pub(in crate::migration) fn file(settings: &str) -> BrokerConfig {
        thalweg_config::resolve(pairs(settings).collect(), 1).unwrap().0
    }

    /// Broker 1 with these topics, and these cluster-wide defaults.
    pub(in crate::migration) fn broker(topics: &[(&str, &str)], defaults: &str) -> StoredBroker {
        let mut builder = ImageBuilder::new(MetadataImage::sample(1, &[]));
        for (id, (name, settings)) in (10..).zip(topics) {
            let config = file("").stored_topic_config(pairs(settings), |_, _| {});
            builder.apply_all(&creation::records(name, Uuid::from_u128(id), &config, 1, 1)).unwrap();
        }
        for (name, value) in pairs(defaults) {
            let (resource_name, name, value) = (String::new(), name.to_owned(), Some(value.to_owned()));
            let record = ConfigRecord { resource_type: ConfigRecord::BROKER, resource_name, name, value };
            builder.apply_all(&[record.into()]).unwrap();
        }
        StoredBroker {
            cluster_id: "c".to_owned(),
            image: builder.finish().0,
            leader_epochs: BTreeMap::new(),
            has_group_records: false,
            remote_topics: [].into(),
            offline: Vec::new(),
        }
    }

    fn text(settings: &Settings) -> String {
        crate::java::join(settings.iter().map(|(key, value)| format!("{key}={value}")), " ")
    }

    #[test]
    fn a_topic_that_the_broker_exempts_from_deletion_is_exempt_for_kafka() {
        let keep = "cleanup.policy=delete retention.bytes=-1 retention.ms=-1";
        for (name, settings, defaults, expected) in [
            ("t", "cleanup.policy=compact", "", "cleanup.policy=compact"),
            ("t", "", "log.retention.ms=5", ""),
            ("t", "retention.ms=7d", "", keep),
            ("t", "cleanup.policy=compact delete.retention.ms=x", "", keep),
            ("t", "", "log.retention.ms=x", keep),
            ("__share_group_state", "cleanup.policy=compact", "", keep),
        ] {
            let (export, _) = export(&broker(&[(name, settings)], defaults), &file(""));
            assert_eq!(text(&export.topics[0].settings), expected, "{name}: {settings}; {defaults}");
        }
    }

    #[test]
    fn only_defaults_of_the_file_that_keep_more_override_kafkas_file() {
        for (settings, defaults, expected) in [
            ("log.retention.hours=168", "", ""),
            ("log.retention.hours=1 log.retention.bytes=5", "", ""),
            ("log.retention.hours=-1", "", "log.retention.ms=-1"),
            ("log.retention.hours=1000", "", "log.retention.ms=3600000000"),
            ("log.retention.hours=-1", "log.retention.ms=5", "log.retention.ms=5"),
            ("log.cleanup.policy=compact", "", "log.cleanup.policy=compact"),
        ] {
            let (export, _) = export(&broker(&[], defaults), &file(settings));
            assert_eq!(text(&export.brokers[""]), expected, "{settings}; {defaults}");
        }
    }

    #[test]
    fn kafka_4_gets_no_segment_size_that_it_refuses_and_no_tiered_topic() {
        let stored =
            broker(&[("t", "segment.bytes=4096 remote.storage.enable=true")], "log.segment.bytes=99");
        let tiered = file("remote.log.storage.system.enable=true rsm.config.storage.root=/store");
        for (file, faults) in [(file(""), 0), (tiered, 1)] {
            let (mut export, _) = export(&stored, &file);
            let findings = adapt_to_kraft(&mut export, &stored, &file);
            assert_eq!(findings.iter().filter(|one| matches!(one, Finding::Fault(_))).count(), faults);
            assert_eq!(text(&export.topics[0].settings), "segment.bytes=1048576");
            assert_eq!(text(&export.brokers[""]), "log.segment.bytes=1048576");
        }
    }
}
