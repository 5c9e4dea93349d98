//! Closing a segment does not block appends, and closing all logs stays within the open file limit.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::bounds::SEGMENT_CLOSINGS_MAX;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::journal::Lane;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::storage::Storage;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use crate::batch;
use crate::faults::{append, create, ids, keep_appending, numbered};
use crate::harness::{Server, engine_options, small_options};

fn os_options() -> LogOptions {
    LogOptions { durability: Durability::Os, ..small_options() }
}

/// On a slow disk, it may take seconds until the index of a closed segment is durable.
#[test]
fn a_log_does_not_wait_for_the_index_of_a_closed_segment() {
    let world = SimWorld::new(SimOptions::new(7));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    server.set_options(id, os_options());
    let begun = world.now();
    world.inject(Fault::stall(Duration::from_secs(600)).on(OpKind::Sync).path("index.tmp"));
    // Append many times the capacity of the cached journal, which makes hundreds of segments.
    for number in 1..=4_000 {
        append(&server, id, numbered(number, 5_000)).unwrap();
    }
    let took = world.now().since(begun);
    assert!(took < Duration::from_secs(600), "appends waited {took:?}, as long as the index");
    drop(server);
    let server = Server::start(&world.process_kill(), &engine_options(1));
    assert_eq!(ids(&server, id), (1..=4_000).collect::<Vec<_>>());
}

fn offset_at(server: &Server, id: PartitionId, timestamp_ms: i64) -> Option<i64> {
    let log = server.log(id).unwrap();
    let found = server.run(id, async move { log.offset_for_timestamp(timestamp_ms).await });
    found.unwrap().unwrap().map(|found| found.offset)
}

/// A clean shutdown leaves an index of the active segment. It lacks the offsets and timestamps of later appends.
#[test]
fn a_stale_index_from_before_the_segment_was_full_is_not_trusted() {
    const EARLY: i64 = 1_700_000_000_000;
    const LATE: i64 = EARLY + 1_000_000;
    let world = SimWorld::new(SimOptions::new(8));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    server.set_options(id, os_options());
    append(&server, id, batch::build(0, 1, 5_000, EARLY, None)).unwrap();
    server.shutdown().unwrap();
    drop(server);

    let world = world.process_kill();
    let server = Server::start(&world, &engine_options(1));
    assert!(server.report.clean);
    server.set_options(id, os_options());
    world.inject(Fault::stall(Duration::from_secs(600)).on(OpKind::Sync).path("index.tmp"));
    for number in 1..=30 {
        append(&server, id, batch::build(number, 1, 5_000, LATE, None)).unwrap();
    }
    // Syncs and checkpoints become due during this time.
    server.runner.run_for(Duration::from_secs(30)).unwrap();
    assert_eq!(offset_at(&server, id, LATE), Some(1));
    drop(server);
    let server = Server::start(&world.process_kill(), &engine_options(1));
    assert_eq!(offset_at(&server, id, LATE), Some(1));
}

#[test]
fn index_write_failures_in_some_logs_do_not_block_the_indexes_of_others() {
    const FAILING: u128 = SEGMENT_CLOSINGS_MAX as u128;
    let world = SimWorld::new(SimOptions::new(9));
    let server = Server::start(&world, &engine_options(1));
    for topic in 1..=FAILING + 1 {
        let id = create(&server, topic);
        server.set_options(id, os_options());
        if topic <= FAILING {
            // Indexes are the only files that are renamed in a partition's directory.
            world.inject(Fault::error(Errno::EIO).on(OpKind::Rename).path(&format!("/topic{topic}-0/")));
        }
        for number in 1..=30 {
            append(&server, id, numbered(number, 5_000)).unwrap();
        }
    }
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    let has_index = |topic: u128| {
        let index = PathBuf::from(format!("/data/topic{topic}-0/{:020}.timeindex", 0));
        world.live_image().contains_key(&index)
    };
    assert!(!has_index(1) && has_index(FAILING + 1));
    world.clear_faults();
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    assert!((1..=FAILING).all(has_index), "they are tried again");
}

/// If the checkpoint did not finish, the journal would fill up and block the producers.
#[test]
fn a_checkpoint_ends_although_segments_are_rolled_faster_than_closed() {
    // In most runs the wait includes the rest of a checkpoint that is already in progress.
    let least = (0..8).map(bytes_appended_during_a_checkpoint).min().unwrap();
    assert!(least < 8 << 20, "the checkpoint took {least} bytes of appends");
}

fn bytes_appended_during_a_checkpoint(seed: u64) -> u64 {
    // With faster appends, the segments that are pending at the start of the checkpoint would already exceed
    // the test's limit.
    let world = SimWorld::new(SimOptions { seed, is_cpu_contended: false, ..SimOptions::varied(0) });
    let server = Server::start(&world, &engine_options(1));
    let logs = [1, 2, 3].map(|topic| create(&server, topic));
    logs.iter().for_each(|id| drop(keep_appending(&server, *id, 20_000)));
    server.runner.run_for(Duration::from_millis(200)).unwrap();
    let volume = server.log(logs[0]).unwrap().volume();
    let journaled = || volume.journal(Lane::Durable).committed_bytes();
    let before = journaled();
    let waited_for = volume.clone();
    server.run(logs[0], async move { waited_for.try_checkpointed().await }).unwrap().unwrap();
    journaled() - before
}

#[test]
fn sixteen_shards_stop_at_once_within_the_usual_open_file_limit() {
    let world = SimWorld::new(SimOptions { open_files_max: 1024, ..SimOptions::new(9) });
    let server = Server::start(&world, &engine_options(16));
    for topic in 1..=800 {
        append(&server, create(&server, topic), numbered(1, 100)).unwrap();
    }
    // Every shard is still opening files when the first sync returns.
    world.inject(Fault::stall(Duration::from_secs(1)).on(OpKind::Sync));
    let stop = |(shard, storage): (usize, &Rc<Storage>)| {
        let storage = Rc::clone(storage);
        server.runner.io(shard).spawn("stop", async move { storage.shutdown().await })
    };
    for (shard, stopping) in
        Vec::from_iter(server.storages.iter().enumerate().map(stop)).into_iter().enumerate()
    {
        server.runner.run(shard, Duration::from_secs(3600), stopping).unwrap().unwrap();
    }
    drop(server);
    assert!(Server::start(&world.process_kill(), &engine_options(16)).report.clean);
}
