//! Disks that are replaced, damaged or full.

use nix::errno::Errno;
use thalweg_engine_sim::{Fault, OpKind};

use super::Stage;
use crate::machine::Host;
use crate::workload::{admin, create_topic, eventually};

const LEADER_AND_ISR: [u8; 2] = [0, 4];

pub async fn an_empty_disk_that_returns_first_does_not_lead(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    let cluster = &stage.cluster;
    cluster.brokers().for_each(|id| cluster.cut_power(id));
    cluster.replace_disk(2);
    cluster.sleep_ms(3_000).await;
    cluster.start(2);
    cluster.sleep_ms(5_000).await;
}

/// A rolling shutdown leaves one member in the ISR, though all replicas have every record.
pub async fn the_last_isr_member_hands_over_when_its_disk_is_empty(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    let cluster = &stage.cluster;
    for id in [2, 3, 1] {
        cluster.stop(id).await;
    }
    assert!(cluster.observer.state(&partition).is_some_and(|state| state.isr == [1]));
    cluster.replace_disk(1);
    for id in [1, 2] {
        cluster.start(id);
        cluster.sleep_ms(5_000).await;
        let is_offline = cluster.observer.state(&partition).is_some_and(|state| state.leader == -1);
        assert!(is_offline, "broker 3 may have more than the others");
    }
}

/// The late LeaderAndIsr is for a new partition, so it allows an empty log. The broker's previous process is
/// still registered, and in the ISR.
pub async fn a_late_request_for_the_previous_disk_creates_no_log(mut stage: Stage) {
    let cluster = std::rc::Rc::clone(&stage.cluster);
    let partition = create_topic(&cluster, "t", &[vec![1, 2, 3]], &[("retention.ms", "-1")]).await.remove(0);
    let mut requests = cluster.network.borrow().recent_requests().into_iter().rev();
    let role = requests.find(|(to, frame)| *to == Host::broker(2) && frame[4..6] == LEADER_AND_ISR);
    stage.write(&partition).await;
    cluster.replace_disk(2);
    cluster.start(2);
    cluster.sleep_ms(700).await;
    let _stale = stage.client.exchange(2, role.expect("a LeaderAndIsr").1).await;
    cluster.sleep_ms(500).await;
}

/// A leftover log would conflict with the next topic of that name.
pub async fn a_topic_is_deleted_only_when_its_logs_are_gone(mut stage: Stage) {
    let (cluster, client) = (&stage.cluster, &mut stage.client);
    let create =
        async |client: &mut crate::client::Client| client.create_topic("t", &[vec![1, 2, 3]], &[]).await;
    eventually(client, "the creation of a topic", create).await;
    cluster.sleep_ms(1_000).await;
    let fault = cluster.disk(1).inject(Fault::error(Errno::ENOSPC).on(OpKind::Rename).path("/t-0"));
    let _pending = client.delete_topic("t").await;
    cluster.sleep_ms(2_000).await;
    assert!(cluster.observer.deletions() == ["t"], "broker 1 still has the log");
    cluster.disk(1).remove_fault(fault);
    crate::check::settle(cluster).await;
    eventually(client, "the creation of a topic", create).await;
}

/// The stray log has the directory name that broker 1 needs for its replica of the recreated topic.
pub async fn a_stray_log_is_renamed_once_the_disk_has_space(mut stage: Stage) {
    let cluster = std::rc::Rc::clone(&stage.cluster);
    stage.partition(&[2, 1, 3]).await;
    cluster.stop(1).await;
    stage.client.delete_topic("t").await.expect("a deletion");
    cluster.history.borrow_mut().partitions.clear();
    let partition = stage.partition(&[2, 1, 3]).await;
    let fault = cluster.disk(1).inject(Fault::error(Errno::ENOSPC).on(OpKind::Rename).path("/t-0"));
    cluster.start(1);
    cluster.sleep_ms(8_000).await;
    let has_joined = || cluster.observer.state(&partition).is_some_and(|state| state.isr.contains(&1));
    assert!(!has_joined(), "the stray log was renamed");
    cluster.disk(1).remove_fault(fault);
    assert!(cluster.within_ms(60_000, has_joined).await, "broker 1 does not join the ISR of {partition}");
}

