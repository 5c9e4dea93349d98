//! What the log makes of the records of a produced batch. Each rule is one of Kafka's `LogValidator`, or repairs what Kafka
//! stores unreadably.

use std::cell::Cell;
use std::io::{Read, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::bounds::DECOMPRESSED_BYTES_MAX;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::{AppendOptions, Log, LogOptions, Origin, ReadRequest, Validation, blocking};
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::batch::{
    ATTRIBUTES_AT, BATCH_LENGTH_AT, BatchBuilder, BatchView, CRC_AT, Codec, HEADER_BYTES, LOG_OVERHEAD_BYTES,
    MAX_TIMESTAMP_AT, Records, renumber_record,
};
use thalweg_protocol::varint;
use uuid::Uuid;

use crate::harness::{Server, engine_options};

const NOW_MS: i64 = 1_700_000_000_000;
const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// Runs `test` on a shard that has four logs with these options.
fn with_logs(options: LogOptions, test: impl AsyncFnOnce(Vec<Rc<Log>>) + 'static) {
    let id = |index| PartitionId { topic: Uuid::from_u128(4), index };
    let server = Server::start(&SimWorld::new(SimOptions::new(1)), &engine_options(1));
    let (storage, options) = (Rc::clone(server.storage_of(id(0))), Arc::new(options));
    let run = async move {
        let mut logs = Vec::new();
        for index in 0..4 {
            let name = TopicPartition { topic: "validated".into(), partition: index };
            logs.push(storage.create(&name, id(index), Arc::clone(&options)).await.unwrap());
        }
        test(logs).await;
    };
    server.runner.run(0, Duration::from_secs(600), run).unwrap();
}

/// The batch as it is stored, or the error's text.
async fn produce(log: &Rc<Log>, validation: Validation, batch: Vec<u8>) -> Result<Vec<u8>, String> {
    let mut options = AppendOptions::DEFAULT;
    options.validation = validation;
    let appended = log.append_with(Origin::Producer(None), batch.into(), &options).await;
    let offset = appended.map_err(|error| error.to_string())?.base_offset;
    let request = ReadRequest { offset, max_bytes: 1, at_least_one: true, once: false };
    Ok(log.read(request).await.unwrap().bytes.concat())
}

/// Three records, of which the second is the newest.
fn good() -> Vec<u8> {
    let times = [NOW_MS, NOW_MS + 10, NOW_MS + 1];
    times.iter().fold(BatchBuilder::new(), |batch, ms| batch.record(*ms, None, Some(b"value"))).build()
}

fn pack(codec: Codec, body: &[u8]) -> Vec<u8> {
    match codec {
        Codec::None => body.to_vec(),
        Codec::Gzip => {
            let mut packed = Vec::new();
            flate2::read::GzEncoder::new(body, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
            packed
        }
        Codec::Snappy => snap::raw::Encoder::new().compress_vec(body).unwrap(),
        Codec::Lz4 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(body).unwrap();
            encoder.finish().unwrap()
        }
        Codec::Zstd => zstd::encode_all(body, 1).unwrap(),
    }
}

/// The header of `batch` before another stream, with a right length and CRC.
fn sealed(batch: &[u8], codec: Codec, stream: &[u8]) -> Vec<u8> {
    let mut batch = [&batch[..HEADER_BYTES], stream].concat();
    batch[ATTRIBUTES_AT + 1] = codec as u8;
    let length = (batch.len() - LOG_OVERHEAD_BYTES) as i32;
    batch[BATCH_LENGTH_AT..][..4].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..][..4].copy_from_slice(&crc.to_be_bytes());
    batch
}

fn packed(batch: &[u8], codec: Codec) -> Vec<u8> {
    sealed(batch, codec, &pack(codec, &batch[HEADER_BYTES..]))
}

/// The good batch with these offset deltas, uncompressed.
fn numbered(deltas: [i32; 3]) -> Vec<u8> {
    let (good, mut body, mut at) = (good(), Vec::new(), HEADER_BYTES);
    deltas.into_iter().for_each(|delta| at += renumber_record(&good[at..], delta, &mut body).unwrap());
    sealed(&good, Codec::None, &body)
}

fn offset_deltas(stored: &[u8]) -> Vec<i32> {
    let view = BatchView::parse(stored).unwrap();
    let body = blocking::decompress(view.codec().unwrap(), view.body(), usize::MAX).unwrap();
    assert!(view.crc_ok());
    Records::new(&body, view.count()).map(|record| record.unwrap().offset_delta).collect()
}

