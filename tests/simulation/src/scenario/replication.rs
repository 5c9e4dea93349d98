//! Restarts, failovers and an operator's requests.

use kafka_protocol::error::ResponseError;
use thalweg_controller::testing::Op;

use super::Stage;
use crate::check;
use crate::client::{Acks, Batch, Client, Isolation, Resource, Route};
use crate::history::{Fate, Outcome, Partition};
use crate::machine::Host;
use crate::workload::{admin, create_topic, eventually, producer};

pub async fn a_former_leader_of_an_idle_partition_follows_again(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    stage.cluster.stop(1).await;
    stage.cluster.start(1);
    check::settle(&stage.cluster).await;
    eventually(&mut stage.client, "an election", async |client| client.elect_preferred_leaders().await).await;
    stage.wait_for_leader(&partition, 1).await;
}

pub async fn an_empty_replica_joins_the_isr_only_by_its_own_fetch(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    stage.cluster.replace_disk(2);
    stage.block(1, 2);
    stage.cluster.start(2);
    stage.cluster.sleep_ms(10_000).await;
    stage.unblock(1, 2);
}

pub async fn retention_waits_for_the_topics_settings(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    stage.cluster.stop(1).await;
    stage.block(3, 1);
    stage.cluster.start(1);
    stage.cluster.sleep_ms(5_000).await;
    stage.unblock(3, 1);
}

/// Broker 1 used to delete by the retention that it knew, rejoin the ISR, and hide the records as the leader.
pub async fn a_broker_without_a_session_does_not_delete_by_an_outdated_retention(mut stage: Stage) {
    let (partition, cluster) = (stage.partition(&[2, 1, 3]).await, std::rc::Rc::clone(&stage.cluster));
    let (topic, stores) = (Resource::Topic("t"), cluster.plan.control_hosts());
    stage.client.alter_setting(2, topic, "retention.ms", "20000").await.expect("a change");
    cluster.sleep_ms(1_000).await;
    stores.iter().for_each(|store| cluster.network.borrow_mut().block(Host::broker(1), *store));
    stage.wait_for_isr(&partition, &[2, 3]).await;
    stage.client.alter_setting(2, Resource::Topic("t"), "retention.ms", "-1").await.expect("a change");
    cluster.sleep_ms(40_000).await;
    stores.iter().for_each(|store| cluster.network.borrow_mut().unblock(Host::broker(1), *store));
    check::settle(&cluster).await;
    cluster.sleep_ms(3_000).await;
    let log = cluster.log(1, &partition).expect("a replica");
    assert_eq!((log.log_start().get(), log.options().min_compaction_lag_ms), (0, 0));
}

/// Writes a transaction and sends EndTxn. The coordinator stores the decision, but cannot complete it yet.
async fn decide(
    stage: &mut Stage,
    partition: &Partition,
    outcome: Outcome,
    before_the_end: impl FnOnce(&Stage),
) {
    let writer = stage.transactional_producer().await;
    stage.cluster.history.borrow_mut().transactions.push(outcome);
    eventually(&mut stage.client, "AddPartitionsToTxn", async |client| {
        client.add_to_transaction(&writer, partition).await
    })
    .await;
    let records = producer::new_records(&stage.client, Fate::InTransaction(0));
    let batch = Batch::new(&records, Some((&writer, 0)), stage.cluster.io.wall_clock_ms());
    let offset = stage.client.produce(1, partition, Acks::All, &batch).await.expect("a write");
    producer::commit(&stage.client, partition, offset, &records);
    before_the_end(stage);
    let end = eventually(&mut stage.client, "EndTxn", async |client| {
        client.end_transaction(&writer, outcome == Outcome::Committed).await
    });
    let _incomplete = stage.cluster.io.timeout(std::time::Duration::from_millis(1_500), end).await;
}

