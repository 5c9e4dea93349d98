//! Indexes use a bounded part of the cache, and return the same results from files as from memory.

use std::time::Duration;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{Prng, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchView;

use crate::faults::{append, create};
use crate::harness::{Server, engine_options};
use crate::replica::{Batch, NOW_MS, keeping, one_batch};
use crate::{seeds, shutdown};

const CACHE_BYTES: usize = 8 << 10;

/// Options that give every batch an index entry.
fn dense(segment_bytes: u32) -> LogOptions {
    LogOptions { segment_bytes, index_interval_bytes: 1, ..keeping() }
}

fn start(world: &SimWorld, options: &LogOptions) -> Server {
    let default_log_options = options.clone();
    Server::start(
        world,
        &EngineOptions { cache_bytes: CACHE_BYTES as u64, default_log_options, ..engine_options(1) },
    )
}

fn rest(server: &Server, seconds: u64) {
    server.runner.run_for(Duration::from_secs(seconds)).unwrap();
}

fn check(server: &Server, id: PartitionId, times: &[i64], prng: &mut Prng) {
    for _ in 0..8 {
        let (log, offset) = (server.log(id).unwrap(), prng.below(times.len() as u64) as usize);
        let time_ms = times[offset] + prng.below(2) as i64;
        let lookups = async move {
            let slice = log.read(one_batch(offset as i64)).await.unwrap();
            let found = log.offset_for_timestamp(time_ms).await.unwrap();
            let greatest = log.max_timestamp().await.unwrap();
            (slice.bytes.concat(), found.map(|at| at.offset as usize), greatest.map(|at| at.timestamp_ms))
        };
        let (bytes, found, greatest) = server.run(id, lookups).unwrap();
        assert_eq!(BatchView::parse(&bytes).unwrap().base_offset(), offset as i64);
        assert_eq!(found, times.iter().position(|time| *time >= time_ms));
        assert_eq!(greatest, times.iter().copied().max());
    }
}

#[test]
fn spilled_indexes_return_the_same_results_after_any_kind_of_stop() {
    seeds::run("index_memory::spilled_indexes_return_the_same_results_after_any_kind_of_stop", 40, |seed| {
        let mut prng = Prng::new(seed);
        let durability = prng.pick(&[Durability::Disk, Durability::Os]);
        let options = LogOptions { durability, ..dense(prng.pick(&[15_000, 1 << 20])) };
        let mut world = SimWorld::new(SimOptions::new(seed));
        let mut server = start(&world, &options);
        let id = create(&server, 1);
        server.set_options(id, options.clone());
        let mut times = Vec::new();
        for _ in 0..5 {
            for _ in 0..prng.between(1, 150) {
                times.push(NOW_MS + times.len() as i64 + prng.pick(&[0, 0, 0, 3, -90, 40]));
                append(&server, id, Batch::Timed(times[times.len() - 1]).bytes().into()).unwrap();
                if prng.below(30) == 0 {
                    rest(&server, 6);
                }
            }
            if prng.below(2) == 0 {
                check(&server, id, &times, &mut prng);
            }
            let is_clean = prng.below(2) == 0;
            if is_clean {
                server.shutdown().unwrap();
                shutdown::check_index_files(&world.live_image());
            }
            drop(server);
            world = if is_clean || durability == Durability::Disk {
                world.power_loss()
            } else {
                world.process_kill()
            };
            server = start(&world, &options);
        }
        check(&server, id, &times, &mut prng);
    });
}

#[test]
fn idle_logs_keep_their_indexes_within_the_cache() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = start(&world, &dense(40_000));
    let ids = [1, 2, 3].map(|topic| create(&server, topic));
    let times: Vec<i64> = (NOW_MS..).take(450).collect();
    for id in ids {
        server.set_options(id, dense(40_000));
        for time_ms in &times {
            append(&server, id, Batch::Timed(*time_ms).bytes().into()).unwrap();
        }
    }
    rest(&server, 30);
    let in_logs: usize = ids.iter().map(|id| server.log(*id).unwrap().memory_bytes()).sum();
    assert!(in_logs <= CACHE_BYTES / 8, "{in_logs} bytes");
    // The cache's remaining bytes describe a few spans.
    assert!((in_logs..in_logs + 1_000).contains(&server.storages[0].cache_bytes()));
    ids.iter().for_each(|id| check(&server, *id, &times, &mut Prng::new(1)));
    rest(&server, 30);
    assert!(server.storages[0].cache_bytes() <= CACHE_BYTES);
}
