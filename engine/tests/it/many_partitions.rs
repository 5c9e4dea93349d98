//! Small batches for hundreds of partitions, as keyed producers send them: how often and when the disk is written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::bounds::SEGMENT_BACKLOG_BYTES;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{AppendOptions, Durability, Log, LogOptions, Origin, TimestampType};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use crate::failing_disks::two_dirs;
use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, engine_options};
use crate::relocation::move_to_other_dir;
use crate::replica::keeping;

const PARTITIONS: usize = 320;
/// Each partition gets ten batches of 1 KB a second.
const BATCHES_PER_REQUEST: usize = 32;
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// The share of the tails that a partition has with the default `cache.bytes` among 2,000.
const CACHE_BYTES: u64 = 2 * PARTITIONS as u64 * (64 << 10);

struct Keyed {
    world: SimWorld,
    options: EngineOptions,
    server: Server,
    partitions: Vec<PartitionId>,
    sent: usize,
}

impl Keyed {
    fn start(durability: Durability, cache_bytes: u64, journal_bytes_max: u64) -> Keyed {
        let write_behind_bytes = Some(1 << 30);
        let options =
            EngineOptions { cache_bytes, journal_bytes_max, write_behind_bytes, ..engine_options(1) };
        Keyed::with(durability, options)
    }

    fn with(durability: Durability, options: EngineOptions) -> Keyed {
        let world = SimWorld::new(SimOptions {
            keep_trace: true,
            short_file_io: 0.0,
            slow: 0.0,
            ..SimOptions::new(1)
        });
        let server = Server::start(&world, &options);
        let partitions = Vec::from_iter((0..PARTITIONS as u128).map(|topic| create(&server, topic)));
        for id in &partitions {
            server.set_options(*id, LogOptions { durability, segment_bytes: 1 << 30, ..keeping() });
        }
        Keyed { world, options, server, partitions, sent: 0 }
    }

    /// Sends requests for this long. Returns the longest wait for a response, and the most memory that was in use.
    fn produce(&mut self, seconds: usize) -> (Duration, u64) {
        let (io, storage) = (self.server.runner.io(0).clone(), self.server.storages[0].clone());
        let (logs, from) = (storage.logs(), self.sent);
        self.sent += seconds * 100 * BATCHES_PER_REQUEST;
        let batches = from..self.sent;
        let requests = async move {
            let (mut longest, mut memory) = (Duration::ZERO, 0);
            for first in batches.step_by(BATCHES_PER_REQUEST) {
                let began = io.now();
                let append = |number: usize| {
                    let (log, batch) =
                        (logs[number % PARTITIONS].clone(), numbered((number / PARTITIONS) as u64, 930));
                    io.spawn("append", async move { log.append(batch).await })
                };
                for task in Vec::from_iter((first..first + BATCHES_PER_REQUEST).map(append)) {
                    task.await.unwrap();
                }
                (longest, memory) =
                    (longest.max(io.now().since(began)), memory.max(storage.cache_bytes() as u64));
                io.sleep_until(began.after(REQUEST_INTERVAL)).await;
            }
            (longest, memory)
        };
        self.server.run(self.partitions[0], requests).unwrap()
    }

