//! Rules of a broker under KRaft controllers.

use std::rc::Rc;
use std::time::Duration;

use thalweg_controller_model::Failover;

use super::Stage;
use crate::check;
use crate::client::{Acks, Client, Isolation, Route};
use crate::fault::clear_stale_elr;
use crate::history::Partition;
use crate::machine::Host;
use crate::workload::{admin, create_topic, eventually, producer};

impl Stage {
    fn set_controllers_reachable(&self, broker: i32, are_reachable: bool) {
        let (mut network, host) = (self.cluster.network.borrow_mut(), Host::broker(broker));
        for controller in Host::CONTROLLERS {
            if are_reachable { network.unblock(host, controller) } else { network.block(host, controller) }
        }
    }
}

/// Broker 2 is in the ELR, and is elected without the records that the leader accepted with `acks=1` after it
/// left the ISR.
pub async fn the_high_watermark_stands_still_below_the_minimum_isr(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.stop(3).await;
    cluster.stop(2).await;
    assert!(cluster.observer.state(&partition).is_some_and(|state| state.isr == [1] && state.elr == [2]));
    let offset = cluster.log(1, &partition).expect("a replica").end().get();
    producer::write(&mut stage.client, &partition, Acks::Leader).await.expect("a write");
    cluster.sleep_ms(500).await;
    let read = stage.client.fetch(Route::to(1), &partition, offset, Isolation::Uncommitted).await;
    for (offset, record) in read.expect("a fetch").records {
        cluster.history.borrow_mut().commit(&partition, offset, record);
    }
    cluster.kill(1);
    cluster.start(2);
    stage.wait_for_leader(&partition, 2).await;
}

/// The controller has added broker 3 to the ISR, but its response is lost, the retried request is stale, and
/// the metadata record is late.
pub async fn a_proposed_member_counts_until_the_log_tells(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    stage.block(3, 1);
    stage.write(&partition).await;
    stage.wait_for_isr(&partition, &[1, 2]).await;
    let leader = Host::broker(1);
    cluster.sleep_ms(100).await;
    cluster.quorum().withhold_log(leader.address().ip(), true);
    cluster.quorum().stall_commits();
    stage.unblock(3, 1);
    cluster.sleep_ms(300).await;
    stage.block(3, 1);
    cluster.network.borrow_mut().reset_senders(leader, Host::CONTROLLERS[0]);
    cluster.sleep_ms(100).await;
    cluster.quorum().resume_commits();
    for _ in 0..3 {
        let _may_time_out = producer::write(&mut stage.client, &partition, Acks::All).await;
    }
    // The invariants are checked at intervals, so broker 3 must not catch up at once.
    cluster.sleep_ms(1_000).await;
    cluster.quorum().withhold_log(leader.address().ip(), false);
    stage.unblock(3, 1);
}

/// The former leader of the quorum has served the records of a deletion, and never commits them.
pub async fn a_deletion_that_the_quorum_loses_deletes_nothing(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.quorum().stall_commits();
    cluster.quorum().depose(Failover::IsCutOff);
    cluster.quorum().resume_commits();
    let deletion = cluster.io.timeout(Duration::from_millis(500), stage.client.delete_topic("t")).await;
    assert!(deletion.is_err(), "a leader without a quorum commits nothing");
    // Kill the brokers, because the one that forwarded the request would retry it.
    cluster.brokers().for_each(|id| cluster.kill(id));
    cluster.quorum().elect();
    cluster.quorum().recover_voters();
    for id in cluster.brokers() {
        let directory = format!("/data0/{partition}");
        assert!(cluster.has_directory(id, directory.as_ref()), "broker {id} has deleted its replica");
    }
}

