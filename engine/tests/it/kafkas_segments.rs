//! Segments from any Kafka version are served, including old record formats, decreasing leader epochs, and
//! corruption that no crash explains. Only data torn by a crash is truncated, and all truncated bytes are
//! kept in a file.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use thalweg_engine_core::format::partition_metadata;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{LogOptions, ReadRequest, TimestampedOffset, decompress, first_batch};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::batch::{BatchBuilder, BatchView, Codec, NO_TIMESTAMP, Records, TimestampType};
use thalweg_protocol::message_set::{Message, push_message};

use crate::faults::{append, numbered, partition};
use crate::harness::{Server, engine_options, small_options};

const NOW_MS: i64 = 1_700_000_000_000;
/// A record's offset, key and value.
type Record<'a> = (i64, &'a [u8], Option<&'a [u8]>);

fn message(format: i8, (offset, key, value): Record<'_>) -> Vec<u8> {
    let mut set = Vec::new();
    let timestamp = if format == 1 { NOW_MS + offset } else { NO_TIMESTAMP };
    let (codec, timestamp_type) = (Some(Codec::None), TimestampType::CreateTime);
    push_message(
        &mut set,
        &Message { offset, format, codec, timestamp_type, timestamp, key: Some(key), value },
    );
    set
}

/// Wraps the records in one compressed message. In format 1, the inner offsets are relative and start at 0.
fn packed(format: i8, records: &[Record<'_>]) -> Vec<u8> {
    let (first, last) = (records[0].0, records[records.len() - 1].0);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    for record in records {
        let mut inside = message(format, *record);
        if format == 1 {
            inside[..8].copy_from_slice(&(record.0 - first).to_be_bytes());
        }
        gzip.write_all(&inside).unwrap();
    }
    let value = gzip.finish().unwrap();
    let mut set = Vec::new();
    let codec = Some(Codec::Gzip);
    let timestamp = if format == 1 { NOW_MS + last } else { NO_TIMESTAMP };
    let timestamp_type = TimestampType::CreateTime;
    let value = Some(&value[..]);
    push_message(
        &mut set,
        &Message { offset: last, format, codec, timestamp_type, timestamp, key: None, value },
    );
    set
}

fn batch(base_offset: i64, epoch: i32, records: i64) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(base_offset).leader_epoch(epoch);
    (0..records).for_each(|n| batch.push(NOW_MS + base_offset + n, Some(b"k"), Some(b"value"), &[]));
    batch.build()
}

/// A directory that Kafka left with one partition, and nothing but these segments.
fn left_by_kafka(segments: &[(i64, &[u8])], cleanly: bool) -> (SimWorld, PartitionId) {
    let (world, id) = (SimWorld::new(SimOptions::new(31)), partition(1));
    world.make_dirs("/data/topic1-0").unwrap();
    world.put_file("/data/topic1-0/partition.metadata", &partition_metadata::encode(id.topic)).unwrap();
    for (base_offset, bytes) in segments {
        world.put_file(segment(*base_offset), bytes).unwrap();
    }
    if cleanly {
        world.put_file("/data/.kafka_cleanshutdown", b"").unwrap();
    }
    (world, id)
}

fn segment(base_offset: i64) -> PathBuf {
    format!("/data/topic1-0/{base_offset:020}.log").into()
}

/// Reads all stored bytes from `offset` on, `max_bytes` at a time.
fn stored_from(server: &Server, id: PartitionId, offset: i64, max_bytes: usize) -> Result<Vec<u8>, String> {
    let log = server.log(id).unwrap();
    let read = async move {
        let (mut bytes, mut offset) = (Vec::new(), offset);
        while offset < log.high_watermark().get() {
            let request = ReadRequest { offset, max_bytes, at_least_one: true, once: false };
            let slice = log.read(request).await.map_err(|error| error.to_string())?;
            bytes.extend(slice.bytes.concat());
            assert!(slice.next_offset > offset);
            offset = slice.next_offset;
        }
        Ok(bytes)
    };
    server.run(id, read).unwrap()
}

fn old_segments() -> [Vec<u8>; 2] {
    let v: Option<&[u8]> = Some(b"value");
    let first =
        [message(0, (0, b"a", v)), message(0, (1, b"b", v)), packed(0, &[(2, b"c", v), (4, b"d", v)])];
    let last =
        [message(1, (5, b"a", v)), packed(1, &[(6, b"b", v), (7, b"c", v), (9, b"d", v)]), batch(10, 0, 2)];
    [first.concat(), last.concat()]
}

