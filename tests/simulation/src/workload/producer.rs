//! Producers outside transactions.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;

use super::{KEPT, Workload};
use crate::client::{Acks, Batch, Client, Producer, Reply, Sequence};
use crate::cluster::Cluster;
use crate::history::{Fate, Partition, RecordId};

/// Sends each batch once, so a record that appears twice is a fault.
pub async fn run_plain(workload: Rc<Workload>, acks: Acks) {
    let mut client = Client::new(&workload.cluster);
    while workload.continues_after_scaled(300).await {
        let _unknown = write(&mut client, workload.partition_to_write(), acks).await;
    }
}

/// Sends a batch for each busy partition of a topic in one request, as a producer with keys does. The broker is any, so it
/// accepts some of the batches and refuses the others.
pub async fn run_keyed(workload: Rc<Workload>) {
    let (cluster, mut client) = (&workload.cluster, Client::new(&workload.cluster));
    let partitions: Vec<&Partition> =
        workload.busy.iter().filter(|partition| partition.topic == KEPT).collect();
    let brokers: Vec<i32> = cluster.brokers().collect();
    while workload.continues_after_scaled(400).await {
        let records: Vec<_> = partitions.iter().map(|_| new_records(&client, Fate::Possible)).collect();
        let batch = |records: &Vec<RecordId>| Batch::new(records, None, cluster.io.wall_clock_ms());
        let batches: Vec<_> = partitions.iter().copied().zip(records.iter().map(batch)).collect();
        let broker = cluster.random(|prng| prng.pick(&brokers));
        let replies = client.produce_many(broker, &batches).await.unwrap_or_default();
        for ((partition, records), reply) in partitions.iter().zip(&records).zip(replies) {
            if let Ok(offset) = reply {
                commit(&client, partition, offset, records);
            }
        }
    }
}

pub async fn run_large(workload: Rc<Workload>, partition: Partition) {
    let mut client = Client::new(&workload.cluster);
    while workload.continues_after(1_000).await {
        let _unknown = write_large(&mut client, &partition).await;
    }
}

/// Sets and deletes the rows of a table. There are enough for a deleted one to stay so for a while.
pub async fn run_table(workload: Rc<Workload>, partition: Partition) {
    let mut client = Client::new(&workload.cluster);
    while workload.continues_after(300).await {
        let (row, value) = workload
            .cluster
            .random(|prng| (prng.below(16) as u8, prng.chance(0.6).then(|| prng.bits() as u8)));
        let _unknown = write_row(&mut client, &partition, row, value).await;
    }
}

pub async fn write_row(client: &mut Client, partition: &Partition, row: u8, value: Option<u8>) -> Reply<()> {
    let (broker, batch) = (
        client.leader(partition).await?.broker,
        Batch::of_row(row, value, client.cluster.io.wall_clock_ms()),
    );
    client.produce(broker, partition, Acks::All, &batch).await.map(drop)
}

/// Sends a batch of new records once.
pub async fn write(client: &mut Client, partition: &Partition, acks: Acks) -> Reply<()> {
    write_as(client, partition, acks, |records, now_ms| Batch::new(records, None, now_ms)).await
}

pub async fn write_large(client: &mut Client, partition: &Partition) -> Reply<()> {
    write_as(client, partition, Acks::All, Batch::large).await
}

async fn write_as(
    client: &mut Client,
    partition: &Partition,
    acks: Acks,
    batch: fn(&[RecordId], i64) -> Batch,
) -> Reply<()> {
    let cluster = Rc::clone(&client.cluster);
    let broker = client.leader(partition).await?.broker;
    let records = new_records(client, Fate::Possible);
    let batch = batch(&records, cluster.io.wall_clock_ms());
    let has_led_throughout = watch_leader(&cluster, broker, partition);
    let reply = client.produce(broker, partition, acks, &batch).await;
    match reply {
        Ok(offset) if acks == Acks::All => commit(client, partition, offset, &records),
        Err(ResponseError::NotEnoughReplicas) => {
            cluster.history.borrow_mut().refuse(&records, "NOT_ENOUGH_REPLICAS")
        }
        // A real producer would resend the batch, which duplicates it if it was stored. A leader with a
        // failing or slow disk steps down by itself.
        Err(ResponseError::NotLeaderOrFollower)
            if has_led_throughout() && !cluster.plan.has_disk_faults() && !cluster.has_slow_disk(broker) =>
        {
            cluster
                .history
                .borrow_mut()
                .refuse(&records, "NOT_LEADER_OR_FOLLOWER by a broker that stayed the leader");
        }
        _ => (),
    }
    reply.map(drop)
}

