//! Waiting for followers: until the ISR has what was appended (`acks=all`), or has deleted what the leader has (DeleteRecords).
//!
//! A wait outlasts a new leader epoch as long as this broker stays the leader, as in Kafka: failing it would make the producer
//! send the batch again.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine::id::{PartitionId, ShardId};
use thalweg_engine::io::Monotonic;
use thalweg_engine::log::Isolation;
use thalweg_runtime::{detached_call_on, first_of, join_all};

use super::{Replica, Role};
use crate::bounds::{DISK_CHECK_INTERVAL, OWN_APPEND_PATIENCE};
use crate::shard::ServerShard;

/// What is waited for.
#[derive(Debug, Clone, Copy)]
pub struct Awaited {
    pub partition: PartitionId,
    /// In which the leader has done its own part.
    pub leader_epoch: i32,
    pub until: Until,
}

#[derive(Debug, Clone, Copy)]
pub enum Until {
    /// The high watermark is past `last_offset`. `in_sync_min` is `min.insync.replicas`.
    Replicated { last_offset: i64, in_sync_min: usize },
    /// Followers' logs start at this offset or later.
    DeletedBelow(i64),
}

/// Waits for all of `awaited` at the same time, up to `patience`. One outcome for each, in their order.
pub async fn wait_for_all(
    shard: &Rc<ServerShard>,
    awaited: Vec<Awaited>,
    patience: Duration,
) -> Vec<Result<(), ResponseError>> {
    let deadline = shard.io.now().after(patience);
    let mut outcomes = vec![Ok(()); awaited.len()];
    let places = |home: ShardId| {
        let here =
            awaited.iter().enumerate().filter(move |(_, one)| shard.owning_shard(one.partition) == home);
        here.map(|(place, one)| (place, *one)).unzip::<_, _, Vec<usize>, Vec<Awaited>>()
    };
    let homes = (0..shard.shards).map(ShardId).map(|home| (home, places(home)));
    let errands =
        homes.filter(|(_, (places, _))| !places.is_empty()).map(|(home, (places, awaited))| async move {
            let done = detached_call_on(shard, home, move |there| wait_here(there, awaited, deadline)).await;
            (places, done)
        });
    for (places, done) in join_all(errands.collect()).await {
        let done = done.unwrap_or_else(|_gone| vec![Err(ResponseError::NotLeaderOrFollower); places.len()]);
        places.into_iter().zip(done).for_each(|(place, outcome)| outcomes[place] = outcome);
    }
    outcomes
}

/// The same for one append of this broker's own, on the partition's shard. Alone there is nobody to wait for.
///
/// # Errors
/// When the others may not have it. The batch stays.
pub async fn wait_for_followers(
    shard: &Rc<ServerShard>,
    partition: PartitionId,
    last_offset: i64,
) -> Result<(), ResponseError> {
    if shard.replicas.membership().is_none() {
        return Ok(());
    }
    let replica = shard.replicas.get(partition).ok_or(ResponseError::NotLeaderOrFollower)?;
    let until = Until::Replicated { last_offset, in_sync_min: in_sync_min(shard, partition) };
    let awaited = Awaited { partition, leader_epoch: replica.leader_epoch(), until };
    replica.acknowledged(shard, awaited, shard.io.now().after(OWN_APPEND_PATIENCE)).await
}

/// Whether a topic's `min.insync.replicas` lets this broker append something of its own.
///
/// # Errors
/// How many are in sync, and how many have to be.
pub fn has_enough_in_sync(shard: &ServerShard, partition: PartitionId) -> Result<(), (usize, usize)> {
    let (in_sync, minimum) = (shard.replicas.in_sync(partition), in_sync_min(shard, partition));
    if in_sync >= minimum { Ok(()) } else { Err((in_sync, minimum)) }
}

fn in_sync_min(shard: &ServerShard, partition: PartitionId) -> usize {
    let image = shard.metadata.image();
    let topic = image.topic_by_id(partition.topic).filter(|_| shard.replicas.membership().is_some());
    topic.map_or(1, |topic| usize::try_from(topic.config.min_insync_replicas).unwrap_or(1))
}

async fn wait_here(
    shard: Rc<ServerShard>,
    awaited: Vec<Awaited>,
    deadline: Monotonic,
) -> Vec<Result<(), ResponseError>> {
    let waits = awaited.into_iter().map(|one| {
        let shard = Rc::clone(&shard);
        async move {
            match shard.replicas.get(one.partition) {
                Some(replica) => replica.acknowledged(&shard, one, deadline).await,
                None => Err(ResponseError::NotLeaderOrFollower),
            }
        }
    });
    join_all(waits.collect()).await
}

impl Replica {
    async fn acknowledged(
        &self,
        shard: &ServerShard,
        awaited: Awaited,
        deadline: Monotonic,
    ) -> Result<(), ResponseError> {
        loop {
            let changed = self.changed.notified();
            if let Some(outcome) = self.outcome(shard, awaited) {
                return outcome;
            }
            let now = shard.io.now();
            if now >= deadline {
                return Err(ResponseError::RequestTimedOut);
            }
            match awaited.until {
                Until::Replicated { last_offset, .. } => {
                    let mut is_closed = false;
                    let shown = async {
                        self.log.wait_past(last_offset, Isolation::Uncommitted).await;
                        is_closed = self.log.high_watermark() <= last_offset;
                    };
                    first_of(shown, first_of(changed, shard.io.sleep_until(deadline))).await;
                    // A closed log ends every wait at once, and this loop would hold the shard until the deadline.
                    if is_closed {
                        return Err(ResponseError::NotLeaderOrFollower);
                    }
                }
                // Nothing tells a replica that a follower outside its ISR has died.
                Until::DeletedBelow(_) => {
                    first_of(changed, shard.io.sleep_until(deadline.min(now.after(DISK_CHECK_INTERVAL))))
                        .await
                }
            }
        }
    }

    /// None: it has to wait.
    fn outcome(&self, shard: &ServerShard, awaited: Awaited) -> Option<Result<(), ResponseError>> {
        let mut role = self.role.borrow_mut();
        let leadership = match &mut *role {
            Role::Leads(leadership) if leadership.has_led_since(awaited.leader_epoch) => leadership,
            _ => return Some(Err(ResponseError::NotLeaderOrFollower)),
        };
        match awaited.until {
            Until::Replicated { last_offset, in_sync_min } => {
                let is_enough = leadership.assignment().isr.len() >= in_sync_min;
                let outcome =
                    if is_enough { Ok(()) } else { Err(ResponseError::NotEnoughReplicasAfterAppend) };
                (self.log.high_watermark() > last_offset).then_some(outcome)
            }
            Until::DeletedBelow(offset) => {
                leadership.require_start(offset);
                let image = shard.metadata.image();
                leadership.has_deleted_below(offset, |id| image.live_broker(id).is_some()).then_some(Ok(()))
            }
        }
    }
}