    /// The operations on segments whose name starts with `kind` since that line of the trace, in each tenth of a second.
    fn operations(&self, kind: &str, from_line: usize) -> Vec<usize> {
        let mut counts = BTreeMap::new();
        for line in &self.world.trace()[from_line..] {
            if let [time, _driver, name, path, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
                && name.starts_with(kind)
                && path.contains(".log")
            {
                *counts.entry(time.parse::<u64>().unwrap() / 100_000_000).or_insert(0) += 1;
            }
        }
        counts.into_values().collect()
    }

    /// Checks that each partition has the batches that were sent before the last `spared_seconds`.
    fn assert_survives_a_power_loss(&self, spared_seconds: usize) {
        let restarted = Server::start(&self.world.fork(2).power_loss(), &self.options);
        let expected = Vec::from_iter(0..(self.sent / PARTITIONS - 10 * spared_seconds) as u64);
        for id in &self.partitions {
            assert!(ids(&restarted, *id).starts_with(&expected), "{id}");
        }
    }
}

/// Flushing each chunk at once and syncing all logs in each checkpoint took 2,000 partitions beyond a cloud volume's writes per
/// second, and commits waited for seconds.
#[test]
fn writes_and_syncs_are_few_and_evenly_spread() {
    for durability in [Durability::Disk, Durability::Os] {
        let mut keyed = Keyed::start(durability, CACHE_BYTES, 1 << 30);
        keyed.produce(12);
        let from = keyed.world.trace().len();
        let (_, memory) = keyed.produce(10);
        let (writes, syncs) = (keyed.operations("Write", from), keyed.operations("Sync", from));
        // The logs fill 2,000 chunks in that time, and each is synced twice.
        assert!((PARTITIONS..1_700).contains(&writes.iter().sum()), "{durability:?}: {writes:?}");
        assert!((PARTITIONS..3 * PARTITIONS).contains(&syncs.iter().sum()), "{durability:?}: {syncs:?}");
        // Freeing a file of the cached journal flushes all logs that still need it, but no commit waits for that.
        let burst_max = if durability == Durability::Disk { 64 } else { PARTITIONS / 2 };
        assert!(writes.iter().all(|count| *count <= burst_max), "{durability:?}: {writes:?}");
        assert!(syncs.iter().all(|count| *count <= 64), "{durability:?}: {syncs:?}");
        assert!(memory <= CACHE_BYTES * 6 / 10, "{durability:?}: {memory}");
        keyed.assert_survives_a_power_loss(if durability == Durability::Disk { 0 } else { 6 });
    }
}

/// Each shard has few of the logs, but all use one disk.
#[test]
fn many_shards_take_turns_to_sync_their_logs() {
    for shards in [16, 64] {
        let options =
            EngineOptions { cache_bytes: CACHE_BYTES, journal_bytes_max: 1 << 30, ..engine_options(shards) };
        let mut keyed = Keyed::with(Durability::Disk, options);
        let from = keyed.world.trace().len();
        for number in 0..8 {
            for id in &keyed.partitions {
                append(&keyed.server, *id, numbered(number, 930)).unwrap();
            }
            keyed.sent += PARTITIONS;
            keyed.server.runner.run_for(Duration::from_secs(2)).unwrap();
        }
        let syncs = keyed.operations("Sync", from);
        assert!(syncs.iter().sum::<usize>() >= PARTITIONS, "{shards}: {syncs:?}");
        assert!(syncs.iter().all(|count| *count <= 64), "{shards}: {syncs:?}");
        keyed.assert_survives_a_power_loss(0);
    }
}

#[test]
fn flushes_are_not_deferred_beyond_the_memory_of_the_tails() {
    let mut keyed = Keyed::start(Durability::Disk, CACHE_BYTES / 4, 1 << 30);
    keyed.produce(2);
    let (_, memory) = keyed.produce(6);
    // The open chunks alone fill the tails' half of the cache. Deferred ones would add more than the whole cache.
    assert!(memory <= CACHE_BYTES / 4 * 3 / 4, "{memory}");
}

#[test]
fn a_sweep_frees_a_small_journal_before_appends_have_to_wait() {
    let mut keyed = Keyed::start(Durability::Disk, CACHE_BYTES, 32 << 20);
    let (longest, _) = keyed.produce(20);
    assert!(longest < Duration::from_millis(50), "{longest:?}");
    keyed.assert_survives_a_power_loss(0);
}

#[test]
fn only_a_task_that_needs_synced_logs_makes_a_checkpoint_sync_them_all() {
    let mut keyed = Keyed::start(Durability::Disk, CACHE_BYTES, 1 << 30);
    keyed.produce(6);
    let (id, from) = (keyed.partitions[0], keyed.world.trace().len());
    let log = keyed.server.log(id).unwrap();
    let volume = log.volume();
    let deletion = async move {
        log.delete_records(Offset::new(50)).await.unwrap();
        log.volume().try_state_stored().await.unwrap();
    };
    keyed.server.run(id, deletion).unwrap();
    assert!(keyed.operations("Sync", from).iter().sum::<usize>() <= 32);
    let restarted = Server::start(&keyed.world.fork(2).power_loss(), &keyed.options);
    assert_eq!(ids(&restarted, id), Vec::from_iter(50..60));

    keyed.server.run(id, async move { volume.try_checkpointed().await }).unwrap().unwrap();
    let restarted = Server::start(&keyed.world.fork(3).power_loss(), &keyed.options);
    assert_eq!(restarted.report.replayed_batches, 0);
}

#[test]
fn a_log_whose_writes_fail_for_a_while_loses_nothing_and_stops_no_other() {
    let mut keyed = Keyed::start(Durability::Disk, CACHE_BYTES, 1 << 30);
    keyed.produce(6);
    let fault = keyed.world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path("topic7-0/"));
    keyed.produce(7);
    keyed.assert_survives_a_power_loss(0);
    keyed.world.remove_fault(fault);
    keyed.server.runner.run_for(Duration::from_secs(30)).unwrap();
    assert_eq!(keyed.server.storages[0].volumes()[0].failure().map(|failure| failure.to_string()), None);
    let restarted = Server::start(&keyed.world.fork(3).power_loss(), &keyed.options);
    assert_eq!(restarted.report.replayed_batches, 0, "all logs are synced once the load has ended");
}

