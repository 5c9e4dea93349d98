//! Reads topics from ZooKeeper, for a broker whose metadata may lag behind the controller.
//!
//! Every read follows a `sync`: this session's ZooKeeper server may lag behind the controller's, and would then report a new
//! topic as absent.

use std::collections::BTreeSet;

use thalweg_node_store::StoreError;
use uuid::Uuid;

use super::configs::{self, Settings};
use super::membership::Cluster;
use crate::error::ClusterError;
use crate::node::{self, StateNode, TopicNode, path};

impl Cluster {
    /// The settings of the topic with this name and id. None: it was deleted, or the name belongs to another topic now.
    ///
    /// # Errors
    /// [`ClusterError`]; a connection loss is retried.
    pub async fn topic_settings(&self, name: &str, id: Uuid) -> Result<Option<Settings>, ClusterError> {
        let (config_path, topic_path) = (path::config(&format!("topics/{name}")), path::topic(name));
        // Settings are written before a topic's node and removed after it. So if the node still has this id after they were
        // read, they are this topic's.
        let read = self.zk.with_retries(|zk| {
            let (synced, config, topic) =
                (zk.sync(), zk.get(&config_path, false), zk.get(&topic_path, false));
            async move {
                synced.await?;
                Ok((config.await?, topic.await?))
            }
        });
        let (config, Some((topic, _))) = read.await? else { return Ok(None) };
        let stored_id = node::read::<TopicNode>(&topic_path, &topic)?.id();
        // Topics from before Kafka 2.8 may lack an id in the request, in ZooKeeper, or in both.
        if !id.is_nil() && stored_id.is_some_and(|stored| !stored.is_nil() && stored != id) {
            return Ok(None);
        }
        configs::parse(&config_path, &config.unwrap_or_default().0).map(Some)
    }

    /// The partitions that a topic has: none if it does not exist or is being deleted.
    ///
    /// # Errors
    /// As [`topic_settings`](Self::topic_settings).
    pub async fn existing_partitions(&self, name: &str) -> Result<BTreeSet<i32>, ClusterError> {
        let (mark_path, topic_path) = (path::delete_topic(name), path::topic(name));
        let read = self.zk.with_retries(|zk| {
            let (synced, mark, topic) = (zk.sync(), zk.exists(&mark_path, false), zk.get(&topic_path, false));
            async move {
                synced.await?;
                Ok((mark.await?, topic.await?))
            }
        });
        let (mark, topic) = read.await?;
        // With `delete.topic.enable=false` the controller removes the deletion mark, and the topic stays.
        let is_deleted = mark.is_some() && self.candidate.config.deletes_topics;
        let Some((topic, _)) = topic.filter(|_| !is_deleted) else { return Ok(BTreeSet::new()) };
        let topic = node::read::<TopicNode>(&topic_path, &topic)?;
        Ok(topic.partitions.keys().filter_map(|index| index.parse().ok()).collect())
    }

    /// The leader epoch of a partition of the topic with this name and id. None if it has never had a leader,
    /// or the topic is gone or being deleted.
    ///
    /// # Errors
    /// As [`topic_settings`](Self::topic_settings).
    pub(crate) async fn leader_epoch(
        &self,
        name: &str,
        id: Uuid,
        index: i32,
    ) -> Result<Option<i32>, ClusterError> {
        let (state_path, mark_path, topic_path) =
            (path::state(name, index), path::delete_topic(name), path::topic(name));
        // The topic's node is read last: if it still has this id, the nodes read before belonged to this topic.
        let read = self.zk.with_retries(|zk| {
            let (synced, state) = (zk.sync(), zk.get(&state_path, false));
            let (mark, topic) = (zk.exists(&mark_path, false), zk.get(&topic_path, false));
            async move {
                synced.await?;
                Ok((state.await?, mark.await?, topic.await?))
            }
        });
        let (Some((state, _)), None, Some((topic, _))) = read.await? else { return Ok(None) };
        if node::read::<TopicNode>(&topic_path, &topic)?.id() != Some(id) {
            return Ok(None);
        }
        Ok(Some(node::read::<StateNode>(&state_path, &state)?.leader_epoch))
    }

    /// Whether a broker has a registration.
    ///
    /// # Errors
    /// As [`topic_names`](Self::topic_names).
    pub(crate) async fn is_registered(&self, broker: i32) -> Result<bool, StoreError> {
        let path = path::broker(broker);
        self.zk.with_retries(|zk| zk.sync()).await?;
        Ok(self.zk.with_retries(|zk| zk.exists(&path, false)).await?.is_some())
    }

    /// The names of all topics that are not being deleted.
    ///
    /// # Errors
    /// As [`StoreError`]; a connection loss is retried.
    pub async fn topic_names(&self) -> Result<BTreeSet<String>, StoreError> {
        self.zk.with_retries(|zk| zk.sync()).await?;
        let names = self.zk.with_retries(|zk| zk.children(path::TOPICS, false)).await?;
        let mut names: BTreeSet<String> = names.into_iter().collect();
        for deleted in self.zk.with_retries(|zk| zk.children(path::DELETE_TOPICS, false)).await? {
            names.remove(&deleted);
        }
        Ok(names)
    }

    /// The names of the topics whose deletion has begun and not ended.
    ///
    /// # Errors
    /// As [`topic_names`](Self::topic_names).
    pub(crate) async fn topics_being_deleted(&self) -> Result<Vec<String>, StoreError> {
        if !self.candidate.config.deletes_topics {
            return Ok(Vec::new());
        }
        self.zk.with_retries(|zk| zk.sync()).await?;
        let names = self.zk.with_retries(|zk| zk.children(path::DELETE_TOPICS, false)).await?;
        let stats = |name: &String| {
            (self.zk.exists(&path::topic(name), false), self.zk.exists(&path::delete_topic(name), false))
        };
        let (in_flight, mut deleted) = (Vec::from_iter(names.iter().map(stats)), Vec::new());
        for (name, (topic, mark)) in names.into_iter().zip(in_flight) {
            // A mark that is older than its topic is left over from an earlier one.
            let (topic, mark) = (topic.await?, mark.await?);
            if topic.is_none_or(|topic| mark.is_some_and(|mark| topic.czxid <= mark.czxid)) {
                deleted.push(name);
            }
        }
        Ok(deleted)
    }

    /// Whether a controller sends metadata for this partition: it has had a leader, and its topic is not being deleted.
    ///
    /// # Errors
    /// As [`topic_names`](Self::topic_names).
    pub async fn is_announced(&self, topic: &str, index: i32) -> Result<bool, StoreError> {
        let exists = async |path: String| self.zk.with_retries(|zk| zk.exists(&path, false)).await;
        Ok(exists(path::state(topic, index)).await?.is_some()
            && exists(path::delete_topic(topic)).await?.is_none())
    }
}
