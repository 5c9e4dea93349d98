//! Replays metadata records onto an image. This is the only place that interprets them.
//!
//! The start, this broker's own changes and those of other brokers all come through here, so they cannot disagree. A record that
//! is inconsistent with earlier ones is an error. No I/O.
//!
//! Configurations are resolved late, because that is the most expensive step: a topic's when a record of another topic comes,
//! and what all topics inherit from the broker at the end, or [in batches](ImageBuilder::resolve).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use thalweg_config::DynamicConfig;
use thalweg_engine::format::metadata_record::{
    ConfigRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord,
};
use thalweg_engine::id::PartitionId;
use uuid::Uuid;

use crate::acl::record as acl_record;
use crate::broker::Broker;
use crate::error::Contradiction;
use crate::groups::GROUP_RESOURCE;
use crate::image::{MetadataImage, Topic};
use crate::partition::Partition;
use crate::pending_deletion::gone_topic;

/// The difference between two images.
#[derive(Debug, Clone, Default)]
pub struct MetadataDelta {
    /// New topics. Their partitions and settings are not listed separately.
    pub created: BTreeSet<Uuid>,
    /// Deleted topics, in their last state.
    pub removed: BTreeMap<Uuid, Arc<Topic>>,
    /// Partitions of the other topics.
    pub partitions: BTreeMap<PartitionId, PartitionDelta>,
    /// Topics whose effective configuration has changed.
    pub configured: BTreeSet<Uuid>,
    /// Whether this broker's settings have changed.
    pub is_broker_configured: bool,
    /// Brokers whose registration is new or has changed.
    pub registered: BTreeSet<i32>,
    /// Brokers that are gone.
    pub unregistered: BTreeSet<i32>,
    /// Whether producer ids were handed out.
    pub has_producer_ids: bool,
}

/// What has changed in a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionDelta {
    /// All of it.
    pub is_added: bool,
    /// Its leader, or only the leader's epoch.
    pub has_leader: bool,
    pub has_isr: bool,
    /// Its replicas, or which of them come, go or have failed.
    pub has_replicas: bool,
}

impl PartitionDelta {
    fn between(before: Option<&Partition>, after: &Partition) -> PartitionDelta {
        let Some(before) = before else { return PartitionDelta { is_added: true, ..Default::default() } };
        let (old, new) = (&before.placement, &after.placement);
        PartitionDelta {
            is_added: false,
            has_leader: (before.leader, before.leader_epoch) != (after.leader, after.leader_epoch),
            has_isr: old.isr != new.isr,
            has_replicas: !old.has_same_replicas(new),
        }
    }

    fn add(&mut self, later: PartitionDelta) {
        self.is_added |= later.is_added;
        self.has_leader |= later.has_leader;
        self.has_isr |= later.has_isr;
        self.has_replicas |= later.has_replicas;
    }
}

/// An image that records are being applied to.
pub struct ImageBuilder {
    image: MetadataImage,
    change: MetadataDelta,
    /// When the records that are applied next were written, by the wall clock, ms.
    pub now_ms: i64,
    /// The topic of the last record. The image still has its previous state.
    open: Option<OpenTopic>,
    /// All dynamic broker settings, if the image does not have some of them yet.
    dynamic: Option<DynamicConfig>,
    /// Topics that have not inherited the broker's changed settings yet.
    stale: Vec<Uuid>,
}

struct OpenTopic {
    topic: Topic,
    /// All of its settings, if any has changed.
    settings: Option<BTreeMap<String, String>>,
}

impl ImageBuilder {
    pub fn new(image: MetadataImage) -> ImageBuilder {
        ImageBuilder {
            image,
            change: MetadataDelta::default(),
            now_ms: 0,
            open: None,
            dynamic: None,
            stale: Vec::new(),
        }
    }

    /// Applies `records` in their order.
    ///
    /// # Errors
    /// The first that contradicts what was before it. Those before it are applied.
    pub fn apply_all<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(), Contradiction> {
        records.into_iter().try_for_each(|record| self.apply(record))
    }

    /// # Errors
    /// As [`apply_all`](Self::apply_all).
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
                self.register(broker);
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

