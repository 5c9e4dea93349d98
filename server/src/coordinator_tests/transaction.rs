//! Transactions on a simulated disk, including a full disk and power loss.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{self, Identity, OffsetQuery};
use thalweg_coordinator::transaction::{
    Producer, TransactionError, TransactionalProducer, add_partitions, commit_offsets, end, initialize,
    verification_guards,
};
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::log::{AppendOptions, Appended, Log, Origin, VerificationGuard};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, SimOptions, SimWorld};
use thalweg_metadata::{TopicRef, TopicSpec};
use thalweg_protocol::batch::BatchBuilder;

use super::{Rig, committed, long_topic};
use crate::broker::ShardServices;

const TOPIC: StrBytes = StrBytes::from_static_str("t");
const ID: StrBytes = StrBytes::from_static_str("id");

fn log(shard: &ShardServices) -> Rc<Log> {
    shard.storage.log(shard.metadata.image().partition(&TOPIC, 0).unwrap()).unwrap()
}

async fn write(
    shard: &ShardServices,
    producer: Producer,
    sequence: i32,
    value: &[u8],
) -> Result<Appended, AppendError> {
    let batch = BatchBuilder::new().producer(producer.id, producer.epoch, sequence).transactional();
    let batch = batch.record(1, None, Some(value)).build();
    log(shard)
        .append_with(
            Origin::Producer(Some(VerificationGuard::BY_EPOCH)),
            batch.into(),
            &AppendOptions::DEFAULT,
        )
        .await
        .map_err(|failure| failure.error)
}

/// A transaction with one record, in a topic of that durability.
async fn begin(shard: &Rc<ShardServices>, durability: &str) -> Producer {
    shard.transactions.ensure_topic().await.unwrap();
    let configs = vec![("durability".to_owned(), Some(durability.to_owned()))];
    let spec = TopicSpec { configs, ..TopicSpec::with_defaults(TOPIC.to_string()) };
    shard.control_plane.auto_create_topics(vec![spec]).await.remove(0).unwrap();
    shard.transactions.start();
    let producer = initialize(&shard.transactions, ID, 600_000, None).await.unwrap();
    add_partitions(&shard.transactions, ID, producer, vec![(TOPIC, 0)]).await.unwrap();
    write(shard, producer, 0, b"value").await.unwrap();
    producer
}

/// The first batch is refused before its append, as if the coordinator were unavailable, and the second one
/// is verified.
#[test]
fn a_batch_does_not_overtake_one_whose_verification_failed() {
    for bumps_epoch in [false, true] {
        let rig = Rig::start(&SimWorld::new(SimOptions::new(1)));
        rig.run(async move |shard| {
            begin(&shard, "disk").await;
            let id = StrBytes::from_static_str("other");
            let producer = initialize(&shard.transactions, id.clone(), 600_000, None).await.unwrap();
            let produce = async |id: &StrBytes, sequence| {
                let batches = [(log(&shard).id(), sequence)];
                let guards =
                    verification_guards(&shard.transactions, id.clone(), producer, &batches, bumps_epoch);
                let guard = guards.await[0].ok()?;
                let batch =
                    BatchBuilder::new().producer(producer.id, producer.epoch, sequence).transactional();
                let batch = batch.record(1, None, None).build();
                Some(
                    log(&shard)
                        .append_with(Origin::Producer(guard), batch.into(), &AppendOptions::DEFAULT)
                        .await
                        .is_ok(),
                )
            };
            add_partitions(&shard.transactions, id.clone(), producer, vec![(TOPIC, 0)]).await.unwrap();
            assert_eq!(produce(&ID, 0).await, None);
            for (sequence, is_appended) in [(1, false), (0, true), (1, true)] {
                assert_eq!(produce(&id, sequence).await, Some(is_appended), "sequence {sequence}");
            }
        });
    }
}

#[test]
fn a_producer_continues_after_its_transaction_timed_out() {
    let rig = Rig::start(&SimWorld::new(SimOptions::new(1)));
    rig.run(async |shard| {
        begin(&shard, "disk").await;
        let producer = initialize(&shard.transactions, ID, 1_000, None).await.unwrap();
        add_partitions(&shard.transactions, ID, producer, vec![(TOPIC, 0)]).await.unwrap();
        shard.io.sleep(Duration::from_secs(30)).await;
        let commit = end(&shard.transactions, ID, producer, true, true).await;
        assert_eq!(commit, Err(TransactionError::InvalidState));
        let next = end(&shard.transactions, ID, producer, false, true).await.unwrap();
        assert_eq!(next, Producer { epoch: producer.epoch + 1, ..producer });
        add_partitions(&shard.transactions, ID, next, vec![(TOPIC, 0)]).await.unwrap();
        end(&shard.transactions, ID, next, true, true).await.unwrap();
    });
}

const GROUP: StrBytes = StrBytes::from_static_str("g");

/// Commits an offset of `TOPIC` and one of the long topic in the producer's transaction.
async fn commit_pending(shard: &ShardServices, producer: Producer) {
    let writer = TransactionalProducer { id: ID, producer, bumps_epoch: true };
    let offsets = vec![(TOPIC, 0, committed("")), (long_topic(), 0, committed(""))];
    let nobody = Identity { generation: -1, ..Identity::default() };
    commit_offsets(&shard.transactions, GROUP, nobody, writer, offsets).await.unwrap();
}

