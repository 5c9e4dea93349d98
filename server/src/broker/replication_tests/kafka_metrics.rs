//! Metrics under Kafka's names on a leader and on a follower.

use std::rc::Rc;

use kafka_protocol::error::ResponseError::{
    KafkaStorageError, NotEnoughReplicas, NotLeaderOrFollower, OperationNotAttempted,
};
use thalweg_metrics::testing::{KAFKA_NAMES, Scraped};
use thalweg_protocol::control::LeaderAndIsrPartition;

use super::client::{CONSUMER, Fetch};
use super::fixture::{Fixture, ISR_EXPIRY, Setup, follower, leader, run_with};
use super::mock::batch;

pub(super) const ISR_CHANGES: [&str; 3] = ["isrshrinks_total", "isrexpands_total", "failedisrupdates_total"];
const HEALTH: [&str; 3] =
    ["underreplicatedpartitions", "atminisrpartitioncount", "underminisrpartitioncount"];

fn run(test: impl AsyncFnOnce(Rc<Fixture>) + 'static) {
    run_with(
        Setup { broker: &[KAFKA_NAMES], topic: r#""min.insync.replicas":"2""#, ..Setup::default() },
        test,
    );
}

impl<R: 'static, C: 'static> Fixture<R, C> {
    pub(super) async fn scrape(&self) -> Scraped {
        Scraped::of(&self.shard.sampler).await
    }
}

#[test]
fn isr_changes_count_when_the_controller_has_accepted_them() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        broker.append(1).await;
        let shrink = broker.controller.within(ISR_EXPIRY).await.unwrap();
        let scraped = broker.scrape().await;
        assert_eq!((scraped.all(ISR_CHANGES), scraped.all(HEALTH)), ([0, 0, 0], [1, 1, 0]));
        shrink.accept();
        broker.pause(1).await;
        let scraped = broker.scrape().await;
        assert_eq!((scraped.all(ISR_CHANGES), scraped.all(HEALTH)), ([1, 0, 0], [1, 0, 1]));
        broker.replicate(2, 1).await;
        broker.controller.next().await.refuse_partitions(OperationNotAttempted);
        broker.pause(5).await;
        assert_eq!(broker.scrape().await.all(ISR_CHANGES), [1, 0, 1]);
        broker.replicate(2, 1).await;
        broker.controller.next().await.accept();
        broker.pause(1).await;
        assert_eq!(broker.scrape().await.all(ISR_CHANGES), [1, 1, 1]);
    });
}

#[test]
fn a_replica_that_is_being_added_does_not_make_its_partition_under_replicated() {
    run(async |broker| {
        let names = [
            "underreplicatedpartitions",
            "reassigningpartitions",
            r#"replicascount{topic="orders",partition="0"}"#,
        ];
        broker.assign(LeaderAndIsrPartition { adding_replicas: vec![3], ..leader(5, &[1, 2]) }).await;
        assert_eq!(broker.scrape().await.all(names), [0, 1, 2]);
        broker.assign(leader(6, &[1, 2])).await;
        assert_eq!(broker.scrape().await.all(names), [1, 0, 3]);
    });
}

