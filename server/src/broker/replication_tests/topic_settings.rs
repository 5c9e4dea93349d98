//! The topic settings that the leader applies to a producer's batch: timestamp limits (KIP-937) and compression levels (KIP-390).

use std::cell::Cell;
use std::rc::Rc;

use bytes::{BufMut, Bytes};
use kafka_protocol::error::ResponseError::{InvalidRecord, InvalidTimestamp};
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use thalweg_engine_core::bounds::REFUSED_RECORDS_MAX;
use thalweg_engine_core::log::{Isolation, ReadRequest, compress_batch, decompress};
use thalweg_protocol::batch::{
    BATCH_LENGTH_AT, BatchBuilder, BatchView, CRC_AT, Codec, HEADER_BYTES, LOG_OVERHEAD_BYTES,
    MAX_TIMESTAMP_AT, NO_TIMESTAMP, TimestampType,
};
use thalweg_protocol::message_set::{Message, push_message};

use super::fixture::{Fixture, Setup, TOPIC, follower, leader, outcome, run_with};

const HOUR_MS: i64 = 3_600_000;
const AFTER_AN_HOUR: &str = r#""message.timestamp.after.max.ms":"3600000""#;

/// Runs `test` on the leader of a topic with these settings, and passes it the broker's time.
fn lead(topic: &'static str, test: impl AsyncFnOnce(Rc<Fixture>, i64) + 'static) {
    run_with(Setup { topic, ..Setup::default() }, async move |broker| {
        broker.assign(leader(5, &[1])).await;
        let now_ms = broker.shard.io.wall_clock_ms();
        test(broker, now_ms).await;
    });
}

fn batch_at(timestamps: impl IntoIterator<Item = i64>) -> Vec<u8> {
    timestamps.into_iter().fold(BatchBuilder::new(), |batch, ms| batch.record(ms, None, None)).build()
}

fn refused(response: &PartitionProduceResponse) -> Vec<i32> {
    response.record_errors.iter().map(|error| error.batch_index).collect()
}

async fn stored(broker: &Fixture, offset: i64) -> Vec<u8> {
    let request = ReadRequest { offset, max_bytes: 1, at_least_one: true, once: false };
    broker.log().read_isolated(request, Isolation::Replica).await.unwrap().bytes.concat()
}

/// Produces a message of format 0 or 1 with Produce version 2.
async fn produce_old(broker: &Fixture, set: &[u8]) {
    // The body begins with acks, the timeout and the number of topics.
    let mut body = vec![0, 1, 0, 0, 0, 100, 0, 0, 0, 1];
    body.put_i16(TOPIC.0.len() as i16);
    body.put_slice(TOPIC.0.as_bytes());
    [1, 0, set.len() as i32].into_iter().for_each(|field| body.put_i32(field));
    body.put_slice(set);
    let _response: Bytes = broker.exchange::<ProduceRequest>(2, &body).await;
}

fn old_message(format: i8, timestamp: i64, codec: Codec, value: &[u8]) -> Vec<u8> {
    let (mut set, timestamp_type) = (Vec::new(), TimestampType::CreateTime);
    push_message(
        &mut set,
        &Message {
            offset: 0,
            format,
            codec: Some(codec),
            timestamp_type,
            timestamp,
            key: None,
            value: Some(value),
        },
    );
    set
}

