//! Requests with a batch for each of many partitions, on one shard and across several.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, TopicName};
use thalweg_protocol::batch::{BatchBuilder, MAGIC_AT};
use thalweg_server::{Broker, Config};

use crate::client::Client;

/// More than the engine prefetches together.
const PARTITIONS: i32 = 40;

fn on_one_and_several_shards(test: impl Fn(&mut Client)) {
    for shards in ["1", "3"] {
        let config = Config::temporary().set("num.shards", shards).set("num.partitions", PARTITIONS);
        let broker = Broker::start(config).unwrap();
        let mut client = Client::of(&broker);
        client.partitions("t");
        test(&mut client);
    }
}

/// Every fifth partition's batch is too large to be read by a probe, or to be merged in a response.
fn batch(partition: i32, sequence: i32) -> Bytes {
    let value = vec![partition as u8; if partition % 5 == 4 { 5000 } else { 100 }];
    BatchBuilder::new()
        .producer(7, 0, sequence)
        .record(i64::from(sequence), None, Some(&value))
        .build()
        .into()
}

/// Each partition's base offset or error code.
fn produce(client: &mut Client, sequence: impl Fn(i32) -> i32) -> Vec<Result<i64, i16>> {
    let data = |index| {
        PartitionProduceData::default().with_index(index).with_records(Some(batch(index, sequence(index))))
    };
    let topic = TopicProduceData::default().with_name(TopicName("t".into()));
    let topic = topic.with_partition_data((0..PARTITIONS).map(data).collect());
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    let results = client.call(8, &request).responses.remove(0).partition_responses;
    results
        .iter()
        .map(|one| if one.error_code == 0 { Ok(one.base_offset) } else { Err(one.error_code) })
        .collect()
}

/// The partitions that return their only batch.
fn fetch(client: &mut Client, bytes_max: usize, partition_bytes_max: i32) -> Vec<i32> {
    let from =
        |index| FetchPartition::default().with_partition(index).with_partition_max_bytes(partition_bytes_max);
    let topic = FetchTopic::default()
        .with_topic(TopicName("t".into()))
        .with_partitions((0..PARTITIONS).map(from).collect());
    let request = FetchRequest::default().with_max_bytes(bytes_max as i32).with_topics(vec![topic]);
    let mut served = Vec::new();
    for one in client.call(11, &request).responses.remove(0).partitions {
        assert_eq!((one.error_code, one.high_watermark), (0, 1));
        if let Some(records) = one.records.filter(|records| !records.is_empty()) {
            assert_eq!(records[MAGIC_AT..], batch(one.partition_index, 0)[MAGIC_AT..]);
            served.push(one.partition_index);
        }
    }
    served
}

#[test]
fn duplicate_new_and_refused_batches_of_one_request_each_get_their_own_result() {
    on_one_and_several_shards(|client| {
        assert_eq!(produce(client, |_| 0), [Ok(0); PARTITIONS as usize]);
        let by_sequence = [Ok(0), Ok(1), Err(ResponseError::OutOfOrderSequenceNumber.code())];
        let sequence = |partition| partition / 2 % 3;
        let expected =
            Vec::from_iter((0..PARTITIONS).map(|partition| by_sequence[sequence(partition) as usize]));
        assert_eq!(produce(client, sequence), expected);
    });
}

#[test]
fn the_limits_of_a_fetch_hold_in_request_order_for_records_that_a_probe_has_read() {
    on_one_and_several_shards(|client| {
        produce(client, |_| 0);
        assert_eq!(fetch(client, 1 << 20, 1 << 20), Vec::from_iter(0..PARTITIONS));
        let first_twelve: usize = (0..12).map(|partition| batch(partition, 0).len()).sum();
        assert_eq!(fetch(client, first_twelve + 10, 1 << 20), Vec::from_iter(0..12));
        assert_eq!(
            fetch(client, 1 << 20, 1000),
            Vec::from_iter((0..PARTITIONS).filter(|index| index % 5 != 4))
        );
        assert_eq!(fetch(client, 1 << 20, 10), [0], "KIP-74");
    });
}