/// Broker 1 learns from a snapshot that one topic is gone, and that another was recreated.
pub async fn a_snapshot_removes_what_it_lacks(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let replaced = stage.partition(&[2, 1, 3]).await;
    stage.client.create_topic("old", &[vec![1, 2]], &[]).await.expect("a creation");
    stage.set_controllers_reachable(1, false);
    cluster.set_paused(1, true);
    stage.wait_for_isr(&replaced, &[2, 3]).await;
    for topic in ["old", "t"] {
        stage.client.delete_topic(topic).await.expect("a deletion");
    }
    cluster.history.borrow_mut().topics.insert("old".to_owned(), false);
    cluster.history.borrow_mut().partitions.clear();
    stage.client.create_topic("t", &[vec![2, 1, 3]], &[("retention.ms", "-1")]).await.expect("a creation");
    cluster.quorum().compact_log();
    cluster.set_paused(1, false);
    stage.set_controllers_reachable(1, true);
    check::settle(&cluster).await;
    cluster.history.borrow_mut().partitions.insert(replaced, Default::default());
    let is_gone = || cluster.logs(1).iter().all(|log| log.name().topic != "old");
    assert!(cluster.within_ms(10_000, is_gone).await, "broker 1 keeps a deleted topic");
}

/// Each kind of failover, with a creation and a write after it.
pub async fn brokers_follow_the_quorum_to_its_next_leader(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    for how in [Failover::Resigns, Failover::Crashes, Failover::IsCutOff] {
        cluster.quorum().depose(how);
        cluster.sleep_ms(500).await;
        cluster.quorum().elect();
        // A leader that is cut off resigns after its fetch timeout.
        cluster.sleep_ms(3_000).await;
        if how == Failover::IsCutOff {
            cluster.quorum().recover_voters();
        }
        check::settle(&cluster).await;
        let name = format!("{how:?}");
        let partition =
            create_topic(&cluster, &name, &[vec![1, 2, 3]], &[("retention.ms", "-1")]).await.remove(0);
        stage.write(&partition).await;
        cluster.quorum().recover_voters();
    }
}

/// With its clean shutdown marker, the replica stays in the ELR, and so is elected although the last leader
/// is still down.
pub async fn a_clean_shutdown_keeps_a_replica_electable(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    for id in [3, 2, 1] {
        cluster.stop(id).await;
    }
    cluster.start(2);
    stage.wait_for_leader(&partition, 2).await;
}

/// The leader crashes as the only ISR member, and returns with an empty disk before the ELR member does.
pub async fn an_empty_disk_waits_for_an_eligible_replica(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.stop(3).await;
    cluster.stop(2).await;
    cluster.replace_disk(1);
    cluster.start(1);
    cluster.sleep_ms(8_000).await;
    assert!(cluster.observer.state(&partition).is_some_and(|state| state.leader == -1));
    cluster.start(2);
    stage.wait_for_leader(&partition, 2).await;
}

/// Leaves broker 1 in the ELR of a partition that has moved to brokers 3 and 2. It has deleted its log, and broker 2 is down.
async fn remove_a_replica_below_the_minimum_isr(stage: &mut Stage) -> Partition {
    let cluster = Rc::clone(&stage.cluster);
    let settings = [("retention.ms", "-1"), ("min.insync.replicas", "2")];
    let partition = create_topic(&cluster, "t", &[vec![1, 2]], &settings).await.remove(0);
    stage.write(&partition).await;
    cluster.kill(2);
    stage.wait_for_isr(&partition, &[1]).await;
    reassign(stage, &partition, &[3, 2]).await;
    stage.wait_for_leader(&partition, 3).await;
    assert!(cluster.within_ms(30_000, || cluster.log(1, &partition).is_none()).await);
    partition
}

/// First lets the withheld response time out, because it has only a part of the records.
async fn release_the_log_in_one_image(stage: &Stage, broker: i32) {
    stage.cluster.sleep_ms(8_000).await;
    stage.cluster.quorum().withhold_log(Host::broker(broker).address().ip(), false);
}

