//! Transaction markers and replication. A broker batches the transactions of many producers into one request,
//! and sends the next only after the response.

use std::time::Duration;

use kafka_protocol::error::ResponseError::{ConcurrentTransactions, NotEnoughReplicas};
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, ProducerId, TopicName, TransactionalId};
use thalweg_coordinator::transaction::{Producer, add_partitions, end, initialize};
use thalweg_messages::WriteTxnMarkersRequest;
use thalweg_messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use thalweg_metadata::TRANSACTIONS_TOPIC;
use thalweg_protocol::control::LeaderAndIsrPartition;

use super::client::Fetch;
use super::fixture::{Fixture, Outcome, Setup, TOPIC, leader, outcome, run, run_with};
use crate::broker::rig::Topic;

const TRANSACTIONS: Topic = (TRANSACTIONS_TOPIC, 9, 1);

/// Makes broker 1 the coordinator of all transactions. `settings` are those of its topic.
pub(super) async fn coordinate(broker: &Fixture, settings: &str) {
    broker.store(TRANSACTIONS, settings);
    let request = broker.metadata(1, &[TOPIC, TRANSACTIONS]);
    assert_eq!(broker.connect().await.request(&request).await.unwrap().error_code, 0);
    broker.update_metadata(&leader(0, &[1])).await;
    broker.send_roles(1, TRANSACTIONS).await;
}

/// Makes the broker lead both partitions. Partition 0 has one in-sync replica but needs two; partition 1 has two.
async fn lead_both(broker: &Fixture) {
    broker.assign(leader(5, &[1])).await;
    broker.assign(LeaderAndIsrPartition { index: 1, ..leader(5, &[1, 2]) }).await;
}

fn with_min_isr_2() -> Setup {
    Setup { topic: r#""min.insync.replicas":"2""#, ..Setup::default() }
}

/// Writes one marker for each producer id and partition.
async fn write(broker: &Fixture, markers: &[(i64, i32)]) -> Vec<Outcome> {
    let marker = |&(producer_id, index)| {
        let topics = vec![WritableTxnMarkerTopic { name: TOPIC.0.into(), partition_indexes: vec![index] }];
        WritableTxnMarker { producer_id, topics, ..Default::default() }
    };
    let response =
        broker.call(1, &WriteTxnMarkersRequest { markers: markers.iter().map(marker).collect() }).await;
    response.markers.iter().map(|marker| outcome(marker.topics[0].partitions[0].error_code)).collect()
}

#[test]
fn a_partition_below_min_insync_replicas_refuses_its_marker_and_the_others_are_written() {
    run_with(with_min_isr_2(), async |broker| {
        lead_both(&broker).await;
        let written = broker.start_waiting(async |broker| write(&broker, &[(7, 0), (8, 1)]).await).await;
        broker.fetch(Fetch { index: 1, ..Fetch::by(2, 1) }).await.unwrap();
        assert_eq!(
            (written.response().await, broker.log().end().get()),
            (vec![Err(NotEnoughReplicas), Ok(())], 0)
        );
    });
}

#[test]
fn the_markers_of_one_request_wait_for_the_followers_together() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        let written =
            broker.start_waiting(async |broker| write(&broker, &[(7, 0), (8, 0), (9, 0)]).await).await;
        assert_eq!(broker.log().end().get(), 3);
        broker.replicate(2, 3).await;
        assert_eq!(written.response().await, [Ok(()); 3]);
    });
}

fn addition(id: &'static str, producer: Producer) -> AddPartitionsToTxnTransaction {
    let topic =
        AddPartitionsToTxnTopic::default().with_name(TopicName(TOPIC.0.into())).with_partitions(vec![1]);
    AddPartitionsToTxnTransaction::default()
        .with_transactional_id(TransactionalId(id.into()))
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_topics(vec![topic])
}

#[test]
fn a_transaction_whose_markers_are_late_does_not_hold_up_a_leaders_request() {
    run_with(with_min_isr_2(), async |broker| {
        coordinate(&broker, "").await;
        lead_both(&broker).await;
        let transactions = &broker.shard.transactions;
        let unlucky = initialize(transactions, "unlucky".into(), 60_000, None).await.unwrap();
        let other = initialize(transactions, "other".into(), 60_000, None).await.unwrap();
        add_partitions(transactions, "unlucky".into(), unlucky, vec![(TOPIC.0.into(), 0)]).await.unwrap();
        end(transactions, "unlucky".into(), unlucky, true, false).await.unwrap();
        let request = AddPartitionsToTxnRequest::default()
            .with_transactions(vec![addition("unlucky", unlucky), addition("other", other)]);
        let response = broker.shard.io.timeout(Duration::from_secs(1), broker.call(4, &request)).await;
        let results = response.expect("the request is answered").results_by_transaction;
        let codes =
            results.iter().map(|result| result.topic_results[0].results_by_partition[0].partition_error_code);
        assert_eq!(Vec::from_iter(codes.map(outcome)), [Err(ConcurrentTransactions), Ok(())]);
    });
}
