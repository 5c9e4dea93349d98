//! Markers that a power loss took, written again at a start.
//!
//! That a transaction has ended is on stable storage; its markers are as safe as the records around them. Where `durability` is
//! `os` or `memory` the end of a log may be gone with a marker in it, and what is left of the transaction would be open for ever,
//! with every reader of committed records in front of it. Elsewhere an open transaction without a coordinator's word is somebody
//! else's, and left alone.

use std::collections::HashMap;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_engine::log::TransactionMarker;
use thalweg_runtime::scatter;

use super::{Phase, Producer, Transaction};
use crate::shard::ServerShard;

/// How the last transaction of each producer in each partition ended, by what its coordinator has stored.
#[derive(Default)]
pub(super) struct Decisions {
    by_partition: HashMap<(StrBytes, i32), HashMap<i64, (Producer, bool)>>,
}

impl Decisions {
    /// Takes records in, in the order of the log.
    pub fn note(&mut self, transaction: &Transaction) {
        let Transaction { producer, phase, partitions, .. } = transaction;
        for partition in partitions {
            let decided = self.by_partition.entry(partition.clone()).or_default();
            match phase {
                Phase::PrepareCommit => drop(decided.insert(producer.id, (*producer, true))),
                Phase::PrepareAbort => drop(decided.insert(producer.id, (*producer, false))),
                // What is open there is now the next one.
                _ => drop(decided.remove(&producer.id)),
            }
        }
    }

    /// Ends what is still open though it has ended.
    pub async fn remark(self, shard: &Rc<ServerShard>, coordinator_epoch: i32) {
        let image = shard.metadata.image();
        let mut questions: Vec<(ShardId, (PartitionId, TransactionMarker))> = Vec::new();
        for ((topic, index), decided) in self.by_partition {
            let Some(partition) = image.partition(&topic, index) else { continue };
            questions.extend(decided.into_values().map(|(Producer { id, epoch }, commits)| {
                let marker = TransactionMarker { producer_id: id, epoch, coordinator_epoch, commits };
                (shard.owning_shard(partition), (partition, marker))
            }));
        }
        scatter(shard, questions, |there, asked| async move {
            let answers = vec![(); asked.len()];
            for (partition, marker) in asked {
                remark_one(&there, partition, marker).await;
            }
            answers
        })
        .await;
    }
}

async fn remark_one(shard: &ServerShard, partition: PartitionId, marker: TransactionMarker) {
    let Ok(log) = shard.replicas.leader_log(partition) else { return };
    if log.options().is_durable() || log.transaction_of(marker.producer_id).is_none() {
        return;
    }
    let (partition, ending) = (log.name(), if marker.commits { "committed" } else { "aborted" });
    match log.end_transaction(marker).await {
        Ok(_) => tracing::info!(%partition, "A transaction whose end was lost is {ending} again"),
        Err(error) => {
            tracing::warn!(%partition, "A transaction that has ended stays open here, as its marker cannot be written: {error}; kafka-transactions.sh abort ends it")
        }
    }
}
