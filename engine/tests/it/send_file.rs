//! Fetches from the page cache: when data is validated, and what a slow reader receives while its segment changes.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use crate::canary::Canary;
use nix::errno::Errno;
use thalweg_engine_core::bounds::{COLD_CHUNK_BYTES, READER_SILENT_AFTER, SPAN_LIFETIME};
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::{AlignedBuf, ListenOptions, OpenMode};
use thalweg_engine_core::log::{
    ColdTotals, Durability, FileRange, Isolation, Log, LogOptions, LogSlice, ReadRequest,
};
use thalweg_engine_core::reactor::Task;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, Prng, SimClient, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchBuilder;

use crate::faults::{append, create};
use crate::harness::{Server, engine_options, split};
use crate::seeds;

const BATCHES: i64 = 200;
const VALUE_BYTES: usize = 20_000;
const FETCH_BYTES: usize = 1 << 20;
const SEGMENT_NAME: &str = "00000000000000000000.log";
/// Long enough for the in-memory tail to be flushed and dropped.
const SETTLE: Duration = Duration::from_secs(60);

struct Rig {
    server: Server,
    id: PartitionId,
    options: EngineOptions,
}

fn log_options() -> LogOptions {
    LogOptions {
        segment_bytes: 3 << 20,
        retention_ms: None,
        file_delete_delay_ms: 20,
        ..LogOptions::default()
    }
}

impl Rig {
    /// A log that was written while its consumer was not fetching.
    fn new(seed: u64, durability: Durability, direct_bytes_min: u64) -> Rig {
        let world = SimWorld::new(SimOptions::new(seed));
        let default_log_options = LogOptions { durability, ..log_options() };
        let dirs = vec!["/data".into(), "/other".into()];
        let options = EngineOptions { dirs, default_log_options, direct_bytes_min, ..engine_options(1) };
        let server = Server::start(&world, &options);
        let rig = Rig { id: create(&server, 1), server, options };
        rig.server.set_options(rig.id, rig.options.default_log_options.clone());
        rig.log().note_fetch(Offset::ZERO);
        rig.server.runner.run_for(2 * READER_SILENT_AFTER).unwrap();
        rig.append(b'a');
        rig
    }

    fn usual() -> Rig {
        Rig::new(1, Durability::Disk, u64::MAX)
    }

    fn append(&self, filler: u8) {
        for number in 0..BATCHES {
            let batch =
                BatchBuilder::new().record(number, Some(&[number as u8 % 5]), Some(&[filler; VALUE_BYTES]));
            append(&self.server, self.id, batch.build().into()).unwrap();
        }
        self.server.runner.run_for(SETTLE).unwrap();
    }

    fn restarted(self) -> Rig {
        self.server.shutdown().unwrap();
        Rig { server: Server::start(&self.world().process_kill(), &self.options), ..self }
    }

    fn log(&self) -> Rc<Log> {
        self.server.log(self.id).unwrap()
    }

    fn world(&self) -> &SimWorld {
        self.server.runner.world()
    }

    fn totals(&self) -> ColdTotals {
        self.server.storage_of(self.id).cold_totals()
    }

    fn segment(&self) -> Vec<u8> {
        self.world().read_file(self.log().directory().join(SEGMENT_NAME)).unwrap()
    }

    /// Corrupts the segment at `position`, and drops the file from the page cache.
    fn damage(&self, position: usize) {
        self.world().corrupt(self.log().directory().join(SEGMENT_NAME), position as u64, 1).unwrap();
    }

    fn fetch(&self, offset: i64, isolation: Isolation) -> Result<(LogSlice, Option<FileRange>), ReadError> {
        let (log, request) =
            (self.log(), ReadRequest { offset, max_bytes: FETCH_BYTES, at_least_one: true, once: false });
        self.server.run(self.id, async move { log.fetch(request, isolation).await }).unwrap()
    }

