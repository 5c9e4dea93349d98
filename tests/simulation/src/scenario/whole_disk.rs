//! Whole disks that return older, or are not mounted.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use serde_json::Value;
use thalweg_controller::testing::Op;

use super::Stage;
use crate::check;
use crate::client::{Client, Resource};
use crate::history::{Guarantees, Partition};
use crate::workload::{create_topic, eventually};

/// Longer than the interval at which a broker stamps its directories.
const STAMP_TIME_MS: u64 = 11_000;

/// Long enough for a start, and for the wait for other ISR members after a crash.
const ELECTION_TIME_MS: u64 = 10_000;

impl Stage {
    async fn write_some(&mut self, partition: &Partition) {
        for _ in 0..5 {
            self.write(partition).await;
        }
    }

    /// Returns once the sessions have expired.
    async fn cut_power_everywhere(&self) {
        self.cluster.brokers().for_each(|id| self.cluster.cut_power(id));
        self.cluster.sleep_ms(3_000).await;
    }

    async fn stays_offline(&self, partition: &Partition) {
        self.cluster.sleep_ms(ELECTION_TIME_MS).await;
        let state = self.cluster.observer.state(partition);
        assert!(state.as_ref().is_some_and(|state| state.leader == -1), "{partition} is online: {state:?}");
    }

    /// Gives broker 1 an empty disk, and checks that the partition, of which it has the only replica, stays offline.
    async fn lose_only_copy(&self, partition: &Partition) {
        self.cluster.replace_disk(1);
        self.cluster.start(1);
        self.stays_offline(partition).await;
        *self.cluster.history.borrow_mut().of(partition) = Guarantees::default();
    }
}

/// The broker has not restarted since the snapshot, and no metadata has changed.
pub async fn a_snapshot_of_a_running_broker_does_not_lead(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let snapshot = cluster.snapshot_disk(1);
    stage.write_some(&partition).await;
    cluster.sleep_ms(STAMP_TIME_MS).await;
    stage.cut_power_everywhere().await;
    cluster.mount_disk(1, snapshot);
    cluster.start(1);
    stage.stays_offline(&partition).await;
}

/// The stamps cannot tell the snapshot from what the crash has left, but the other logs can.
pub async fn a_snapshot_from_just_before_a_crash_yields_to_the_other_isr_members(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let snapshot = cluster.snapshot_disk(1);
    stage.write_some(&partition).await;
    stage.cut_power_everywhere().await;
    // The short log is in the ISR until it has been compared. The audit still requires every record.
    cluster.history.borrow_mut().of(&partition).high_watermark = 0;
    cluster.mount_disk(1, snapshot);
    cluster.start(1);
    cluster.sleep_ms(2_000).await;
}

/// Broker 1 stops last, so it is the only ISR member.
pub async fn a_snapshot_from_just_before_a_shutdown_does_not_lead(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let snapshot = cluster.snapshot_disk(1);
    stage.write_some(&partition).await;
    for id in [3, 2, 1] {
        cluster.stop(id).await;
    }
    cluster.mount_disk(1, snapshot);
    cluster.start(1);
    stage.stays_offline(&partition).await;
}

/// The comparison after a crash must not keep a partition offline for a broker that never returns.
pub async fn one_isr_member_leads_alone_after_a_power_loss(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    stage.cut_power_everywhere().await;
    stage.cluster.start(2);
    stage.wait_for_leader(&partition, 2).await;
    stage.write(&partition).await;
}

/// Broker 1 runs from another disk for a while. Then its first disk returns, and it crashes at several points of its start.
pub async fn a_former_disk_does_not_lead_although_its_starts_are_interrupted(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.stop(1).await;
    let former = cluster.snapshot_disk(1);
    cluster.replace_disk(1);
    cluster.start(1);
    check::settle(&cluster).await;
    stage.write_some(&partition).await;
    stage.cut_power_everywhere().await;
    cluster.mount_disk(1, former);
    for round in 1..=20 {
        cluster.start(1);
        cluster.sleep_between_ms(1, 5 * round * round).await;
        cluster.cut_power(1);
    }
    cluster.start(1);
    stage.stays_offline(&partition).await;
}

