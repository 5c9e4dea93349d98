//! What a fetcher's home knows about a replica, and how it asks the owning shard.
//!
//! A position is a copy, and may be outdated by the time its request is sent, as it may be by the time the request arrives. So a response
//! is applied only if its position [is still current](PartitionFetch::is_current).

use std::rc::Rc;

use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::{InTurns, scatter};

use super::Context;
use crate::canary::Canary;
use crate::replica::Replica;

/// One partition of a Fetch request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub id: PartitionId,
    /// Tells the replica from an earlier one of the same partition.
    replica_number: u64,
    pub leader_epoch: i32,
    /// The fetch offset: the records below it survive a crash.
    pub stored: Offset,
    /// The log's end, while the records after `stored` are [being committed](super::ahead).
    pub ahead: Option<Offset>,
    /// The epoch of the log's last batch.
    pub last_epoch: i32,
    pub log_start: Offset,
}

/// Whether a replica belongs in the requests to a leader.
#[derive(Clone, Copy)]
pub(super) enum Readiness {
    Ready(Position),
    /// It is throttled, restarting from tiered storage, or in a failed log directory.
    Paused,
    /// It does not follow that leader.
    Gone,
}

/// A position with its replica, on the owning shard.
pub(super) struct PartitionFetch {
    pub replica: Rc<Replica>,
    pub position: Position,
}

impl PartitionFetch {
    pub(super) fn new(replica: Rc<Replica>, leader_epoch: i32) -> PartitionFetch {
        let log = replica.log();
        let ahead = replica.is_committing().then(|| log.end());
        let position = Position {
            id: replica.id(),
            replica_number: replica.number(),
            leader_epoch,
            stored: ahead
                .filter(|_| Canary::ReceivedCountsAsStored.is_active())
                .unwrap_or_else(|| stored(&replica)),
            ahead,
            last_epoch: log.last_epoch(),
            log_start: log.durable_log_start(),
        };
        PartitionFetch { replica, position }
    }

    /// None if the replica has been deleted.
    pub(super) fn find(context: &Context, position: Position) -> Option<PartitionFetch> {
        let replica = context.table.get(position.id)?;
        (replica.number() == position.replica_number).then_some(PartitionFetch { replica, position })
    }

    /// Whether the role and the log are unchanged since the request was sent. Applying a stale response would
    /// truncate records that have since been fetched and acknowledged.
    pub(super) fn is_current(&self) -> bool {
        let (PartitionFetch { replica, position }, log) = (self, self.replica.log());
        let continues = match position.ahead {
            Some(end) => log.end() == end && replica.agrees_with_leader(),
            None => stored(replica) == position.stored,
        };
        continues && log.last_epoch() == position.last_epoch && replica.follows_in(position.leader_epoch)
    }
}

fn stored(replica: &Replica) -> Offset {
    replica.verified_up_to(replica.log().committed())
}

/// `replica` is one of this shard.
pub(super) fn readiness(context: &Context, leader: i32, replica: Option<Rc<Replica>>) -> Readiness {
    let following = replica.and_then(|replica| Some((replica.epoch_under(leader)?, replica)));
    let Some((leader_epoch, replica)) = following else { return Readiness::Gone };
    // A KRaft controller removes the replicas of a failed directory from their ISRs only once. A later fetch
    // would put the replica of an idle partition back into the ISR permanently.
    let has_failed = context.follows_metadata_log() && !replica.log().volume().takes_new_logs();
    if has_failed || replica.is_restarting_in(leader_epoch) || context.is_throttled(&replica) {
        return Readiness::Paused;
    }
    Readiness::Ready(PartitionFetch::new(replica, leader_epoch).position)
}

/// Asks the owning shards about these partitions, and returns the answers in their order.
pub(super) async fn look_up(context: &Rc<Context>, leader: i32, ids: &[PartitionId]) -> Vec<Readiness> {
    let routed = ids.iter().map(|id| (context.owning_shard(*id), (leader, *id))).collect();
    let found = scatter(context, routed, |there, asked| async move {
        let found = asked.into_iter().map(|(leader, id)| readiness(&there, leader, there.table.get(id)));
        found.collect_in_turns(&there.io).await
    });
    found.await.into_iter().map(|found| found.unwrap_or(Readiness::Gone)).collect()
}

/// The partitions of `shards` whose replicas follow `leader`.
pub(super) async fn followers_of(context: &Rc<Context>, leader: i32, shards: &[ShardId]) -> Vec<PartitionId> {
    let routed = shards.iter().map(|shard| (*shard, leader)).collect();
    let found = scatter(context, routed, |there, leaders| async move {
        leaders.into_iter().map(|leader| there.table.followers_of(leader)).collect()
    });
    found.await.into_iter().flatten().flatten().collect()
}
