//! Cold readers (readers of old records) yield to producers, but still catch up. All times are simulated.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::bounds::{
    CACHED_READ_COST_SHARE, COLD_CHUNK_BYTES, COLD_READ_SLOW, COLD_READS_MAX, DISK_IDLE_AFTER,
    LARGE_BATCH_BYTES, LARGE_BATCHES_BYTES_MAX, READ_AHEAD_BYTES,
};
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Isolation, LogOptions, ReadRequest};
use thalweg_engine_core::reactor::Task;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchView;

use crate::faults::{append, create, numbered};
use crate::harness::{LIMIT, Server, engine_options, split};
use crate::large_batches::sized;

const RATE: u64 = 8 << 20;
const BATCHES: u64 = 400;
const BATCH_BYTES: usize = 100_000;
const CACHE_BYTES: usize = 16 << 20;
const READ_FOR: Duration = Duration::from_millis(500);

/// A server that was started on a long log.
fn with_old_records(cold_read_rate: Option<u64>) -> (Server, PartitionId) {
    with_cache(cold_read_rate, CACHE_BYTES)
}

fn with_cache(cold_read_rate: Option<u64>, cache_bytes: usize) -> (Server, PartitionId) {
    // A slow commit would interrupt the producers, and with them the throttling.
    let world = SimWorld::new(SimOptions { slow: 0.0, ..SimOptions::new(1) });
    let default_log_options = LogOptions { retention_ms: None, ..LogOptions::default() };
    let options = EngineOptions {
        cold_read_rate,
        cache_bytes: cache_bytes as u64,
        default_log_options,
        ..engine_options(1)
    };
    let server = Server::start(&world, &options);
    let id = create(&server, 1);
    server.set_options(id, options.default_log_options.clone());
    for number in 0..BATCHES {
        append(&server, id, numbered(number, BATCH_BYTES)).unwrap();
    }
    server.shutdown().unwrap();
    drop(server);
    (Server::start(&world.process_kill(), &options), id)
}

fn another_log(server: &Server, uses_reserve: bool) -> PartitionId {
    let id = create(server, 2);
    server.set_options(id, LogOptions { uses_reserve, retention_ms: None, ..LogOptions::default() });
    id
}

/// Starts a background producer, and lets it run for a while before returning.
fn produce(server: &Server, id: PartitionId, bytes_per_second: u64) {
    let (io, log) = (server.runner.io(0).clone(), server.log(id).unwrap());
    let appends = async move {
        let began = io.now();
        for number in 1..1_000 {
            log.append(numbered(number, bytes_per_second as usize / 200)).await.unwrap();
            io.sleep_until(began.after(Duration::from_millis(5 * number))).await;
        }
    };
    server.runner.io(0).spawn("producer", appends).detach();
    server.runner.run_for(Duration::from_millis(300)).unwrap();
}

/// The rate of the slowest of `readers` readers, which start at different offsets, as a multiple of [`RATE`].
fn replay(server: &Server, id: PartitionId, readers: u64, isolation: Isolation) -> f64 {
    let start = |reader| {
        let (log, bytes) = (server.log(id).unwrap(), Rc::new(Cell::new(0)));
        let (counted, mut offset) = (Rc::clone(&bytes), (BATCHES / readers * reader) as i64);
        let reads = async move {
            while offset < BATCHES as i64 {
                let request = ReadRequest { offset, max_bytes: 256 << 10, at_least_one: true, once: false };
                let slice = log.read_isolated(request, isolation).await.unwrap();
                counted.set(counted.get() + slice.total_bytes);
                offset = slice.next_offset;
            }
        };
        (server.runner.io(0).spawn("reader", reads), bytes)
    };
    let running: Vec<_> = (0..readers).map(start).collect();
    server.runner.run_for(READ_FOR).unwrap();
    let least = running.iter().map(|(_, bytes)| bytes.get()).min().unwrap();
    least as f64 / READ_FOR.as_secs_f64() / RATE as f64
}

