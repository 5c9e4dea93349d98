//! What the balancer must never do, checked after every write to etcd or ZooKeeper, and that it comes to rest.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use thalweg_balance::Intent;
use thalweg_controller::testing::node::{TopicNode, path};

use crate::cluster::Cluster;
use crate::control::{Nodes, View};

/// Longer than the balancer's settling time and a partition's rest together.
const QUIET_MS: u64 = 4_000;

const RESTING_TIME_MAX_MS: u64 = 120_000;

#[derive(Default)]
pub struct BalancerWatch {
    topics: RefCell<BTreeMap<String, (i64, TopicNode)>>,
    /// The copies that the balancer has started.
    pub copies: Cell<usize>,
    /// When an assignment has last changed, in nanoseconds.
    pub changed_at: Cell<u64>,
}

impl BalancerWatch {
    pub fn observe(&self, cluster: &Cluster, nodes: &Nodes) {
        let mut known = self.topics.take();
        for topic in nodes.topics() {
            let Some(written) = nodes.stat(&path::topic(&topic)).map(|stat| stat.mzxid) else { continue };
            let node = match known.remove(&topic) {
                Some((same, node)) if same == written => node,
                before => {
                    let Some(now) =
                        nodes.data(&path::topic(&topic)).and_then(|data| serde_json::from_slice(&data).ok())
                    else {
                        continue;
                    };
                    before
                        .into_iter()
                        .for_each(|(_, before)| self.check(cluster, nodes, &topic, &before, &now));
                    self.changed_at.set(cluster.now().0);
                    now
                }
            };
            self.topics.borrow_mut().insert(topic, (written, node));
        }
    }

    fn check(&self, cluster: &Cluster, nodes: &Nodes, topic: &str, before: &TopicNode, now: &TopicNode) {
        let intent = nodes.data(path::BALANCER).map(|data| Intent::read(&data).expect("a stored intent"));
        for (index, reason) in
            now.thalweg_moves.iter().filter(|(index, _)| !before.thalweg_moves.contains_key(index))
        {
            self.copies.update(|count| count + 1);
            let (key, what) =
                (index.to_string(), format!("{topic}-{index}: a move to {}", reason.describe()));
            let count = |replicas: &BTreeMap<String, Vec<i32>>| replicas.get(&key).map_or(0, Vec::len);
            tracing::info!("{what} begins");
            assert_eq!(
                count(&before.adding_replicas) + count(&before.removing_replicas),
                0,
                "{what} replaces another's reassignment"
            );
            assert_eq!(
                (count(&now.adding_replicas), count(&now.removing_replicas)),
                (1, 1),
                "{what} does not replace one replica"
            );
            let is_pinned = before.thalweg_pinned.contains(index);
            assert!(
                !is_pinned || *reason <= thalweg_balance::planner::Reason::Rebalance,
                "{what} ignores a pin"
            );
            let Some(intent) = &intent else { panic!("{what} begins without an intent") };
            assert!(!intent.is_paused, "{what} begins during a pause");
            let is_restarting = intent.permit.as_ref().is_some_and(|permit| {
                let registration = nodes.data(&path::broker(permit.broker));
                let node =
                    registration.and_then(|data| serde_json::from_slice::<serde_json::Value>(&data).ok());
                permit.started_ms.zip(node).is_some_and(|(started_ms, node)| {
                    node["timestamp"].as_str() == Some(&started_ms.to_string())
                }) && permit.expires_ms > cluster.io.wall_clock_ms()
            });
            assert!(!is_restarting, "{what} begins during a rolling restart");
        }
    }
}

/// Once the faults and the load have stopped, the assignments stop changing.
pub async fn balancer_rests(cluster: &Cluster) {
    super::settle(cluster).await;
    let began = cluster.now().0;
    let is_quiet = || cluster.now().0 - cluster.balancer.changed_at.get().max(began) >= QUIET_MS * 1_000_000;
    assert!(cluster.within_ms(RESTING_TIME_MAX_MS, is_quiet).await, "the balancer does not come to rest");
}
