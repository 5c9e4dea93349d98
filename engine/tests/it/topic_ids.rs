//! Directories from a Kafka without topic ids: Thalweg gives each topic an id, but writes no file that Kafka
//! would reject.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::{partition_metadata, topic_id};
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::io::Driver;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::batch::stamp;
use uuid::Uuid;

use crate::faults::{append, ids, numbered};
use crate::harness::{Server, engine_options, small_options};

const DRAWN: Uuid = Uuid::from_u128(0x9029_7e6a_a3ab_4131_bf2d_8a54_8ed1_9d11);

/// Topic `t` with one partition in each of two log directories, both with one record.
fn world() -> SimWorld {
    let world = SimWorld::new(SimOptions::new(51));
    for (place, directory) in ["/data/t-0", "/other/t-1"].into_iter().enumerate() {
        world.make_dirs(directory).unwrap();
        let mut batch = numbered(1 + place as u64, 500).to_vec();
        stamp(&mut batch, 0, 0);
        world.put_file(format!("{directory}/{:020}.log", 0), &batch).unwrap();
    }
    world
}

fn options() -> EngineOptions {
    EngineOptions { dirs: ["/data", "/other"].map(PathBuf::from).into(), ..engine_options(2) }
}

fn partition(topic: Uuid, index: i32) -> PartitionId {
    PartitionId { topic, index }
}

/// The files in these partition directories that contain a topic id.
fn marks(world: &SimWorld, directories: &[&str]) -> Vec<String> {
    let is_marked = |directory: &&&str| {
        let entries = world.driver().list_dir(Path::new(directory)).unwrap();
        entries.iter().any(|entry| entry.name.starts_with(partition_metadata::FILE_NAME))
    };
    directories.iter().filter(is_marked).map(|directory| (*directory).to_owned()).collect()
}

/// If each partition got its own id and a file for it, the server would not start, and Kafka would refuse the topic.
#[test]
fn a_topic_without_an_id_gets_the_same_id_in_all_directories_and_stays_usable_by_kafka() {
    let world = world();
    let topic = topic_id::from_name("t");
    let server = Server::start(&world, &options());
    assert_eq!((ids(&server, partition(topic, 0)), ids(&server, partition(topic, 1))), (vec![1], vec![2]));
    let added = partition(topic, 2);
    let name = TopicPartition { topic: "t".into(), partition: 2 };
    let storage = server.storage_of(added).clone();
    let created = async move { storage.create(&name, added, small_options().into()).await.map(drop) };
    server.run(added, created).unwrap().unwrap();
    for index in 0..3 {
        append(&server, partition(topic, index), numbered(10, 100)).unwrap();
    }
    drop(server);
    let world = world.power_loss();
    let server = Server::start(&world, &options());
    let all: Vec<_> = (0..3).map(|index| ids(&server, partition(topic, index))).collect();
    assert_eq!(all, [vec![1, 10], vec![2, 10], vec![10]]);
    server.shutdown().unwrap();
    drop(server);
    let added =
        ["/data/t-2", "/other/t-2"].into_iter().find(|path| world.driver().list_dir(Path::new(path)).is_ok());
    assert_eq!(marks(&world, &["/data/t-0", "/other/t-1", added.unwrap()]), [""; 0]);
}

