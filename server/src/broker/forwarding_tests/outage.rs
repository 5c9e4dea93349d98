//! Forwarding while the controllers are slow, change their leader or have none.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use thalweg_controller_model::Failover;
use thalweg_messages::metadata::TopicRecord;
use thalweg_metadata::{Caller, ForwardError};
use uuid::Uuid;

use super::*;

#[test]
fn a_response_is_held_until_the_image_has_the_change() {
    run(async |rig| {
        rig.quorum.lateness.set((0.5, Duration::from_millis(500)));
        for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            assert_eq!(rig.create(name, None).await, 0);
            assert!(rig.shard.metadata.image().topic(name).is_some(), "{name}");
        }
    });
}

#[test]
fn a_request_follows_the_active_controller() {
    for failover in [Failover::Resigns, Failover::Crashes, Failover::IsCutOff] {
        run(async move |rig| {
            assert_eq!(rig.create("before", None).await, 0);
            rig.quorum.depose(failover);
            let creation = rig.create("t", None);
            rig.pause(2).await;
            rig.quorum.elect();
            assert_eq!(creation.await, 0, "{failover:?}");
        });
    }
}

/// The observer's fetches from the partitioned leader succeed and are empty, but the heartbeats time out and
/// find the successor.
#[test]
fn the_observer_leaves_a_leader_that_is_partitioned_from_its_quorum() {
    run(async |rig| {
        rig.quorum.depose(Failover::IsCutOff);
        rig.quorum.elect();
        rig.pause(1).await;
        rig.quorum.write(vec![TopicRecord { name: "t".into(), topic_id: Uuid::from_u128(500) }.into()]);
        let (_, seconds) = rig.timed(rig.until(|| rig.shard.metadata.image().topic("t").is_some())).await;
        assert!(seconds < 15, "{seconds}");
    });
}

#[test]
fn without_an_active_controller_a_request_times_out_after_a_minute() {
    run(async |rig| {
        rig.quorum.depose(Failover::Resigns);
        assert_eq!(rig.timed(rig.create("t", None)).await, (ResponseError::RequestTimedOut.code(), 60));
    });
}

#[test]
fn a_slow_request_does_not_delay_the_next() {
    run(async |rig| {
        rig.quorum.stall_commits();
        let slow = rig.create("t", None);
        rig.pause(1).await;
        let topic = TopicData::default().with_topic_name(TopicName("__cluster_metadata".into()));
        let request = DescribeQuorumRequest::default()
            .with_topics(vec![topic.with_partitions(vec![PartitionData::default()])]);
        let (quorum, seconds) = rig.timed(rig.call(2, request)).await;
        assert_eq!((quorum.topics[0].partitions[0].leader_id.0, seconds), (7, 0));
        rig.quorum.resume_commits();
        assert_eq!(slow.await, 0);
    });
}

#[test]
fn a_request_beyond_the_memory_bound_fails_at_once_and_the_memory_is_released() {
    run(async |rig| {
        rig.quorum.depose(Failover::Crashes);
        rig.quorum.elect();
        rig.quorum.depose(Failover::Crashes);
        let forward = |rig: Rc<Rig>, bytes: usize| async move {
            let (principal, address) = ("User:a".to_owned(), "127.0.0.1".parse().unwrap());
            let caller = Caller { principal, is_delegated: false, address, client_id: String::new() };
            rig.shard.control_plane.forwarding().unwrap().forward(caller, Bytes::from(vec![0; bytes])).await
        };
        rig.pause(5).await;
        let waiting: Vec<_> =
            (0..16).map(|_| rig.io.spawn("client", forward(Rc::clone(&rig), 2 << 20))).collect();
        rig.pause(1).await;
        assert_eq!(rig.timed(forward(Rc::clone(&rig), 1)).await, (Err(ForwardError::Busy), 0));
        for request in waiting {
            assert!(matches!(request.await, Err(ForwardError::TimedOut(_))));
        }
        rig.quorum.recover_voters();
        rig.quorum.elect();
        assert_eq!(rig.create("t", None).await, 0);
    });
}

/// The wait must be rare, because the client's Produce requests queue behind its Metadata request.
#[test]
fn only_the_first_requests_for_a_missing_topic_wait_for_a_quorum_that_is_down() {
    run(async |rig| {
        rig.quorum.depose(Failover::Resigns);
        for seconds in [5, 0, 0] {
            let (metadata, took) = rig.timed(rig.metadata("t")).await;
            assert_eq!(
                (metadata.topics[0].error_code, took),
                (ResponseError::UnknownTopicOrPartition.code(), seconds)
            );
        }
        rig.quorum.elect();
        rig.until(|| rig.quorum.state().topics.contains_key("t")).await;
    });
}
