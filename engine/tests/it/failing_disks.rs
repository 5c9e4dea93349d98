//! Failures of single directories and files affect only the data in them, and no data is lost once they work again.

use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::error::{AppendError, ReadError};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{LogOptions, ReadRequest};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use crate::faults::{append, create, ids, ids_of, numbered, partition};
use crate::harness::{Server, StartFailure, engine_options, small_options};
use crate::seeds;

const CHANGES: [OpKind; 9] = [
    OpKind::Open,
    OpKind::Write,
    OpKind::Sync,
    OpKind::Allocate,
    OpKind::Truncate,
    OpKind::Rename,
    OpKind::Unlink,
    OpKind::MakeDir,
    OpKind::SyncDir,
];

pub fn two_dirs(shards: u16) -> EngineOptions {
    EngineOptions { dirs: vec!["/one".into(), "/two".into()], ..engine_options(shards) }
}

/// The partitions in this log directory.
fn partitions_in(server: &Server, dir: &str, partitions: &[PartitionId]) -> Vec<PartitionId> {
    let is_there = |id: &&PartitionId| server.log(**id).is_some_and(|log| log.directory().starts_with(dir));
    partitions.iter().filter(is_there).copied().collect()
}

/// Four partitions over two directories, each with the batches 1 to 5.
fn filled(world: &SimWorld, options: &EngineOptions) -> (Server, Vec<PartitionId>, Vec<PartitionId>) {
    let server = Server::start(world, options);
    let all: Vec<_> = (1..=4).map(|topic| create(&server, topic)).collect();
    for id in &all {
        (1..=5).for_each(|n| {
            append(&server, *id, numbered(n, 20_000)).unwrap();
        });
    }
    let (one, two) = (partitions_in(&server, "/one", &all), partitions_in(&server, "/two", &all));
    assert!(!one.is_empty() && !two.is_empty(), "{one:?} {two:?}");
    (server, one, two)
}

#[test]
fn a_directory_that_fails_at_runtime_affects_only_its_own_partitions() {
    let world = SimWorld::new(SimOptions::new(11));
    let (server, one, two) = filled(&world, &two_dirs(2));
    world.inject(Fault::error(Errno::EIO).path("/two/"));
    assert!(matches!(append(&server, two[0], numbered(6, 100)), Err(AppendError::Io(_))));
    // Both shards use the journal that has failed.
    for id in &two {
        assert!(matches!(append(&server, *id, numbered(6, 100)), Err(AppendError::Fenced { .. })));
    }
    // Long enough for checkpoints, which fail in the broken directory and must succeed in the healthy one.
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    for id in &one {
        append(&server, *id, numbered(6, 100)).unwrap();
        assert_eq!(ids(&server, *id), [1, 2, 3, 4, 5, 6]);
    }
    // Create a partition on the shard that has seen the failure, and on the other shard, where the directory
    // might still seem to work.
    let fresh: Vec<_> = [0, 1]
        .map(|shard| {
            let lives_there = |topic: &u128| server.owning_shard(partition(*topic)) == shard;
            create(&server, (70..).find(lives_there).unwrap())
        })
        .into();
    for id in &fresh {
        assert!(server.log(*id).unwrap().directory().starts_with("/one"), "new partitions go where it works");
        append(&server, *id, numbered(1, 100)).unwrap();
    }
    drop(server);
    let server = Server::start(&world.power_loss(), &two_dirs(2));
    for id in &one {
        assert_eq!(ids(&server, *id), [1, 2, 3, 4, 5, 6]);
    }
    for id in &two {
        assert_eq!(ids(&server, *id)[..5], [1, 2, 3, 4, 5]);
        append(&server, *id, numbered(9, 100)).unwrap();
    }
    for id in &fresh {
        assert_eq!(ids(&server, *id), [1]);
    }
}

