//! What each of a topic's settings does to its log, also when it is changed while the log is in use.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::error::{AppendError, ReadError, Rejection};
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::{
    AppendOptions, Appended, Durability, LogOptions, Origin, ReadRequest, TimestampType,
};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::batch::{
    BatchBuilder, BatchView, CRC_AT, Codec, MAX_TIMESTAMP_AT, TimestampType as StampedBy,
};
use uuid::Uuid;

use crate::batch;
use crate::harness::{Server, engine_options};

const ID: PartitionId = PartitionId { topic: Uuid::from_u128(4), index: 0 };
const NOW_MS: i64 = 1_700_000_000_000;

/// One log on one machine.
struct Topic {
    server: Server,
    next_id: u64,
}

impl Topic {
    fn new(options: LogOptions) -> Topic {
        let server = Server::start(&SimWorld::new(SimOptions::new(1)), &engine_options(1));
        let storage = Rc::clone(server.storage_of(ID));
        let name = TopicPartition { topic: "settings".into(), partition: 0 };
        let create = async move { storage.create(&name, ID, Arc::new(options)).await.map(drop) };
        server.run(ID, create).unwrap().unwrap();
        Topic { server, next_id: 0 }
    }

    fn set(&self, options: LogOptions) {
        let storage = Rc::clone(self.server.storage_of(ID));
        self.server
            .run(ID, async move { storage.set_options(ID, Arc::new(options)).await })
            .unwrap()
            .unwrap();
    }

    fn try_append(&self, batch: impl Into<Bytes>) -> Result<Appended, AppendError> {
        let (log, batch) = (self.server.log(ID).unwrap(), batch.into());
        self.server.run(ID, async move { log.append(batch).await }).unwrap()
    }

    fn append(&mut self, bytes: usize, time_ms: i64) -> Appended {
        self.next_id += 1;
        self.try_append(batch::build(self.next_id, 1, bytes, time_ms, None)).unwrap()
    }

    fn rest(&self, ms: u64) {
        self.server.runner.run_for(Duration::from_millis(ms)).unwrap();
    }

    /// The names and sizes of the log's files that end in `suffix`.
    fn files(&self, suffix: &str) -> Vec<(String, u64)> {
        let log = self.server.log(ID).unwrap();
        let entries = self.server.runner.io(0).driver().list_dir(&log.directory()).unwrap();
        let mut files: Vec<_> = entries
            .into_iter()
            .filter(|entry| entry.name.ends_with(suffix))
            .map(|entry| (entry.name, entry.len))
            .collect();
        files.sort();
        files
    }

    /// Base offsets of the segments, once everything is written.
    fn segments(&self) -> Vec<i64> {
        self.rest(6_000);
        let base = |(name, _): (String, u64)| name[..20].parse().unwrap();
        self.files(".log").into_iter().map(base).collect()
    }

    fn read(&self, offset: i64) -> Result<Vec<u8>, ReadError> {
        let log = self.server.log(ID).unwrap();
        let request = ReadRequest { offset, max_bytes: 1 << 20, at_least_one: true, once: false };
        self.server.run(ID, async move { log.read(request).await }).unwrap().map(|slice| slice.bytes.concat())
    }

    fn now_ms(&self) -> i64 {
        self.server.runner.io(0).wall_clock_ms()
    }
}

fn plain() -> LogOptions {
    LogOptions { retention_ms: None, ..LogOptions::default() }
}

#[test]
fn segment_bytes_rolls_a_segment_and_changes_apply_immediately() {
    let mut topic = Topic::new(LogOptions { segment_bytes: 10_000, ..plain() });
    for _ in 0..4 {
        topic.append(4_000, NOW_MS);
    }
    assert_eq!(topic.segments(), [0, 2]);
    topic.set(LogOptions { segment_bytes: 5_000, ..plain() });
    for _ in 0..2 {
        topic.append(4_000, NOW_MS);
    }
    assert_eq!(topic.segments(), [0, 2, 4, 5]);
}

#[test]
fn segment_ms_uses_record_timestamps_and_jitter_shortens_it() {
    let mut topic = Topic::new(LogOptions { segment_ms: 1_000, ..plain() });
    for time_ms in [0, 1_000, 1_001] {
        topic.append(10, NOW_MS + time_ms);
    }
    assert_eq!(topic.segments(), [0, 2]);
    let mut topic = Topic::new(LogOptions { segment_ms: 1_000_000, segment_jitter_ms: 1_000_000, ..plain() });
    for n in 0..50 {
        topic.append(10, NOW_MS + n * 100_000);
    }
    // Without jitter, every eleventh record would start a new segment.
    assert!(topic.segments().len() > 5, "{:?}", topic.segments());
}

