//! File systems that are full although they report free space: they lack inodes, or a quota is used up.

use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, StartFailure, engine_options, small_options};
use crate::seeds;

fn wait(server: &Server, seconds: u64) {
    server.runner.run_for(Duration::from_secs(seconds)).unwrap();
}

/// A log whose segments have used up the inodes, and its acknowledged batches. Each batch has its own segment. The first
/// `closed` are written while there are inodes for their indexes.
fn exhausted(seed: u64, closed: u64) -> (SimWorld, Server, PartitionId, Vec<u64>) {
    let world = SimWorld::new(SimOptions::new(seed));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    (1..=closed).for_each(|number| assert!(append(&server, id, numbered(number, 40_000)).is_ok()));
    wait(&server, 6);
    world.set_free_inodes(30);
    // Segments are created faster than they are closed, so they take the inodes that their indexes need.
    let slow = world.inject(Fault::stall(Duration::from_secs(2)).on(OpKind::Open).path(".index.tmp"));
    let acked = (closed + 1..100).take_while(|number| append(&server, id, numbered(*number, 40_000)).is_ok());
    let acked = Vec::from_iter((1..=closed).chain(acked));
    world.remove_fault(slow);
    wait(&server, 8);
    assert_eq!(server.runner.io(0).driver().free_inodes("/data".as_ref()), Some(0));
    assert!(append(&server, id, numbered(100, 40_000)).is_err());
    (world, server, id, acked)
}

#[test]
fn retention_frees_a_disk_without_inodes() {
    seeds::run("inodes::retention_frees_a_disk_without_inodes", 10, |seed| {
        let (world, server, id, acked) = exhausted(seed, 0);
        server.set_options(id, LogOptions { retention_bytes: Some(100_000), ..small_options() });
        wait(&server, 30);
        append(&server, id, numbered(100, 40_000)).unwrap();
        drop(server);
        let kept = ids(&Server::start(&world.power_loss(), &engine_options(1)), id);
        assert!(kept.len() <= 4 && kept.ends_with(&[*acked.last().unwrap(), 100]), "{kept:?}");
    });
}

#[test]
fn a_removal_frees_a_disk_without_inodes() {
    let (_world, server, id, _) = exhausted(1, 0);
    let storage = Rc::clone(server.storage_of(id));
    server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
    wait(&server, 10);
    append(&server, create(&server, 2), numbered(1, 100)).unwrap();
}

#[test]
fn a_start_without_inodes_has_every_acknowledged_record() {
    seeds::run("inodes::a_start_without_inodes_has_every_acknowledged_record", 10, |seed| {
        let (world, server, id, acked) = exhausted(seed, 4);
        drop(server);
        // Recovery does not know the topic's segment size, and uses the default.
        let options = EngineOptions { default_log_options: LogOptions::default(), ..engine_options(1) };
        let server = Server::start(&world.process_kill(), &options);
        assert!(ids(&server, id).starts_with(&acked));
    });
}

#[test]
fn checkpoints_go_on_when_another_program_has_taken_all_inodes() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    for number in 1..=4 {
        append(&server, id, numbered(number, 100)).unwrap();
        let (storage, volume) = (Rc::clone(server.storage_of(id)), server.log(id).unwrap().volume());
        server.run(id, async move { storage.checkpoint(&volume, false).await }).unwrap().unwrap();
        wait(&server, 6);
        world.set_free_inodes(0);
    }
}

#[test]
fn records_are_deleted_although_a_quota_allows_no_checkpoint() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    (1..=10).for_each(|number| assert!(append(&server, id, numbered(number, 40_000)).is_ok()));
    wait(&server, 6);
    for path in ["thalweg-checkpoint", "00000000000000000010.log"] {
        world.inject(Fault::error(Errno::EDQUOT).on(OpKind::Open).path(path));
    }
    append(&server, id, numbered(11, 40_000)).unwrap();
    wait(&server, 6);
    assert!(append(&server, id, numbered(12, 40_000)).is_err());
    server.set_options(id, LogOptions { retention_bytes: Some(100_000), ..small_options() });
    wait(&server, 10);
    assert_eq!(world.read_file("/data/topic1-0/00000000000000000000.log"), None);
    drop(server);
    world.clear_faults();
    assert_eq!(ids(&Server::start(&world.power_loss(), &engine_options(1)), id), [9, 10, 11]);
}

#[test]
fn the_reserve_file_takes_space_on_a_file_system_without_fallocate() {
    let free_bytes = |has_fallocate: bool| {
        let world = SimWorld::new(SimOptions::new(1));
        if !has_fallocate {
            world.inject(Fault::error(Errno::EOPNOTSUPP).on(OpKind::Allocate).path("thalweg-ballast"));
        }
        let server = Server::start(&world, &engine_options(1));
        create(&server, 1);
        wait(&server, 12);
        server.runner.io(0).driver().disk_space("/data".as_ref()).unwrap().0
    };
    assert_eq!(free_bytes(false), free_bytes(true));
}

#[test]
fn a_refused_start_names_what_is_missing() {
    let refusal = |world: &SimWorld| match Server::try_start(world, &engine_options(1)) {
        Err(StartFailure::Refused(error)) => error.to_string(),
        other => panic!("no refusal: {:?}", other.err()),
    };
    let world = SimWorld::new(SimOptions::new(1));
    world.set_free_inodes(0);
    assert!(refusal(&world).contains("no free inodes"));
    world.inject(Fault::error(Errno::EDQUOT).on(OpKind::Open).path("thalweg-checkpoint.tmp"));
    assert!(refusal(&world).contains("Raise the quota"));
}
