//! A cluster member between its start and the controller's first request, and the high watermark across a clean shutdown.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::format::offset_checkpoint::{
    HIGH_WATERMARK_FILE_NAME, PartitionOffset, RECOVERY_POINT_FILE_NAME, decode, encode,
};
use thalweg_engine_core::format::partition_metadata;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::{EngineOptions, write_clean_stop};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::batch::BatchBuilder;

use crate::faults::{append, create, partition};
use crate::harness::{Server, engine_options, small_options};
use crate::kafka_in_between::segment;

const BATCHES: i64 = 12;

fn member(defaults: LogOptions) -> EngineOptions {
    EngineOptions { in_cluster: true, default_log_options: defaults, ..engine_options(1) }
}

fn keeping() -> LogOptions {
    LogOptions { retention_ms: None, ..small_options() }
}

/// A batch of one record. All batches have the same key, and three fill a segment.
fn batch(offset: i64) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(0);
    batch.push(1_700_000_000_000, Some(b"key"), Some(&[7; 20_000]), &[]);
    batch.build()
}

/// A member with one partition, after a clean shutdown.
fn stopped(high_watermark: i64) -> (SimWorld, PartitionId) {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &member(keeping()));
    let id = create(&server, 1);
    server.set_options(id, keeping());
    let log = server.log(id).unwrap();
    log.begin_epoch(0, true);
    for _ in 0..BATCHES {
        append(&server, id, batch(0).into()).unwrap();
    }
    log.advance_high_watermark(Offset::new(high_watermark));
    server.shutdown().unwrap();
    let (io, shards) = (server.runner.io(0).clone(), [server.storages[0].clean_shutdown_state().unwrap()]);
    server.run(id, async move { write_clean_stop(&io, &shards).await }).unwrap().unwrap();
    drop(server);
    (world.process_kill(), id)
}

fn batches_after_a_while(server: &Server, id: PartitionId) -> i64 {
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    server.read_all(id).unwrap().unwrap().len() as i64
}

/// Options under which a log deletes records: retention by size, and compaction.
fn losing() -> [LogOptions; 2] {
    [LogOptions { retention_bytes: Some(1), ..keeping() }, LogOptions { compact: true, ..keeping() }]
}

#[test]
fn nothing_is_deleted_or_compacted_by_the_brokers_defaults() {
    for defaults in losing() {
        let (world, id) = stopped(BATCHES);
        let server = Server::start(&world, &member(defaults.clone()));
        assert_eq!(batches_after_a_while(&server, id), BATCHES);
        server.set_options(id, defaults);
        assert!(
            batches_after_a_while(&server, id) < BATCHES,
            "the same options apply once they are the topic's"
        );
    }
}

#[test]
fn creating_an_existing_log_applies_the_topics_options() {
    for options in losing() {
        let (world, id) = stopped(BATCHES);
        let server = Server::start(&world, &member(keeping()));
        let (storage, name) = (Rc::clone(server.storage_of(id)), server.log(id).unwrap().name().clone());
        let created = async move { storage.create(&name, id, options.into()).await.map(drop) };
        server.run(id, created).unwrap().unwrap();
        assert!(batches_after_a_while(&server, id) < BATCHES);
    }
}

fn stored(world: &SimWorld, file_name: &str) -> i64 {
    decode(&world.read_file(format!("/data/{file_name}")).unwrap()).unwrap()[0].offset
}

#[test]
fn a_clean_shutdown_stores_the_high_watermark_for_kafka() {
    let (world, id) = stopped(5);
    assert_eq!(stored(&world, HIGH_WATERMARK_FILE_NAME), 5);
    assert_eq!(stored(&world, RECOVERY_POINT_FILE_NAME), BATCHES);
    let server = Server::start(&world, &member(keeping()));
    assert_eq!(server.log(id).unwrap().high_watermark().get(), 5);
}

fn put_offset(world: &SimWorld, file_name: &str, offset: i64) {
    let all = [PartitionOffset { topic: "topic1".into(), partition: 0, offset }];
    world.put_file(format!("/data/{file_name}"), &encode(&all)).unwrap();
}

#[test]
fn a_directory_written_by_kafka_starts_with_its_checkpointed_high_watermark() {
    for (in_cluster, stored, expected) in [(true, 2, 2), (true, 99, 3), (false, 2, 3)] {
        let (world, id) = (SimWorld::new(SimOptions::new(2)), partition(1));
        world.make_dirs("/data/topic1-0").unwrap();
        world.put_file("/data/topic1-0/partition.metadata", &partition_metadata::encode(id.topic)).unwrap();
        world.put_file(segment(0), &[0, 1, 2].map(batch).concat()).unwrap();
        put_offset(&world, HIGH_WATERMARK_FILE_NAME, stored);
        let server = Server::start(&world, &EngineOptions { in_cluster, ..member(keeping()) });
        assert_eq!(server.log(id).unwrap().high_watermark().get(), expected);
    }
}

#[test]
fn the_high_watermark_that_kafka_stored_between_two_starts_is_used() {
    let (world, id) = stopped(5);
    world.put_file(segment(BATCHES), &[BATCHES, BATCHES + 1].map(batch).concat()).unwrap();
    put_offset(&world, RECOVERY_POINT_FILE_NAME, BATCHES + 2);
    put_offset(&world, HIGH_WATERMARK_FILE_NAME, BATCHES + 1);
    let server = Server::start(&world, &member(keeping()));
    assert_eq!(server.log(id).unwrap().high_watermark().get(), BATCHES + 1);
}
