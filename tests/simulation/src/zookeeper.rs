//! What ZooKeeper says of the cluster, read directly from its tree after every write.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::Value;
use thalweg_zookeeper::testing::SimulatedZooKeeper;
use thalweg_zookeeper::testing::node::StateNode;

use crate::check;
use crate::cluster::Cluster;
use crate::history::Partition;

/// A partition's `state` node.
#[derive(Clone, Debug)]
pub struct State {
    pub leader: i32,
    pub leader_epoch: i32,
    pub isr: Vec<i32>,
    /// The first epoch in which it has had this leader without interruption.
    pub leader_since: i32,
    created_zxid: i64,
    written_zxid: i64,
}

/// See the module.
pub struct Observer {
    zookeeper: Rc<SimulatedZooKeeper>,
    seen_zxid: Cell<i64>,
    states: RefCell<BTreeMap<Partition, State>>,
}

impl Observer {
    pub fn new(zookeeper: &Rc<SimulatedZooKeeper>) -> Observer {
        Observer { zookeeper: Rc::clone(zookeeper), seen_zxid: Cell::new(0), states: RefCell::default() }
    }

    /// Checks every state that was written since the last call.
    pub fn observe(&self, cluster: &Cluster) {
        let tree = self.zookeeper.tree.borrow();
        if self.seen_zxid.replace(tree.zxid) == tree.zxid {
            return;
        }
        let mut known = self.states.take();
        let mut states = BTreeMap::new();
        for topic in tree.children("/brokers/topics") {
            for index in tree.children(&format!("/brokers/topics/{topic}/partitions")) {
                let Some((data, stat)) =
                    tree.get(&format!("/brokers/topics/{topic}/partitions/{index}/state"))
                else {
                    continue;
                };
                let partition =
                    Partition { topic: topic.clone(), partition: index.parse().expect("a partition number") };
                let state = match known.remove(&partition).filter(|before| before.created_zxid == stat.czxid)
                {
                    Some(same) if same.written_zxid == stat.mzxid => same,
                    before => {
                        let StateNode { leader, leader_epoch, isr, .. } =
                            serde_json::from_slice(data).expect("a state node");
                        let same_leader = before.as_ref().filter(|before| before.leader == leader);
                        let leader_since = same_leader.map_or(leader_epoch, |before| before.leader_since);
                        let (created_zxid, written_zxid) = (stat.czxid, stat.mzxid);
                        let state =
                            State { leader, leader_epoch, isr, leader_since, created_zxid, written_zxid };
                        tracing::info!(
                            "{partition}: leader {leader}, epoch {leader_epoch}, ISR {:?}",
                            state.isr
                        );
                        check::state_change(cluster, &partition, before.as_ref(), &state);
                        state
                    }
                };
                states.insert(partition, state);
            }
        }
        self.states.replace(states);
    }

    pub fn state(&self, partition: &Partition) -> Option<State> {
        self.states.borrow().get(partition).cloned()
    }

    pub fn states(&self) -> BTreeMap<Partition, State> {
        self.states.borrow().clone()
    }

    fn json(&self, path: &str) -> Option<Value> {
        serde_json::from_slice(self.zookeeper.tree.borrow().get(path)?.0).ok()
    }

    pub fn children(&self, path: &str) -> Vec<String> {
        self.zookeeper.tree.borrow().children(path)
    }

    pub fn controller(&self) -> Option<i32> {
        self.json("/controller")?["brokerid"].as_i64().map(|id| id as i32)
    }

    pub fn controller_epoch(&self) -> Option<i32> {
        self.json("/controller_epoch")?.as_i64().map(|epoch| epoch as i32)
    }

    /// The session that has registered a broker.
    pub fn session(&self, broker: i32) -> Option<i64> {
        self.zookeeper.tree.borrow().get(&format!("/brokers/ids/{broker}")).map(|(_, stat)| stat.owner)
    }

    /// The transaction that has registered a broker.
    pub fn registration(&self, broker: i32) -> Option<i64> {
        self.zookeeper.tree.borrow().get(&format!("/brokers/ids/{broker}")).map(|(_, stat)| stat.czxid)
    }

    pub fn topic_setting(&self, topic: &str, key: &str) -> Option<String> {
        self.json(&format!("/config/topics/{topic}"))?["config"][key].as_str().map(str::to_owned)
    }

    /// The assignment of every partition of a topic, and whether one of them is being reassigned.
    fn assignments(&self, topic: &str) -> Option<(BTreeMap<i32, Vec<i32>>, bool)> {
        let mut node = self.json(&format!("/brokers/topics/{topic}"))?;
        let has = |key: &str| node[key].as_object().is_some_and(|moving| !moving.is_empty());
        let is_moving = has("adding_replicas") || has("removing_replicas");
        Some((serde_json::from_value(node["partitions"].take()).ok()?, is_moving))
    }

    pub fn replicas(&self, partition: &Partition) -> Vec<i32> {
        let assigned =
            self.assignments(&partition.topic).and_then(|(mut all, _)| all.remove(&partition.partition));
        assigned.unwrap_or_default()
    }

    /// Why the cluster is not at rest, if it is not: every partition needs a leader and a full ISR, and no reassignment or
    /// deletion may be pending.
    pub fn unsettled(&self) -> Option<String> {
        if let Some(topic) = self.children("/admin/delete_topics").first() {
            return Some(format!("topic {topic} is still marked for deletion"));
        }
        self.children("/brokers/topics").into_iter().find_map(|topic| {
            let (assignments, is_moving) = self.assignments(&topic)?;
            assignments.into_iter().find_map(|(index, replicas)| {
                let partition = Partition { topic: topic.clone(), partition: index };
                let state = self.state(&partition);
                let is_whole =
                    |state: &State| state.leader >= 0 && replicas.iter().all(|id| state.isr.contains(id));
                let is_settled = !is_moving && state.as_ref().is_some_and(is_whole);
                (!is_settled).then(|| {
                    format!("{partition} has replicas {replicas:?} and {state:?}; reassigning: {is_moving}")
                })
            })
        })
    }
}
