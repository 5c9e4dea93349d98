//! Routes acknowledgements to their share partitions, and releases the records of sessions that end.

use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_runtime::{by_shard, detached_call_on, join_independent, on_all_shards};

use super::SharePartitions;
use super::store::Stored;
use crate::canary::Canary;
use crate::failure::Failure;
use crate::session::{Disconnection, Ended, Session};
use crate::window::{AcknowledgeType, Acknowledgement};

/// The acknowledgements for one partition.
type Acknowledgements = (PartitionId, Vec<Acknowledgement>);

const NOT_LOADED: Failure =
    Failure::new(ResponseError::UnknownTopicOrPartition, "This server does not host this topic-partition.");

impl SharePartitions {
    /// Applies acknowledgements on the owning shards, and returns one result per partition once they are stored.
    ///
    /// They take effect before any cross-shard call that the caller starts after the first poll.
    pub async fn acknowledge(
        self: &Rc<Self>,
        session: &Arc<Session>,
        partitions: Vec<Acknowledgements>,
    ) -> Vec<Result<(), Failure>> {
        let mut results = vec![Err(ResponseError::NotLeaderOrFollower.into()); partitions.len()];
        let placed = partitions.into_iter().map(|partition| (self.owning_shard(partition.0), partition));
        let calls = by_shard(placed).into_iter().map(|(owner, indexes, partitions)| {
            let session = Arc::clone(session);
            let work = move |there: Rc<Self>| there.acknowledge_here(&session, partitions);
            async move { (indexes, detached_call_on(self, owner, work).await) }
        });
        for (indexes, returned) in join_independent(calls.collect()).await {
            for (index, result) in indexes.into_iter().zip(returned.unwrap_or_default()) {
                results[index] = result;
            }
        }
        results
    }

    /// Ends a session, and makes the records that it holds available again.
    pub async fn close_session(self: &Rc<Self>, session: &Arc<Session>) {
        if let Some(ended) = self.sessions.close(session) {
            self.release(ended).await;
        }
    }

    /// Ends the sessions of a closed connection, and closes the share partitions of groups that have no session left.
    pub fn disconnect(self: &Rc<Self>, connection: u64) {
        let ended = self.sessions.disconnect(connection).filter(|_| !self.is_stopping.get());
        let Some(Disconnection { sessions, idle_groups }) = ended else { return };
        let service = Rc::clone(self);
        let end = async move {
            join_independent(sessions.into_iter().map(|ended| service.release(ended)).collect()).await;
            for (group, generation) in idle_groups {
                let close = move |there: Rc<Self>| {
                    there.close_group(&group, generation);
                    std::future::ready(())
                };
                on_all_shards(&service, close).await;
            }
        };
        self.io.spawn("share session end", end).detach();
    }

    /// Applies the acknowledgements at once. The future only waits for their writes.
    fn acknowledge_here(
        self: Rc<Self>,
        session: &Session,
        partitions: Vec<Acknowledgements>,
    ) -> impl Future<Output = Vec<Result<(), Failure>>> + use<> {
        let applied: Vec<_> = partitions.iter().map(|partition| self.apply(session, partition)).collect();
        async move {
            let mut results = Vec::with_capacity(applied.len());
            for (applied, (_, acknowledgements)) in applied.into_iter().zip(partitions) {
                let result = match applied {
                    Ok(Some(_)) if Canary::AcknowledgedBeforeStored.is_active() => Ok(()),
                    Ok(Some(stored)) => {
                        stored.await.unwrap_or(Err(ResponseError::NotLeaderOrFollower.into()))
                    }
                    other => other.map(drop),
                };
                results.push(result.inspect(|()| self.count(&acknowledgements)));
            }
            results
        }
    }

    fn apply(
        self: &Rc<Self>,
        session: &Session,
        (id, acknowledgements): &Acknowledgements,
    ) -> Result<Option<Stored>, Failure> {
        let partition = self.active(&session.group, *id).ok_or(NOT_LOADED)?;
        let (now, (rules, _)) = (self.io.now(), self.rules(&session.group));
        let applied =
            partition.if_active(|window| window.acknowledge(&session.member, acknowledgements, now, &rules));
        let stored = applied.ok_or(NOT_LOADED)??.map(|update| self.store(&partition, update));
        self.wake_next(&partition);
        Ok(stored)
    }

    fn count(&self, acknowledgements: &[Acknowledgement]) {
        let counters = &mut *self.counters.borrow_mut();
        for (span, kind) in acknowledgements.iter().flat_map(Acknowledgement::runs) {
            let counter = match kind {
                AcknowledgeType::Gap => continue,
                AcknowledgeType::Accept => &mut counters.accepted,
                AcknowledgeType::Release => &mut counters.released,
                AcknowledgeType::Reject => &mut counters.rejected,
                AcknowledgeType::Renew => &mut counters.renewed,
            };
            *counter = counter.saturating_add(span.len().unsigned_abs());
        }
    }

    async fn release(self: &Rc<Self>, (session, partitions): Ended) {
        let placed = partitions.into_iter().map(|id| (self.owning_shard(id), id));
        let calls = by_shard(placed).into_iter().map(|(owner, _, partitions)| {
            let session = Arc::clone(&session);
            detached_call_on(self, owner, move |there| there.release_here(session, partitions))
        });
        join_independent(calls.collect()).await;
    }

    /// Records whose release cannot be stored stay locked until their locks expire.
    async fn release_here(self: Rc<Self>, session: Arc<Session>, partitions: Vec<PartitionId>) {
        let (rules, _) = self.rules(&session.group);
        let release = |id| {
            let partition = self.active(&session.group, id)?;
            let update = partition.if_active(|window| window.release_all(&session.member, &rules))??;
            Some(self.store(&partition, update))
        };
        for stored in partitions.into_iter().filter_map(release).collect::<Vec<_>>() {
            let _logged = stored.await;
        }
    }

    /// Closes the share partitions of `group` that no session after `generation` has used.
    fn close_group(self: &Rc<Self>, group: &str, generation: u64) {
        let partitions = self.partitions.borrow();
        let unused =
            partitions.values().filter(|one| *one.group == *group && one.generation.get() <= generation);
        unused.for_each(|partition| self.close(partition, None));
    }
}
