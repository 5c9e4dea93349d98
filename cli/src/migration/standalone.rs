//! The reader and the writer of a standalone broker's metadata log. Does no I/O.
//!
//! Invariant: with the exported settings, Kafka's retention and compaction remove no record that this broker keeps.

use std::collections::BTreeMap;

use thalweg_config::{BrokerConfig, TopicConfig};
use thalweg_controller::tools::{Export, ExportedPartition, ExportedTopic, Settings};
use thalweg_engine_core::format::metadata_record::{
    ConfigRecord, MetadataRecord, ProducerIdsRecord, TopicRecord,
};
use thalweg_engine_core::log::LogOptions;
use thalweg_metadata::quota::{Entity, Name, is_quota, text_of};
use thalweg_metadata::{
    GROUP_RESOURCE, MetadataImage, Topic, acl, creation, internal_topic, quota_record, resolve_topic_config,
    user_record,
};
use thalweg_protocol::batch::BatchHeaderWalker;
use thalweg_standalone::offline::{MetadataReader, first_block_start, first_segment};
use uuid::Uuid;

use crate::backup::standalone::StoredBroker;
use crate::finding::Finding::{self, Advice};
use crate::finding::listed;

const POLICY: &str = "cleanup.policy";
const RETENTION_MS: &str = "retention.ms";
const UNLIMITED: &str = "-1";

/// The metadata as the broker applies it, and what the operator should know. `file` is the configuration with which it has run.
pub(super) fn export(stored: &StoredBroker, file: &BrokerConfig) -> (Export, Vec<Finding>) {
    let (image, mut findings, mut unusable) = (&stored.image, Vec::new(), Vec::new());
    let config = file.with_stored_dynamic(image.config.stored(), |name, _| {
        findings.push(Advice(format!("the dynamic broker setting {name} is invalid, and is not copied")));
    });
    // A suspension would become a setting of each topic.
    findings.extend(
        thalweg_startup::retention::suspended(&config, image.broker.id).into_iter().map(Finding::Fault),
    );
    let dynamic = config.dynamic.clone();
    let mut export = Export {
        cluster_id: stored.cluster_id.clone(),
        brokers: [(String::new(), dynamic.cluster), (image.broker.id.to_string(), dynamic.broker)].into(),
        has_group_records: stored.has_group_records,
        next_producer_id: unused_producer_id(stored),
        ..as_stored(image, stored.leader_epoch)
    };
    for (topic, exported) in image.topics().zip(&mut export.topics) {
        let resolved = resolve_topic_config(&config, &topic.name, topic.config.stored());
        unusable.extend(resolved.unusable.keys().map(|key| format!("{key} of {}", topic.name)));
        exported.settings = topic_settings(&config, &topic.name, &resolved);
    }
    if !unusable.is_empty() {
        findings.push(Advice(format!("invalid topic settings are not copied: {}", listed(&unusable))));
    }
    (export, findings)
}

/// Skips ids as the broker's next start would, because adopted or restored logs may have ids beyond the counter. A hash replaces
/// the random number, since separate runs write and verify KRaft controllers.
fn unused_producer_id(stored: &StoredBroker) -> i64 {
    let next = stored.image.next_producer_id;
    let hash = |part| crc32fast::hash(format!("{part} {} {next}", stored.cluster_id).as_bytes());
    let seed = (0..4).fold(0, |seed, part| (seed << 32) | u128::from(hash(part)));
    first_block_start(next, seed.to_le_bytes())
}

