//! Logs that do not wait for the disk: acknowledged records survive a process crash, and a power loss leaves
//! a gap-free prefix.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{Fault, OpKind, Prng, SimOptions, SimWorld};
use thalweg_protocol::batch::stamp;

use crate::faults::{append, create, create_named, ids, keep_appending, numbered};
use crate::harness::{Server, engine_options, small_options};
use crate::seeds;

fn create_os(server: &Server, topic: u128) -> PartitionId {
    let id = create(server, topic);
    server.set_options(id, LogOptions { durability: Durability::Os, ..small_options() });
    id
}

/// Appends the batches `numbers`. The tests use it to fill the cached journal many times over.
fn fill(server: &Server, id: PartitionId, numbers: std::ops::RangeInclusive<u64>) {
    for number in numbers {
        append(server, id, numbered(number, 5_000)).unwrap();
    }
}

#[test]
fn a_process_crash_loses_nothing_after_the_journal_wrapped_around() {
    seeds::run("write_behind::a_process_crash_loses_nothing_after_the_journal_wrapped_around", 20, |seed| {
        let world = SimWorld::new(SimOptions::varied(seed));
        let server = Server::start(&world, &engine_options(1));
        let id = create_os(&server, 1);
        fill(&server, id, 1..=400);
        drop(server);
        let server = Server::start(&world.process_kill(), &engine_options(2));
        assert_eq!(ids(&server, id), (1..=400).collect::<Vec<_>>());
    });
}

/// A log on a disk that takes 300 ms for a write.
fn on_a_slow_disk(seed: u64) -> (SimWorld, Server, PartitionId) {
    with_write_behind_bytes(seed, 1 << 20)
}

fn with_write_behind_bytes(seed: u64, bytes: u64) -> (SimWorld, Server, PartitionId) {
    let world = SimWorld::new(SimOptions::new(seed));
    // Do not stall journal writes: the simulation does not model that they only reach the page cache.
    world.inject(Fault::stall(Duration::from_millis(300)).on(OpKind::Write).path("/topic"));
    let options = EngineOptions { write_behind_bytes: Some(bytes), ..engine_options(1) };
    let server = Server::start(&world, &options);
    let id = create_os(&server, 1);
    server.runner.run_for(Duration::from_secs(6)).unwrap();
    (world, server, id)
}

/// Sets a segment size that keeps each log in one segment from now on.
fn in_one_file(server: &Server, logs: &[PartitionId]) {
    for id in logs {
        let options = LogOptions { durability: Durability::Os, segment_bytes: 1 << 30, ..small_options() };
        server.set_options(*id, options);
    }
    server.runner.run_for(Duration::from_secs(6)).unwrap();
}

/// The disk is slower than the appends. The page cache absorbs the data, and readers get it from there.
#[test]
fn a_burst_does_not_wait_for_the_disk() {
    let (world, server, id) = on_a_slow_disk(3);
    fill(&server, id, 1..=10);
    let begun = world.now();
    world.inject(Fault::stall(Duration::from_secs(60)).on(OpKind::WriteBack));
    fill(&server, id, 11..=100);
    let took = world.now().since(begun);
    assert!(took < Duration::from_secs(60), "appends waited {took:?}, as long as the disk");
    assert_eq!(ids(&server, id), (1..=100).collect::<Vec<_>>());
}

/// The kernel may write back one file at a time. Journal space must become free as soon as any file is written.
#[test]
fn stalled_writeback_of_one_file_does_not_block_appends_to_another() {
    let (world, server, first) = on_a_slow_disk(5);
    let second = create_os(&server, 2);
    in_one_file(&server, &[first, second]);
    world.inject(Fault::stall(Duration::from_secs(600)).on(OpKind::WriteBack).path("topic1"));
    let begun = world.now();
    for number in 1..=60 {
        for id in [first, second] {
            append(&server, id, numbered(number, 5_000)).unwrap();
        }
    }
    fill(&server, second, 61..=600);
    let took = world.now().since(begun);
    assert!(took < Duration::from_secs(600), "appends waited {took:?}, as long as for the other file");
    assert_eq!(ids(&server, second), (1..=600).collect::<Vec<_>>());
}

