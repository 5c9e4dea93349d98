//! What etcd does and ZooKeeper does not: it applies writes late, fills up, and serves clients that have seen a later state.

use std::rc::Rc;

use thalweg_controller_model::{EtcdFault, EtcdSnapshot, Space};

use super::Stage;
use crate::canary::Canary;
use crate::check;
use crate::client::{Acks, Client, Isolation, Route};
use crate::cluster::Cluster;
use crate::history::Partition;
use crate::machine::Host;
use crate::workload::{consumer, create_topic, eventually, producer};

/// A topic's creation times out. The topic is created again and deleted, under the same controller, and then etcd executes the first write.
pub async fn a_late_write_does_not_bring_back_a_deleted_topic(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    cluster.etcd().unfenced_keys.set(Canary::LateWriteUnfenced.is_active().then_some("/@sessions/"));
    // Until the brokers have nothing else to write.
    cluster.sleep_ms(11_000).await;
    cluster.etcd().lateness.set(1.0);
    let mut client = Client::new(&cluster);
    let first =
        cluster.io.spawn("creation", async move { client.create_topic("late", &[vec![1]], &[]).await });
    assert!(cluster.within_ms(1_000, || cluster.etcd().has_late_write()).await, "nothing is written");
    cluster.etcd().lateness.set(0.0);
    if first.await.is_err() {
        let create = async |client: &mut Client| client.create_topic("late", &[vec![1]], &[]).await;
        eventually(&mut stage.client, "the second creation", create).await;
    }
    eventually(&mut stage.client, "the deletion", async |client| client.delete_topic("late").await).await;
    cluster.history.borrow_mut().topics.insert("late".to_owned(), false);
    check::settle(&cluster).await;
    while cluster.etcd().has_late_write() {
        cluster.etcd().apply_late_write();
    }
}

/// The only event of a broker's death is a deletion in the very revision that is compacted.
pub async fn a_controller_notices_a_death_that_was_compacted(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let withheld = EtcdFault::EventsWithheld(Host::broker(3).address().ip());
    cluster.etcd().begin(withheld);
    cluster.kill(1);
    assert!(cluster.within_ms(5_000, || !cluster.observer.is_live(1)).await, "the lease does not expire");
    cluster.etcd().compact();
    cluster.nodes().disconnect();
    cluster.etcd().end(withheld);
    stage.wait_for_leader(&partition, 2).await;
}

/// The election of broker 2 crosses the quota, so it is stored although the controller gets an error.
pub async fn an_election_that_crosses_the_quota_is_announced_later(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    // Until the brokers have stamped their disks, and have nothing else to write.
    stage.cluster.sleep_ms(11_000).await;
    stage.cluster.etcd().set_space(Space::AlmostFull);
    stage.cluster.kill(1);
    stage.wait_for_leader(&partition, 2).await;
    stage.cluster.sleep_ms(5_000).await;
    stage.cluster.etcd().set_space(Space::Free);
    stage.write(&partition).await;
}

pub async fn leaders_serve_while_etcd_has_no_quorum(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    stage.cluster.etcd().begin(EtcdFault::NoLeader);
    serves_without_error(&mut stage, &[(partition, 1)]).await;
    stage.cluster.etcd().end(EtcdFault::NoLeader);
}

/// While the other two members hang, every broker tries the one that was restored alone.
pub async fn a_stray_member_does_not_lock_brokers_out(mut stage: Stage) {
    let (cluster, older) = (Rc::clone(&stage.cluster), stage.cluster.etcd().snapshot());
    stage.partition(&[1, 2, 3]).await;
    cluster.etcd().set_stray(Some((0, older)));
    freeze_all_but_the_stray(&cluster, 10_000).await;
    cluster.sleep_ms(10_000).await;
    check::settle(&cluster).await;
    create_topic(&cluster, "afterwards", &[vec![1, 2, 3]], &[("retention.ms", "-1")]).await;
    assert_eq!(cluster.etcd().stray_leases.get(), 0, "a broker begins a session with the stray member");
}