    /// Starts to send a range to a client that has read nothing yet.
    fn send(&self, range: FileRange, send_buffer_bytes: usize) -> (SimClient, Task<io::Result<()>>) {
        let io = self.server.runner.io(0).clone();
        let options =
            ListenOptions { send_buffer_bytes: Some(send_buffer_bytes), ..ListenOptions::default() };
        let (listener, address) = io.driver().listen("127.0.0.1:0".parse().unwrap(), options).unwrap();
        let sending = self.server.runner.io(0).spawn("sender", async move {
            let (socket, _) = io.accept(listener).await?;
            io.driver().close_listener(listener);
            range.send(&io, &socket, |_| ()).await
        });
        let client = self.world().connect(address).unwrap();
        self.server.runner.run_for(Duration::from_millis(100)).unwrap();
        (client, sending)
    }

    fn receive(&self, client: &SimClient) -> Vec<u8> {
        let mut received = Vec::new();
        while !client.is_at_end() {
            received.extend(client.take_at_most(100_000));
            self.server.runner.run_for(Duration::from_millis(10)).unwrap();
        }
        received
    }

    /// The bytes that a consumer receives from `offset` until the end of the log or the first error.
    fn consume(&self, mut offset: i64) -> (Vec<u8>, Option<ReadError>) {
        let mut received = Vec::new();
        while offset < self.log().high_watermark().get() {
            let (slice, range) = match self.fetch(offset, Isolation::Uncommitted) {
                Ok(fetched) => fetched,
                Err(error) => return (received, Some(error)),
            };
            let before = received.len();
            received.extend(slice.bytes.concat());
            received
                .extend(range.map(|range| self.receive(&self.send(range, 256 << 10).0)).unwrap_or_default());
            assert!(received.len() - before == slice.total_bytes && slice.total_bytes <= FETCH_BYTES);
            offset = slice.next_offset;
        }
        (received, None)
    }
}

/// Whether `test` fails on a thread where the canary (an injected bug) is active.
fn finds(canary: Canary, test: fn()) -> bool {
    let run = move || {
        canary.activate();
        test();
    };
    std::thread::spawn(run).join().is_err()
}

#[test]
fn records_written_for_a_lagging_consumer_are_sent_without_a_read_or_a_validation() {
    for (durability, direct_bytes_min) in
        [(Durability::Disk, u64::MAX), (Durability::Disk, 1), (Durability::Os, u64::MAX)]
    {
        let rig = Rig::new(1, durability, direct_bytes_min);
        let ((received, error), totals) = (rig.consume(0), rig.totals());
        assert!(error.is_none() && split(&received) == rig.server.read_all(rig.id).unwrap().unwrap());
        assert_eq!((totals.validated_bytes, totals.fetched_from_disk_bytes), (0, 0), "{durability:?}");
        assert_eq!(totals.fetched_from_memory_bytes, received.len() as u64);
        assert!(totals.sent_from_file_bytes > received.len() as u64 * 95 / 100, "{totals:?}");
    }
}

/// Several of the batches start in the page that two chunks of the tail share.
#[test]
fn small_batches_are_sent_from_their_file_too() {
    let rig = Rig::usual();
    for number in 0..4_000 {
        let batch = BatchBuilder::new().record(number, None, Some(&[b'c'; 500]));
        append(&rig.server, rig.id, batch.build().into()).unwrap();
    }
    rig.server.runner.run_for(SETTLE).unwrap();
    let (bytes, totals) = (rig.consume(BATCHES).0.len() as u64, rig.totals());
    assert!(totals.validated_bytes == 0 && totals.sent_from_file_bytes > bytes * 9 / 10, "{totals:?}");
}

#[test]
fn a_fetch_from_any_offset_starts_with_its_batch() {
    let rig = Rig::usual();
    let all = rig.server.read_all(rig.id).unwrap().unwrap();
    for offset in [1, 2, 3, 4, 155, 156, 157, 199] {
        assert!(split(&rig.consume(offset).0) == all[offset as usize..], "{offset}");
    }
    assert_eq!(rig.totals().validated_bytes, 0);
}

