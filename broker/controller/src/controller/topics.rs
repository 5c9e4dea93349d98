//! CreateTopics, CreatePartitions and DeleteTopics in a cluster: validated by the rules in `metadata`, then written to ZooKeeper.
//!
//! The controller reads these nodes like any others, so it makes no difference whether a request or a tool
//! wrote them. One request runs at a time and ends when the controller has read its nodes, so the next one is
//! validated against its result.

use std::time::Duration;

use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::bounds::PARTITIONS_PER_CREATION_MAX;
use thalweg_metadata::{
    ChangeError, Creation, CreationError, CreationFault, DeletionError, Expansion, ExpansionError,
    MetadataImage, MetricNames, PartitionBudget, REPLICAS_DEFAULT, ReplicaLayout, TopicRef, TopicSpec,
    validate_creation, validate_deletion, validate_expansion,
};
use thalweg_node_store::{Op, StoreError};
use uuid::Uuid;

use super::super::error::ClusterError;
use super::super::node::{self, ConfigNode, TopicNode, path};
use super::active::ActiveController;
use super::catalog::ClusterCatalog;
use super::fence::WriteError;
use super::state::State;
use crate::bounds::{CONTROLLER_REQUEST_TIMEOUT, METADATA_PROPAGATION_MAX, TOPIC_NODES_BYTES_MAX};

/// Why a change was not written to ZooKeeper.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    #[error("This is not the correct controller for this cluster.")]
    NotController,
    #[error("{0}")]
    Transient(String),
}

impl From<StoreError> for TopicError {
    fn from(error: StoreError) -> TopicError {
        match error {
            StoreError::Closed | StoreError::SessionExpired => TopicError::NotController,
            error => TopicError::Transient(error.to_string()),
        }
    }
}

impl From<ClusterError> for TopicError {
    fn from(error: ClusterError) -> TopicError {
        TopicError::Transient(error.to_string())
    }
}

impl From<TopicError> for ChangeError {
    fn from(error: TopicError) -> ChangeError {
        match error {
            TopicError::NotController => ChangeError::Closing,
            TopicError::Transient(what) => ChangeError::Storage(what),
        }
    }
}

impl From<TopicError> for CreationError {
    fn from(error: TopicError) -> CreationError {
        ChangeError::from(error).into()
    }
}

impl ActiveController {
    /// Creates topics, or only validates them. Returns one outcome for each, with its replication factor. Leaders are elected a
    /// little later: see [`wait_until_usable`](Self::wait_until_usable).
    pub async fn create_topics(
        &self,
        specs: &[TopicSpec],
        image: &MetadataImage,
        validate_only: bool,
    ) -> Vec<Result<(Creation, i16), CreationError>> {
        let _lock = self.admin_lock.acquire(1).await;
        let (mut names, mut budget) = (self.state.borrow().metric_names(), PartitionBudget::default());
        let mut responses = Vec::with_capacity(specs.len());
        let mut created = Vec::new();
        for spec in specs {
            let response = match budget.spend(spec, &image.config) {
                Ok(()) => self.create_topic(spec, image, &names, validate_only).await,
                Err(error) => Err(error),
            };
            if response.is_ok() {
                names.insert(&spec.name);
                created.extend((!validate_only).then_some(&spec.name));
            }
            responses.push(response);
        }
        self.has_read(|state| created.iter().all(|name| state.topic(name).is_some())).await;
        responses
    }

    async fn create_topic(
        &self,
        spec: &TopicSpec,
        image: &MetadataImage,
        names: &MetricNames,
        validate_only: bool,
    ) -> Result<(Creation, i16), CreationError> {
        let (replicas, overrides, config) = {
            let catalog = ClusterCatalog { state: &self.state.borrow(), image };
            let topic = validate_creation(spec, &catalog, names)?;
            catalog.check_tiering(&topic.config)?;
            let replicas = catalog.assign(&spec.name, topic.layout, || self.random());
            catalog
                .check_space(&spec.name, &replicas)
                .map_err(|message| CreationError::new(CreationFault::ReplicationFactor, message))?;
            (replicas, topic.overrides, topic.config)
        };
        let id = if validate_only { Uuid::nil() } else { node::new_topic_id(&self.io) };
        let thalweg_pinned = spec.assignments.iter().map(|(index, _)| *index).collect();
        let assignment = node::write(&TopicNode { thalweg_pinned, ..TopicNode::new(id, &replicas) });
        let settings = node::write(&ConfigNode { version: 1, config: overrides });
        check_size(&spec.name, assignment.len() + settings.len())
            .map_err(|message| CreationError::new(CreationFault::Policy, message))?;
        if !validate_only && !spec.assignments.is_empty() {
            self.state.borrow_mut().note_manual_assignment(&spec.name, id);
        }
        // Check ZooKeeper too: the controller's state lacks a topic whose node cannot be parsed, or that a
        // tool has just written.
        let is_free = !self.has_node(&path::topic(&spec.name)).await?;
        if !is_free || !validate_only && !self.write_topic(&spec.name, id, assignment, settings).await? {
            return Err(CreationError::exists(&spec.name));
        }
        let factor = replicas.first().map_or(-1, |first| i16::try_from(first.len()).unwrap_or(i16::MAX));
        let is_default = spec.replication_factor == -1
            && spec.assignments.is_empty()
            && image.config.replication_factor_default.is_none();
        let is_short = replicas.first().is_some_and(|first| first.len() < REPLICAS_DEFAULT);
        if is_default && is_short && !validate_only && !self.state.borrow().has_kafka_broker() {
            tracing::warn!(
                event = "topic_factor_lowered",
                "Created {} with replication factor {factor} instead of {REPLICAS_DEFAULT}, because the cluster has too few brokers. \
                 When more brokers have joined, add replicas with `thalweg replicate`.",
                spec.name
            );
        }
        Ok((Creation { id, partitions: replicas.len(), config }, factor))
    }

