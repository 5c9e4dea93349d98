//! Failing disks: which operations fail, which continue, and that no acknowledged record is lost.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use nix::errno::Errno;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::Appended;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};
use uuid::Uuid;

use crate::batch;
use crate::harness::{Server, engine_options, small_options};

/// Partition 0 of a topic. It is never the metadata log, whose topic id is 1.
pub fn partition(topic: u128) -> PartitionId {
    PartitionId { topic: Uuid::from_u128(1_000 + topic), index: 0 }
}

pub fn create(server: &Server, topic: u128) -> PartitionId {
    create_named(server, topic, format!("topic{topic}"))
}

pub fn create_named(server: &Server, topic: u128, name: impl Into<String>) -> PartitionId {
    let id = partition(topic);
    let name = TopicPartition { topic: name.into(), partition: 0 };
    let storage = server.storage_of(id).clone();
    server
        .run(id, async move { storage.create(&name, id, small_options().into()).await.map(drop) })
        .unwrap()
        .unwrap();
    id
}

pub fn append(server: &Server, id: PartitionId, batch: Bytes) -> Result<Appended, AppendError> {
    let log = server.log(id).unwrap();
    server.run(id, async move { log.append(batch).await }).unwrap()
}

/// Appends batches in the background until one is refused. Returns a live counter of the acknowledged ones.
pub fn keep_appending(server: &Server, id: PartitionId, bytes: usize) -> Rc<Cell<u64>> {
    let (log, acked) = (server.log(id).unwrap(), Rc::new(Cell::new(0)));
    let count = Rc::clone(&acked);
    let appends = async move {
        while log.append(numbered(count.get() + 1, bytes)).await.is_ok() {
            count.set(count.get() + 1);
        }
    };
    server.runner.io(0).spawn("append", appends).detach();
    acked
}

pub fn numbered(id: u64, bytes: usize) -> Bytes {
    batch::build(id, 1, bytes, 1_700_000_000_000, None)
}

pub fn ids(server: &Server, id: PartitionId) -> Vec<u64> {
    ids_of(&server.read_all(id).unwrap().unwrap())
}

pub fn ids_of(batches: &[Vec<u8>]) -> Vec<u64> {
    let id_of = |batch: &Vec<u8>| batch::id_of(&thalweg_protocol::batch::BatchView::parse(batch).unwrap());
    batches.iter().map(id_of).collect()
}

#[test]
fn a_failed_journal_write_fences_the_directory_and_reads_continue() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    for n in 1..=5 {
        append(&server, id, numbered(n, 3_000)).unwrap();
    }
    world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path("journal").nth(1));
    assert!(matches!(append(&server, id, numbered(6, 100)), Err(AppendError::Io(_))));
    assert!(matches!(append(&server, id, numbered(7, 100)), Err(AppendError::Fenced { .. })));
    assert_eq!(ids(&server, id), [1, 2, 3, 4, 5]);
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert_eq!(ids(&server, id)[..5], [1, 2, 3, 4, 5]);
    append(&server, id, numbered(8, 100)).unwrap();
}

#[test]
fn a_full_disk_refuses_appends_until_space_is_freed() {
    let world = SimWorld::new(SimOptions { disk_bytes: 12 << 20, ..SimOptions::new(2) });
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    let mut acked = Vec::new();
    for n in 1..400 {
        match append(&server, id, numbered(n, 100_000)) {
            Ok(_) => acked.push(n),
            Err(AppendError::NoSpace { .. }) => break,
            Err(error) => panic!("append {n}: {error}"),
        }
    }
    assert!((10..399).contains(&acked.len()), "{} appends", acked.len());
    assert_eq!(ids(&server, id), acked);
    world.set_disk_bytes(1 << 30);
    server.runner.run_for(std::time::Duration::from_secs(6)).unwrap();
    append(&server, id, numbered(1_000, 100)).unwrap();
    acked.push(1_000);
    drop(server);
    assert_eq!(ids(&Server::start(&world.power_loss(), &engine_options(1)), id), acked);
}

/// The failing log's commits stay in the journal. The other logs are flushed and checkpointed, and can delete
/// records, which requires a checkpoint.
#[test]
fn an_unwritable_log_does_not_block_other_logs() {
    let world = SimWorld::new(SimOptions::new(3));
    let server = Server::start(&world, &engine_options(1));
    let (failing, sound) = (create(&server, 1), create(&server, 2));
    let fault = world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path("topic1-0/"));
    for n in 1..=3 {
        append(&server, failing, numbered(n, 100_000)).unwrap();
    }
    for n in 1..=50 {
        append(&server, sound, numbered(n, 100_000)).unwrap();
    }
    let log = server.log(sound).unwrap();
    let directory = log.directory().to_path_buf();
    server
        .run(sound, async move { log.delete_records(Offset::new(40)).await.map(Offset::get) })
        .unwrap()
        .unwrap();
    server.runner.run_for(std::time::Duration::from_secs(20)).unwrap();
    let names = server.runner.io(0).driver().list_dir(&directory).unwrap();
    let segments = names.iter().filter(|entry| entry.name.ends_with(".log")).count();
    assert!((1..=11).contains(&segments), "{segments} segments are left of 50");
    assert_eq!(ids(&server, failing), [1, 2, 3]);
    world.remove_fault(fault);
    server.shutdown().unwrap();
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert_eq!(ids(&server, failing), [1, 2, 3]);
    assert_eq!(ids(&server, sound), (41..=50).collect::<Vec<u64>>());
}

