//! Large appends with `durability=disk`: written once, and on stable storage when they are acknowledged.

use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::journal::Lane;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::volume::SharedSyncs;
use thalweg_engine_sim::{Fault, OpKind, Prng, SimOptions, SimWorld};

use crate::faults::{append, create, ids, keep_appending, numbered};
use crate::harness::{Server, engine_options, small_options};
use crate::seeds;

const LARGE: usize = 20_000;

fn options() -> EngineOptions {
    EngineOptions { direct_bytes_min: LARGE as u64, ..engine_options(1) }
}

/// A log with the batches 1 to `last` that bypasses the journal.
fn written_directly(world: &SimWorld, last: u64) -> (Server, PartitionId) {
    written_directly_with(world, &options(), last)
}

fn written_directly_with(world: &SimWorld, options: &EngineOptions, last: u64) -> (Server, PartitionId) {
    let server = Server::start(world, options);
    let id = create(&server, 1);
    for number in 1..=last {
        append(&server, id, numbered(number, LARGE)).unwrap();
    }
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    (server, id)
}

/// Bytes of all commits in the journal so far.
fn journaled_bytes(server: &Server, id: PartitionId) -> usize {
    let journal = server.storage_of(id).volumes()[0].journal(Lane::Durable);
    usize::try_from(journal.committed_bytes()).unwrap()
}

#[test]
fn large_batches_bypass_the_journal_and_small_ones_use_it_again() {
    let world = SimWorld::new(SimOptions::new(1));
    let (server, id) = written_directly(&world, 40);
    let before = journaled_bytes(&server, id);
    for number in 41..=80 {
        append(&server, id, numbered(number, LARGE)).unwrap();
    }
    assert!(journaled_bytes(&server, id) - before < LARGE, "large batches were written to the journal, too");
    let before = journaled_bytes(&server, id);
    for number in 81..=140 {
        append(&server, id, numbered(number, 100)).unwrap();
    }
    assert!(journaled_bytes(&server, id) - before > 30 * 100, "small batches did not go to the journal");
    drop(server);
    let server = Server::start(&world.power_loss(), &options());
    assert_eq!(ids(&server, id), (1..=140).collect::<Vec<_>>());
}

/// The switch flushes the log. The simulator fails the test if two writes in flight cover one page.
#[test]
fn an_append_that_is_cancelled_during_the_switch_keeps_other_writes_from_its_pages() {
    for (pause_ms, timeout_ms) in
        [5, 15, 30].into_iter().flat_map(|pause| [20, 35, 60, 100].map(|ms| (pause, ms)))
    {
        let world = SimWorld::new(SimOptions::new(1));
        let (server, id) = written_directly(&world, 0);
        world.inject(Fault::stall(Duration::from_millis(40)).on(OpKind::Write).path("topic1-0"));
        let is_acknowledged = |&number: &u64| {
            server.runner.run_for(Duration::from_millis(pause_ms)).unwrap();
            let (io, log) = (server.runner.io(0).clone(), server.log(id).unwrap());
            let append = async move { log.append(numbered(number, LARGE)).await.unwrap() };
            server
                .run(id, async move { io.timeout(Duration::from_millis(timeout_ms), append).await })
                .unwrap()
                .is_ok()
        };
        let acknowledged: Vec<u64> = (1..=100).filter(is_acknowledged).collect();
        drop(server);
        let stored = ids(&Server::start(&world.power_loss(), &options()), id);
        assert!(acknowledged.iter().all(|number| stored.contains(number)));
    }
}

/// The total size in flight decides, because the journal would make the disk write all of these bytes twice as well.
#[test]
fn concurrent_batches_with_a_large_total_size_bypass_the_journal() {
    let world = SimWorld::new(SimOptions::new(3));
    let server = Server::start(&world, &options());
    let id = create(&server, 1);
    let mut next = 1;
    let mut append_together = |count: u64| {
        let appends = (next..next + count).map(|number| {
            let log = server.log(id).unwrap();
            let append = async move { log.append(numbered(number, LARGE / 4)).await.map(drop) };
            server.runner.io(0).spawn("append", append)
        });
        let appends: Vec<_> = appends.collect();
        next += count;
        let all = async move {
            for append in appends {
                append.await.unwrap();
            }
        };
        server.run(id, all).unwrap();
    };
    (0..40).for_each(|_| append_together(5));
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    append_together(5);
    let before = journaled_bytes(&server, id);
    (0..40).for_each(|_| append_together(5));
    assert!(journaled_bytes(&server, id) - before < LARGE, "they were written to the journal, too");
    let before = journaled_bytes(&server, id);
    (0..40).for_each(|_| append_together(1));
    assert!(journaled_bytes(&server, id) - before > 10 * LARGE / 4, "single ones did not go to the journal");
    drop(server);
    let server = Server::start(&world.power_loss(), &options());
    assert_eq!(ids(&server, id), (1..=445).collect::<Vec<_>>());
}

