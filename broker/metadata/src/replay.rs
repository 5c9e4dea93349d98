//! Replays metadata records onto an image. This is the only place that interprets them.
//!
//! Startup, this broker's own changes and those of other brokers all use this code, so they cannot disagree.
//! A record that is inconsistent with earlier ones is an error. No I/O.
//!
//! Configurations are resolved lazily, because that is the most expensive step. A topic's is resolved when a
//! record of another topic arrives. The defaults that all topics inherit from the broker are resolved at the
//! end, or [in batches](ImageBuilder::resolve).

mod quorum;
mod settings;

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_config::DynamicConfig;
use thalweg_engine_core::format::metadata_record::{MetadataRecord, PartitionChangeRecord, PartitionRecord};
use thalweg_engine_core::id::PartitionId;
use thalweg_runtime::{EventLoop, Turns};
use uuid::Uuid;

pub use self::settings::resolve as resolve_topic_config;
use crate::acl::record as acl_record;
use crate::broker::Broker;
use crate::delta::{MetadataDelta, PartitionDelta};
use crate::error::Contradiction;
use crate::image::{MetadataImage, Topic};
use crate::partition::Partition;

/// An image that records are being applied to.
pub struct ImageBuilder {
    image: MetadataImage,
    change: MetadataDelta,
    /// The timestamp of the records that are applied next, in wall-clock ms.
    pub now_ms: i64,
    /// The offset of those records in the KRaft metadata log.
    pub offset: i64,
    /// The topic of the last record. It is taken out of the image, so that only its first change copies its partitions.
    open: Option<OpenTopic>,
    /// All dynamic broker settings, if the image does not have some of them yet.
    dynamic: Option<DynamicConfig>,
    /// Topics that have not inherited the broker's changed settings yet.
    stale: Vec<Uuid>,
    /// Partitions that a KRaft controller has written before one with a lower index.
    early: BTreeMap<PartitionId, PartitionRecord>,
    configs: settings::SharedConfigs,
}

struct OpenTopic {
    topic: Topic,
    /// All settings of the topic, if any has changed.
    settings: Option<BTreeMap<String, String>>,
}

impl ImageBuilder {
    pub fn new(image: MetadataImage) -> ImageBuilder {
        ImageBuilder {
            image,
            change: MetadataDelta::default(),
            now_ms: 0,
            offset: 0,
            open: None,
            dynamic: None,
            stale: Vec::new(),
            early: BTreeMap::new(),
            configs: settings::SharedConfigs::default(),
        }
    }

    /// Applies `records` in order.
    ///
    /// # Errors
    /// At the first record that contradicts the image. The records before it stay applied.
    pub fn apply_all<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(), Contradiction> {
        records.into_iter().try_for_each(|record| self.apply(record))
    }