/// A directory fails at any operation of the recovery after a crash, and the start continues without it. Once
/// the directory is repaired, the next start has all records.
#[test]
fn a_directory_that_fails_during_startup_goes_offline_and_later_recovers_fully() {
    let (mut nth, mut failed_starts) = (0, 0);
    loop {
        nth += 1;
        let world = SimWorld::new(SimOptions::new(12));
        let (server, one, two) = filled(&world, &two_dirs(2));
        drop(server);
        let world = world.process_kill();
        // Every operation from that one on fails, as on a disconnected disk.
        let failing = Fault::error(Errno::EIO).path("/two").from(nth);
        let fault = world.inject(failing);
        let server = Server::start(&world, &two_dirs(2));
        let failed = !server.report.failed_dirs.is_empty();
        for id in &one {
            assert_eq!(ids(&server, *id), [1, 2, 3, 4, 5], "operation {nth}");
            append(&server, *id, numbered(6, 100)).unwrap();
        }
        for id in &two {
            assert!(!failed || server.log(*id).is_none(), "operation {nth}: served from a failed directory");
        }
        drop(server);
        world.remove_fault(fault);
        let world = world.power_loss();
        let server = Server::start(&world, &two_dirs(2));
        assert!(server.report.failed_dirs.is_empty());
        for id in &one {
            assert_eq!(ids(&server, *id), [1, 2, 3, 4, 5, 6], "operation {nth}");
        }
        for id in &two {
            assert_eq!(ids(&server, *id), [1, 2, 3, 4, 5], "operation {nth}");
            append(&server, *id, numbered(9, 100)).unwrap();
        }
        if !failed {
            break;
        }
        failed_starts += 1;
    }
    assert!(failed_starts > 20, "the start has more operations than {failed_starts}");
}

#[test]
fn startup_fails_and_names_the_directory_if_no_directory_works() {
    let world = SimWorld::new(SimOptions::new(13));
    drop(filled(&world, &two_dirs(1)));
    world.inject(Fault::error(Errno::EIO));
    match Server::try_start(&world, &two_dirs(1)) {
        Err(StartFailure::Refused(error)) => {
            let text = error.to_string();
            assert!(text.contains("/one") && text.contains("/two"), "{text}");
        }
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("it started"),
    }
}

#[test]
fn a_failed_segment_write_is_retried() {
    let world = SimWorld::new(SimOptions::new(14));
    let server = Server::start(&world, &engine_options(1));
    let (id, other) = (create(&server, 1), create(&server, 2));
    let fault =
        world.inject(Fault::error(Errno::EIO).on(OpKind::Write).on(OpKind::Allocate).path("topic1-0/"));
    let mut acked = Vec::new();
    for n in 1..=20 {
        append(&server, id, numbered(n, 40_000)).unwrap();
        append(&server, other, numbered(n, 40_000)).unwrap();
        acked.push(n);
    }
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    assert_eq!((ids(&server, id), ids(&server, other)), (acked.clone(), acked.clone()));
    world.remove_fault(fault);
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    append(&server, id, numbered(21, 100)).unwrap();
    server.shutdown().unwrap();
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    acked.push(21);
    assert!(server.report.clean);
    assert_eq!(ids(&server, id), acked);
}

#[test]
fn a_failed_sync_of_a_segment_stops_acknowledgements_and_loses_nothing() {
    let world = SimWorld::new(SimOptions::new(15));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    (1..=10).for_each(|n| {
        append(&server, id, numbered(n, 30_000)).unwrap();
    });
    world.inject(Fault::error(Errno::EIO).on(OpKind::Sync).path(".log").nth(1));
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    let refused = append(&server, id, numbered(11, 100)).unwrap_err();
    assert!(matches!(refused, AppendError::Fenced { .. }), "{refused}");
    assert!(refused.to_string().contains("/data"), "{refused}");
    assert_eq!(ids(&server, id), (1..=10).collect::<Vec<_>>());
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert_eq!(ids(&server, id), (1..=10).collect::<Vec<_>>());
    append(&server, id, numbered(11, 100)).unwrap();
}