#[test]
fn old_record_formats_are_served_unchanged_and_appends_continue_after_them() {
    for cleanly in [true, false] {
        let [first, last] = old_segments();
        let (world, id) = left_by_kafka(&[(0, &first), (5, &last)], cleanly);
        let server = Server::start(&world, &engine_options(1));
        let mut all = [&first[..], &last].concat();
        assert_eq!(stored_from(&server, id, 0, 1 << 20).unwrap(), all);
        assert_eq!(stored_from(&server, id, 0, 1).unwrap(), all, "one by one");
        let from = |offset, at: usize| assert_eq!(stored_from(&server, id, offset, 1).unwrap(), all[at..]);
        let packed_at = first.len() + message(1, (5, b"a", Some(b"value"))).len();
        from(8, packed_at);
        from(9, packed_at);
        from(10, all.len() - batch(10, 0, 2).len());

        assert_eq!(append(&server, id, numbered(1, 100)).unwrap().base_offset, 12);
        all = stored_from(&server, id, 0, 1 << 20).unwrap();
        drop(server);
        let world = world.power_loss();
        let server = Server::start(&world, &engine_options(1));
        assert_eq!(stored_from(&server, id, 0, 1 << 20).unwrap(), all, "after a crash");
        server.shutdown().unwrap();
        drop(server);
        let server = Server::start(&world.process_kill(), &engine_options(1));
        assert_eq!(stored_from(&server, id, 0, 1 << 20).unwrap(), all, "after a clean stop");
    }
}

#[test]
fn timestamp_lookups_find_records_in_old_formats() {
    let [first, last] = old_segments();
    let (world, id) = left_by_kafka(&[(0, &first), (5, &last)], true);
    let server = Server::start(&world, &engine_options(1));
    let at = |timestamp_ms: i64| {
        let log = server.log(id).unwrap();
        server.run(id, async move { log.offset_for_timestamp(timestamp_ms).await }).unwrap().unwrap()
    };
    let found = |offset, leader_epoch| {
        Some(TimestampedOffset { offset, timestamp_ms: NOW_MS + offset, leader_epoch })
    };
    assert_eq!(at(0), found(5, -1), "format 0 has no times");
    assert_eq!(at(NOW_MS + 7), found(7, -1));
    assert_eq!(at(NOW_MS + 8), found(9, -1));
    assert_eq!(at(NOW_MS + 10), found(10, 0));
    assert_eq!(at(NOW_MS + 12), None);

    // Delete up to the middle of a compressed message. The message stays, but lookups do not find its deleted records.
    let log = server.log(id).unwrap();
    assert_eq!(
        server
            .run(id, async move { log.delete_records(Offset::new(7)).await.map(Offset::get) })
            .unwrap()
            .unwrap(),
        7
    );
    assert_eq!(at(0), found(7, -1));
    assert!(last.ends_with(&stored_from(&server, id, 7, 1).unwrap()));
}

#[test]
fn a_log_with_old_formats_moves_to_another_directory() {
    let [first, last] = old_segments();
    let (world, id) = left_by_kafka(&[(0, &first), (5, &last)], true);
    let dirs = vec!["/data".into(), "/other".into()];
    let server = Server::start(&world, &EngineOptions { dirs, ..engine_options(1) });
    let (storage, log) = (server.storage_of(id).clone(), server.log(id).unwrap());
    let moved = async move {
        let here = log.volume().dir().to_path_buf();
        let other = storage.volumes().iter().find(|volume| volume.dir() != here).unwrap().dir().to_path_buf();
        storage.relocate(id, &other).await.unwrap();
        while log.relocation().is_some() {
            log.volume().io().sleep(Duration::from_millis(10)).await;
        }
        log.volume().dir() == other
    };
    assert!(server.run(id, moved).unwrap());
    assert_eq!(stored_from(&server, id, 0, 1 << 20).unwrap(), [first, last].concat());
}