/// A file is opened only once, however many of its writes are pending in the kernel.
#[test]
fn a_burst_does_not_open_a_file_for_each_write() {
    let (world, server, id) = with_write_behind_bytes(6, 64 << 20);
    in_one_file(&server, &[id]);
    fill(&server, id, 1..=10);
    world.set_open_files_max(40);
    world.inject(Fault::stall(Duration::from_secs(600)).on(OpKind::WriteBack));
    fill(&server, id, 11..=6_000);
    assert_eq!(ids(&server, id), (1..=6_000).collect::<Vec<_>>());
}

/// Behind a long disk queue, each wait for writeback takes equally long, whatever the size of its range. So
/// producers must not get space for only one small write per wait.
#[test]
fn adjacent_ranges_share_one_wait_for_writeback() {
    let (world, server, id) = with_write_behind_bytes(10, 8 << 20);
    in_one_file(&server, &[id]);
    let wait = Duration::from_secs(10);
    world.inject(Fault::stall(wait).on(OpKind::WriteBack));
    let begun = world.now();
    fill(&server, id, 1..=8_000);
    let waits = world.now().since(begun).as_secs() / wait.as_secs();
    assert!((4..=12).contains(&waits), "40 MB took {waits} waits");
    drop(server);
    let server = Server::start(&world.process_kill(), &engine_options(1));
    assert_eq!(ids(&server, id).last(), Some(&8_000));
}

/// The kernel may still be writing a deleted topic's files when a new topic with the same name is created.
#[test]
fn a_topic_does_not_get_the_files_of_one_that_was_deleted() {
    let (world, server, first) = on_a_slow_disk(7);
    in_one_file(&server, &[first]);
    fill(&server, first, 1..=10);
    world.inject(Fault::stall(Duration::from_secs(600)).on(OpKind::WriteBack));
    fill(&server, first, 11..=60);
    let storage = server.storage_of(first).clone();
    server.run(first, async move { storage.remove(first).await }).unwrap().unwrap();
    let second = create_named(&server, 2, "topic1");
    in_one_file(&server, &[second]);
    fill(&server, second, 1_001..=1_060);
    drop(server);
    let server = Server::start(&world.process_kill(), &engine_options(1));
    assert_eq!(ids(&server, second), (1_001..=1_060).collect::<Vec<_>>());
}

/// Segments may be flushed more slowly than the journal is written. The unflushed data is in memory, which is limited.
#[test]
fn memory_is_bounded_while_the_disk_lags() {
    let world = SimWorld::new(SimOptions::new(8));
    let behind = 40 << 20;
    let options =
        EngineOptions { write_behind_bytes: Some(behind), journal_bytes_max: 1 << 30, ..engine_options(1) };
    let server = Server::start(&world, &options);
    let id = create(&server, 1);
    server.set_options(id, LogOptions { segment_bytes: 1 << 30, ..small_options() });
    world.inject(Fault::stall(Duration::from_secs(1)).on(OpKind::Write).path("topic1-0/"));
    let mut most = 0;
    for number in 1..=120 {
        append(&server, id, numbered(number, 1_000_000)).unwrap();
        most = most.max(server.log(id).unwrap().memory_bytes() as u64);
    }
    let due = options.cache_bytes / 2 + behind;
    assert!((due / 2..due + (4 << 20)).contains(&most), "{most} bytes, due {due} and some chunks");
    assert_eq!(ids(&server, id), (1..=120).collect::<Vec<_>>());
}

/// Data that the kernel failed to write back may be lost, so nothing is acknowledged afterwards.
#[test]
fn a_failed_write_back_fences_the_directory() {
    let (world, server, id) = on_a_slow_disk(4);
    world.inject(Fault::error(Errno::EIO).on(OpKind::WriteBack));
    let refused = (1..2_000).find(|number| append(&server, id, numbered(*number, 5_000)).is_err());
    assert!(refused.is_some(), "appends went on");
}