/// The leader crashes with a marker that its follower lacks. After its restart, it truncates that marker and
/// replicates the new leader's.
pub async fn aborted_records_stay_hidden_after_a_truncation(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    decide(&mut stage, &partition, Outcome::NotCommitted, |stage| stage.block(1, 2)).await;
    let end = |broker| stage.cluster.log(broker, &partition).map(|log| log.end().get());
    assert!(stage.cluster.within_ms(1_000, || end(1) > end(2)).await, "the leader gets no marker");
    // Give the coordinator time to store the decision.
    stage.cluster.sleep_ms(200).await;
    stage.cluster.kill(1);
    stage.wait_for_leader(&partition, 2).await;
    stage.cluster.sleep_ms(5_000).await;
    stage.unblock(1, 2);
}

/// The coordinator receives the metadata of `__transaction_state` before that of other topics, as from a
/// controller that sends metadata in parts.
pub async fn a_restarted_coordinator_writes_every_marker(mut stage: Stage) {
    let partition = stage.partition(&[1]).await;
    decide(&mut stage, &partition, Outcome::Committed, |stage| stage.cluster.kill(1)).await;
    stage.cluster.kill(3);
    stage.cluster.sleep_ms(3_000).await;
    stage.block(2, 3);
    stage.cluster.start(3);
    stage.cluster.sleep_ms(2_000).await;
    let log = stage.cluster.logs(3).remove(0);
    eventually(&mut stage.client, "a partial picture", async |client| client.announce_topic(3, &log).await)
        .await;
    stage.cluster.sleep_ms(5_000).await;
    stage.unblock(2, 3);
}

pub async fn settings_altered_at_different_brokers_are_all_kept(mut stage: Stage) {
    stage.partition(&[1, 2, 3]).await;
    for (number, (broker, key)) in
        (100_000_000..100_000_030).zip([(1, "segment.ms"), (2, "delete.retention.ms")].iter().cycle())
    {
        let value = i32::to_string(&number);
        stage.client.alter_setting(*broker, Resource::Topic("t"), key, &value).await.expect("an alteration");
        stage.cluster.history.borrow_mut().settings.entry(("t".to_owned(), key)).or_default().0 = Some(value);
        check::settings(&stage.cluster);
    }
}

/// An idle fetcher sends two requests a second.
pub async fn the_shards_share_as_many_fetchers_as_are_set(mut stage: Stage) {
    let partitions = create_topic(&stage.cluster, "t", &vec![vec![1, 2]; 4], &[("retention.ms", "-1")]).await;
    let mut requests = Vec::new();
    for fetchers in ["1", "2", "1"] {
        let altered =
            stage.client.alter_setting(3, Resource::Brokers, "num.replica.fetchers", fetchers).await;
        altered.expect("an alteration");
        for partition in &partitions {
            stage.write(partition).await;
        }
        stage.cluster.sleep_ms(15_000).await;
        let before = stage.cluster.network.borrow().broker_requests;
        stage.cluster.sleep_ms(20_000).await;
        requests.push(stage.cluster.network.borrow().broker_requests - before);
        let is_in_sync =
            |partition| stage.cluster.observer.state(partition).is_some_and(|state| state.isr.len() == 2);
        assert!(partitions.iter().all(is_in_sync), "with {fetchers} fetchers");
    }
    let has_had_more = requests[1] > requests[0].max(requests[2]) + 20;
    assert_eq!(has_had_more, stage.cluster.plan.shards > 1, "{requests:?}");
}

pub async fn a_write_outlasts_the_loss_of_a_follower(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    stage.cluster.kill(2);
    assert_eq!(producer::write(&mut stage.client, &partition, Acks::All).await, Ok(()));
}