/// The stray member is at first the only one that responds.
pub async fn a_broker_with_an_empty_disk_founds_no_cluster_in_a_stray_member(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.kill(2);
    cluster.replace_disk(2);
    cluster.etcd().set_stray(Some((0, EtcdSnapshot::default())));
    cluster.start(2);
    freeze_all_but_the_stray(&cluster, 10_000).await;
    assert_eq!(cluster.etcd().stray_leases.get(), 0, "broker 2 begins a session with the stray member");
    cluster.sleep_ms(10_000).await;
    check::settle(&cluster).await;
    stage.write(&partition).await;
}

/// The broker took the repaired member's list of members for that of the stray one. It then refused the real cluster until a restart.
pub async fn a_stray_member_that_is_repaired_during_a_start_is_not_chosen(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.kill(2);
    cluster.etcd().set_stray(Some((0, EtcdSnapshot::default())));
    let frozen = [EtcdFault::Frozen(1), EtcdFault::Frozen(2)];
    frozen.into_iter().for_each(|fault| cluster.etcd().begin(fault));
    cluster.start(2);
    cluster.sleep_ms(500).await;
    cluster.etcd().set_stray(None);
    freeze_all_but_the_stray(&cluster, 10_000).await;
    cluster.sleep_ms(10_000).await;
    check::settle(&cluster).await;
    stage.write(&partition).await;
}

async fn freeze_all_but_the_stray(cluster: &Cluster, ms: u64) {
    let frozen = [EtcdFault::Frozen(1), EtcdFault::Frozen(2)];
    frozen.into_iter().for_each(|fault| cluster.etcd().begin(fault));
    cluster.sleep_ms(ms).await;
    frozen.into_iter().for_each(|fault| cluster.etcd().end(fault));
}

/// A snapshot is restored on machines with other peer URLs.
pub async fn an_etcd_with_another_cluster_id_gets_no_write_until_the_brokers_restart(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let (snapshot, writes) = (cluster.etcd().snapshot(), cluster.etcd().writes_received());
    cluster.restore_etcd(snapshot);
    cluster.etcd().change_cluster_id();
    serves_without_error(&mut stage, &[(partition.clone(), 1)]).await;
    assert_eq!(cluster.etcd().writes_received(), writes, "a broker writes to another etcd cluster");
    cluster.brokers().for_each(|id| cluster.kill(id));
    cluster.brokers().for_each(|id| cluster.start(id));
    stage.write(&partition).await;
}

/// The keep-alives go on, and the only change is the expiry of broker 1's lease.
pub async fn a_controller_whose_watch_hangs_elects_a_leader_promptly(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.sleep_ms(3_000).await;
    cluster.etcd().begin(EtcdFault::OpenWatchesHang);
    cluster.kill(1);
    let has_moved = || cluster.observer.states()[&partition].leader == 2;
    assert!(cluster.within_ms(10_000, has_moved).await, "no leader is elected");
    cluster.etcd().end(EtcdFault::OpenWatchesHang);
}

/// Broker 3 registers again a second before the others.
pub async fn the_first_broker_after_a_mass_expiry_does_not_take_every_partition(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.sleep_ms(3_000).await;
    [1, 2].into_iter().for_each(|id| cluster.set_paused(id, true));
    cluster.etcd().leases().into_iter().for_each(|lease| cluster.nodes().end_session(lease));
    cluster.sleep_ms(20).await;
    assert!(cluster.within_ms(5_000, || cluster.observer.is_live(3)).await, "broker 3 does not register");
    let has_shrunk = || cluster.observer.states()[&partition].isr.len() < 3;
    assert!(!cluster.within_ms(1_000, has_shrunk).await, "broker 3 does not wait for the others");
    [1, 2].into_iter().for_each(|id| cluster.set_paused(id, false));
    assert!(!cluster.within_ms(5_000, has_shrunk).await, "the ISR shrinks although all brokers are back");
    stage.write(&partition).await;
}

/// The brokers need no restart when the data is back.
pub async fn an_emptied_etcd_gets_no_write(mut stage: Stage) {
    serve_beside(&mut stage, |_| EtcdSnapshot::default()).await;
    create_topic(&stage.cluster, "afterwards", &[vec![1, 2, 3]], &[("retention.ms", "-1")]).await;
}

pub async fn a_restored_etcd_gets_no_write(mut stage: Stage) {
    serve_beside(&mut stage, |older| older).await;
    stage.cluster.brokers().for_each(|id| stage.cluster.kill(id));
}