    /// Writes a topic and its settings in one transaction, which replaces any settings left by an earlier
    /// topic of that name. Returns false if the topic exists.
    async fn write_topic(
        &self,
        name: &str,
        id: Uuid,
        assignment: Vec<u8>,
        settings: Vec<u8>,
    ) -> Result<bool, TopicError> {
        let config = path::topic_config(name);
        let settings = match self.has_node(&config).await? {
            true => Op::set(config, settings, -1),
            false => Op::create(config, settings),
        };
        match self.fence.write(&self.zk, vec![Op::create(path::topic(name), assignment), settings]).await {
            Ok(_) => {}
            Err(WriteError::At(0, StoreError::NodeExists)) => return Ok(false),
            Err(cause) => self.confirm(name, cause, |found| found.id() == Some(id)).await?,
        }
        self.changed(&path::topic(name));
        Ok(true)
    }

    /// Adds partitions to topics, or only validates that. Returns one outcome for each.
    pub async fn create_partitions(
        &self,
        expansions: &[Expansion],
        image: &MetadataImage,
        validate_only: bool,
    ) -> Vec<Result<(), ExpansionError>> {
        let _lock = self.admin_lock.acquire(1).await;
        let (mut responses, mut room) = (Vec::with_capacity(expansions.len()), PARTITIONS_PER_CREATION_MAX);
        for expansion in expansions {
            let added = self.add_partitions(expansion, image, room, validate_only).await;
            responses.push(added.map(|count| room -= count));
        }
        responses
    }

    /// Adds partitions to one topic. Returns the number of new partitions.
    async fn add_partitions(
        &self,
        expansion: &Expansion,
        image: &MetadataImage,
        room: usize,
        validate_only: bool,
    ) -> Result<usize, ExpansionError> {
        let name = &expansion.topic;
        let (replicas, is_manual) = {
            let catalog = ClusterCatalog { state: &self.state.borrow(), image };
            let layout = validate_expansion(expansion, &catalog, room)?;
            let is_manual = matches!(layout, ReplicaLayout::Given(_));
            let replicas = catalog.assign(name, layout, || self.random());
            catalog
                .check_space(name, &replicas)
                .map_err(|message| ExpansionError::ReplicationFactor(message.into()))?;
            (replicas, is_manual)
        };
        let found = self.topic_node(name).await.map_err(ChangeError::from)?;
        let (mut topic, version) = found.ok_or_else(|| ExpansionError::NoTopic(name.clone()))?;
        let (there, added) = (topic.partitions.len(), replicas.len());
        topic.thalweg_pinned.extend((0..expansion.count).skip(there).filter(|_| is_manual));
        topic.partitions.extend((there..).map(|index| index.to_string()).zip(replicas));
        if i32::try_from(topic.partitions.len()) != Ok(expansion.count)
            || topic.partitions.len() != there + added
        {
            let what = format!("the partitions in {} differ from the controller's state", path::topic(name));
            return Err(ChangeError::Storage(what).into());
        }
        let data = node::write(&topic);
        check_size(name, data.len()).map_err(ExpansionError::TooLarge)?;
        if validate_only {
            return Ok(added);
        }
        if let Err(cause) = self.fence.write(&self.zk, vec![Op::set(path::topic(name), data, version)]).await
        {
            self.confirm(name, cause, |found| *found == topic).await.map_err(ChangeError::from)?;
        }
        self.changed(&path::topic(name));
        self.has_read(|state| state.topic(name).is_none_or(|topic| topic.partitions.len() >= there + added))
            .await;
        Ok(added)
    }