/// A new replica is marked with an empty segment 0, and restarts at its leader's log start offset, which is inside a batch.
/// The next start took the mark for a restored segment, and served the batch's deleted records.
#[test]
fn deleted_records_stay_deleted_on_a_new_replica_of_a_topic_without_an_id() {
    let (world, options) = (world(), engine_options(1));
    let id = partition(topic_id::from_name("old"), 0);
    let mark = format!("/data/old-0/{:020}.log", 0);
    let server = Server::start(&world, &options);
    let storage = server.storage_of(id).clone();
    let follow = async move {
        let name = TopicPartition { topic: "old".into(), partition: 0 };
        let log = storage.create(&name, id, small_options().into()).await.unwrap();
        log.truncate_fully_and_start_at(Offset::new(100)).await.unwrap();
        for offset in 100..103 {
            let mut batch = numbered(offset as u64, 100).to_vec();
            stamp(&mut batch, offset, 0);
            log.append_as_follower(batch.into()).await.unwrap();
        }
        log.advance_high_watermark(Offset::new(103));
        log.delete_records(Offset::new(102)).await.unwrap();
    };
    server.run(id, follow).unwrap();
    server.shutdown().unwrap();
    drop(server);
    let files = world.driver().list_dir(Path::new("/data/old-0")).unwrap();
    assert!(!files.iter().any(|file| mark.ends_with(&file.name)), "the mark remains");
    // Version 0.3.0 has left it there.
    world.put_file(&mark, b"").unwrap();
    let server = Server::start(&world, &options);
    let log = server.log(id).unwrap();
    assert_eq!((log.log_start().get(), log.end().get()), (102, 103));
}

/// Kafka writes a topic's new id to its partitions one at a time, and may stop in between.
#[test]
fn partitions_without_a_topic_id_get_that_of_the_topics_other_partitions() {
    let world = world();
    world.put_file("/other/t-1/partition.metadata", &partition_metadata::encode(DRAWN)).unwrap();
    let server = Server::start(&world, &options());
    assert_eq!((ids(&server, partition(DRAWN, 0)), ids(&server, partition(DRAWN, 1))), (vec![1], vec![2]));
    assert_eq!(marks(&world, &["/data/t-0"]).len(), 1);
}

/// Thalweg's first version generated a different id for each partition of such a topic.
#[test]
fn topic_ids_that_were_generated_per_partition_are_removed() {
    let world = world();
    for (directory, id) in [("/data/t-0", 0x77), ("/other/t-1", 0x78)] {
        let id = Uuid::from_u128(id << 100 | 0xff);
        world.put_file(format!("{directory}/partition.metadata"), &partition_metadata::encode(id)).unwrap();
    }
    let server = Server::start(&world, &options());
    let topic = topic_id::from_name("t");
    assert_eq!((ids(&server, partition(topic, 0)), ids(&server, partition(topic, 1))), (vec![1], vec![2]));
    assert_eq!(marks(&world, &["/data/t-0", "/other/t-1"]), [""; 0]);
}

/// A foreign directory whose name looks like a partition's must not be emptied and removed.
#[test]
fn directories_without_segments_are_left_alone_unless_they_are_empty() {
    let world = world();
    world.make_dirs("/data/photos-2024").unwrap();
    world.put_file("/data/photos-2024/one.jpg", b"?").unwrap();
    world.make_dirs("/data/t-7").unwrap();
    drop(Server::start(&world, &options()));
    let names: BTreeSet<_> =
        world.driver().list_dir(Path::new("/data")).unwrap().into_iter().map(|e| e.name).collect();
    assert!(names.contains("photos-2024") && !names.contains("t-7"), "{names:?}");
    assert_eq!(world.driver().list_dir(Path::new("/data/photos-2024")).unwrap().len(), 1);
}

/// Otherwise the directory would get the new topic's id, and the new topic its records.
#[test]
fn a_directory_of_another_topic_is_not_reused_for_a_new_partition() {
    let world = world();
    let server = Server::start(&world, &engine_options(1));
    let id = partition(DRAWN, 0);
    let name = TopicPartition { topic: "t".into(), partition: 0 };
    let storage = server.storage_of(id).clone();
    let created = async move { storage.create(&name, id, small_options().into()).await.map(drop) };
    let refused = server.run(id, created).unwrap().unwrap_err().to_string();
    assert!(refused.contains("/data/t-0 belongs to another topic"), "{refused}");
    assert_eq!(ids(&server, partition(topic_id::from_name("t"), 0)), [1]);
}