pub async fn a_damaged_replica_does_not_lead(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    let cluster = std::rc::Rc::clone(&stage.cluster);
    let directory = cluster.log(1, &partition).expect("a replica").directory();
    // Wait until a checkpoint has released the records from the journal.
    cluster.sleep_ms(7_000).await;
    // KRaft controllers fence the brokers one by one. If broker 2 were first, the damaged replica would be the last ISR member,
    // and the partition would rightly stay offline. So broker 1 stops more than a heartbeat earlier.
    cluster.cut_power(1);
    cluster.sleep_ms(600).await;
    cluster.brokers().filter(|id| *id != 1).for_each(|id| cluster.cut_power(id));
    cluster.truncate_segment(1, &directory, true);
    cluster.sleep_ms(3_000).await;
    let is_damaged = || cluster.log(1, &partition).map(|log| log.corruption().is_some());
    cluster.start(1);
    cluster.sleep_ms(3_000).await;
    assert_eq!(is_damaged(), Some(true), "the damage is noticed");
    cluster.brokers().for_each(|id| cluster.start(id));
    stage.write(&partition).await;
    assert!(cluster.within_ms(30_000, || is_damaged() == Some(false)).await, "broker 1 is not copied again");
}

pub async fn a_leader_with_a_full_disk_hands_over(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    stage.cluster.disk(1).set_disk_bytes(1 << 20);
    stage.wait_for_leader(&partition, 2).await;
    stage.write(&partition).await;
    stage.cluster.disk(1).set_disk_bytes(1 << 40);
}

/// `acks=all` used to wait until the follower had lagged for `replica.lag.time.max.ms`, which is 4 s here.
pub async fn a_follower_with_a_full_disk_leaves_the_isr_at_once(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    stage.cluster.disk(2).set_disk_bytes(1 << 20);
    stage.cluster.sleep_ms(2_000).await;
    let began = stage.cluster.now();
    stage.write(&partition).await;
    let waited = stage.cluster.now().since(began);
    assert!(waited.as_millis() < 2_500, "a write has waited for {waited:?}");
    stage.wait_for_isr(&partition, &[1, 3]).await;
    stage.cluster.disk(2).set_disk_bytes(1 << 40);
}

/// Broker 2 misses a deletion, of all records or of some. Its log is as long as that of broker 3, so it succeeds the lost one.
pub async fn the_successor_of_a_lost_log_deletes_what_others_have_deleted(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, std::rc::Rc::clone(&stage.cluster));
    cluster.stop(2).await;
    let end = cluster.history.borrow_mut().of(&partition).high_watermark;
    let offset = if cluster.plan.seed.is_multiple_of(2) { end } else { 10 };
    assert_eq!(admin::delete_below(&mut stage.client, 1, &partition, offset).await, Ok(offset));
    cluster.kill(3);
    stage.wait_for_isr(&partition, &[1]).await;
    cluster.replace_disk(1);
    cluster.brokers().for_each(|id| cluster.start(id));
    stage.wait_for_leader(&partition, 2).await;
}

/// An operator removes the first segment of broker 3, which starts twice before it is asked. Broker 2 has the last copy.
pub async fn the_successor_of_a_lost_log_keeps_what_was_removed_by_hand_elsewhere(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, std::rc::Rc::clone(&stage.cluster));
    let directory = cluster.log(3, &partition).expect("a replica").directory();
    cluster.stop(2).await;
    cluster.stop(3).await;
    stage.wait_for_isr(&partition, &[1]).await;
    cluster.replace_disk(1);
    cluster.remove_first_segment(3, &directory).expect("two segments");
    cluster.start(3);
    cluster.sleep_ms(3_000).await;
    cluster.kill(3);
    cluster.brokers().for_each(|id| cluster.start(id));
    stage.wait_for_leader(&partition, 2).await;
    let is_whole = |id| cluster.log(id, &partition).is_some_and(|log| log.log_start().get() == 0);
    assert!(cluster.within_ms(30_000, || cluster.brokers().all(is_whole)).await, "a replica stays trimmed");
}

/// As in Kafka, DeleteRecords does not wait for `min.insync.replicas`. The records stay, and so do the deleted ones.
pub async fn a_deletion_is_lost_with_the_disk_of_the_only_isr_member(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[1, 2, 3]).await, std::rc::Rc::clone(&stage.cluster));
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    stage.wait_for_isr(&partition, &[1]).await;
    cluster.sleep_ms(500).await;
    assert_eq!(admin::delete_below(&mut stage.client, 1, &partition, 10).await, Ok(10));
    cluster.replace_disk(1);
}