#[test]
fn a_replica_recovers_a_high_watermark_beyond_its_synced_records() {
    let (cache_bytes, journal_bytes_max) = (CACHE_BYTES, 1 << 30);
    let options = EngineOptions { cache_bytes, journal_bytes_max, in_cluster: true, ..engine_options(1) };
    let mut keyed = Keyed::with(Durability::Disk, options);
    let logs = keyed.server.storages[0].logs();
    logs.iter().for_each(|log| log.begin_epoch(1, true));
    keyed.produce(7);
    logs.iter().for_each(|log| log.advance_high_watermark(Offset::new(69)));
    let volume = logs[0].volume();
    keyed.server.run(logs[0].id(), async move { volume.try_state_stored().await }).unwrap().unwrap();
    let restarted = Server::start(&keyed.world.fork(2).power_loss(), &keyed.options);
    assert!(restarted.report.replayed_batches > PARTITIONS as _);
    for id in &keyed.partitions {
        assert_eq!(restarted.log(*id).unwrap().high_watermark().get(), 69, "{id}");
    }
}

#[test]
fn a_log_that_returns_to_a_directory_does_not_get_its_truncated_records_back() {
    let options = EngineOptions { cache_bytes: CACHE_BYTES, journal_bytes_max: 1 << 30, ..two_dirs(1) };
    let mut keyed = Keyed::with(Durability::Disk, options);
    keyed.produce(7);
    let id = keyed.partitions[0];
    let (log, storage) = (keyed.server.log(id).unwrap(), keyed.server.storages[0].clone());
    let io = keyed.server.runner.io(0).clone();
    let there_and_back = async move {
        let home = log.volume();
        for is_back in [false, true] {
            move_to_other_dir(&storage, &log).await;
            while log.relocation().is_some() {
                io.sleep(Duration::from_micros(10)).await;
            }
            assert_eq!(log.volume().dir() == home.dir(), is_back);
            if !is_back {
                log.truncate_to(Offset::new(65)).await.unwrap();
            }
        }
    };
    keyed.server.run(id, there_and_back).unwrap();
    let restarted = Server::start(&keyed.world.fork(2).power_loss(), &keyed.options);
    assert_eq!(ids(&restarted, id), Vec::from_iter(0..65));
}

#[test]
fn the_cached_journal_is_written_back_in_small_steps() {
    let mut keyed = Keyed::start(Durability::Os, CACHE_BYTES, 1 << 30);
    keyed.produce(6);
    let from = keyed.world.trace().len();
    keyed.produce(5);
    let is_step = |line: &&String| line.contains("WriteBack") && line.contains("journal");
    let steps = keyed.world.trace()[from..].iter().filter(is_step).count();
    assert!((40..60).contains(&steps), "{steps}");
}

#[test]
fn the_appends_of_a_request_share_a_commit_and_are_durable_when_it_is_reported() {
    let mut keyed = Keyed::start(Durability::Disk, CACHE_BYTES, 256 << 20);
    let logs = keyed.server.storages[0].logs();
    let request = async move {
        let mut begun = Vec::new();
        for log in &logs {
            let append = log.begin_append(Origin::Producer(None), numbered(0, 100), &AppendOptions::DEFAULT);
            begun.push(append.await.unwrap());
        }
        assert!(logs.iter().all(|log| (log.high_watermark().get(), log.end().get()) == (0, 1)));
        begun.remove(0).committed().await.unwrap();
        assert!(logs.iter().all(|log| log.high_watermark().get() == 1));
    };
    keyed.server.run(keyed.partitions[0], request).unwrap();
    keyed.sent = PARTITIONS;
    keyed.assert_survives_a_power_loss(0);
}

