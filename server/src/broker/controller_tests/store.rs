//! Test helpers that read and change the nodes in ZooKeeper or etcd.

use thalweg_controller::testing::node::{self, BrokerNode, StateNode, TopicNode, path};
use thalweg_controller::testing::{Op, cluster};
use thalweg_protocol::control::{AlterPartitionRequest, PartitionAlteration, TopicAlteration};

use super::*;

impl Rig {
    pub(super) fn write(&self, ops: &[Op]) {
        self.store.change(ops);
        self.settle();
    }

    pub(super) fn data(&self, path: &str) -> Option<Vec<u8>> {
        self.store.data(path)
    }

    /// A node and all its descendants.
    pub(super) fn dump(&self, path: &str) -> Vec<(String, Vec<u8>)> {
        let children = self.store.children(path);
        let below = children.iter().flat_map(|child| self.dump(&format!("{path}/{child}")));
        below.chain([(path.to_owned(), self.data(path).unwrap())]).collect()
    }

    pub(super) fn node<T: serde::de::DeserializeOwned>(&self, path: &str) -> T {
        node::read(path, &self.data(path).unwrap()).unwrap()
    }

    pub(super) fn replicas(&self, topic: &str, index: i32) -> Vec<i32> {
        self.node::<TopicNode>(&path::topic(topic)).partitions[&index.to_string()].clone()
    }

    /// The leader of a topic's first partition, as broker 1 reports it to clients.
    pub(super) fn leader(&self, topic: &str) -> Option<i32> {
        Some(self.brokers[0].metadata.image().topic(topic)?.state(0)?.leader)
    }

    /// Changes nodes without triggering watches.
    pub(super) fn write_unnoticed(&self, ops: &[Op]) {
        self.store.change_unnoticed(ops);
    }

    pub(super) fn state(&self, topic: &str) -> StateNode {
        self.node(&path::state(topic, 0))
    }

    /// Broker 1's AlterPartition for `t-0`. Returns the error of the whole request.
    pub(super) fn alter(
        &self,
        broker_epoch: i64,
        leader_epoch: i32,
        partition_epoch: i32,
        isr: &[i32],
    ) -> i16 {
        let new_isr = isr.to_vec();
        let requested = PartitionAlteration {
            index: 0,
            leader_epoch,
            new_isr,
            leader_recovery_state: 0,
            partition_epoch,
        };
        let topics = vec![TopicAlteration { name: "t".to_owned(), partitions: vec![requested] }];
        let request = AlterPartitionRequest { broker_id: 1, broker_epoch, topics };
        self.connected(async move |mut peer| peer.request(&request).await.unwrap().error_code)
    }

    pub(super) fn broker_epoch(&self) -> i64 {
        cluster(&self.brokers[0].lifecycle).broker_epoch().unwrap()
    }

    /// Registers a broker that runs Kafka or Thalweg 0.3.0, and never responds.
    pub(super) fn register_older_broker(&self, id: i32) {
        self.write(&[Op::create(path::broker(id), node::write(&BrokerNode::new(&[], None, 0)))]);
    }

    pub(super) fn fail_over(&self) {
        self.write(&[Op::delete(path::CONTROLLER)]);
    }
}

/// A topic without an id, whose one partition has these replicas, and this `state` node if any.
pub(super) fn old_topic(name: &str, replicas: &[i32], state: Option<&str>) -> Vec<Op> {
    let mut ops =
        vec![Op::create(path::topic(name), format!(r#"{{"version":1,"partitions":{{"0":{replicas:?}}}}}"#))];
    if let Some(state) = state {
        ops.extend([path::partitions(name), path::partition(name, 0)].map(|path| Op::create(path, "")));
        ops.push(Op::create(path::state(name, 0), state));
    }
    ops
}

pub(super) fn led_by(leader: i32) -> String {
    format!(r#"{{"version":1,"leader":{leader},"leader_epoch":3,"controller_epoch":1,"isr":[{leader}]}}"#)
}

pub(super) fn plan(entries: &[(&str, i32, &[i32])]) -> String {
    let entry = |(topic, index, replicas): &(&str, i32, &[i32])| {
        format!(r#"{{"topic":"{topic}","partition":{index},"replicas":{replicas:?},"log_dirs":["any"]}}"#)
    };
    format!(r#"{{"version":1,"partitions":[{}]}}"#, entries.iter().map(entry).collect::<Vec<_>>().join(","))
}