async fn delete_long_topic(shard: &ShardServices) {
    let topic = TopicRef::Name(long_topic().to_string());
    shard.control_plane.delete_topics(vec![topic], Duration::ZERO).await.remove(0).unwrap();
}

/// Commits the transaction, and returns the topics for which the group then has an offset.
async fn topics_after_commit(shard: Rc<ShardServices>, producer: Producer) -> Vec<StrBytes> {
    end(&shard.transactions, ID, producer, true, true).await.unwrap();
    shard.io.sleep(Duration::from_secs(1)).await;
    let fetched = group::fetch(&shard.groups, GROUP, OffsetQuery::default()).await.unwrap();
    fetched.into_iter().map(|(topic, ..)| topic).collect()
}

#[test]
fn deleting_a_topic_deletes_its_pending_transactional_offsets() {
    for (restarts, misses_tombstone) in [(false, false), (true, false), (true, true)] {
        let world = SimWorld::new(SimOptions::new(1));
        let mut rig = Rig::start(&world);
        rig.create_long_topic();
        let producer = rig.run(async move |shard| {
            let producer = begin(&shard, "disk").await;
            commit_pending(&shard, producer).await;
            delete_long_topic(&shard).await;
            if misses_tombstone {
                // Simulate a crash between the removal of a topic and the tombstones of its offsets.
                commit_pending(&shard, producer).await;
            }
            producer
        });
        if restarts {
            rig.stop();
            rig = Rig::start(&world);
            rig.run(async |shard| shard.transactions.start());
            rig.runner.run_for(Duration::from_secs(1)).unwrap();
        }
        rig.create_long_topic();
        assert_eq!(
            rig.run(|shard| topics_after_commit(shard, producer)),
            [TOPIC],
            "{restarts}, {misses_tombstone}"
        );
    }
}

#[test]
fn an_offset_is_not_stored_if_its_topic_was_deleted_during_the_verification() {
    let rig = Rig::start(&SimWorld::new(SimOptions::new(1)));
    rig.create_long_topic();
    let topics = rig.run(async |shard| {
        let producer = begin(&shard, "disk").await;
        // The end of the first transaction holds the id's lock until the pause ends.
        let pause = shard.transactions.pause_completions().await;
        let (ending, committing) = (Rc::clone(&shard), Rc::clone(&shard));
        let ended =
            shard.io.spawn("end", async move { end(&ending.transactions, ID, producer, true, true).await });
        shard.io.sleep(Duration::from_millis(10)).await;
        let next = Producer { epoch: producer.epoch + 1, ..producer };
        let committed = shard.io.spawn("commit", async move { commit_pending(&committing, next).await });
        shard.io.sleep(Duration::from_millis(10)).await;
        delete_long_topic(&shard).await;
        drop(pause);
        assert_eq!(ended.await, Ok(next));
        committed.await;
        topics_after_commit(shard, next).await
    });
    assert_eq!(topics, [TOPIC]);
}

/// Otherwise `read_committed` consumers would stall, although space can be freed only once they have consumed
/// the records.
#[test]
fn a_transaction_ends_on_a_full_disk() {
    let world = SimWorld::new(SimOptions { disk_bytes: 64 << 20, ..SimOptions::new(1) });
    let rig = Rig::start(&world);
    let filling = world.clone();
    rig.run(async move |shard| {
        let producer = begin(&shard, "disk").await;
        let mut sequence = 1;
        let refused = loop {
            match write(&shard, producer, sequence, &[7; 10_000]).await {
                Ok(_) => sequence += 1,
                Err(error) => break error,
            }
        };
        assert!(matches!(refused, AppendError::NoSpace { .. }), "{refused}");
        // Flushing to segments frees some space again, so shrink the disk as if another program had taken it.
        filling.set_disk_bytes(1 << 20);
        end(&shard.transactions, ID, producer, true, false).await.unwrap();
        shard.io.sleep(Duration::from_secs(1)).await;
        assert_eq!(log(&shard).open_transaction_offset(producer.id).map(Offset::get), None);
        assert!(write(&shard, producer, sequence, b"next").await.is_err(), "there is room again");
    });
}

#[test]
fn a_marker_lost_in_a_power_loss_is_written_again() {
    let mut lost = 0;
    for seed in 0..40 {
        let world = SimWorld::new(SimOptions::new(seed));
        let rig = Rig::start(&world);
        let producer = rig.run(async |shard| {
            let producer = begin(&shard, "os").await;
            // Wait until the record is in a synced segment.
            shard.io.sleep(Duration::from_secs(120)).await;
            end(&shard.transactions, ID, producer, true, false).await.unwrap();
            shard.io.sleep(Duration::from_millis(200)).await;
            assert_eq!(log(&shard).open_transaction_offset(producer.id).map(Offset::get), None);
            producer
        });
        let world = world.power_loss();
        drop(rig);
        let rig = Rig::start(&world);
        let (before, after) = rig.run(async move |shard| {
            let log = log(&shard);
            let before = log.open_transaction_offset(producer.id).map(Offset::get);
            shard.transactions.start();
            shard.io.sleep(Duration::from_secs(5)).await;
            (before, log.open_transaction_offset(producer.id).map(Offset::get))
        });
        lost += usize::from(before.is_some());
        assert_eq!(after, None, "seed {seed}");
    }
    assert!(lost > 0, "no seed loses a marker");
}

