//! Very large batches: those that Kafka has stored, and the largest that can be appended.

use bytes::Bytes;
use thalweg_engine_core::bounds::{BATCH_BYTES_MAX, LARGE_BATCH_BYTES};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_sim::SimWorld;
use thalweg_protocol::batch::{BatchBuilder, stamp};

use crate::faults::{append, ids, numbered};
use crate::harness::{Server, engine_options, small_options};
use crate::kafka_in_between::{put_recovery_point, segment, stopped};

/// A batch of `bytes` bytes that is identified by `number`.
pub fn sized(number: u64, bytes: usize) -> Vec<u8> {
    let batch_of = |filling: usize| {
        let value = [&number.to_le_bytes()[..], &vec![7; filling]].concat();
        BatchBuilder::new().record(1_700_000_000_000, None, Some(&value)).build()
    };
    let more_than_value = batch_of(bytes - 100).len() - (bytes - 100);
    batch_of(bytes - more_than_value)
}

/// A log of eight batches, to which Kafka has appended `batches` in a new segment.
fn with_kafkas(batches: Vec<Vec<u8>>) -> (SimWorld, PartitionId) {
    let (world, id) = stopped();
    let mut contents = Vec::new();
    let mut end = 8;
    for mut batch in batches {
        stamp(&mut batch, end, 1);
        contents.extend(batch);
        end += 1;
    }
    world.put_file(segment(8), &contents).unwrap();
    put_recovery_point(&world, end);
    (world, id)
}

/// Recovery must not mistake a batch above 60 MiB for a torn tail and truncate the log there. The common
/// setting `message.max.bytes=104857600` must work too.
#[test]
fn kafkas_batches_of_any_size_are_served_and_the_largest_append_survives_a_kill() {
    let (world, id) = with_kafkas(vec![sized(9, BATCH_BYTES_MAX + 1), numbered(10, 100).to_vec()]);
    let server = Server::start(&world, &engine_options(1));
    let message_bytes_max = u32::try_from(BATCH_BYTES_MAX).unwrap();
    server.log(id).unwrap().set_options(LogOptions { message_bytes_max, ..small_options() }.into());
    append(&server, id, Bytes::from(sized(11, BATCH_BYTES_MAX))).unwrap();
    append(&server, id, numbered(12, 100)).unwrap();
    drop(server);
    let server = Server::start(&world.process_kill(), &engine_options(1));
    assert_eq!(server.report.replayed_batches, 2);
    assert_eq!(ids(&server, id), (1..=12).collect::<Vec<_>>());
}

/// A batch is served whole, so it must fit in memory. Otherwise each retry of the consumer would crash the
/// server again.
#[test]
fn reading_a_batch_that_does_not_fit_in_memory_fails_and_keeps_the_batch() {
    let (world, id) = with_kafkas(vec![sized(9, LARGE_BATCH_BYTES + 1), numbered(10, 100).to_vec()]);
    world.set_memory_bytes(LARGE_BATCH_BYTES as u64);
    let server = Server::start(&world, &engine_options(1));
    let refused = server.read_all(id).unwrap().unwrap_err();
    assert!(refused.contains("Give the broker more memory"), "{refused}");
    world.set_memory_bytes(u64::MAX);
    assert_eq!(ids(&server, id), (1..=10).collect::<Vec<_>>());
}