async fn reassign(stage: &mut Stage, partition: &Partition, replicas: &[i32]) {
    let reassign = async |client: &mut Client| client.reassign(partition, Some(replicas)).await;
    eventually(&mut stage.client, "a reassignment", reassign).await;
}

/// Broker 1 cannot reach the leader.
pub async fn a_removed_replica_in_the_elr_that_is_added_again_is_not_electable(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = remove_a_replica_below_the_minimum_isr(&mut stage).await;
    stage.block(1, 3);
    reassign(&mut stage, &partition, &[3, 2, 1]).await;
    cluster.sleep_ms(8_000).await;
    let state = cluster.observer.state(&partition).expect("a partition");
    assert!(state.elr.contains(&1) && state.lost == [1], "{state:?}");
    stage.unblock(1, 3);
}

/// Broker 1 is elected, and broker 3's registration completes the reassignment, before broker 1 sees any of it.
pub async fn a_replica_that_is_added_again_and_elected_unawares_does_not_lead(mut stage: Stage) {
    let (cluster, address) = (Rc::clone(&stage.cluster), Host::broker(1).address().ip());
    let partition = remove_a_replica_below_the_minimum_isr(&mut stage).await;
    cluster.quorum().withhold_log(address, true);
    reassign(&mut stage, &partition, &[3, 2, 1]).await;
    cluster.kill(3);
    stage.wait_for_leader(&partition, 1).await;
    cluster.brokers().for_each(|id| cluster.start(id));
    release_the_log_in_one_image(&stage, 1).await;
    stage.wait_for_leader(&partition, 2).await;
}

/// The partition is offline, so the controller elects broker 1 in the same change that records it as lost. Broker 1
/// replaces broker 2, and the records stay on broker 3.
pub async fn a_replica_that_is_elected_by_its_report_as_lost_resigns(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = remove_a_replica_below_the_minimum_isr(&mut stage).await;
    cluster.stop(3).await;
    reassign(&mut stage, &partition, &[1, 3]).await;
    cluster.sleep_ms(8_000).await;
    cluster.start(3);
    stage.wait_for_leader(&partition, 3).await;
}

/// Broker 1 is to replace both replicas. Broker 3 is fenced before broker 1 has any records.
pub async fn a_replica_without_records_does_not_complete_its_reassignment(mut stage: Stage) {
    let (cluster, address) = (Rc::clone(&stage.cluster), Host::broker(1).address().ip());
    let partition = remove_a_replica_below_the_minimum_isr(&mut stage).await;
    cluster.quorum().withhold_log(address, true);
    reassign(&mut stage, &partition, &[1]).await;
    stage.set_controllers_reachable(3, false);
    stage.wait_for_leader(&partition, 1).await;
    release_the_log_in_one_image(&stage, 1).await;
    cluster.sleep_ms(8_000).await;
    let state = cluster.observer.state(&partition).expect("a partition");
    assert!(state.leader == 1 && state.replicas.contains(&3), "{state:?}");
    // The remedy that the warning names.
    cluster.stop(1).await;
    stage.set_controllers_reachable(3, true);
    stage.wait_for_leader(&partition, 3).await;
}

/// Broker 1 is to replace broker 3, which alone has the last record and then crashes.
pub async fn a_replica_without_records_is_not_elected_to_replace_its_successor(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = remove_a_replica_below_the_minimum_isr(&mut stage).await;
    let write = async |client: &mut Client| producer::write(client, &partition, Acks::Leader).await;
    eventually(&mut stage.client, "a write", write).await;
    let end = cluster.log(3, &partition).expect("a replica").end().get();
    stage.block(1, 3);
    reassign(&mut stage, &partition, &[2, 1]).await;
    cluster.sleep_ms(8_000).await;
    cluster.kill(3);
    stage.wait_for_leader(&partition, -1).await;
    stage.unblock(1, 3);
    cluster.brokers().for_each(|id| cluster.start(id));
    cluster.sleep_ms(15_000).await;
    let state = cluster.observer.state(&partition).expect("a partition");
    assert!(state.leader == -1 && state.lost == [1], "{state:?}");
    // The remedy that the warning names.
    cluster.kill(1);
    cluster.start(1);
    check::settle(&cluster).await;
    let state = cluster.observer.state(&partition).expect("a partition");
    let log = cluster.log(state.leader, &partition).expect("a replica");
    assert_eq!(log.end().get(), end, "the record of broker 3 is lost: {state:?}");
}

