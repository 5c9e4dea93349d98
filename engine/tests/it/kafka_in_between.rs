//! Kafka runs on a directory between two Thalweg starts. Thalweg must accept whatever it rolled, compacted or deleted.

use thalweg_engine_core::format::offset_checkpoint::{PartitionOffset, RECOVERY_POINT_FILE_NAME, encode};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_protocol::batch::{BatchView, stamp};

use crate::faults::{append, create, ids, numbered};
use crate::harness::{LIMIT, Server, engine_options, small_options};
use crate::operator::files::entries;

/// Batches 1 to 8 with offsets 0 to 7, three in a segment, after a clean stop.
pub fn stopped() -> (SimWorld, PartitionId) {
    let world = SimWorld::new(SimOptions::new(21));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    for n in 1..=8 {
        append(&server, id, numbered(n, 20_000)).unwrap();
    }
    server.shutdown().unwrap();
    drop(server);
    (world.process_kill(), id)
}

pub fn segment(base_offset: i64) -> String {
    format!("/data/topic1-0/{base_offset:020}.log")
}

/// A segment with these batches, numbered from `offset` on.
fn put_segment(world: &SimWorld, numbers: &[u64], offset: i64) {
    let mut contents = Vec::new();
    for (offset, number) in (offset..).zip(numbers) {
        let mut batch = numbered(*number, 20_000).to_vec();
        // Kafka bumps the leader epoch for new batches, but compaction keeps the epoch of old ones.
        stamp(&mut batch, offset, i32::from(offset >= 8));
        contents.extend(batch);
    }
    world.put_file(segment(offset), &contents).unwrap();
}

fn remove_segment(world: &SimWorld, base_offset: i64) {
    let runner = SimRunner::new(world, 1);
    let io = runner.io(0).clone();
    let path = segment(base_offset);
    runner.run(0, LIMIT, async move { io.unlink(path).await }).unwrap().unwrap();
    runner.io(0).shutdown();
}

/// Writes the recovery point checkpoint that Kafka leaves at shutdown.
pub fn put_recovery_point(world: &SimWorld, offset: i64) {
    let all = [PartitionOffset { topic: "topic1".into(), partition: 0, offset }];
    world.put_file(format!("/data/{RECOVERY_POINT_FILE_NAME}"), &encode(&all)).unwrap();
}

fn check(world: &SimWorld, id: PartitionId, mut expected: Vec<u64>) {
    let server = Server::start(world, &engine_options(1));
    assert!(server.report.offline_partitions.is_empty(), "{:?}", server.report.offline_partitions);
    assert_eq!(ids(&server, id), expected);
    assert_eq!(append(&server, id, numbered(11, 100)).unwrap().base_offset, 10);
    expected.push(11);
    drop(server);
    // This start uses Thalweg's own checkpoints again.
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert_eq!(ids(&server, id), expected);
    let batches = server.read_all(id).unwrap().unwrap();
    assert_eq!(BatchView::parse(batches.last().unwrap()).unwrap().base_offset(), 10);
}

#[test]
fn records_that_kafka_appended_are_served() {
    let (world, id) = stopped();
    put_segment(&world, &[9, 10], 8);
    put_recovery_point(&world, 10);
    check(&world, id, (1..=10).collect());
}

#[test]
fn kafka_may_shorten_or_delete_the_last_segment() {
    let (world, id) = stopped();
    // Offset 7 was compacted away.
    put_segment(&world, &[7], 6);
    put_segment(&world, &[9, 10], 8);
    put_recovery_point(&world, 10);
    check(&world, id, vec![1, 2, 3, 4, 5, 6, 7, 9, 10]);

    let (world, id) = stopped();
    (0..=6).step_by(3).for_each(|base| remove_segment(&world, base));
    put_segment(&world, &[9, 10], 8);
    put_recovery_point(&world, 10);
    check(&world, id, vec![9, 10]);
}

/// The last base checkpoint still lists the removed partition. Kafka's new log must not be checked against it
/// and refused.
#[test]
fn a_partition_removed_by_thalweg_and_recreated_by_kafka_is_served() {
    let (world, id) = stopped();
    let server = Server::start(&world, &engine_options(1));
    let storage = server.storage_of(id).clone();
    server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
    server.shutdown().unwrap();
    drop(server);
    let world = world.process_kill();
    world.make_dirs("/data/topic1-0").unwrap();
    let metadata = thalweg_engine_core::format::partition_metadata::encode(id.topic);
    world.put_file("/data/topic1-0/partition.metadata", &metadata).unwrap();
    put_segment(&world, &[1, 2, 3, 4, 5, 6, 7, 8, 9, 10], 0);
    check(&world, id, (1..=10).collect());
}

/// As [`stopped`], and batch 9 is in a held file. The partition's directory was missing in the last run, and is back.
fn held(durability: Durability) -> (SimWorld, PartitionId) {
    let (world, id) = stopped();
    let server = Server::start(&world, &engine_options(1));
    let (storage, options) = (server.storage_of(id).clone(), LogOptions { durability, ..small_options() });
    server.run(id, async move { storage.set_options(id, options.into()).await }).unwrap().unwrap();
    append(&server, id, numbered(9, 20_000)).unwrap();
    drop(server);
    let world = world.process_kill();
    world.rename("/data/topic1-0", "/data/away").unwrap();
    Server::start(&world, &engine_options(1)).shutdown().unwrap();
    let world = world.process_kill();
    world.rename("/data/away", "/data/topic1-0").unwrap();
    (world, id)
}

fn held_files(world: &SimWorld) -> Vec<String> {
    let paths = entries(world, "/data".as_ref()).into_iter().map(|(path, _)| path.display().to_string());
    paths.filter(|path| path.contains("thalweg-held.")).collect()
}

/// The held file's checkpoint is from a crash, after which a gap would end the log. This gap is from compaction.
#[test]
fn a_held_file_does_not_hide_what_kafka_has_appended_since() {
    let (world, id) = held(Durability::Disk);
    put_segment(&world, &[7, 8, 9], 6);
    put_segment(&world, &[10], 9);
    put_segment(&world, &[13], 12);
    put_recovery_point(&world, 13);
    let server = Server::start(&world, &engine_options(1));
    assert_eq!(ids(&server, id), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 13]);
    assert!(held_files(&world).is_empty());
}

#[test]
fn a_held_file_is_kept_if_its_batches_fall_into_a_gap() {
    let (world, id) = held(Durability::Os);
    put_segment(&world, &[7, 8], 6);
    put_segment(&world, &[10], 9);
    put_recovery_point(&world, 10);
    world.put_file("/data/.kafka_cleanshutdown", &[]).unwrap();
    let server = Server::start(&world, &engine_options(1));
    assert_eq!(ids(&server, id), [1, 2, 3, 4, 5, 6, 7, 8, 10]);
    assert!(matches!(&held_files(&world)[..], [file] if file.ends_with("aside")));
}
