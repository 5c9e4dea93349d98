//! A journal gets its files while it is in use.

use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine::bounds::{CHECKPOINT_EVERY_MS, JOURNAL_FIRST_FILE_BYTES, JOURNAL_STARTER_FILE_BYTES};
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::sim::{Fault, SimOptions, SimWorld};
use thalweg_engine::log::LogOptions;
use thalweg_engine::runtime::EngineOptions;
use thalweg_protocol::batch::BatchBuilder;

use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, engine_options, small_options};

/// Sizes of the journal's files, bytes, in the order in which they were made.
fn journal_bytes(server: &Server) -> Vec<u64> {
    let entries = server.runner.io(0).driver().list_dir(Path::new("/data")).unwrap();
    let number =
        |name: &str| name.strip_prefix("thalweg-journal.0.d.").and_then(|number| number.parse().ok());
    let mut files: Vec<(u32, u64)> =
        entries.iter().filter_map(|entry| Some((number(&entry.name)?, entry.len))).collect();
    files.sort_unstable();
    files.into_iter().map(|(_, bytes)| bytes).collect()
}

/// The same in MiB, without the starter file.
fn journal_mib(server: &Server) -> Vec<u64> {
    journal_bytes(server).into_iter().map(|bytes| bytes >> 20).filter(|mib| *mib > 0).collect()
}

/// Every shard wrote 8 MiB of zeros before a listener opened: 512 MiB on a machine with 64 cores.
#[test]
fn a_journal_keeps_its_starter_file_until_it_has_outgrown_it() {
    let server = Server::start(&SimWorld::new(SimOptions::new(2)), &engine_options(1));
    let id = create(&server, 1);
    let await_checkpoint = || server.runner.run_for(Duration::from_millis(2 * CHECKPOINT_EVERY_MS)).unwrap();
    append(&server, id, numbered(1, 50_000)).unwrap();
    await_checkpoint();
    assert_eq!(journal_bytes(&server), [JOURNAL_STARTER_FILE_BYTES]);
    fill(&server, id, 1);
    await_checkpoint();
    assert_eq!(journal_bytes(&server), [JOURNAL_FIRST_FILE_BYTES]);
}

/// Leaves `spare` bytes beside the reserve, and returns the reserve.
fn leave_spare(world: &SimWorld, server: &Server, spare: u64) -> u64 {
    let (free, total) = server.runner.io(0).driver().disk_space(Path::new("/data")).unwrap();
    let reserve = (total - free + spare) / 49;
    world.set_disk_bytes(total - free + spare + reserve);
    server.runner.run_for(Duration::from_millis(2 * CHECKPOINT_EVERY_MS)).unwrap();
    reserve
}

/// A commit that was too large for the starter file got 8 MiB, and left no room to flush it.
#[test]
fn outgrowing_the_starter_file_leaves_the_reserve_alone() {
    let world = SimWorld::new(SimOptions::new(5));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    server.set_options(id, LogOptions { segment_bytes: 1 << 20, ..small_options() });
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    let reserve = leave_spare(&world, &server, JOURNAL_FIRST_FILE_BYTES - 50_000);
    append(&server, id, numbered(1, 270_000)).unwrap();
    append(&server, id, numbered(2, 300_000)).unwrap();
    assert!(server.runner.io(0).driver().disk_space(Path::new("/data")).unwrap().0 > reserve);
    server.runner.run_for(Duration::from_millis(2 * CHECKPOINT_EVERY_MS)).unwrap();
    assert!(matches!(journal_bytes(&server)[..], [300_000..320_000]), "{:?}", journal_bytes(&server));
    // The one small file is recycled without waiting for periodic checkpoints.
    let began = world.now();
    for number in 3..=6 {
        append(&server, id, numbered(number, 300_000)).unwrap();
    }
    assert!(world.now().since(began) < Duration::from_millis(CHECKPOINT_EVERY_MS));
    drop(server);

    let world = world.power_loss();
    world.set_disk_bytes(1 << 30);
    let server = Server::start(&world, &engine_options(1));
    assert_eq!(ids(&server, id), [1, 2, 3, 4, 5, 6]);
    for number in 7..=16 {
        append(&server, id, numbered(number, 50_000)).unwrap();
    }
    server.runner.run_for(Duration::from_millis(2 * CHECKPOINT_EVERY_MS)).unwrap();
    assert_eq!(journal_bytes(&server), [JOURNAL_FIRST_FILE_BYTES]);
}

#[test]
fn a_starter_file_is_recycled_at_once_while_no_other_can_be_opened() {
    let world = SimWorld::new(SimOptions::new(6));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    // The starter file is number 0, and every attempt has a new number.
    for digit in 1..10 {
        world.inject(Fault::error(Errno::EMFILE).path(&format!("thalweg-journal.0.d.{digit}")));
    }
    let began = world.now();
    for number in 1..=12 {
        append(&server, id, numbered(number, 50_000)).unwrap();
    }
    assert!(world.now().since(began) < Duration::from_millis(CHECKPOINT_EVERY_MS));
    assert_eq!(journal_bytes(&server), [JOURNAL_STARTER_FILE_BYTES]);
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert_eq!(ids(&server, id), (1..=12).collect::<Vec<_>>());
}

/// The second file had 64 MiB of zeros to write while the first one, of 8, was in use: all
/// commits waited behind them.
#[test]
fn a_journal_grows_by_as_much_as_it_has() {
    let options = EngineOptions { journal_bytes_max: 256 << 20, ..engine_options(1) };
    let server = Server::start(&SimWorld::new(SimOptions::new(3)), &options);
    let id = create(&server, 1);
    for (used_mib, expected) in [(3, &[8][..]), (5, &[8, 8]), (13, &[8, 8, 16]), (25, &[8, 8, 16, 32])] {
        fill(&server, id, used_mib);
        assert_eq!(journal_mib(&server), expected, "after {used_mib} MiB");
    }
}

/// Appends until so much was appended in all.
fn fill(server: &Server, id: PartitionId, mib: u64) {
    for number in server.log(id).unwrap().end() as u64 + 1..=(mib << 20) / 50_000 {
        append(server, id, numbered(number, 50_000)).unwrap();
    }
    server.runner.run_for(Duration::from_millis(700)).unwrap();
}

/// The journal had its size, and waited for a checkpoint to free a file large
/// enough, of which there was none.
#[test]
fn a_batch_that_no_file_can_hold_gets_one() {
    let options = EngineOptions { journal_bytes_max: 64 << 20, ..engine_options(1) };
    let server = Server::start(&SimWorld::new(SimOptions::new(4)), &options);
    let id = create(&server, 1);
    fill(&server, id, 25);
    assert_eq!(journal_mib(&server), [8, 8, 16, 32]);
    let roomy = LogOptions { message_bytes_max: 60 << 20, segment_bytes: 128 << 20, ..small_options() };
    server.set_options(id, roomy);
    let large = BatchBuilder::new().record(1, None, Some(&vec![7; 40_000_000])).build();
    append(&server, id, large.into()).unwrap();
    assert_eq!(journal_mib(&server), [8, 8, 16, 32, 38]);
}
