//! Writes transaction markers to partitions that this broker leads, for its own coordinator or for WriteTxnMarkers.
//!
//! A marker in the offsets topic also resolves the offsets that the transaction committed there.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::log::TransactionMarker;
use thalweg_metadata::OFFSETS_TOPIC;
use thalweg_runtime::{join_all, scatter};

use super::coordinator::TransactionCoordinator;
use crate::group;

/// Why a marker is not written.
#[derive(Debug, thiserror::Error)]
pub enum MarkerError {
    #[error("the partition does not exist")]
    NoPartition,
    #[error("the partition's log directory is offline")]
    NoLog,
    /// This broker does not lead the partition, its ISR is too small, or the marker was not replicated.
    #[error("{0}")]
    NotLeader(ResponseError),
    #[error(transparent)]
    Append(#[from] AppendError),
}

struct Write {
    partition: PartitionId,
    marker: TransactionMarker,
    raises_epoch: bool,
    is_offsets_topic: bool,
}

/// A marker, and the partitions that get it.
pub struct MarkerRequest<'a> {
    pub marker: TransactionMarker,
    /// The marker has a bumped epoch, so a partition whose open transaction has the same epoch rejects it (KIP-1228).
    pub raises_epoch: bool,
    pub partitions: &'a [(StrBytes, i32)],
}

/// Writes all markers concurrently, on the owning shards; those of one partition in their order. Returns one result per partition
/// of each request, in order.
pub async fn write_markers(
    transactions: &Rc<TransactionCoordinator>,
    requests: &[MarkerRequest<'_>],
) -> Vec<Result<(), MarkerError>> {
    let mut known = Vec::new();
    let mut writes: Vec<(ShardId, Write)> = Vec::new();
    for &MarkerRequest { marker, raises_epoch, partitions } in requests {
        let image = transactions.metadata.image();
        for (topic, index) in partitions {
            let id = image.partition(topic, *index);
            known.push(id.is_some());
            let is_offsets_topic = **topic == *OFFSETS_TOPIC;
            writes.extend(id.map(|id| {
                (
                    transactions.owning_shard(id),
                    Write { partition: id, marker, raises_epoch, is_offsets_topic },
                )
            }));
        }
    }
    let mut written = scatter(transactions, writes, write_local).await.into_iter();
    let result = |known| match known {
        true => written.next().flatten().unwrap_or(Err(MarkerError::NoLog)),
        false => Err(MarkerError::NoPartition),
    };
    known.into_iter().map(result).collect()
}

async fn write_local(
    transactions: Rc<TransactionCoordinator>,
    writes: Vec<Write>,
) -> Vec<Result<(), MarkerError>> {
    join_all(writes.into_iter().map(|write| write_one(Rc::clone(&transactions), write)).collect()).await
}

async fn write_one(transactions: Rc<TransactionCoordinator>, write: Write) -> Result<(), MarkerError> {
    let Write { partition, marker, raises_epoch, is_offsets_topic } = write;
    let log = transactions.replicas.leader_log(partition).map_err(MarkerError::NotLeader)?;
    // Fail early if the ISR is too small: the response would wait for a high watermark that cannot advance,
    // and each retry would append the marker again.
    if transactions.replicas.check_min_isr(partition).is_err() {
        return Err(MarkerError::NotLeader(ResponseError::NotEnoughReplicas));
    }
    let append = log.end_transaction(marker, raises_epoch);
    let appended =
        transactions.replicas.while_leading(partition, append).await.map_err(MarkerError::NotLeader)?;
    let appended = appended.inspect_err(|error| {
        let producer_id = marker.producer_id;
        if let Some(suppressed) = transactions.failure_due("marker") {
            tracing::warn!(partition = %log.name(), suppressed, "Failed to write the transaction marker of producer {producer_id}: {error}");
        }
    })?;
    transactions
        .replicas
        .wait_for_followers(partition, appended.last_offset)
        .await
        .map_err(MarkerError::NotLeader)?;
    if is_offsets_topic {
        let stored = group::StoredMarker { at: appended.last_offset, commits: marker.commits };
        group::end_transaction(&transactions.state.groups, partition, marker.producer_id, stored);
    }
    Ok(())
}
