//! Before a producer's first batch of a transaction in a partition: verifies that the partition is in the transaction (version 1),
//! or adds it (version 2). This runs on the shard of the connection, so that no cross-shard call waits for another.
//!
//! A producer has several requests in flight with consecutive sequence numbers. While one is being verified, the next ones wait.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::VerificationGuard;
use thalweg_engine_core::log::producer::ProducerSequence;
use thalweg_engine_core::reactor::sync::{OwnedPermit, Semaphore};
use thalweg_runtime::scatter;

use super::coordinator::TransactionCoordinator;
use super::remote::{add_partitions, verify};
use super::state::{Missing, TransactionError};
use crate::producer::Producer;

/// Why a batch may not be appended to its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VerificationError {
    /// This broker does not lead the partition.
    #[error("{0}")]
    NotLeader(ResponseError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

/// The verification guard that a batch needs to start the transaction in its partition; None if it is open there.
pub type Verified = Result<Option<VerificationGuard>, VerificationError>;

/// The verifications of one shard's connections.
#[derive(Default)]
pub(super) struct Verifications {
    /// One lock for each producer with a verification in flight.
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
}

/// Verifies batches, each given by its partition and base sequence, and returns their results in order. `bumps_epoch` selects
/// transaction version 2. The caller must append before it awaits anything else, because the producer's next request may proceed.
pub async fn verification_guards(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    batches: &[(PartitionId, i32)],
    bumps_epoch: bool,
) -> Vec<Verified> {
    let _lock = transactions.state.verifications.lock(producer.id).await;
    let mut results = begin(transactions, producer, batches, bumps_epoch).await;
    let mut starting = Vec::new();
    for ((partition, _), result) in batches.iter().zip(&mut results) {
        if matches!(result, Ok(Some(_))) {
            match name(transactions, *partition) {
                Some(name) => starting.push((name, result)),
                None => *result = Err(VerificationError::NotLeader(ResponseError::UnknownTopicOrPartition)),
            }
        }
    }
    if starting.is_empty() {
        return results;
    }
    let names = starting.iter().map(|(name, _)| name.clone()).collect();
    let missing = match bumps_epoch {
        true => add_partitions(transactions, id, producer, names).await.map(|()| Missing::new()),
        false => verify(transactions, id, producer, names).await,
    };
    for (name, result) in starting {
        match &missing {
            Ok(missing) if missing.contains(&name) => {
                *result = Err(TransactionError::NotInTransaction.into())
            }
            Ok(_) => (),
            Err(error) => *result = Err((*error).into()),
        }
    }
    results
}

/// Starts the verification at each partition's log, on its owning shard.
async fn begin(
    transactions: &Rc<TransactionCoordinator>,
    Producer { id: producer_id, epoch }: Producer,
    batches: &[(PartitionId, i32)],
    bumps_epoch: bool,
) -> Vec<Verified> {
    let request = |&(partition, base_sequence): &(PartitionId, i32)| {
        let claim = ProducerSequence { producer_id, epoch, base_sequence, last_sequence: base_sequence };
        (transactions.owning_shard(partition), (partition, claim, bumps_epoch))
    };
    let results =
        scatter(transactions, batches.iter().map(request).collect(), |owner, requests| async move {
            let begin = |(partition, claim, bumps_epoch): (PartitionId, ProducerSequence, bool)| -> Verified {
                let log = owner.replicas.leader_log(partition).map_err(VerificationError::NotLeader)?;
                log.begin_verification(&claim, bumps_epoch)
                    .map_err(|_stale_epoch| TransactionError::Fenced.into())
            };
            requests.into_iter().map(begin).collect()
        });
    let shut_down = Err(VerificationError::NotLeader(ResponseError::NotLeaderOrFollower));
    results.await.into_iter().map(|result| result.unwrap_or(shut_down)).collect()
}

fn name(transactions: &TransactionCoordinator, partition: PartitionId) -> Option<(StrBytes, i32)> {
    let image = transactions.metadata.image();
    Some((StrBytes::from_string(image.topic_by_id(partition.topic)?.name.clone()), partition.index))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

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