#[test]
fn follower_fetches_count_as_replication_and_waiting_for_them_is_not_a_failure() {
    run(async |broker| {
        let bytes = batch(0, -1).len() as u64;
        broker.assign(leader(5, &[1, 2])).await;
        let write = broker.start_waiting(async |broker| broker.produce(-1).await).await;
        broker.replicate(2, 0).await;
        broker.fetch(Fetch::by(CONSUMER, 0)).await.unwrap();
        broker.assign(follower(6)).await;
        assert_eq!(write.response().await, Err(NotLeaderOrFollower));
        assert_eq!(broker.produce(1).await, Err(NotLeaderOrFollower));
        let scraped = broker.scrape().await;
        assert_eq!(scraped.all(["replicationbytesout_total", "bytesout_total"]), [bytes, 0]);
        assert_eq!(scraped.all(["totalproducerequests_total", "failedproducerequests_total"]), [2, 0]);
        let fetches = ["Fetch", "FetchFollower", "FetchConsumer"];
        let fetches = fetches
            .map(|request| scraped.get(&format!(r#"requests_total{{request="{request}",version="13"}}"#)));
        assert_eq!(fetches, [Some(2), Some(1), Some(1)]);
    });
}

#[test]
fn the_records_that_a_follower_fetches_count_as_received_bytes() {
    run(async |broker| {
        let received = async || -> u64 {
            let scraped = broker.scrape().await.0;
            scraped
                .lines()
                .find_map(|line| line.strip_prefix("thalweg_received_bytes_total "))
                .unwrap()
                .parse()
                .unwrap()
        };
        broker.assign(follower(5)).await;
        let before = received().await;
        broker.leader.log(0).epochs = vec![1; 3];
        broker.pause(2).await;
        assert!(broker.log().size_bytes() > 0);
        assert_eq!(received().await - before, broker.log().size_bytes());
    });
}

#[test]
fn a_follower_reports_fetched_bytes_but_no_isr_metrics() {
    run(async |broker| {
        broker.leader.log(0).epochs = vec![1; 3];
        broker.assign(follower(5)).await;
        broker.pause(2).await;
        let scraped = broker.scrape().await;
        assert_eq!(
            scraped.all(["replicationbytesin_total", "bytesin_total"]),
            [broker.log().size_bytes(), 0]
        );
        assert_eq!(
            scraped.all(["partitioncount", "leadercount", r#"logendoffset{topic="orders",partition="0"}"#]),
            [1, 0, 3]
        );
        assert_eq!(scraped.all(HEALTH), [0; 3]);
    });
}

#[test]
fn a_replica_without_its_log_is_offline() {
    run(async |broker| {
        let lost = LeaderAndIsrPartition { is_new: false, ..follower(5) };
        assert_eq!(broker.try_assign(lost).await, Err(KafkaStorageError));
        assert_eq!(broker.scrape().await.all(["partitioncount", "offlinereplicacount"]), [1, 1]);
    });
}

#[test]
fn beyond_the_limit_unhealthy_partitions_keep_their_series_and_sums_stay_right() {
    let setup = Setup { broker: &[KAFKA_NAMES, ("metrics.kafka.partitions.max", "1")], ..Setup::default() };
    run_with(setup, async |broker| {
        let other = ("other", 6, 3);
        broker.store(other, "");
        broker.send_metadata(1, &[other]).await;
        broker.send_roles(1, other).await;
        broker.assign(leader(5, &[1, 2, 3])).await;
        broker.assign(LeaderAndIsrPartition { index: 1, ..leader(5, &[1, 2]) }).await;
        let other_log = broker.shard.metadata.image().partition("other", 0).unwrap();
        broker.shard.storage.log(other_log).unwrap().append(batch(0, -1).into()).await.unwrap();
        broker.append(2).await;
        let (scraped, bytes) = (broker.scrape().await, batch(0, -1).len() as u64);
        let named = |series: &&str| series.contains("topic=") && !series.contains("brokertopicmetrics");
        assert!(
            scraped
                .series()
                .map(|(series, _)| series)
                .filter(named)
                .all(|series| series.ends_with(r#""orders",partition="1"}"#))
        );
        assert_eq!(
            scraped.all([r#"underreplicated{topic="orders",partition="1"}"#, "underreplicated"]),
            [1, 0]
        );
        assert_eq!(
            (scraped.all(["log_size", "atminisr"]), scraped.get("logendoffset")),
            ([3 * bytes, 3], None)
        );
        assert_eq!(scraped.all(["messagesin_total", r#"messagesin_total{topic="orders"}"#]), [3, 2]);
        assert_eq!(scraped.get(r#"messagesin_total{topic="other"}"#), None);
    });
}

/// Anyone with write access to ZooKeeper can create a topic with such a name.
#[test]
fn a_topic_name_is_escaped_in_a_label_value() {
    run(async |broker| {
        let topic = ("a\"} 1\nb\\", 6, 1);
        broker.store(topic, "");
        broker.send_metadata(1, &[topic]).await;
        broker.send_roles(1, topic).await;
        assert_eq!(broker.scrape().await.get(r#"log_size{topic="a\"} 1\nb\\",partition="0"}"#), Some(0));
    });
}

#[test]
fn beyond_the_limit_a_topic_that_refuses_every_write_keeps_its_series() {
    let setup = Setup {
        broker: &[KAFKA_NAMES, ("metrics.kafka.partitions.max", "1")],
        topic: r#""min.insync.replicas":"2""#,
        ..Setup::default()
    };
    run_with(setup, async |broker| {
        let other = ("other", 6, 3);
        broker.store(other, "");
        broker.send_metadata(1, &[other]).await;
        broker.send_roles(1, other).await;
        broker.assign(leader(5, &[1])).await;
        let other_log = broker.shard.metadata.image().partition("other", 0).unwrap();
        broker.shard.storage.log(other_log).unwrap().append(batch(0, -1).into()).await.unwrap();
        assert_eq!(broker.produce(-1).await, Err(NotEnoughReplicas));
        assert_eq!(broker.scrape().await.get(r#"failedproducerequests_total{topic="orders"}"#), Some(1));
    });
}