    /// Marks topics for deletion. Each is removed once its replicas are deleted. Returns their names and ids.
    pub async fn delete_topics(
        &self,
        topics: &[TopicRef],
        image: &MetadataImage,
    ) -> Vec<Result<(String, Uuid), DeletionError>> {
        let _lock = self.admin_lock.acquire(1).await;
        let mut responses = validate_deletion(topics, &ClusterCatalog { state: &self.state.borrow(), image });
        for response in &mut responses {
            if let Ok((name, _)) = response
                && let Err(error) = self.mark_for_deletion(name).await
            {
                *response = Err(ChangeError::from(error).into());
            }
        }
        self.reread_topics();
        let is_marked = |state: &State, name: &str| state.topic(name).is_none() || state.is_deleting(name);
        self.has_read(|state| responses.iter().flatten().all(|(name, _)| is_marked(state, name))).await;
        responses
    }

    async fn mark_for_deletion(&self, name: &str) -> Result<(), TopicError> {
        loop {
            match self.fence.write(&self.zk, vec![Op::create(path::delete_topic(name), "")]).await {
                Ok(_) | Err(WriteError::At(_, StoreError::NodeExists)) => return Ok(()),
                Err(WriteError::At(_, error)) => return Err(error.into()),
                Err(WriteError::Fenced) => return Err(TopicError::NotController),
                Err(WriteError::Unknown) => {}
            }
        }
    }

    /// Waits until the controller has read the nodes that a request has written.
    async fn has_read(&self, is_read: impl Fn(&State) -> bool) {
        self.wait_until(|| is_read(&self.state.borrow()), CONTROLLER_REQUEST_TIMEOUT).await;
    }

    async fn has_node(&self, path: &str) -> Result<bool, TopicError> {
        Ok(self.zk.with_retries(|zk| zk.exists(path, false)).await?.is_some())
    }

    /// Finds out whether a failed write of a topic's node was applied after all.
    async fn confirm(
        &self,
        name: &str,
        cause: WriteError,
        is_done: impl Fn(&TopicNode) -> bool,
    ) -> Result<(), TopicError> {
        match cause {
            WriteError::Fenced => Err(TopicError::NotController),
            WriteError::At(_, error) => Err(error.into()),
            WriteError::Unknown => match self.topic_node(name).await? {
                Some((found, _)) if is_done(&found) => Ok(()),
                _ => Err(TopicError::Transient(StoreError::ConnectionLoss.to_string())),
            },
        }
    }

    async fn topic_node(&self, name: &str) -> Result<Option<(TopicNode, i32)>, TopicError> {
        let path = path::topic(name);
        let found = self.zk.with_retries(|zk| zk.get(&path, false)).await?;
        Ok(found
            .map(|(data, stat)| node::read(&path, &data).map(|topic| (topic, stat.version)))
            .transpose()?)
    }

    /// Waits until clients can use a topic with this many partitions through any broker: each partition has a leader, and every
    /// live broker has the metadata. It waits until `deadline` at most, and for the brokers no longer than [`METADATA_PROPAGATION_MAX`], since a
    /// dead one may count as live for a while.
    pub async fn wait_until_usable(&self, name: &str, partitions: usize, deadline: Monotonic) {
        let left = || deadline.since(self.io.now());
        self.has_leaders(name, partitions, left()).await;
        self.wait_until(|| self.state.borrow().is_propagated(name), left().min(METADATA_PROPAGATION_MAX))
            .await;
    }

    async fn has_leaders(&self, name: &str, partitions: usize, limit: Duration) -> bool {
        let is_led = || {
            let state = self.state.borrow();
            let led = |topic: &super::state::Topic| {
                let leads = |partition: &super::partition::Partition| {
                    partition.leadership.as_ref().is_some_and(|there| there.leader >= 0)
                };
                topic.partitions.len() >= partitions && topic.partitions.values().all(leads)
            };
            state.topic(name).is_some_and(led)
        };
        self.wait_until(is_led, limit).await
    }

    /// Waits up to `limit` until the topic is completely deleted.
    pub async fn is_gone(&self, name: &str, limit: Duration) -> bool {
        self.wait_until(|| self.state.borrow().topic(name).is_none(), limit).await
    }
}

fn check_size(topic: &str, bytes: usize) -> Result<(), String> {
    if bytes <= TOPIC_NODES_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "The replica assignment and configuration of topic '{topic}' take {bytes} bytes, and the metadata store accepts at most \
         {TOPIC_NODES_BYTES_MAX}. Use fewer partitions or shorter configuration values."
    ))
}
