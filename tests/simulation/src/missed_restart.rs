//! A restart that no controller notices, so that the broker is told to lead in the same epoch as before.
//!
//! Kafka 3.2.0 does that when the broker registers again during a controller failover. Thalweg's controller compares the
//! registration with the partition's `state` node, so here that node is rewritten while no controller is active.
//! A KRaft controller of 3.9 does it when the broker registers before it is fenced.

use std::time::Duration;

use thalweg_controller::testing::Op;
use thalweg_controller::testing::node::{self, ControllerNode, StateNode, path};
use thalweg_engine_sim::{Fault, OpKind};

use crate::cluster::Cluster;
use crate::history::Partition;

/// A controller that does not exist.
const NOBODY: i32 = 99;

/// The time limit for a broker to register again. It exceeds a session timeout plus a recovery.
const REGISTRATION_TIME_MAX_MS: u64 = 10_000;

/// Keeps a broker's commits from completing, until its process ends.
pub fn stall_commits(cluster: &Cluster, broker: i32) {
    let stall = Fault::stall(Duration::from_secs(600)).on(OpKind::Write).path("thalweg-journal");
    cluster.disk(broker).inject(stall);
}

/// Fences the controller, and keeps another one from being elected.
pub fn suspend_controller(cluster: &Cluster) {
    let Some(epoch) = cluster.nodes().controller_epoch() else { return };
    let nobody = ControllerNode { version: 1, brokerid: NOBODY, timestamp: "0".to_owned() };
    let mut ops = Vec::from_iter(cluster.nodes().controller().map(|_| Op::delete(path::CONTROLLER)));
    ops.push(Op::create(path::CONTROLLER, node::write(&nobody)));
    ops.push(Op::set(path::CONTROLLER_EPOCH, (epoch + 1).to_string(), -1));
    cluster.nodes().change(&ops);
}

pub fn resume_controller(cluster: &Cluster) {
    if cluster.nodes().controller() == Some(NOBODY) {
        cluster.nodes().change(&[Op::delete(path::CONTROLLER)]);
    }
}

/// Crashes and restarts a broker while the controller is suspended.
pub async fn restart(cluster: &Cluster, broker: i32) {
    let before = crash_and_start(cluster, broker);
    hide(cluster, broker, before).await;
}

/// Like `restart`, but under KRaft controllers without ELR. Those with ELR notice every restart.
pub async fn restart_unfenced(cluster: &Cluster, broker: i32) {
    let has_elr = cluster.quorum().state().has_elr();
    cluster.quorum().miss_restart_of((!has_elr).then_some(broker));
    let before = crash_and_start(cluster, broker);
    cluster.within_ms(REGISTRATION_TIME_MAX_MS, || cluster.observer.registration(broker) > before).await;
    cluster.quorum().miss_restart_of(None);
}

/// The broker loses power, unless the run's durability does not survive that. Returns its former registration.
fn crash_and_start(cluster: &Cluster, broker: i32) -> Option<i64> {
    let crash = if cluster.plan.is_durable { Cluster::cut_power } else { Cluster::kill };
    crash(cluster, broker);
    cluster.start(broker);
    cluster.observer.registration(broker)
}

/// Waits until the broker's registration differs from `before`, and hides that change from the next controller.
pub async fn hide(cluster: &Cluster, broker: i32, before: Option<i64>) {
    let has_registered = || cluster.observer.registration(broker) > before;
    let is_back = cluster.within_ms(REGISTRATION_TIME_MAX_MS, has_registered).await;
    let Some(before) = before.filter(|_| is_back && cluster.nodes().controller() == Some(NOBODY)) else {
        return;
    };
    for (partition, _) in cluster.observer.states().iter().filter(|(_, state)| state.leader == broker) {
        rewrite_state(cluster, partition, before);
    }
}

/// Rewrites the `state` node as if it were newer than its leader's new registration, unless that would also
/// hide an earlier restart or another replica's. `before` is the leader's previous registration.
fn rewrite_state(cluster: &Cluster, partition: &Partition, before: i64) {
    let path = format!("/brokers/topics/{}/partitions/{}/state", partition.topic, partition.partition);
    let nodes = cluster.nodes();
    let (data, stat) = nodes.data(&path).zip(nodes.stat(&path)).expect("an observed state has a node");
    let state: StateNode = node::read(&path, &data).expect("a state node");
    let followers = cluster.observer.replicas(partition).into_iter().filter(|id| *id != state.leader);
    let latest = followers.filter_map(|id| cluster.observer.registration(id)).fold(before, i64::max);
    if latest <= state.thalweg_broker_epoch.unwrap_or(stat.mzxid) {
        let by_kafka = StateNode { thalweg_broker_epoch: None, ..state };
        cluster.nodes().change(&[Op::set(path, node::write(&by_kafka), -1)]);
    }
}