#[test]
fn past_and_future_timestamps_have_separate_limits_that_default_to_the_difference_setting() {
    const HOURS: [i64; 6] = [-30, -10, -2, 2, 10, 30];
    let cases: [(&str, &[i32]); 7] = [
        ("", &[3, 4, 5]),
        (r#""message.timestamp.after.max.ms":"9223372036854775807""#, &[]),
        (AFTER_AN_HOUR, &[3, 4, 5]),
        (r#""message.timestamp.before.max.ms":"3600000""#, &[0, 1, 2, 3, 4, 5]),
        (
            r#""message.timestamp.difference.max.ms":"18000000","message.timestamp.after.max.ms":"3600000""#,
            &[0, 1, 3, 4, 5],
        ),
        (
            r#""message.timestamp.difference.max.ms":"18000000","message.timestamp.before.max.ms":"72000000""#,
            &[0, 4, 5],
        ),
        (r#""message.timestamp.after.max.ms":"0","message.timestamp.type":"LogAppendTime""#, &[]),
    ];
    for (topic, expected) in cases {
        lead(topic, async move |broker, now_ms| {
            let response =
                broker.produce_batch(1, batch_at(HOURS.map(|hours| now_ms + hours * HOUR_MS))).await;
            assert_eq!(refused(&response), expected, "{topic}");
            let wanted = if expected.is_empty() { (Ok(()), 6) } else { (Err(InvalidTimestamp), 0) };
            assert_eq!((outcome(response.error_code), broker.log().end().get()), wanted, "{topic}");
        });
    }
}

#[test]
fn the_range_includes_its_ends_and_each_refused_record_gets_kafkas_message() {
    lead(AFTER_AN_HOUR, async |broker, now_ms| {
        let first_ms = now_ms + HOUR_MS;
        let response = broker.produce_batch(1, batch_at(first_ms..first_ms + 1_000)).await;
        assert_eq!(
            response.error_message.as_deref(),
            Some("One or more records have been rejected due to invalid timestamp")
        );
        assert_eq!(response.record_errors.len(), REFUSED_RECORDS_MAX);
        let (index, message) =
            (response.record_errors[0].batch_index, &response.record_errors[0].batch_index_error_message);
        let latest = first_ms + i64::from(index) - 1;
        let expected = format!(
            "Timestamp {} of message with offset {index} is out of range. The timestamp should be within [{}, {latest}]",
            latest + 1,
            latest - HOUR_MS - i64::MAX
        );
        assert_eq!(message.as_deref(), Some(&*expected));
    });
}

#[test]
fn a_missing_timestamp_is_accepted_and_extreme_ones_do_not_overflow() {
    lead(r#""message.timestamp.before.max.ms":"3600000""#, async |broker, now_ms| {
        let response =
            broker.produce_batch(1, batch_at([now_ms, NO_TIMESTAMP, -2, i64::MAX, i64::MIN])).await;
        assert_eq!(refused(&response), [2, 3, 4]);
    });
}

#[test]
fn the_records_of_a_compressed_batch_are_checked() {
    lead(AFTER_AN_HOUR, async |broker, now_ms| {
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let batch =
                compress_batch(&broker.shard.io, &batch_at([now_ms, now_ms + 2 * HOUR_MS, now_ms]), codec)
                    .await
                    .unwrap();
            assert_eq!(refused(&broker.produce_batch(1, batch).await), [1], "{codec:?}");
        }
    });
}

#[test]
fn a_missing_key_is_reported_too_and_the_timestamp_decides_the_error() {
    lead(
        r#""message.timestamp.after.max.ms":"3600000","cleanup.policy":"compact""#,
        async |broker, now_ms| {
            let keyless = || BatchBuilder::new().record(now_ms + 2 * HOUR_MS, None, None);
            let response = broker.produce_batch(1, keyless().build()).await;
            assert_eq!((outcome(response.error_code), refused(&response)), (Err(InvalidRecord), vec![0]));
            let response = broker
                .produce_batch(1, keyless().record(now_ms + 2 * HOUR_MS, Some(b"k"), None).build())
                .await;
            assert_eq!(
                (outcome(response.error_code), refused(&response)),
                (Err(InvalidTimestamp), vec![0, 1])
            );
        },
    );
}

/// Retention uses the header's maximum timestamp, so an uncorrected batch would keep its segment forever.
#[test]
fn a_header_with_a_later_maximum_than_its_records_is_corrected() {
    lead(AFTER_AN_HOUR, async |broker, now_ms| {
        let mut batch = batch_at([now_ms]);
        batch[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&i64::MAX.to_be_bytes());
        let crc = BatchView::parse(&batch).unwrap().computed_crc();
        batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
        assert_eq!(broker.produce_batch(1, batch).await.error_code, 0);
        let stored = stored(&broker, 0).await;
        let view = BatchView::parse(&stored).unwrap();
        assert_eq!((view.max_timestamp(), view.crc_ok()), (now_ms, true));
    });
}

#[test]
fn format_1_is_checked_and_format_0_has_no_timestamp() {
    lead(r#""message.timestamp.before.max.ms":"3600000""#, async |broker, now_ms| {
        for (format, timestamp, end) in [(1, now_ms - 2 * HOUR_MS, 0), (1, now_ms, 1), (0, NO_TIMESTAMP, 2)] {
            produce_old(&broker, &old_message(format, timestamp, Codec::None, b"v")).await;
            assert_eq!(broker.log().end().get(), end);
        }
    });
}