    /// Applies one record.
    ///
    /// # Errors
    /// If the record contradicts the image.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), Contradiction> {
        match record {
            MetadataRecord::Topic(topic) => self.create(&topic.name, topic.topic_id),
            MetadataRecord::Partition(partition) => self.set_partition(partition),
            MetadataRecord::PartitionChange(change) => self.change_partition(change),
            MetadataRecord::Config(config) => {
                self.set_config(config);
                Ok(())
            }
            MetadataRecord::RemoveTopic(topic) => self.remove(topic.topic_id),
            MetadataRecord::ProducerIds(ids) => self.set_producer_ids(ids.next_producer_id),
            MetadataRecord::RegisterBroker(broker) => {
                self.register(Broker::from(broker));
                Ok(())
            }
            MetadataRecord::UnregisterBroker(broker) => self.unregister(broker.broker_id),
            MetadataRecord::ClientQuota(quota) => {
                self.image.quotas.set(quota);
                Ok(())
            }
            MetadataRecord::AccessControlEntry(record) => {
                // An ACL with an unknown code neither allows nor denies anything.
                if let Some(binding) = acl_record::binding(record) {
                    Arc::make_mut(&mut self.image.acls).insert(record.id, binding);
                }
                Ok(())
            }
            MetadataRecord::RemoveAccessControlEntry(record) => {
                Arc::make_mut(&mut self.image.acls).remove(record.id);
                Ok(())
            }
            MetadataRecord::DelegationToken(token) => {
                self.image.tokens.set(token);
                Ok(())
            }
            MetadataRecord::RemoveDelegationToken(token) => {
                self.image.tokens.remove(&token.token_id);
                Ok(())
            }
            // The features follow from the settings and the cluster's brokers.
            MetadataRecord::FeatureLevel(_) => Ok(()),
        }
    }

    /// Applies `records`, which belong to topic `id`, and returns the resulting topic.
    ///
    /// # Errors
    /// The same as for [`apply_all`](Self::apply_all).
    pub fn topic_after(&mut self, id: Uuid, records: &[MetadataRecord]) -> Result<Arc<Topic>, Contradiction> {
        self.apply_all(records)?;
        self.image().topic_by_id(id).cloned().ok_or(Contradiction::NoTopic { id })
    }

    /// The image after the records so far. Topics may still have outdated inherited broker defaults.
    pub fn image(&mut self) -> &MetadataImage {
        self.close();
        &self.image
    }

    /// Resolves the inherited settings of up to `count` topics. Returns whether more are left.
    pub fn resolve(&mut self, count: usize) -> bool {
        self.close();
        for id in self.stale.split_off(self.stale.len().saturating_sub(count)) {
            let Some(topic) = self.image.topic_by_id(id) else { continue };
            let config = settings::resolve(&self.image.config, &topic.name, topic.config.stored());
            if *config != *topic.config {
                let topic = Topic { config: self.configs.share(config), ..(**topic).clone() };
                self.image.insert(Arc::new(topic));
                self.change.configured.insert(id);
            }
        }
        !self.stale.is_empty()
    }

    /// [Resolves](Self::resolve) the inherited settings of all topics, and lets the shard's other tasks run in between.
    pub async fn resolve_in_turns(&mut self, event_loop: &impl EventLoop) {
        let mut turns = Turns::new(event_loop);
        while self.resolve(1) {
            turns.step().await;
        }
    }

    /// The image after all records, and the delta.
    pub fn finish(mut self) -> (MetadataImage, MetadataDelta) {
        let delta = self.take_delta();
        (self.image, delta)
    }

    /// Completes the [`image`](Self::image), and returns what has changed since the last call.
    pub fn take_delta(&mut self) -> MetadataDelta {
        self.resolve(usize::MAX);
        let MetadataDelta { created, configured, .. } = &mut self.change;
        configured.retain(|id| !created.contains(id));
        std::mem::take(&mut self.change)
    }

    fn create(&mut self, name: &str, id: Uuid) -> Result<(), Contradiction> {
        self.close_topic();
        if self.image.topic_by_id(id).is_some() || self.image.topic(name).is_some() {
            return Err(Contradiction::TopicTwice { name: name.to_owned(), id });
        }
        self.image.pending_deletions.remove(id);
        let topic = Topic {
            name: name.to_owned(),
            id,
            partitions: Vec::new(),
            config: settings::resolve(&self.image.config, name, []),
            created_ms: self.now_ms,
        };
        self.open = Some(OpenTopic { topic, settings: None });
        self.change.created.insert(id);
        Ok(())
    }

    fn remove(&mut self, id: Uuid) -> Result<(), Contradiction> {
        self.close_topic();
        let topic = self.image.remove(id).ok_or(Contradiction::NoTopic { id })?;
        self.image.pending_deletions.insert(id, topic.name.clone(), self.now_ms);
        let of_topic =
            PartitionId { topic: id, index: i32::MIN }..=PartitionId { topic: id, index: i32::MAX };
        self.change.partitions.extract_if(of_topic, |_, _| true).for_each(drop);
        self.change.configured.remove(&id);
        if !self.change.created.remove(&id) {
            self.change.removed.insert(id, topic);
        }
        Ok(())
    }

    /// Adds the next partition, or replaces the state of an existing one.
    fn set_partition(&mut self, record: &PartitionRecord) -> Result<(), Contradiction> {
        let index = record.partition_id;
        let topic = &self.open(record.topic_id)?.topic;
        let count = topic.partitions.len();
        let Some(place) = usize::try_from(index).ok().filter(|place| *place <= count) else {
            return Err(Contradiction::PartitionOrder { name: topic.name.clone(), index, count });
        };
        let partition = Partition::new(record, &mut self.image.placements);
        self.put(record.topic_id, place, partition)
    }

    fn change_partition(&mut self, record: &PartitionChangeRecord) -> Result<(), Contradiction> {
        let index = record.partition_id;
        let topic = &self.open(record.topic_id)?.topic;
        let place = usize::try_from(index).unwrap_or(usize::MAX);
        let Some(before) = topic.partitions.get(place).cloned() else {
            return Err(Contradiction::NoPartition { name: topic.name.clone(), index });
        };
        let partition = before.changed(record, &mut self.image.placements);
        self.put(record.topic_id, place, partition)
    }

    fn put(&mut self, topic: Uuid, place: usize, partition: Partition) -> Result<(), Contradiction> {
        let partitions = &mut self.open(topic)?.topic.partitions;
        let change = PartitionDelta::between(partitions.get(place), &partition);
        match partitions.get_mut(place) {
            Some(there) => *there = partition,
            None => partitions.push(partition),
        }
        if change != PartitionDelta::default() && !self.change.created.contains(&topic) {
            let id = PartitionId { topic, index: i32::try_from(place).unwrap_or(i32::MAX) };
            self.change.partitions.entry(id).or_default().add(change);
        }
        Ok(())
    }

    fn register(&mut self, broker: Broker) {
        let id = broker.id;
        if self.image.brokers.get(&id).is_none_or(|before| **before != broker) {
            self.image.brokers.insert(id, Arc::new(broker));
            self.change.registered.insert(id);
            self.change.unregistered.remove(&id);
        }
    }

    fn unregister(&mut self, id: i32) -> Result<(), Contradiction> {
        self.image.brokers.remove(&id).ok_or(Contradiction::NoBroker { id })?;
        self.change.registered.remove(&id);
        self.change.unregistered.insert(id);
        Ok(())
    }

    fn set_producer_ids(&mut self, next: i64) -> Result<(), Contradiction> {
        let from = self.image.next_producer_id;
        if next < from {
            return Err(Contradiction::ProducerIds { from, to: next });
        }
        self.image.next_producer_id = next;
        self.change.has_producer_ids |= next > from;
        Ok(())
    }

    fn topic_id(&self, name: &str) -> Option<Uuid> {
        match &self.open {
            Some(open) if open.topic.name == name => Some(open.topic.id),
            _ => self.image.topic(name).map(|topic| topic.id),
        }
    }

    /// Opens topic `id` for modification.
    fn open(&mut self, id: Uuid) -> Result<&mut OpenTopic, Contradiction> {
        let open = match self.open.take() {
            Some(open) if open.topic.id == id => open,
            other => {
                self.open = other;
                self.close_topic();
                let topic = self.image.remove(id).ok_or(Contradiction::NoTopic { id })?;
                OpenTopic { topic: Arc::unwrap_or_clone(topic), settings: None }
            }
        };
        Ok(self.open.insert(open))
    }

    fn close_topic(&mut self) {
        let Some(OpenTopic { mut topic, settings }) = self.open.take() else { return };
        if let Some(settings) = settings {
            let settings = settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let config = settings::resolve(&self.image.config, &topic.name, settings);
            if *config != *topic.config {
                self.change.configured.insert(topic.id);
            }
            topic.config = self.configs.share(config);
        }
        self.image.insert(Arc::new(topic));
    }

    /// Moves the pending changes into the image, except those that [`resolve`](Self::resolve) makes.
    fn close(&mut self) {
        self.close_topic();
        if let Some(stored) = self.dynamic.take() {
            self.image.config = Arc::new(self.image.file.with_stored_dynamic(stored, |_, _| {}));
            self.change.is_broker_configured = true;
            self.stale = self.image.topics().map(|topic| topic.id).collect();
        }
    }
}

#[cfg(test)]
mod tests;