#[test]
fn segment_index_bytes_and_index_interval_bytes_bound_the_index() {
    // The time index has space for two entries. As in Kafka, one is reserved for the final entry.
    let options = LogOptions { segment_index_bytes: 24, index_interval_bytes: 1_000, ..plain() };
    let mut topic = Topic::new(options);
    for _ in 0..10 {
        topic.append(1_000, NOW_MS);
    }
    assert_eq!(topic.segments(), [0, 2, 4, 6, 8]);
    let mut topic = Topic::new(LogOptions { index_interval_bytes: 3_000, segment_bytes: 20_000, ..plain() });
    for n in 0..40 {
        topic.append(900, NOW_MS + n);
    }
    assert!(topic.segments().len() == 2);
    // One index entry of 8 bytes for every four batches of about 980 bytes.
    assert_eq!(topic.files(".index")[0].1, 32);
}

#[test]
fn preallocate_gives_a_segment_its_whole_size_until_it_is_closed() {
    let options = LogOptions { segment_bytes: 1 << 20, preallocate: true, ..plain() };
    let mut topic = Topic::new(options);
    topic.append(4_000, NOW_MS);
    topic.rest(6_000);
    assert_eq!(topic.files(".log")[0].1, 1 << 20);
    for _ in 0..270 {
        topic.append(4_000, NOW_MS);
    }
    topic.rest(6_000);
    let sizes: Vec<u64> = topic.files(".log").into_iter().map(|(_, size)| size).collect();
    assert!(sizes[0] < 1 << 20 && sizes[1] == 1 << 20, "{sizes:?}");
}

#[test]
fn a_change_of_max_message_bytes_applies_immediately() {
    let mut topic = Topic::new(LogOptions { message_bytes_max: 1_000, ..plain() });
    let large = batch::build(1, 1, 2_000, NOW_MS, None);
    assert!(matches!(
        topic.try_append(large.clone()),
        Err(AppendError::Rejected(Rejection::TooLarge { max: 1_000, .. }))
    ));
    topic.append(10, NOW_MS);
    topic.set(LogOptions { message_bytes_max: 3_000, ..plain() });
    topic.try_append(large).unwrap();
}

#[test]
fn create_time_is_checked_against_its_bounds_and_log_append_time_is_set_by_the_broker() {
    let topic = Topic::new(LogOptions { timestamp_difference_max_ms: 60_000, ..plain() });
    let at = |time_ms| batch::build(1, 1, 10, time_ms, None);
    let now_ms = topic.now_ms();
    topic.try_append(at(now_ms - 59_000)).unwrap();
    // The middle one of three records has the invalid timestamp, so the batch header does not reveal it.
    let mixed = BatchBuilder::new()
        .record(now_ms, None, Some(b"a"))
        .record(now_ms - 61_000, None, Some(b"b"))
        .record(now_ms, None, Some(b"c"))
        .build();
    let refused = topic.try_append(mixed).unwrap_err();
    let AppendError::Rejected(Rejection::Untimely { records, .. }) = refused else { panic!("{refused}") };
    assert_eq!(records, [1]);
    topic.try_append(at(-1)).unwrap();
    topic.set(LogOptions { timestamp_type: TimestampType::LogAppendTime, ..plain() });
    let appended = topic.try_append(at(5)).unwrap();
    let stored = topic.read(appended.base_offset).unwrap();
    let view = BatchView::parse(&stored).unwrap();
    assert_eq!(view.timestamp_type(), StampedBy::LogAppendTime);
    assert_eq!(view.max_timestamp(), appended.log_append_time_ms);
    assert!(view.crc_ok() && appended.log_append_time_ms >= now_ms);
}

/// A client that seeks to a deleted offset from such a lookup would get OFFSET_OUT_OF_RANGE.
#[test]
fn a_timestamp_lookup_skips_deleted_records_of_a_batch() {
    let topic = Topic::new(plain());
    topic.try_append(batch::build(1, 10, 10, NOW_MS, None)).unwrap();
    let log = topic.server.log(ID).unwrap();
    let work = async move {
        log.delete_records(Offset::new(5)).await.unwrap();
        log.offset_for_timestamp(1).await.unwrap().map(|found| found.offset)
    };
    assert_eq!(topic.server.run(ID, work).unwrap(), Some(5));
}

