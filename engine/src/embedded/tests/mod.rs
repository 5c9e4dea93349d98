//! The handles over a shard on the simulated driver, which can lose power and fail syncs. `tests/it/embedded.rs` has the
//! tests on real threads and disks.

mod backup;
mod crash;
mod many_logs;
mod missing;
mod model;
mod observer;
mod offsets;
mod operations;
mod removals;
mod rewriting;
mod snapshot;

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::log::{AppendOptions, Log, Origin, TransactionMarker, compress_batch};
use thalweg_engine_core::recovery::{RecoveryOptions, recover};
use thalweg_engine_core::runtime::{Hosting, ShardContext, seeds};
use thalweg_engine_core::storage::Storage;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimRunner, SimWorld};
use thalweg_protocol::batch::{BatchBuilder, Codec};

use super::shard::{Shard, Shared};
use super::{Engine, Error, LogHandle, Options, Pending, Record};

const LIMIT: Duration = Duration::from_secs(600);

struct Machine {
    runner: SimRunner,
    storage: Rc<Storage>,
    engine: Engine,
}

impl Machine {
    fn start(world: &SimWorld, options: Options) -> Machine {
        Machine::try_start(world, options).unwrap()
    }

    /// None if the machine crashes during recovery.
    fn try_start(world: &SimWorld, options: Options) -> Option<Machine> {
        world.make_dirs("/data").unwrap();
        let (runner, settings) = (SimRunner::new(world, 1), options.for_engine("/data".as_ref()));
        let io = runner.io(0).clone();
        let open = async move {
            let recovery = RecoveryOptions {
                dirs: settings.dirs.clone(),
                failed_dirs: Vec::new(),
                journals: 1,
                options: Arc::new(settings.default_log_options.clone()),
                memory_bytes_max: 1 << 20,
            };
            let seed = seeds(&settings, &recover(&io, &recovery).await.unwrap()).remove(0);
            Storage::open_with(Hosting::Embedded.first_file(), &io, seed).await.unwrap()
        };
        let (opened, io) = (runner.run(0, LIMIT, open), runner.io(0));
        if world.is_dead() {
            io.shutdown();
            return None;
        }
        let storage = opened.unwrap();
        let shared = Arc::new(Shared::new(options));
        let context =
            ShardContext { id: ShardId(0), shards: 1, io: io.clone(), storage: Rc::clone(&storage) };
        io.spawn("shard", Shard::new(&context, Arc::clone(&shared)).serve()).detach();
        Some(Machine { runner, storage, engine: Engine::without_threads(shared) })
    }

    fn new(seed: u64) -> Machine {
        Machine::start(&SimWorld::new(SimOptions::new(seed)), Options::default())
    }

    /// Runs the machine up to the moment at which the result arrives.
    fn wait<T: 'static>(&self, pending: Pending<T>) -> Result<T, Error> {
        self.runner.run(0, LIMIT, pending).unwrap()
    }

    fn log(&self, name: &str) -> LogHandle {
        self.wait(self.engine.log_async(name, 0)).unwrap()
    }

    /// The offsets and values of one read.
    fn read(&self, log: &LogHandle, offset: u64) -> Vec<(u64, String)> {
        let records = self.wait(log.read(offset, usize::MAX)).unwrap().into_iter();
        records
            .map(|record| (record.offset, String::from_utf8(record.value.unwrap().into()).unwrap()))
            .collect()
    }

    /// Writes to the log as a broker does.
    fn as_broker(&self, log: &LogHandle, write: impl AsyncFnOnce(Rc<Log>) + 'static) {
        let log = self.storage.log(log.id).unwrap();
        self.runner.run(0, LIMIT, async move { write(log).await }).unwrap();
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.runner.io(0).shutdown();
    }
}