#[test]
fn acknowledged_direct_writes_survive_a_power_loss_at_any_moment() {
    seeds::run("direct::acknowledged_direct_writes_survive_a_power_loss_at_any_moment", 60, |seed| {
        let mut world = SimWorld::new(SimOptions::varied(seed));
        let mut prng = Prng::new(seed);
        let (mut acked, mut next) = (Vec::new(), 1);
        for _ in 0..3 {
            let server = Server::start(&world, &options());
            let id = if next == 1 { create(&server, 1) } else { crate::faults::partition(1) };
            let found = ids(&server, id);
            assert!(found.starts_with(&acked), "{acked:?} was acknowledged, {found:?} is there");
            acked = found;
            for _ in 0..prng.between(20, 80) {
                let bytes = if prng.chance(0.95) { LARGE } else { 300 };
                append(&server, id, numbered(next, bytes)).unwrap();
                acked.push(next);
                next += 1;
            }
            // One more batch is in flight at the power loss.
            let log = server.log(id).unwrap();
            let last = numbered(next, LARGE);
            next += 1;
            server.runner.io(0).spawn("append", async move { log.append(last).await }).detach();
            server.runner.run_for(Duration::from_micros(prng.below(2_000))).unwrap();
            drop(server);
            world = world.power_loss();
        }
        let server = Server::start(&world, &options());
        assert!(ids(&server, crate::faults::partition(1)).starts_with(&acked));
    });
}

#[test]
fn a_failed_direct_write_falls_back_to_the_journal() {
    let full_and_broken = [Errno::ENOSPC, Errno::EIO];
    let together_or_not = [SharedSyncs::Never, SharedSyncs::Always];
    for (errno, shared_syncs) in full_and_broken.into_iter().flat_map(|e| together_or_not.map(|s| (e, s))) {
        let world = SimWorld::new(SimOptions::new(2));
        let options = EngineOptions { shared_syncs, ..options() };
        let (server, id) = written_directly_with(&world, &options, 60);
        world.inject(Fault::error(errno).on(OpKind::Write).path(".log"));
        let log = server.log(id).unwrap();
        let sent = (61..=70).map(|number| {
            let (log, batch) = (log.clone(), numbered(number, LARGE));
            server.runner.io(0).spawn("append", async move { log.append(batch).await })
        });
        let sent: Vec<_> = sent.collect();
        let acked = server.run(id, async move {
            let mut acked = 0;
            for append in sent {
                acked += usize::from(append.await.is_ok());
            }
            acked
        });
        assert_eq!(acked.unwrap(), 10, "{errno}");
        drop((log, server));
        let world = world.power_loss();
        world.clear_faults();
        assert_eq!(ids(&Server::start(&world, &options), id), (1..=70).collect::<Vec<_>>(), "{errno}");
    }
}

/// After a failed fsync, it is unknown which of the data that it covered is durable.
#[test]
fn a_shared_sync_that_fails_acknowledges_nothing() {
    let world = SimWorld::new(SimOptions::new(2));
    let options = EngineOptions { shared_syncs: SharedSyncs::Always, ..options() };
    let (server, id) = written_directly_with(&world, &options, 60);
    world.inject(Fault::error(Errno::EIO).on(OpKind::Sync).path(".log").nth(1));
    assert!(matches!(append(&server, id, numbered(61, LARGE)), Err(AppendError::Io(_))));
    assert!(matches!(append(&server, id, numbered(62, LARGE)), Err(AppendError::Fenced { .. })));
    drop(server);
    let found = ids(&Server::start(&world.power_loss(), &options), id);
    assert!(found == (1..=60).collect::<Vec<_>>() || found == (1..=61).collect::<Vec<_>>(), "{found:?}");
}

/// A log switches to direct writes a second time, and they fail. The next checkpoint must still point
/// recovery to the data from the first time, which is only in segments.
#[test]
fn a_failed_second_switch_to_direct_writes_keeps_the_data_of_the_first() {
    let world = SimWorld::new(SimOptions::new(5));
    let (server, id) = written_directly(&world, 40);
    for number in 41..=80 {
        append(&server, id, numbered(number, LARGE)).unwrap();
    }
    world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path(".log"));
    for number in 81..=140 {
        let bytes = if number <= 110 { 100 } else { LARGE };
        append(&server, id, numbered(number, bytes)).unwrap();
    }
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    drop(server);
    let world = world.power_loss();
    world.clear_faults();
    assert_eq!(ids(&Server::start(&world, &options()), id), (1..=140).collect::<Vec<_>>());
}

/// Several logs share their fsyncs, and the power fails at a random moment.
#[test]
fn appends_that_share_a_sync_survive_a_power_loss_at_any_moment() {
    seeds::run("direct::appends_that_share_a_sync_survive_a_power_loss_at_any_moment", 60, |seed| {
        let options = EngineOptions { shared_syncs: SharedSyncs::Always, ..options() };
        let world = SimWorld::new(SimOptions::varied(seed));
        let mut prng = Prng::new(seed);
        let server = Server::start(&world, &options);
        let appended = |topic| {
            let id = create(&server, topic);
            server.set_options(id, LogOptions { segment_bytes: 1 << 20, ..small_options() });
            (id, keep_appending(&server, id, LARGE))
        };
        let acked: Vec<_> = (1..=3).map(appended).collect();
        let uses_journal = || {
            let before = journaled_bytes(&server, acked[0].0);
            server.runner.run_for(Duration::from_millis(100)).unwrap();
            journaled_bytes(&server, acked[0].0) - before >= LARGE
        };
        // That takes 16 commits, a checkpoint and a flush. On the slowest disks, a single write or sync can take 1.5 s.
        assert!((0..300).any(|_| !uses_journal()), "they do not leave the journal");
        server.runner.run_for(Duration::from_micros(prng.below(20_000))).unwrap();
        drop(server);
        let server = Server::start(&world.power_loss(), &options);
        for (id, acked) in acked {
            let found = ids(&server, id);
            assert!(found.len() as u64 >= acked.get(), "{} acknowledged, {} there", acked.get(), found.len());
            assert!(found.iter().copied().eq(1..=found.len() as u64));
        }
    });
}