#[test]
fn a_failed_cold_read_names_its_file_and_other_reads_continue() {
    let world = SimWorld::new(SimOptions::new(16));
    let server = Server::start(&world, &engine_options(1));
    let (id, other) = (create(&server, 1), create(&server, 2));
    for n in 1..=10 {
        append(&server, id, numbered(n, 30_000)).unwrap();
        append(&server, other, numbered(n, 30_000)).unwrap();
    }
    server.shutdown().unwrap();
    drop(server);
    let world = world.power_loss();
    let server = Server::start(&world, &engine_options(1));
    let fault = world.inject(Fault::error(Errno::EIO).on(OpKind::Read).path("topic1-0/"));
    let log = server.log(id).unwrap();
    let request = ReadRequest { offset: 0, max_bytes: 1 << 20, at_least_one: true, once: false };
    match server.run(id, async move { log.read(request).await }).unwrap() {
        Err(ReadError::Io(failure)) => {
            let text = failure.to_string();
            assert!(text.contains("topic1-0/00000000000000000000"), "{text}");
        }
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("it was read"),
    }
    assert_eq!(ids(&server, other), (1..=10).collect::<Vec<_>>());
    append(&server, other, numbered(11, 100)).unwrap();
    world.remove_fault(fault);
    append(&server, id, numbered(11, 100)).unwrap();
    assert_eq!(ids(&server, id), (1..=11).collect::<Vec<_>>());
}

#[test]
fn running_out_of_file_descriptors_gives_a_clear_error_and_is_recoverable() {
    let world = SimWorld::new(SimOptions::new(17));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    (1..=5).for_each(|n| {
        append(&server, id, numbered(n, 30_000)).unwrap();
    });
    world.set_open_files_max(0);
    let storage = server.storage_of(id).clone();
    let name = thalweg_engine_core::id::TopicPartition { topic: "more".into(), partition: 0 };
    let more = PartitionId { topic: uuid::Uuid::from_u128(99), index: 0 };
    let options = crate::harness::small_options().into();
    let made = server.run(more, async move { storage.create(&name, more, options).await.map(drop) }).unwrap();
    let refused = made.unwrap_err().to_string();
    assert!(refused.contains("more-0") && refused.contains("Too many open files"), "{refused}");
    // The journal is already open, so existing logs accept appends while their segments wait for a file descriptor.
    for n in 6..=20 {
        append(&server, id, numbered(n, 30_000)).unwrap();
    }
    // Checkpoints become due during this time, and have new directory entries to sync.
    server.runner.run_for(Duration::from_secs(30)).unwrap();
    append(&server, id, numbered(21, 100)).unwrap();
    world.set_open_files_max(10_000);
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    assert_eq!(ids(&server, id), (1..=21).collect::<Vec<_>>());
    server.shutdown().unwrap();
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert!(server.report.clean);
    assert_eq!(ids(&server, id), (1..=21).collect::<Vec<_>>());
}

/// A checkpoint syncs its open files and then the directory, which needs a file descriptor. Lacking one must
/// not count as a disk failure.
#[test]
fn a_directory_that_waits_for_a_descriptor_is_not_a_broken_disk() {
    let world = SimWorld::new(SimOptions::new(19));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    // One segment that stays active, and is large enough to be flushed before its checkpoint.
    server.log(id).unwrap().set_options(LogOptions { segment_bytes: 64 << 20, ..small_options() }.into());
    for n in 1..=5 {
        append(&server, id, numbered(n, 300_000)).unwrap();
    }
    server.runner.run_for(Duration::from_millis(500)).unwrap();
    world.set_open_files_max(0);
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    append(&server, id, numbered(6, 100)).unwrap();
    world.set_open_files_max(10_000);
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    assert!(server.storage_of(id).volumes()[0].failure().is_none());
    append(&server, id, numbered(7, 100)).unwrap();
    server.shutdown().unwrap();
}

