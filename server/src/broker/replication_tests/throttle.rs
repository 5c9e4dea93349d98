//! Replication throttles (KIP-73) apply only to replicas that are catching up.

use thalweg_protocol::control::LeaderAndIsrPartition;

use super::client::{CONSUMER, Fetch, offsets};
use super::fixture::{Setup, follower, leader, run_with};

/// At these rates, one batch uses more than a minute of quota.
fn throttled(topic: &'static str) -> Setup {
    const RATES: &str = r#"{"version":1,"config":{"leader.replication.throttled.rate":"1","follower.replication.throttled.rate":"1"}}"#;
    let zookeeper = &[("/config", ""), ("/config/brokers", ""), ("/config/brokers/1", RATES)];
    Setup { zookeeper, topic, ..Setup::default() }
}

#[test]
fn a_leader_over_its_rate_withholds_records_only_from_listed_replicas_outside_the_isr() {
    for (topic, is_listed) in [
        (r#""leader.replication.throttled.replicas":"0:1""#, true),
        (r#""leader.replication.throttled.replicas":"1:1""#, false),
    ] {
        run_with(throttled(topic), async move |broker| {
            broker.assign(leader(5, &[1, 2])).await;
            broker.append(1).await;
            broker.replicate(2, 1).await;
            let gets_records =
                async |replica| !offsets(&broker.fetch(Fetch::by(replica, 0)).await.unwrap()).is_empty();
            assert!(gets_records(3).await, "the rate is not exceeded yet");
            assert_eq!(gets_records(3).await, !is_listed);
            assert!(gets_records(2).await && gets_records(CONSUMER).await);
            broker.pause(100).await;
            assert!(gets_records(3).await);
        });
    }
}

#[test]
fn a_follower_over_its_rate_pauses_only_while_it_is_behind_the_high_watermark() {
    for (high_watermark, expected) in [(9, 1), (0, 2)] {
        run_with(throttled(r#""follower.replication.throttled.replicas":"*""#), async move |broker| {
            (broker.leader.log(0).epochs, broker.leader.log(0).high_watermark) = (vec![5], high_watermark);
            broker.assign(LeaderAndIsrPartition { isr: vec![2], ..follower(5) }).await;
            broker.pause(2).await;
            broker.leader.log(0).epochs.push(5);
            broker.pause(2).await;
            assert_eq!(broker.log().end().get(), expected);
            broker.pause(100).await;
            assert_eq!(broker.log().end().get(), 2);
        });
    }
}
