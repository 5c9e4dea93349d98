//! Reads and writes messages of formats 0 and 1, and builds a batch of format 2 from them, [in slices](super::sliced).
//!
//! The bytes are those of `thalweg-protocol`'s `push_message` and `BatchBuilder`, which handle a whole record in one call.

use thalweg_engine_io::reactor::Io;
use thalweg_protocol::batch::{
    ATTRIBUTE_LOG_APPEND_TIME, ATTRIBUTES_AT, BASE_TIMESTAMP_AT, COUNT_AT, HEADER_BYTES,
    LAST_OFFSET_DELTA_AT, MAGIC, MAGIC_AT, MAX_TIMESTAMP_AT, NO_TIMESTAMP,
};
use thalweg_protocol::checksum::crc32_append;
use thalweg_protocol::message_set::{CRC_AT, Message, MessageError, Messages, push_message_header};
use thalweg_protocol::varint;

use super::reseal::seal_in_place;
use super::sliced::{Pace, SlicedBuffer};

/// The cost of a message beside its bytes, in the unit of `DECODE_TURN_WORK`.
const MESSAGE_WORK: usize = 64;

/// The next message of a set.
pub async fn next_message<'a>(
    messages: &mut Messages<'a>,
    pace: &mut Pace<'_>,
) -> Option<Result<Message<'a>, MessageError>> {
    pace.spend(MESSAGE_WORK).await;
    let crc = pace.checksum(messages.checksummed(), crc32_append).await;
    messages.next_with_crc(crc)
}

/// Writes a message set.
pub struct SetWriter<'a> {
    set: SlicedBuffer<'a>,
    header: Vec<u8>,
}

impl<'a> SetWriter<'a> {
    pub fn new(io: &'a Io) -> SetWriter<'a> {
        SetWriter { set: SlicedBuffer::new(Some(io)), header: Vec::new() }
    }

    pub async fn push(&mut self, message: &Message<'_>) {
        let crc_at = self.set.len() + CRC_AT;
        self.header.clear();
        push_message_header(&mut self.header, message);
        let [key_length, value_length] = [message.key, message.value].map(|it| length_of(it).to_be_bytes());
        let (key, value) = (message.key.unwrap_or_default(), message.value.unwrap_or_default());
        self.set.extend(&[&self.header, &key_length, key, &value_length, value]).await;
        let crc = self.set.checksum(crc_at + 4, crc32_append).await;
        self.set[crc_at..crc_at + 4].copy_from_slice(&crc.to_be_bytes());
    }

    /// Appends a message that is encoded already.
    pub async fn push_encoded(&mut self, message: &[u8]) {
        self.set.extend(&[message]).await;
    }

    pub fn total_bytes(&self) -> usize {
        self.set.len()
    }

    pub fn pace(&mut self) -> &mut Pace<'a> {
        self.set.pace()
    }

    pub fn finish(self) -> Vec<u8> {
        self.set.into_vec()
    }
}

/// Writes an uncompressed batch without leader epoch and producer id.
pub struct BatchWriter<'a> {
    batch: SlicedBuffer<'a>,
    count: i32,
    last_offset_delta: i32,
    base_timestamp: i64,
    max_timestamp: i64,
    /// Scratch space for a record's variable-length integers.
    numbers: Vec<u8>,
}

impl<'a> BatchWriter<'a> {
    pub async fn new(io: Option<&'a Io>, base_offset: i64) -> BatchWriter<'a> {
        // Leader epoch, producer id, producer epoch and base sequence stay -1.
        let mut header = [0xFF; HEADER_BYTES];
        header[..size_of::<i64>()].copy_from_slice(&base_offset.to_be_bytes());
        header[MAGIC_AT] = MAGIC.cast_unsigned();
        let mut batch = SlicedBuffer::new(io);
        batch.extend(&[&header]).await;
        BatchWriter {
            batch,
            count: 0,
            last_offset_delta: -1,
            base_timestamp: NO_TIMESTAMP,
            max_timestamp: NO_TIMESTAMP,
            numbers: Vec::new(),
        }
    }

    /// Appends the key and value of `message` as a record.
    ///
    /// # Panics
    /// If the offset delta is not above that of the previous record.
    pub async fn push(&mut self, offset_delta: i32, timestamp: i64, message: &Message<'_>) {
        const NO_ATTRIBUTES: u8 = 0;
        const NO_HEADERS: &[u8] = &[0];
        assert!(offset_delta > self.last_offset_delta, "offsets of a batch rise");
        if self.count == 0 {
            (self.base_timestamp, self.max_timestamp) = (timestamp, timestamp);
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        (self.count, self.last_offset_delta) = (self.count + 1, offset_delta);

        let (key, value) = (message.key.unwrap_or_default(), message.value.unwrap_or_default());
        let numbers = &mut self.numbers;
        numbers.clear();
        numbers.push(NO_ATTRIBUTES);
        varint::put_zigzag_long(numbers, timestamp.wrapping_sub(self.base_timestamp));
        varint::put_zigzag(numbers, offset_delta);
        varint::put_zigzag(numbers, length_of(message.key));
        let key_at = numbers.len();
        varint::put_zigzag(numbers, length_of(message.value));
        // The record's length comes first, but is known last.
        let length_at = numbers.len();
        varint::put_zigzag(numbers, length(length_at + key.len() + value.len() + NO_HEADERS.len()));
        let (before_key, before_value) = (&numbers[..key_at], &numbers[key_at..length_at]);
        self.batch.extend(&[&numbers[length_at..], before_key, key, before_value, value, NO_HEADERS]).await;
    }

    pub fn count(&self) -> i32 {
        self.count
    }

    pub fn pace(&mut self) -> &mut Pace<'a> {
        self.batch.pace()
    }

    /// The batch. With `log_append_time`, that is the timestamp of all its records.
    ///
    /// # Panics
    /// If it has no record.
    pub async fn finish(mut self, log_append_time: Option<i64>) -> Vec<u8> {
        assert!(self.count > 0, "a batch holds at least one record");
        let attributes = log_append_time.map_or(0, |_| ATTRIBUTE_LOG_APPEND_TIME);
        let mut put = |at: usize, field: &[u8]| self.batch[at..at + field.len()].copy_from_slice(field);
        put(ATTRIBUTES_AT, &attributes.to_be_bytes());
        put(LAST_OFFSET_DELTA_AT, &self.last_offset_delta.to_be_bytes());
        put(BASE_TIMESTAMP_AT, &self.base_timestamp.to_be_bytes());
        put(MAX_TIMESTAMP_AT, &log_append_time.unwrap_or(self.max_timestamp).to_be_bytes());
        put(COUNT_AT, &self.count.to_be_bytes());
        seal_in_place(self.batch).await
    }
}

/// The length field of a key or value; -1 for null.
fn length_of(field: Option<&[u8]>) -> i32 {
    field.map_or(-1, |field| length(field.len()))
}

fn length(bytes: usize) -> i32 {
    assert!(bytes <= i32::MAX as usize, "a record is below 2 GiB");
    bytes as i32
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use thalweg_protocol::batch::{BatchBuilder, Codec, TimestampType, stamp_log_append_time};
    use thalweg_protocol::message_set::push_message;

    use super::super::compress_batch;
    use super::super::sliced::tests::{LARGE_BYTES, TURNS, count_yields};
    use super::*;

    /// A record's timestamp, key and value.
    type Fields = (i64, Option<Vec<u8>>, Option<Vec<u8>>);

    fn message(format: i8, (timestamp, key, value): &Fields) -> Message<'_> {
        Message {
            offset: 7,
            format,
            codec: Some(Codec::None),
            timestamp_type: TimestampType::CreateTime,
            timestamp: *timestamp,
            key: key.as_deref(),
            value: value.as_deref(),
        }
    }