/// The disk fills up while acknowledged data is still only in the journal.
#[test]
fn acknowledged_data_survives_when_the_disk_fills_up() {
    let world = SimWorld::new(SimOptions::new(18));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    let mut acked = Vec::new();
    for n in 1..=8 {
        match append(&server, id, numbered(n, 100_000)) {
            Ok(_) => acked.push(n),
            // A write to the segment has found the disk full.
            Err(refused) => assert!(matches!(refused, AppendError::NoSpace { .. }), "{refused}"),
        }
        if n == 4 {
            // Another program uses up the remaining space.
            world.set_disk_bytes(1 << 20);
        }
    }
    assert!(acked.len() > 4, "the journal has room for records that the segment has none for");
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    let refused = append(&server, id, numbered(100, 100)).unwrap_err();
    assert!(matches!(refused, AppendError::NoSpace { .. }), "{refused}");
    assert!(refused.to_string().contains("/data"), "{refused}");
    assert_eq!(ids(&server, id), acked, "reads go on");
    drop(server);
    // Recovery needs space for the replay, and reports that. The failed attempt loses nothing.
    let world = world.process_kill();
    match Server::try_start(&world, &engine_options(1)) {
        Err(StartFailure::Refused(error)) => assert!(error.to_string().contains("No space left"), "{error}"),
        Err(error) => panic!("{error:?}"),
        Ok(server) => assert_eq!(ids(&server, id), acked),
    }
    world.set_disk_bytes(1 << 30);
    let world = world.power_loss();
    let server = Server::start(&world, &engine_options(1));
    assert_eq!(ids(&server, id), acked);
    append(&server, id, numbered(101, 100)).unwrap();
    server.shutdown().unwrap();
    drop(server);
    acked.push(101);
    assert_eq!(ids(&Server::start(&world.power_loss(), &engine_options(1)), id), acked);
}

/// Any single I/O operation of a run fails. All acknowledged records must be present after the next start.
#[test]
fn an_error_of_any_single_operation_loses_nothing_acknowledged() {
    const EACH: u64 = 60;
    let name = "failing_disks::an_error_of_any_single_operation_loses_nothing_acknowledged";
    seeds::run_numbered(name, EACH * CHANGES.len() as u64, |case| {
        let (kind, nth) = (CHANGES[(case / EACH) as usize], case % EACH + 1);
        let errno = [Errno::EIO, Errno::ENOSPC, Errno::EMFILE][(case % 3) as usize];
        live_through(kind, Fault::error(errno).on(kind).nth(nth));
    });
}

fn live_through(kind: OpKind, fault: Fault) {
    let options = engine_options(1);
    let world = SimWorld::new(SimOptions::new(19));
    drop(Server::start(&world, &options));
    let world = world.process_kill();
    world.inject(fault);
    let mut acked = Vec::new();
    let mut next = 0;
    let (id, name) =
        (partition(1), thalweg_engine_core::id::TopicPartition { topic: "topic1".into(), partition: 0 });
    for _ in 0..2 {
        // Retry a failed start, as an operator would.
        let started = Server::try_start(&world, &options).or_else(|_| Server::try_start(&world, &options));
        let server = started.unwrap_or_else(|error| panic!("one error refuses two starts: {error:?}"));
        if let Some(log) = server.log(id) {
            assert!(log.corruption().is_none());
        }
        for _ in 0..12 {
            let (storage, name) = (server.storage_of(id).clone(), name.clone());
            let created = server.run(id, async move {
                storage.create(&name, id, crate::harness::small_options().into()).await.map(drop)
            });
            if created.unwrap().is_err() {
                continue;
            }
            next += 1;
            if append(&server, id, numbered(next, 30_000)).is_ok() {
                acked.push(next);
            }
        }
        server.runner.run_for(Duration::from_secs(8)).unwrap();
        if server.log(id).is_some() {
            // The first read may hit the injected error, so its result is ignored. The second must not.
            let _ = server.read_all(id).unwrap();
            match server.read_all(id).unwrap() {
                Ok(batches) => {
                    let served = ids_of(&batches);
                    assert!(acked.iter().all(|n| served.contains(n)), "{served:?} lacks some of {acked:?}");
                }
                // After a failed fsync, the affected records are unreadable until the next start replays them
                // from the journal.
                Err(error) => {
                    assert!(error.starts_with("failed to sync ") && kind == OpKind::Sync, "{error}")
                }
            }
        }
    }
    world.clear_faults();
    let server = Server::start(&world.power_loss(), &options);
    let found = if server.log(id).is_some() { ids(&server, id) } else { Vec::new() };
    assert!(acked.iter().all(|n| found.contains(n)), "{found:?} lacks some of {acked:?}");
    assert!(found.is_sorted() && found.windows(2).all(|pair| pair[0] != pair[1]), "{found:?}");
}
