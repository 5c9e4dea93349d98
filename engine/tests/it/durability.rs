//! A topic's `durability` changes during appends, and then the power fails.
//!
//! A log that changes from `os` to `disk` under load must leave the unsynced journal even while batches keep
//! arriving. Otherwise it would acknowledge them as durable although they are not.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::{Durability, Log, LogOptions};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, Fault, OpKind, Prng, RunError, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchView;
use uuid::Uuid;

use crate::batch::{self, BatchId, id_of};
use crate::harness::{Server, engine_options, small_options};
use crate::{faults, seeds};

const ID: PartitionId = PartitionId { topic: Uuid::from_u128(6), index: 0 };

/// The clients' view of the log.
#[derive(Default)]
struct Known {
    next_id: Cell<BatchId>,
    /// Batches for which the durability was `disk` from the request until its acknowledgement.
    promised: RefCell<BTreeMap<i64, BatchId>>,
    /// Whether the durability is currently `disk`.
    durable: Cell<bool>,
    acked: Cell<usize>,
}

/// Options that keep records of any age, because retention is checked every second.
fn options(durability: Durability) -> Arc<LogOptions> {
    Arc::new(LogOptions { durability, retention_ms: None, ..small_options() })
}

async fn produce(io: Io, log: Rc<Log>, known: Rc<Known>, mut prng: Prng) {
    loop {
        let id = known.next_id.get();
        known.next_id.set(id + 1);
        let bytes = batch::build(id, 2, batch::value_bytes(&mut prng).min(5_000), 1_000, None);
        let Ok(appended) = log.append(bytes).await else { return };
        known.acked.set(known.acked.get() + 1);
        if known.durable.get() {
            known.promised.borrow_mut().insert(appended.base_offset, id);
        }
        io.sleep(Duration::from_micros(prng.below(300))).await;
    }
}

/// Switches the durability back and forth.
async fn administer(
    io: Io,
    server: Rc<thalweg_engine_core::storage::Storage>,
    known: Rc<Known>,
    mut prng: Prng,
) {
    loop {
        io.sleep(Duration::from_micros(prng.between(2_000, 40_000))).await;
        server.set_options(ID, options(Durability::Disk)).await.unwrap();
        known.durable.set(true);
        io.sleep(Duration::from_micros(prng.between(2_000, 40_000))).await;
        known.durable.set(false);
        let weaker = prng.pick(&[Durability::Os, Durability::Memory]);
        server.set_options(ID, options(weaker)).await.unwrap();
    }
}

/// Returns the number of durable acknowledgements that were checked.
fn change_and_crash(seed: u64) -> usize {
    let world = SimWorld::new(SimOptions::varied(seed));
    let mut prng = Prng::new(seed);
    let server = Server::start(&world, &engine_options(1));
    let storage = Rc::clone(server.storage_of(ID));
    let name = TopicPartition { topic: "dial".into(), partition: 0 };
    let create = async move { storage.create(&name, ID, options(Durability::Os)).await };
    let log = server.run(ID, create).unwrap().unwrap();
    let known = Rc::new(Known::default());
    let io = server.runner.io(0).clone();
    for _ in 0..prng.between(1, 4) {
        io.spawn("produce", produce(io.clone(), Rc::clone(&log), Rc::clone(&known), prng.fork())).detach();
    }
    let storage = Rc::clone(server.storage_of(ID));
    io.spawn("administer", administer(io.clone(), storage, Rc::clone(&known), prng.fork())).detach();
    world.crash_at(CrashPoint::OpIssued(world.ops_issued() + prng.between(50, 3_000)));
    let ended = server.runner.run_for(Duration::from_millis(prng.between(20, 400)));
    assert!(matches!(ended, Ok(()) | Err(RunError::Crashed { .. })), "{ended:?}");
    drop((log, io, server));

    let default_log_options = (*options(Durability::Os)).clone();
    let server =
        Server::start(&world.power_loss(), &EngineOptions { default_log_options, ..engine_options(1) });
    assert!(server.report.offline_partitions.is_empty(), "{:?}", server.report.offline_partitions);
    let found: BTreeMap<i64, BatchId> =
        server.read_all(ID).unwrap().unwrap().iter().map(|batch| identify(batch)).collect();
    for (offset, id) in &*known.promised.borrow() {
        assert_eq!(found.get(offset), Some(id), "the batch at {offset} was promised to stable storage");
    }
    let promised = known.promised.borrow().len();
    assert!(promised <= known.acked.get());
    promised
}

fn identify(batch: &[u8]) -> (i64, BatchId) {
    let view = BatchView::parse(batch).unwrap();
    (view.base_offset(), id_of(&view))
}

