//! A transactional producer that commits, aborts, and sometimes abandons a transaction, in both transaction versions.
//!
//! Some transactions also commit an offset, which is their number, for the group that has the producer's name.

use std::rc::Rc;

use super::Workload;
use super::producer::{Sequences, new_records};
use crate::client::{Client, Producer, Reply};
use crate::history::{Fate, Outcome};

const END_ATTEMPTS_MAX: usize = 3;

pub async fn run(workload: Rc<Workload>, transactional_id: &'static str) {
    let (cluster, mut client) = (&workload.cluster, Client::new(&workload.cluster));
    while workload.continues_after_scaled(300).await {
        let Ok(producer) = client.init_producer(Some(transactional_id)).await else { continue };
        let mut producer = Producer { bumps_epoch: cluster.random(|prng| prng.chance(0.5)), ..producer };
        let mut sequences = Sequences::default();
        while let Ok(Some(next)) = transact(&workload, &mut client, &producer, &mut sequences).await {
            if next.bumps_epoch {
                sequences = Sequences::default();
            } else if cluster.plan.delays_requests() {
                // Within one producer epoch, a late request or marker can end the wrong transaction, as in Kafka (KIP-890).
                break;
            }
            producer = next;
        }
    }
}

/// One transaction. Returns the producer for the next one, unless it has to be initialized again.
async fn transact(
    workload: &Workload,
    client: &mut Client,
    producer: &Producer,
    sequences: &mut Sequences,
) -> Reply<Option<Producer>> {
    let cluster = &workload.cluster;
    let number = cluster.history.borrow_mut().begin_transaction();
    for _ in 0..cluster.random(|prng| prng.between(1, 3)) {
        let partition = workload.partition_to_write();
        if !producer.bumps_epoch {
            client.add_to_transaction(producer, partition).await?;
        }
        let records = new_records(client, Fate::InTransaction(number));
        sequences.write(workload, client, producer, partition, &records).await?;
    }
    if cluster.random(|prng| prng.chance(0.5)) {
        let group = producer.transactional_id.clone().expect("a transactional producer");
        let key = (group, workload.partition_to_write().clone());
        cluster.history.borrow_mut().transactional_offsets.entry(key.clone()).or_default().push(number);
        client.commit_offset_in(producer, &key.0, &key.1, number as i64).await?;
    }
    if !workload.continues_after(400).await || cluster.random(|prng| prng.chance(0.1)) {
        return Ok(None);
    }
    let commits = cluster.random(|prng| prng.chance(0.5));
    let note = |outcome| {
        cluster.history.borrow_mut().transactions[number] =
            if commits { outcome } else { Outcome::NotCommitted }
    };
    note(Outcome::CommitRequested);
    tracing::debug!("Transaction {number} of {producer:?} ends; commit: {commits}");
    let next = end(client, producer, commits).await?;
    note(Outcome::Committed);
    let continues = workload.continues_after_scaled(200).await;
    Ok(next.filter(|_| continues))
}

/// Sends EndTxn, and retries it. A failed attempt may yet take effect, so then the producer must not keep its epoch.
async fn end(client: &mut Client, producer: &Producer, commits: bool) -> Reply<Option<Producer>> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match client.end_transaction(producer, commits).await {
            Ok(next) => return Ok((attempts == 1 || next.bumps_epoch).then_some(next)),
            Err(error) if !error.is_retriable() || attempts == END_ATTEMPTS_MAX => return Err(error),
            Err(_) => client.cluster.sleep_between_ms(0, 500).await,
        }
    }
}