#[test]
fn records_from_the_disk_are_validated_once_and_then_sent_from_the_page_cache() {
    let rig = Rig::usual().restarted();
    rig.world().drop_page_cache();
    let (before, (first, _), once) = (rig.totals(), rig.consume(0), rig.totals());
    let bytes = first.len() as u64;
    assert_eq!(once.validated_bytes - before.validated_bytes, bytes);
    assert!(once.fetched_from_disk_bytes.min(once.sent_from_file_bytes) > bytes * 9 / 10, "{once:?}");
    assert!(once.read_bytes - before.read_bytes < bytes * 105 / 100, "{once:?}");
    assert!(rig.consume(0).0 == first);
    let twice = rig.totals();
    assert_eq!(
        (twice.validated_bytes, twice.fetched_from_disk_bytes),
        (once.validated_bytes, once.fetched_from_disk_bytes)
    );
    assert!(twice.sent_from_file_bytes - once.sent_from_file_bytes > bytes * 9 / 10, "{twice:?}");
}

#[test]
fn small_fetches_share_a_copy_and_rarely_need_a_worker() {
    let rig = Rig::usual().restarted();
    rig.world().drop_page_cache();
    let storage = rig.server.storage_of(rig.id);
    let replay = || {
        let (log, before) = (rig.log(), rig.totals());
        let fetches = async move {
            for offset in 0..BATCHES {
                // The second request is what a fetch has left for its next partition.
                for (offset, max_bytes, at_least_one) in [(offset, 21_000, true), (offset + 1, 900, false)] {
                    let request = ReadRequest { offset, max_bytes, at_least_one, once: false };
                    let slice = log.fetch(request, Isolation::Uncommitted).await.unwrap().0;
                    assert_eq!(slice.next_offset, offset + i64::from(at_least_one));
                }
            }
        };
        rig.server.run(rig.id, fetches).unwrap();
        let (after, bytes) = (rig.totals(), BATCHES as f64 * VALUE_BYTES as f64);
        [after.read_bytes - before.read_bytes, after.validated_bytes - before.validated_bytes]
            .map(|count| count as f64 / bytes)
    };
    let [read, validated] = replay();
    assert!(read < 2.5 && (1.0..1.01).contains(&validated), "{read} and {validated}");
    let misses = storage.cache_hits_and_misses().1;
    assert!(misses < BATCHES as u64 / 8, "{misses}");
    rig.world().inject(Fault::error(Errno::EIO).on(OpKind::Read).path(".log"));
    let copies = storage.cache_hits_and_misses().0;
    let [read, validated] = replay();
    assert!(read < 1.1 && validated < 0.001, "{read} and {validated}");
    let copies = storage.cache_hits_and_misses().0 - copies;
    assert!(copies < BATCHES as u64 / 4, "{copies}");
}

#[test]
fn cached_records_are_validated_again_after_ten_minutes() {
    let rig = Rig::usual();
    assert!(rig.server.storage_of(rig.id).cache_bytes() > 0);
    rig.server.runner.run_for(SPAN_LIFETIME - SETTLE).unwrap();
    let (bytes, totals) = (rig.consume(0).0.len() as u64, rig.totals());
    assert_eq!((totals.validated_bytes, totals.fetched_from_disk_bytes), (bytes, 0));
}