#[test]
fn compaction_removes_superseded_records_from_old_formats() {
    let v: Option<&[u8]> = Some(b"value");
    for format in [0, 1] {
        let first = [
            message(format, (0, b"a", v)),
            message(format, (1, b"kept", v)),
            packed(format, &[(2, b"a", v), (3, b"b", v), (4, b"c", v)]),
            message(format, (5, b"a", v)),
            message(format, (6, b"b", None)),
        ];
        let (world, id) = left_by_kafka(&[(0, &first.concat()), (7, &batch(7, 0, 1))], true);
        let server = Server::start(&world, &engine_options(1));
        let options = LogOptions {
            compact: true,
            min_cleanable_dirty_ratio: 0.01,
            retention_ms: None,
            ..small_options()
        };
        server.set_options(id, options);
        server.runner.run_for(Duration::from_secs(5)).unwrap();
        let stored = stored_from(&server, id, 0, 1 << 20).unwrap();
        assert!(stored.starts_with(&first[1]), "what nothing is taken from stays as it is");
        let io = server.log(id).unwrap().volume().io().clone();
        let left = async move {
            let (mut rest, mut left) = (&stored[..], Vec::new());
            while !rest.is_empty() {
                let (batch, taken) = first_batch(&io, rest).await.unwrap();
                let view = BatchView::parse(&batch).unwrap();
                let body = decompress(&io, view.codec().unwrap(), view.body()).await.unwrap();
                for record in Records::new(&body, view.count()) {
                    let record = record.unwrap();
                    left.push((
                        view.base_offset() + i64::from(record.offset_delta),
                        record.key.unwrap().to_vec(),
                    ));
                }
                rest = &rest[taken..];
            }
            left
        };
        let left = server.run(id, left).unwrap();
        let expected: [(i64, &[u8]); 5] = [(1, b"kept"), (4, b"c"), (5, b"a"), (6, b"b"), (7, b"k")];
        assert_eq!(left, expected.map(|(offset, key)| (offset, key.to_vec())), "format {format}");
    }
}

/// Leader epochs may have been reset, and the log keeps the epoch that each leader wrote.
#[test]
fn batches_with_decreasing_leader_epochs_are_served() {
    let batches = [(0, 0), (100, 3), (200, 57), (300, 5)].map(|(offset, epoch)| batch(offset, epoch, 100));
    let all = batches.concat();
    let segments: [&[(i64, &[u8])]; 2] = [&[(0, &all)], &[(0, &batches[..3].concat()), (300, &batches[3])]];
    for (segments, checkpoint) in [(segments[0], true), (segments[0], false), (segments[1], true)] {
        for cleanly in [true, false] {
            let (world, id) = left_by_kafka(segments, cleanly);
            if checkpoint {
                let file = "/data/topic1-0/leader-epoch-checkpoint";
                world.put_file(file, b"0\n3\n0 0\n3 100\n5 300\n").unwrap();
            }
            let server = Server::start(&world, &engine_options(1));
            assert_eq!(stored_from(&server, id, 0, 1000).unwrap(), all);
            let log = server.log(id).unwrap();
            assert_eq!([50, 150, 350].map(|offset| log.epoch_of(Offset::new(offset))), [0, 3, 5]);
            assert_eq!(append(&server, id, numbered(1, 100)).unwrap().base_offset, 400);
            drop((log, server));
            let server = Server::start(&world.power_loss(), &engine_options(1));
            assert!(stored_from(&server, id, 0, 1000).unwrap().starts_with(&all));
        }
    }
}

/// The torn tail is larger than any batch can be.
#[test]
fn a_torn_tail_is_saved_completely_in_a_separate_file() {
    let (whole, torn_bytes) = (batch(0, 0, 2), 70 << 20);
    let mut torn = vec![0; torn_bytes];
    torn[..20].copy_from_slice(&batch(2, 0, 2)[..20]);
    torn[torn_bytes - 1] = 7;
    let (world, id) = left_by_kafka(&[(0, &[&whole[..], &torn].concat())], false);
    let server = Server::start(&world, &engine_options(1));
    assert_eq!(stored_from(&server, id, 0, 1000).unwrap(), whole);
    drop(server);
    let image = world.power_loss().live_image();
    let kept = image.iter().find(|(path, _)| path.extension().is_some_and(|it| it == "torn")).unwrap();
    assert!(*kept.1 == torn, "{} bytes are kept of {torn_bytes}", kept.1.len());
}