/// Returns whether the power loss left torn data after the end of the log.
fn lose_power_and_continue(seed: u64) -> bool {
    let world = SimWorld::new(SimOptions::varied(seed));
    let mut prng = Prng::new(seed);
    let server = Server::start(&world, &engine_options(1));
    let id = create_os(&server, 1);
    fill(&server, id, 1..=prng.between(20, 300));
    server.runner.run_for(Duration::from_millis(prng.below(8_000))).unwrap();
    fill(&server, id, 1_001..=1_000 + prng.between(20, 300));
    drop(server);

    let world = world.power_loss();
    let server = Server::start(&world, &engine_options(1));
    let left = ids(&server, id);
    let was_cut = world.live_image().keys().any(|path| path.to_string_lossy().ends_with(".torn"));
    // The new batches are as large as the lost ones, so stale data after them would look like a valid continuation.
    fill(&server, id, 2_001..=2_003);
    drop(server);
    let server = Server::start(&world.process_kill(), &engine_options(1));
    let expected: Vec<u64> = left.iter().copied().chain(2_001..=2_003).collect();
    assert_eq!(ids(&server, id), expected, "what the power loss had taken came back");
    was_cut
}

/// After the second power loss, a new batch is only in the segment, and it ends where the batches dropped
/// after the first one begin.
#[test]
fn records_lost_in_one_power_loss_do_not_reappear_after_the_next() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    let id = create_os(&server, 1);
    fill(&server, id, 1..=2);
    server.runner.run_for(Duration::from_secs(11)).unwrap();
    fill(&server, id, 3..=5);
    drop(server);
    let world = world.process_kill();
    let lost = numbered(4, 5_000);
    for path in world.live_image().into_keys().filter(|path| path.to_string_lossy().contains("journal.0.c."))
    {
        let content = world.read_file(&path).unwrap();
        if let Some(at) = content.windows(100).position(|bytes| bytes == &lost[17..117]) {
            world.corrupt(&path, at as u64 + 1_000, 1).unwrap();
        }
    }

    let server = Server::start(&world, &engine_options(1));
    assert_eq!(ids(&server, id), [1, 2, 3]);
    let epoch = server.log(id).unwrap().leader_epoch();
    // Append with `durability=os`, so that a cached journal exists.
    fill(&server, create_os(&server, 2), 1..=1);
    drop(server);
    let (world, mut new) = (world.process_kill(), numbered(100, 5_000).to_vec());
    stamp(&mut new, 3, epoch);
    let path = "/data/topic1-0/00000000000000000000.log";
    world.put_file(path, &[&world.read_file(path).unwrap()[..3 * new.len()], &new].concat()).unwrap();
    assert_eq!(ids(&Server::start(&world, &engine_options(1)), id), [1, 2, 3, 100]);
}

#[test]
fn records_lost_in_a_power_loss_do_not_reappear_after_new_records() {
    let cut = AtomicUsize::new(0);
    seeds::run("write_behind::records_lost_in_a_power_loss_do_not_reappear_after_new_records", 60, |seed| {
        cut.fetch_add(usize::from(lose_power_and_continue(seed)), Ordering::Relaxed);
    });
    assert!(cut.into_inner() > 0, "no power loss left a hole");
}

/// Producers to the other directories still get their share of the memory.
#[test]
fn a_slow_directory_blocks_only_its_own_producers() {
    let world = SimWorld::new(SimOptions::new(9));
    let dirs = vec!["/data0".into(), "/data1".into()];
    let options = EngineOptions { dirs, journal_bytes_max: 1 << 30, ..engine_options(1) };
    let server = Server::start(&world, &options);
    let logs = [create(&server, 1), create(&server, 2)];
    let is_lagging = |id: &PartitionId| server.log(*id).unwrap().directory().starts_with("/data0");
    let lagging = logs.iter().position(is_lagging).unwrap();
    world.inject(Fault::stall(Duration::from_secs(600)).on(OpKind::Write).path(".log"));
    let appended = keep_appending(&server, logs[lagging], 1_000_000);
    server.runner.run_for(Duration::from_secs(60)).unwrap();
    let before = appended.get();
    server.runner.run_for(Duration::from_secs(60)).unwrap();
    assert_eq!(before, appended.get(), "it does not wait for the disk");
    world.clear_faults();
    let begun = world.now();
    for number in 1..=100 {
        append(&server, logs[1 - lagging], numbered(number, 1_000_000)).unwrap();
    }
    let took = world.now().since(begun);
    assert!(took < Duration::from_secs(10), "appends to the other directory took {took:?}");
    assert_eq!(before, appended.get(), "the disk no longer lags, and the test shows nothing");
}
