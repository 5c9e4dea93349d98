//! Reads changes from ZooKeeper into the controller's state.
//!
//! A node that cannot be parsed is left untouched, and affects only its own broker, topic or partition.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_engine_core::format::topic_id;
use thalweg_node_store::{Op, Stat, StoreError};
use thalweg_runtime::{InTurns, Turns};
use uuid::Uuid;

use super::super::super::node::{self, BrokerNode, ConfigNode, LogDirEventNode, StateNode, TopicNode, path};
use super::super::assignment::Assignment;
use super::super::fence::WriteError;
use super::super::outbox::Name;
use super::super::partition::{Leadership, Partition};
use super::listing::Listing;
use super::{ActiveController, Failure, walk};
use crate::bounds::PARTITIONS_PER_BATCH_MAX;

/// Whether an out-of-sync replica may be elected when no in-sync one is available.
const UNCLEAN: &str = "unclean.leader.election.enable";

impl ActiveController {
    pub(super) async fn read_brokers(&self) -> Result<(), Failure> {
        let names = self.zk.with_retries(|zk| zk.children(path::BROKERS, true)).await?;
        let ids: Vec<i32> = names.iter().filter_map(|name| name.parse().ok()).collect();
        let paths: Vec<String> = ids.iter().map(|id| path::broker(*id)).collect();
        let mut found = BTreeMap::new();
        for ((id, path), there) in ids.into_iter().zip(&paths).zip(self.zk.get_all(&paths, true).await?) {
            // An empty node is being registered. Its watch fires when it gets its data.
            let Some((data, stat)) = there.filter(|(data, _)| !data.is_empty()) else { continue };
            match node::read::<BrokerNode>(path, &data) {
                Ok(node) => drop(found.insert(id, (stat.czxid, node))),
                Err(error) => tracing::error!(
                    event = "broker_node_invalid",
                    "Ignoring broker {id} until its registration in the metadata store is corrected: {error}"
                ),
            }
        }
        let live: Vec<i32> = found.keys().copied().collect();
        let known: Vec<i32> = self.state.borrow().brokers().keys().copied().collect();
        if live != known {
            tracing::info!("[Controller id={}] Live brokers changed from {known:?} to {live:?}", self.id);
        }
        walk::set_brokers(&self.io, &self.state, found).await;
        Ok(())
    }

    pub(super) async fn read_group_records_mark(&self) -> Result<(), Failure> {
        let mark = self.zk.with_retries(|zk| zk.exists(path::GROUP_RECORDS, true)).await?;
        self.state.borrow_mut().set_group_records(mark.is_some());
        Ok(())
    }

    /// Reads the topics that have changed, and lists all of them if that is due. Returns whether there was anything to read.
    pub(super) async fn read_due_topics(&self) -> Result<bool, Failure> {
        if self.unread.topics.get() && self.deferrals.may_list(self.io.now()) {
            self.read_topics().await?;
        } else if self.unread.changed.borrow().is_empty() {
            return Ok(false);
        } else {
            self.read_changed_topics().await?;
        }
        Ok(true)
    }

    /// Lists the topics, and reads those that are new or have changed.
    pub(super) async fn read_topics(&self) -> Result<(), Failure> {
        self.unread.topics.set(false);
        let names = self.zk.with_retries(|zk| zk.children(path::TOPICS, true)).await?;
        let count = names.len();
        let Listing { mut new, gone } = Listing::compare(&self.io, &self.state, names).await;
        gone.iter().for_each_in_turns(&self.io, |name| self.state.borrow_mut().forget_topic(name)).await;
        self.unread.changed.borrow_mut().append(&mut new);
        self.read_changed_topics().await?;
        self.deferrals.note_listing(count, self.io.now());
        Ok(())
    }

    /// Reads the topics that have changed, without a listing.
    pub(super) async fn read_changed_topics(&self) -> Result<(), Failure> {
        let changed = Vec::from_iter(self.unread.changed.take());
        for names in changed.chunks(PARTITIONS_PER_BATCH_MAX) {
            if let Err(failure) = self.read_topics_named(names).await {
                self.unread.changed.borrow_mut().extend(changed);
                return Err(failure);
            }
        }
        Ok(())
    }

