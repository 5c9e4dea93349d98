//! A disk stall delays no producer with `durability=os`, and closing segments delays no producer at all.

use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::disk::DelayCause;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::volume::SharedSyncs;
use thalweg_engine_sim::{Fault, OpKind, Prng, SimOptions, SimWorld};

use crate::faults::{append, create, ids, keep_appending, numbered};
use crate::harness::{Server, engine_options, small_options};
use crate::seeds;

const BATCH_BYTES: usize = 10_000;
const STALL: Duration = Duration::from_secs(100);
/// The cached journal has a quarter of this, and up to half during a stall.
const WRITE_BEHIND_BYTES: u64 = 4 << 20;
const USUAL_BATCHES: u64 = WRITE_BEHIND_BYTES / 4 / BATCH_BYTES as u64;
/// The operations on which a flush can stall.
const FLUSH_STEPS: [OpKind; 4] = [OpKind::Write, OpKind::Allocate, OpKind::Truncate, OpKind::SyncDir];

fn options() -> EngineOptions {
    EngineOptions { write_behind_bytes: Some(WRITE_BEHIND_BYTES), ..engine_options(1) }
}

fn os_options() -> LogOptions {
    LogOptions { durability: Durability::Os, ..small_options() }
}

/// A log with the batches 1 to 10, which a checkpoint covers.
fn started(world: &SimWorld, log_options: LogOptions) -> (Server, PartitionId) {
    let server = Server::start(world, &options());
    let id = create(&server, 1);
    server.set_options(id, log_options);
    fill(&server, id, 1..=10);
    server.runner.run_for(Duration::from_secs(11)).unwrap();
    (server, id)
}

fn fill(server: &Server, id: PartitionId, numbers: std::ops::RangeInclusive<u64>) {
    for number in numbers {
        append(server, id, numbered(number, BATCH_BYTES)).unwrap();
    }
}

/// The sizes of the files in `dir` whose names contain `part`.
fn sizes(server: &Server, dir: &Path, part: &str) -> Vec<u64> {
    let entries = server.runner.io(0).driver().list_dir(dir).unwrap();
    entries.iter().filter(|entry| entry.name.contains(part)).map(|entry| entry.len).collect()
}

fn cached_journal_files(server: &Server) -> Vec<u64> {
    sizes(server, Path::new("/data"), "thalweg-journal.0.c.")
}

fn cached_journal_bytes(server: &Server) -> u64 {
    cached_journal_files(server).iter().sum()
}

fn direct_options() -> EngineOptions {
    EngineOptions { direct_bytes_min: BATCH_BYTES as u64, ..options() }
}

#[test]
fn appends_continue_during_a_disk_stall_and_survive_a_kill() {
    for step in FLUSH_STEPS {
        let world = SimWorld::new(SimOptions::new(1));
        let (server, id) = started(&world, os_options());
        world.inject(Fault::stall(STALL).on(step).path("/topic"));
        let (begun, last) = (world.now(), 10 + USUAL_BATCHES * 5 / 4);
        fill(&server, id, 11..=last);
        assert!(world.now().since(begun) < STALL, "appends waited for {step:?}");
        drop(server);
        let world = world.process_kill();
        world.clear_faults();
        assert_eq!(ids(&Server::start(&world, &options()), id), Vec::from_iter(1..=last), "{step:?}");
    }
}

#[test]
fn a_slow_commit_is_recorded_with_what_it_waited_for() {
    let waited = |log_options, stalled: &str, batches| {
        let world = SimWorld::new(SimOptions::new(1));
        let (server, id) = started(&world, log_options);
        let totals = || server.log(id).unwrap().volume().disk_space.delays().totals();
        world.inject(Fault::stall(STALL / 100).on(OpKind::Write).path(stalled));
        fill(&server, id, 11..=10 + batches);
        DelayCause::ALL.into_iter().filter(|cause| totals().of(*cause).1 > STALL / 200).collect::<Vec<_>>()
    };
    assert_eq!(waited(small_options(), "thalweg-journal", 1), [DelayCause::Disk]);
    assert_eq!(waited(os_options(), "/topic", 4 * USUAL_BATCHES), [DelayCause::JournalSpace]);
}

