//! Deletions and reassignments that a broker misses, and the logs that it has afterwards.

use std::path::Path;
use std::rc::Rc;

use nix::errno::Errno;
use thalweg_controller::testing::Op;
use thalweg_controller::testing::node::path;
use thalweg_coordinator::partition_of;
use thalweg_engine_core::io::Driver;
use thalweg_engine_sim::{Fault, OpKind};
use thalweg_metadata::OFFSETS_TOPIC;

use super::Stage;
use crate::check;
use crate::client::Client;
use crate::history::Partition;
use crate::plan::ControlPlane;
use crate::workload::eventually;

const MISSED_BY_BROKER_1: &str = "/thalweg/missed_deletions/1";

impl Stage {
    /// Deletes the only topic whose records are checked, and waits until its name is free.
    pub(super) async fn delete_topic(&mut self, name: &str) {
        let cluster = &self.cluster;
        cluster.history.borrow_mut().partitions.clear();
        eventually(&mut self.client, "a deletion", async |client| client.delete_topic(name).await).await;
        let is_gone = || cluster.observer.topic_id(name).is_none() && cluster.observer.deletions().is_empty();
        assert!(cluster.within_ms(10_000, is_gone).await, "the deletion of {name} does not end");
        self.client.forget_leaders();
    }

    /// The brokers of all stray logs, each with the partition's name.
    pub(super) fn strays(&self) -> Vec<(i32, String)> {
        let of = |id| {
            let files =
                self.cluster.disk(id).driver().list_dir(Path::new("/data0")).expect("a log directory");
            let strays = files.into_iter().filter(|file| file.name.ends_with("-stray"));
            strays.filter_map(move |file| Some((id, file.name.split_once('.')?.0.to_owned())))
        };
        self.cluster.brokers().flat_map(of).collect()
    }

    async fn move_to(&mut self, partition: &Partition, replicas: &[i32]) {
        let reassign = async |client: &mut Client| client.reassign(partition, Some(replicas)).await;
        eventually(&mut self.client, "a reassignment", reassign).await;
        let has_moved = || self.cluster.observer.replicas(partition) == replicas;
        assert!(self.cluster.within_ms(30_000, has_moved).await, "{partition} does not move to {replicas:?}");
    }

    /// Pauses broker 1 until its session has expired.
    async fn pause_broker_1(&self) {
        self.cluster.set_paused(1, true);
        let has_expired = self.cluster.within_ms(10_000, || !self.cluster.observer.is_live(1)).await;
        assert!(has_expired, "the session does not expire");
    }

    /// Waits until broker 1, which has just returned, is in the ISR. A role that finds a leftover log is retried much later.
    async fn rejoins_promptly(&self, partition: &Partition) {
        let has_joined =
            || self.cluster.observer.state(partition).is_some_and(|state| state.isr.contains(&1));
        assert!(
            self.cluster.within_ms(10_000, has_joined).await,
            "broker 1 does not join the ISR of {partition}"
        );
    }
}

pub async fn a_broker_deletes_the_logs_of_a_topic_that_was_deleted_while_it_was_down(mut stage: Stage) {
    stage.partition(&[2, 1, 3]).await;
    stage.cluster.kill(1);
    stage.delete_topic("t").await;
    let partition = stage.partition(&[2, 1, 3]).await;
    stage.cluster.start(1);
    stage.rejoins_promptly(&partition).await;
    assert_eq!((stage.strays(), stage.cluster.nodes().children(MISSED_BY_BROKER_1)), (vec![], vec![]));
}

pub async fn a_leader_deletes_the_log_of_a_topic_that_was_deleted_while_it_was_paused(mut stage: Stage) {
    stage.partition(&[1]).await;
    stage.pause_broker_1().await;
    stage.delete_topic("t").await;
    stage.cluster.set_paused(1, false);
    check::settle(&stage.cluster).await;
    stage.partition(&[1]).await;
    assert_eq!(stage.strays(), []);
}

/// The broker has no replica when the topic is deleted, so nothing tells it what has become of the topic id.
pub async fn a_log_that_was_moved_away_does_not_block_the_next_topic_of_its_name(mut stage: Stage) {
    let partition = stage.partition(&[2, 1, 3]).await;
    stage.cluster.kill(1);
    stage.move_to(&partition, &[2, 3]).await;
    stage.delete_topic("t").await;
    let partition = stage.partition(&[2, 1, 3]).await;
    stage.cluster.start(1);
    stage.rejoins_promptly(&partition).await;
    assert_eq!(stage.strays(), [(1, "t-0".to_owned())]);
}