    fn written_set(format: i8, records: Vec<Fields>) -> (Vec<u8>, usize) {
        count_yields(async move |io| {
            let mut set = SetWriter::new(&io);
            for record in &records {
                set.push(&message(format, record)).await;
            }
            set.finish()
        })
    }

    /// The offset deltas are 0, 3, 6 and so on.
    fn written_batch(records: Vec<Fields>, log_append_time: Option<i64>) -> (Vec<u8>, usize) {
        count_yields(async move |io| {
            let mut batch = BatchWriter::new(Some(&io), 100).await;
            for record in &records {
                batch.push(3 * batch.count(), record.0, &message(1, record)).await;
            }
            batch.finish(log_append_time).await
        })
    }

    fn records() -> impl Strategy<Value = Vec<Fields>> {
        let field = || prop::option::of(prop::collection::vec(any::<u8>(), 0..200));
        prop::collection::vec((any::<i64>(), field(), field()), 1..6)
    }

    #[test]
    fn one_large_record_is_copied_and_checksummed_over_many_turns() {
        let large = || Some(vec![7; LARGE_BYTES]);
        for record in [(5, large(), None), (5, None, large())] {
            assert_eq!(written_batch(vec![record.clone()], None).1, 2 * TURNS);
            let (set, yields) = written_set(1, vec![record]);
            assert_eq!(yields, 2 * TURNS);
            let read = count_yields(async move |io| {
                next_message(&mut Messages::new(&set), &mut Pace::new(Some(&io))).await.unwrap().is_ok()
            });
            assert_eq!(read, (true, TURNS));
        }
    }

    #[test]
    fn a_large_batch_is_recompressed_and_sealed_over_many_turns() {
        let batch = written_batch(vec![(5, None, Some(vec![7; LARGE_BYTES]))], None).0;
        let expected = batch.clone();
        let (plain, yields) = count_yields(async move |io| compress_batch(&io, &batch, Codec::None).await);
        assert!(plain.unwrap() == expected);
        assert_eq!(yields, 3 * TURNS, "two copies and a checksum");
    }

    proptest! {
        #[test]
        fn a_set_is_that_of_push_message(format in 0..2_i8, records in records()) {
            let mut expected = Vec::new();
            records.iter().for_each(|record| push_message(&mut expected, &message(format, record)));
            prop_assert_eq!(written_set(format, records).0, expected);
        }

        #[test]
        fn a_batch_is_that_of_the_batch_builder(records in records(), log_append_time in any::<Option<i64>>()) {
            let mut builder = BatchBuilder::new().base_offset(100);
            for (timestamp, key, value) in &records {
                builder.push_at(3 * builder.count(), *timestamp, key.as_deref(), value.as_deref(), &[]);
            }
            let mut expected = builder.build();
            if let Some(time) = log_append_time {
                stamp_log_append_time(&mut expected, time);
            }
            prop_assert_eq!(written_batch(records, log_append_time).0, expected);
        }

        #[test]
        fn a_damaged_set_is_read_as_by_the_iterator(records in records(), at: prop::sample::Index, flipped: u8) {
            let mut set = written_set(1, records).0;
            *at.get_mut(&mut set) ^= flipped;
            count_yields(async move |io| {
                for mut messages in [Messages::new(&set), Messages::lenient(&set)] {
                    let mut pace = Pace::new(Some(&io));
                    for expected in messages.clone().map(Some).chain([None]) {
                        assert_eq!(next_message(&mut messages, &mut pace).await, expected);
                    }
                }
            });
        }
    }
}