#[test]
fn cold_reads_are_throttled_to_the_configured_rate_while_producers_write() {
    let (server, id) = with_old_records(Some(RATE));
    assert!(replay(&server, id, 1, Isolation::Uncommitted) > 5.0, "nobody produces");
    produce(&server, another_log(&server, false), RATE / 100);
    let cached = replay(&server, id, 1, Isolation::Uncommitted) / CACHED_READ_COST_SHARE as f64;
    assert!((0.8..1.3).contains(&cached), "{cached}");
    server.runner.world().drop_page_cache();
    let paced = replay(&server, id, 1, Isolation::Uncommitted);
    assert!((0.8..1.3).contains(&paced), "{paced}");
    assert!(replay(&server, id, 1, Isolation::Replica) > 5.0, "followers have a pace of their own");
}

/// Each partition of a fetch waited for its own slot, although the consumer was far below the limit. That cost a quarter of its throughput.
#[test]
fn the_file_ranges_of_one_fetch_do_not_wait_for_each_other_but_keep_to_the_rate() {
    let (server, id) = with_old_records(Some(4 * RATE));
    server.runner.world().drop_page_cache();
    server.read_all(id).unwrap().unwrap();
    let (io, log) = (server.runner.io(0).clone(), server.log(id).unwrap());
    let seconds_for = |batches: i64| {
        let (io, log) = (io.clone(), log.clone());
        let fetches = async move {
            let began = io.now();
            for offset in 0..batches {
                let request = ReadRequest { offset, max_bytes: 150_000, at_least_one: true, once: false };
                assert!(log.fetch(request, Isolation::Uncommitted).await.unwrap().1.is_some());
            }
            io.now().since(began).as_secs_f64()
        };
        server.run(id, fetches).unwrap()
    };
    seconds_for(300);
    produce(&server, another_log(&server, false), RATE / 100);
    let slot = (BATCH_BYTES / CACHED_READ_COST_SHARE) as f64 / (4 * RATE) as f64;
    let (few, many) = (seconds_for(4) / slot, seconds_for(300) / slot);
    assert!(few < 1.0 && (280.0..320.0).contains(&many), "{few} and {many} slots");
}

#[test]
fn cold_reads_are_not_throttled_without_a_rate_or_by_offset_commits() {
    for (rate, uses_reserve) in [(None, false), (Some(RATE), true)] {
        let (server, id) = with_old_records(rate);
        produce(&server, another_log(&server, uses_reserve), RATE / 100);
        assert!(replay(&server, id, 1, Isolation::Uncommitted) > 5.0, "{rate:?}");
    }
}

#[test]
fn cold_reads_may_exceed_the_shards_append_rate() {
    let (server, id) = with_old_records(Some(RATE));
    produce(&server, another_log(&server, false), RATE * 2);
    let got = replay(&server, id, 1, Isolation::Uncommitted);
    assert!(got > 4.0, "{got}");
}

#[test]
fn each_of_many_cold_readers_reads_faster_than_its_log_grows() {
    let (server, id) = with_old_records(Some(RATE));
    produce(&server, id, RATE);
    let got = replay(&server, id, 4, Isolation::Uncommitted);
    assert!(got > 2.0, "{got}");
}

/// Batches must not be read again after their validation: evicted ones would come from the disk and be served unchecked.
#[test]
fn a_read_serves_the_very_bytes_that_it_has_validated() {
    let (server, id) = with_old_records(None);
    server.runner.world().drop_page_cache();
    let log = server.log(id).unwrap();
    let request = ReadRequest { offset: 0, max_bytes: 2 * CACHE_BYTES, at_least_one: true, once: false };
    let reading = server.runner.io(0).spawn("reader", async move { log.read(request).await });
    let has_begun = || server.storage_of(id).cache_hits_and_misses().1 > 4;
    server.runner.run_until(READ_FOR, has_begun).unwrap();
    server.runner.world().corrupt("/data/topic1-0/00000000000000000000.log", 1_000, 1).unwrap();
    let batches = split(&server.run(id, reading).unwrap().unwrap().bytes.concat());
    assert!(batches.len() * BATCH_BYTES > CACHE_BYTES);
    assert!(batches.iter().all(|batch| BatchView::parse(batch).unwrap().crc_ok()));
}