/// A consumer with TLS gets copies. The last page that is still cached makes the kernel load the evicted ones after it.
#[test]
fn damage_that_the_readahead_of_a_copy_loads_is_not_served() {
    let (rig, position) = (Rig::usual(), 2_000_000);
    let (intact, io) = (rig.segment(), rig.server.runner.io(0).clone());
    rig.damage(position);
    let path = rig.log().directory().join(SEGMENT_NAME);
    // With its readahead, this caches five chunks.
    let cache_start = async move {
        let file = io.open(&path, OpenMode::Buffered).await.unwrap();
        file.read_at(AlignedBuf::zeroed(COLD_CHUNK_BYTES), COLD_CHUNK_BYTES, 0).await.0.unwrap();
    };
    rig.server.run(rig.id, cache_start).unwrap();
    let (mut received, mut offset) = (Vec::new(), 0);
    let (error, validated_bytes) = loop {
        // A read that fails validates the batches around the damage.
        let validated_bytes = rig.totals().validated_bytes;
        let (log, request) =
            (rig.log(), ReadRequest { offset, max_bytes: 100_000, at_least_one: true, once: false });
        match rig.server.run(rig.id, async move { log.read(request).await }).unwrap() {
            Ok(slice) => (received, offset) = ([received, slice.bytes.concat()].concat(), slice.next_offset),
            Err(error) => break (error, validated_bytes),
        }
        assert!(received == intact[..received.len()], "the damage is served");
    };
    assert!(matches!(error, ReadError::Corrupt(_)) && received.len() > position - 2 * VALUE_BYTES);
    assert!(validated_bytes < position as u64 / 2, "the cached start was validated");
}

/// Readahead reloads the corrupt page before a fetch needs it, so the page looks as if it had never been evicted.
#[test]
fn damage_on_the_disk_is_not_served_after_the_page_cache_was_dropped() {
    for position in (500..3_000_000).step_by(330_000) {
        for has_been_read in [false, true] {
            let rig = Rig::usual();
            let intact = rig.segment();
            if has_been_read {
                rig.server.read_all(rig.id).unwrap().unwrap();
            }
            rig.damage(position);
            for _ in 0..3 {
                let (received, error) = rig.consume(0);
                let common = received.len().min(intact.len());
                assert!(received[..common] == intact[..common], "damage at byte {position} is served");
                assert!(received.len() > position || matches!(error, Some(ReadError::Corrupt(_))));
            }
        }
    }
}

#[test]
fn a_response_that_is_evicted_and_damaged_while_it_is_sent_ends_before_the_damage() {
    // Corrupt the payload, and the batch's offset and epoch, which no CRC covers.
    for within_batch in [1_000, 7, 15] {
        for is_read_by_another in [false, true] {
            let rig = Rig::usual();
            let intact = rig.segment();
            let position = 30 * split(&intact)[0].len() + within_batch;
            let (client, sending) =
                rig.send(rig.fetch(0, Isolation::Uncommitted).unwrap().1.unwrap(), 100_000);
            rig.damage(position);
            if is_read_by_another {
                rig.consume(0);
            }
            let received = rig.receive(&client);
            assert!(received.len() < position && received == intact[..received.len()]);
            assert!(rig.server.run(rig.id, sending).unwrap().is_err());
            assert!(matches!(rig.consume(0).1, Some(ReadError::Corrupt(_))));
        }
    }
}

#[test]
fn records_above_the_high_watermark_are_not_sent_from_their_file() {
    let rig = Rig::usual();
    rig.log().set_external_high_watermark(true);
    rig.append(b'b');
    assert_eq!(rig.log().high_watermark().get(), BATCHES);
    let (slice, range) = rig.fetch(BATCHES, Isolation::Replica).unwrap();
    assert!(slice.total_bytes > FETCH_BYTES / 2 && range.is_none());
    assert!(rig.fetch(BATCHES - 20, Isolation::Replica).unwrap().0.next_offset <= BATCHES);
}

#[test]
fn writes_that_producers_wait_for_bypass_the_page_cache_while_no_reader_lags() {
    let rig = Rig::new(1, Durability::Disk, 1).restarted();
    rig.server.set_options(rig.id, log_options());
    rig.append(b'b');
    let bytes = rig.consume(BATCHES + 100).0.len() as u64;
    let totals = rig.totals();
    assert!(totals.validated_bytes == bytes && totals.fetched_from_disk_bytes > bytes / 2, "{totals:?}");
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Eviction,
    Retention,
    Removal,
    Truncation,
    FullTruncation,
    Compaction,
    Move,
}

