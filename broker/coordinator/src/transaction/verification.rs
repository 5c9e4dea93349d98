//! Before a producer's first batch of a transaction in a partition: verifies that the partition is in the transaction (version 1),
//! or adds it (version 2). This runs on the shard of the connection, so that no cross-shard call waits for another.
//!
//! A producer has several requests in flight with consecutive sequence numbers. While one is being verified, the next ones wait.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_engine::log::TransactionPass;
use thalweg_engine::reactor::sync::{OwnedPermit, Semaphore};
use thalweg_runtime::scatter;

use super::coordinator::TransactionCoordinator;
use super::remote::{add_partitions, verify};
use super::state::TransactionError;
use crate::bounds::CACHED_TRANSACTIONS_MAX;
use crate::producer::Producer;

/// Caches the partitions that have been added to each transaction, by producer id. It holds only transactions of version 2, where
/// an epoch identifies one transaction.
#[derive(Default)]
pub(super) struct Verifications {
    by_producer: RefCell<HashMap<i64, (i16, HashSet<PartitionId>)>>,
    /// One for each producer with a verification in flight.
    locks: RefCell<HashMap<i64, Semaphore>>,
}

/// A producer's lock, held or awaited.
struct ProducerLock<'v> {
    verifications: &'v Verifications,
    producer_id: i64,
    semaphore: Semaphore,
    permit: Option<OwnedPermit>,
}

impl Drop for ProducerLock<'_> {
    fn drop(&mut self) {
        self.permit = None;
        if self.semaphore.available() == 1 {
            self.verifications.locks.borrow_mut().remove(&self.producer_id);
        }
    }
}

impl Verifications {
    /// Grants the lock in the order in which the futures are first polled.
    async fn lock(&self, producer_id: i64) -> ProducerLock<'_> {
        let semaphore =
            self.locks.borrow_mut().entry(producer_id).or_insert_with(|| Semaphore::new(1)).clone();
        let mut lock = ProducerLock { verifications: self, producer_id, semaphore, permit: None };
        let permit = lock.semaphore.acquire(1).await;
        lock.permit = Some(permit);
        lock
    }

    fn has_all(&self, producer: Producer, partitions: &[PartitionId]) -> bool {
        let known = self.by_producer.borrow();
        let known = known.get(&producer.id).filter(|(epoch, _)| *epoch == producer.epoch);
        known.is_some_and(|(_, known)| partitions.iter().all(|partition| known.contains(partition)))
    }

    fn note(&self, producer: Producer, partitions: &[PartitionId]) {
        let mut known = self.by_producer.borrow_mut();
        if known.len() >= CACHED_TRANSACTIONS_MAX {
            // The partitions are simply added again.
            known.clear();
        }
        let (epoch, added) = known.entry(producer.id).or_default();
        if *epoch != producer.epoch {
            *epoch = producer.epoch;
            added.clear();
        }
        added.extend(partitions.iter().copied());
    }
}

/// The verification guard that each partition's next batch needs to start the producer's transaction there. `bumps_epoch` selects
/// transaction version 2. The caller must append before it awaits anything else, because the producer's next request may proceed.
///
/// # Errors
/// Why none of the batches may be appended.
pub async fn verification_guards(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    partitions: &[PartitionId],
    bumps_epoch: bool,
) -> Result<Vec<Option<TransactionPass>>, TransactionError> {
    let _lock = transactions.state.verifications.lock(producer.id).await;
    if bumps_epoch {
        if !transactions.state.verifications.has_all(producer, partitions) {
            add_partitions(transactions, id, producer, names(transactions, partitions)).await?;
            transactions.state.verifications.note(producer, partitions);
        }
        return Ok(vec![Some(TransactionPass::BY_EPOCH); partitions.len()]);
    }
    let requests: Vec<(ShardId, (PartitionId, i64))> = partitions
        .iter()
        .map(|partition| (transactions.owning_shard(*partition), (*partition, producer.id)))
        .collect();
    let guards = scatter(transactions, requests, |owner, requests| async move {
        let guard = |(partition, producer_id)| {
            owner.replicas.leader_log(partition).ok()?.transaction_pass(producer_id)
        };
        requests.into_iter().map(guard).collect()
    });
    let guards: Vec<Option<TransactionPass>> = guards.await.into_iter().map(Option::flatten).collect();
    let new = partitions.iter().zip(&guards).filter(|(_, guard)| guard.is_some());
    let new: Vec<PartitionId> = new.map(|(partition, _)| *partition).collect();
    if !new.is_empty() {
        verify(transactions, id, producer, names(transactions, &new)).await?;
    }
    Ok(guards)
}

fn names(transactions: &TransactionCoordinator, partitions: &[PartitionId]) -> Vec<(StrBytes, i32)> {
    let image = transactions.metadata.image();
    let name = |id: &PartitionId| {
        let topic = image.topic_by_id(id.topic)?;
        Some((StrBytes::from_string(topic.name.clone()), id.index))
    };
    partitions.iter().filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use thalweg_engine::io::sim::{SimOptions, SimRunner, SimWorld};

    use super::*;
    use thalweg_runtime::join_all;

    /// Kafka's producer has five requests in flight, and its second batch needs no verification once the first has started the transaction.
    #[test]
    fn a_request_that_needs_no_verification_waits_for_an_earlier_one_that_does() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let io = runner.io(0).clone();
        let order = runner.run(0, Duration::from_secs(60), async move {
            let (verifications, order) = (Verifications::default(), RefCell::new(Vec::new()));
            let produce = async |producer_id: i64, verify_ms: u64| {
                let lock = verifications.lock(producer_id).await;
                io.sleep(Duration::from_millis(verify_ms)).await;
                order.borrow_mut().push((producer_id, verify_ms));
                drop(lock);
            };
            join_all(vec![produce(1, 30), produce(1, 20), produce(2, 10), produce(1, 0)]).await;
            assert!(verifications.locks.borrow().is_empty());
            order.take()
        });
        assert_eq!(order.unwrap(), [(2, 10), (1, 30), (1, 20), (1, 0)]);
    }
}
