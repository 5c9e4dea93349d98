//! Fetches of offsets that are only in the object store (KIP-405).
//!
//! The owning shard prepares a remote read in the background. The Fetch waits for it as it waits for an append, so it holds
//! neither response memory nor a mesh credit meanwhile, and it reads only what is ready. A failure is reported when the
//! Fetch ends, so that clients, which retry at once, do not spin.

use std::rc::Rc;
use std::task::Poll;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{Isolation, Log, LogRole, ReadRequest};
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::{by_shard, detached_call_on, first_of};
use thalweg_tiered::reader::{Progress, RemoteRecords, Unavailable};

use super::entry::Resolved;
use super::found::Found;
use crate::api::DataServices;
use crate::bounds::{REMOTE_READ_GRACE, REMOTE_WAIT_STEP};

/// Where the records at a fetch offset are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Tier {
    #[default]
    Local,
    /// In the store, and the reader is a consumer.
    Remote { offset: i64, progress: Progress },
    /// In the store, and the reader is a follower, which copies only the local part.
    Moved,
    /// In a store that this broker is not configured for.
    Unreachable,
}

impl Tier {
    /// Starts the read of a remote offset.
    pub(super) fn poll(
        services: &DataServices,
        log: &Rc<Log>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Tier {
        match &services.tiered {
            _ if isolation == Isolation::Replica => Tier::Moved,
            Some(tiered) => Tier::Remote {
                offset: request.offset,
                progress: tiered.reader().poll(log, request, isolation),
            },
            None => Tier::Unreachable,
        }
    }

    /// The records at a remote offset if they are ready, and otherwise why there are none.
    pub(super) fn take(
        services: &DataServices,
        log: &Rc<Log>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<RemoteRecords, Tier> {
        match &services.tiered {
            _ if isolation == Isolation::Replica => Err(Tier::Moved),
            Some(tiered) => {
                let taken = tiered.reader().take(log, request, isolation);
                taken.map_err(|progress| Tier::Remote { offset: request.offset, progress })
            }
            None => Err(Tier::Unreachable),
        }
    }

    pub(super) fn is_readable(self) -> bool {
        matches!(self, Tier::Local | Tier::Remote { progress: Progress::Ready, .. })
    }

    /// The error that a response has at this point.
    pub(super) fn error(self) -> Option<ResponseError> {
        match self {
            Tier::Local | Tier::Remote { progress: Progress::Ready, .. } => None,
            Tier::Remote { progress: Progress::Waiting { failure, .. }, .. } => {
                failure.map(Unavailable::code)
            }
            Tier::Moved => Some(ResponseError::OffsetMovedToTieredStorage),
            Tier::Unreachable => Some(Unavailable::Records.code()),
        }
    }
}

/// A remote read, as a probe has seen it.
pub(super) struct PendingRead {
    partition: PartitionId,
    role: LogRole,
    offset: i64,
    progress: Progress,
}

/// The remote reads among the results, with their owning shards.
pub(super) fn pending_reads(
    services: &DataServices,
    resolutions: &[Resolved],
    found: &[Found],
) -> Vec<(ShardId, PendingRead)> {
    let pending = |(resolution, found): (&Resolved, &Found)| {
        let (partition, bounds) = (resolution.ok()?, found.bounds.as_ref().ok()?);
        let Tier::Remote { offset, progress } = bounds.tier else { return None };
        Some((
            services.owning_shard(partition),
            PendingRead { partition, role: bounds.role, offset, progress },
        ))
    };
    resolutions.iter().zip(found).filter_map(pending).collect()
}

/// Resolves when one of the reads has made progress, or its log has another role or is gone. It may also resolve earlier.
pub(super) async fn any_progress(
    services: &Rc<DataServices>,
    reads: Vec<(ShardId, PendingRead)>,
    isolation: Isolation,
) {
    let wait_on = |(owner, _, reads)| async move {
        // If the shard has stopped, the next probe reports that.
        let _ =
            detached_call_on(services, owner, move |there| any_progress_here(there, reads, isolation)).await;
    };
    any_of(by_shard(reads).into_iter().map(wait_on)).await;
}

/// A fetch cannot cancel this wait from another shard, so it ends by itself.
async fn any_progress_here(services: Rc<DataServices>, reads: Vec<PendingRead>, isolation: Isolation) {
    let services = &*services;
    let wait = |PendingRead { partition, role, offset, progress }| async move {
        let (Some(log), Some(tiered)) = (services.storage.log(partition), &services.tiered) else { return };
        let changed = tiered.reader().changed(partition, offset, isolation, progress);
        first_of(changed, log.wait_past_in(role, Offset::MAX, isolation)).await;
    };
    first_of(any_of(reads.into_iter().map(wait)), services.io.sleep(REMOTE_WAIT_STEP)).await;
}

/// Never resolves without a future.
async fn any_of<F: Future<Output = ()>>(futures: impl Iterator<Item = F>) {
    let mut waiting: Vec<_> = futures.map(Box::pin).collect();
    std::future::poll_fn(|context| {
        let any = waiting.iter_mut().any(|wait| wait.as_mut().poll(context).is_ready());
        if any { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// How long a Fetch waits for its remote reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RemoteWait {
    /// If nothing is readable: the end of `remote.fetch.max.wait.ms`, which may be later than the client's own limit.
    pub deadline: Monotonic,
    /// Otherwise: the end of the short wait for reads that have just begun, so that one response serves several partitions.
    pub grace: Monotonic,
}

impl RemoteWait {
    /// None if no remote read is pending. `deadline` is called only otherwise.
    pub(super) fn of(
        tiers: impl Iterator<Item = Tier>,
        received: Monotonic,
        deadline: impl FnOnce() -> Monotonic,
    ) -> Option<RemoteWait> {
        let grace = |tier| match tier {
            Tier::Remote { progress: Progress::Waiting { prompt_since, .. }, .. } => {
                Some(prompt_since.map_or(Monotonic(0), |since| since.min(received).after(REMOTE_READ_GRACE)))
            }
            _ => None,
        };
        let (grace, deadline) = (tiers.filter_map(grace).max()?, deadline());
        Some(RemoteWait { deadline, grace: grace.min(deadline) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn waiting(prompt_since: Option<u64>, failure: Option<Unavailable>) -> Tier {
        Tier::Remote {
            offset: 0,
            progress: Progress::Waiting { prompt_since: prompt_since.map(Monotonic), failure },
        }
    }

    /// For a Fetch that has arrived at second 10.
    fn wait(tiers: &[Tier]) -> Option<RemoteWait> {
        RemoteWait::of(tiers.iter().copied(), Monotonic(10 * SECOND), || Monotonic(11 * SECOND))
    }

    #[test]
    fn a_fetch_is_held_while_the_list_loads() {
        let loading = waiting(None, Some(Unavailable::List));
        assert_eq!(wait(&[loading]).map(|wait| wait.deadline), Some(Monotonic(11 * SECOND)));
        assert_eq!(loading.error(), Some(ResponseError::ReplicaNotAvailable));
        assert_eq!(
            wait(&[Tier::Local, Tier::Moved, Tier::Remote { offset: 0, progress: Progress::Ready }]),
            None
        );
    }

    #[test]
    fn only_a_read_that_has_just_begun_delays_the_other_partitions() {
        let delays = |tier| wait(&[Tier::Local, tier]).unwrap().grace > Monotonic(10 * SECOND);
        assert!(delays(waiting(Some(10 * SECOND), None)));
        assert!(!delays(waiting(Some(9 * SECOND), None)));
        assert!(!delays(waiting(None, Some(Unavailable::Records))));
    }
}