/// Broker 2 has the latest snapshot. The operator has accepted the loss of what was written after that.
pub async fn the_most_complete_replica_leads_when_all_disks_are_older(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let mut snapshots = Vec::new();
    for id in [1, 3, 2] {
        stage.write_some(&partition).await;
        snapshots.push((id, cluster.snapshot_disk(id)));
    }
    let promises = cluster.history.borrow_mut().of(&partition).clone();
    stage.write_some(&partition).await;
    cluster.sleep_ms(STAMP_TIME_MS).await;
    stage.cut_power_everywhere().await;
    *cluster.history.borrow_mut().of(&partition) = promises;
    for (id, snapshot) in snapshots {
        cluster.mount_disk(id, snapshot);
        cluster.start(id);
        cluster.sleep_ms(ELECTION_TIME_MS).await;
    }
}

/// Nothing else is left of the partition, so the operator need not confirm the restore.
pub async fn the_only_replica_serves_from_a_snapshot(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1]).await, Rc::clone(&stage.cluster));
    let (snapshot, promises) =
        (cluster.snapshot_disk(1), cluster.history.borrow_mut().of(&partition).clone());
    stage.write_some(&partition).await;
    cluster.stop(1).await;
    *cluster.history.borrow_mut().of(&partition) = promises;
    cluster.mount_disk(1, snapshot);
}

/// The same happens to a second broker with a copied id. The broker restarts on the empty disk, and has it twice.
pub async fn the_only_replica_waits_for_a_disk_that_is_not_mounted(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1]).await, Rc::clone(&stage.cluster));
    cluster.stop(1).await;
    let real = cluster.snapshot_disk(1);
    cluster.replace_disk(1);
    for _ in 0..2 {
        cluster.start(1);
        cluster.sleep_ms(STAMP_TIME_MS).await;
        stage.stays_offline(&partition).await;
        cluster.stop(1).await;
    }
    let empty = cluster.snapshot_disk(1);
    cluster.mount_disk(1, real);
    cluster.start(1);
    stage.write_some(&partition).await;
    cluster.sleep_ms(STAMP_TIME_MS).await;
    cluster.stop(1).await;
    let real = cluster.snapshot_disk(1);
    cluster.mount_disk(1, empty);
    cluster.start(1);
    stage.stays_offline(&partition).await;
    cluster.mount_disk(1, real);
}

/// Broker 2 is outside the ISR, so it creates an empty log. That is no evidence that the partition is empty.
pub async fn a_partition_waits_when_the_disks_of_all_its_replicas_are_not_mounted(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2]).await, Rc::clone(&stage.cluster));
    let mut disks = Vec::new();
    for id in [2, 1] {
        cluster.stop(id).await;
        disks.push((id, cluster.snapshot_disk(id)));
        cluster.replace_disk(id);
    }
    cluster.brokers().for_each(|id| cluster.start(id));
    cluster.sleep_ms(STAMP_TIME_MS).await;
    stage.stays_offline(&partition).await;
    disks.into_iter().for_each(|(id, disk)| cluster.mount_disk(id, disk));
}

/// Afterwards the broker runs without a missing disk, so its former one is no substitute for the new one.
pub async fn an_unclean_election_gives_up_the_only_copy(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1]).await, Rc::clone(&stage.cluster));
    let former = cluster.snapshot_disk(1);
    stage.lose_only_copy(&partition).await;
    eventually(&mut stage.client, "an election", async |client| client.elect_unclean_leaders().await).await;
    stage.write_some(&partition).await;
    cluster.sleep_ms(STAMP_TIME_MS).await;
    cluster.stop(1).await;
    let current = cluster.snapshot_disk(1);
    cluster.mount_disk(1, former);
    cluster.start(1);
    stage.stays_offline(&partition).await;
    cluster.mount_disk(1, current);
}