#[test]
fn retention_by_time_deletes_whole_segments_and_their_offsets_are_out_of_range() {
    let mut topic = Topic::new(LogOptions {
        segment_bytes: 5_000,
        retention_ms: Some(30_000),
        file_delete_delay_ms: 2_500,
        ..plain()
    });
    let start_ms = topic.now_ms();
    for n in 0..4 {
        topic.append(4_000, start_ms + n * 10_000);
    }
    assert_eq!(topic.segments(), [0, 1, 2, 3]);
    topic.rest(27_000);
    assert_eq!(topic.server.log(ID).unwrap().log_start().get(), 1);
    assert!(matches!(topic.read(0), Err(ReadError::OutOfRange { log_start: 1, .. })));
    assert!(topic.read(1).is_ok());
    topic.rest(60_000);
    // All segments have expired. The active one was rolled and deleted too, which leaves an empty segment.
    assert_eq!(topic.server.log(ID).unwrap().log_start().get(), 4);
    topic.rest(20_000);
    assert_eq!(topic.files(".deleted"), []);
    topic.append(10, topic.now_ms());
    assert!(topic.read(4).is_ok());
}

#[test]
fn deleted_files_stay_for_file_delete_delay_ms() {
    let mut topic = Topic::new(LogOptions { segment_bytes: 5_000, file_delete_delay_ms: 60_000, ..plain() });
    for _ in 0..4 {
        topic.append(4_000, NOW_MS);
    }
    topic.rest(6_000);
    topic.set(LogOptions { retention_bytes: Some(8_000), file_delete_delay_ms: 60_000, ..plain() });
    topic.rest(8_000);
    assert_eq!(topic.server.log(ID).unwrap().log_start().get(), 2);
    let deleted = topic.files(".log.deleted").len();
    assert_eq!(deleted, 2);
    topic.rest(70_000);
    assert_eq!(topic.files(".deleted"), []);
}

#[test]
fn compression_type_recompresses_batches_that_use_another_codec() {
    let text = b"all work and no play ".repeat(100);
    let batch = BatchBuilder::new()
        .producer(7, 0, 0)
        .record(NOW_MS, Some(b"k"), Some(&text))
        .record(NOW_MS + 5, None, Some(&text))
        .build();
    let topic = Topic::new(plain());
    let mut previous = batch.clone();
    let mut sequence = 0;
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd, Codec::None] {
        topic.set(LogOptions { compression: Some(codec), ..plain() });
        // Send the previous codec's output as the producer's batch.
        let mut sent = previous.clone();
        sequence += 2;
        renumber(&mut sent, sequence - 2);
        let appended = topic.try_append(sent).unwrap();
        let stored = topic.read(appended.base_offset).unwrap();
        let view = BatchView::parse(&stored).unwrap();
        assert!(view.crc_ok() && view.codec() == Some(codec), "{codec:?}: {view:?}");
        assert!(codec == Codec::None || stored.len() < batch.len() / 4, "{codec:?}: {} bytes", stored.len());
        assert_eq!((view.count(), view.base_timestamp(), view.max_timestamp()), (2, NOW_MS, NOW_MS + 5));
        assert_eq!((view.producer_id(), view.base_sequence()), (7, sequence - 2));
        previous = stored;
    }
    assert_eq!(
        previous[thalweg_protocol::batch::HEADER_BYTES..],
        batch[thalweg_protocol::batch::HEADER_BYTES..]
    );
    // The decompressed batch is larger than the topic allows.
    topic.set(LogOptions { compression: Some(Codec::Gzip), ..plain() });
    renumber(&mut previous, sequence);
    let appended = topic.try_append(previous).unwrap();
    let packed = topic.read(appended.base_offset).unwrap();
    let small = LogOptions { compression: Some(Codec::None), message_bytes_max: 1_000, ..plain() };
    topic.set(small);
    let mut packed = packed;
    renumber(&mut packed, sequence + 2);
    assert!(matches!(topic.try_append(packed), Err(AppendError::Rejected(Rejection::TooLarge { .. }))));
}

/// Turns the batch into a new one from the same producer, with `sequence` and without offsets.
fn renumber(batch: &mut [u8], sequence: i32) {
    use thalweg_protocol::batch::{ATTRIBUTES_AT, BASE_SEQUENCE_AT, CRC_AT, stamp};
    stamp(batch, 0, -1);
    batch[BASE_SEQUENCE_AT..BASE_SEQUENCE_AT + 4].copy_from_slice(&sequence.to_be_bytes());
    let crc = crc32c::crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
}