/// The new leader has every record, but not the last high watermark, and its follower cannot fetch.
pub async fn the_latest_offset_does_not_go_back(mut stage: Stage) {
    let partition = stage.partition(&[1, 3, 2]).await;
    stage.cluster.kill(1);
    stage.block(2, 3);
    stage.wait_for_leader(&partition, 3).await;
    stage.cluster.sleep_ms(300).await;
    let latest = stage.client.list_offset(Route::to(3), &partition, -1, Isolation::Uncommitted).await;
    assert_eq!(latest, Err(ResponseError::OffsetNotAvailable));
    stage.unblock(2, 3);
}

async fn delete_below(stage: &mut Stage, partition: &Partition, offset: i64) {
    let leader = stage.cluster.observer.state(partition).expect("a state").leader;
    assert_eq!(admin::delete_below(&mut stage.client, leader, partition, offset).await, Ok(offset));
}

pub async fn deleted_records_stay_deleted_after_a_failover(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    delete_below(&mut stage, &partition, 10).await;
    stage.cluster.brokers().for_each(|id| stage.cluster.cut_power(id));
    stage.cluster.sleep_ms(3_000).await;
    stage.cluster.start(2);
    stage.wait_for_leader(&partition, 2).await;
    stage.cluster.sleep_ms(1_000).await;
}

pub async fn an_old_deletion_mark_spares_a_new_topic(mut stage: Stage) {
    stage.cluster.nodes().change(&[Op::create("/admin/delete_topics/new", "")]);
    stage.cluster.sleep_ms(500).await;
    eventually(&mut stage.client, "CreateTopics", async |client| {
        client.create_topic("new", &[vec![1]], &[]).await
    })
    .await;
    stage.cluster.history.borrow_mut().topics.insert("new".to_owned(), true);
    // The deletion of another topic makes the controller reread all nodes under `/admin/delete_topics`.
    stage.client.create_topic("other", &[vec![1]], &[]).await.expect("a creation");
    stage.client.delete_topic("other").await.expect("a deletion");
    stage.cluster.sleep_ms(2_000).await;
}

/// The follower starts at the leader's log start offset, and must accept a first batch that begins before it.
pub async fn a_new_replica_copies_a_log_that_starts_inside_a_batch(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    let records = stage.cluster.history.borrow_mut().new_records(3, Fate::Possible);
    let batch = Batch::new(&records, None, stage.cluster.io.wall_clock_ms());
    let offset = stage.client.produce(1, &partition, Acks::All, &batch).await.expect("a write");
    producer::commit(&stage.client, &partition, offset, &records);
    delete_below(&mut stage, &partition, offset + 1).await;
    stage.client.reassign(&partition, Some(&[1, 2, 3])).await.expect("a reassignment");
}

/// The leader has lost the start offset of its epoch, so the follower is truncated only to the log start offset.
pub async fn a_diverged_replica_follows_a_log_that_starts_inside_a_batch(mut stage: Stage) {
    let partition = stage.partition(&[1, 2, 3]).await;
    let cluster = std::rc::Rc::clone(&stage.cluster);
    let batch = |records: &[u64]| Batch::new(records, None, cluster.io.wall_clock_ms());
    [2, 3].into_iter().for_each(|id| stage.block(1, id));
    for _ in 0..2 {
        let unreplicated = cluster.history.borrow_mut().new_records(1, Fate::Possible);
        stage.client.produce(1, &partition, Acks::Leader, &batch(&unreplicated)).await.expect("a write");
    }
    cluster.cut_power(1);
    stage.wait_for_leader(&partition, 2).await;
    cluster.sleep_ms(1_000).await;
    let records = cluster.history.borrow_mut().new_records(3, Fate::Possible);
    let offset = stage.client.produce(2, &partition, Acks::All, &batch(&records)).await.expect("a write");
    producer::commit(&stage.client, &partition, offset, &records);
    delete_below(&mut stage, &partition, offset + 1).await;
    [2, 3].into_iter().for_each(|id| stage.unblock(1, id));
}

