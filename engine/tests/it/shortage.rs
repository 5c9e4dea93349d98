//! Resource shortages: disks filled by the server or by other programs, a removed directory, and exhausted
//! file descriptors.

use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::io::Driver;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchBuilder;

use crate::faults::{append, create, ids, numbered, partition};
use crate::harness::{Server, engine_options, small_options};

/// Appends to each log until the disk is full, and returns each log's acknowledged batches.
fn fill(server: &Server, logs: &[PartitionId]) -> Vec<Vec<u64>> {
    let mut acked = vec![Vec::new(); logs.len()];
    for number in 1..5_000 {
        let turn = number as usize % logs.len();
        match append(server, logs[turn], numbered(number, 50_000)) {
            Ok(_) => acked[turn].push(number),
            Err(AppendError::NoSpace { .. }) => return acked,
            Err(error) => panic!("append {number}: {error}"),
        }
    }
    panic!("the disk never became full");
}

/// Journal growth and segment preallocation must not use the reserve. Shutdown and the next start need it,
/// and so do consumer groups, to form and to commit offsets on a full disk.
#[test]
fn a_broker_that_filled_its_disk_still_serves_groups_and_restarts() {
    for (seed, killed) in [(1, false), (2, true)] {
        let world = SimWorld::new(SimOptions { disk_bytes: 150 << 20, ..SimOptions::new(seed) });
        let options = engine_options(1);
        let server = Server::start(&world, &options);
        let logs: Vec<PartitionId> = (1..=8).map(|topic| create(&server, topic)).collect();
        let large: Rc<LogOptions> = Rc::new(LogOptions { segment_bytes: 64 << 20, ..small_options() });
        for id in &logs {
            server.log(*id).unwrap().set_options((*large).clone().into());
        }
        let acked = fill(&server, &logs);
        let bytes: usize = acked.iter().map(|numbers| numbers.len() * 50_000).sum();
        assert!(bytes > 75 << 20, "only {bytes} bytes fit a disk of 150 MiB");
        let groups = create(&server, 9);
        let notes = LogOptions { uses_reserve: true, ..small_options() };
        server.log(groups).unwrap().set_options(notes.into());
        let noted: Vec<u64> = (1..10_000)
            .take_while(|number| append(&server, groups, numbered(*number, 1_000)).is_ok())
            .collect();
        assert!((100..3_000).contains(&noted.len()), "{} notes of 1 kB in a reserve of 3 MiB", noted.len());
        if !killed {
            server.shutdown().unwrap();
        }
        drop(server);
        let server = Server::start(&world.power_loss(), &options);
        for (id, numbers) in logs.iter().zip(&acked).chain([(&groups, &noted)]) {
            assert_eq!(ids(&server, *id), *numbers);
        }
    }
}

/// Free space is sampled, and this producer writes more than the reserve between two samples.
#[test]
fn a_fast_producer_does_not_use_the_half_of_the_disk_reserve_that_is_for_groups() {
    for seed in 0..6 {
        let disk_bytes = (100 + seed) << 20;
        let world = SimWorld::new(SimOptions { disk_bytes, ..SimOptions::new(seed) });
        let server = Server::start(&world, &engine_options(1));
        let [records, groups] = [1, 2].map(|topic| create(&server, topic));
        let large = LogOptions { segment_bytes: 1 << 30, ..small_options() };
        server.log(records).unwrap().set_options(large.into());
        server.log(groups).unwrap().set_options(LogOptions { uses_reserve: true, ..small_options() }.into());
        let refusal = (1..1_000).find_map(|number| append(&server, records, numbered(number, 500_000)).err());
        assert!(matches!(refusal, Some(AppendError::NoSpace { .. })), "seed {seed}: {refusal:?}");
        server.runner.run_for(Duration::from_secs(2)).unwrap();
        let commit = append(&server, groups, numbered(1, 1_000));
        assert!(commit.is_ok(), "seed {seed}: {commit:?}");
    }
}

#[test]
fn a_segment_is_not_preallocated_from_the_reserve() {
    let world = SimWorld::new(SimOptions { disk_bytes: 100 << 20, ..SimOptions::new(1) });
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    let free_bytes = || server.runner.io(0).driver().disk_space("/data".as_ref()).unwrap().0;
    let segment_bytes = u32::try_from(free_bytes()).unwrap() - (1 << 20);
    server
        .log(id)
        .unwrap()
        .set_options(LogOptions { segment_bytes, preallocate: true, ..small_options() }.into());
    for number in 1..=4 {
        append(&server, id, numbered(number, 500_000)).unwrap();
    }
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    assert!(free_bytes() > 2 << 20, "{} bytes are free", free_bytes());
}

