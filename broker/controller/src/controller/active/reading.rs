//! Reads changes from ZooKeeper into the controller's state.
//!
//! A node that cannot be parsed is left untouched, and affects only its own broker, topic or partition.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_engine_core::format::topic_id;
use thalweg_node_store::{Op, Stat, StoreError};
use thalweg_runtime::InTurns;
use uuid::Uuid;

use super::super::super::node::{self, BrokerNode, ConfigNode, LogDirEventNode, StateNode, TopicNode, path};
use super::super::assignment::Assignment;
use super::super::fence::WriteError;
use super::super::outbox::Name;
use super::super::partition::{Leadership, Partition};
use super::listing::Listing;
use super::{ActiveController, Failure};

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
        self.state.borrow_mut().set_brokers(found);
        Ok(())
    }

    pub(super) async fn read_group_records_mark(&self) -> Result<(), Failure> {
        let mark = self.zk.with_retries(|zk| zk.exists(path::GROUP_RECORDS, true)).await?;
        self.state.borrow_mut().set_group_records(mark.is_some());
        Ok(())
    }

    /// Reads the topics that are new, and those that have changed.
    pub(super) async fn read_topics(&self) -> Result<(), Failure> {
        let changed = self.unread.changed.take();
        let read = self.read_new_topics_and(&changed).await;
        if read.is_err() {
            self.unread.changed.borrow_mut().extend(changed);
        }
        read
    }

    async fn read_new_topics_and(&self, changed: &BTreeSet<String>) -> Result<(), Failure> {
        let names = self.zk.with_retries(|zk| zk.children(path::TOPICS, true)).await?;
        let Listing { wanted, gone } = Listing::compare(&self.io, &self.state, names, changed).await;
        gone.iter().for_each_in_turns(&self.io, |name| self.state.borrow_mut().forget_topic(name)).await;
        let paths: Vec<String> = wanted.iter().map(|name| path::topic(name)).collect();
        let mut topics = Vec::new();
        for ((name, path), there) in wanted.iter().zip(&paths).zip(self.zk.get_all(&paths, true).await?) {
            let Some((data, stat)) = there else { continue };
            match node::read::<TopicNode>(path, &data) {
                Ok(topic) => topics.push((name, topic, stat.version)),
                Err(error) => tracing::error!(
                    event = "topic_node_invalid",
                    "Ignoring topic {name} until its node is corrected: {error}"
                ),
            }
        }
        // The states of all topics are requested together: a round trip for each topic would delay a failover.
        let states =
            topics.iter().flat_map(|(name, topic, _)| indexes(topic).map(|index| path::state(name, index)));
        let mut states = self.zk.get_all(&states.collect::<Vec<_>>(), false).await?.into_iter();
        for (name, topic, version) in topics {
            self.load_topic(name, topic, version, &mut states).await?;
            self.io.yield_now().await;
        }
        Ok(())
    }

    /// Takes one of `states` for each partition of the topic.
    async fn load_topic(
        &self,
        name: &str,
        topic: TopicNode,
        version: i32,
        states: impl Iterator<Item = Option<(Vec<u8>, Stat)>>,
    ) -> Result<(), Failure> {
        let mut partitions = BTreeMap::new();
        for (index, found) in indexes(&topic).zip(states) {
            let stored = self.parse_state(&path::state(name, index), found).await?;
            partitions.insert(index, Partition { assigned: Assignment::read(&topic, index), ..stored });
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
