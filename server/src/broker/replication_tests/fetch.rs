//! What leaders and followers return to a fetch, and which events complete a waiting fetch.

use kafka_protocol::error::ResponseError::{
    FencedLeaderEpoch, NotLeaderOrFollower, OffsetOutOfRange, UnknownTopicId,
};
use thalweg_protocol::control::LeaderAndIsrPartition;
use uuid::Uuid;

use super::client::{CONSUMER, Fetch, offsets};
use super::fixture::{Setup, follower, leader, outcome, run, run_with};

#[test]
fn followers_read_up_to_the_log_end_and_consumers_up_to_the_high_watermark() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(3).await;
        for (replica, offset, expected) in [
            (2, 1, Ok(vec![1, 2])),
            (CONSUMER, 0, Ok(vec![0])),
            (CONSUMER, 2, Ok(vec![])),
            (CONSUMER, 3, Ok(vec![])),
            (CONSUMER, 4, Err(OffsetOutOfRange)),
        ] {
            let data = broker.fetch(Fetch::by(replica, offset)).await;
            assert!(data.iter().all(|data| data.high_watermark == 1));
            assert_eq!(data.map(|data| offsets(&data)), expected, "replica {replica} at {offset}");
        }
    });
}

#[test]
fn the_high_watermark_does_not_fall_when_a_follower_fetches_further_back() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(3).await;
        broker.replicate(2, 2).await;
        broker.replicate(2, 1).await;
        assert_eq!(broker.log().high_watermark().get(), 2);
    });
}

#[test]
fn a_failed_or_diverging_fetch_does_not_count_as_follower_progress() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(3).await;
        let fetch = Fetch::by(2, 3);
        assert_eq!(broker.fetch(Fetch { offset: 4, ..fetch }).await.err(), Some(OffsetOutOfRange));
        assert_eq!(broker.fetch(Fetch { leader_epoch: 4, ..fetch }).await.err(), Some(FencedLeaderEpoch));
        assert_eq!(
            broker.fetch(Fetch { last_fetched_epoch: 4, ..fetch }).await.unwrap().diverging_epoch.end_offset,
            0
        );
        assert_eq!(broker.log().high_watermark().get(), 0);
        broker.fetch(fetch).await.unwrap();
        assert_eq!(broker.log().high_watermark().get(), 3);
    });
}

#[test]
fn each_partition_of_a_fetch_has_its_own_outcome() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.assign(LeaderAndIsrPartition { index: 1, replicas: vec![1, 3], ..leader(5, &[1]) }).await;
        broker.append(2).await;
        let mut request = Fetch { index: 1, ..Fetch::by(2, 0) }.request();
        request.topics.push(Fetch::by(2, 0).request().topics.remove(0).with_topic_id(Uuid::from_u128(6)));
        request.topics.extend(Fetch::by(2, 1).request().topics);
        let response = broker.call(13, &request).await;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let outcomes: Vec<_> =
            partitions.map(|data| outcome(data.error_code).map(|()| offsets(data))).collect();
        assert_eq!(outcomes, [Err(NotLeaderOrFollower), Err(UnknownTopicId), Ok(vec![1])]);
        assert_eq!(broker.log().high_watermark().get(), 1);
    });
}

#[test]
fn read_committed_waits_until_the_marker_is_replicated_and_gets_the_aborted_transaction() {
    for commits in [true, false] {
        run(async move |broker| {
            broker.assign(leader(5, &[1, 2])).await;
            broker.begin_transaction(7).await;
            broker.replicate(2, 1).await;
            let fetch = Fetch { read_committed: true, ..Fetch::by(CONSUMER, 0) }.waiting();
            let mut read = broker.start_waiting(async move |broker| broker.fetch(fetch).await).await;
            broker.end_transaction(7, commits).await;
            read.assert_waits().await;
            broker.replicate(2, 2).await;
            let data = read.response().await.unwrap();
            assert_eq!((offsets(&data), data.last_stable_offset), (vec![0, 1], 2));
            let aborted = data.aborted_transactions.unwrap_or_default();
            let aborted: Vec<_> = aborted.iter().map(|one| (one.producer_id.0, one.first_offset)).collect();
            assert_eq!(aborted, if commits { vec![] } else { vec![(7, 0)] });
        });
    }
}