    async fn read_topics_named(&self, names: &[String]) -> Result<(), Failure> {
        let paths: Vec<String> = names.iter().map(|name| path::topic(name)).collect();
        let (mut topics, mut states) = (Vec::new(), Vec::new());
        let mut turns = Turns::for_long_steps(&self.io);
        for ((name, path), there) in names.iter().zip(&paths).zip(self.zk.get_all(&paths, true).await?) {
            turns.step().await;
            let Some((data, stat)) = there else {
                self.state.borrow_mut().forget_topic(name);
                continue;
            };
            match node::read::<TopicNode>(path, &data) {
                Ok(topic) => {
                    let unknown = self.unknown_states(name, &topic);
                    states.extend(unknown.iter().map(|index| path::state(name, *index)));
                    topics.push((name, topic, stat.version, unknown));
                }
                Err(error) => tracing::error!(
                    event = "topic_node_invalid",
                    "Ignoring topic {name} until its node is corrected: {error}"
                ),
            }
        }
        // The states of many topics are requested together: a round trip for each topic would delay a failover.
        let mut found = Vec::with_capacity(states.len());
        for paths in states.chunks(PARTITIONS_PER_BATCH_MAX) {
            found.extend(self.zk.get_all(paths, false).await?);
        }
        let mut found = found.into_iter();
        for (name, topic, version, unknown) in topics {
            self.load_topic(name, topic, version, unknown.into_iter().zip(&mut found)).await?;
            self.io.yield_now().await;
        }
        Ok(())
    }

    /// The partitions whose `state` node has to be read. The controller knows the others, because it has read or written them.
    fn unknown_states(&self, name: &str, topic: &TopicNode) -> Vec<i32> {
        let state = self.state.borrow();
        let known = state.topic(name).filter(|known| !known.id.is_nil() && topic.id() == Some(known.id));
        let leadership = |index: &i32| known?.partitions.get(index)?.leadership.as_ref();
        indexes(topic).filter(|index| leadership(index).is_none()).collect()
    }

    /// `states` has the nodes of the partitions whose state is unknown.
    async fn load_topic(
        &self,
        name: &str,
        topic: TopicNode,
        version: i32,
        states: impl Iterator<Item = (i32, Option<(Vec<u8>, Stat)>)>,
    ) -> Result<(), Failure> {
        let (mut partitions, mut turns) = (BTreeMap::new(), Turns::new(&self.io));
        for (index, found) in states {
            partitions.insert(index, self.parse_state(&path::state(name, index), found).await?);
            turns.step().await;
        }
        for index in indexes(&topic) {
            partitions.entry(index).or_default().assigned = Assignment::read(&topic, index);
            turns.step().await;
        }
        let id = match topic.id() {
            Some(id) if !id.is_nil() => Some(id),
            None if topic.topic_id.is_some() => {
                tracing::error!(
                    event = "topic_node_invalid",
                    "Ignoring topic {name} until the topic_id in {} is corrected",
                    path::topic(name)
                );
                None
            }
            _ => {
                self.assign_topic_id(name, topic, version, partitions.values().any(Partition::has_state))
                    .await?
            }
        };
        if let Some(id) = id {
            self.state.borrow_mut().set_topic(name, id, partitions);
        }
        Ok(())
    }

    /// Writes an id into the node of a topic from before Kafka 2.8, or from a tool. None: ZooKeeper has rejected the write.
    async fn assign_topic_id(
        &self,
        name: &str,
        topic: TopicNode,
        version: i32,
        has_logs: bool,
    ) -> Result<Option<Uuid>, Failure> {
        // Reuse the known id, because a tool that rewrites the node may drop it. Otherwise use the hash of
        // the topic's name, by which brokers identify logs without an id.
        let known = self.state.borrow().topic(name).map(|known| known.id);
        let id = match has_logs {
            true => known.unwrap_or_else(|| topic_id::from_name(name)),
            false => node::new_topic_id(&self.io),
        };
        let topic = TopicNode { version: 3, topic_id: Some(topic_id::format(id)), ..topic };
        let path = path::topic(name);
        match self.fence.write(&self.zk, vec![Op::set(&path, node::write(&topic), version)]).await {
            Ok(_) => Ok(Some(id)),
            Err(WriteError::At(_, error)) if error != StoreError::BadVersion => {
                tracing::error!(
                    event = "topic_id_write_failed",
                    "Ignoring topic {name}: failed to write its id to {path}: {error}"
                );
                Ok(None)
            }
            Err(cause) => Err(Failure::write_failed(&path, cause)),
        }
    }