/// A checkpoint records a deletion of records that a power loss then removes from the journal. New records at
/// the same offsets must survive a kill before the next checkpoint. Returns whether the power loss removed
/// that many records.
fn delete_and_lose(seed: u64) -> bool {
    let world = SimWorld::new(SimOptions::new(seed));
    let mut prng = Prng::new(seed);
    let server = Server::start(&world, &engine_options(1));
    let (id, slow) = (faults::create(&server, 1), faults::create(&server, 2));
    let storage = Rc::clone(server.storage_of(id));
    server.run(id, async move { storage.set_options(id, options(Durability::Os)).await }).unwrap().unwrap();
    for number in 1..=5 {
        faults::append(&server, id, faults::numbered(number, 1_000)).unwrap();
        faults::append(&server, slow, faults::numbered(number, 1_000)).unwrap();
    }
    // The checkpoint has finished one log and waits for the other.
    let fault = world.inject(Fault::stall(Duration::from_secs(4)).on(OpKind::Sync).path("topic2-0"));
    server.runner.run_for(Duration::from_secs(7)).unwrap();
    for number in 6..=10 {
        faults::append(&server, id, faults::numbered(number, 1_000)).unwrap();
    }
    let log = server.log(id).unwrap();
    let log_start = server
        .run(id, async move { log.delete_records(Offset::new(-1)).await.map(Offset::get) })
        .unwrap()
        .unwrap();
    world.remove_fault(fault);
    server.runner.run_for(Duration::from_millis(prng.between(1_500, 3_000))).unwrap();
    drop(server);

    let world = world.power_loss();
    let server = Server::start(&world, &engine_options(1));
    let was_cut = server.log(id).unwrap().end().get() < log_start;
    let acked: Vec<_> = (11..=13).collect();
    for number in &acked {
        faults::append(&server, id, faults::numbered(*number, 1_000)).unwrap();
    }
    drop(server);
    let found = faults::ids(&Server::start(&world.process_kill(), &engine_options(1)), id);
    assert!(found.ends_with(&acked), "{found:?} is left, {acked:?} was acknowledged last");
    was_cut
}

#[test]
fn an_old_deletion_does_not_remove_records_appended_after_a_power_loss() {
    let cut = AtomicUsize::new(0);
    seeds::run(
        "durability::an_old_deletion_does_not_remove_records_appended_after_a_power_loss",
        100,
        |seed| {
            cut.fetch_add(usize::from(delete_and_lose(seed)), Ordering::Relaxed);
        },
    );
    assert!(cut.into_inner() > 0, "no power loss took what was deleted");
}

#[test]
fn records_acknowledged_after_a_change_to_disk_durability_survive_a_power_loss() {
    let tested = AtomicUsize::new(0);
    seeds::run(
        "durability::records_acknowledged_after_a_change_to_disk_durability_survive_a_power_loss",
        200,
        |seed| {
            tested.fetch_add(change_and_crash(seed), Ordering::Relaxed);
        },
    );
    assert!(tested.into_inner() > 0, "no promise was put to the test");
}

/// The checkpoint that a removal triggers must not release the partition's commits before the directory's
/// rename is durable. A power loss would restore the old name without the records.
#[test]
fn a_power_loss_during_a_removal_restores_the_partition_with_all_its_records() {
    // The rename may have reached the disk anyway, in which case the partition is gone.
    let is_back = (1..=10).filter(|seed| {
        let world = SimWorld::new(SimOptions::new(*seed));
        let server = Server::start(&world, &engine_options(1));
        let id = faults::create(&server, 1);
        let other = faults::create(&server, 2);
        for number in 1..=5 {
            faults::append(&server, id, faults::numbered(number, 1_000)).unwrap();
            faults::append(&server, other, faults::numbered(number, 1_000)).unwrap();
        }
        world.inject(Fault::stall(Duration::from_secs(20)).on(OpKind::Rename).path("topic1-0"));
        let storage = Rc::clone(server.storage_of(id));
        server.runner.io(0).spawn("remove", async move { storage.remove(id).await }).detach();
        server.runner.run_for(Duration::from_secs(8)).unwrap();
        drop(server);
        let server = Server::start(&world.power_loss(), &engine_options(1));
        assert_eq!(faults::ids(&server, other), [1, 2, 3, 4, 5]);
        let is_back = server.log(id).is_some();
        assert!(!is_back || faults::ids(&server, id) == [1, 2, 3, 4, 5], "seed {seed}");
        is_back
    });
    assert!(is_back.count() > 0, "no removal was interrupted");
}
