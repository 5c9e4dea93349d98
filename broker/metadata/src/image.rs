//! The immutable metadata image that every request is served from.
//!
//! Images share the topics and ACLs that they have in common, so a change to one costs little however many there are. Reading
//! takes no lock.

mod quorum_state;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use rpds::{HashTrieMapSync, RedBlackTreeMapSync};
use thalweg_config::{BrokerConfig, GroupOverrides, GroupSettings, TopicConfig};
use thalweg_engine_core::id::PartitionId;
use thalweg_net::Endpoint;
use thalweg_runtime::bounds::DISPOSED_ENTRIES_MIN;
use thalweg_runtime::drop_off_shard;
use thalweg_runtime::occupancy::Occupancy;
use uuid::Uuid;

use crate::acl::Acls;
use crate::broker::{Broker, BrokerInfo};
use crate::delegation::Tokens;
use crate::features::{Features, feature};
use crate::groups::Groups;
use crate::internal_topic::InternalTopic;
use crate::metric_names::MetricNames;
use crate::partition::{Partition, Placements};
use crate::pending_deletion::PendingDeletions;
use crate::quota::Quotas;
use crate::users::Users;
pub(crate) use quorum_state::{QuorumState, SettingsByName};

/// One topic.
#[derive(Debug, Clone)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
    /// The partitions, in index order.
    pub partitions: Vec<Partition>,
    pub config: Arc<TopicConfig>,
    /// The creation time in wall-clock ms, or the time of a later metadata snapshot.
    pub created_ms: i64,
}

impl Topic {
    /// Whether the name is one that only the broker itself creates.
    pub fn is_internal_name(name: &str) -> bool {
        InternalTopic::named(name).is_some()
    }

    pub fn is_internal(&self) -> bool {
        Topic::is_internal_name(&self.name)
    }

    /// The id of partition `index`, if there is one.
    pub fn partition(&self, index: i32) -> Option<PartitionId> {
        let slot = usize::try_from(index).ok()?;
        self.partitions.get(slot).map(|_| PartitionId { topic: self.id, index })
    }

    /// The ids of all partitions, in index order.
    pub fn partition_ids(&self) -> impl Iterator<Item = PartitionId> + '_ {
        (0..).zip(&self.partitions).map(|(index, _)| PartitionId { topic: self.id, index })
    }

    /// The state of partition `index`, if there is one.
    pub fn state(&self, index: i32) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index).ok()?)
    }

    /// The partitions from index `first` on that have no leader. On a standalone broker these are the ones without a log.
    pub fn missing_logs(&self, first: usize) -> impl Iterator<Item = PartitionId> + '_ {
        let partitions = self.partition_ids().zip(&self.partitions).skip(first);
        partitions.filter(|(_, partition)| !partition.has_leader()).map(|(id, _)| id)
    }
}

/// The topics of an image.
#[derive(Debug, Clone, Default)]
struct Topics {
    by_name: RedBlackTreeMapSync<String, Arc<Topic>>,
    by_id: HashTrieMapSync<Uuid, Arc<Topic>>,
    metric_names: MetricNames,
}

/// After a change to many topics, the last reader of the old image would have to free them all.
impl Drop for Topics {
    fn drop(&mut self) {
        if self.by_name.size() >= DISPOSED_ENTRIES_MIN {
            drop_off_shard((take(&mut self.by_name), take(&mut self.by_id), take(&mut self.metric_names)));
        }
    }
}