fn is_ready<T>(pending: &mut Pending<T>) -> Option<Result<T, Error>> {
    match Pin::new(pending).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

/// Cuts the power at the moment of an acknowledgement, with later appends in flight. Returns whether the acknowledged
/// appends have survived.
fn survives_power_loss(options: SimOptions) -> bool {
    let acknowledged = 1 + options.seed as usize % 12;
    let machine = Machine::start(&SimWorld::new(options), Options::default());
    let log = machine.log("events");
    let value = |append: usize| format!("{append:03000}");
    let append = |append: usize| log.append([Record::new(value(append)), Record::new(value(append))]);
    for number in 0..acknowledged - 1 {
        machine.wait(append(number)).unwrap();
    }
    let last = append(acknowledged - 1);
    machine.runner.settle().unwrap();
    (acknowledged..acknowledged + 5).for_each(|number| drop(append(number)));
    assert_eq!(machine.wait(last).unwrap(), 2 * (acknowledged as u64 - 1));

    let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
    let found = machine.read(&machine.log("events"), 0);
    assert!(found.iter().enumerate().all(|(at, record)| *record == (at as u64, value(at / 2))));
    assert_eq!(found.len() % 2, 0, "half of an append has survived");
    found.len() >= 2 * acknowledged
}

#[test]
fn acknowledged_appends_survive_a_power_loss_as_a_whole() {
    for seed in 0..12 {
        assert!(survives_power_loss(SimOptions::new(seed)), "seed {seed}");
    }
}

#[test]
fn an_append_is_neither_acknowledged_nor_visible_before_its_write_completes() {
    let machine = Machine::new(1);
    let log = machine.log("events");
    machine.runner.world().inject(Fault::stall(Duration::from_secs(3)).on(OpKind::Write).path("journal"));
    let (mut append, mut waiter) = (log.append([Record::new("a")]), log.wait_for(0));
    machine.runner.run_for(Duration::from_secs(2)).unwrap();
    assert!(is_ready(&mut append).is_none() && is_ready(&mut waiter).is_none());
    assert_eq!((machine.wait(log.offsets()).unwrap(), machine.read(&log, 0)), (0..0, Vec::new()));
    assert_eq!((machine.wait(append).unwrap(), machine.wait(waiter).unwrap()), (0, 1));
}

#[test]
fn a_deleted_prefix_stays_deleted_after_a_power_loss() {
    for seed in 0..4 {
        let machine = Machine::new(seed);
        let log = machine.log("events");
        machine.wait(log.append(["a", "b", "c"].map(Record::new))).unwrap();
        machine.wait(log.delete_before(2)).unwrap();
        let machine = Machine::start(&machine.runner.world().power_loss(), Options::default());
        let log = machine.log("events");
        assert_eq!(
            (machine.wait(log.offsets()).unwrap(), machine.read(&log, 2)),
            (2..3, vec![(2, "c".into())])
        );
    }
}

#[test]
fn appends_in_flight_share_their_writes() {
    let machine = Machine::new(1);
    let logs = ["a", "b", "c", "d"].map(|name| machine.log(name));
    let before = machine.runner.world().ops_issued();
    let appends: Vec<_> = (0..400).map(|number| logs[number % 4].append([Record::new("x")])).collect();
    for (number, append) in appends.into_iter().enumerate() {
        assert_eq!(machine.wait(append).unwrap(), number as u64 / 4);
    }
    let operations = machine.runner.world().ops_issued() - before;
    assert!(operations < 20, "{operations} disk operations");
}

#[test]
fn threads_whose_appends_share_a_group_wait_only_for_their_own() {
    let machine = Machine::new(1);
    let (paused, free) = (machine.log("paused"), machine.log("free"));
    let log = machine.storage.log(paused.id).unwrap();
    let pause = machine.runner.run(0, LIMIT, async move { log.lock_appends().await }).unwrap();
    let [first, second, third, fourth] = [&paused, &free, &paused, &free].map(|log| {
        let append = log.append([Record::new("a")]);
        std::thread::spawn(move || append.wait().unwrap())
    });
    std::thread::sleep(Duration::from_millis(50));
    machine.runner.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(machine.wait(free.offsets()).unwrap(), 0..2);
    assert_eq!([second, fourth].map(|thread| thread.join().unwrap()), [0, 1]);
    assert!(!first.is_finished() && !third.is_finished());
    drop(pause);
    machine.wait(paused.sync()).unwrap();
    assert_eq!([first, third].map(|thread| thread.join().unwrap()), [0, 1]);
}

#[test]
fn an_append_has_no_records_of_a_refused_or_nested_one() {
    let machine = Machine::new(1);
    let log = machine.log("events");
    drop(log.append([Record::new("a")]));
    assert!(machine.wait(log.append([0, -1].map(|ms| Record::new("refused").timestamp_ms(ms)))).is_err());
    let records = ["c", "d"].into_iter().inspect(|_| drop(log.append([Record::new("b")])));
    machine.wait(log.append(records.map(Record::new))).unwrap();
    assert_eq!(machine.read(&log, 0).into_iter().map(|(_, value)| value).collect::<String>(), "abbcd");
}

#[test]
fn a_full_buffer_blocks_the_appending_thread_until_the_disk_catches_up() {
    let machine = Machine::start(&SimWorld::new(SimOptions::new(1)), Options::default().buffer_bytes(1));
    let log = machine.log("events");
    let (first, other) = (log.append([Record::new("a")]), log.clone());
    let blocked = std::thread::spawn(move || other.append([Record::new("b")]));
    std::thread::sleep(Duration::from_millis(50));
    assert!(!blocked.is_finished());
    assert_eq!(machine.wait(first).unwrap(), 0);
    assert_eq!(machine.wait(blocked.join().unwrap()).unwrap(), 1);
}

#[test]
fn a_failed_sync_fails_appends_and_waits_but_not_reads() {
    let machine = Machine::new(1);
    let log = machine.log("events");
    machine.wait(log.append([Record::new("a")])).unwrap();
    let waiter = log.wait_for(1);
    machine.runner.world().inject(Fault::error(Errno::EIO).on(OpKind::Write).path("journal").nth(1));
    for _ in 0..2 {
        assert!(matches!(machine.wait(log.append([Record::new("b")])), Err(Error::Fenced(_))));
    }
    assert!(matches!(machine.wait(waiter), Err(Error::Fenced(_))));
    assert!(matches!(machine.wait(log.delete_before(1)), Err(Error::Fenced(_))));
    assert!(matches!(machine.wait(machine.engine.log_async("other", 0)), Err(Error::Fenced(_))));
    assert_eq!(machine.read(&log, 0), [(0, "a".into())]);
}

#[test]
fn a_dropped_wait_ends_on_the_shard() {
    let machine = Machine::new(1);
    let log = machine.log("events");
    let users = || Rc::strong_count(&machine.storage.log(log.id).unwrap());
    let (before, waiter) = (users(), log.wait_for(0));
    machine.runner.settle().unwrap();
    assert!(users() > before);
    drop(waiter);
    machine.runner.settle().unwrap();
    assert_eq!(users(), before);
}

/// Appends one record in a producer's transaction.
async fn append_transactional(log: &Rc<Log>, producer_id: i64, sequence: i32, value: &str) {
    let batch = BatchBuilder::new().producer(producer_id, 0, sequence).transactional();
    let batch = batch.record(1, None, Some(value.as_bytes())).build();
    log.append_with(
        Origin::Producer(log.verification_guard(producer_id)),
        batch.into(),
        &AppendOptions::DEFAULT,
    )
    .await
    .unwrap();
}

async fn end_transaction(log: &Rc<Log>, producer_id: i64, commits: bool) {
    log.end_transaction(TransactionMarker { producer_id, epoch: 0, coordinator_epoch: 0, commits }, false)
        .await
        .unwrap();
}

#[test]
fn reads_skip_aborted_transactions_and_markers_and_stop_at_an_open_transaction() {
    let machine = Machine::new(1);
    let log = machine.log("events");
    machine.as_broker(&log, async |log| {
        append_transactional(&log, 7, 0, "aborted").await;
        append_transactional(&log, 8, 0, "committed").await;
        end_transaction(&log, 7, false).await;
        end_transaction(&log, 8, true).await;
        append_transactional(&log, 7, 1, "later").await;
        end_transaction(&log, 7, true).await;
    });
    assert_eq!(machine.read(&log, 0), [(1, "committed".into()), (4, "later".into())]);
    let small = machine.wait(log.read(2, 1)).unwrap();
    assert_eq!((small.len(), small[0].offset, small.next_offset()), (1, 4, 5));
    let rest = machine.wait(log.read(5, 1)).unwrap();
    assert_eq!((rest.len(), rest.next_offset()), (0, 6));
    assert!(
        matches!(machine.wait(log.truncate(5)), Err(Error::InvalidArgument(text)) if text.contains("inside a transaction"))
    );

    machine.as_broker(&log, async |log| append_transactional(&log, 8, 1, "open").await);
    assert_eq!(machine.read(&log, 4), [(4, "later".into())]);
    assert!(matches!(machine.wait(log.read(6, 1)), Err(Error::OpenTransaction(6))));
    assert!(matches!(machine.wait(log.wait_for(6)), Err(Error::OpenTransaction(6))));
    assert!(matches!(machine.wait(log.append([Record::new("hidden")])), Err(Error::OpenTransaction(6))));
}

#[test]
fn reads_start_inside_compressed_and_compacted_batches() {
    let machine = Machine::new(1);
    let log = machine.log("events");
    let codecs = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
    machine.as_broker(&log, async move |log| {
        for codec in codecs {
            let mut batch = BatchBuilder::new();
            for (delta, value) in [(0, "a"), (2, "b"), (3, "c")] {
                batch.push_at(delta, 1, None, Some(value.as_bytes()), &[]);
            }
            let batch = compress_batch(log.io(), &batch.build(), codec).await.unwrap();
            log.append(Bytes::from(batch)).await.unwrap();
        }
    });
    for base in (0..).step_by(4).take(codecs.len()) {
        assert_eq!(machine.read(&log, base + 1)[..2], [(base + 2, "b".into()), (base + 3, "c".into())]);
    }
}

#[test]
fn each_example_of_the_readme_is_a_doc_test() {
    let read = |path| std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let (readme, sources) = (read("../README.md"), read("src/lib.rs") + &read("../server/src/lib.rs"));
    let lines = sources.lines().filter_map(|line| line.strip_prefix("//!"));
    let lines = lines.map(|line| line.strip_prefix(' ').unwrap_or(line));
    let docs: String = lines.filter(|line| !line.starts_with("# ")).flat_map(|line| [line, "\n"]).collect();
    let examples: Vec<_> =
        readme.split("```rust\n").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect();
    assert!(!examples.is_empty());
    for example in examples {
        assert!(docs.contains(&format!("```\n{example}```")), "no doc test has this code:\n{example}");
    }
}
