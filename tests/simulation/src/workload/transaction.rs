//! A transactional producer that commits, aborts, and sometimes abandons a transaction.

use std::rc::Rc;

use thalweg_coordinator::partition_of;
use thalweg_metadata::TRANSACTIONS_TOPIC;

use super::Workload;
use super::producer::{Sequences, new_records, write_in_sequence};
use crate::client::{Client, Producer, Reply};
use crate::cluster::Cluster;
use crate::history::{Fate, Outcome, Partition};

pub async fn run(workload: Rc<Workload>, transactional_id: &'static str) {
    let mut client = Client::new(&workload.cluster);
    while workload.continues_after_scaled(300).await {
        let Ok(producer) = client.init_producer(Some(transactional_id)).await else { continue };
        let mut sequences = Sequences::default();
        // Within one producer epoch, a late request or marker can end the wrong transaction, as in Kafka
        // 3.2.0 (KIP-890).
        let reuses_epoch = !workload.cluster.plan.delays_requests();
        let mut is_first = true;
        while transact(&workload, &mut client, &producer, &mut sequences, is_first).await == Ok(true)
            && reuses_epoch
        {
            is_first = false;
        }
    }
}

/// One transaction. Returns whether the producer may begin another without a new epoch.
async fn transact(
    workload: &Workload,
    client: &mut Client,
    producer: &Producer,
    sequences: &mut Sequences,
    is_first_of_epoch: bool,
) -> Reply<bool> {
    let cluster = &workload.cluster;
    let number = cluster.history.borrow().transactions.len();
    cluster.history.borrow_mut().transactions.push(Outcome::NotCommitted);
    for _ in 0..cluster.random(|prng| prng.between(1, 3)) {
        let partition = workload.partition_to_write();
        client.add_to_transaction(producer, partition).await?;
        let records = new_records(client, Fate::InTransaction(number));
        write_in_sequence(
            workload,
            client,
            partition,
            &records,
            sequences.next(producer, partition, &records),
        )
        .await?;
    }
    if !workload.continues_after(400).await || cluster.random(|prng| prng.chance(0.1)) {
        return Ok(false);
    }
    let commits = cluster.random(|prng| prng.chance(0.5));
    let note = |outcome| {
        cluster.history.borrow_mut().transactions[number] =
            if commits { outcome } else { Outcome::NotCommitted }
    };
    note(Outcome::CommitRequested);
    tracing::debug!("Transaction {number} of {producer:?} ends; commit: {commits}");
    let broker = client.end_transaction(producer, commits).await?;
    // A deposed coordinator that has not seen this transaction takes the request for a retry of the previous one's, and
    // confirms it without effect. Kafka's does so too, unless every transaction has its own epoch (KIP-890).
    if !is_first_of_epoch && !is_coordinator(cluster, broker, producer) {
        return Ok(false);
    }
    note(Outcome::Committed);
    Ok(workload.continues_after_scaled(200).await)
}

/// Whether the control plane has `broker` as the leader of the producer's partition of `__transaction_state`.
fn is_coordinator(cluster: &Cluster, broker: i32, producer: &Producer) -> bool {
    let states = cluster.observer.states();
    let count = states.keys().filter(|partition| partition.topic == TRANSACTIONS_TOPIC).count();
    let id = producer.transactional_id.as_deref().expect("a transactional producer");
    let partition = Partition { topic: TRANSACTIONS_TOPIC.to_owned(), partition: partition_of(id, count) };
    states.get(&partition).is_some_and(|state| state.leader == broker)
}