/// An immutable snapshot of the brokers, topics, settings, ACLs and quotas.
#[derive(Debug, Clone)]
pub struct MetadataImage {
    /// This broker.
    pub broker: BrokerInfo,
    pub(crate) brokers: BTreeMap<i32, Arc<Broker>>,
    pub(crate) controller: Option<i32>,
    /// The effective configuration: `server.properties`, overridden by the dynamic settings.
    pub config: Arc<BrokerConfig>,
    /// The configuration of `server.properties` only.
    pub(crate) file: Arc<BrokerConfig>,
    topics: Topics,
    /// Every producer id below this may have been allocated.
    pub next_producer_id: i64,
    pub(crate) placements: Placements,
    pub pending_deletions: PendingDeletions,
    pub(crate) groups: Groups,
    /// Whether every broker that could coordinate groups can read the records of consumer groups (KIP-848)
    /// and share groups.
    pub(crate) allows_features: bool,
    pub(crate) features_epoch: i64,
    /// Whether a ZooKeeper cluster has a broker that runs Kafka, or may have run it last.
    pub(crate) has_kafka_brokers: bool,
    pub(crate) users: Users,
    pub(crate) quotas: Quotas,
    pub(crate) acls: Arc<Acls>,
    pub(crate) tokens: Tokens,
    /// None unless the metadata comes from KRaft controllers.
    pub(crate) quorum: Option<QuorumState>,
    /// Topic names whose directories in log.dirs are not served.
    pub withheld: Arc<BTreeSet<String>>,
}

impl MetadataImage {
    /// An image without topics or dynamic settings, with this broker as the controller.
    pub fn new(broker: BrokerInfo, file: Arc<BrokerConfig>) -> MetadataImage {
        MetadataImage {
            controller: Some(broker.id),
            brokers: BTreeMap::new(),
            placements: Placements::default(),
            broker,
            config: Arc::clone(&file),
            file,
            topics: Topics::default(),
            next_producer_id: 0,
            pending_deletions: PendingDeletions::default(),
            groups: Groups::default(),
            allows_features: true,
            features_epoch: 0,
            has_kafka_brokers: false,
            users: Users::default(),
            quotas: Quotas::default(),
            acls: Arc::default(),
            tokens: Tokens::default(),
            quorum: None,
            withheld: Arc::default(),
        }
    }