pub async fn a_replica_that_was_moved_away_during_a_pause_is_set_aside_and_can_return(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    stage.pause_broker_1().await;
    stage.move_to(&partition, &[2, 3]).await;
    stage.write(&partition).await;
    cluster.set_paused(1, false);
    check::no_leftover_logs(&cluster).await;
    assert_eq!(stage.strays(), [(1, "t-0".to_owned())]);
    stage.move_to(&partition, &[1, 2, 3]).await;
    stage.rejoins_promptly(&partition).await;
    cluster.cut_power(1);
}

/// The broker has confirmed the deletion, as it does while the log's directory is offline, and another one holds the deletion up.
pub async fn a_log_that_returns_during_the_deletion_of_its_topic_is_set_aside(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    let cluster = Rc::clone(&stage.cluster);
    cluster.history.borrow_mut().partitions.clear();
    let controller = cluster.nodes().controller().expect("a controller");
    let returning = controller % 3 + 1;
    let snapshot = cluster.snapshot_disk(returning);
    let fault = cluster.disk(controller).inject(Fault::error(Errno::ENOSPC).on(OpKind::Rename).path("/t-0"));
    let _pending = stage.client.delete_topic("t").await;
    cluster.sleep_ms(1_000).await;
    cluster.mount_disk(returning, snapshot);
    cluster.start(returning);
    cluster.sleep_ms(3_000).await;
    assert!(cluster.observer.deletions() == ["t"], "the controller still has its log");
    cluster.disk(controller).remove_fault(fault);
    check::settle(&cluster).await;
    check::no_leftover_logs(&cluster).await;
}

/// Broker 1 returns to a store that has no record of it, as at a second attempt to grow a restored broker. It used to keep a log
/// of the first attempt if it was given that replica before it had compared its logs with the metadata.
pub async fn a_broker_that_the_store_does_not_know_sets_its_logs_aside_before_it_registers(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[2, 1]).await, Rc::clone(&stage.cluster));
    cluster.stop(1).await;
    stage.move_to(&partition, &[2]).await;
    cluster.nodes().change(&[Op::delete("/thalweg/disks/1")]);
    if cluster.plan.control_plane == ControlPlane::Etcd {
        // What a migration leaves in etcd.
        let generation = Op::set("/thalweg/restore", r#"{"generation":1,"is_pending":false}"#, -1);
        cluster.nodes().change(&[Op::delete("/thalweg/progress/1"), generation]);
    }
    cluster.start(1);
    while !cluster.observer.is_live(1) {
        cluster.sleep_ms(1).await;
    }
    assert_eq!(stage.strays(), [(1, "t-0".to_owned())]);
}

/// The controller leaves such a topic out of the metadata.
pub async fn a_log_stays_while_its_topic_node_cannot_be_parsed(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1]).await, Rc::clone(&stage.cluster));
    let node = cluster.nodes().data(&path::topic("t")).expect("a topic");
    cluster.brokers().for_each(|id| cluster.kill(id));
    cluster.nodes().change(&[Op::set(path::topic("t"), "{", -1)]);
    cluster.brokers().for_each(|id| cluster.start(id));
    cluster.sleep_ms(15_000).await;
    assert!(cluster.observer.is_live(1) && cluster.log(1, &partition).is_some(), "broker 1 has lost the log");
    cluster.nodes().change(&[Op::set(path::topic("t"), node, -1)]);
}

/// A consumer of the next topic of that name would otherwise skip its first records.
pub async fn offsets_are_deleted_with_their_topic_although_the_coordinator_has_just_failed(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[2]).await, Rc::clone(&stage.cluster));
    eventually(&mut stage.client, "a commit", async |client| client.commit_offset("g", &partition, 7).await)
        .await;
    let offsets = Partition { topic: OFFSETS_TOPIC.to_owned(), partition: partition_of("g", 2) };
    stage.move_to(&offsets, &[1, 2, 3]).await;
    eventually(&mut stage.client, "an election", Client::elect_preferred_leaders).await;
    stage.wait_for_leader(&offsets, 1).await;
    cluster.sleep_ms(500).await;
    cluster.cut_power(1);
    stage.delete_topic("t").await;
    stage.partition(&[2]).await;
    let fetch = async |client: &mut Client| client.committed_offset("g", &partition).await;
    assert_eq!(eventually(&mut stage.client, "an offset fetch", fetch).await, -1);
}

pub async fn the_record_of_a_missed_deletion_expires(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    stage.partition(&[2, 1]).await;
    cluster.stop(1).await;
    stage.delete_topic("t").await;
    let recent = cluster.nodes().children(MISSED_BY_BROKER_1);
    let old = r#"{"version":1,"topic":"old","partitions":[0],"deleted_ms":0}"#;
    cluster.nodes().change(&[Op::create(format!("{MISSED_BY_BROKER_1}/a4Ge7KMDR5CQgJP3Lxs6Rw"), old)]);
    cluster.sleep_ms(60_000).await;
    assert_eq!((recent.len(), cluster.nodes().children(MISSED_BY_BROKER_1)), (1, recent));
}
