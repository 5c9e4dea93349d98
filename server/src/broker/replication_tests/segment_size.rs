//! Tests the `segment.bytes` limit on batches and responses. A Kafka follower fails a partition if one
//! response has more than that for it.

use kafka_protocol::error::ResponseError::{MessageTooLarge, RecordListTooLarge};
use thalweg_coordinator::transaction::{TransactionError, initialize};
use thalweg_engine_core::log::{LogOptions, compress_batch};
use thalweg_metadata::TRANSACTIONS_TOPIC;
use thalweg_protocol::batch::{BatchBuilder, Codec};
use thalweg_runtime::join_all;

use super::client::{Fetch, offsets};
use super::fixture::{Fixture, Outcome, Setup, leader, outcome, run, run_with};
use super::markers::coordinate;
use super::mock::TIMESTAMP;

fn with_topic(topic: &'static str) -> Setup {
    Setup { topic, ..Setup::default() }
}

/// A batch of `bytes`, from 200 to 8000.
fn batch(bytes: usize) -> Vec<u8> {
    let batch = BatchBuilder::new().record(TIMESTAMP, None, Some(&vec![0; bytes - 70])).build();
    assert_eq!(batch.len(), bytes);
    batch
}

async fn produce(broker: &Fixture, batch: Vec<u8>) -> Outcome {
    outcome(broker.produce_batch(1, batch).await.error_code)
}

async fn replicated(broker: &Fixture, offset: i64) -> Vec<i64> {
    offsets(&broker.fetch(Fetch::by(2, offset)).await.unwrap())
}

#[test]
fn a_follower_gets_at_most_segment_bytes_at_once() {
    run_with(with_topic(r#""segment.bytes":"1000""#), async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        for _ in 0..5 {
            produce(&broker, batch(400)).await.unwrap();
        }
        assert_eq!([replicated(&broker, 0).await, replicated(&broker, 2).await], [[0, 1], [2, 3]]);
    });
}

#[test]
fn a_lowered_segment_size_limits_responses_from_older_segments_but_holds_no_stored_batch_back() {
    run(async |broker| {
        broker.assign(leader(5, &[1, 2])).await;
        for bytes in [400, 400, 400, 3000, 400] {
            produce(&broker, batch(bytes)).await.unwrap();
        }
        broker
            .log()
            .set_options(LogOptions { segment_bytes: 1000, ..(*broker.log().options()).clone() }.into());
        assert_eq!(replicated(&broker, 0).await, [0, 1]);
        assert_eq!(replicated(&broker, 3).await, [3]);
    });
}

#[test]
fn a_batch_that_would_be_stored_with_more_than_segment_bytes_is_refused() {
    let topic = r#""segment.bytes":"1000","max.message.bytes":"2000","compression.type":"uncompressed""#;
    run_with(with_topic(topic), async |broker| {
        broker.assign(leader(5, &[1])).await;
        assert_eq!(produce(&broker, batch(1000)).await, Ok(()));
        assert_eq!(produce(&broker, batch(1001)).await, Err(RecordListTooLarge));
        assert_eq!(produce(&broker, batch(2001)).await, Err(MessageTooLarge));
        let compressed = compress_batch(&broker.shard.io, &batch(1001), Codec::Gzip).await.unwrap();
        assert_eq!(
            (produce(&broker, compressed).await, broker.log().end().get()),
            (Err(RecordListTooLarge), 1)
        );
    });
}

#[test]
fn a_coordinator_writes_no_batch_larger_than_segment_bytes() {
    run(async |broker| {
        coordinate(&broker, r#""segment.bytes":"1000""#).await;
        let start = async |id: String| {
            initialize(&broker.shard.transactions, id.into(), 60_000, None).await.map(drop)
        };
        let started = join_all((0..20).map(|number| start(format!("{number:0200}"))).collect()).await;
        assert_eq!(started, [Ok(()); 20]);
        assert_eq!(start("x".repeat(1000)).await, Err(TransactionError::NotAvailable));
        let id = broker.shard.metadata.image().partition(TRANSACTIONS_TOPIC, 0).unwrap();
        assert_eq!(broker.shard.storage.log(id).unwrap().end().get(), 20);
    });
}
