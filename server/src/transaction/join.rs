//! Before a producer's first batch of a transaction in a partition: whether the partition is in the transaction, or its taking
//! up into it. Asked by the shard of the connection, so that no call between shards waits for another.
//!
//! A producer has several requests in flight, and their sequences follow on. So while one of them asks, the next ones wait.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_engine::log::TransactionPass;
use thalweg_engine::reactor::sync::{OwnedPermit, Semaphore};
use thalweg_runtime::scatter;

use super::coordinator::{add_partitions, verify};
use super::{Producer, TransactionError};
use crate::bounds::JOINED_TRANSACTIONS_MAX;
use crate::peers::Peers;
use crate::shard::ServerShard;

/// Partitions that producers have taken up into their transactions, by producer id. An epoch is one transaction: only those of
/// the newer protocol are here.
#[derive(Default)]
pub struct Joined {
    by_producer: RefCell<HashMap<i64, (i16, HashSet<PartitionId>)>>,
    /// Of producers that are asking.
    turns: RefCell<HashMap<i64, Semaphore>>,
    /// Other brokers, which know what belongs to a transaction.
    pub(super) coordinators: Peers,
}

/// A producer's turn, or the wait for it.
struct Turn<'j> {
    joined: &'j Joined,
    producer_id: i64,
    semaphore: Semaphore,
    permit: Option<OwnedPermit>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.permit = None;
        if self.semaphore.available() == 1 {
            self.joined.turns.borrow_mut().remove(&self.producer_id);
        }
    }
}

impl Joined {
    /// In the order in which the futures are first polled.
    async fn turn(&self, producer_id: i64) -> Turn<'_> {
        let semaphore =
            self.turns.borrow_mut().entry(producer_id).or_insert_with(|| Semaphore::new(1)).clone();
        let mut turn = Turn { joined: self, producer_id, semaphore, permit: None };
        let permit = turn.semaphore.acquire(1).await;
        turn.permit = Some(permit);
        turn
    }

    fn has_all(&self, producer: Producer, partitions: &[PartitionId]) -> bool {
        let known = self.by_producer.borrow();
        let known = known.get(&producer.id).filter(|(epoch, _)| *epoch == producer.epoch);
        known.is_some_and(|(_, known)| partitions.iter().all(|partition| known.contains(partition)))
    }

    fn note(&self, producer: Producer, partitions: &[PartitionId]) {
        let mut known = self.by_producer.borrow_mut();
        if known.len() >= JOINED_TRANSACTIONS_MAX {
            // They are asked for again.
            known.clear();
        }
        let (epoch, joined) = known.entry(producer.id).or_default();
        if *epoch != producer.epoch {
            *epoch = producer.epoch;
            joined.clear();
        }
        joined.extend(partitions.iter().copied());
    }
}

/// Gives each partition's next batch what it needs to begin the producer's transaction there. `raises_epoch`: in the newer
/// protocol, where nobody has announced the partitions. The caller appends them before it waits for anything else: the
/// producer's next request is free to go on.
///
/// # Errors
/// Why none of them may.
pub async fn join(
    shard: &Rc<ServerShard>,
    id: StrBytes,
    producer: Producer,
    partitions: &[PartitionId],
    raises_epoch: bool,
) -> Result<Vec<Option<TransactionPass>>, TransactionError> {
    let _turn = shard.joined.turn(producer.id).await;
    if raises_epoch {
        if !shard.joined.has_all(producer, partitions) {
            add_partitions(shard, id, producer, names(shard, partitions)).await?;
            shard.joined.note(producer, partitions);
        }
        return Ok(vec![Some(TransactionPass::BY_EPOCH); partitions.len()]);
    }
    let questions: Vec<(ShardId, (PartitionId, i64))> = partitions
        .iter()
        .map(|partition| (shard.owning_shard(*partition), (*partition, producer.id)))
        .collect();
    let passes = scatter(shard, questions, |there, asked| async move {
        let pass = |(partition, producer_id)| {
            there.replicas.leader_log(partition).ok()?.transaction_pass(producer_id)
        };
        asked.into_iter().map(pass).collect()
    });
    let passes: Vec<Option<TransactionPass>> = passes.await.into_iter().map(Option::flatten).collect();
    let new = partitions.iter().zip(&passes).filter(|(_, pass)| pass.is_some());
    let new: Vec<PartitionId> = new.map(|(partition, _)| *partition).collect();
    if !new.is_empty() {
        verify(shard, id, producer, names(shard, &new)).await?;
    }
    Ok(passes)
}

fn names(shard: &ServerShard, partitions: &[PartitionId]) -> Vec<(StrBytes, i32)> {
    let image = shard.metadata.image();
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

    /// Kafka's producer has five in flight, and its second batch needs no answer once the first has begun the transaction.
    #[test]
    fn what_need_not_ask_waits_for_what_does() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let io = runner.io(0).clone();
        let order = runner.run(0, Duration::from_secs(60), async move {
            let (joined, order) = (Joined::default(), RefCell::new(Vec::new()));
            let produce = async |producer_id: i64, asks_ms: u64| {
                let turn = joined.turn(producer_id).await;
                io.sleep(Duration::from_millis(asks_ms)).await;
                order.borrow_mut().push((producer_id, asks_ms));
                drop(turn);
            };
            join_all(vec![produce(1, 30), produce(1, 20), produce(2, 10), produce(1, 0)]).await;
            assert!(joined.turns.borrow().is_empty());
            order.take()
        });
        assert_eq!(order.unwrap(), [(2, 10), (1, 30), (1, 20), (1, 0)]);
    }
}