/// A log's last chunk is as large as its batch. One large batch for each of many partitions stayed in memory beyond every limit.
#[test]
fn large_last_chunks_are_evicted_and_their_logs_continue_within_the_page() {
    for durability in [Durability::Disk, Durability::Os] {
        let mut keyed = Keyed::with(durability, engine_options(1));
        let storage = keyed.server.storages[0].clone();
        let memory_max = keyed.options.cache_bytes + SEGMENT_BACKLOG_BYTES;
        let requests = async move {
            for (number, bytes) in [(0, 70_000), (1, 100)] {
                for log in storage.logs() {
                    log.append(numbered(number, bytes)).await.unwrap();
                    assert!(storage.cache_bytes() as u64 <= memory_max, "{}", storage.cache_bytes());
                }
            }
        };
        keyed.server.run(keyed.partitions[0], requests).unwrap();
        assert!(keyed.partitions.iter().all(|id| ids(&keyed.server, *id) == [0, 1]));
        keyed.sent = 2 * PARTITIONS;
        if durability == Durability::Disk {
            keyed.assert_survives_a_power_loss(0);
        }
    }
}

/// 2,000 partitions that were created together rolled, and later lost their segments, in the same second. Commits waited half a second.
#[test]
fn logs_that_come_due_together_roll_and_expire_in_turn() {
    let by_age = LogOptions {
        segment_ms: 2_000,
        timestamp_type: TimestampType::LogAppendTime,
        segment_bytes: 1 << 30,
        ..keeping()
    };
    let options = EngineOptions {
        cache_bytes: CACHE_BYTES,
        retention_check_interval: Duration::from_secs(1),
        ..engine_options(1)
    };
    let mut keyed = Keyed::with(Durability::Disk, options);
    let set = |keyed: &Keyed, options: LogOptions| {
        keyed.partitions.iter().for_each(|id| keyed.server.set_options(*id, options.clone()))
    };
    let count = |keyed: &Keyed, is_it: fn(&Log) -> bool| {
        keyed.server.storages[0].logs().iter().filter(|log| is_it(log)).count()
    };
    set(&keyed, by_age.clone());
    keyed.produce(4);
    let rolled = count(&keyed, |log| log.state().segment_bases().len() > 1);
    assert!((25..=55).contains(&rolled), "{rolled} logs rolled in 2 s");
    // A full segment does not wait for its turn.
    set(&keyed, LogOptions { segment_bytes: 32 << 10, ..by_age.clone() });
    keyed.produce(1);
    assert_eq!(count(&keyed, |log| log.state().segment_bases().len() > 1), PARTITIONS);
    set(&keyed, LogOptions { retention_bytes: Some(1), segment_ms: u64::MAX, ..by_age });
    keyed.produce(4);
    let expired = count(&keyed, |log| log.log_start().get() > 0);
    assert!((25..=105).contains(&expired), "{expired} logs lost a segment in 4 s");
    keyed.produce(12);
    assert_eq!(count(&keyed, |log| log.log_start().get() > 0), PARTITIONS);
}

#[test]
fn logs_that_fill_together_begin_to_roll_before_their_segments_are_full() {
    let mut keyed = Keyed::start(Durability::Disk, CACHE_BYTES, 1 << 30);
    keyed
        .partitions
        .iter()
        .for_each(|id| keyed.server.set_options(*id, LogOptions { segment_bytes: 101_000, ..keeping() }));
    keyed.produce(11);
    let logs = keyed.server.storages[0].logs();
    let ends: BTreeSet<_> = logs.iter().map(|log| log.state().segment_bases()[1]).collect();
    assert!(ends.len() > 1, "all have rolled at {ends:?}");
}

/// A paced pass holds its list of logs for seconds.
#[test]
fn a_log_that_is_removed_during_a_paced_retention_pass_stays_removed() {
    let options = EngineOptions {
        cache_bytes: CACHE_BYTES,
        retention_check_interval: Duration::from_secs(1),
        ..engine_options(1)
    };
    let mut keyed = Keyed::with(Durability::Disk, options);
    let expiring = LogOptions { segment_bytes: 16 << 10, retention_bytes: Some(1), ..keeping() };
    keyed.partitions.iter().for_each(|id| keyed.server.set_options(*id, expiring.clone()));
    keyed.produce(4);
    let storage = keyed.server.storages[0].clone();
    let waiting = storage.logs().into_iter().rfind(|log| log.log_start().get() == 0).unwrap();
    assert!(storage.logs().iter().any(|log| log.log_start().get() > 0), "no pass has begun");
    let id = waiting.id();
    keyed.server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
    keyed.server.runner.run_for(Duration::from_secs(60)).unwrap();
    let logs = keyed.server.storages[0].logs();
    assert_eq!(logs.iter().filter(|log| log.log_start().get() > 0).count(), PARTITIONS - 1);
    keyed.server.shutdown().unwrap();
    let restarted = Server::start(&keyed.world.process_kill(), &keyed.options);
    assert!(restarted.log(id).is_none());
    assert_eq!(restarted.storages[0].logs().len(), PARTITIONS - 1);
}
