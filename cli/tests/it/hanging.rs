//! Tests `find-hanging` against a fake broker with hanging and healthy transactions, since Thalweg never
//! leaves one hanging.

use bytes::Bytes;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::{
    ApiKey, BrokerId, DescribeProducersResponse, DescribeTransactionsResponse, FindCoordinatorResponse,
    ListTransactionsResponse, ProducerId, TopicName, TransactionalId, list_transactions_response,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_cli::{tool, transactions};

use super::fake_broker::{FakeBroker, encoded};
use super::metadata;

const LONG_AGO_MS: i64 = 1_600_000_000_000;

/// A producer with an open transaction in t-0 and t-1, whose coordinator state has only t-0.
const KNOWN: i64 = 7;
/// A producer with an open transaction in t-1 that is unknown to every coordinator.
const UNKNOWN: i64 = 8;

fn topic() -> TopicName {
    TopicName(StrBytes::from_static_str("t"))
}

fn id() -> TransactionalId {
    TransactionalId(StrBytes::from_static_str("known"))
}

fn open(producer: i64, start: i64) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer))
        .with_last_timestamp(LONG_AGO_MS)
        .with_coordinator_epoch(-1)
        .with_current_txn_start_offset(start)
}

fn respond(port: u16, api: ApiKey, _: usize) -> Bytes {
    match api {
        ApiKey::Metadata => {
            let partition = |index| {
                MetadataResponsePartition::default()
                    .with_partition_index(index)
                    .with_leader_id(BrokerId(1))
                    .with_replica_nodes(vec![BrokerId(1)])
            };
            let topic = MetadataResponseTopic::default()
                .with_name(Some(topic()))
                .with_partitions(vec![partition(0), partition(1)]);
            encoded(&metadata(port).with_topics(vec![topic]), 12)
        }
        ApiKey::DescribeProducers => {
            let partition = |index, producers| {
                PartitionResponse::default().with_partition_index(index).with_active_producers(producers)
            };
            let partitions = vec![
                partition(0, vec![open(KNOWN, 5)]),
                partition(1, vec![open(KNOWN, 6), open(UNKNOWN, 9)]),
            ];
            let topic = TopicResponse::default().with_name(topic()).with_partitions(partitions);
            encoded(&DescribeProducersResponse::default().with_topics(vec![topic]), 0)
        }
        ApiKey::ListTransactions => {
            let listed = list_transactions_response::TransactionState::default()
                .with_transactional_id(id())
                .with_producer_id(ProducerId(KNOWN));
            encoded(&ListTransactionsResponse::default().with_transaction_states(vec![listed]), 0)
        }
        ApiKey::FindCoordinator => {
            let coordinator = Coordinator::default()
                .with_node_id(BrokerId(1))
                .with_host(StrBytes::from_static_str("127.0.0.1"))
                .with_port(i32::from(port));
            encoded(&FindCoordinatorResponse::default().with_coordinators(vec![coordinator]), 4)
        }
        _ => {
            let has = TopicData::default().with_topic(topic()).with_partitions(vec![0]);
            let described = TransactionState::default().with_transactional_id(id()).with_topics(vec![has]);
            encoded(&DescribeTransactionsResponse::default().with_transaction_states(vec![described]), 0)
        }
    }
}

/// The partitions and producers that `find-hanging` reports.
fn found(broker: &FakeBroker, more: &str) -> Vec<(String, i64)> {
    let line = format!("--bootstrap-server {} find-hanging --topic t{more}", broker.address());
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let mut out = Vec::new();
    tool::start(&transactions::TOOL, &words, &mut out).unwrap();
    let rows = String::from_utf8(out).unwrap();
    let row = |line: &str| {
        let cells: Vec<&str> = line.split('\t').map(str::trim).collect();
        (format!("{}-{}", cells[0], cells[1]), cells[2].parse().unwrap())
    };
    rows.lines().skip(1).map(row).collect()
}

#[test]
fn a_transaction_hangs_in_partitions_that_its_coordinator_does_not_list() {
    let broker = FakeBroker::start(respond);
    assert_eq!(found(&broker, ""), [("t-1".to_owned(), KNOWN), ("t-1".to_owned(), UNKNOWN)]);
    // With a timeout longer than the age of the transactions, none counts as hanging.
    assert_eq!(found(&broker, " --max-transaction-timeout 200000000"), []);
}