/// A replay with TLS spent two fifths of its CPU time on filling a cache whose contents the page cache had too.
#[test]
fn replays_keep_no_records_in_memory_and_validate_them_once() {
    let (server, id) = with_cache(None, 4 * BATCHES as usize * BATCH_BYTES);
    let storage = server.storage_of(id);
    let before = storage.cold_totals().validated_bytes;
    let [log_bytes, ..] = [(); 3].map(|()| server.run(id, read_to_end(&server, id, 0, 1 << 20)).unwrap());
    assert!(storage.cache_bytes() < COLD_CHUNK_BYTES);
    assert_eq!(storage.cold_totals().validated_bytes - before, log_bytes as u64);
}

#[test]
fn a_reader_that_continues_finds_its_next_batches_validated() {
    let (server, id) = with_old_records(None);
    server.runner.world().drop_page_cache();
    let read = |offset| {
        let (log, request) =
            (server.log(id).unwrap(), ReadRequest { offset, max_bytes: 1, at_least_one: true, once: false });
        server.run(id, async move { log.read(request).await }).unwrap().unwrap();
    };
    (0..2).for_each(read);
    server.runner.run_for(READ_FOR).unwrap();
    server.runner.world().inject(Fault::stall(2 * READ_FOR).on(OpKind::Read));
    let began = server.runner.io(0).now();
    (2..2 + (READ_AHEAD_BYTES / BATCH_BYTES) as i64 - 1).for_each(read);
    assert!(server.runner.io(0).now().since(began) < READ_FOR, "the reader has waited for the disk");
}

/// Starts a task that reads from `offset` to the end of the log, and returns the number of bytes read.
fn read_to_end(server: &Server, id: PartitionId, mut offset: i64, max_bytes: usize) -> Task<usize> {
    let log = server.log(id).unwrap();
    server.runner.io(server.owning_shard(id)).spawn("reader", async move {
        let mut bytes = 0;
        while offset < BATCHES as i64 {
            let slice =
                log.read(ReadRequest { offset, max_bytes, at_least_one: true, once: false }).await.unwrap();
            (bytes, offset) = (bytes + slice.total_bytes, slice.next_offset);
        }
        bytes
    })
}

#[test]
fn readers_of_the_same_range_share_one_checksum_pass() {
    let (server, id) = with_cache(None, 256 << 20);
    server.runner.world().drop_page_cache();
    let first = BATCHES as i64 - 100;
    let readers =
        [(first + 41, 1), (first, 1 << 20), (first, 1 << 20), (first + 1, 300_000), (first + 7, 8 << 20)];
    let readers = readers.map(|(offset, max_bytes)| read_to_end(&server, id, offset, max_bytes));
    let range_bytes = readers.map(|reader| server.run(id, reader).unwrap())[1];
    server.run(id, read_to_end(&server, id, first + 3, 1 << 20)).unwrap();
    let totals = server.storage_of(id).cold_totals();
    assert_eq!(totals.validated_bytes, range_bytes as u64);
}

/// A validated batch is evicted and corrupted on the disk. The read of an earlier batch brings it back.
#[test]
fn a_batch_is_validated_again_if_any_part_of_it_is_read_again() {
    let (server, id) = with_old_records(None);
    let read = |offset| {
        let (log, request) =
            (server.log(id).unwrap(), ReadRequest { offset, max_bytes: 1, at_least_one: true, once: false });
        server.run(id, async move { log.read(request).await }).unwrap()
    };
    let spanning = (COLD_CHUNK_BYTES / BATCH_BYTES) as i64;
    (0..=spanning).for_each(|offset| drop(read(offset).unwrap()));
    server.runner.run_for(READ_FOR).unwrap();
    server
        .runner
        .world()
        .corrupt("/data/topic1-0/00000000000000000000.log", COLD_CHUNK_BYTES as u64 + 10, 1)
        .unwrap();
    read(0).unwrap();
    assert!(matches!(read(spanning), Err(ReadError::Corrupt(_))));
}