    /// An empty image of the same broker, for the records of KRaft controllers. It may replace this one.
    pub fn for_quorum(&self) -> MetadataImage {
        MetadataImage {
            quorum: Some(QuorumState::default()),
            acls: Arc::new(self.acls.emptied()),
            ..MetadataImage::new(self.broker.clone(), Arc::clone(&self.file))
        }
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.by_name.get(name)
    }

    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topics.by_id.get(&id)
    }

    /// The state of a partition, if it exists.
    pub fn partition_state(&self, id: PartitionId) -> Option<&Partition> {
        self.topic_by_id(id.topic)?.state(id.index)
    }

    /// The id of the partition with this topic name and index, if it exists.
    pub fn partition(&self, topic: &str, index: i32) -> Option<PartitionId> {
        self.topic(topic)?.partition(index)
    }

    /// All topics by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.by_name.values()
    }

    /// The topics' names by their metric names.
    pub fn metric_names(&self) -> MetricNames {
        self.topics.metric_names.clone()
    }

    /// The dynamic settings of a broker, or with an empty `id` the cluster's defaults. Those of other brokers are known only under
    /// KRaft controllers.
    pub fn stored_settings(&self, id: &str) -> BTreeMap<String, String> {
        let stored = self.config.stored();
        match id {
            "" => stored.cluster,
            id if id == self.broker.id.to_string() => stored.broker,
            id => self.quorum.as_ref().and_then(|quorum| quorum.brokers.get(id)).cloned().unwrap_or_default(),
        }
    }

    /// The kinds of groups that both this broker's settings and its cluster allow now.
    pub fn features(&self) -> Features {
        let groups = &self.config.groups;
        let is_allowed =
            |name| self.allows_features && (self.quorum.is_none() || self.feature_level(name) > 0);
        Features {
            consumer_groups: groups.consumer.enabled && is_allowed(feature::GROUP),
            share_groups: groups.share.enabled && is_allowed(feature::SHARE),
        }
    }

    /// The finalized features epoch, which increases with each change of the [`features`](Self::features)
    /// while this broker runs. Under KRaft controllers it is a metadata log offset at which the levels
    /// applied, so clients can compare it between brokers.
    pub fn features_epoch(&self) -> i64 {
        self.features_epoch
    }

    /// The effective settings of a group, whether it exists or not. It does not allocate.
    pub fn group_settings(&self, group: &str) -> GroupSettings {
        self.config.groups.settings(self.group_overrides(group).unwrap_or(&GroupOverrides::default()))
    }

    /// A group's parsed dynamic settings, if it has any.
    pub fn group_overrides(&self, group: &str) -> Option<&GroupOverrides> {
        self.groups.get(group)
    }

    /// A group's dynamic settings as the stored strings.
    pub fn stored_group_settings(&self, group: &str) -> BTreeMap<String, String> {
        self.groups.get(group).map(|own| own.stored().clone()).unwrap_or_default()
    }

    /// The groups that have settings of their own, by id.
    pub fn configured_groups(&self) -> impl ExactSizeIterator<Item = &str> {
        self.groups.names()
    }

    /// A user's SCRAM credentials.
    pub fn user_settings(&self, user: &str) -> Option<&BTreeMap<String, String>> {
        self.users.get(user)
    }

    /// All users with credentials.
    pub fn users(&self) -> impl Iterator<Item = (&str, &BTreeMap<String, String>)> {
        self.users.iter()
    }

    /// How full the table of [`users`](Self::users) is.
    pub fn user_occupancy(&self) -> Occupancy {
        self.users.occupancy()
    }

    /// The client quotas.
    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// The ACLs. They apply only if an authorizer is configured.
    pub fn acls(&self) -> &Arc<Acls> {
        &self.acls
    }

    /// Delegation tokens.
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// All registered brokers by id, including this one once its listeners are open.
    pub fn brokers(&self) -> &BTreeMap<i32, Arc<Broker>> {
        &self.brokers
    }

    /// The id of the controller, if it is known.
    pub fn controller(&self) -> Option<i32> {
        self.controller
    }

    /// Broker `id`, if it is registered and not fenced.
    pub fn live_broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.get(&id).map(|broker| &**broker).filter(|broker| !broker.is_fenced)
    }

    /// The address of broker `id` for a client that is connected to `listener`: that of its listener of the
    /// same name. None if the broker is not live, or has no such listener.
    pub fn endpoint_on(&self, id: i32, listener: &str) -> Option<&Endpoint> {
        self.live_broker(id)?.endpoints.get(listener)
    }

    /// Like [`endpoint_on`](Self::endpoint_on), by the listener's index in `server.properties`. It is for the
    /// inter-broker listener, whose name never changes.
    pub fn endpoint(&self, id: i32, listener: usize) -> Option<&Endpoint> {
        self.endpoint_on(id, &self.file.listeners.get(listener)?.name)
    }

    /// The live brokers that have a listener named `listener`, each with its address.
    pub fn nodes(&self, listener: &str) -> impl Iterator<Item = (&Broker, &Endpoint)> {
        let brokers = self.brokers.values();
        brokers.filter_map(move |broker| Some((&**broker, self.endpoint_on(broker.id, listener)?)))
    }

    /// Replicas of `partition` whose broker is not live, or has lost their log directory.
    pub fn offline_replicas<'a>(&'a self, partition: &'a Partition) -> impl Iterator<Item = i32> + 'a {
        let placement = &partition.placement;
        let is_online = move |id: i32| {
            let replica = self.live_broker(id).zip(placement.directory_of(id));
            replica.is_some_and(|(broker, directory)| broker.has_online_directory(directory))
        };
        placement.replicas.iter().copied().filter(move |id| !is_online(*id))
    }

    pub(crate) fn insert(&mut self, topic: Arc<Topic>) {
        match self.topics.by_name.get(&topic.name) {
            Some(replaced) => drop(self.topics.by_id.remove_mut(&replaced.id)),
            None => self.topics.metric_names.insert(&topic.name),
        }
        self.topics.by_name.insert_mut(topic.name.clone(), Arc::clone(&topic));
        self.topics.by_id.insert_mut(topic.id, topic);
    }

    pub(crate) fn remove(&mut self, id: Uuid) -> Option<Arc<Topic>> {
        let topic = Arc::clone(self.topics.by_id.get(&id)?);
        self.topics.by_id.remove_mut(&id);
        self.topics.by_name.remove_mut(&topic.name);
        self.topics.metric_names.remove(&topic.name);
        Some(topic)
    }
}