/// A client reads nothing until the change is complete. By then, the socket buffer holds all or part of its response.
fn change_while_sending(seed: u64, change: Change, send_buffer_bytes: usize) {
    let prng = &mut Prng::new(seed);
    let rig = Rig::new(seed, prng.pick(&[Durability::Disk, Durability::Os]), u64::MAX);
    let (intact, offset) = (split(&rig.segment()), prng.below(100) as i64);
    let (slice, range) = rig.fetch(offset, Isolation::Uncommitted).unwrap();
    let (client, sending) = rig.send(range.unwrap(), send_buffer_bytes);
    let (log, storage, end) = (rig.log(), Rc::clone(rig.server.storage_of(rig.id)), offset + 10);
    let elsewhere = if log.directory().starts_with("/data") { "/other" } else { "/data" };
    let changing = async move {
        match change {
            Change::Eviction => (),
            Change::Retention => drop(log.delete_records(Offset::new(BATCHES)).await.unwrap().get()),
            Change::Removal => storage.remove(log.id()).await.unwrap(),
            Change::Truncation => drop(log.truncate_to(Offset::new(end)).await.unwrap().get()),
            Change::FullTruncation => log.truncate_fully_and_start_at(Offset::ZERO).await.unwrap(),
            Change::Compaction => {
                let options = LogOptions { compact: true, min_cleanable_dirty_ratio: 0.1, ..log_options() };
                storage.set_options(log.id(), options.into()).await.unwrap();
            }
            Change::Move => storage.relocate(log.id(), elsewhere.as_ref()).await.unwrap(),
        }
    };
    let (path, before) = (rig.log().directory().join(SEGMENT_NAME), rig.segment());
    rig.server.run(rig.id, changing).unwrap();
    match change {
        Change::Truncation | Change::FullTruncation => rig.append(b'b'),
        _ => rig.server.runner.run_for(SETTLE).unwrap(),
    }
    if matches!(change, Change::Eviction) || prng.chance(0.3) {
        rig.world().drop_page_cache();
    }
    assert!(
        matches!(change, Change::Eviction) || rig.world().read_file(path) != Some(before),
        "{change:?} did nothing"
    );
    let received = [slice.bytes.concat(), rig.receive(&client)].concat();
    assert!(received == intact[offset as usize..slice.next_offset as usize].concat(), "{change:?}");
    rig.server.run(rig.id, sending).unwrap().unwrap();
}

#[test]
fn a_segment_that_changes_while_it_is_sent_yields_the_bytes_that_were_fetched() {
    use Change::*;
    seeds::run("send_file::a_segment_that_changes", 28, |seed| {
        let change =
            [Eviction, Retention, Removal, Truncation, FullTruncation, Compaction, Move][seed as usize % 7];
        change_while_sending(seed, change, [100_000, 2 * FETCH_BYTES][seed as usize % 2]);
    });
}

#[test]
fn the_tests_detect_each_bug_when_its_fix_is_disabled() {
    if !Canary::ARE_BUILT_IN {
        return crate::report_skipped("canaries need debug assertions");
    }
    assert!(finds(
        Canary::EvictedPagesTrusted,
        damage_on_the_disk_is_not_served_after_the_page_cache_was_dropped
    ));
    assert!(finds(Canary::EvictedPagesTrusted, damage_that_the_readahead_of_a_copy_loads_is_not_served));
    let evicted = a_response_that_is_evicted_and_damaged_while_it_is_sent_ends_before_the_damage;
    assert!(finds(Canary::EvictedRangeNotValidated, evicted));
    assert!(finds(Canary::SentPagesTruncated, || change_while_sending(
        1,
        Change::Truncation,
        2 * FETCH_BYTES
    )));
}