/// Broker 1 has left the ISR of the partition by the time it learns of it.
pub async fn a_replica_of_a_new_partition_is_not_reported_as_lost(mut stage: Stage) {
    let (cluster, address) = (Rc::clone(&stage.cluster), Host::broker(1).address().ip());
    cluster.quorum().withhold_log(address, true);
    stage.block(1, 2);
    let settings = [("retention.ms", "-1"), ("min.insync.replicas", "2")];
    // Broker 1 may forward the request, and then waits for the topic in vain.
    let _may_time_out = stage.client.create_topic("t", &[vec![2, 1]], &settings).await;
    let partition = Partition { topic: "t".to_owned(), partition: 0 };
    cluster.history.borrow_mut().partitions.insert(partition.clone(), Default::default());
    stage.wait_for_isr(&partition, &[2]).await;
    release_the_log_in_one_image(&stage, 1).await;
    cluster.sleep_ms(8_000).await;
    let state = cluster.observer.state(&partition).expect("a partition");
    assert!(state.elr == [1] && state.lost.is_empty(), "{state:?}");
    stage.unblock(1, 2);
}

/// Kafka 4.4.0's own brokers and controllers go through the same states.
pub async fn a_removed_replica_in_the_elr_blocks_elections_until_it_crashes(mut stage: Stage) {
    let cluster = Rc::clone(&stage.cluster);
    let partition = remove_a_replica_below_the_minimum_isr(&mut stage).await;
    cluster.kill(3);
    stage.wait_for_leader(&partition, -1).await;
    cluster.brokers().for_each(|id| cluster.start(id));
    cluster.sleep_ms(8_000).await;
    assert!(cluster.observer.state(&partition).is_some_and(|state| state.leader == -1 && state.elr == [1]));
    let _operator = cluster.io.spawn("operator", clear_stale_elr(Rc::clone(&cluster)));
    stage.wait_for_leader(&partition, 3).await;
}

/// Broker 2 has never fetched from the new leader, whose metadata does not yet show broker 2's move from the
/// ISR to the ELR.
pub async fn a_deletion_waits_for_an_elr_member_that_late_metadata_hides(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[3, 1, 2]).await, Rc::clone(&stage.cluster));
    stage.block(2, 1);
    cluster.stop(3).await;
    stage.wait_for_leader(&partition, 1).await;
    cluster.sleep_ms(500).await;
    cluster.quorum().withhold_log(Host::broker(1).address().ip(), true);
    stage.wait_for_isr(&partition, &[1]).await;
    cluster.sleep_ms(500).await;
    let _times_out = admin::delete_below(&mut stage.client, 1, &partition, 10).await;
    cluster.kill(1);
    cluster.quorum().withhold_log(Host::broker(1).address().ip(), false);
    stage.wait_for_leader(&partition, 2).await;
    stage.unblock(2, 1);
}

/// This matches Kafka. The deleted records reappear if that replica is elected.
pub async fn a_deletion_does_not_wait_for_a_fenced_elr_member(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, Rc::clone(&stage.cluster));
    cluster.stop(3).await;
    cluster.stop(2).await;
    assert_eq!(admin::delete_below(&mut stage.client, 1, &partition, 10).await, Ok(10));
    cluster.kill(1);
    cluster.start(2);
    stage.wait_for_leader(&partition, 2).await;
}