/// Responding to each high watermark change would double the followers' fetches (KAFKA-9731).
#[test]
fn a_waiting_follower_is_woken_by_records_and_not_by_the_high_watermark() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2, 3])).await;
        broker.append(1).await;
        let mut read =
            broker.start_waiting(async |broker| broker.fetch(Fetch::by(2, 1).waiting()).await).await;
        broker.replicate(3, 1).await;
        read.assert_waits().await;
        broker.append(1).await;
        let data = read.response().await.unwrap();
        assert_eq!((offsets(&data), data.high_watermark), (vec![1], 1));
    });
}

#[test]
fn a_waiting_fetch_ends_when_a_role_change_makes_it_invalid() {
    let consumer = Fetch::by(CONSUMER, 0).waiting();
    let (old_consumer, in_epoch_5) =
        (Fetch { version: 10, ..consumer }, Fetch { leader_epoch: 5, ..consumer });
    for (change, fetch, error) in [
        ("follow", old_consumer, NotLeaderOrFollower),
        ("follow", in_epoch_5, FencedLeaderEpoch),
        ("follow", Fetch { replica: 2, ..consumer }, NotLeaderOrFollower),
        ("lead", in_epoch_5, FencedLeaderEpoch),
        ("lead", Fetch { replica: 2, ..in_epoch_5 }, FencedLeaderEpoch),
        ("stop", consumer, NotLeaderOrFollower),
        ("delete", consumer, NotLeaderOrFollower),
    ] {
        run(async move |broker| {
            broker.assign(leader(5, &[1, 2])).await;
            let read = broker.start_waiting(async move |broker| broker.fetch(fetch).await).await;
            match change {
                "follow" => broker.assign(follower(6)).await,
                "lead" => broker.assign(leader(6, &[1, 2])).await,
                _ => broker.stop(6, change == "delete").await.unwrap(),
            }
            assert_eq!(read.response().await.err(), Some(error), "{change}: {fetch:?}");
        });
    }
}

#[test]
fn a_waiting_fetch_without_an_epoch_outlasts_a_new_one() {
    run(async |broker| {
        broker.assign(leader(5, &[1])).await;
        let fetch = Fetch::by(CONSUMER, 0).waiting();
        let mut read = broker.start_waiting(async move |broker| broker.fetch(fetch).await).await;
        broker.assign(leader(6, &[1])).await;
        read.assert_waits().await;
        broker.append(1).await;
        assert_eq!(offsets(&read.response().await.unwrap()), [0]);
    });
}

/// See KIP-392 and KAFKA-14334.
#[test]
fn a_follower_serves_new_consumers_up_to_its_high_watermark_and_wakes_them_when_that_moves() {
    run(async |broker| {
        (broker.leader.log(0).epochs, broker.leader.log(0).high_watermark) = (vec![5; 3], 1);
        broker.assign(follower(5)).await;
        broker.pause(1).await;
        let fetch = Fetch { version: 11, ..Fetch::by(CONSUMER, 0) };
        assert_eq!(broker.fetch(Fetch { version: 10, ..fetch }).await.err(), Some(NotLeaderOrFollower));
        assert_eq!(offsets(&broker.fetch(fetch).await.unwrap()), [0]);
        let read = broker
            .start_waiting(async move |broker| broker.fetch(Fetch { offset: 1, ..fetch }.waiting()).await)
            .await;
        broker.leader.log(0).high_watermark = 2;
        assert_eq!(offsets(&read.response().await.unwrap()), [1]);
    });
}

#[test]
fn only_a_leader_with_a_replica_selector_redirects_a_consumer_and_it_does_so_at_once() {
    const RACK_AWARE: &[(&str, &str)] =
        &[("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector")];
    for settings in [RACK_AWARE, &[]] {
        run_with(Setup { broker: settings, ..Setup::default() }, async move |broker| {
            broker.assign(leader(5, &[1, 2])).await;
            broker.append(1).await;
            broker.replicate(2, 1).await;
            let read_from = async |rack| {
                let fetch = Fetch { rack, ..Fetch::by(CONSUMER, 0) }.waiting();
                let data =
                    broker.shard.io.timeout(std::time::Duration::from_secs(1), broker.fetch(fetch)).await;
                let data = data.unwrap().unwrap();
                (data.preferred_read_replica.0, offsets(&data))
            };
            let served = (-1, vec![0]);
            assert_eq!(
                read_from("rack-2").await,
                if settings.is_empty() { served.clone() } else { (2, vec![]) }
            );
            for rack in ["rack-1", "rack-3", "elsewhere", ""] {
                assert_eq!(read_from(rack).await, served, "{rack}");
            }
            broker.leader.log(0).epochs = vec![5];
            broker.assign(follower(6)).await;
            assert_eq!(read_from("rack-2").await, served);
        });
    }
}