/// A slow read has the start of a batch in its buffer. Then that page is evicted and damaged, and another read brings it back.
#[test]
fn a_batch_whose_pages_were_replaced_during_its_validation_gets_no_span() {
    let (server, id) = with_old_records(None);
    let (world, storage) = (server.runner.world(), server.storage_of(id));
    let read = |offset, max_bytes, once| {
        let (log, request) =
            (server.log(id).unwrap(), ReadRequest { offset, max_bytes, at_least_one: true, once });
        server.runner.io(0).spawn("reader", async move { log.read(request).await })
    };
    // The slow read continues here, so it needs no search.
    server.run(id, read(0, 1, true)).unwrap().unwrap();
    let before = storage.cold_totals().validated_bytes;
    world.inject(Fault::stall(READ_FOR).on(OpKind::Read).path(".log").nth(2));
    let slow = read(1, 3 * BATCH_BYTES + 1_000, false);
    server.runner.run_for(READ_FOR / 2).unwrap();
    assert_eq!(
        (storage.cold_totals().validated_bytes - before) / BATCH_BYTES as u64,
        2,
        "batch 3 is incomplete"
    );
    world.corrupt("/data/topic1-0/00000000000000000000.log", 3 * BATCH_BYTES as u64 + 10_000, 1).unwrap();
    server.run(id, read(0, 1, true)).unwrap().unwrap();
    assert_eq!(server.run(id, slow).unwrap().unwrap().next_offset, 4);
    assert!(matches!(server.run(id, read(3, 1, false)).unwrap(), Err(ReadError::Corrupt(_))));
}

/// A read has seen the next batch's header. Before the reader continues, that batch's base offset, which no
/// CRC covers, is corrupted.
#[test]
fn a_reader_that_continues_does_not_trust_the_header_at_its_position() {
    let (server, id) = with_old_records(None);
    let read = |offset| {
        let (log, request) =
            (server.log(id).unwrap(), ReadRequest { offset, max_bytes: 1, at_least_one: true, once: false });
        server.run(id, async move { log.read(request).await }).unwrap()
    };
    let position = read(0).unwrap().total_bytes as u64;
    server.runner.world().corrupt("/data/topic1-0/00000000000000000000.log", position + 7, 1).unwrap();
    server.runner.world().drop_page_cache();
    assert!(matches!(read(1), Err(ReadError::Corrupt(_))));
}

/// Starts readers at different offsets of the log.
fn many_readers(server: &Server, id: PartitionId) -> Vec<Task<usize>> {
    (0..BATCHES as i64).step_by(25).map(|offset| read_to_end(server, id, offset, 4 << 20)).collect()
}

/// The most operations in flight during a replay.
fn replay_depth(server: &Server, id: PartitionId) -> usize {
    server.runner.world().drop_page_cache();
    let (readers, mut depth) = (many_readers(server, id), 0);
    let is_done = || {
        depth = depth.max(server.runner.io(server.owning_shard(id)).operations_in_flight());
        readers.iter().all(Task::is_finished)
    };
    server.runner.run_until(LIMIT, is_done).unwrap();
    depth
}

#[test]
fn a_replay_has_many_reads_in_flight_only_on_a_fast_disk_that_no_shard_appends_to() {
    let (server, id) = with_cache(None, 64 << 20);
    assert!(replay_depth(&server, id) > 4 * COLD_READS_MAX);

    let default_log_options = LogOptions { retention_ms: None, ..LogOptions::default() };
    let options = EngineOptions { cache_bytes: 64 << 20, default_log_options, ..engine_options(2) };
    server.shutdown().unwrap();
    let server = Server::start(&server.runner.world().process_kill(), &options);
    let other = (2..)
        .map(|topic| create(&server, topic))
        .find(|other| server.owning_shard(*other) != server.owning_shard(id))
        .unwrap();
    // This loads the index.
    replay_depth(&server, id);
    append(&server, other, numbered(0, 100)).unwrap();
    assert!(replay_depth(&server, id) <= 2 * COLD_READS_MAX, "another shard has appended");

    server.runner.run_for(2 * DISK_IDLE_AFTER).unwrap();
    server.runner.world().inject(Fault::stall(2 * COLD_READ_SLOW).on(OpKind::Read));
    replay_depth(&server, id);
    assert!(replay_depth(&server, id) <= 2 * COLD_READS_MAX, "the disk is slow");
}