#[test]
fn a_follower_replicates_batches_that_it_would_refuse_as_a_leader() {
    let topic = r#""message.timestamp.before.max.ms":"0","message.timestamp.after.max.ms":"0""#;
    run_with(Setup { topic, ..Setup::default() }, async move |broker| {
        broker.assign(follower(1)).await;
        broker.leader.log(0).epochs = vec![1, 1];
        broker.pause(2).await;
        assert_eq!(broker.log().end().get(), 2);
        broker.assign(leader(2, &[1])).await;
        assert_eq!(broker.produce(1).await, Err(InvalidTimestamp));
    });
}

/// More than one LZ4 block of text that every codec compresses better with more effort.
fn text() -> Vec<u8> {
    let line = |n: u64| {
        format!("order {} of customer {} costs {}; ", n * n % 1_009, n * n * n % 97, n * 7_919 % 313)
    };
    (0..2_000).map(line).collect::<String>().into_bytes()
}

/// The stored size of an uncompressed batch in this topic. The stored batch must decompress to the same records.
fn stored_bytes(topic: String) -> usize {
    let bytes = Rc::new(Cell::new(0));
    let result = Rc::clone(&bytes);
    lead(topic.leak(), async move |broker, now_ms| {
        let batch = BatchBuilder::new().record(now_ms, None, Some(&text())).build();
        assert_eq!(broker.produce_batch(1, batch.clone()).await.error_code, 0);
        let stored = stored(&broker, 0).await;
        let view = BatchView::parse(&stored).unwrap();
        assert!(
            decompress(&broker.shard.io, view.codec().unwrap(), view.body()).await.unwrap()
                == batch[HEADER_BYTES..]
        );
        bytes.set(stored.len());
    });
    result.get()
}

#[test]
fn a_stronger_level_stores_fewer_bytes() {
    for (codec, levels) in [("gzip", &[1, -1][..]), ("lz4", &[9, 3, 17]), ("zstd", &[-131_072, -5, 3, 22])] {
        let topic = |level| format!(r#""compression.type":"{codec}","compression.{codec}.level":"{level}""#);
        let sizes: Vec<usize> = levels.iter().map(|level| stored_bytes(topic(level))).collect();
        assert!(sizes.is_sorted_by(|weaker, stronger| weaker > stronger), "{codec}: {sizes:?}");
    }
}

#[test]
fn a_batch_in_the_topics_codec_keeps_its_level_unless_the_broker_has_converted_it() {
    lead(r#""compression.type":"gzip","compression.gzip.level":"1""#, async |broker, now_ms| {
        let io = &broker.shard.io;
        let plain = BatchBuilder::new().record(now_ms, None, Some(&text())).build();
        let compressed = compress_batch(io, &plain, Codec::Gzip).await.unwrap();
        broker.produce_batch(1, plain.clone()).await;
        broker.produce_batch(1, compressed.clone()).await;
        // A batch's body is compressed without being parsed, so any header will do for a message set.
        let inner = [&plain[..HEADER_BYTES], &old_message(1, now_ms, Codec::None, &text())].concat();
        let inner = compress_batch(io, &with_own_length(inner), Codec::Gzip).await.unwrap();
        produce_old(&broker, &old_message(1, now_ms, Codec::Gzip, &inner[HEADER_BYTES..])).await;
        let at_level_1 = stored(&broker, 0).await.len();
        assert!(at_level_1 > compressed.len());
        assert_eq!(
            (stored(&broker, 1).await.len(), stored(&broker, 2).await.len()),
            (compressed.len(), at_level_1)
        );
    });
}

fn with_own_length(mut batch: Vec<u8>) -> Vec<u8> {
    let length = (batch.len() - LOG_OVERHEAD_BYTES) as i32;
    batch[BATCH_LENGTH_AT..BATCH_LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
    batch
}