/// A deletion needs a checkpoint, which needs disk space. Lowering the retention must free space even so.
#[test]
fn records_can_be_deleted_on_a_disk_that_others_filled() {
    let world = SimWorld::new(SimOptions { disk_bytes: 1 << 30, ..SimOptions::new(3) });
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    for number in 1..=300 {
        append(&server, id, numbered(number, 50_000)).unwrap();
    }
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    let (free, total) = server.runner.io(0).driver().disk_space("/data".as_ref()).unwrap();
    world.set_disk_bytes(total - free);
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    assert!(matches!(append(&server, id, numbered(301, 50_000)), Err(AppendError::NoSpace { .. })));
    let log = server.log(id).unwrap();
    let directory = log.directory();
    let segments = || {
        let names = server.runner.io(0).driver().list_dir(&directory).unwrap();
        names.iter().filter(|entry| entry.name.ends_with(".log")).count()
    };
    let before = segments();
    server
        .run(id, async move { log.delete_records(Offset::new(250)).await.map(Offset::get) })
        .unwrap()
        .unwrap();
    server.runner.run_for(Duration::from_secs(3)).unwrap();
    append(&server, id, numbered(301, 50_000)).unwrap();
    assert!(segments() < before / 2, "{} of {before} segments are left", segments());
}

/// With the default intervals it would take six minutes, and producers give up after two.
#[test]
fn a_shorter_retention_frees_a_full_disk_within_seconds() {
    let world = SimWorld::new(SimOptions { disk_bytes: 1 << 30, ..SimOptions::new(3) });
    let options = EngineOptions { retention_check_interval: Duration::from_secs(300), ..engine_options(1) };
    let server = Server::start(&world, &options);
    let id = create(&server, 1);
    (1..=800).for_each(|number| assert!(append(&server, id, numbered(number, 50_000)).is_ok()));
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    let (free, total) = server.runner.io(0).driver().disk_space("/data".as_ref()).unwrap();
    world.set_disk_bytes(total - free);
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    assert!(matches!(append(&server, id, numbered(801, 50_000)), Err(AppendError::NoSpace { .. })));
    server.set_options(
        id,
        LogOptions { retention_bytes: Some(100_000), file_delete_delay_ms: 60_000, ..small_options() },
    );
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    append(&server, id, numbered(801, 50_000)).unwrap();
}

/// Records written to a removed directory could never be recovered.
#[test]
fn nothing_is_acknowledged_in_a_directory_that_was_removed() {
    let world = SimWorld::new(SimOptions::new(4));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    append(&server, id, numbered(1, 100)).unwrap();
    let io = server.runner.io(0).clone();
    server.run(id, async move { io.rename("/data", "/elsewhere").await }).unwrap().unwrap();
    append(&server, id, numbered(2, 100)).unwrap();
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    let refused = append(&server, id, numbered(3, 100));
    assert!(matches!(refused, Err(AppendError::Fenced { .. })), "{refused:?}");
}

/// If the retry chose the directory with the fewest partitions again, the next start could find the partition
/// in two directories and fail.
#[test]
fn a_partially_failed_creation_is_retried_in_the_same_directory() {
    let world = SimWorld::new(SimOptions::new(5));
    let options = EngineOptions { dirs: vec!["/a".into(), "/b".into()], ..engine_options(1) };
    let server = Server::start(&world, &options);
    let fault = world.inject(Fault::error(Errno::EIO).on(OpKind::SyncDir).path("/topic1-0"));
    let id = partition(1);
    let created = || {
        let storage = Rc::clone(server.storage_of(id));
        let name = TopicPartition { topic: "topic1".into(), partition: 0 };
        server
            .run(id, async move { storage.create(&name, id, small_options().into()).await.is_ok() })
            .unwrap()
    };
    assert!(!created());
    for topic in 2..=4 {
        create(&server, topic);
    }
    world.remove_fault(fault);
    assert!(created());
    append(&server, id, numbered(1, 100)).unwrap();
    drop(server);
    assert_eq!(ids(&Server::start(&world.power_loss(), &options), id), [1]);
}

