//! Counts the writes of admin operations to ZooKeeper or etcd, so that a broker can fail right after a given one.

use crate::control::Nodes;

/// The nodes that admin operations write. Sessions and the brokers' own records change at other times, and would shift the count.
const WATCHED: [&str; 5] =
    ["/brokers/topics", "/admin", "/config", "/kafka-acl", "/thalweg/missed_deletions"];

pub struct Tripwire {
    pub broker: i32,
    writes_left: usize,
    nodes: Nodes,
    revision: i64,
    /// Each watched node, with the transaction that wrote it last.
    seen: Vec<(String, i64)>,
}

impl Tripwire {
    pub fn new(nodes: Nodes, broker: i32, writes: usize) -> Tripwire {
        Tripwire { broker, writes_left: writes, revision: nodes.revision(), seen: watched(&nodes), nodes }
    }

    /// Whether the last of the writes has been applied. Call it whenever the store has run. Pipelined writes that reach the store
    /// together count as one.
    pub fn is_tripped(&mut self) -> bool {
        if std::mem::replace(&mut self.revision, self.nodes.revision()) != self.revision {
            let before = std::mem::replace(&mut self.seen, watched(&self.nodes));
            self.writes_left -= usize::from(before != self.seen);
        }
        self.writes_left == 0
    }
}

fn watched(nodes: &Nodes) -> Vec<(String, i64)> {
    let (mut paths, mut found) = (WATCHED.map(str::to_owned).to_vec(), Vec::new());
    while let Some(path) = paths.pop() {
        let Some(stat) = nodes.stat(&path) else { continue };
        paths.extend(nodes.children(&path).iter().map(|child| format!("{path}/{child}")));
        found.push((path, stat.mzxid));
    }
    found
}
