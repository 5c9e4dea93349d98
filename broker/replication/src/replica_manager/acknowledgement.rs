//! Waits for followers: until the ISR has replicated an append (`acks=all`), or has advanced its log start
//! offset (DeleteRecords).
//!
//! A wait outlasts a new leader epoch as long as this broker stays the leader, as in Kafka: failing it would make the producer
//! send the batch again. On a standalone broker every wait succeeds at once.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::Isolation;
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::{by_shard, detached_call_on, first_of, join_in_batches, join_independent};

use super::ReplicaManager;
use crate::bounds::{DISK_CHECK_INTERVAL, INTERNAL_APPEND_TIMEOUT, WAITS_IN_TURN_MAX};
use crate::leadership::{Assignment, Leadership};
use crate::replica::Replica;

/// One partition's wait for its followers.
#[derive(Debug, Clone, Copy)]
pub struct ReplicationWait {
    pub partition: PartitionId,
    /// The epoch in which the leader appended or deleted the records.
    pub leader_epoch: i32,
    pub until: WaitCondition,
}

/// The condition that ends a wait.
#[derive(Debug, Clone, Copy)]
pub enum WaitCondition {
    /// The high watermark is past `last_offset`. `in_sync_min` is `min.insync.replicas` according to the metadata image.
    Replicated { last_offset: i64, in_sync_min: usize },
    /// Followers' logs start at this offset or later.
    DeletedBelow(i64),
}

impl ReplicaManager {
    /// Collects the appends whose replication the caller will wait for. If no wait is needed, the result is
    /// empty and nothing is allocated.
    #[inline]
    pub fn collect_awaited<T>(&self, appends: impl Iterator<Item = T>) -> Vec<T> {
        if self.replicates() { appends.collect() } else { Vec::new() }
    }

    /// Waits for partitions of any shards concurrently, up to `timeout`. Returns one outcome for each, in their order.
    pub async fn wait_for_all(
        self: &Rc<Self>,
        awaited: Vec<ReplicationWait>,
        timeout: Duration,
    ) -> Vec<Result<(), ResponseError>> {
        let mut outcomes = vec![Ok(()); awaited.len()];
        if !self.replicates() {
            return outcomes;
        }
        let deadline = self.io.now().after(timeout);
        let owners = by_shard(awaited.into_iter().map(|one| (self.owning_shard(one.partition), one)));
        let calls = owners.into_iter().map(|(owner, places, awaited)| async move {
            (places, detached_call_on(self, owner, move |there| there.wait_here(awaited, deadline)).await)
        });
        for (places, done) in join_independent(calls.collect()).await {
            let done =
                done.unwrap_or_else(|_gone| vec![Err(ResponseError::NotLeaderOrFollower); places.len()]);
            places.into_iter().zip(done).for_each(|(place, outcome)| outcomes[place] = outcome);
        }
        outcomes
    }

    /// Waits for an `append` of the broker's own, which on a disk that hangs may outlast the leadership.
    ///
    /// # Errors
    /// If this broker no longer leads. The batch may be stored all the same.
    pub async fn while_leading<T>(
        &self,
        partition: PartitionId,
        append: impl Future<Output = T>,
    ) -> Result<T, ResponseError> {
        let give_up = || (!self.is_leader(partition)).then_some(Err(ResponseError::NotLeaderOrFollower));
        self.disk_waits.wait(&self.io, false, pin!(async { Ok(append.await) }), give_up).await
    }

    /// Waits until the ISR has replicated a batch that the broker itself has written, such as a coordinator
    /// record or a transaction marker.
    ///
    /// # Errors
    /// If the followers may not have replicated the batch. It stays in the leader's log.
    pub async fn wait_for_followers(
        &self,
        partition: PartitionId,
        last_offset: i64,
    ) -> Result<(), ResponseError> {
        if !self.replicates() {
            return Ok(());
        }
        let replica = self.table.get(partition).ok_or(ResponseError::NotLeaderOrFollower)?;
        let until = WaitCondition::Replicated { last_offset, in_sync_min: self.min_isr(partition) };
        let awaited = ReplicationWait { partition, leader_epoch: replica.leader_epoch(), until };
        let waited = self.io.timeout(INTERNAL_APPEND_TIMEOUT, self.wait(&replica, awaited)).await;
        waited.unwrap_or(Err(ResponseError::RequestTimedOut))
    }

    /// Checks that the topic's `min.insync.replicas` allows the broker to append an internal batch.
    ///
    /// # Errors
    /// If the ISR is too small. The error holds its size and the required size.
    pub fn check_min_isr(&self, partition: PartitionId) -> Result<(), (usize, usize)> {
        self.check_isr(partition, self.min_isr(partition))
    }

    /// Like [`check_min_isr`](Self::check_min_isr), for a caller that has read the `minimum` from the image.
    ///
    /// # Errors
    /// The same.
    pub fn check_isr(&self, partition: PartitionId, minimum: usize) -> Result<(), (usize, usize)> {
        let in_sync = self.isr_size(partition);
        let suffices = |replica: Rc<Replica>| {
            replica.as_leader(|leadership| self.is_enough_while_growing(&replica, leadership.assignment()))
        };
        let is_enough = in_sync >= minimum || self.table.get(partition).and_then(suffices) == Some(true);
        if is_enough { Ok(()) } else { Err((in_sync, minimum)) }
    }