#[test]
fn the_memory_limit_refuses_new_ids_and_partitions_but_stored_ids_are_still_loaded() {
    let world = SimWorld::new(SimOptions::new(1));
    let id = |number: usize| StrBytes::from_string(number.to_string());
    let refused = Err(TransactionError::NotAvailable);
    let rig = Rig::with_memory(&world, 1 << 16);
    let ids = rig.run(async move |shard| {
        let producer = begin(&shard, "disk").await;
        assert_eq!(
            add_partitions(&shard.transactions, ID, producer, (0..100).map(|index| (TOPIC, index)).collect())
                .await,
            refused
        );
        end(&shard.transactions, ID, producer, true, false).await.unwrap();
        let mut ids = 0;
        while initialize(&shard.transactions, id(ids), 1000, None).await.map(drop) != refused {
            ids += 1;
            assert!(ids < 100);
        }
        assert_eq!(shard.budget.open_transactions.used(), 0);
        shard.storage.shutdown().await.unwrap();
        ids
    });
    drop(rig);
    Rig::with_memory(&world, 1 << 12).run(async move |shard| {
        shard.transactions.start();
        shard.io.sleep(Duration::from_secs(1)).await;
        for number in 0..ids {
            assert_eq!(initialize(&shard.transactions, id(number), 1000, None).await.unwrap().epoch, 1);
        }
        assert!(ids > 10 && initialize(&shard.transactions, id(ids), 1000, None).await.is_err());
    });
}

#[test]
fn expired_transactional_ids_are_removed_with_few_writes() {
    const IDS: usize = 300;
    let world = SimWorld::new(SimOptions::new(1));
    let settings = [
        ("transaction.state.log.num.partitions", "1"),
        ("transactional.id.expiration.ms", "30000"),
        ("transaction.remove.expired.transaction.cleanup.interval.ms", "60000"),
    ];
    let rig = Rig::with_settings(&world, super::MemoryBudget::new(u64::MAX, None), &settings);
    rig.run(async move |shard| {
        shard.transactions.start();
        begin(&shard, "disk").await;
        for number in 0..IDS {
            initialize(&shard.transactions, StrBytes::from_string(number.to_string()), 1000, None)
                .await
                .unwrap();
        }
        shard.io.sleep(Duration::from_secs(20)).await;
        let (before, used) = (world.ops_issued(), shard.budget.transactional_ids.used());
        shard.io.sleep(Duration::from_secs(60)).await;
        assert!(shard.budget.transactional_ids.used() < used / 100);
        let operations = world.ops_issued() - before;
        assert!(operations < IDS as u64 / 2, "{operations}");
    });
}

#[test]
fn a_request_that_waits_for_the_expiry_of_its_id_is_refused() {
    for aborts in [false, true] {
        let world = SimWorld::new(SimOptions::new(1));
        let settings = [
            ("transactional.id.expiration.ms", "30000"),
            ("transaction.remove.expired.transaction.cleanup.interval.ms", "60000"),
        ];
        let rig = Rig::with_settings(&world, super::MemoryBudget::new(u64::MAX, None), &settings);
        rig.run(async move |shard| {
            let producer = begin(&shard, "disk").await;
            let producer = end(&shard.transactions, ID, producer, true, true).await.unwrap();
            shard.io.sleep(Duration::from_secs(59)).await;
            let stall = world.inject(Fault::stall(Duration::from_secs(3)));
            shard.io.sleep(Duration::from_secs(2)).await;
            world.remove_fault(stall);
            assert_ne!(shard.budget.transactional_ids.used(), 0, "the tombstone is not stored yet");
            let result = match aborts {
                true => end(&shard.transactions, ID, producer, false, true).await.map(drop),
                false => add_partitions(&shard.transactions, ID, producer, vec![(TOPIC, 0)]).await,
            };
            assert_eq!(result, Err(TransactionError::UnknownProducer));
        });
    }
}

#[test]
fn a_transaction_continues_after_10_000_other_producers_have_written() {
    let rig = Rig::start(&SimWorld::new(SimOptions::new(1)));
    rig.run(async |shard| {
        let (producer, log) = (begin(&shard, "disk").await, log(&shard));
        let others = (1_000_000..).take(10_000);
        let append =
            |id| log.append(BatchBuilder::new().producer(id, 0, 0).record(1, None, None).build().into());
        assert!(thalweg_runtime::join_all(others.map(append).collect()).await.iter().all(Result::is_ok));
        verification_guards(&shard.transactions, ID, producer, &[(log.id(), 1)], true).await[0].unwrap();
        write(&shard, producer, 1, b"second").await.unwrap();
    });
}