/// A reader has located a large batch and waits for memory. Meanwhile the CRC field of its header is corrupted.
#[test]
fn a_header_that_is_damaged_after_it_was_found_is_not_served() {
    let (server, _) = with_old_records(None);
    let (large, batch) = (create(&server, 2), sized(0, LARGE_BATCH_BYTES + 1));
    let message_bytes_max = u32::try_from(batch.len()).unwrap();
    server.set_options(large, LogOptions { message_bytes_max, retention_ms: None, ..LogOptions::default() });
    let fitting = LARGE_BATCHES_BYTES_MAX / batch.len();
    append(&server, large, batch.into()).unwrap();
    server.shutdown().unwrap();
    let default_log_options = LogOptions { retention_ms: None, ..LogOptions::default() };
    let options = EngineOptions { cache_bytes: CACHE_BYTES as u64, default_log_options, ..engine_options(1) };
    let server = Server::start(&server.runner.world().process_kill(), &options);
    let read = || {
        let log = server.log(large).unwrap();
        let request = ReadRequest { offset: 0, max_bytes: 1, at_least_one: true, once: false };
        server.runner.io(0).spawn("reader", async move { log.read(request).await })
    };
    let held: Vec<_> = (0..fitting).map(|_| server.run(large, read()).unwrap().unwrap()).collect();
    let waiting = read();
    server.runner.run_for(READ_FOR).unwrap();
    assert!(!waiting.is_finished());
    server.runner.world().corrupt("/data/topic2-0/00000000000000000000.log", 20, 1).unwrap();
    drop(held);
    assert!(matches!(server.run(large, waiting).unwrap(), Err(ReadError::Corrupt(_))));
    assert!(matches!(server.run(large, read()).unwrap(), Err(ReadError::Corrupt(_))), "a later reader");
}

#[test]
fn queued_reads_are_paced_once_producers_have_returned() {
    let (server, id) = with_cache(Some(RATE), 64 << 20);
    let other = another_log(&server, false);
    append(&server, other, numbered(0, 100)).unwrap();
    server.runner.run_for(3 * DISK_IDLE_AFTER).unwrap();
    // A slow disk has two reads in flight, so the others queue.
    server.runner.world().inject(Fault::stall(COLD_READ_SLOW + Duration::from_millis(1)).on(OpKind::Read));
    let chunks_read = || server.storage_of(id).cold_totals().read_bytes / COLD_CHUNK_BYTES as u64;
    let _readers = many_readers(&server, id);
    server.runner.run_until(LIMIT, || chunks_read() >= 2).unwrap();
    let (before, until) = (chunks_read(), server.runner.io(0).now().after(Duration::from_millis(35)));
    while server.runner.io(0).now() < until {
        append(&server, other, numbered(1, 100)).unwrap();
        server.runner.run_for(Duration::from_millis(1)).unwrap();
    }
    // Allow the reads that were in flight, plus two at the throttled rate.
    let chunks = chunks_read() - before;
    assert!(chunks <= COLD_READS_MAX as u64 + 2, "{chunks}");
}

/// Each partition of a fetch waited 50 ms at most, so 32 of them had 14 times the rate.
#[test]
fn the_partitions_of_a_fetch_keep_to_the_rate_together() {
    let (server, id) = with_old_records(Some(RATE));
    produce(&server, another_log(&server, false), RATE / 100);
    server.runner.world().drop_page_cache();
    let (io, log) = (server.runner.io(0).clone(), server.log(id).unwrap());
    let fetches = async move {
        // Each part of the log stands for a partition. The client puts another one first each time.
        let (began, mut offsets, mut bytes) = (io.now(), Vec::from_iter((0..16).map(|part| 25 * part)), 0);
        for _ in 0..10 {
            let start = |(at, &offset)| {
                let (log, at_least_one) = (Rc::clone(&log), at == 0);
                let request = ReadRequest { offset, max_bytes: 1 << 20, at_least_one, once: false };
                io.spawn("partition", async move { log.read(request).await.unwrap() })
            };
            let reads = Vec::from_iter(offsets.iter().enumerate().map(start));
            for (offset, read) in offsets.iter_mut().zip(reads) {
                let slice = read.await;
                (*offset, bytes) = (slice.next_offset, bytes + slice.total_bytes);
            }
            offsets.rotate_left(1);
        }
        bytes as f64 / io.now().since(began).as_secs_f64() / RATE as f64
    };
    let rate = server.run(id, fetches).unwrap();
    assert!((0.4..1.3).contains(&rate), "{rate}");
}