#[test]
fn a_valid_batch_is_stored_as_it_was_sent() {
    with_logs(LogOptions::default(), async |logs| {
        for codec in CODECS {
            let batch = packed(&good(), codec);
            let stored = produce(&logs[0], Validation::Always, batch.clone()).await.unwrap();
            assert_eq!(stored[CRC_AT..], batch[CRC_AT..], "{codec:?}");
        }
    });
}

#[test]
fn a_wrong_count_a_malformed_record_and_an_incomplete_stream_are_refused() {
    with_logs(LogOptions::default(), async |logs| {
        let (good, log) = (good(), &logs[0]);
        let (body, record_bytes) = (&good[HEADER_BYTES..], (good.len() - HEADER_BYTES) / 3);
        let mut with_header = body.to_vec();
        *with_header.last_mut().unwrap() = 2;
        for codec in CODECS {
            let whole = pack(codec, body);
            for stream in [
                pack(codec, &body[record_bytes..]),
                pack(codec, &[body, &body[..record_bytes]].concat()),
                pack(codec, &[body, &[0]].concat()),
                pack(codec, &with_header),
                whole[..whole.len() - 1].to_vec(),
                Vec::new(),
            ] {
                let refusal =
                    produce(log, Validation::Always, sealed(&good, codec, &stream)).await.unwrap_err();
                assert!(refusal.starts_with("failed to decode the records"), "{codec:?}: {refusal}");
            }
        }
        assert_eq!(log.high_watermark().get(), 0);
    });
}

/// kafka-go's `Conn` sends the last record's timestamp. Retention then deleted a newer record with its segment.
#[test]
fn the_maximum_timestamp_is_that_of_the_records() {
    with_logs(LogOptions::default(), async |logs| {
        for (codec, claimed_ms) in
            CODECS.into_iter().flat_map(|it| [NOW_MS + 1, -1, i64::MAX].map(|ms| (it, ms)))
        {
            let mut batch = good();
            batch[MAX_TIMESTAMP_AT..][..8].copy_from_slice(&claimed_ms.to_be_bytes());
            let stored = produce(&logs[0], Validation::Always, packed(&batch, codec)).await.unwrap();
            assert_eq!(stored[CRC_AT..], packed(&good(), codec)[CRC_AT..], "{codec:?}, {claimed_ms}");
        }
    });
}

#[test]
fn wrong_offset_deltas_are_renumbered_unless_the_batch_keeps_its_compression() {
    for compression in [None, Some(Codec::Lz4)] {
        with_logs(LogOptions { compression, ..LogOptions::default() }, async move |logs| {
            for (codec, deltas) in
                CODECS.into_iter().flat_map(|it| [[0, 0, 0], [0, 900, 2]].map(|all| (it, all)))
            {
                let stored = produce(&logs[0], Validation::Always, packed(&numbered(deltas), codec)).await;
                if codec != Codec::None && compression.is_none_or(|target| target == codec) {
                    assert!(stored.unwrap_err().contains("record 1 of the batch has the offset delta"));
                } else {
                    assert_eq!(offset_deltas(&stored.unwrap()), [0, 1, 2], "{codec:?}");
                }
            }
        });
    }
}

#[test]
fn a_stream_that_only_java_reads_is_compressed_again() {
    with_logs(LogOptions::default(), async |logs| {
        let good = good();
        let (first, second) = good[HEADER_BYTES..].split_at(10);
        let members = [pack(Codec::Gzip, first), pack(Codec::Gzip, second)].concat();
        let stored =
            produce(&logs[0], Validation::Always, sealed(&good, Codec::Gzip, &members)).await.unwrap();
        let mut first_member = Vec::new();
        flate2::read::GzDecoder::new(&stored[HEADER_BYTES..]).read_to_end(&mut first_member).unwrap();
        assert_eq!(first_member, good[HEADER_BYTES..]);
    });
}

#[test]
fn trusted_producers_skip_only_the_decompression() {
    for compact in [false, true] {
        with_logs(LogOptions { compact, ..LogOptions::default() }, async move |logs| {
            let garbage = |codec| sealed(&good(), codec, b"garbage");
            assert!(produce(&logs[0], Validation::Uncompressed, garbage(Codec::None)).await.is_err());
            assert_eq!(
                produce(&logs[0], Validation::Uncompressed, garbage(Codec::Zstd)).await.is_err(),
                compact
            );
        });
    }
}

