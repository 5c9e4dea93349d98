//! Fetching ahead: what a follower sends while it commits, and what its leader makes of that.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_sim::{Fault, OpKind};
use thalweg_protocol::fetch::SEND_FROM_TAG;
use thalweg_replication::{FETCH_AHEAD_FEATURE, FETCHER_SOFTWARE};

use super::client::{CONSUMER, Fetch, offsets};
use super::fixture::{Fixture, Setup, follower, leader, run, run_with};

fn with_send_from(fetch: Fetch, send_from: i64) -> FetchRequest {
    let field = Bytes::copy_from_slice(&send_from.to_be_bytes());
    fetch.request().with_unknown_tagged_field(SEND_FROM_TAG.into(), field)
}

#[test]
fn a_leader_sends_from_the_later_offset_and_counts_only_the_fetch_offset() {
    run(async |broker| {
        broker.assign(leader(1, &[1, 2])).await;
        broker.append(3).await;
        let response = broker.call(13, &with_send_from(Fetch::by(2, 1), 2)).await;
        assert_eq!(offsets(&response.responses[0].partitions[0]), [2]);
        assert_eq!(broker.log().high_watermark().get(), 1);
    });
}

#[test]
fn the_later_offset_is_checked_for_divergence() {
    run(async |broker| {
        broker.assign(leader(1, &[1, 2])).await;
        broker.append(1).await;
        let fetch = Fetch { last_fetched_epoch: 1, ..Fetch::by(2, 1) };
        let response = broker.call(13, &with_send_from(fetch, 2)).await;
        assert_eq!(response.responses[0].partitions[0].diverging_epoch.end_offset, 1);
        assert_eq!(broker.log().high_watermark().get(), 0);
    });
}

#[test]
fn the_field_is_ignored_from_a_consumer_and_below_the_fetch_offset() {
    run(async |broker| {
        broker.assign(leader(1, &[1, 2])).await;
        broker.append(3).await;
        broker.replicate(2, 3).await;
        for (replica, send_from) in [(CONSUMER, 2), (2, 0), (2, i64::MIN)] {
            let response = broker.call(13, &with_send_from(Fetch::by(replica, 1), send_from)).await;
            assert_eq!(offsets(&response.responses[0].partitions[0]), [1, 2], "{replica} from {send_from}");
        }
    });
}

#[test]
fn only_a_thalweg_fetcher_learns_of_the_feature() {
    run(async |broker| {
        for (software, is_listed) in [(FETCHER_SOFTWARE, true), ("apache-kafka-java", false)] {
            let request = ApiVersionsRequest::default()
                .with_client_software_name(StrBytes::from_static_str(software))
                .with_client_software_version(StrBytes::from_static_str("1"));
            let features = broker.call(3, &request).await.supported_features;
            assert_eq!(features.iter().any(|feature| &*feature.name == FETCH_AHEAD_FEATURE), is_listed);
        }
    });
}

const SMALL_FETCHES: &[(&str, &str)] = &[("replica.fetch.max.bytes", "100")];

/// The follower has one record, and receives a second whose commit takes 5 s. Returns its last request after one of those.
async fn last_request_during_a_commit(broker: &Fixture) -> FetchRequest {
    broker.assign(follower(9)).await;
    broker.leader.log(0).epochs = vec![9];
    broker.pause(2).await;
    let stall = broker.world.inject(Fault::stall(Duration::from_secs(5)).on(OpKind::Write).path("journal"));
    broker.leader.log(0).epochs.push(9);
    broker.pause(1).await;
    broker.world.remove_fault(stall);
    assert_eq!((broker.log().committed().get(), broker.log().end().get()), (1, 2));
    broker.leader.last_fetch.take().unwrap().1
}

#[test]
fn after_a_large_response_a_follower_fetches_while_it_commits_and_then_reports_the_commit() {
    run_with(Setup { broker: SMALL_FETCHES, ..Setup::default() }, async |broker| {
        broker.leader.allows_ahead.set(true);
        let request = last_request_during_a_commit(&broker).await;
        assert_eq!(request.unknown_tagged_fields[&SEND_FROM_TAG.into()][..], 2_i64.to_be_bytes());
        assert_eq!((request.topics[0].partitions[0].fetch_offset, request.max_wait_ms), (1, 0));
        broker.pause(5).await;
        let (_, request) = broker.leader.last_fetch.take().unwrap();
        assert_eq!((request.topics[0].partitions[0].fetch_offset, request.max_wait_ms), (2, 500));
        assert!(request.unknown_tagged_fields.is_empty());
    });
}

#[test]
fn a_follower_waits_for_its_commit_after_a_small_response_and_before_a_kafka_leader() {
    for (settings, allows_ahead) in [(&[][..], true), (SMALL_FETCHES, false)] {
        run_with(Setup { broker: settings, ..Setup::default() }, async move |broker| {
            broker.leader.allows_ahead.set(allows_ahead);
            let request = last_request_during_a_commit(&broker).await;
            assert_eq!((request.topics[0].partitions[0].fetch_offset, request.max_wait_ms), (1, 500));
            assert!(request.unknown_tagged_fields.is_empty());
        });
    }
}

/// A leader's uncommitted batches must all be of its own epoch, or it could lose them after followers have fetched them early.
#[test]
fn a_follower_that_is_ahead_leads_only_after_its_commit() {
    run_with(Setup { broker: SMALL_FETCHES, ..Setup::default() }, async |broker| {
        broker.leader.allows_ahead.set(true);
        broker.leader.stalls_ahead.set(true);
        last_request_during_a_commit(&broker).await;
        broker.assign(leader(10, &[1, 2])).await;
        assert_eq!(broker.log().committed().get(), 2);
    });
}
