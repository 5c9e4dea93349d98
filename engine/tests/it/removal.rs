//! A partition that is removed and created again with the same id, like a replica that is reassigned away and back.

use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::error::StorageError;
use thalweg_engine_core::handover::PLAIN_GUARD_NAME;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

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
        // This append keeps the journal from releasing the removed log's commits.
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
    assert_eq!(server.storage_of(id).failed_removals().len(), 1);
    world.remove_fault(fault);
    let fault = world.inject(Fault::error(Errno::EIO).on(OpKind::SyncDir).nth(1));
    assert!(remove(&server, id).is_err(), "its new name is not durable");
    world.remove_fault(fault);
    remove(&server, id).unwrap();
    drop(server);
    assert!(Server::start(&world.process_kill(), &engine_options(1)).log(id).is_none());
}

/// Both removed directories must get different names, or the second removal would fail until the first one's
/// files are deleted.
#[test]
fn a_partition_is_removed_again_while_its_earlier_files_are_still_being_deleted() {
    let world = SimWorld::new(SimOptions::new(3));
    let server = Server::start(&world, &engine_options(1));
    let stall = world.inject(Fault::stall(Duration::from_secs(60)).on(OpKind::Unlink).path("-delete"));
    for number in 1..=2 {
        let id = create(&server, 1);
        append(&server, id, numbered(number, 100)).unwrap();
        server.runner.run_for(Duration::from_secs(6)).unwrap();
        remove(&server, id).unwrap();
    }
    world.remove_fault(stall);
    server.runner.run_for(Duration::from_secs(120)).unwrap();
    let entries = server.runner.io(0).driver().list_dir("/data".as_ref()).unwrap();
    assert!(entries.iter().all(|entry| !entry.is_dir || entry.name == PLAIN_GUARD_NAME), "{entries:?}");
}