    /// Whether the ISR suffices for the replication factor that the partition had before a reassignment began to add replicas.
    /// Otherwise a partition that grows from one replica to three would refuse writes until a copy is complete.
    fn is_enough_while_growing(&self, replica: &Replica, assignment: &Assignment) -> bool {
        let (id, factor) = (replica.id(), replica.replication_factor(assignment));
        let image = self.metadata.image();
        let topic = image.topic_by_id(id.topic);
        let minimum =
            topic.and_then(|topic| Some(image.min_isr_with_factor(topic, topic.state(id.index)?, factor)));
        minimum.is_some_and(|minimum| {
            usize::try_from(minimum).is_ok_and(|minimum| assignment.isr.len() >= minimum)
        })
    }

    pub(super) fn min_isr(&self, partition: PartitionId) -> usize {
        let image = self.metadata.image();
        let topic = image.topic_by_id(partition.topic).filter(|_| self.replicates());
        let minimum = topic.map_or(1, |topic| match topic.state(partition.index) {
            Some(state) => image.min_isr(topic, state),
            None => topic.config.min_insync_replicas,
        });
        usize::try_from(minimum).unwrap_or(1)
    }

    async fn wait_here(
        self: Rc<Self>,
        awaited: Vec<ReplicationWait>,
        deadline: Monotonic,
    ) -> Vec<Result<(), ResponseError>> {
        let wait = async |one: &ReplicationWait| match self.table.get(one.partition) {
            Some(replica) => self.wait(&replica, *one).await,
            None => Err(ResponseError::NotLeaderOrFollower),
        };
        // The same fetches replicate all partitions of a request, so most waits are over when the first one ends.
        let mut outcomes = Vec::with_capacity(awaited.len());
        let in_turn = async {
            for one in &awaited {
                outcomes.push(wait(one).await);
            }
        };
        first_of(in_turn, self.io.sleep_until(deadline.min(self.io.cached_now().after(WAITS_IN_TURN_MAX))))
            .await;
        // Behind a slow partition, the others get their outcomes now, before a change of leadership can fail them.
        let done = outcomes.len();
        outcomes.resize(awaited.len(), Err(ResponseError::RequestTimedOut));
        let rest = awaited.iter().zip(&mut outcomes).skip(done);
        let waits = rest.map(|(one, outcome)| async { *outcome = wait(one).await });
        first_of(async { drop(join_in_batches(waits, usize::MAX).await) }, self.io.sleep_until(deadline))
            .await;
        outcomes
    }

    /// The caller limits the time.
    async fn wait(&self, replica: &Replica, awaited: ReplicationWait) -> Result<(), ResponseError> {
        loop {
            let changed = replica.changed();
            let outcome = replica.as_leader_mut(|leadership| self.outcome(replica, leadership, awaited));
            if let Some(outcome) = outcome.ok_or(ResponseError::NotLeaderOrFollower)? {
                return outcome;
            }
            if self.is_replaced(replica) {
                // Unless it has seen a later epoch, the broker may go on leading, and the batch is then committed after all.
                let is_certain = self.membership().is_some_and(|it| it.fenced_by().is_some());
                return Err(if is_certain {
                    ResponseError::NotLeaderOrFollower
                } else {
                    ResponseError::RequestTimedOut
                });
            }
            match awaited.until {
                WaitCondition::Replicated { last_offset, .. } => {
                    let (last_offset, mut is_closed) = (Offset::new(last_offset), false);
                    let replicated = async {
                        replica.log().wait_past(last_offset, Isolation::Uncommitted).await;
                        is_closed = replica.log().high_watermark() <= last_offset;
                    };
                    first_of(replicated, changed).await;
                    // On a closed log every wait returns at once, so this loop would spin and block the shard.
                    if is_closed {
                        return Err(ResponseError::NotLeaderOrFollower);
                    }
                }
                // Poll, because the replica is not notified when a follower outside its ISR fails.
                WaitCondition::DeletedBelow(_) => first_of(changed, self.io.sleep(DISK_CHECK_INTERVAL)).await,
            }
        }
    }

    /// The result of the wait on a leader, or None if it continues.
    fn outcome(
        &self,
        replica: &Replica,
        leadership: &mut Leadership,
        awaited: ReplicationWait,
    ) -> Option<Result<(), ResponseError>> {
        if !leadership.has_led_since(awaited.leader_epoch) {
            return Some(Err(ResponseError::NotLeaderOrFollower));
        }
        match awaited.until {
            WaitCondition::Replicated { last_offset, in_sync_min } => {
                let assignment = leadership.assignment();
                let is_enough =
                    assignment.isr.len() >= in_sync_min || self.is_enough_while_growing(replica, assignment);
                let outcome =
                    if is_enough { Ok(()) } else { Err(ResponseError::NotEnoughReplicasAfterAppend) };
                (replica.log().high_watermark() > Offset::new(last_offset)).then_some(outcome)
            }
            WaitCondition::DeletedBelow(offset) => {
                let offset = Offset::new(offset);
                leadership.require_start(offset);
                let image = self.metadata.image();
                let state = image.partition_state(replica.id());
                // Check the image for a new leader: it is published before its roles are applied, and the
                // elected replica is no longer among its eligible leader replicas.
                if state.is_some_and(|state| {
                    state.leader != image.broker.id
                        && state.leader_epoch > leadership.assignment().leader_epoch
                }) {
                    return Some(Err(ResponseError::NotLeaderOrFollower));
                }
                let eligible = state.map_or(&[][..], |state| &state.placement.elr);
                leadership
                    .has_deleted_below(offset, eligible, |id| image.live_broker(id).is_some())
                    .then_some(Ok(()))
            }
        }
    }
}