#[test]
fn a_compacted_topic_rejects_records_without_a_key() {
    let topic = Topic::new(LogOptions { compact: true, ..plain() });
    let batch = BatchBuilder::new()
        .record(NOW_MS, Some(b"k"), Some(b"v"))
        .record(NOW_MS, None, Some(b"v"))
        .record(NOW_MS, Some(b""), None)
        .build();
    let Err(AppendError::Rejected(Rejection::WithoutKey { records, .. })) = topic.try_append(batch.clone())
    else {
        panic!("it was taken")
    };
    assert_eq!(records, [1]);
    topic.set(plain());
    topic.try_append(batch).unwrap();
}

#[test]
fn malformed_records_are_rejected_when_the_batch_must_be_decoded() {
    let topic = Topic::new(LogOptions { compression: Some(Codec::Zstd), ..plain() });
    let mut batch = BatchBuilder::new().record(NOW_MS, None, Some(&[7; 200])).build();
    batch[thalweg_protocol::batch::HEADER_BYTES] = 0xFF;
    renumber(&mut batch, -1);
    assert!(matches!(topic.try_append(batch), Err(AppendError::Rejected(Rejection::Unreadable { .. }))));
}

/// `flush.messages` and `flush.ms` make every acknowledgement durable in a log that would otherwise not be synced.
#[test]
fn flush_settings_make_acknowledgements_durable() {
    for flush in [LogOptions { flush_ms: 1_000, ..plain() }, LogOptions { flush_messages: 1, ..plain() }] {
        let mut topic = Topic::new(LogOptions { durability: Durability::Memory, ..plain() });
        topic.append(10, NOW_MS);
        topic.set(LogOptions { durability: Durability::Memory, ..flush });
        topic.append(10, NOW_MS);
        let world = topic.server.runner.world().power_loss();
        let server = Server::start(&world, &engine_options(1));
        assert_eq!(server.log(ID).unwrap().end().get(), 2);
    }
}

/// Clears the header's maximum timestamp, as Sarama before 1.45.1 does.
fn without_max_timestamp(mut batch: Vec<u8>) -> Vec<u8> {
    batch[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&(-1i64).to_be_bytes());
    let crc = BatchView::parse(&batch).unwrap().computed_crc();
    batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
    batch
}

#[test]
fn the_max_timestamp_is_computed_if_the_producer_omitted_it() {
    for compression in [None, Some(Codec::Gzip)] {
        let topic = Topic::new(LogOptions { compression, ..plain() });
        let times = [NOW_MS, NOW_MS + 5, NOW_MS + 2];
        let batch =
            times.iter().fold(BatchBuilder::new(), |batch, time| batch.record(*time, None, Some(b"v")));
        topic.try_append(without_max_timestamp(batch.build())).unwrap();
        let stored = topic.read(0).unwrap();
        let view = BatchView::parse(&stored).unwrap();
        assert!(view.crc_ok() && view.max_timestamp() == NOW_MS + 5, "{}", view.max_timestamp());
        let log = topic.server.log(ID).unwrap();
        let found = topic.server.run(ID, async move { log.max_timestamp().await }).unwrap().unwrap().unwrap();
        assert_eq!((found.offset, found.timestamp_ms), (1, NOW_MS + 5));
    }
}

#[test]
fn records_without_a_timestamp_expire_by_the_age_of_their_file() {
    let topic = Topic::new(LogOptions { segment_bytes: 10_000, retention_ms: Some(60_000), ..plain() });
    for _ in 0..6 {
        topic.try_append(BatchBuilder::new().record(-1, None, Some(&[1; 4_000])).build()).unwrap();
    }
    assert_eq!(topic.segments(), [0, 2, 4]);
    topic.rest(30_000);
    assert_eq!(topic.segments(), [0, 2, 4]);
    topic.rest(60_000);
    assert!(topic.segments().is_empty(), "the active one was closed for it");
    let world = topic.server.runner.world().power_loss();
    let server = Server::start(&world, &engine_options(1));
    let log = server.log(ID).unwrap();
    assert_eq!((log.log_start().get(), log.end().get()), (6, 6));
}

