//! Distinguishable test batches: each carries a unique number in its first record.

use std::sync::OnceLock;

use bytes::Bytes;
use thalweg_engine_sim::Prng;
use thalweg_protocol::batch::{
    ATTRIBUTES_AT, BatchBuilder, BatchView, Codec, MAGIC_AT, NO_TIMESTAMP, Records, TimestampType,
};
use thalweg_protocol::message_set::{Message, Messages, push_message};

/// Largest value that `build` makes, bytes.
const VALUE_BYTES_MAX: usize = 300 << 10;

/// The unique number of a batch within a test.
pub type BatchId = u64;

/// The header fields of an idempotent producer's batch.
#[derive(Clone, Copy, Debug)]
pub struct Sequenced {
    pub producer_id: i64,
    pub base_sequence: i32,
}

fn noise() -> &'static [u8] {
    static NOISE: OnceLock<Vec<u8>> = OnceLock::new();
    NOISE.get_or_init(|| {
        let mut prng = Prng::new(42);
        (0..2 * VALUE_BYTES_MAX / 8).flat_map(|_| prng.bits().to_le_bytes()).collect()
    })
}

/// A batch of `records` records, the first with about `value_bytes` of incompressible value.
pub fn build(
    id: BatchId,
    records: usize,
    value_bytes: usize,
    time_ms: i64,
    sequenced: Option<Sequenced>,
) -> Bytes {
    let mut builder = BatchBuilder::new();
    if let Some(Sequenced { producer_id, base_sequence }) = sequenced {
        builder = builder.producer(producer_id, 0, base_sequence);
    }
    let from = (id as usize * 7919) % VALUE_BYTES_MAX;
    let mut value = id.to_le_bytes().to_vec();
    value.extend_from_slice(&noise()[from..from + value_bytes.min(VALUE_BYTES_MAX)]);
    builder.push(time_ms, None, Some(&value), &[]);
    for record in 1..records {
        builder.push(time_ms + record as i64, Some(b"k"), Some(&(record as u32).to_le_bytes()), &[]);
    }
    builder.build().into()
}

/// A message of the record format 0 or 1, as a Kafka before 0.11 stored it.
pub fn old(id: BatchId, format: i8, offset: i64, value_bytes: usize) -> Bytes {
    let from = (id as usize * 7919) % VALUE_BYTES_MAX;
    let mut message = Vec::new();
    push_message(
        &mut message,
        &Message {
            offset,
            format,
            codec: Some(Codec::None),
            timestamp_type: TimestampType::CreateTime,
            timestamp: if format == 0 { NO_TIMESTAMP } else { 1_700_000_000_000 + offset },
            key: Some(&id.to_le_bytes()),
            value: Some(&noise()[from..from + value_bytes.min(VALUE_BYTES_MAX)]),
        },
    );
    message.into()
}

/// The length and last offset of the first batch in `stored`, in any record format.
///
/// # Panics
/// If there is none, or its checksum is wrong.
pub fn measure(stored: &[u8]) -> (usize, i64) {
    if stored[MAGIC_AT] < 2 {
        let mut messages = Messages::new(stored);
        let last_offset = messages.next().unwrap().unwrap().offset;
        return (messages.position(), last_offset);
    }
    let view = BatchView::parse(stored).expect("whole batches");
    assert!(view.crc_ok(), "a batch with a wrong CRC was served");
    (view.total_bytes(), view.last_offset())
}

/// The number that `build` gave a batch.
///
/// # Panics
/// If the batch was not made by `build`.
pub fn id_of(view: &BatchView<'_>) -> BatchId {
    let Some(Ok(first)) = Records::new(view.body(), view.count()).next() else { panic!("no record") };
    let value = first.value.unwrap();
    u64::from_le_bytes(value[..8].try_into().unwrap())
}

/// The part of a batch that the log must not change.
pub fn unstamped(batch: &[u8]) -> &[u8] {
    &batch[ATTRIBUTES_AT..]
}

/// A random value size: mostly small, and occasionally far larger than a page, a chunk or a segment.
pub fn value_bytes(prng: &mut Prng) -> usize {
    let most = prng.pick(&[100, 100, 100, 1_000, 1_000, 5_000, 5_000, 20_000, 70_000, 300_000]);
    usize::try_from(prng.between(10, most)).unwrap()
}