pub async fn min_insync_replicas_holds_before_and_after_the_append(mut stage: Stage) {
    let partition = stage.partition(&[3, 1, 2]).await;
    stage.cluster.stop(1).await;
    stage.cluster.kill(2);
    for error in [ResponseError::NotEnoughReplicasAfterAppend, ResponseError::NotEnoughReplicas] {
        let records = producer::new_records(&stage.client, Fate::Possible);
        let batch = Batch::new(&records, None, stage.cluster.io.wall_clock_ms());
        assert_eq!(stage.client.produce(3, &partition, Acks::All, &batch).await, Err(error));
    }
}

/// The followers lack the records that the leader acknowledged alone, so the partition stays offline until it returns.
pub async fn nobody_replaces_a_leader_that_shrank_the_isr_to_itself(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    let cluster = std::rc::Rc::clone(&stage.cluster);
    stage.block(1, 2);
    stage.write(&partition).await;
    assert!(cluster.observer.state(&partition).is_some_and(|state| state.isr == [1]));
    cluster.kill(1);
    stage.unblock(1, 2);
    cluster.sleep_ms(10_000).await;
    assert!(cluster.observer.state(&partition).is_some_and(|state| state.leader == -1));
    cluster.start(1);
    stage.wait_for_leader(&partition, 1).await;
}

/// A fully isolated leader loses its session before it can shrink the ISR.
pub async fn a_follower_replaces_a_leader_that_is_cut_off(mut stage: Stage) {
    let partition = stage.partition(&[1, 2]).await;
    let others = [&[Host::broker(2), Host::broker(3)], stage.cluster.plan.control_hosts()].concat();
    others.iter().for_each(|other| stage.cluster.network.borrow_mut().block(Host::broker(1), *other));
    stage.wait_for_leader(&partition, 2).await;
    stage.write(&partition).await;
    others.iter().for_each(|other| stage.cluster.network.borrow_mut().unblock(Host::broker(1), *other));
}

/// Broker 1 loses only the store, as after the expiry of its certificate. What it went on accepting with `acks=1` was truncated.
pub async fn a_leader_without_a_session_stops_serving_once_a_peer_shows_that_it_is_replaced(
    mut stage: Stage,
) {
    let (partition, cluster) = (stage.partition(&[1, 2]).await, std::rc::Rc::clone(&stage.cluster));
    create_topic(&cluster, "followed", &[vec![2, 1]], &[("retention.ms", "-1")]).await;
    let stores = cluster.plan.control_hosts();
    stores.iter().for_each(|store| cluster.network.borrow_mut().block(Host::broker(1), *store));
    stage.wait_for_leader(&partition, 2).await;
    cluster.sleep_ms(3_000).await;
    let batch =
        Batch::new(&producer::new_records(&stage.client, Fate::Possible), None, cluster.io.wall_clock_ms());
    let reply = stage.client.produce(1, &partition, Acks::Leader, &batch).await;
    assert_eq!(reply, Err(ResponseError::NotLeaderOrFollower));
    stores.iter().for_each(|store| cluster.network.borrow_mut().unblock(Host::broker(1), *store));
    check::settle(&cluster).await;
    eventually(&mut stage.client, "an election", Client::elect_preferred_leaders).await;
    stage.wait_for_leader(&partition, 1).await;
    stage.write(&partition).await;
}

/// The broker's session had expired, so it received no UpdateMetadata about the deletion.
pub async fn a_topic_deleted_during_a_pause_is_forgotten(mut stage: Stage) {
    stage.client.create_topic("old", &[vec![3]], &[]).await.expect("a creation");
    stage.cluster.sleep_ms(500).await;
    stage.cluster.set_paused(1, true);
    stage.cluster.sleep_ms(3_000).await;
    stage.client.delete_topic("old").await.expect("a deletion");
    stage.cluster.history.borrow_mut().topics.insert("old".to_owned(), false);
    stage.cluster.sleep_ms(500).await;
    stage.cluster.set_paused(1, false);
}
