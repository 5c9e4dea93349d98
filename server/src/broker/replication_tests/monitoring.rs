//! Consumer lag and the status page on a broker that coordinates a group, and neither leads its topic nor is the controller.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};
use thalweg_controller::testing::readiness;
use thalweg_coordinator::group::{self, CommittedOffset, Identity};
use thalweg_metadata::OFFSETS_TOPIC;
use thalweg_metrics::bounds::{SURVEY_AGE_MAX, SURVEY_IDLE_AFTER, SURVEY_INTERVAL};
use thalweg_metrics::testing::scrape;
use thalweg_protocol::control::LeaderAndIsrPartition;

use super::fixture::{Fixture, TOPIC, follower, leader, run};
use crate::broker::rig::Topic;

const OFFSETS: Topic = (OFFSETS_TOPIC, 9, 1);
const ROUND: u64 = SURVEY_INTERVAL.as_secs() + 1;

/// The lag if it is reported, and the number of partitions whose lag is unknown.
type Reported = (Option<u64>, u64);

impl Fixture {
    /// Broker 2 leads both partitions, with 100 records each. The group has consumed 10 and 20 of them.
    async fn coordinate(&self) {
        self.store(OFFSETS, "");
        self.send_metadata(1, &[OFFSETS]).await;
        self.send_roles(1, OFFSETS).await;
        self.update_metadata(&LeaderAndIsrPartition { replicas: vec![2], isr: vec![2], ..follower(3) }).await;
        self.produce_up_to(100);
        self.commit(0, 10).await;
        self.commit(1, 20).await;
    }

    /// Like `coordinate`, followed by a first scrape and the round of lag measurements that it starts.
    async fn coordinate_and_measure(&self) {
        self.coordinate().await;
        assert_eq!(self.lag().await, (None, 2));
        self.pause(1).await;
        assert_eq!(self.lag().await, (Some(170), 0));
    }

    fn produce_up_to(&self, end: usize) {
        (0..2).for_each(|index| self.leader.log(index).epochs = vec![1; end]);
    }

    async fn commit(&self, index: i32, offset: i64) {
        let metadata = StrBytes::default();
        let offset = CommittedOffset {
            offset,
            leader_epoch: -1,
            metadata,
            commit_ms: 0,
            expire_ms: None,
            topic_id: uuid::Uuid::nil(),
        };
        let nobody = Identity { generation: -1, ..Identity::default() };
        let offsets = vec![(StrBytes::from_static_str(TOPIC.0), index, offset)];
        group::commit(&self.shard.groups, StrBytes::from_static_str("g"), nobody, offsets, 9).await.unwrap();
    }

