//! The cluster state according to the nodes in ZooKeeper or etcd.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;

use serde_json::Value;
use thalweg_controller::testing::node::{StateNode, TopicNode, path};
use thalweg_controller_model::SimulatedNodeStore;
use uuid::Uuid;

use super::observer::{Revision, State, View};
use crate::history::Partition;

/// A view of the cluster's nodes.
pub struct Nodes(pub Rc<dyn SimulatedNodeStore>);

impl Deref for Nodes {
    type Target = dyn SimulatedNodeStore;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl Nodes {
    fn json(&self, path: &str) -> Option<Value> {
        serde_json::from_slice(&self.data(path)?).ok()
    }

    pub fn controller(&self) -> Option<i32> {
        self.json("/controller")?["brokerid"].as_i64().map(|id| id as i32)
    }

    pub fn controller_epoch(&self) -> Option<i32> {
        self.json("/controller_epoch")?.as_i64().map(|epoch| epoch as i32)
    }

    /// The session that has registered a broker.
    pub fn session(&self, broker: i32) -> Option<i64> {
        self.stat(&format!("/brokers/ids/{broker}")).map(|stat| stat.owner)
    }

    fn revision(&self, topic: &str, index: &str) -> Option<(Partition, Revision)> {
        let partition =
            Partition { topic: topic.to_owned(), partition: index.parse().expect("a partition number") };
        let stat = self.stat(&path::state(topic, partition.partition))?;
        Some((partition, Revision { created: stat.czxid as u128, written: stat.mzxid }))
    }
}

impl View for Nodes {
    fn version(&self) -> i64 {
        self.0.revision()
    }

    fn revisions(&self) -> Vec<(Partition, Revision)> {
        let mut revisions = Vec::new();
        for topic in self.topics() {
            let indexes = self.children(&path::partitions(&topic));
            revisions.extend(indexes.iter().filter_map(|index| self.revision(&topic, index)));
        }
        revisions
    }

    fn read_state(&self, partition: &Partition) -> State {
        let node = self.json(&path::state(&partition.topic, partition.partition));
        let StateNode { leader, leader_epoch, isr, .. } =
            serde_json::from_value(node.unwrap_or_default()).expect("a state node");
        State { leader, leader_epoch, isr, ..State::default() }
    }

    fn topics(&self) -> Vec<String> {
        self.children("/brokers/topics")
    }

    fn topic_id(&self, topic: &str) -> Option<Uuid> {
        serde_json::from_slice::<TopicNode>(&self.data(&path::topic(topic))?).ok()?.id()
    }

    fn deletions(&self) -> Vec<String> {
        self.children("/admin/delete_topics")
    }

    fn topic_setting(&self, topic: &str, key: &str) -> Option<String> {
        self.json(&format!("/config/topics/{topic}"))?["config"][key].as_str().map(str::to_owned)
    }

    fn assignments(&self, topic: &str) -> Option<(BTreeMap<i32, Vec<i32>>, bool)> {
        let mut node = self.json(&path::topic(topic))?;
        let has = |key: &str| node[key].as_object().is_some_and(|moving| !moving.is_empty());
        let is_moving = has("adding_replicas") || has("removing_replicas");
        Some((serde_json::from_value(node["partitions"].take()).ok()?, is_moving))
    }

    fn registration(&self, broker: i32) -> Option<i64> {
        self.stat(&format!("/brokers/ids/{broker}")).map(|stat| stat.czxid)
    }

    fn is_live(&self, broker: i32) -> bool {
        self.session(broker).is_some()
    }
}