/// The controller elects broker 2, the first replica that does not refuse. The audit requires every record.
pub async fn an_unclean_election_does_not_prefer_a_new_disk_to_an_intact_one(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[2, 1, 3]).await, Rc::clone(&stage.cluster));
    for id in [1, 2, 3] {
        cluster.stop(id).await;
    }
    [2, 3].into_iter().for_each(|id| cluster.replace_disk(id));
    cluster.brokers().for_each(|id| cluster.start(id));
    stage.stays_offline(&partition).await;
    // The short log is in the ISR until it has been compared.
    cluster.history.borrow_mut().of(&partition).high_watermark = 0;
    eventually(&mut stage.client, "an election", async |client| client.elect_unclean_leaders().await).await;
    stage.wait_for_leader(&partition, 1).await;
}

/// Broker 2 waits for broker 3, to compare their logs after a crash.
pub async fn an_unclean_election_does_not_prefer_a_stale_replica_to_an_isr_member(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.stop(1).await;
    stage.write_some(&partition).await;
    stage.cut_power_everywhere().await;
    // The short log is in the ISR until it has been compared. The audit still requires every record.
    cluster.history.borrow_mut().of(&partition).high_watermark = 0;
    [1, 2].into_iter().for_each(|id| cluster.start(id));
    let knows_both = async |client: &mut Client| match client.metadata(1, "t").await?.brokers.len() {
        2 => Ok(()),
        _ => Err(ResponseError::BrokerNotAvailable),
    };
    eventually(&mut stage.client, "the registration of broker 2", knows_both).await;
    let is_elected = || cluster.observer.state(&partition).is_some_and(|state| state.isr == [1]);
    for _ in 0..200 {
        let _too_early = stage.client.elect_unclean_leaders().await;
        if cluster.within_ms(50, is_elected).await {
            break;
        }
    }
    assert!(is_elected(), "the election does not choose broker 1");
    stage.wait_for_leader(&partition, 2).await;
}

pub async fn an_empty_partition_returns_with_its_disk(stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition =
        create_topic(&cluster, "t", &[vec![1]], &[("min.insync.replicas", "1"), ("retention.ms", "-1")])
            .await
            .remove(0);
    cluster.stop(1).await;
    let disk = cluster.snapshot_disk(1);
    cluster.replace_disk(1);
    cluster.start(1);
    stage.stays_offline(&partition).await;
    cluster.mount_disk(1, disk);
}

pub async fn a_topic_with_unclean_elections_gives_up_the_only_copy(mut stage: Stage) {
    let partition = stage.partition(&[1]).await;
    stage.lose_only_copy(&partition).await;
    let allow = async |client: &mut Client| {
        client.alter_setting(2, Resource::Topic("t"), "unclean.leader.election.enable", "true").await
    };
    eventually(&mut stage.client, "a change of a setting", allow).await;
    stage.write(&partition).await;
}

/// The other process may have been in the ISR, with records that broker 1 lacks.
pub async fn a_broker_exits_if_another_process_has_used_its_id(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    let (cluster, path) = (&stage.cluster, "/thalweg/disks/1");
    cluster.set_paused(1, true);
    assert!(cluster.within_ms(30_000, || !cluster.observer.is_live(1)).await, "the session does not expire");
    let mut record: Value =
        serde_json::from_slice(&cluster.nodes().data(path).expect("a record")).expect("JSON");
    (record["run"], record["counter"]) = (0.into(), 1_000.into());
    cluster.nodes().change(&[Op::set(path, record.to_string(), -1)]);
    cluster.set_paused(1, false);
    let has_ended = || {
        assert!(!cluster.observer.is_live(1), "broker 1 registers again");
        cluster.last_exit(1).is_some_and(|exit| exit.is_err())
    };
    assert!(cluster.within_ms(30_000, has_ended).await, "broker 1 does not exit");
}
