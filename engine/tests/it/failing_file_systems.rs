//! File systems that become read-only, hang or fill up. `tests/run failing-disks` does the same to real ones.

use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::disk::Claim;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};
use thalweg_protocol::batch::stamp;

use crate::failing_disks::two_dirs;
use crate::faults::{append, create, ids, keep_appending, numbered};
use crate::harness::{Server, engine_options, small_options};

/// A partition in `/one` and one in `/two`, each with the batches 1 to 9.
fn started(durability: Durability) -> (SimWorld, Server, [PartitionId; 2]) {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &two_dirs(1));
    let logs = [1, 2].map(|topic| create(&server, topic));
    for id in logs {
        server.set_options(id, LogOptions { durability, ..small_options() });
        (1..=9).for_each(|number| assert!(append(&server, id, numbered(number, 20_000)).is_ok()));
    }
    assert!(server.log(logs[1]).unwrap().directory().starts_with("/two"));
    (world, server, logs)
}

fn wait(server: &Server, seconds: u64) {
    server.runner.run_for(Duration::from_secs(seconds)).unwrap();
}

fn is_fenced(server: &Server, id: PartitionId) -> bool {
    server.log(id).unwrap().volume().failure().is_some()
}

/// Whether the partition's disk has free space, by the check before a leadership handover and by the check for writes.
fn has_room(server: &Server, id: PartitionId) -> [bool; 2] {
    let volume = server.log(id).unwrap().volume();
    [volume.disk_space.check().is_ok(), volume.check_writable(Claim::Spare, 0).is_ok()]
}

#[test]
fn a_commit_with_durability_os_that_fails_fences_its_directory() {
    let (world, server, [sound, failing]) = started(Durability::Os);
    world.inject(Fault::error(Errno::EIO).path("/two/"));
    assert!(append(&server, failing, numbered(10, 100)).is_err());
    assert!(is_fenced(&server, failing));
    append(&server, sound, numbered(10, 100)).unwrap();
}

#[test]
fn a_directory_in_which_checkpoints_keep_failing_is_fenced() {
    for (errno, seconds) in [(Errno::EROFS, 6), (Errno::EIO, 20)] {
        let (world, server, [sound, failing]) = started(Durability::Disk);
        world.inject(Fault::error(errno).on(OpKind::Write).path("/two/thalweg-checkpoint"));
        wait(&server, seconds);
        assert_eq!([is_fenced(&server, sound), is_fenced(&server, failing)], [false, true], "{errno}");
    }
}

#[test]
fn checkpoints_that_fail_once_or_for_lack_of_space_fence_nothing() {
    for fault in [Fault::error(Errno::EIO).nth(1), Fault::error(Errno::ENOSPC)] {
        let (world, server, [_, id]) = started(Durability::Disk);
        world.inject(fault.on(OpKind::Write).path("/two/thalweg-checkpoint"));
        wait(&server, 60);
        assert!(!is_fenced(&server, id));
    }
}

#[test]
fn a_frozen_directory_stops_only_its_writers() {
    let (world, server, [sound, frozen]) = started(Durability::Os);
    let began = world.now();
    world.inject(Fault::stall(Duration::from_secs(300)).on(OpKind::Write).path("/two/"));
    let acked = keep_appending(&server, frozen, 100);
    (10..=200).for_each(|number| assert!(append(&server, sound, numbered(number, 20_000)).is_ok()));
    assert_eq!((ids(&server, frozen).len(), acked.get()), (9, 0));
    assert!(world.now().since(began) < Duration::from_secs(300));
}

#[test]
fn reads_that_hang_in_one_directory_do_not_block_reads_in_another() {
    let (world, server, [sound, hung]) = started(Durability::Disk);
    server.shutdown().unwrap();
    drop(server);
    let world = world.process_kill();
    let server = Server::start(&world, &two_dirs(1));
    world.inject(Fault::stall(Duration::from_secs(300)).on(OpKind::Read).path("/two/"));
    for offset in [0, 3, 6] {
        let log = server.log(hung).unwrap();
        let request =
            thalweg_engine_core::log::ReadRequest { offset, max_bytes: 1, at_least_one: true, once: false };
        server.runner.io(0).spawn("read", async move { drop(log.read(request).await) }).detach();
    }
    wait(&server, 1);
    let began = world.now();
    assert_eq!(ids(&server, sound).len(), 9);
    assert!(world.now().since(began) < Duration::from_secs(200));
}