/// Returns a function that checks whether `broker` has been the partition's leader, and aware of it, since this call.
pub fn watch_leader(cluster: &Rc<Cluster>, broker: i32, partition: &Partition) -> impl Fn() -> bool + use<> {
    // A broker that has not yet learned that it leads may still act as a follower in an earlier epoch.
    let known_epoch = cluster.log(broker, partition).map_or(-1, |log| log.leader_epoch());
    let (cluster, partition) = (Rc::clone(cluster), partition.clone());
    move || {
        cluster
            .observer
            .state(&partition)
            .is_some_and(|now| now.leader == broker && now.leader_since <= known_epoch)
    }
}

/// Repeats each batch until it is acknowledged.
pub async fn run_idempotent(workload: Rc<Workload>) {
    let mut client = Client::new(&workload.cluster);
    let producer = loop {
        match client.init_producer(None).await {
            Ok(producer) => break producer,
            Err(_) if workload.continues_after(200).await => (),
            Err(_) => return,
        }
    };
    let mut sequences = Sequences::default();
    while workload.continues_after_scaled(150).await {
        let partition = workload.partition_to_write();
        let records = new_records(&client, Fate::Possible);
        if sequences.write(&workload, &mut client, &producer, partition, &records).await.is_err() {
            return;
        }
    }
}

/// A producer's position in each partition, within one producer epoch.
#[derive(Default)]
pub struct Sequences(std::collections::BTreeMap<Partition, Position>);

#[derive(Default)]
struct Position {
    next_sequence: i32,
    /// The base offset of the last batch that was acknowledged.
    acknowledged: Option<i64>,
}

impl Sequences {
    /// Writes the producer's next batch to the partition.
    pub async fn write(
        &mut self,
        workload: &Workload,
        client: &mut Client,
        producer: &Producer,
        partition: &Partition,
        records: &[RecordId],
    ) -> Reply<()> {
        let position = self.0.entry(partition.clone()).or_default();
        let sequence = (producer, position.next_sequence);
        position.next_sequence += records.len() as i32;
        let written =
            write_in_sequence(workload, client, partition, records, sequence, position.acknowledged);
        position.acknowledged = Some(written.await?);
        Ok(())
    }
}

/// Retries until the batch is acknowledged, the producer is fenced, or the workload ends. Returns the batch's offset.
async fn write_in_sequence(
    workload: &Workload,
    client: &mut Client,
    partition: &Partition,
    records: &[RecordId],
    sequence: Sequence<'_>,
    previous_offset: Option<i64>,
) -> Reply<i64> {
    // A replica that began after the previous batch does not know the producer's sequence. Like Kafka, it then demands sequence 0 with
    // transaction version 2 (KAFKA-18202), or if it has seen the producer's marker. The client aborts.
    let may_be_unknown = |broker| {
        let Some(log) = workload.cluster.log(broker, partition) else { return false };
        let mut known = log.active_producers().into_iter();
        let has_only_marker =
            known.any(|entry| entry.producer_id == sequence.0.id && entry.batches.is_empty());
        (sequence.0.bumps_epoch || has_only_marker)
            && previous_offset.is_some_and(|offset| offset < log.log_start().get())
    };
    let batch = Batch::new(records, Some(sequence), client.cluster.io.wall_clock_ms());
    loop {
        let attempt = async {
            let broker = client.leader(partition).await?.broker;
            let has_led_throughout = watch_leader(&client.cluster, broker, partition);
            match client.produce(broker, partition, Acks::All, &batch).await {
                // A deposed leader lacks what its successor has acknowledged. A real client ignores its older metadata.
                Err(ResponseError::OutOfOrderSequenceNumber) if !has_led_throughout() => {
                    Err(ResponseError::NotLeaderOrFollower)
                }
                Err(ResponseError::OutOfOrderSequenceNumber) if may_be_unknown(broker) => {
                    Err(ResponseError::UnknownProducerId)
                }
                reply => reply,
            }
        };
        match attempt.await {
            Ok(offset) => {
                commit(client, partition, offset, records);
                return Ok(offset);
            }
            Err(ResponseError::OutOfOrderSequenceNumber) if !workload.cluster.plan.loses_records => {
                panic!("{partition}: {sequence:?} is refused as out of order")
            }
            Err(error) if !error.is_retriable() || !workload.continues_after(200).await => return Err(error),
            Err(_) => (),
        }
    }
}

pub fn new_records(client: &Client, fate: Fate) -> Vec<RecordId> {
    client.cluster.history.borrow_mut().new_records(client.cluster.random(|prng| prng.between(1, 3)), fate)
}

pub fn commit(client: &Client, partition: &Partition, first_offset: i64, records: &[RecordId]) {
    tracing::debug!("{partition}: records {records:?} are acknowledged at offset {first_offset}");
    let mut history = client.cluster.history.borrow_mut();
    (first_offset..).zip(records).for_each(|(offset, record)| history.commit(partition, offset, *record));
}
