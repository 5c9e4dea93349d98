//! The active controller's interface to the balancer: snapshots of its state, the stored intent, and moves.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_balance::balancer::{BrokerState, PlacementLimits};
use thalweg_balance::planner::Move;
use thalweg_balance::{Intent, PartitionState, TopicPartition};
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_metadata::MetadataImage;
use thalweg_node_store::{Op, StoreError};

use super::super::fence::WriteError;
use super::super::state::name_of;
use super::super::topics::TopicError;
use super::request::Command;
use super::{ActiveController, Failure};
use crate::bounds::PARTITIONS_PER_BATCH_MAX;
use crate::error::ClusterError;
use crate::node::{self, path};

/// `/thalweg/balancer` as it is in the store.
#[derive(Clone)]
pub(crate) struct StoredIntent {
    pub intent: Intent,
    /// None if the node does not exist yet.
    pub version: Option<i32>,
}

impl ActiveController {
    pub(crate) fn has_resigned(&self) -> bool {
        self.has_resigned.get()
    }

    pub(crate) fn has_kafka_broker(&self) -> bool {
        self.state.borrow().has_kafka_broker()
    }

    pub(crate) fn broker_states(&self) -> BTreeMap<i32, BrokerState> {
        self.state.borrow().broker_states()
    }

    /// All partitions. The shard's other tasks run in between, so they are not of one instant.
    pub(crate) async fn partition_states(&self, image: &MetadataImage) -> Vec<PartitionState> {
        let mut all: Vec<PartitionState> = Vec::new();
        loop {
            let (last, before) = (all.last().map(|last| last.name.clone()), all.len());
            all.extend(self.state.borrow().partition_states(last.as_ref()).take(PARTITIONS_PER_BATCH_MAX));
            all[before..].iter_mut().for_each(|partition| partition.min_isr = min_isr(image, partition));
            if all.len() < before + PARTITIONS_PER_BATCH_MAX {
                return all;
            }
            self.io.yield_now().await;
        }
    }

    /// Waits up to `limit` for a reassignment to begin or end, or for a broker to start or stop.
    pub(crate) async fn until_changed(&self, limit: Duration) {
        let before = self.state.borrow().fingerprint();
        self.wait_until(|| self.state.borrow().fingerprint() != before, limit).await;
    }

    pub(crate) fn set_placement_limits(&self, limits: PlacementLimits) {
        self.state.borrow_mut().set_placement_limits(limits);
    }

    /// Cancels and starts moves, as far as the partitions still allow that. Returns those that have started.
    pub(crate) async fn balance(&self, cancel: Vec<TopicPartition>, start: Vec<Move>) -> Vec<Move> {
        let (sender, response) = oneshot();
        self.submit(Command::Balance(cancel, start, sender));
        response.await.unwrap_or_default()
    }

    pub(super) async fn store_moves(
        &self,
        cancel: &[TopicPartition],
        mut start: Vec<Move>,
    ) -> Result<Vec<Move>, Failure> {
        let steps = {
            let state = self.state.borrow();
            let cancellations = cancel.iter().filter_map(|partition| state.cancel_move(partition));
            Vec::from_iter(cancellations.chain(start.iter().filter_map(|planned| state.start_move(planned))))
        };
        self.write_reassignments(steps).await?;
        let state = self.state.borrow();
        start.retain(|planned| {
            state.assigned(&name_of(&planned.topic_partition)).is_some_and(|now| now.target() == planned.to)
        });
        Ok(start)
    }

    /// # Errors
    /// If the store fails, or the node cannot be used.
    pub(crate) async fn read_intent(&self) -> Result<StoredIntent, TopicError> {
        let Some((data, stat)) = self.zk.with_retries(|zk| zk.get(path::BALANCER, false)).await? else {
            return Ok(StoredIntent { intent: Intent::new(self.state.borrow().was_empty()), version: None });
        };
        let intent = Intent::read(&data)
            .map_err(|what| ClusterError::Malformed { path: path::BALANCER.to_owned(), what })?;
        Ok(StoredIntent { intent, version: Some(stat.version) })
    }

    /// A fenced write over the node's `version`.
    ///
    /// # Errors
    /// The write may have been applied all the same, so the node has to be read again.
    pub(crate) async fn write_intent(
        &self,
        intent: Intent,
        version: Option<i32>,
    ) -> Result<StoredIntent, TopicError> {
        let write = match version {
            Some(version) => Op::set(path::BALANCER, node::write(&intent), version),
            None => {
                self.zk.ensure(&[path::THALWEG]).await?;
                Op::create(path::BALANCER, node::write(&intent))
            }
        };
        match self.fence.write(&self.zk, vec![write]).await {
            Ok(_) => Ok(StoredIntent { intent, version: Some(version.map_or(0, |version| version + 1)) }),
            Err(WriteError::Fenced) => Err(TopicError::NotController),
            Err(WriteError::At(_, error)) => Err(error.into()),
            Err(WriteError::Unknown) => Err(StoreError::ConnectionLoss.into()),
        }
    }
}

/// A partition whose settings have not arrived gets the highest minimum that a restart can keep.
fn min_isr(image: &MetadataImage, partition: &PartitionState) -> usize {
    let factor = partition.replicas.len();
    let known = image.topic(&partition.name.topic).and_then(|topic| {
        usize::try_from(image.min_isr_with_factor(topic, topic.state(partition.name.partition)?, factor)).ok()
    });
    known.unwrap_or(factor.saturating_sub(1)).max(1)
}