    /// Reads a partition's `state` node again. Returns whether there is one.
    pub(super) async fn read_state(&self, name: &Name) -> Result<bool, Failure> {
        let path = path::state(&name.0, name.1);
        let found = self.zk.with_retries(|zk| zk.get(&path, false)).await?;
        let stored = self.parse_state(&path, found).await?;
        let exists = stored.has_state();
        match stored.is_unreadable {
            true => self.state.borrow_mut().set_unreadable(name),
            false => self.state.borrow_mut().reread(name, stored.leadership),
        }
        Ok(exists)
    }

    /// Builds a partition from its `state` node. A node that cannot be parsed is watched until it is repaired.
    async fn parse_state(&self, path: &str, found: Option<(Vec<u8>, Stat)>) -> Result<Partition, StoreError> {
        let Some((data, stat)) = found else { return Ok(Partition::default()) };
        match node::read::<StateNode>(path, &data) {
            Ok(node) => {
                let leadership = Some(Leadership::read(&node, stat.version, stat.mzxid));
                Ok(Partition { leadership, ..Partition::default() })
            }
            Err(error) => {
                tracing::error!(
                    event = "partition_state_node_invalid",
                    "A partition is offline until its state node in the metadata store is corrected: {error}"
                );
                if self.zk.with_retries(|zk| zk.exists(path, true)).await? != Some(stat) {
                    self.changed(path);
                }
                Ok(Partition { is_unreadable: true, ..Partition::default() })
            }
        }
    }

    /// Handles log directory events. The broker's response to a full LeaderAndIsr shows which replicas have
    /// failed or recovered.
    pub(super) async fn read_log_dir_events(&self) -> Result<(), Failure> {
        let names = self.zk.with_retries(|zk| zk.children(path::LOG_DIR_EVENTS, true)).await?;
        let paths: Vec<String> =
            names.iter().map(|name| format!("{}/{name}", path::LOG_DIR_EVENTS)).collect();
        let mut brokers = BTreeSet::new();
        for (path, there) in paths.iter().zip(self.zk.get_all(&paths, false).await?) {
            match there.map(|(data, _)| node::read::<LogDirEventNode>(path, &data)).transpose() {
                Ok(event) => brokers.extend(event.map(|event| event.broker)),
                Err(error) => tracing::error!(
                    event = "log_dir_event_invalid",
                    "Skipping a log directory event: {error}"
                ),
            }
        }
        for broker in brokers {
            tracing::info!(
                "[Controller id={}] Broker {broker} reported a log directory event. Resending its partitions' roles.",
                self.id
            );
            self.state.borrow_mut().queue_all_roles(broker);
        }
        self.delete_nodes(paths).await
    }

    /// Reads `unclean.leader.election.enable` of the topics whose elections depend on it.
    pub(super) async fn read_unclean_settings(&self) -> Result<(), Failure> {
        let topics: Vec<_> = self.state.borrow().unknown_unclean_settings().into_iter().collect();
        let paths: Vec<String> = topics.iter().map(|topic| path::topic_config(topic)).collect();
        for ((topic, path), there) in topics.iter().zip(&paths).zip(self.zk.get_all(&paths, false).await?) {
            let data = there.map(|(data, _)| data).filter(|data| !data.is_empty());
            let own = data.and_then(|data| match node::read::<ConfigNode>(path, &data) {
                Ok(node) => node.config.get(UNCLEAN).map(|value| value.trim().eq_ignore_ascii_case("true")),
                Err(error) => {
                    tracing::error!(
                        event = "config_node_invalid",
                        "Unclean leader election is disabled for topic {topic} until its configuration in the metadata store is corrected: {error}"
                    );
                    Some(false)
                }
            });
            self.state.borrow_mut().set_unclean_allowed(topic, own.unwrap_or(self.allows_unclean.get()));
        }
        Ok(())
    }
}

fn indexes(topic: &TopicNode) -> impl Iterator<Item = i32> {
    topic.partitions.keys().filter_map(|index| index.parse().ok())
}
