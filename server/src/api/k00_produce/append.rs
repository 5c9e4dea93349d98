//! Appends the validated batches of a Produce request on their owning shards, and waits for their commits and replicas.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{
    AppendOptions, Appended, Log, Origin, PendingAppend, Upcoming, VerificationGuard,
};
use thalweg_replication::{ReplicationWait, WaitCondition};
use thalweg_runtime::{join_in_batches, long_call_on, scatter};

use super::result::{AppendFailure, PartitionResult};
use crate::api::DataServices;

/// A validated batch and where it goes.
pub(super) struct Append {
    pub partition: PartitionId,
    pub batch: Bytes,
    pub options: AppendOptions,
    pub pass: Option<VerificationGuard>,
    /// The minimum ISR size, if the request has acks=all.
    pub in_sync_min: Option<usize>,
    /// When the request times out.
    pub deadline: Monotonic,
}

/// Appends the batches and stores each result. Returns the partitions that must also wait for other replicas.
pub(super) async fn append(
    services: &Rc<DataServices>,
    mut appends: Vec<(ShardId, Append)>,
    results: &mut [PartitionResult],
) -> Vec<(usize, ReplicationWait)> {
    let awaits = |(_, append): &(ShardId, Append)| Some((append.partition, append.in_sync_min?));
    let mut awaiting = services.replicas.collect_awaited(appends.iter().map(awaits)).into_iter();
    let mut appended_indexes = Vec::new();
    let outcomes = match appends.pop() {
        // Fast path: most requests have one partition.
        Some((owner, append)) if appends.is_empty() => {
            vec![long_call_on(services, owner, append, append_one).await]
        }
        Some(last) => {
            appends.push(last);
            scatter(services, appends, append_all).await
        }
        None => Vec::new(),
    };
    let waiting = results.iter_mut().enumerate();
    let waiting = waiting.filter(|(_, result)| matches!(result, PartitionResult::Waiting));
    for ((place, result), outcome) in waiting.zip(outcomes) {
        let awaits = awaiting.next().flatten();
        *result = match outcome {
            Some(Ok((appended, leader_epoch))) => {
                let last_offset = appended.last_offset;
                appended_indexes.extend(awaits.map(|(partition, in_sync_min)| {
                    (
                        place,
                        ReplicationWait {
                            partition,
                            leader_epoch,
                            until: WaitCondition::Replicated { last_offset, in_sync_min },
                        },
                    )
                }));
                PartitionResult::Appended(appended)
            }
            Some(Err(failure)) => PartitionResult::Refused(failure.into()),
            None => PartitionResult::Refused(ResponseError::NotLeaderOrFollower.into()),
        };
    }
    appended_indexes
}

/// Appends a shard's batches of one request. All begin before any waits, so they share a commit and one wake-up.
async fn append_all(services: Rc<DataServices>, appends: Vec<Append>) -> Vec<Outcome> {
    let appends =
        services.storage.prefetching(appends, |append| (append.partition, Upcoming::Append(&append.batch)));
    let begun = join_in_batches(appends.map(|append| begin(&services, append)), usize::MAX).await;
    let mut outcomes = Vec::with_capacity(begun.len());
    let mut has_given_up = false;
    for begun in begun {
        outcomes.push(async { begun?.committed(&services, has_given_up).await }.await);
        has_given_up |= matches!(outcomes.last(), Some(Err(AppendFailure::Abandoned(_))));
    }
    outcomes
}

async fn append_one(services: Rc<DataServices>, append: Append) -> Outcome {
    begin(&services, append).await?.committed(&services, false).await
}

/// An append's offsets, and the leader epoch in which it began.
type Outcome = Result<(Appended, i32), AppendFailure>;

/// An append that waits for its commit.
struct Begun {
    log: Rc<Log>,
    leader_epoch: i32,
    pending: PendingAppend,
    deadline: Monotonic,
}

/// Why an append stops waiting for the disk, if it does. The batch may be stored all the same.
fn give_up<T>(
    services: &DataServices,
    partition: PartitionId,
    deadline: Monotonic,
) -> Option<Result<T, AppendFailure>> {
    let error = match services.replicas.is_leader(partition) {
        true => (services.io.cached_now() >= deadline).then_some(ResponseError::RequestTimedOut)?,
        false => ResponseError::NotLeaderOrFollower,
    };
    Some(Err(AppendFailure::Abandoned(error)))
}

impl Begun {
    /// `is_slow`: an earlier append of the request has given up on the same disk.
    async fn committed(self, services: &DataServices, is_slow: bool) -> Outcome {
        let Begun { log, leader_epoch, pending, deadline } = self;
        let committed = pin!(async {
            let appended =
                pending.committed().await.map_err(|error| AppendFailure::of_log(&log, error.into()))?;
            Ok((appended, leader_epoch))
        });
        services
            .commit_waits
            .wait(&services.io, is_slow, committed, || give_up(services, log.id(), deadline))
            .await
    }
}

async fn begin(services: &DataServices, append: Append) -> Result<Begun, AppendFailure> {
    let log = services.replicas.leader_log(append.partition).map_err(AppendFailure::NotLeader)?;
    if let Some(minimum) = append.in_sync_min.filter(|minimum| *minimum > 1) {
        let checked = services.replicas.check_isr(append.partition, minimum);
        checked.map_err(|(in_sync, minimum)| AppendFailure::TooFewInSync { minimum, in_sync })?;
    }
    let leader_epoch = log.leader_epoch();
    let Append { partition, batch, options, pass, deadline, .. } = append;
    let pending = {
        let begun = pin!(async {
            log.begin_append(Origin::Producer(pass), batch, &options).await.map_err(|failure| {
                if let AppendError::Corrupt(corruption) = &failure.error {
                    services.replicas.report_corruption(partition, log.end().get() - 1, corruption);
                }
                AppendFailure::of_log(&log, failure)
            })
        });
        services
            .commit_waits
            .wait(&services.io, false, begun, || give_up(services, partition, deadline))
            .await?
    };
    Ok(Begun { log, leader_epoch, pending, deadline })
}

/// Waits until all in-sync replicas have the appended batches.
pub(super) async fn wait_for_replicas(
    services: &Rc<DataServices>,
    appended: Vec<(usize, ReplicationWait)>,
    timeout: Duration,
    results: &mut [PartitionResult],
) {
    let (places, awaited): (Vec<usize>, Vec<ReplicationWait>) = appended.into_iter().unzip();
    let outcomes = services.replicas.wait_for_all(awaited, timeout).await;
    for (place, outcome) in places.into_iter().zip(outcomes) {
        if let Err(error) = outcome {
            results[place] = PartitionResult::Refused(error.into());
        }
    }
}