/// While a topic is being written, its newest record is nearly always uncommitted.
#[test]
fn a_max_timestamp_lookup_waits_until_its_record_is_committed() {
    let topic = Topic::new(plain());
    topic.try_append(batch::build(1, 1, 10, NOW_MS, None)).unwrap();
    let log = topic.server.log(ID).unwrap();
    let found = topic.server.run(ID, async move {
        let mut appending = std::pin::pin!(log.append(batch::build(2, 1, 10, NOW_MS + 1, None)));
        let placed =
            std::future::poll_fn(|cx| std::task::Poll::Ready(appending.as_mut().poll(cx).is_pending()));
        assert!(placed.await, "it was committed at once");
        log.max_timestamp().await
    });
    assert_eq!(found.unwrap().unwrap().unwrap().offset, 1);
}

#[test]
fn a_record_may_not_exceed_the_limit_after_decompression_unless_it_came_uncompressed() {
    // 7 bytes around the value: attributes, two deltas, the lengths of key and value (2 bytes), and the number of headers.
    let sent = BatchBuilder::new()
        .record(NOW_MS, None, Some(b"small"))
        .record(NOW_MS, None, Some(&[0; 993]))
        .build();
    let topic = Topic::new(LogOptions { compression: Some(Codec::Lz4), ..plain() });
    let packed = topic.read(topic.try_append(sent.clone()).unwrap().base_offset).unwrap();
    topic.set(plain());
    let append = |batch: &[u8], bytes_max| {
        let (log, batch, mut options) =
            (topic.server.log(ID).unwrap(), Bytes::copy_from_slice(batch), AppendOptions::DEFAULT);
        options.decompressed_record_bytes_max = Some(bytes_max);
        let append = async move { log.append_with(Origin::Producer(None), batch, &options).await };
        topic.server.run(ID, append).unwrap().map(drop).map_err(|failure| failure.error.to_string())
    };
    assert_eq!((append(&packed, 1000), append(&sent, 1)), (Ok(()), Ok(())));
    let refusal = append(&packed, 999).unwrap_err();
    assert!(
        refusal.ends_with("Invalid record size: 1000 exceeds the configured maximum record size of 999."),
        "{refusal}"
    );
}

#[test]
fn a_trusted_header_avoids_decoding_only_if_its_timestamp_is_within_the_limit() {
    const HOUR_MS: i64 = 3_600_000;
    let topic = Topic::new(plain());
    let append = |batch: Vec<u8>, trusts_max_timestamp| {
        let (log, mut options) = (topic.server.log(ID).unwrap(), AppendOptions::DEFAULT);
        (options.timestamp_after_max_ms, options.trusts_max_timestamp) = (HOUR_MS, trusts_max_timestamp);
        let append = async move { log.append_with(Origin::Producer(None), batch.into(), &options).await };
        topic.server.run(ID, append).unwrap().is_ok()
    };
    let at = |timestamp_ms| BatchBuilder::new().record(timestamp_ms, None, Some(b"value")).build();
    // Only decoding finds that the record's length, which follows the header, is wrong.
    let mut unreadable = at(NOW_MS);
    unreadable[61] += 2;
    assert_eq!([true, false].map(|trusts| append(unreadable.clone(), trusts)), [true, false]);
    assert!(append(at(NOW_MS + HOUR_MS / 2), true));
    let future = at(NOW_MS + 2 * HOUR_MS);
    assert!(!append(future.clone(), true) && !append(without_max_timestamp(future), true));
}

#[test]
fn a_log_frees_its_memory_whenever_it_becomes_idle() {
    let mut topic = Topic::new(plain());
    let storage = Rc::clone(topic.server.storage_of(ID));
    for _ in 0..2 {
        topic.append(1000, NOW_MS);
        topic.rest(1_000);
        assert!(storage.cache_bytes() > 0);
        topic.rest(20_000);
        assert_eq!(storage.cache_bytes(), 0);
    }
}

#[test]
fn the_marks_of_tiny_batches_count_against_the_cache() {
    let mut topic = Topic::new(plain());
    let storage = Rc::clone(topic.server.storage_of(ID));
    topic.append(20, NOW_MS);
    let with_one = storage.cache_bytes();
    // All fit into the first chunk, and need no index entry.
    for _ in 0..32 {
        topic.append(20, NOW_MS);
    }
    assert!((with_one + 500..with_one + 2_000).contains(&storage.cache_bytes()), "{}", storage.cache_bytes());
    topic.rest(20_000);
    assert_eq!(storage.cache_bytes(), 0);
}
