//! How much of a segment file is preallocated beyond its records.

use std::path::Path;
use std::time::Duration;

use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{SimOptions, SimWorld};

use crate::faults::{append, create, numbered};
use crate::harness::{Server, engine_options, small_options};

const SEGMENT_BYTES: u32 = 1 << 20;

/// The size of the second segment's file, with one batch of 100 KB in it, after the first took `filling` to fill.
fn second_segment_bytes(filling: Duration) -> u64 {
    let server = Server::start(&SimWorld::new(SimOptions::new(1)), &engine_options(1));
    let id = create(&server, 1);
    let options =
        LogOptions { segment_bytes: SEGMENT_BYTES, message_bytes_max: SEGMENT_BYTES, ..small_options() };
    server.set_options(id, options);
    for number in 1..=11 {
        append(&server, id, numbered(number, 100_000)).unwrap();
        server.runner.run_for(filling / 10).unwrap();
    }
    server.runner.run_for(Duration::from_secs(6)).unwrap();
    let directory = Path::new("/data").join(server.log(id).unwrap().name().to_string());
    let entries = server.runner.io(0).driver().list_dir(&directory).unwrap();
    entries.iter().find(|entry| entry.name == "00000000000000000010.log").unwrap().len
}

/// If each segment of a busy partition started at 64 KiB, its producers would wait for eleven allocations.
#[test]
fn a_segment_is_fully_preallocated_only_if_the_previous_one_filled_quickly() {
    assert!(second_segment_bytes(Duration::from_secs(1)) > 1_000_000);
    assert!(second_segment_bytes(Duration::from_secs(60)) < 250_000);
}

/// The free-space check must count the records and preallocations of all shards together.
#[test]
fn shards_and_log_directories_together_do_not_use_up_the_disk_reserve() {
    const DISK_BYTES: u64 = 100 << 20;
    for (seed, preallocate) in [(1, false), (2, true)] {
        let world = SimWorld::new(SimOptions { disk_bytes: DISK_BYTES, ..SimOptions::new(seed) });
        let dirs = vec!["/data".into(), "/second".into()];
        let options =
            EngineOptions { dirs, cache_bytes: 64 << 20, journal_bytes_max: 8 << 20, ..engine_options(4) };
        let server = Server::start(&world, &options);
        let logs: Vec<_> = (1..=12).map(|topic| create(&server, topic)).collect();
        // Leaves 20 MiB.
        let free = || server.runner.io(0).driver().disk_space(Path::new("/data")).unwrap().0;
        server.runner.run_for(Duration::from_secs(20)).unwrap();
        let total = DISK_BYTES - free() + (20 << 20);
        world.set_disk_bytes(total);
        server.runner.run_for(Duration::from_secs(2)).unwrap();
        for id in logs {
            server.set_options(id, LogOptions { segment_bytes: 6 << 20, preallocate, ..small_options() });
            let log = server.log(id).unwrap();
            let producer = async move { while log.append(numbered(1, 60_000)).await.is_ok() {} };
            server.runner.io(server.owning_shard(id)).spawn("producer", producer).detach();
        }
        server.runner.run_for(Duration::from_secs(20)).unwrap();
        // The last batch may use part of the reserve, as do indexes and checkpoints.
        assert!(free() > total / 50 / 2 && free() < 10 << 20, "{} of {total} bytes are free", free());
    }
}

/// Each log doubled its file until nothing was free, so appends were refused with a third of the disk unused.
#[test]
fn the_preallocations_of_many_busy_logs_leave_the_disk_to_records() {
    for free_bytes in [100 << 20, 140 << 20] {
        let world = SimWorld::new(SimOptions { disk_bytes: 1 << 30, ..SimOptions::new(1) });
        let options =
            EngineOptions { cache_bytes: 64 << 20, journal_bytes_max: 4 << 20, ..engine_options(2) };
        let server = Server::start(&world, &options);
        let logs: Vec<_> = (1..=64).map(|topic| create(&server, topic)).collect();
        logs.iter().for_each(|id| server.set_options(*id, LogOptions::default()));
        server.runner.run_for(Duration::from_secs(20)).unwrap();
        let (free, total) = server.runner.io(0).driver().disk_space(Path::new("/data")).unwrap();
        world.set_disk_bytes(total - free + free_bytes);
        server.runner.run_for(Duration::from_secs(2)).unwrap();
        let batch = numbered(1, 30_000);
        let taken = logs.iter().cycle().take_while(|id| append(&server, **id, batch.clone()).is_ok()).count();
        let share = (taken * batch.len()) as f64 / free_bytes as f64;
        assert!(share > 0.9, "records got {share} of {free_bytes} free bytes");
    }
}