/// btrfs needs free space even to overwrite the journal.
#[test]
fn a_commit_on_a_full_disk_waits_for_free_space() {
    for durability in [Durability::Disk, Durability::Os] {
        let (world, server, [_, id]) = started(durability);
        let full = world.inject(Fault::error(Errno::ENOSPC).on(OpKind::Write).path("/two/thalweg-journal"));
        assert!(matches!(append(&server, id, numbered(10, 100)), Err(AppendError::Io(_))));
        assert_eq!((has_room(&server, id), is_fenced(&server, id)), ([false; 2], false));
        world.remove_fault(full);
        wait(&server, 1);
        assert_eq!(has_room(&server, id), [true; 2]);
        append(&server, id, numbered(11, 100)).unwrap();
        drop(server);
        let server = Server::start(&world.process_kill(), &two_dirs(1));
        assert_eq!(ids(&server, id), (1..=11).collect::<Vec<_>>());
    }
}

#[test]
fn freed_disk_space_is_noticed_without_an_append() {
    for durability in [Durability::Disk, Durability::Os] {
        let (world, server, [_, id]) = started(durability);
        world.set_disk_bytes(1 << 20);
        wait(&server, 30);
        assert_eq!(has_room(&server, id), [false; 2]);
        world.set_disk_bytes(1 << 40);
        wait(&server, 7);
        assert_eq!(has_room(&server, id), [true; 2]);
    }
}

#[test]
fn a_disk_does_not_count_as_full_for_ever_when_no_write_is_left_to_retry() {
    let (_world, server, [_, id]) = started(Durability::Disk);
    wait(&server, 10);
    server.log(id).unwrap().volume().disk_space.set_full(true);
    assert_eq!(has_room(&server, id), [false; 2]);
    wait(&server, 20);
    assert_eq!(has_room(&server, id), [true; 2]);
}

#[test]
fn a_follower_on_a_full_disk_is_not_fenced_and_resumes_when_space_is_freed() {
    let world = SimWorld::new(SimOptions::new(2));
    let server = Server::start(&world, &EngineOptions { in_cluster: true, ..engine_options(1) });
    let id = create(&server, 1);
    let copy = |offset: i64| {
        let (log, mut batch) = (server.log(id).unwrap(), numbered(offset.unsigned_abs(), 20_000).to_vec());
        stamp(&mut batch, offset, 0);
        server.run(id, async move { log.append_as_follower(batch.into()).await.map(Offset::get) }).unwrap()
    };
    let truncate = |end: i64| {
        let log = server.log(id).unwrap();
        server.run(id, async move { log.truncate_to(Offset::new(end)).await.map(Offset::get) }).unwrap()
    };
    (0..8).for_each(|offset| assert!(copy(offset).is_ok()));
    world.set_disk_bytes(1 << 20);
    wait(&server, 1);
    assert!(matches!(copy(8), Err(AppendError::NoSpace { .. })));
    assert!(truncate(4).is_err(), "the log's last batches are in no segment yet");
    assert!(!is_fenced(&server, id));
    world.set_disk_bytes(1 << 40);
    wait(&server, 7);
    assert_eq!((truncate(4).unwrap(), copy(4).unwrap()), (4, 5));
}

#[test]
fn segments_that_are_not_open_are_read_on_a_read_only_file_system() {
    let (world, server, [_, id]) = started(Durability::Disk);
    server.shutdown().unwrap();
    drop(server);
    let world = world.process_kill();
    let server = Server::start(&world, &two_dirs(1));
    world.forbid_writing();
    assert_eq!(ids(&server, id), (1..=9).collect::<Vec<_>>());
}
