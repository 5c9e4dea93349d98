//! Batches that are larger than everything else: what Kafka stored, and the largest that is appended.

use bytes::Bytes;
use thalweg_engine::bounds::{BATCH_BYTES_MAX, LARGE_BATCH_BYTES};
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::sim::SimWorld;
use thalweg_engine::log::LogOptions;
use thalweg_protocol::batch::{BatchBuilder, stamp};

use crate::faults::{append, ids, numbered};
use crate::harness::{Server, engine_options, small_options};
use crate::kafka_in_between::{put_recovery_point, segment, stopped};

/// A batch of `bytes` bytes with a number of its own.
pub fn sized(number: u64, bytes: usize) -> Vec<u8> {
    let batch_of = |filling: usize| {
        let value = [&number.to_le_bytes()[..], &vec![7; filling]].concat();
        BatchBuilder::new().record(1_700_000_000_000, None, Some(&value)).build()
    };
    let more_than_value = batch_of(bytes - 100).len() - (bytes - 100);
    batch_of(bytes - more_than_value)
}

/// Kafka appended these batches to the eight that there were, in a segment of their own.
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

/// A start took a batch of more than 60 MiB for the torn end of its log: it was cut, and all behind it was in no file
/// any more. And `message.max.bytes=104857600`, which many have, was refused.
#[test]
fn what_kafka_stored_is_served_whatever_its_size_and_the_largest_append_survives_a_kill() {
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

/// It leaves as one, so all of it is in memory: a consumer that came back for it again and again would have
/// ended the server as often.
#[test]
fn a_batch_without_the_memory_for_it_is_refused_and_stays() {
    let (world, id) = with_kafkas(vec![sized(9, LARGE_BATCH_BYTES + 1), numbered(10, 100).to_vec()]);
    world.set_memory_bytes(LARGE_BATCH_BYTES as u64);
    let server = Server::start(&world, &engine_options(1));
    let refused = server.read_all(id).unwrap().unwrap_err();
    assert!(refused.contains("Give the broker more memory"), "{refused}");
    world.set_memory_bytes(u64::MAX);
    assert_eq!(ids(&server, id), (1..=10).collect::<Vec<_>>());
}