#[test]
fn a_long_stall_stops_appends_and_the_journal_shrinks_after_it() {
    let world = SimWorld::new(SimOptions::new(2));
    let (server, id) = started(&world, os_options());
    world.inject(Fault::stall(Duration::from_secs(10)).on(OpKind::Write).path("/topic").nth(1));
    let begun = world.now();
    fill(&server, id, 11..=4 * USUAL_BATCHES);
    assert!(world.now().since(begun) >= Duration::from_secs(10), "the journal has no limit");
    let bytes = cached_journal_bytes(&server);
    assert!(bytes <= WRITE_BEHIND_BYTES * 9 / 16, "the journal has grown to {bytes} bytes");
    server.runner.run_for(Duration::from_secs(100)).unwrap();
    let bytes = cached_journal_bytes(&server);
    assert!(bytes <= WRITE_BEHIND_BYTES / 4, "the journal still has {bytes} bytes");
    assert_eq!(ids(&server, id), Vec::from_iter(1..=4 * USUAL_BATCHES));
}

/// On ext4, a directory sync during the stall would block the creation of the next journal file.
#[test]
fn journal_files_are_recorded_as_expected_only_after_a_stall() {
    let world = SimWorld::new(SimOptions::new(6));
    let (server, id) = started(&world, os_options());
    let unrecorded =
        || cached_journal_files(&server).len() * 2 - sizes(&server, Path::new("/data"), ".0.c.").len();
    world.inject(Fault::stall(Duration::from_secs(2)).on(OpKind::Write).path("/topic").nth(1));
    fill(&server, id, 11..=10 + USUAL_BATCHES * 5 / 4);
    assert!(unrecorded() >= 6, "the directory was synced during the stall");
    server.runner.run_for(Duration::from_secs(3)).unwrap();
    assert_eq!(unrecorded(), 0);
}

/// The kernel would write a large journal back repeatedly, using bandwidth that the segments need.
#[test]
fn the_journal_does_not_overflow_on_a_disk_that_is_too_slow() {
    let world = SimWorld::new(SimOptions::new(3));
    let (server, id) = started(&world, LogOptions { segment_bytes: 1 << 30, ..os_options() });
    world.inject(Fault::stall(Duration::from_millis(300)).on(OpKind::Write).path("/topic").nth(1));
    world.inject(Fault::stall(Duration::from_secs(1)).on(OpKind::WriteBack));
    let acknowledged = keep_appending(&server, id, BATCH_BYTES);
    server.runner.run_for(Duration::from_secs(60)).unwrap();
    let bytes = cached_journal_bytes(&server);
    assert!(acknowledged.get() > 8 * USUAL_BATCHES);
    assert!(bytes < WRITE_BEHIND_BYTES * 3 / 8, "the journal has {bytes} bytes");
}

#[test]
fn a_crash_around_a_disk_stall_keeps_the_guarantees_of_os_durability() {
    seeds::run("stalls::a_crash_around_a_disk_stall_keeps_the_guarantees_of_os_durability", 10, |seed| {
        let (world, mut prng) = (SimWorld::new(SimOptions::varied(seed)), Prng::new(seed));
        let retention_bytes = prng.pick(&[None, Some(200_000)]);
        let (server, id) = started(&world, LogOptions { retention_bytes, ..os_options() });
        let stall = Fault::stall(Duration::from_millis(prng.between(50, 3_000)));
        let (step, path) = (prng.pick(&FLUSH_STEPS), prng.pick(&["/topic", "checkpoint"]));
        world.inject(stall.on(step).path(path).nth(prng.between(1, 4)));
        let last = 10 + prng.between(1, 4 * USUAL_BATCHES);
        for number in 11..=last {
            fill(&server, id, number..=number);
            if prng.chance(0.01) {
                server.runner.run_for(Duration::from_secs(1)).unwrap();
            }
        }
        let log_start = server.log(id).unwrap().log_start().get() as u64;
        drop(server);
        let is_kill = prng.chance(0.5);
        let world = if is_kill { world.process_kill() } else { world.power_loss() };
        world.clear_faults();
        let found = ids(&Server::start(&world, &options()), id);
        assert!(found.windows(2).all(|pair| pair[0] + 1 == pair[1]), "a gap in {found:?}");
        assert!(found.first().is_none_or(|first| *first <= log_start + 1), "{found:?} from {log_start}");
        assert!(!is_kill || found.last() == Some(&last), "{last} were acknowledged, and {found:?} are left");
    });
}

