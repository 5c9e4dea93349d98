//! How much disk space each of many shards uses if each has its own journal, and what they share nevertheless.

use std::path::Path;
use std::sync::Arc;

use nix::errno::Errno;
use thalweg_engine_core::bounds::{
    JOURNAL_FIRST_FILE_BYTES, JOURNAL_SMALL_FILE_BYTES, RESERVE_FILE_BYTES, RESERVE_FILE_UNUSED_BYTES,
};
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::io::Driver;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered, partition};
use crate::harness::{Server, engine_options, small_options};

const SHARDS: u16 = 8;

fn start(world: &SimWorld) -> Server {
    let server = Server::start(
        world,
        &EngineOptions { cache_bytes: 16 << 20, journals: SHARDS, ..engine_options(SHARDS) },
    );
    pass_a_second(&server);
    server
}

fn pass_a_second(server: &Server) {
    server.runner.run_for(std::time::Duration::from_secs(1)).unwrap();
}

/// The number of a topic whose partition 0 is on this shard.
fn topic_on(shard: u16) -> u128 {
    (1..1_000).find(|topic| partition(*topic).owning_shard(SHARDS).0 == shard).unwrap()
}

/// Bytes of a shard's journal files and of its reserve file.
fn taken(server: &Server, shard: u16) -> (u64, u64) {
    let entries = server.runner.io(0).driver().list_dir(Path::new("/data")).unwrap();
    let bytes = |prefix: String| {
        entries.iter().filter(|entry| entry.name.starts_with(&prefix)).map(|entry| entry.len).sum()
    };
    (bytes(format!("thalweg-journal.{shard}.")), bytes(format!("thalweg-ballast.{shard}")))
}

/// If space were taken at startup, an empty broker with 64 shards would use 641 MB of disk.
#[test]
fn a_shard_uses_disk_space_only_once_it_has_a_partition() {
    let (used, unused) = ((JOURNAL_FIRST_FILE_BYTES, RESERVE_FILE_BYTES), (0, RESERVE_FILE_UNUSED_BYTES));
    let server = start(&SimWorld::new(SimOptions::new(1)));
    assert_eq!([0, 3, 4].map(|shard| taken(&server, shard)), [used, unused, unused]);
    create(&server, topic_on(3));
    assert_eq!(taken(&server, 3).0, JOURNAL_FIRST_FILE_BYTES, "before the first append");
    pass_a_second(&server);
    assert_eq!([0, 3, 4].map(|shard| taken(&server, shard)), [used, used, unused]);
}

#[test]
fn partitions_that_are_created_together_make_one_journal_file() {
    let server = start(&SimWorld::new(SimOptions::new(2)));
    for index in (0..4).map(|n| n * i32::from(SHARDS)) {
        let id = PartitionId { index, ..partition(topic_on(3)) };
        let (storage, name) =
            (server.storage_of(id).clone(), TopicPartition { topic: "t".into(), partition: index });
        let create = async move { drop(storage.create(&name, id, small_options().into()).await.unwrap()) };
        server.runner.io(3).spawn("create", create).detach();
    }
    pass_a_second(&server);
    assert_eq!((server.storages[3].logs().len(), taken(&server, 3).0), (4, JOURNAL_FIRST_FILE_BYTES));
}

#[test]
fn a_first_partition_is_refused_until_its_journal_can_be_made_and_then_survives_a_power_loss() {
    let world = SimWorld::new(SimOptions::new(3));
    let (server, topic) = (start(&world), topic_on(3));
    let fault = world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path("/data/thalweg-journal.3"));
    let (id, name) = (partition(topic), TopicPartition { topic: format!("topic{topic}"), partition: 0 });
    let storage = server.storage_of(id).clone();
    let refused = async move { storage.create(&name, id, small_options().into()).await.is_err() };
    assert!(server.run(id, refused).unwrap() && server.log(id).is_none());
    world.remove_fault(fault);
    create(&server, topic);
    append(&server, id, numbered(1, 3_000)).unwrap();
    assert_eq!(ids(&start(&world.power_loss()), id), [1]);
}

#[test]
fn a_first_partition_on_a_nearly_full_disk_gets_a_small_journal_that_wraps_around() {
    let world = SimWorld::new(SimOptions { disk_bytes: 18 << 20, ..SimOptions::new(4) });
    let server = start(&world);
    let id = create(&server, topic_on(3));
    for number in 1..=40 {
        append(&server, id, numbered(number, 20_000)).unwrap();
    }
    assert_eq!(taken(&server, 3).0, JOURNAL_SMALL_FILE_BYTES);
    assert_eq!(ids(&start(&world.power_loss()), id), (1..=40).collect::<Vec<_>>());
}

#[test]
fn shards_without_partitions_stop_cleanly_on_a_full_disk() {
    let world = SimWorld::new(SimOptions::new(5));
    let server = start(&world);
    let (free, total) = world.driver().disk_space(Path::new("/data")).unwrap();
    world.set_disk_bytes(total - free);
    // Shut this shard down before shard 0 releases its reserve file.
    let storage = server.storages[5].clone();
    server.runner.run(5, crate::harness::LIMIT, async move { storage.shutdown().await }).unwrap().unwrap();
}

/// With shared options, every append on every shard would contend for their reference count.
#[test]
fn shards_keep_their_own_copy_of_a_topics_options() {
    let server = start(&SimWorld::new(SimOptions::new(6)));
    let shared = Arc::new(LogOptions { message_bytes_max: 12_345, ..small_options() });
    let logs = [1, 2].map(|shard| server.log(create(&server, topic_on(shard))).unwrap());
    logs.iter().for_each(|log| log.set_options(Arc::clone(&shared)));
    assert_eq!(Arc::strong_count(&shared), 1);
    assert!(logs.iter().all(|log| log.options() == shared));
    assert!(!Arc::ptr_eq(&logs[0].options(), &logs[1].options()));
}

/// If the start required a journal file of 8 MiB, nobody could delete a topic to free space.
#[test]
fn a_shard_with_a_partition_and_no_journal_starts_on_a_nearly_full_disk() {
    let world = SimWorld::new(SimOptions::new(6));
    let (server, topic) = (start(&world), topic_on(3));
    world.inject(Fault::error(Errno::ENOSPC).on(OpKind::Allocate).path("/data/thalweg-journal.3"));
    let (id, name) = (partition(topic), TopicPartition { topic: format!("topic{topic}"), partition: 0 });
    let storage = server.storage_of(id).clone();
    let refused = async move { storage.create(&name, id, small_options().into()).await.is_err() };
    assert!(server.run(id, refused).unwrap());
    drop(server);
    world.clear_faults();
    let world = world.process_kill();
    let (free, total) = world.driver().disk_space(Path::new("/data")).unwrap();
    world.set_disk_bytes(total - free + (4 << 20));
    let server = start(&world);
    assert!(server.log(id).is_some());
    assert_eq!(taken(&server, 3).0, JOURNAL_SMALL_FILE_BYTES);
}