/// The failing log's full chunks must stay in memory, but they must not pin the chunks that other logs sealed later.
#[test]
fn an_unwritable_log_does_not_pin_the_memory_of_other_logs() {
    let world = SimWorld::new(SimOptions::new(6));
    let server = Server::start(&world, &engine_options(1));
    let (failing, sound) = (create(&server, 1), create(&server, 2));
    world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path("topic1-0/"));
    (1..=3).for_each(|n| assert!(append(&server, failing, numbered(n, 100_000)).is_ok()));
    server.runner.run_for(std::time::Duration::from_secs(1)).unwrap();
    for n in 1..=60 {
        append(&server, sound, numbered(n, 100_000)).unwrap();
        server.runner.run_for(std::time::Duration::from_millis(20)).unwrap();
    }
    let held = server.log(sound).unwrap().memory_bytes();
    assert!((held as u64) < 2 * engine_options(1).cache_bytes, "{held} bytes of a log that is written");
}

/// One log can be written only to the journal, which fills up. A client then gets an error while its commit
/// stays queued, a shutdown still finishes, and no record is duplicated or lost.
#[test]
fn clients_get_an_error_when_the_journal_has_no_space_for_their_commit() {
    for ends in [false, true] {
        let world = SimWorld::new(SimOptions::new(4));
        let server = Server::start(&world, &engine_options(1));
        let (failing, id) = (create(&server, 1), create(&server, 2));
        for path in ["topic1-0/", "thalweg-rest"] {
            world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path(path));
        }
        append(&server, failing, numbered(1, 100)).unwrap();
        let mut placed = Vec::new();
        let waited_for_error = loop {
            let n = placed.len() as u64 + 1;
            assert!(n < 1_000, "the journal is never full");
            let begun = world.now();
            placed.push(n);
            if let Err(error) = append(&server, id, numbered(n, 100_000)) {
                assert!(matches!(&error, AppendError::Io(failure) if failure.is_no_space()), "{error:?}");
                break world.now().since(begun);
            }
        };
        assert!(waited_for_error < std::time::Duration::from_secs(25), "told after {waited_for_error:?}");
        let again = append(&server, id, numbered(2_000, 100)).unwrap_err();
        assert!(matches!(again, AppendError::Io(_)), "refused at once: {again:?}");
        if ends {
            let storage = server.storage_of(id).clone();
            assert!(server.run(id, async move { storage.shutdown().await }).unwrap().is_err());
            drop(server);
            let server = Server::start(&world.power_loss(), &engine_options(1));
            let acked = placed.len() - 1;
            assert_eq!(ids(&server, id)[..acked], placed[..acked]);
        } else {
            world.clear_faults();
            server.runner.run_for(std::time::Duration::from_secs(6)).unwrap();
            assert_eq!(ids(&server, id), placed);
            append(&server, id, numbered(2_000, 100)).unwrap();
        }
    }
}

/// Removing the topic that fills a disk frees space, which must be noticed even if no write is left to retry.
#[test]
fn a_full_disk_has_room_once_its_topic_is_removed() {
    let world = SimWorld::new(SimOptions { disk_bytes: 12 << 20, ..SimOptions::new(5) });
    let server = Server::start(&world, &engine_options(1));
    let (full, other) = (create(&server, 1), create(&server, 2));
    let refused = (1..400).find_map(|n| append(&server, full, numbered(n, 100_000)).err());
    assert!(matches!(refused, Some(AppendError::NoSpace { .. })), "{refused:?}");
    server.runner.run_for(std::time::Duration::from_secs(10)).unwrap();
    let storage = server.storage_of(full).clone();
    server.run(full, async move { storage.remove(full).await }).unwrap().unwrap();
    server.runner.run_for(std::time::Duration::from_secs(10)).unwrap();
    append(&server, other, numbered(1, 100)).unwrap();
}

/// If the `-delete` suffix would make a directory name too long, Kafka truncates the topic name and not the
/// partition number.
#[test]
fn partitions_of_a_topic_with_the_longest_name_are_removed_without_name_collisions() {
    let world = SimWorld::new(SimOptions::new(8));
    let server = Server::start(&world, &engine_options(1));
    let topic = partition(1).topic;
    let ids = [0, 1].map(|index| PartitionId { topic, index });
    for id in ids {
        let name = TopicPartition { topic: "t".repeat(249), partition: id.index };
        let storage = server.storage_of(id).clone();
        let created = async move { storage.create(&name, id, small_options().into()).await.map(drop) };
        server.run(id, created).unwrap().unwrap();
        append(&server, id, numbered(1, 100)).unwrap();
    }
    for id in ids {
        let storage = server.storage_of(id).clone();
        server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
    }
}

/// After the kill, the kernel shows a file whose directory entry is not durable yet.
#[test]
fn a_segment_that_a_killed_process_created_survives_a_later_power_loss() {
    let wait = |server: &Server| server.runner.run_for(std::time::Duration::from_secs(12)).unwrap();
    for seed in 0..8 {
        let world = SimWorld::new(SimOptions::new(seed));
        let server = Server::start(&world, &engine_options(1));
        let id = create(&server, 1);
        world.inject(Fault::error(Errno::EIO).on(OpKind::Write).on(OpKind::Allocate).path(".log"));
        append(&server, id, numbered(1, 100)).unwrap();
        wait(&server);
        let world = world.process_kill();
        drop(server);
        let server = Server::start(&world, &engine_options(1));
        wait(&server);
        let world = world.power_loss();
        drop(server);
        assert_eq!(ids(&Server::start(&world, &engine_options(1)), id), [1], "seed {seed}");
    }
}