/// A zstd batch of one record with a value of `bytes` zeros, which declares that size only in the record.
fn zeros(bytes: usize) -> Vec<u8> {
    let (mut fields, mut head) = (vec![0, 0, 0, 1], Vec::new());
    varint::put_zigzag(&mut fields, bytes as i32);
    varint::put_zigzag(&mut head, (fields.len() + bytes + 1) as i32);
    let body = head.chain(&fields[..]).chain(std::io::repeat(0).take(bytes as u64 + 1));
    let header = BatchBuilder::new().record(NOW_MS, None, None).build();
    sealed(&header, Codec::Zstd, &zstd::encode_all(body, 1).unwrap())
}

/// Counts how often the shard runs another task.
fn count_turns(log: &Rc<Log>) -> Rc<Cell<usize>> {
    let turns = Rc::new(Cell::new(0));
    let (io, counted) = (log.volume().io().clone(), Rc::downgrade(&turns));
    let count = async move {
        while counted.upgrade().map(|turns| turns.set(turns.get() + 1)).is_some() {
            io.yield_now().await;
        }
    };
    log.volume().io().spawn("turns", count).detach();
    turns
}

#[test]
fn a_bomb_that_declares_its_size_is_refused_within_a_turn() {
    with_logs(LogOptions::default(), async |logs| {
        let (bomb, turns) = (zeros(DECOMPRESSED_BYTES_MAX + 1), count_turns(&logs[0]));
        assert!(produce(&logs[0], Validation::Always, bomb).await.unwrap_err().contains("records exceed"));
        assert_eq!(turns.get(), 0);
    });
}

#[test]
fn large_batches_yield_and_delay_no_small_one() {
    with_logs(LogOptions::default(), async |logs| {
        // Its last record is missing, so that the whole stream is decompressed and no write follows.
        let incomplete = |batch: Vec<u8>| sealed(&good(), Codec::Zstd, &batch[HEADER_BYTES..]);
        let (large, turns) = (incomplete(zeros(32 << 20)), count_turns(&logs[0]));
        let start = |log: &Rc<Log>| {
            let (log, large) = (Rc::clone(log), large.clone());
            log.volume()
                .io()
                .clone()
                .spawn("large", async move { produce(&log, Validation::Always, large).await })
        };
        let running = Vec::from_iter(logs[1..].iter().map(start));
        while turns.get() < 10 {
            logs[0].volume().io().yield_now().await;
        }
        assert!(produce(&logs[0], Validation::Always, incomplete(zeros(100))).await.is_err());
        let plain = BatchBuilder::new().record(NOW_MS, None, Some(&[0; 300_000])).build();
        assert!(
            produce(&logs[0], Validation::Always, sealed(&good(), Codec::None, &plain[HEADER_BYTES..]))
                .await
                .is_err()
        );
        assert!(turns.get() < 20, "the small batches have waited until turn {}", turns.get());
        for task in running {
            assert!(task.await.unwrap_err().contains("declares 3 records but contains 1"));
        }
        assert!(turns.get() > 48, "96 MiB were decompressed in {} turns", turns.get());
    });
}

/// A batch of one record with this many empty headers.
fn with_headers(count: usize) -> Vec<u8> {
    let (mut fields, mut body) = (vec![0, 0, 0, 1, 1], Vec::new());
    varint::put_zigzag(&mut fields, count as i32);
    fields.resize(fields.len() + 2 * count, 0);
    varint::put_zigzag(&mut body, fields.len() as i32);
    sealed(&BatchBuilder::new().record(NOW_MS, None, None).build(), Codec::None, &[body, fields].concat())
}

/// An uncompressed batch was charged for a 64th of its size, so a turn could scan 16 million headers.
#[test]
fn millions_of_headers_are_scanned_in_several_turns() {
    for (batches, headers) in [(1, 4_000_000), (10, 400_000)] {
        with_logs(LogOptions { message_bytes_max: 10 << 20, ..LogOptions::default() }, async move |logs| {
            let (batch, turns) = (with_headers(headers), count_turns(&logs[0]));
            let mut options = AppendOptions::DEFAULT;
            options.validation = Validation::Always;
            for _ in 0..batches {
                let begun = logs[0].begin_append(Origin::Producer(None), batch.clone().into(), &options);
                drop(begun.await.unwrap());
            }
            assert!(turns.get() >= 10, "{batches} batches took {} turns", turns.get());
        });
    }
}