/// A clean shutdown leaves no partial batch, and a crash leaves no batch with an unknown, newer format.
#[test]
fn a_log_with_corruption_that_no_crash_explains_is_refused_and_left_unchanged() {
    let mut later = batch(2, 0, 2);
    later[16] = 3;
    for (behind, cleanly) in [(&b"nothing that is known"[..], true), (&later, true), (&later, false)] {
        let bytes = [&batch(0, 0, 2)[..], behind].concat();
        let (world, id) = left_by_kafka(&[(0, &bytes)], cleanly);
        let server = Server::start(&world, &engine_options(1));
        assert_eq!(server.report.offline_partitions.len(), 1);
        assert!(append(&server, id, numbered(1, 100)).is_err());
        server.shutdown().unwrap();
        drop(server);
        assert_eq!(world.live_image()[&segment(0)], bytes);
    }
}

#[test]
fn one_corrupt_batch_does_not_lose_the_other_batches() {
    let mut damaged = batch(2, 0, 2);
    *damaged.last_mut().unwrap() ^= 1;
    for (behind, cleanly) in [(batch(4, 0, 2), true), (batch(4, 0, 2), false), (Vec::new(), true)] {
        let (world, id) = left_by_kafka(&[(0, &[&batch(0, 0, 2)[..], &damaged, &behind].concat())], cleanly);
        let server = Server::start(&world, &engine_options(1));
        let error = stored_from(&server, id, 2, 1000).unwrap_err();
        assert!(error.contains("is corrupt at byte"), "{error}");
        assert_eq!(stored_from(&server, id, 4, 1000).unwrap(), behind);
        assert_eq!(server.log(id).unwrap().end().get(), if behind.is_empty() { 4 } else { 6 });
    }
}

/// The server restarts at intervals shorter than `segment.ms`.
#[test]
fn the_age_of_a_segment_is_that_of_its_first_batch() {
    let (world, id) = left_by_kafka(&[(0, &batch(0, 0, 1))], true);
    let options = || {
        let log = LogOptions { segment_ms: 60_000, ..small_options() };
        EngineOptions { default_log_options: log, ..engine_options(1) }
    };
    let at = |seconds: i64| crate::batch::build(1, 1, 100, NOW_MS + seconds * 1000, None);
    let mut world = world;
    for (seconds, segments) in [(50, 1), (61, 2), (100, 2), (130, 3)] {
        let server = Server::start(&world, &options());
        append(&server, id, at(seconds)).unwrap();
        server.shutdown().unwrap();
        drop(server);
        world = world.process_kill();
        let image = world.live_image();
        let found = image.keys().filter(|path| path.extension().is_some_and(|it| it == "log")).count();
        assert_eq!(found, segments, "after {seconds} s");
    }
}

/// Kafka before 2.0 could write such a segment when it compacted. Later versions split it.
#[test]
fn a_segment_whose_offsets_overflow_its_index_is_served() {
    let far = 1 << 32;
    let first = [batch(0, 0, 1), batch(i64::from(i32::MAX), 0, 2), batch(far, 0, 1)].concat();
    let last = batch(far + 1, 0, 1);
    let (world, id) = left_by_kafka(&[(0, &first), (far + 1, &last)], true);
    let server = Server::start(&world, &engine_options(1));
    assert_eq!(stored_from(&server, id, 0, 1).unwrap(), [&first[..], &last].concat());
    let log = server.log(id).unwrap();
    let found = server.run(id, async move { log.offset_for_timestamp(NOW_MS + far).await }).unwrap();
    assert_eq!(found.unwrap().unwrap().offset, far);
}

/// Consumers have committed offsets up to the log start offset, and would skip new records that reuse lower ones.
#[test]
fn a_partition_without_segments_begins_at_its_stored_log_start_offset() {
    let (world, id) = left_by_kafka(&[], true);
    world.put_file("/data/log-start-offset-checkpoint", b"0\n1\ntopic1 0 500\n").unwrap();
    let server = Server::start(&world, &engine_options(1));
    assert_eq!(append(&server, id, numbered(1, 10)).unwrap().base_offset, 500);
    let log = Server::start(&world.power_loss(), &engine_options(1)).log(id).unwrap();
    assert_eq!((log.log_start().get(), log.end().get()), (500, 501));
}