/// The metadata of a single broker, with leader epochs of at least `leader_epoch`.
fn as_stored(image: &MetadataImage, leader_epoch: i32) -> Export {
    let groups =
        image.configured_groups().map(|group| (group.to_owned(), image.stored_group_settings(group)));
    let scope = |id: String| (id.clone(), image.stored_settings(&id));
    Export {
        topics: image.topics().map(|it| topic(it, image.broker.id, leader_epoch)).collect(),
        brokers: [String::new(), image.broker.id.to_string()].map(scope).into(),
        groups: groups.collect(),
        clients: clients(image),
        acls: image.acls().iter().map(|(_, binding)| binding.clone()).collect(),
        tokens: image.tokens().iter().map(|token| token.record.clone()).collect(),
        next_producer_id: image.next_producer_id,
        ..Export::default()
    }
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

fn topic(topic: &Topic, broker: i32, leader_epoch: i32) -> ExportedTopic {
    let partitions = topic.partitions.iter().map(|partition| ExportedPartition {
        replicas: vec![broker],
        isr: vec![broker],
        leader_epoch: partition.leader_epoch.max(leader_epoch),
        partition_epoch: 0,
    });
    ExportedTopic {
        name: topic.name.clone(),
        id: topic.id,
        partitions: partitions.collect(),
        settings: topic.config.stored().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        is_reassigning: false,
    }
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

/// The segment of a metadata log for `broker`. A standalone broker has one leader epoch, which exceeds that of all its logs. So this
/// segment gets the highest one of the export, and so does each partition there: clients ignore a leader with a lower epoch.
pub(super) fn encode(export: &mut Export, broker: i32) -> Result<Vec<u8>, String> {
    let partitions = Vec::from_iter(export.topics.iter_mut().flat_map(|topic| &mut topic.partitions));
    let epoch =
        partitions.iter().map(|partition| partition.leader_epoch).max().unwrap_or(0).saturating_add(1);
    partitions.into_iter().for_each(|partition| partition.leader_epoch = epoch);
    export.brokers.retain(|id, _| id.is_empty() || *id == broker.to_string());
    first_segment(&records(export, broker)?, epoch, jiff::Timestamp::now().as_millisecond())
}

fn records(export: &Export, broker_id: i32) -> Result<Vec<MetadataRecord>, String> {
    let settings = |resource_type, resource: &String, settings: &Settings| -> Vec<MetadataRecord> {
        let record = |(name, value)| ConfigRecord {
            resource_type,
            resource_name: resource.clone(),
            name,
            value: Some(value),
        };
        settings.clone().into_iter().map(record).map(Into::into).collect()
    };
    let next_producer_id = export.next_producer_id;
    let mut records = vec![ProducerIdsRecord { broker_id, broker_epoch: 0, next_producer_id }.into()];
    records.extend(export.brokers.iter().flat_map(|(id, own)| settings(ConfigRecord::BROKER, id, own)));
    records.extend(export.groups.iter().flat_map(|(id, own)| settings(GROUP_RESOURCE, id, own)));
    records.extend(export.acls.iter().map(|binding| acl::acl_entry(Uuid::new_v4(), binding.clone())));
    records.extend(export.tokens.iter().cloned().map(Into::into));
    for (entity, own) in &export.clients {
        for (key, value) in own {
            records.push(match (entity, is_quota(key), value.trim().parse()) {
                (_, true, Ok(quota)) => quota_record(entity, key, Some(quota)),
                (Entity::User(Name::Is(user)), false, _) => user_record(user, key, Some(value.clone())),
                _ => return Err(format!("{key} of {entity:?}, which is no valid quota")),
            });
        }
    }
    for topic in &export.topics {
        records.push(TopicRecord { name: topic.name.clone(), topic_id: topic.id }.into());
        records.extend(settings(ConfigRecord::TOPIC, &topic.name, &topic.settings));
        let indexes = (0..).take(topic.partitions.len());
        records.extend(indexes.map(|index| creation::partition_record(index, topic.id, broker_id).into()));
    }
    Ok(records)
}

/// Replays a segment as the broker will.
pub(super) fn decode(segment: &[u8], broker: i32) -> Result<Export, String> {
    let (mut reader, mut walker, mut epoch) =
        (MetadataReader::new(broker)?, BatchHeaderWalker::checked(segment), 0);
    while let Some((_, batch)) = walker.next_view().transpose().map_err(|stop| stop.to_string())? {
        reader.apply(&batch)?;
        epoch = batch.leader_epoch();
    }
    Ok(as_stored(&reader.finish(), epoch))
}

#[cfg(test)]
pub(super) mod tests {
    use thalweg_metadata::ImageBuilder;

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
            runner: None,
            image: builder.finish().0,
            logs: BTreeMap::new(),
            leader_epoch: 0,
            has_group_records: false,
            has_newer_values: false,
            remote_topics: [].into(),
            offline: Vec::new(),
        }
    }

    pub(in crate::migration) fn text(settings: &Settings) -> String {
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
}
