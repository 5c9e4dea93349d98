//! One ShareFetch, on the shard of its connection.
//!
//! ```text
//! probe (all owning shards at once) -> acquire (one shard after the other, while records are wanted) -> or wait, and again
//! ```
//!
//! The handler drives these steps, because it reserves the memory of the response between them.

use std::rc::Rc;
use std::sync::{Arc, Weak};

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_runtime::{by_shard, long_call_on, scatter};

use super::SharePartitions;
use super::read::{Budget, Delivery, Probe, Probed};
use super::waiter::Wait;
use crate::failure::Failure;
use crate::session::Session;
use crate::window::{Acquired, Demand};

/// The size limits of a ShareFetch request.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    pub demand: Demand,
    pub bytes_min: usize,
}

/// The result for one partition.
pub type Fetched = (PartitionId, Result<Delivery, Failure>);

enum Status {
    Probed(Probed),
    Done(Result<Delivery, Failure>),
}

/// The state of one ShareFetch request.
pub struct ShareFetch {
    service: Rc<SharePartitions>,
    session: Arc<Session>,
    limits: FetchLimits,
    partitions: Vec<(PartitionId, Status)>,
    has_probed: bool,
    /// Set once the fetch has to wait.
    wait: Option<Arc<Wait>>,
}

impl ShareFetch {
    /// A fetch from `partitions`, of which the first has priority. The others follow shard by shard.
    pub fn new(
        service: &Rc<SharePartitions>,
        session: &Arc<Session>,
        partitions: Vec<PartitionId>,
        limits: FetchLimits,
    ) -> ShareFetch {
        let partitions = partitions.into_iter().map(|id| (id, Status::Probed(Probed::Blocked))).collect();
        let (service, session) = (Rc::clone(service), Arc::clone(session));
        ShareFetch { service, session, limits, partitions, has_probed: false, wait: None }
    }

    /// Checks each partition without an error for available records, and loads its state if necessary. With
    /// `defers`, a partition that other fetches are waiting for is skipped.
    pub async fn probe(&mut self, defers: bool) {
        let is_first = !std::mem::replace(&mut self.has_probed, true);
        let (session, bytes_min) = (Arc::clone(&self.session), self.limits.bytes_min);
        let probe = Probe { session, is_first, bytes_min, defers, waiter: self.waiter() };
        let mut open: Vec<_> =
            self.partitions.iter_mut().filter(|(_, status)| matches!(status, Status::Probed(_))).collect();
        let probes =
            open.iter().map(|(id, _)| (self.service.owning_shard(*id), (probe.clone(), *id))).collect();
        let probed = scatter(&self.service, probes, |there, probes: Vec<(Probe, PartitionId)>| async move {
            probes.iter().map(|(probe, id)| there.probe(probe, *id)).collect()
        });
        for ((_, status), probed) in open.iter_mut().zip(probed.await) {
            *status = match probed.unwrap_or(Err(ResponseError::NotLeaderOrFollower.into())) {
                Ok(probed) => Status::Probed(probed),
                Err(failure) => Status::Done(Err(failure)),
            };
        }
    }

    /// Whether the last probe has found at least `bytes_min`, or records of unknown size.
    pub fn has_enough(&self) -> bool {
        let bytes = |(_, status): &(_, Status)| match status {
            Status::Probed(Probed::Empty) => Some(0),
            Status::Probed(Probed::Readable { bytes, .. }) => Some(bytes.unwrap_or(usize::MAX)),
            _ => None,
        };
        let found = self.partitions.iter().filter_map(bytes).reduce(usize::saturating_add);
        found.is_some_and(|bytes| bytes >= self.limits.bytes_min)
    }

    /// Whether there is nothing to wait for: every partition has an error, or the session has ended.
    pub fn is_finished(&self) -> bool {
        self.session.has_ended()
            || self.partitions.iter().all(|(_, status)| matches!(status, Status::Done(_)))
    }

    /// The largest size that the first batch can have. None if there is nothing to read.
    pub fn first_batch_bytes_max(&self) -> Option<usize> {
        self.partitions.iter().find_map(|(_, status)| match status {
            Status::Probed(Probed::Readable { batch_bytes_max, .. }) => Some(*batch_bytes_max),
            _ => None,
        })
    }