/// Retention deletes the segment that the last checkpoint refers to. Recovery still finds its file, so the
/// journal need not keep its records.
#[test]
fn retention_does_not_make_appends_wait_for_a_checkpoint() {
    let world = SimWorld::new(SimOptions::new(4));
    let (server, id) = started(&world, LogOptions { retention_bytes: Some(200_000), ..os_options() });
    world.inject(Fault::stall(STALL).on(OpKind::Sync).path("checkpoint"));
    let (begun, last) = (world.now(), 4 * USUAL_BATCHES);
    fill(&server, id, 11..=60);
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    assert!(server.log(id).unwrap().log_start().get() > 20);
    fill(&server, id, 61..=last);
    assert!(world.now().since(begun) < STALL, "appends waited for the checkpoint");
    let retained = ids(&server, id);
    drop(server);
    let world = world.process_kill();
    world.clear_faults();
    // The latest deletion may not be durable.
    let found = ids(&Server::start(&world, &options()), id);
    assert!(found.ends_with(&retained));
    assert_eq!(found, Vec::from_iter(found[0]..=last));
}

/// With 1 MiB segments, closing and syncing those of one checkpoint takes seconds.
#[test]
fn direct_appends_do_not_wait_while_a_checkpoint_closes_segments() {
    let world = SimWorld::new(SimOptions::new(5));
    let options = direct_options();
    let server = Server::start(&world, &options);
    let id = create(&server, 1);
    fill(&server, id, 1..=40);
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    world.inject(Fault::stall(Duration::from_millis(700)).on(OpKind::Sync).path("index.tmp"));
    for number in 41..=400 {
        let begun = world.now();
        fill(&server, id, number..=number);
        assert!(world.now().since(begun) < Duration::from_millis(700), "batch {number} waited for an index");
        server.runner.run_for(Duration::from_millis(50)).unwrap();
    }
    drop(server);
    let world = world.power_loss();
    world.clear_faults();
    assert_eq!(ids(&Server::start(&world, &options), id), Vec::from_iter(1..=400));
}

#[test]
fn small_segments_are_closed_in_groups() {
    let world = SimWorld::new(SimOptions::new(7));
    let (server, id) = started(&world, os_options());
    world.inject(Fault::stall(Duration::from_millis(200)).on(OpKind::Sync).path("index.tmp"));
    fill(&server, id, 11..=200);
    server.runner.run_for(Duration::from_secs(4)).unwrap();
    let count = |suffix| sizes(&server, &server.log(id).unwrap().directory(), suffix).len();
    assert!(count(".log") > 30, "one at a time, 4 s are enough for ten");
    assert_eq!(count(".snapshot"), count(".log") - 1);
}

/// Appends run concurrently with the checkpoint's syncs of earlier segments, one of which may fail.
#[test]
fn direct_appends_during_a_slow_checkpoint_survive_a_power_loss() {
    seeds::run("stalls::direct_appends_during_a_slow_checkpoint_survive_a_power_loss", 10, |seed| {
        let (world, mut prng) = (SimWorld::new(SimOptions::varied(seed)), Prng::new(seed));
        let shared_syncs = prng.pick(&[SharedSyncs::Never, SharedSyncs::Always]);
        let options = EngineOptions { shared_syncs, ..direct_options() };
        let server = Server::start(&world, &options);
        let id = create(&server, 1);
        fill(&server, id, 1..=40);
        let stall = Fault::stall(Duration::from_millis(prng.between(10, 700))).probability(0.3);
        let step = prng.pick(&[OpKind::Sync, OpKind::SyncDir, OpKind::Truncate]);
        world.inject(stall.on(step).path(prng.pick(&["/topic", "index.tmp"])));
        if prng.chance(0.3) {
            world.inject(Fault::error(Errno::EIO).on(OpKind::Sync).path(".log").nth(prng.between(1, 30)));
        }
        let (mut acknowledged, last) = (40, prng.between(41, 250));
        while acknowledged < last && append(&server, id, numbered(acknowledged + 1, BATCH_BYTES)).is_ok() {
            acknowledged += 1;
            server.runner.run_for(Duration::from_millis(prng.between(0, 100))).unwrap();
        }
        drop(server);
        let world = world.power_loss();
        world.clear_faults();
        let found = ids(&Server::start(&world, &options), id);
        assert!(found.starts_with(&Vec::from_iter(1..=acknowledged)), "{found:?} of {acknowledged}");
    });
}
