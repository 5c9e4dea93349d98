//! Transactions of a server on a simulated disk: when it is full, and when the power fails.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::transaction::{Producer, TransactionError, add_partitions, end, initialize};
use thalweg_engine::error::AppendError;
use thalweg_engine::io::sim::{SimOptions, SimWorld};
use thalweg_engine::log::{Appended, Log, Origin, TransactionPass};
use thalweg_metadata::TopicSpec;
use thalweg_protocol::batch::BatchBuilder;

use super::Rig;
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
    log(shard).append_for(Origin::Producer(Some(TransactionPass::BY_EPOCH)), batch.into()).await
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

/// Consumers of committed records would stand still otherwise, and they make room.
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
        // What is written to segments leaves some room again: somebody else takes that.
        filling.set_disk_bytes(1 << 20);
        end(&shard.transactions, ID, producer, true, false).await.unwrap();
        shard.io.sleep(Duration::from_secs(1)).await;
        assert_eq!(log(&shard).transaction_of(producer.id), None);
        assert!(write(&shard, producer, sequence, b"next").await.is_err(), "there is room again");
    });
}

#[test]
fn a_marker_that_a_power_loss_took_is_written_again() {
    let mut lost = 0;
    for seed in 0..40 {
        let world = SimWorld::new(SimOptions::new(seed));
        let rig = Rig::start(&world);
        let producer = rig.run(async |shard| {
            let producer = begin(&shard, "os").await;
            // Until the record is in a synced segment.
            shard.io.sleep(Duration::from_secs(120)).await;
            end(&shard.transactions, ID, producer, true, false).await.unwrap();
            shard.io.sleep(Duration::from_millis(200)).await;
            assert_eq!(log(&shard).transaction_of(producer.id), None);
            producer
        });
        let world = world.power_loss();
        drop(rig);
        let rig = Rig::start(&world);
        let (before, after) = rig.run(async move |shard| {
            let log = log(&shard);
            let before = log.transaction_of(producer.id);
            shard.transactions.start();
            shard.io.sleep(Duration::from_secs(5)).await;
            (before, log.transaction_of(producer.id))
        });
        lost += usize::from(before.is_some());
        assert_eq!(after, None, "seed {seed}");
    }
    assert!(lost > 0, "no seed loses a marker");
}

#[test]
fn full_memory_refuses_new_ids_and_partitions_and_stored_ids_are_loaded_beyond_it() {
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
