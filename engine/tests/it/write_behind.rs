//! Logs that do not wait for the disk: what is acknowledged outlives the process, and a power loss leaves a whole prefix.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::sim::{Fault, OpKind, Prng, SimOptions, SimWorld};
use thalweg_engine::log::{Durability, LogOptions};
use thalweg_engine::runtime::EngineOptions;
use thalweg_protocol::batch::stamp;

use crate::faults::{append, create, create_named, ids, keep_appending, numbered};
use crate::harness::{Server, engine_options, small_options};
use crate::seeds;

fn create_os(server: &Server, topic: u128) -> PartitionId {
    let id = create(server, topic);
    server.set_options(id, LogOptions { durability: Durability::Os, ..small_options() });
    id
}

/// Appends many times what the cached journal holds.
fn fill(server: &Server, id: PartitionId, numbers: std::ops::RangeInclusive<u64>) {
    for number in numbers {
        append(server, id, numbered(number, 5_000)).unwrap();
    }
}

#[test]
fn the_end_of_the_process_takes_nothing_although_the_journal_went_round() {
    seeds::run(
        "write_behind::the_end_of_the_process_takes_nothing_although_the_journal_went_round",
        20,
        |seed| {
            let world = SimWorld::new(SimOptions::varied(seed));
            let server = Server::start(&world, &engine_options(1));
            let id = create_os(&server, 1);
            fill(&server, id, 1..=400);
            drop(server);
            let server = Server::start(&world.process_kill(), &engine_options(2));
            assert_eq!(ids(&server, id), (1..=400).collect::<Vec<_>>());
        },
    );
}

/// A log on a disk that takes 300 ms for a write.
fn on_a_slow_disk(seed: u64) -> (SimWorld, Server, PartitionId) {
    with_room_behind(seed, 1 << 20)
}

fn with_room_behind(seed: u64, bytes: u64) -> (SimWorld, Server, PartitionId) {
    let world = SimWorld::new(SimOptions::new(seed));
    // Not the journal's writes: the simulation cannot tell that those end in the page cache.
    world.inject(Fault::stall(Duration::from_millis(300)).on(OpKind::Write).path("/topic"));
    let options = EngineOptions { write_behind_bytes: Some(bytes), ..engine_options(1) };
    let server = Server::start(&world, &options);
    let id = create_os(&server, 1);
    server.runner.run_for(Duration::from_secs(6)).unwrap();
    (world, server, id)
}

/// From now on each log stays in one segment.
fn in_one_file(server: &Server, logs: &[PartitionId]) {
    for id in logs {
        let options = LogOptions { durability: Durability::Os, segment_bytes: 1 << 30, ..small_options() };
        server.set_options(*id, options);
    }
    server.runner.run_for(Duration::from_secs(6)).unwrap();
}

/// A disk too slow for what is appended: the kernel takes it, and readers get it from there.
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

/// The kernel may write one file after the other: room is free as soon as any of them is written.
#[test]
fn what_waits_for_one_file_does_not_wait_for_all() {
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

/// However many writes of a file the kernel has, it is open once.
#[test]
fn a_burst_opens_no_file_for_each_write() {
    let (world, server, id) = with_room_behind(6, 64 << 20);
    in_one_file(&server, &[id]);
    fill(&server, id, 1..=10);
    world.set_open_files_max(40);
    world.inject(Fault::stall(Duration::from_secs(600)).on(OpKind::WriteBack));
    fill(&server, id, 11..=6_000);
    assert_eq!(ids(&server, id), (1..=6_000).collect::<Vec<_>>());
}

/// Behind a long queue of the disk each wait for a range takes as long, whatever its size. Producers must not get room for one small
/// write at a time.
#[test]
fn ranges_that_follow_on_are_waited_for_together() {
    let (world, server, id) = with_room_behind(10, 8 << 20);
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

/// The kernel may have something of a topic's files when another of its name is made.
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

/// Segments may take over more slowly than the journal. What they have not is in memory, which is not endless.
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

/// What the kernel could not write may be lost: nothing is acknowledged after that.
#[test]
fn a_failed_write_back_fences_the_directory() {
    let (world, server, id) = on_a_slow_disk(4);
    world.inject(Fault::error(Errno::EIO).on(OpKind::WriteBack));
    let refused = (1..2_000).find(|number| append(&server, id, numbered(*number, 5_000)).is_err());
    assert!(refused.is_some(), "appends went on");
}

/// Returns whether the power loss left something behind the end of the log.
fn lose_power_and_go_on(seed: u64) -> bool {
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
    // As long as what was lost: what lies behind would follow on.
    fill(&server, id, 2_001..=2_003);
    drop(server);
    let server = Server::start(&world.process_kill(), &engine_options(1));
    let expected: Vec<u64> = left.iter().copied().chain(2_001..=2_003).collect();
    assert_eq!(ids(&server, id), expected, "what the power loss had taken came back");
    was_cut
}

/// The second power loss leaves a new batch in the segment alone, which ends where the batches that were set aside begin.
#[test]
fn what_one_power_loss_took_does_not_come_back_after_the_next() {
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
    // So that there is a cached journal.
    fill(&server, create_os(&server, 2), 1..=1);
    drop(server);
    let (world, mut new) = (world.process_kill(), numbered(100, 5_000).to_vec());
    stamp(&mut new, 3, epoch);
    let path = "/data/topic1-0/00000000000000000000.log";
    world.put_file(path, &[&world.read_file(path).unwrap()[..3 * new.len()], &new].concat()).unwrap();
    assert_eq!(ids(&Server::start(&world, &engine_options(1)), id), [1, 2, 3, 100]);
}

#[test]
fn what_a_power_loss_took_does_not_come_back_behind_what_follows() {
    let cut = AtomicUsize::new(0);
    seeds::run("write_behind::what_a_power_loss_took_does_not_come_back_behind_what_follows", 60, |seed| {
        cut.fetch_add(usize::from(lose_power_and_go_on(seed)), Ordering::Relaxed);
    });
    assert!(cut.into_inner() > 0, "no power loss left a hole");
}

/// Those to the other directories find their share of the memory.
#[test]
fn a_directory_that_lags_holds_up_its_own_producers_alone() {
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
    world.lift_all();
    let begun = world.now();
    for number in 1..=100 {
        append(&server, logs[1 - lagging], numbered(number, 1_000_000)).unwrap();
    }
    let took = world.now().since(begun);
    assert!(took < Duration::from_secs(10), "appends to the other directory took {took:?}");
    assert_eq!(before, appended.get(), "the disk no longer lags, and the test shows nothing");
}
