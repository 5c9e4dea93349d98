//! What is removed stays out of sight: a partition that is created again with its id, and records that are being read or synced.

use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine::error::{ReadError, StorageError};
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::sim::{Fault, OpKind, SimOptions, SimWorld};
use thalweg_engine::log::{Durability, Isolation, LogOptions, ReadRequest};

use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, engine_options, small_options};

fn remove(server: &Server, id: PartitionId) -> Result<(), StorageError> {
    let storage = Rc::clone(server.storage_of(id));
    server.run(id, async move { storage.remove(id).await }).unwrap()
}

#[test]
fn a_start_finds_nothing_of_the_removed_log_in_the_new_one() {
    for (durability, restarts) in
        [(Durability::Disk, false), (Durability::Disk, true), (Durability::Os, false)]
    {
        let mut world = SimWorld::new(SimOptions::new(1));
        let mut server = Server::start(&world, &engine_options(1));
        let (id, other) = (create(&server, 1), create(&server, 2));
        for log in [id, other] {
            server.set_options(log, LogOptions { durability, ..small_options() });
        }
        append(&server, id, numbered(1, 100)).unwrap();
        server.runner.run_for(Duration::from_secs(20)).unwrap();
        if restarts {
            // The base checkpoint has the log from now on.
            drop(server);
            world = world.process_kill();
            server = Server::start(&world, &engine_options(1));
        }
        // It keeps the journal from moving past the removed log's commits.
        append(&server, other, numbered(2, 100)).unwrap();
        append(&server, id, numbered(3, 100)).unwrap();
        world.inject(Fault::stall(Duration::from_secs(1)).on(OpKind::Rename).path("checkpoint"));
        remove(&server, id).unwrap();
        create(&server, 1);
        append(&server, id, numbered(4, 100)).unwrap();
        drop(server);
        let server = Server::start(&world.process_kill(), &engine_options(1));
        assert_eq!((ids(&server, id), ids(&server, other)), (vec![4], vec![2]), "{durability:?} {restarts}");
    }
}

#[test]
fn a_removal_fails_until_the_directory_is_gone() {
    let world = SimWorld::new(SimOptions::new(2));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    append(&server, id, numbered(1, 100)).unwrap();
    let fault = world.inject(Fault::error(Errno::ENOSPC).on(OpKind::Rename).path("topic1-0"));
    assert!(remove(&server, id).is_err() && remove(&server, id).is_err());
    assert_eq!(server.storage_of(id).unremoved().len(), 1);
    world.lift(fault);
    let fault = world.inject(Fault::error(Errno::EIO).on(OpKind::SyncDir).nth(1));
    assert!(remove(&server, id).is_err(), "its new name is not durable");
    world.lift(fault);
    remove(&server, id).unwrap();
    drop(server);
    assert!(Server::start(&world.process_kill(), &engine_options(1)).log(id).is_none());
}

/// The log forgets their aborted transactions at once, so the reader would take them for committed.
#[test]
fn records_that_are_deleted_during_a_read_of_committed_ones_are_not_returned() {
    let world = SimWorld::new(SimOptions::new(3));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    for number in 1..=3 {
        append(&server, id, numbered(number, 100)).unwrap();
    }
    drop(server);
    let world = world.process_kill();
    let server = Server::start(&world, &engine_options(1));
    world.inject(Fault::stall(Duration::from_secs(1)).on(OpKind::Read));
    let (log, io) = (server.log(id).unwrap(), server.runner.io(0).clone());
    let read = async move {
        let (reader, request) =
            (Rc::clone(&log), ReadRequest { offset: 0, max_bytes: 1, at_least_one: true, once: true });
        let reading =
            io.spawn("read", async move { reader.read_isolated(request, Isolation::Committed).await });
        io.sleep(Duration::from_millis(100)).await;
        log.delete_records(2).await.unwrap();
        reading.await
    };
    assert!(matches!(server.run(id, read).unwrap(), Err(ReadError::OutOfRange { log_start: 2, .. })));
}

/// The periodic sync of `durability=os` runs beside everything else.
#[test]
fn a_sync_that_a_truncation_overtakes_does_not_count_the_truncated_records() {
    let world = SimWorld::new(SimOptions::new(4));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    server.set_options(id, LogOptions { durability: Durability::Os, ..small_options() });
    for number in 1..=3 {
        append(&server, id, numbered(number, 100)).unwrap();
    }
    world.inject(Fault::stall(Duration::from_secs(10)).on(OpKind::Sync).path(".log").nth(1));
    server.runner.run_for(Duration::from_secs(7)).unwrap();
    let log = server.log(id).unwrap();
    assert_eq!(server.run(id, async move { log.cut(1).await }).unwrap().unwrap(), 1);
    server.runner.run_for(Duration::from_secs(30)).unwrap();
    let world = world.process_kill();
    drop(server);
    assert_eq!(ids(&Server::start(&world, &engine_options(1)), id), [1]);
}

/// It is read again in the new segment, where nothing is damaged.
#[test]
fn a_read_that_a_new_log_start_overtakes_is_out_of_range() {
    let world = SimWorld::new(SimOptions::new(5));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    append(&server, id, numbered(1, 100)).unwrap();
    drop(server);
    let world = world.process_kill();
    let server = Server::start(&world, &engine_options(1));
    world.inject(Fault::stall(Duration::from_secs(5)).on(OpKind::Read).nth(1));
    let (log, io) = (server.log(id).unwrap(), server.runner.io(0).clone());
    let read = async move {
        let (reader, request) =
            (Rc::clone(&log), ReadRequest { offset: 0, max_bytes: 1, at_least_one: true, once: true });
        let reading =
            io.spawn("read", async move { reader.read_isolated(request, Isolation::Uncommitted).await });
        io.sleep(Duration::from_millis(100)).await;
        log.begin_at(23).await.unwrap();
        reading.await
    };
    assert!(matches!(server.run(id, read).unwrap(), Err(ReadError::OutOfRange { log_start: 23, .. })));
}
