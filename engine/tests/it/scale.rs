//! Thousands of producers, partitions and segments: what is remembered, and what they cost the others.

use std::time::Duration;

use thalweg_engine_core::bounds::PRODUCER_STATE_BYTES;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions, ProducerBudget};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, engine_options};
use crate::replica::{Batch, Replica, idempotent, keeping, marker};

const CHECKPOINT: &str = "/data/thalweg-checkpoint.0";

fn large_segments() -> LogOptions {
    LogOptions { segment_bytes: 1 << 30, ..keeping() }
}

fn wait(server: &Server, seconds: u64) {
    server.runner.run_for(Duration::from_secs(seconds)).unwrap();
}

#[test]
fn a_retry_is_a_duplicate_after_12_000_other_producers_have_written() {
    let mut replica = Replica::new(large_segments());
    replica.copy(&Vec::from_iter((1..=12_001).map(|id| idempotent(id, 0))));
    for restarts in 0..3 {
        assert_eq!(replica.produce(idempotent(1, 0)), Ok(0), "after {restarts} restarts");
        replica = replica.restart();
    }
}

#[test]
fn at_the_memory_limit_only_new_producers_are_refused() {
    let replica = Replica::new(LogOptions { producer_id_expiration_ms: 60_000, ..keeping() });
    let (storage, budget) = (&replica.server.storages[0], ProducerBudget::new(2 * PRODUCER_STATE_BYTES));
    replica.copy(&[idempotent(1, 0)]);
    storage.set_producer_budget(&budget);
    replica.copy(&[idempotent(2, 0), idempotent(3, 0)]);
    assert_eq!(budget.used_bytes(), 3 * PRODUCER_STATE_BYTES, "a follower keeps all that its leader has");
    assert_eq!(replica.produce(idempotent(3, 0)), Ok(2));
    assert_eq!(replica.produce(idempotent(1, 1)), Ok(3));
    assert_eq!(replica.produce(Batch::Plain), Ok(4));
    assert_eq!(replica.produce(marker(9, false)), Ok(5));

    let other = create(&replica.server, 2);
    replica.server.log(other).unwrap().begin_epoch(1, true);
    for id in [replica.log.id(), other] {
        let refused = append(&replica.server, id, idempotent(4, 0).bytes().into());
        assert!(
            matches!(&refused, Err(AppendError::Io(why)) if why.to_string().contains("producer.state.bytes"))
        );
    }
    replica.wait(62);
    assert_eq!(replica.produce(idempotent(4, 0)), Ok(6), "the others have expired, and nothing was stored");
    assert_eq!(budget.used_bytes(), PRODUCER_STATE_BYTES);
    let storage = storage.clone();
    replica.run(async move |log| storage.remove(log.id()).await).unwrap();
    assert_eq!(budget.used_bytes(), 0);
}

#[test]
fn a_batch_in_flight_does_not_overtake_the_retry_of_a_refused_producer() {
    let replica = Replica::new(keeping());
    let storage = &replica.server.storages[0];
    storage.set_producer_budget(&ProducerBudget::new(PRODUCER_STATE_BYTES));
    let other = create(&replica.server, 2);
    replica.server.log(other).unwrap().begin_epoch(1, true);
    replica.log.begin_epoch(2, true);
    append(&replica.server, other, idempotent(1, 0).bytes().into()).unwrap();
    let produce =
        |sequence| append(&replica.server, replica.log.id(), idempotent(2, sequence).bytes().into());
    assert!(matches!(produce(0), Err(AppendError::Io(_))));
    let storage = storage.clone();
    replica.run(async move |_| storage.remove(other).await).unwrap();
    assert!(matches!(produce(1), Err(AppendError::Io(_))));
    assert_eq!([0, 1].map(|sequence| replica.produce(idempotent(2, sequence))), [Ok(0), Ok(1)]);
}

/// A broker whose checkpoint is large, because 12,000 producers have written to one of its partitions.
fn with_past_producers(world: &SimWorld) -> Server {
    let server = Server::start(world, &engine_options(1));
    let visited = create(&server, 1);
    server.set_options(visited, large_segments());
    let log = server.log(visited).unwrap();
    let io = server.runner.io(0).clone();
    let visits = async move {
        let visit = |id| {
            let log = log.clone();
            io.spawn("producer", async move { log.append(idempotent(id, 0).bytes().into()).await })
        };
        for task in Vec::from_iter((0..12_000).map(visit)) {
            task.await.unwrap();
        }
    };
    server.run(visited, visits).unwrap();
    wait(&server, 11);
    assert!(world.read_file(CHECKPOINT).unwrap().len() > 600_000);
    server
}