pub async fn a_restored_etcd_with_a_bumped_revision_gets_no_write(mut stage: Stage) {
    serve_beside(&mut stage, |older| older.with_bumped_revision(1_000_000)).await;
    stage.cluster.brokers().for_each(|id| stage.cluster.kill(id));
}

/// Broker 1 has stopped before the snapshot, so only etcd's Raft index tells it of the restore.
pub async fn a_stale_broker_waits_for_the_repair_of_a_snapshot(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    stage.cluster.kill(1);
    let older = stage.cluster.etcd().snapshot();
    restart_stale_broker_first(&mut stage, &partition, older).await;
}

/// The Raft index goes back with the disks, so only its own progress tells broker 1.
pub async fn a_stale_broker_waits_for_the_repair_of_older_disks(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    let older = stage.cluster.etcd().copy_of_disks();
    stage.cluster.sleep_ms(65_000).await;
    stage.cluster.kill(1);
    restart_stale_broker_first(&mut stage, &partition, older).await;
}

/// Broker 1 has seen none of the writes that the snapshot lacks, and is the only one left to reconnect.
pub async fn a_broker_that_was_paused_over_a_restore_does_not_elect_itself(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.sleep_ms(3_000).await;
    cluster.set_paused(1, true);
    cluster.sleep_ms(200).await;
    let older = cluster.etcd().snapshot();
    cluster.nodes().disconnect();
    stage.wait_for_leader(&partition, 2).await;
    stage.write(&partition).await;
    cluster.kill(2);
    cluster.kill(3);
    cluster.restore_etcd(older);
    let writes = cluster.etcd().writes_received();
    cluster.set_paused(1, false);
    cluster.sleep_ms(20_000).await;
    assert_eq!(cluster.etcd().writes_received(), writes, "broker 1 writes to an etcd that has lost data");
    cluster.kill(1);
}

/// In `older`, the stopped broker 1 leads the partition. It misses acknowledged records before that state returns.
async fn restart_stale_broker_first(stage: &mut Stage, partition: &Partition, older: EtcdSnapshot) {
    let cluster = Rc::clone(&stage.cluster);
    stage.wait_for_leader(partition, 2).await;
    stage.write(partition).await;
    cluster.brokers().for_each(|id| cluster.kill(id));
    cluster.restore_etcd(older);
    assert!(cluster.within_ms(30_000, || !cluster.observer.is_live(1)).await, "the lease does not expire");
    cluster.start(1);
    let registers = cluster.within_ms(20_000, || cluster.observer.is_live(1)).await;
    assert!(!registers, "broker 1 registers before the repair");
    cluster.brokers().for_each(|id| cluster.start(id));
    stage.write(partition).await;
}

/// Replaces etcd's data for a while. `replacement` gets a snapshot that has the brokers' leases, and lacks a topic.
async fn serve_beside(stage: &mut Stage, replacement: fn(EtcdSnapshot) -> EtcdSnapshot) {
    let (known, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    let older = cluster.etcd().snapshot();
    let newer = create_topic(&cluster, "newer", &[vec![2, 3, 1]], &[("retention.ms", "-1")]).await.remove(0);
    stage.write(&newer).await;
    let (current, writes) = (cluster.etcd().copy_of_disks(), cluster.etcd().writes_received());
    cluster.restore_etcd(replacement(older));
    serves_without_error(stage, &[(known, 1), (newer, 2)]).await;
    let created = stage.client.create_topic("refused", &[vec![1]], &[]).await;
    assert!(created.is_err(), "a topic is created without etcd");
    assert_eq!(cluster.etcd().writes_received(), writes, "a broker writes to an etcd that has lost data");
    cluster.restore_etcd(current);
}

/// Writes and reads each partition at its leader, for several session timeouts.
async fn serves_without_error(stage: &mut Stage, partitions: &[(Partition, i32)]) {
    for _ in 0..12 {
        stage.cluster.sleep_ms(1_000).await;
        for (partition, leader) in partitions {
            producer::write(&mut stage.client, partition, Acks::All).await.expect("a write needs no etcd");
            let read =
                consumer::fetch(&mut stage.client, Route::to(*leader), partition, 0, Isolation::Committed);
            assert!(!read.await.expect("a fetch needs no etcd").records.is_empty());
        }
    }
}
