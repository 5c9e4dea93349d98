//! Replays ConfigRecords, and resolves a topic's settings.
//!
//! A stored setting is never an error: one that this version cannot use is kept but ignored. If it controls
//! retention or compaction, the topic keeps all its records, because the default may delete records that the
//! setting would have kept.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use thalweg_config::{BrokerConfig, DynamicConfig, TopicConfig};
use thalweg_engine_core::format::metadata_record::ConfigRecord;
use uuid::Uuid;

use super::{ImageBuilder, OpenTopic};
use crate::bounds::SHARED_CONFIGS_MAX;
use crate::groups::GROUP_RESOURCE;
use crate::image::SettingsByName;
use crate::pending_deletion::gone_topic;
use crate::{durability_key, tiering};

/// The resource type of a subscription to client metrics (KIP-714).
const CLIENT_METRICS: i8 = 16;

const DURABILITY: &str = "durability";

/// The topic keys that decide which records are deleted, each with the dynamic broker key of its default.
const DELETION_KEYS: [(&str, &str); 5] = [
    ("cleanup.policy", "log.cleanup.policy"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
];

/// Resolves the configuration of the topic `name` from its stored overrides.
pub fn resolve<'a>(
    broker: &BrokerConfig,
    name: &str,
    stored: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Arc<TopicConfig> {
    let mut config = broker.stored_topic_config(stored, |_, _| {});
    let DynamicConfig { broker: own, cluster } = &broker.unusable;
    let is_unusable = |(key, broker_key): &(&str, &str)| {
        let lacks_default = own.contains_key(*broker_key)
            || (cluster.contains_key(*broker_key) && !broker.dynamic.broker.contains_key(*broker_key));
        config.unusable.contains_key(*key) || (lacks_default && !config.overrides.contains_key(*key))
    };
    if DELETION_KEYS.iter().any(is_unusable) {
        let log = Arc::make_mut(&mut Arc::make_mut(&mut config).log);
        (log.compact, log.retention_ms, log.retention_bytes) = (false, None, None);
    }
    // Kafka, and release 0.4.0, confirm a topic setting's name as a broker setting. Only what it concerns is suspended.
    for (key, _) in DELETION_KEYS {
        let misplaced = own.get(key).or(cluster.get(key)).filter(|_| !config.overrides.contains_key(key));
        if misplaced.is_some_and(|text| broker.would_keep_more(key, text)) {
            let log = Arc::make_mut(&mut Arc::make_mut(&mut config).log);
            match key {
                "retention.ms" => log.retention_ms = None,
                "retention.bytes" => log.retention_bytes = None,
                "cleanup.policy" => {
                    (log.compact, log.retention_ms, log.retention_bytes) = (false, None, None)
                }
                _ => log.compact = false,
            }
        }
    }
    tiering::restrict(name, &mut config);
    config
}

/// The latest different configurations of a replay. Each has kilobytes in dozens of allocations, and freeing one per topic stalls
/// the shard even if another thread does it, because the allocator returns the blocks to the shard's heap.
#[derive(Default)]
pub(super) struct SharedConfigs(VecDeque<Arc<TopicConfig>>);

impl SharedConfigs {
    /// Returns `config`, or an equal one that another topic has.
    pub(super) fn share(&mut self, config: Arc<TopicConfig>) -> Arc<TopicConfig> {
        // Topics without overrides already share the broker's defaults.
        if config.stored().next().is_none() {
            return config;
        }
        if let Some(equal) = self.0.iter().find(|known| **known == config) {
            return Arc::clone(equal);
        }
        self.0.truncate(SHARED_CONFIGS_MAX - 1);
        self.0.push_front(Arc::clone(&config));
        config
    }
}

impl ImageBuilder {
    /// All dynamic settings of this broker, if records have changed them and they are not resolved yet. Resolving them reads the
    /// files that their config providers name, unless those were read before.
    pub fn unresolved_broker_settings(&self) -> Option<&DynamicConfig> {
        self.dynamic.as_ref()
    }

    pub(super) fn set_config(&mut self, record: &ConfigRecord) {
        if let Some(topic) = gone_topic(record) {
            return self.image.pending_deletions.remove(topic);
        }
        let settings = match record.resource_type {
            ConfigRecord::TOPIC => self.topic_settings(&record.resource_name),
            ConfigRecord::BROKER => self.broker_settings(&record.resource_name),
            ConfigRecord::USER => return self.image.users.set(record),
            GROUP_RESOURCE => return self.image.groups.set(record),
            _ => None,
        };
        if let Some(settings) = settings {
            set(settings, &record.name, record.value.as_deref());
        }
    }

    /// Returns None for an unknown topic: Kafka leaves the configs of deleted topics behind.
    fn topic_settings(&mut self, name: &str) -> Option<&mut BTreeMap<String, String>> {
        self.settings_of(self.topic_id(name)?)
    }

    fn settings_of(&mut self, id: Uuid) -> Option<&mut BTreeMap<String, String>> {
        let OpenTopic { topic, settings } = self.open(id).ok()?;
        Some(settings.get_or_insert_with(|| {
            topic.config.stored().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        }))
    }

    /// Returns None for another broker, whose settings are not kept here.
    fn broker_settings(&mut self, name: &str) -> Option<&mut BTreeMap<String, String>> {
        let is_cluster = name.is_empty();
        if !is_cluster && name != self.image.broker.id.to_string() {
            return None;
        }
        let config = &self.image.config;
        Some(self.dynamic.get_or_insert_with(|| config.stored()).scope(is_cluster))
    }

    /// Like [`set_config`](Self::set_config), for a KRaft controller's record. It keeps the settings of every
    /// resource that clients can describe, and ignores the resource types that only the other control planes
    /// write.
    pub(super) fn set_quorum_config(&mut self, record: &ConfigRecord) {
        let resource = record.resource_name.as_str();
        match record.resource_type {
            ConfigRecord::TOPIC => self.set_quorum_topic_config(record),
            ConfigRecord::BROKER if resource.is_empty() => match durability_key::topic(&record.name) {
                Some(topic) => self.set_durability(topic, record.value.as_deref()),
                None => self.set_config(record),
            },
            ConfigRecord::BROKER if resource == self.image.broker.id.to_string() => self.set_config(record),
            ConfigRecord::BROKER => set_named(&mut self.quorum().brokers, record),
            CLIENT_METRICS => set_named(&mut self.quorum().client_metrics, record),
            GROUP_RESOURCE => self.set_config(record),
            _ => {}
        }
    }

    fn set_quorum_topic_config(&mut self, record: &ConfigRecord) {
        match self.topic_id(&record.resource_name) {
            None => set_named(&mut self.quorum().future_topics, record),
            Some(id) if record.name == DURABILITY && self.quorum().durability_keys.contains_key(&id) => {}
            Some(_) => self.set_config(record),
        }
    }

    fn set_durability(&mut self, topic: Uuid, value: Option<&str>) {
        let keys = Arc::make_mut(&mut self.quorum().durability_keys);
        match value {
            Some(value) => drop(keys.insert(topic, value.to_owned())),
            None => drop(keys.remove(&topic)),
        }
        if let Some(settings) = self.settings_of(topic) {
            set(settings, DURABILITY, value);
        }
    }

    /// Gives a new topic the settings that the controller has stored for it beforehand.
    pub(super) fn adopt_settings(&mut self, name: &str, id: Uuid) {
        let quorum = self.quorum();
        let mut stored = match quorum.future_topics.contains_key(name) {
            true => Arc::make_mut(&mut quorum.future_topics).remove(name).unwrap_or_default(),
            false => BTreeMap::new(),
        };
        stored.extend(quorum.durability_keys.get(&id).map(|value| (DURABILITY.to_owned(), value.clone())));
        if let (false, Some(open)) = (stored.is_empty(), &mut self.open) {
            open.settings = Some(stored);
        }
    }
}

fn set(settings: &mut BTreeMap<String, String>, name: &str, value: Option<&str>) {
    match value {
        Some(value) => drop(settings.insert(name.to_owned(), value.to_owned())),
        None => drop(settings.remove(name)),
    }
}

fn set_named(all: &mut Arc<SettingsByName>, record: &ConfigRecord) {
    let all = Arc::make_mut(all);
    let settings = all.entry(record.resource_name.clone()).or_default();
    set(settings, &record.name, record.value.as_deref());
    if settings.is_empty() {
        all.remove(&record.resource_name);
    }
}