/// Appends one small record a second.
fn trickle(server: &Server, id: PartitionId, numbers: std::ops::Range<u64>) {
    for number in numbers {
        append(server, id, numbered(number, 100)).unwrap();
        wait(server, 1);
    }
}

#[test]
fn a_few_records_do_not_rewrite_the_state_of_past_producers_and_still_survive_a_power_loss() {
    for durability in [Durability::Disk, Durability::Os] {
        let world = SimWorld::new(SimOptions::new(1));
        let server = with_past_producers(&world);
        let ticks = create(&server, 2);
        server.set_options(ticks, LogOptions { durability, ..keeping() });
        trickle(&server, ticks, 1..16);
        let before = world.read_file(CHECKPOINT);
        trickle(&server, ticks, 16..60);
        // With `os`, the periodic sync makes them durable.
        wait(&server, 11);
        assert!(world.read_file(CHECKPOINT) == before, "{durability:?}");

        let restarted = Server::start(&world.fork(2).power_loss(), &engine_options(1));
        assert_eq!(ids(&restarted, ticks), Vec::from_iter(1..60), "{durability:?}");
        wait(&server, 300);
        assert!(
            world.read_file(CHECKPOINT) != before,
            "{durability:?}: the checkpoint is postponed for ever"
        );
    }
}

#[test]
fn a_removed_directory_goes_offline_although_checkpoints_are_postponed() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = with_past_producers(&world);
    let ticks = create(&server, 2);
    trickle(&server, ticks, 1..16);
    world.remove("/data").unwrap();
    let _ = append(&server, ticks, numbered(16, 100));
    wait(&server, 11);
    assert!(server.storages[0].volumes()[0].failure().is_some());
}

#[test]
fn deleted_records_do_not_wait_for_a_postponed_checkpoint() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = with_past_producers(&world);
    let log = server.storages[0].logs().remove(0);
    let id = log.id();
    server
        .run(id, async move { log.delete_records(Offset::new(5)).await.map(Offset::get) })
        .unwrap()
        .unwrap();
    wait(&server, 6);
    assert_eq!(server.log(id).unwrap().durable_log_start().get(), 5);
}

#[test]
fn reading_many_small_segments_takes_memory_in_proportion_to_their_size() {
    const PARTITIONS: u128 = 100;
    let (world, options) =
        (SimWorld::new(SimOptions::new(1)), EngineOptions { cache_bytes: 256 << 20, ..engine_options(1) });
    let server = Server::start(&world, &options);
    let partitions = Vec::from_iter((0..PARTITIONS).map(|topic| create(&server, topic)));
    for id in &partitions {
        append(&server, *id, numbered(1, 1000)).unwrap();
    }
    server.shutdown().unwrap();
    let server = Server::start(&world.process_kill(), &options);
    partitions.iter().for_each(|id| assert_eq!(ids(&server, *id), [1]));
    let bytes = server.storages[0].cache_bytes();
    assert!((partitions.len() * 1000..partitions.len() * (16 << 10)).contains(&bytes), "{bytes}");
}

/// The first append after a start reads the last page of the segment, under the lock that the deletion takes too.
#[test]
fn an_append_does_not_wait_until_hundreds_of_segments_are_deleted() {
    let replica = Replica::with(&[Batch::Plain; 1002]);
    replica.wait(30);
    let replica = replica.restart();
    replica.commit();
    let segments = || {
        let entries = replica.server.runner.io(0).driver().list_dir(&replica.log.directory()).unwrap();
        entries.iter().filter(|entry| entry.name.ends_with(".log")).count()
    };
    let before = segments();
    assert!(before > 150, "{before}");
    replica.delete_records(1000);
    while segments() == before {
        replica.server.runner.run_for(Duration::from_micros(200)).unwrap();
    }
    assert_eq!(replica.produce(Batch::Plain), Ok(1002));
    assert!(segments() > before / 2, "{} of {before} are left", segments());
    assert_eq!(replica.files(".log").len(), 1);
}
