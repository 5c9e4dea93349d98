//! Rewrites transaction markers that were lost in a power failure.
//!
//! The decision to end a transaction is durable, but a marker is only as durable as its topic. With `durability` `os` or `memory`
//! the end of a log may be lost together with a marker. The transaction would then stay open forever and block every
//! `read_committed` consumer. Open transactions in durable logs, and those without a stored decision, are left alone.

use std::collections::HashMap;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::log::TransactionMarker;
use thalweg_runtime::scatter;

use super::coordinator::TransactionCoordinator;
use super::state::{Phase, Transaction};
use crate::producer::Producer;

/// Whether each producer's last transaction in each partition committed, according to the coordinator's log.
#[derive(Default)]
pub(super) struct Decisions {
    by_partition: HashMap<(StrBytes, i32), HashMap<i64, (Producer, bool)>>,
}

impl Decisions {
    /// Applies one record. Records must come in log order.
    pub(super) fn note(&mut self, transaction: &Transaction) {
        let Transaction { producer, phase, partitions, .. } = transaction;
        for partition in partitions {
            let decided = self.by_partition.entry(partition.clone()).or_default();
            match phase {
                Phase::PrepareCommit => drop(decided.insert(producer.id, (*producer, true))),
                Phase::PrepareAbort => drop(decided.insert(producer.id, (*producer, false))),
                // A new transaction has added this partition, so the earlier decision does not apply to an
                // open transaction in it.
                _ => drop(decided.remove(&producer.id)),
            }
        }
    }

    /// Ends the decided transactions that are still open in a partition of this broker.
    pub(super) async fn rewrite_lost_markers(
        self,
        transactions: &Rc<TransactionCoordinator>,
        coordinator_epoch: i32,
    ) {
        let image = transactions.metadata.image();
        let mut markers: Vec<(ShardId, (PartitionId, TransactionMarker))> = Vec::new();
        for ((topic, index), decided) in self.by_partition {
            let Some(partition) = image.partition(&topic, index) else { continue };
            markers.extend(decided.into_values().map(|(Producer { id, epoch }, commits)| {
                let marker = TransactionMarker { producer_id: id, epoch, coordinator_epoch, commits };
                (transactions.owning_shard(partition), (partition, marker))
            }));
        }
        scatter(transactions, markers, |owner, markers| async move {
            let responses = vec![(); markers.len()];
            for (partition, marker) in markers {
                rewrite(&owner, partition, marker).await;
            }
            responses
        })
        .await;
    }
}

async fn rewrite(transactions: &TransactionCoordinator, partition: PartitionId, marker: TransactionMarker) {
    let Ok(log) = transactions.replicas.leader_log(partition) else { return };
    let producer_id = marker.producer_id;
    if log.options().is_durable() || log.open_transaction_offset(producer_id).is_none() {
        return;
    }
    let (partition, kind) = (log.name(), if marker.commits { "commit" } else { "abort" });
    match log.end_transaction(marker, false).await {
        Ok(_) => tracing::info!(%partition, "Rewrote the lost {kind} marker of producer {producer_id}"),
        Err(error) => tracing::warn!(
            %partition,
            "Failed to rewrite the lost {kind} marker of producer {producer_id}: {error}. The hanging transaction blocks \
             read_committed consumers. End it with kafka-transactions.sh abort."
        ),
    }
}
