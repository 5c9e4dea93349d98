//! The end of a transaction that was decided on: a marker in each of its partitions, and then the record that it is complete.
//!
//! What fails is tried again until it is done or the topic is gone; the transactional id waits meanwhile. A group's offsets
//! count from their partition's marker on.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::error::AppendError;
use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_engine::log::TransactionMarker;
use thalweg_engine::reactor::sync::OwnedPermit;
use thalweg_runtime::{join_all, scatter};

use super::delivery::deliver;
use super::home::{Home, Slot};
use super::{Phase, Transaction};
use crate::bounds::{GROUP_READ_PAUSE_MIN, MARKER_PAUSE_MAX};
use crate::group::{self, OFFSETS_TOPIC};
use crate::shard::ServerShard;

/// Ends what `slot` is prepared for, in the background. Its turn lasts until then.
pub(super) fn begin(shard: &Rc<ServerShard>, home: &Rc<Home>, slot: &Rc<Slot>, turn: OwnedPermit) {
    let (shard, home, slot) = (Rc::clone(shard), Rc::clone(home), Rc::clone(slot));
    let io = shard.io.clone();
    let finish = async move {
        if !write_all(&shard, &home, &slot).await {
            return;
        }
        let next = slot.state.borrow().completed(shard.io.wall_clock_ms());
        // Whatever the next transaction has stored lies behind this record, so nobody need wait for it.
        let stored = home.store(&shard, &slot.id, Some(&next));
        slot.set(next);
        drop(turn);
        // A line said why if it could not be: a start writes the markers again then, which changes nothing.
        let _outcome = stored.done().await;
    };
    io.spawn("transaction end", finish).detach();
}

/// Writes what the transaction wants everywhere. False if this broker coordinates it no longer: another one goes on.
async fn write_all(shard: &Rc<ServerShard>, home: &Rc<Home>, slot: &Slot) -> bool {
    let Transaction { producer, phase, partitions, .. } = slot.state.borrow().clone();
    let mut left: Vec<_> = partitions.into_iter().collect();
    let mut pause = GROUP_READ_PAUSE_MIN;
    while shard.transactions.is_current(home) {
        let marker = TransactionMarker {
            producer_id: producer.id,
            epoch: producer.epoch,
            coordinator_epoch: home.log.leader_epoch(),
            commits: phase == Phase::PrepareCommit,
        };
        left = deliver(shard, marker, left).await;
        if left.is_empty() {
            return true;
        }
        shard.io.sleep(pause).await;
        pause = (2 * pause).min(MARKER_PAUSE_MAX);
    }
    false
}

/// Why a marker is not written.
#[derive(Debug, thiserror::Error)]
pub enum MarkerError {
    #[error("there is no such partition")]
    NoPartition,
    #[error("its log directory has failed")]
    NoLog,
    /// This broker does not lead the partition, or its followers do not have the marker.
    #[error("{0}")]
    NotLed(ResponseError),
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// A marker, and where it goes.
struct Task {
    partition: PartitionId,
    marker: TransactionMarker,
    is_of_groups: bool,
}

/// Writes a marker to each of `partitions`, each where it lives; outcomes in their order.
pub async fn write_markers(
    shard: &Rc<ServerShard>,
    marker: TransactionMarker,
    partitions: &[(StrBytes, i32)],
) -> Vec<Result<(), MarkerError>> {
    let mut known = Vec::with_capacity(partitions.len());
    let mut tasks: Vec<(ShardId, Task)> = Vec::with_capacity(partitions.len());
    {
        let image = shard.metadata.image();
        for (topic, index) in partitions {
            let partition = image.partition(topic, *index);
            known.push(partition.is_some());
            let is_of_groups = **topic == *OFFSETS_TOPIC;
            tasks.extend(
                partition.map(|id| (shard.owning_shard(id), Task { partition: id, marker, is_of_groups })),
            );
        }
    }
    let mut written = scatter(shard, tasks, write_here).await.into_iter();
    let outcome = |known| match known {
        true => written.next().flatten().unwrap_or(Err(MarkerError::NoLog)),
        false => Err(MarkerError::NoPartition),
    };
    known.into_iter().map(outcome).collect()
}

async fn write_here(shard: Rc<ServerShard>, tasks: Vec<Task>) -> Vec<Result<(), MarkerError>> {
    join_all(tasks.into_iter().map(|task| write(Rc::clone(&shard), task)).collect()).await
}

async fn write(shard: Rc<ServerShard>, task: Task) -> Result<(), MarkerError> {
    let log = shard.replicas.leader_log(task.partition).map_err(MarkerError::NotLed)?;
    let written = log.end_transaction(task.marker).await;
    if let Err(error) = &written {
        tracing::warn!(partition = %log.name(), "The marker of a transaction cannot be written: {error}");
    }
    let appended = written?;
    shard
        .replicas
        .wait_for_followers(task.partition, appended.last_offset)
        .await
        .map_err(MarkerError::NotLed)?;
    if task.is_of_groups {
        group::end_transaction(&shard, task.partition, task.marker.producer_id, task.marker.commits);
    }
    Ok(())
}