/// The journal has no file of the batch's size, and no space for one. That must not block the directory's
/// other partitions until the next start.
#[test]
fn a_batch_that_waits_for_a_larger_journal_does_not_block_other_partitions_permanently() {
    let world = SimWorld::new(SimOptions::new(6));
    let server = Server::start(&world, &engine_options(1));
    let (large, other) = (create(&server, 1), create(&server, 2));
    append(&server, other, numbered(1, 100)).unwrap();
    let options = LogOptions { message_bytes_max: 16 << 20, segment_bytes: 64 << 20, ..small_options() };
    server.log(large).unwrap().set_options(options.into());
    let fault = world.inject(Fault::error(Errno::ENOSPC).on(OpKind::Allocate).path("journal"));
    let batch = BatchBuilder::new().record(1_700_000_000_000, None, Some(&vec![7; 10 << 20])).build();
    let log = server.log(large).unwrap();
    let waiting = server.runner.io(0).spawn("append", async move { log.append(batch.into()).await });
    server.runner.run_for(Duration::from_secs(3)).unwrap();
    world.remove_fault(fault);
    server.run(large, waiting).unwrap().unwrap();
    append(&server, other, numbered(2, 100)).unwrap();
    assert_eq!(ids(&server, other), [1, 2]);
}

/// Recovery finds the remains of a removed partition, but ends before they are deleted. The running server
/// must finish that.
#[test]
fn leftover_files_of_a_removed_partition_are_deleted_after_startup() {
    let world = SimWorld::new(SimOptions::new(7));
    let options = engine_options(1);
    let server = Server::start(&world, &options);
    let id = create(&server, 1);
    server.log(id).unwrap().set_options(LogOptions { segment_bytes: 64 << 20, ..small_options() }.into());
    for number in 1..=200 {
        append(&server, id, numbered(number, 200_000)).unwrap();
    }
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    let storage = Rc::clone(server.storage_of(id));
    server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
    drop(server);
    let server = Server::start(&world.process_kill(), &options);
    let is_left = || {
        let entries = server.runner.io(0).driver().list_dir("/data".as_ref()).unwrap();
        entries.iter().any(|entry| entry.name.ends_with("-delete"))
    };
    assert!(is_left(), "there was nothing to delete");
    server.runner.run_for(Duration::from_secs(60)).unwrap();
    assert!(!is_left());
}

/// Other programs fill the disk, a topic is deleted to free space, and the server is killed before it frees
/// any. The next start must free the deleted files to get the space to replay its journals.
#[test]
fn a_start_on_a_full_disk_frees_the_files_of_deleted_topics() {
    let world = SimWorld::new(SimOptions { disk_bytes: 1 << 30, ..SimOptions::new(9) });
    let options = engine_options(1);
    let server = Server::start(&world, &options);
    let (deleted, kept) = (create(&server, 1), create(&server, 2));
    for number in 1..=1_000 {
        append(&server, deleted, numbered(number, 200_000)).unwrap();
    }
    server.runner.run_for(Duration::from_secs(10)).unwrap();
    let numbers: Vec<u64> = (1..=100).collect();
    for number in &numbers {
        append(&server, kept, numbered(*number, 100_000)).unwrap();
    }
    let storage = Rc::clone(server.storage_of(deleted));
    server.run(deleted, async move { storage.remove(deleted).await }).unwrap().unwrap();
    drop(server);
    let world = world.process_kill();
    let (free, total) = world.driver().disk_space("/data".as_ref()).unwrap();
    world.set_disk_bytes(total - free);
    let server = Server::start(&world, &options);
    assert_eq!(ids(&server, kept), numbers);
}

#[test]
fn repeated_clean_shutdowns_leave_only_one_producer_snapshot() {
    let mut world = SimWorld::new(SimOptions::new(8));
    let id = partition(1);
    for number in 1..=5 {
        let server = Server::start(&world, &engine_options(1));
        if number == 1 {
            create(&server, 1);
        }
        append(&server, id, numbered(number, 100)).unwrap();
        let names = server.runner.io(0).driver().list_dir("/data/topic1-0".as_ref()).unwrap();
        let snapshots = names.iter().filter(|entry| entry.name.ends_with(".snapshot")).count();
        assert_eq!(snapshots, usize::from(number > 1));
        server.shutdown().unwrap();
        drop(server);
        world = world.power_loss();
    }
}