    /// Applies `records`, which are about topic `id`, and returns the topic as it is then.
    ///
    /// # Errors
    /// As [`apply_all`](Self::apply_all).
    pub fn topic_after(&mut self, id: Uuid, records: &[MetadataRecord]) -> Result<Arc<Topic>, Contradiction> {
        self.apply_all(records)?;
        self.image().topic_by_id(id).cloned().ok_or(Contradiction::NoTopic { id })
    }

    /// The image after the records so far. Topics may still have what they inherited from the broker before.
    pub fn image(&mut self) -> &MetadataImage {
        self.close();
        &self.image
    }

    /// Resolves the inherited settings of up to `count` topics. Returns whether more are left.
    pub fn resolve(&mut self, count: usize) -> bool {
        self.close();
        for id in self.stale.split_off(self.stale.len().saturating_sub(count)) {
            let Some(topic) = self.image.topic_by_id(id) else { continue };
            let config = self.image.config.stored_topic_config(topic.config.stored(), |_, _| {});
            if *config != *topic.config {
                let topic = Topic { config, ..(**topic).clone() };
                self.image.insert(Arc::new(topic));
                self.change.configured.insert(id);
            }
        }
        !self.stale.is_empty()
    }

    /// The image after all records, and the delta.
    pub fn finish(mut self) -> (MetadataImage, MetadataDelta) {
        self.resolve(usize::MAX);
        let MetadataDelta { created, configured, .. } = &mut self.change;
        configured.retain(|id| !created.contains(id) && self.image.topic_by_id(*id).is_some());
        (self.image, self.change)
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
            config: Arc::clone(&self.image.config.topic_defaults),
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

    fn register(&mut self, record: &RegisterBrokerRecord) {
        let broker = Broker::from(record);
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

    fn set_config(&mut self, record: &ConfigRecord) {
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
        match (settings, &record.value) {
            (Some(settings), Some(value)) => drop(settings.insert(record.name.clone(), value.clone())),
            (Some(settings), None) => drop(settings.remove(&record.name)),
            (None, _) => {}
        }
    }

    /// None for a topic that is not there: Kafka leaves configs of removed topics behind.
    fn topic_settings(&mut self, name: &str) -> Option<&mut BTreeMap<String, String>> {
        let id = match &self.open {
            Some(open) if open.topic.name == name => open.topic.id,
            _ => self.image.topic(name)?.id,
        };
        let OpenTopic { topic, settings } = self.open(id).ok()?;
        Some(settings.get_or_insert_with(|| {
            topic.config.stored().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        }))
    }

    /// None for another broker, whose settings are not kept here.
    fn broker_settings(&mut self, name: &str) -> Option<&mut BTreeMap<String, String>> {
        let is_cluster = name.is_empty();
        if !is_cluster && name != self.image.broker.id.to_string() {
            return None;
        }
        let config = &self.image.config;
        Some(self.dynamic.get_or_insert_with(|| config.stored()).scope(is_cluster))
    }

    /// The topic `id`, to be changed.
    fn open(&mut self, id: Uuid) -> Result<&mut OpenTopic, Contradiction> {
        let open = match self.open.take() {
            Some(open) if open.topic.id == id => open,
            other => {
                self.open = other;
                self.close_topic();
                let topic = self.image.topic_by_id(id).ok_or(Contradiction::NoTopic { id })?;
                OpenTopic { topic: (**topic).clone(), settings: None }
            }
        };
        Ok(self.open.insert(open))
    }

    fn close_topic(&mut self) {
        let Some(OpenTopic { mut topic, settings }) = self.open.take() else { return };
        if let Some(settings) = settings {
            let settings = settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let config = self.image.config.stored_topic_config(settings, |_, _| {});
            if *config != *topic.config {
                self.change.configured.insert(topic.id);
            }
            topic.config = config;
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
mod tests {
    use thalweg_engine::format::metadata_record::{
        ProducerIdsRecord, RemoveTopicRecord, TopicRecord, UnregisterBrokerRecord,
    };

    use super::*;
    use crate::creation::{TopicSpec, plan};
    use crate::{BrokerInfo, Endpoint, Placement};

    fn created(name: &str, id: u128, settings: &[(&str, &str)]) -> Vec<MetadataRecord> {
        let image = MetadataImage::sample(1, &[("num.partitions", "2")]);
        let configs =
            settings.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect();
        let spec = TopicSpec { configs, ..TopicSpec::with_defaults(name.to_owned()) };
        plan(&spec, Uuid::from_u128(id), &image, &Default::default()).unwrap()
    }

    fn fold(
        image: MetadataImage,
        records: &[MetadataRecord],
    ) -> Result<(MetadataImage, MetadataDelta), Contradiction> {
        let mut fold = ImageBuilder::new(image);
        fold.apply_all(records)?;
        Ok(fold.finish())
    }

    fn folded(records: &[MetadataRecord]) -> Result<MetadataImage, Contradiction> {
        fold(MetadataImage::sample(1, &[]), records).map(|(image, _)| image)
    }

    fn removal(id: u128) -> MetadataRecord {
        RemoveTopicRecord { topic_id: Uuid::from_u128(id) }.into()
    }

    fn setting(resource_type: i8, resource_name: &str, name: &str, value: Option<&str>) -> MetadataRecord {
        let (resource_name, name, value) = (resource_name.into(), name.into(), value.map(str::to_owned));
        ConfigRecord { resource_type, resource_name, name, value }.into()
    }

    #[test]
    fn a_topic_that_is_removed_and_created_again_is_another_one() {
        let all = [created("t", 200, &[("retention.ms", "5")]), vec![removal(200)], created("t", 201, &[])];
        let image = folded(&all.concat()).unwrap();
        assert_eq!(image.topics().count(), 1);
        let topic = image.topic_by_id(Uuid::from_u128(201)).unwrap();
        assert!(topic.config.overrides.is_empty() && topic.partitions.len() == 2);
        assert!(image.pending_deletions.has(Uuid::from_u128(200), None));
    }

    #[test]
    fn a_topics_settings_are_its_own_and_over_those_of_its_broker() {
        let retention = |image: &MetadataImage, topic| image.topic(topic).unwrap().config.log.retention_ms;
        let both = [created("a", 200, &[("retention.ms", "5")]), created("b", 201, &[])].concat();
        let image = folded(&both).unwrap();
        let broker = |name, value| setting(ConfigRecord::BROKER, name, "log.retention.ms", value);
        let (image, change) = fold(image, &[broker("", Some("6")), broker("1", Some("7"))]).unwrap();
        assert_eq!((retention(&image, "a"), retention(&image, "b")), (Some(5), Some(7)));
        assert_eq!(change.configured, BTreeSet::from([Uuid::from_u128(201)]));
        let (image, _) = fold(image, &[broker("1", None), broker("2", Some("8"))]).unwrap();
        assert_eq!((retention(&image, "a"), retention(&image, "b")), (Some(5), Some(6)));
        let unset = setting(ConfigRecord::TOPIC, "a", "retention.ms", None);
        let (image, change) = fold(image, &[unset, broker("", None)]).unwrap();
        assert_eq!(retention(&image, "a"), image.file.topic_defaults.log.retention_ms);
        assert_eq!(change.configured.len(), 2);
    }

    #[test]
    fn a_change_names_what_was_there_and_is_different() {
        let image = folded(&[created("a", 200, &[]), created("b", 201, &[])].concat()).unwrap();
        let again = |topic, index, leader| {
            let all = created("x", topic, &[]);
            let MetadataRecord::Partition(record) = &all[1] else { panic!("{all:?}") };
            PartitionRecord { partition_id: index, leader, ..record.clone() }.into()
        };
        let records = [
            vec![again(200, 0, 1), again(200, 1, -1), again(200, 2, 1), again(201, 0, -1), removal(201)],
            created("c", 202, &[("retention.ms", "5")]),
            created("d", 203, &[]),
            vec![removal(203)],
        ];
        let (image, change) = fold(image, &records.concat()).unwrap();
        let ids = |ids: &[u128]| ids.iter().copied().map(Uuid::from_u128).collect::<Vec<_>>();
        assert!(change.created.iter().eq(&ids(&[202])) && change.removed.keys().eq(&ids(&[201])));
        assert!(change.configured.is_empty());
        let added = PartitionDelta { is_added: true, ..PartitionDelta::default() };
        let led = PartitionDelta { has_leader: true, ..PartitionDelta::default() };
        assert!(change.partitions.iter().map(|(id, change)| (id.index, *change)).eq([(1, led), (2, added)]));
        assert_eq!(image.topic("a").unwrap().partitions.len(), 3);
    }

    #[test]
    fn a_partition_moves_as_its_records_say_and_shares_its_lists() {
        let topic = Uuid::from_u128(200);
        let change = |index| PartitionChangeRecord::of(topic, index);
        let moving = PartitionChangeRecord {
            replicas: Some(vec![1, 2]),
            adding_replicas: Some(vec![2]),
            directories: Some(vec![PartitionRecord::LOST, Uuid::nil()]),
            ..change(0)
        };
        let led = PartitionChangeRecord { leader: Some(2), isr: Some(vec![2]), ..change(0) };
        let image = folded(&created("a", 200, &[])).unwrap();
        let before = image.topic("a").unwrap().partitions.clone();
        assert!(Arc::ptr_eq(&before[0].placement, &before[1].placement));
        let (image, change) = fold(image, &[moving.into(), led.into()]).unwrap();
        let after = &image.topic("a").unwrap().partitions[0];
        assert_eq!((after.leader, after.leader_epoch, after.partition_epoch), (2, 1, 2));
        let Placement { replicas, isr, adding, removing, lost } = &*after.placement;
        assert_eq!((&replicas[..], &isr[..], &adding[..]), (&[1, 2][..], &[2][..], &[2][..]));
        assert!(removing.is_empty() && *lost == [1]);
        let all = PartitionDelta { is_added: false, has_leader: true, has_isr: true, has_replicas: true };
        assert!(change.partitions.into_values().eq([all]));
    }

    #[test]
    fn brokers_come_and_go() {
        let broker = |id, rack: Option<&str>| -> MetadataRecord {
            let rack = rack.map(str::to_owned);
            let info = BrokerInfo { id, cluster_id: String::new(), rack };
            info.registration(vec![("A".into(), Endpoint { host: "h".into(), port: 9 })]).into()
        };
        let gone = |broker_id| UnregisterBrokerRecord { broker_id, broker_epoch: 0 }.into();
        let image = folded(&[broker(1, None), broker(2, None), broker(3, None)]).unwrap();
        assert_eq!(image.brokers()[&2].endpoints["A"].port, 9);
        let (image, change) = fold(image, &[broker(1, None), broker(2, Some("r")), gone(3)]).unwrap();
        assert!(change.registered.iter().eq(&[2]) && change.unregistered.iter().eq(&[3]));
        assert!(image.brokers().keys().eq(&[1, 2]));
        assert!(matches!(fold(image, &[gone(3)]), Err(Contradiction::NoBroker { id: 3 })));
    }

    #[test]
    fn contradictions_are_errors() {
        let twice = [created("t", 200, &[]), created("t", 201, &[])].concat();
        assert!(matches!(folded(&twice), Err(Contradiction::TopicTwice { .. })));
        assert!(matches!(folded(&[removal(9)]), Err(Contradiction::NoTopic { .. })));
        let mut gap = created("t", 200, &[]);
        gap.remove(1);
        assert!(matches!(folded(&gap), Err(Contradiction::PartitionOrder { index: 1, count: 0, .. })));
        let beyond =
            [created("t", 200, &[]), vec![PartitionChangeRecord::of(Uuid::from_u128(200), 2).into()]];
        assert!(matches!(folded(&beyond.concat()), Err(Contradiction::NoPartition { index: 2, .. })));
        let ids = |next_producer_id| {
            MetadataRecord::from(ProducerIdsRecord { broker_id: 1, broker_epoch: 0, next_producer_id })
        };
        assert!(matches!(folded(&[ids(2000), ids(1000)]), Err(Contradiction::ProducerIds { .. })));
        let lone = MetadataRecord::from(TopicRecord { name: "u".into(), topic_id: Uuid::from_u128(300) });
        assert!(folded(&[lone]).unwrap().topic("u").unwrap().partitions.is_empty());
    }
}