    async fn lag(&self) -> Reported {
        let metrics = scrape(&self.shard.sampler, "/metrics").await;
        let value =
            |series: &str| metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        let unknown = value(r#"thalweg_group_lag_unknown_partitions{group="g",topic="orders"}"#).unwrap_or(0);
        assert_eq!(value("thalweg_group_offsets_without_lag"), Some(unknown));
        (value(r#"thalweg_group_lag_records{group="g",topic="orders"}"#), unknown)
    }

    async fn status(&self) -> Value {
        serde_json::from_str(&scrape(&self.shard.sampler, "/status.json").await).unwrap()
    }
}

#[test]
fn the_lag_covers_partitions_without_a_local_replica_in_one_request_per_leader() {
    run(async |broker| {
        broker.coordinate_and_measure().await;
        let requests = broker.leader.offset_requests.take();
        let [request] = requests.as_slice() else { panic!("{requests:?}") };
        let epochs: Vec<i32> =
            request.topics[0].partitions.iter().map(|requested| requested.current_leader_epoch).collect();
        assert_eq!((request.replica_id.0, request.isolation_level, epochs), (-1, 0, vec![3, 3]));
        for end in [200, 300] {
            broker.pause(60 - ROUND).await;
            broker.produce_up_to(end);
            broker.pause(ROUND).await;
            assert_eq!(broker.lag().await, (Some(2 * end as u64 - 30), 0));
        }
    });
}

#[test]
fn only_scrapes_cause_requests_and_they_stop_after_the_last_one() {
    run(async |broker| {
        broker.coordinate().await;
        scrape(&broker.shard.sampler, "/healthz").await;
        broker.pause(30).await;
        assert_eq!(broker.leader.offset_requests.take().len(), 0);
        for _ in 0..10 {
            broker.lag().await;
            broker.shard.io.sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(broker.leader.offset_requests.take().len(), 1);
        broker.pause(SURVEY_IDLE_AFTER.as_secs() + 2 * ROUND).await;
        broker.leader.offset_requests.take();
        broker.pause(30).await;
        assert_eq!(broker.leader.offset_requests.take().len(), 0);
        assert_eq!(broker.lag().await, (None, 2));
    });
}

#[test]
fn a_commit_after_the_measurement_does_not_hide_lag_and_a_reset_shows_at_once() {
    run(async |broker| {
        broker.coordinate_and_measure().await;
        broker.produce_up_to(1000);
        broker.commit(0, 500).await;
        assert_eq!(broker.lag().await, (Some(170), 0));
        broker.commit(1, 0).await;
        assert_eq!(broker.lag().await, (Some(190), 0));
        broker.pause(ROUND).await;
        assert_eq!(broker.lag().await, (Some(1500), 0));
        broker.commit(0, 5000).await;
        broker.commit(1, -1).await;
        broker.pause(ROUND).await;
        assert_eq!(broker.lag().await, (Some(0), 0));
    });
}

#[test]
fn a_leader_that_does_not_respond_makes_the_lag_unknown_until_it_is_back() {
    run(async |broker| {
        broker.coordinate_and_measure().await;
        broker.leader.delay.set(Duration::from_secs(60));
        broker.pause(2 * ROUND).await;
        assert_eq!(broker.lag().await, (Some(170), 0));
        broker.pause(SURVEY_AGE_MAX.as_secs()).await;
        assert_eq!(broker.lag().await, (None, 2));
        broker.leader.delay.set(Duration::ZERO);
        broker.pause(2 * ROUND).await;
        assert_eq!(broker.lag().await, (Some(170), 0));
    });
}

#[test]
fn a_partial_lag_is_left_out_of_the_metrics_and_marked_on_the_page() {
    run(async |broker| {
        broker.coordinate().await;
        broker.leader.log(1).list_offsets_error = Some(ResponseError::TopicAuthorizationFailed);
        broker.lag().await;
        broker.pause(1).await;
        assert_eq!(broker.lag().await, (None, 1));
        let group = &broker.status().await["groups"][0];
        assert_eq!((&group["lag"], &group["unknown"]), (&json!(90), &json!(1)));
    });
}

#[test]
fn a_local_follower_counts_only_while_it_is_in_sync_and_nothing_is_measured() {
    for (isr, at_first) in [(vec![2], (None, 1)), (vec![1, 2], (Some(30), 0))] {
        run(async move |broker| {
            broker.coordinate().await;
            broker.commit(1, -1).await;
            broker.leader.log(0).high_watermark = 40;
            let state = LeaderAndIsrPartition { isr, ..follower(4) };
            broker.update_metadata(&state).await;
            broker.assign(state).await;
            broker.pause(2).await;
            assert_eq!(broker.lag().await, at_first);
            broker.pause(1).await;
            assert_eq!(broker.lag().await, (Some(90), 0));
        });
    }
}

#[test]
fn a_topic_that_is_created_again_does_not_inherit_measurements() {
    run(async |broker| {
        broker.coordinate_and_measure().await;
        let mut request = broker.metadata(1, &[(TOPIC.0, 6, 2)]);
        request.topics[0].partitions.iter_mut().for_each(|partition| partition.leader = 2);
        broker.connect().await.request(&request).await.unwrap();
        assert_eq!(broker.lag().await.0, None);
    });
}

#[test]
fn a_former_coordinator_stops_reporting_at_once() {
    run(async |broker| {
        broker.coordinate_and_measure().await;
        let mut request = broker.leader_and_isr(follower(1));
        request.topics = broker.roles(1, OFFSETS).topics;
        request.topics[0].partitions = vec![LeaderAndIsrPartition { leader: 3, ..leader(1, &[3]) }];
        broker.send_leader_and_isr(&request).await.unwrap();
        assert_eq!(broker.lag().await, (None, 0));
    });
}

/// The controller cannot notify a broker without a session that another broker now coordinates its groups.
#[test]
fn a_broker_that_is_not_ready_reports_lag_only_while_the_others_list_it() {
    run(async |broker| {
        broker.coordinate_and_measure().await;
        for (listed, expected) in [(vec![1, 2], (Some(170), 0)), (vec![2], (None, 2))] {
            broker.leader.live_brokers.replace(listed);
            // Keep setting the readiness, because the control plane resets it on every ZooKeeper event.
            for _ in 0..100 * ROUND {
                broker.shard.metrics.set_not_ready(Some(readiness::NO_SESSION));
                broker.shard.io.sleep(Duration::from_millis(10)).await;
            }
            broker.shard.metrics.set_not_ready(Some(readiness::NO_SESSION));
            assert_eq!(broker.lag().await, expected);
        }
    });
}

#[test]
fn the_page_gets_reassignments_from_the_controller() {
    run(async |broker| {
        let moving = OngoingPartitionReassignment::default()
            .with_partition_index(1)
            .with_replicas([1, 2, 3].map(BrokerId).into())
            .with_adding_replicas(vec![BrokerId(3)]);
        let topic =
            OngoingTopicReassignment::default().with_name(TopicName(StrBytes::from_static_str(TOPIC.0)));
        broker.controller.reassignments.borrow_mut().topics = vec![topic.with_partitions(vec![moving])];
        assert_eq!(broker.status().await["cluster"]["reassignments"], json!({ "pending": true }));
        broker.pause(1).await;
        let cluster = broker.status().await["cluster"].take();
        let expected = json!({ "topic": "orders", "partition": 1, "replicas": [1, 2, 3], "adding": [3], "removing": [],
            "isr": [1, 2] });
        assert_eq!(cluster["reassignments"], json!({ "count": 1, "first": [expected] }));
        assert_eq!((&cluster["controller"], &cluster["under_replicated"]["count"]), (&json!(7), &json!(1)));
        broker.controller.reassignments.borrow_mut().error_code = ResponseError::NotController.code();
        broker.pause(ROUND).await;
        assert!(broker.status().await["cluster"]["reassignments"]["error"].is_string());
    });
}
