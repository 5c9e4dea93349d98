//! Fetch sessions (KIP-227) between leader and follower: what is left out of requests and responses, and what must not be.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError::NotLeaderOrFollower;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::control::LeaderAndIsrPartition;

use super::client::{CONSUMER, Fetch, offsets};
use super::fixture::{Fixture, ISR_EXPIRY, PARTITION, follower, leader, outcome, run};

/// Opens a session for partition 0 at offset 0, and returns its id.
async fn open(broker: &Fixture, replica: i32) -> i32 {
    let response = broker.call(13, &Fetch::by(replica, 0).request().with_session_epoch(0)).await;
    assert_ne!(response.session_id, 0);
    response.session_id
}

fn within(session: (i32, i32), fetch: Fetch) -> FetchRequest {
    fetch.request().with_session_id(session.0).with_session_epoch(session.1)
}

/// An incremental fetch that changes no partition.
async fn poll(broker: &Fixture, session: (i32, i32), fetch: Fetch) -> FetchResponse {
    broker.call(13, &within(session, fetch).with_topics(Vec::new())).await
}

#[test]
fn a_record_wakes_a_session_that_has_nothing_to_probe() {
    run(async |broker| {
        broker.assign(leader(1, &[1])).await;
        let id = open(&broker, CONSUMER).await;
        let request =
            async move |broker: Rc<Fixture>| poll(&broker, (id, 1), Fetch::by(CONSUMER, 0).waiting()).await;
        let waiting = broker.start_waiting(request).await;
        broker.append(1).await;
        assert_eq!(offsets(&waiting.response().await.responses[0].partitions[0]), [0]);
        let again = poll(&broker, (id, 2), Fetch::by(CONSUMER, 0)).await;
        assert_eq!(offsets(&again.responses[0].partitions[0]), [0], "the client has not moved on");
    });
}

#[test]
fn a_follower_learns_of_offsets_that_have_changed_between_its_fetches() {
    run(async |broker| {
        broker.assign(leader(1, &[1, 2, 3])).await;
        let id = open(&broker, 2).await;
        broker.append(2).await;
        broker.call(13, &within((id, 1), Fetch::by(2, 2))).await;
        assert!(poll(&broker, (id, 2), Fetch::by(2, 2)).await.responses.is_empty());
        broker.replicate(3, 2).await;
        assert_eq!(
            poll(&broker, (id, 3), Fetch::by(2, 2)).await.responses[0].partitions[0].high_watermark,
            2
        );
        broker.log().delete_records(Offset::new(1)).await.unwrap();
        assert_eq!(
            poll(&broker, (id, 4), Fetch::by(2, 2)).await.responses[0].partitions[0].log_start_offset,
            1
        );
    });
}

#[test]
fn a_lost_leadership_is_reported_for_a_partition_that_the_request_omits() {
    run(async |broker| {
        broker.assign(leader(1, &[1, 2])).await;
        let id = open(&broker, 2).await;
        broker.assign(follower(2)).await;
        let response = poll(&broker, (id, 1), Fetch::by(2, 0).waiting()).await;
        assert_eq!(outcome(response.responses[0].partitions[0].error_code), Err(NotLeaderOrFollower));
    });
}

/// If only fetches with records counted, the follower would seem to have lagged for as long as the partition was idle.
#[test]
fn the_follower_of_a_partition_that_was_idle_for_long_is_not_behind_at_its_next_record() {
    run(async |broker| {
        broker.assign(leader(1, &[1, 2])).await;
        let id = open(&broker, 2).await;
        for epoch in 1..=ISR_EXPIRY as i32 {
            poll(&broker, (id, epoch), Fetch { wait_ms: 1_000, ..Fetch::by(2, 0) }).await;
        }
        broker.append(1).await;
        assert!(broker.controller.within(20).await.is_none());
        assert_eq!(broker.controller.within(ISR_EXPIRY).await.unwrap().isr(), [1], "it has stopped fetching");
    });
}

/// The broker follows both partitions, which have received records, in a session.
async fn follow_both(broker: &Fixture) {
    broker.leader.grants_sessions.set(true);
    for index in 0..2 {
        broker.assign(LeaderAndIsrPartition { index, ..follower(9) }).await;
        broker.leader.log(index).epochs = vec![1, 1];
    }
    broker.pause(2).await;
    assert!(broker.leader.sessions.borrow().values().any(|session| session.partitions.len() == 2));
    broker.leader.carried.take();
}

#[test]
fn a_followers_requests_carry_only_the_partitions_that_have_changed() {
    run(async |broker| {
        follow_both(&broker).await;
        for _ in 0..3 {
            broker.leader.log(0).epochs.push(1);
            broker.pause(1).await;
        }
        assert_eq!((broker.leader.carried.take(), broker.log().end().get()), (vec![0, 0, 0], 5));
    });
}

/// The leader omits the partition, because its high watermark is the same. Without that result the follower would never know
/// that its log agrees with the leader's, and tiered storage would wait for ever.
#[test]
fn an_omitted_partition_counts_as_accepted_after_a_new_epoch_and_after_a_truncation() {
    run(async |broker| {
        follow_both(&broker).await;
        let agrees = async || {
            broker.shard.io.sleep(Duration::from_millis(500)).await;
            broker.shard.replicas.has_leaders_history(PARTITION)
        };
        broker.assign(follower(10)).await;
        assert!(agrees().await);
        broker.leader.log(0).epochs = vec![1];
        assert!(agrees().await && broker.log().end().get() == 1);
    });
}

#[test]
fn a_stopped_replica_leaves_the_session_with_the_next_request() {
    run(async |broker| {
        follow_both(&broker).await;
        broker.stop(10, false).await.unwrap();
        broker.leader.log(0).fetches.clear();
        broker.pause(2).await;
        assert_eq!(broker.leader.log(0).fetches.len(), 0);
        assert!(broker.leader.log(1).fetches.len() > 10);
    });
}

#[test]
fn a_follower_whose_session_was_evicted_opens_another_without_a_backoff() {
    run(async |broker| {
        follow_both(&broker).await;
        broker.leader.sessions.take();
        broker.leader.log(1).epochs.push(1);
        broker.shard.io.sleep(Duration::from_millis(300)).await;
        assert_eq!(broker.shard.storage.log(PartitionId { index: 1, ..PARTITION }).unwrap().end().get(), 3);
        assert_eq!(broker.leader.sessions.borrow().len(), 1);
    });
}