    /// Acquires records from the readable partitions, which share `bytes_max` evenly. Returns false if other
    /// fetches took them first.
    pub async fn acquire(&mut self, bytes_max: usize) -> bool {
        let is_readable =
            |at: &usize| matches!(self.partitions[*at].1, Status::Probed(Probed::Readable { .. }));
        let readable = Vec::from_iter((0..self.partitions.len()).filter(is_readable));
        let (demand, partition_bytes_max) = (self.limits.demand, bytes_max / readable.len().max(1));
        let mut budget = Budget { demand, partition_bytes_max, is_unused: true };
        let ids = readable.iter().map(|at| self.partitions[*at].0);
        let mut owners = by_shard(ids.map(|id| (self.service.owning_shard(id), id)));
        owners.sort_unstable_by_key(|(_, places, _)| places[0]);
        let mut has_result = false;
        for (owner, places, ids) in owners {
            if budget.demand.records_max <= 0 {
                break;
            }
            let work = (Arc::clone(&self.session), self.waiter().unwrap_or_default(), ids, budget);
            let returned = long_call_on(&self.service, owner, work, SharePartitions::take_all).await;
            let Some((taken, left)) = returned else { continue };
            budget = left;
            for (place, taken) in places.into_iter().zip(taken) {
                if let Some(result) = taken.transpose() {
                    (self.partitions[readable[place]].1, has_result) = (Status::Done(result), true);
                }
            }
        }
        has_result
    }

    /// Resolves when another probe may find more records. The first call returns at once, so that the next
    /// probe registers the fetch as a waiter.
    pub async fn wait(&mut self) {
        match &self.wait {
            Some(wait) => wait.woken().await,
            None => self.wait = Some(Wait::new()),
        }
    }

    /// Record bytes that have been acquired.
    pub fn bytes(&self) -> usize {
        let bytes = |(_, status): &(_, Status)| {
            if let Status::Done(Ok(delivery)) = status { delivery.bytes() } else { 0 }
        };
        self.partitions.iter().map(bytes).sum()
    }

    /// The result for each partition. As in Kafka, a partition that is loading or at its record lock limit is left out.
    pub fn finish(mut self) -> Vec<Fetched> {
        self.stop_waiting();
        let result = |(id, status)| match status {
            Status::Probed(Probed::Blocked) => None,
            Status::Probed(Probed::Unavailable(error)) => Some((id, Err(error.into()))),
            Status::Probed(_) => Some((id, Ok(Delivery::default()))),
            Status::Done(result) => Some((id, result)),
        };
        std::mem::take(&mut self.partitions).into_iter().filter_map(result).collect()
    }

    fn waiter(&self) -> Option<Weak<Wait>> {
        self.wait.as_ref().map(Arc::downgrade)
    }

    /// Leaves the wait queues of the partitions. If the fetch was woken for records that it has not acquired,
    /// the next waiter is woken.
    fn stop_waiting(&mut self) {
        let Some(woken_by) = self.wait.take().map(|wait| wait.end()) else { return };
        let is_left =
            |(id, status): &&(_, Status)| matches!(status, Status::Probed(_)) && woken_by.contains(id);
        let left = self.partitions.iter().filter(is_left);
        let left = left.map(|(id, _)| (self.service.owning_shard(*id), (Arc::clone(&self.session), *id)));
        let (left, service): (Vec<_>, _) = (left.collect(), Rc::clone(&self.service));
        if !left.is_empty() {
            self.service
                .io
                .spawn("share fetch end", async move { scatter(&service, left, pass_on).await })
                .detach();
        }
    }
}

impl Drop for ShareFetch {
    fn drop(&mut self) {
        self.stop_waiting();
    }
}

async fn pass_on(service: Rc<SharePartitions>, left: Vec<(Arc<Session>, PartitionId)>) -> Vec<()> {
    let pass_on = |(session, id): (Arc<Session>, _)| {
        if let Some(partition) = service.find(&session.group, id) {
            service.wake_next(&partition);
        }
    };
    left.into_iter().map(pass_on).collect()
}

impl SharePartitions {
    /// Undoes the acquisitions of a fetch whose response will not carry them. They do not count as deliveries.
    pub async fn revoke_all(self: &Rc<Self>, session: &Arc<Session>, fetched: Vec<Fetched>) {
        let acquired = fetched.into_iter().filter_map(|(id, result)| Some((id, result.ok()?.acquired)));
        let acquired = acquired.filter(|(_, acquired)| !acquired.is_empty());
        let placed =
            acquired.map(|(id, acquired)| (self.owning_shard(id), (Arc::clone(session), id, acquired)));
        let revoke = |there: Rc<Self>, all: Vec<(Arc<Session>, PartitionId, Vec<Acquired>)>| async move {
            all.iter().map(|(session, id, acquired)| there.revoke(session, *id, acquired)).collect()
        };
        scatter(self, placed.collect(), revoke).await;
    }
}
