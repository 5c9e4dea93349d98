//! Finds the logs that the metadata does not assign to this broker, and renames those that a control plane declares strays.
//!
//! A stray keeps all its records, because the metadata may come from a store or a quorum that has lost data.

use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::error::StorageError;
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::Log;
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::{InTurns, detached_call_on, on_all_shards};
use uuid::Uuid;

use super::ReplicaManager;
use crate::history::HistoryEnd;

/// Why a log is a stray.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StrayReason {
    NoTopicId,
    UnknownTopic(Uuid),
    /// The log's topic id belongs to the topic with this name.
    OtherTopic(String),
    UnknownPartition,
    /// The partition has these replicas.
    NotAssigned(Vec<i32>),
    /// The log's topic was deleted, and a later topic may have the same id.
    Superseded,
}

impl StrayReason {
    /// The reason for a log whose topic id the metadata lacks. The engine derives an id from the name if the log has none
    /// (KAFKA-16814).
    pub fn of_unknown_id(id: Uuid, topic: &str) -> StrayReason {
        if id == topic_id::from_name(topic) { StrayReason::NoTopicId } else { StrayReason::UnknownTopic(id) }
    }
}

/// A log on this broker, at the time when it was found.
#[derive(Debug, Clone)]
pub struct FoundLog {
    pub id: PartitionId,
    pub name: TopicPartition,
    /// The leader epoch of the last role that this process has been given for it.
    pub role_epoch: Option<i32>,
    /// None if it has never had a record.
    pub end: Option<HistoryEnd>,
}

impl ReplicaManager {
    /// The logs on all shards that the current image does not assign to this broker. With `among`, only those are looked at.
    pub async fn unassigned_logs(self: &Rc<Self>, among: Option<BTreeSet<PartitionId>>) -> Vec<FoundLog> {
        self.find_logs(among, |there, log| {
            let image = there.metadata.image();
            image
                .partition_state(log.id())
                .is_none_or(|state| !state.placement.replicas.contains(&image.broker.id))
        })
        .await
    }

    /// The logs of these partitions, on all shards.
    pub async fn logs_among(self: &Rc<Self>, ids: BTreeSet<PartitionId>) -> Vec<FoundLog> {
        self.find_logs(Some(ids), |_, _| true).await
    }

    async fn find_logs(
        self: &Rc<Self>,
        among: Option<BTreeSet<PartitionId>>,
        is_wanted: fn(&ReplicaManager, &Log) -> bool,
    ) -> Vec<FoundLog> {
        let among = Arc::new(among);
        let found = on_all_shards(self, move |there| {
            let among = Arc::clone(&among);
            async move {
                let mut found = Vec::new();
                let mut note = |log: Option<Rc<Log>>| {
                    found.extend(log.filter(|log| is_wanted(&there, log)).map(|log| FoundLog {
                        id: log.id(),
                        name: log.name().clone(),
                        role_epoch: there.role_epoch(log.id()),
                        end: (log.end() > Offset::ZERO).then(|| HistoryEnd {
                            last_epoch: log.last_epoch(),
                            next_offset: log.end().get(),
                        }),
                    }));
                };
                match &*among {
                    Some(ids) => {
                        ids.iter().for_each_in_turns(&there.io, |id| note(there.storage.log(*id))).await
                    }
                    None => {
                        there.storage.logs().into_iter().map(Some).for_each_in_turns(&there.io, note).await
                    }
                }
                found
            }
        });
        found.await.concat()
    }

    /// Stops the replica of a log on any shard, and renames the log. Returns false if the replica has got another role since it was
    /// found, and stays as it is.
    ///
    /// # Errors
    /// As [`mark_stray`](Self::mark_stray).
    pub async fn set_aside(
        self: &Rc<Self>,
        log: &FoundLog,
        reason: StrayReason,
    ) -> Result<bool, StorageError> {
        let (id, role_epoch) = (log.id, log.role_epoch);
        let renamed = detached_call_on(self, self.owning_shard(id), move |there| async move {
            let _role_lock = there.role_locks.lock(id).await;
            if there.role_epoch(id) != role_epoch {
                return Ok(false);
            }
            there.give_up_role(id).await;
            there.rename(id, &reason).await.map(|()| true)
        });
        renamed.await.unwrap_or(Err(StorageError::Closing))
    }

    /// [Renames](thalweg_engine_core::storage::Storage::mark_stray) a log of this shard, unless it has been given a role.
    ///
    /// # Errors
    /// If the log cannot be renamed. It stays open then.
    pub async fn mark_stray(&self, id: PartitionId, reason: &StrayReason) -> Result<(), StorageError> {
        let _role_lock = self.role_locks.lock(id).await;
        if self.table.get(id).is_some() { Ok(()) } else { self.rename(id, reason).await }
    }

    /// Cancels the log's move to another log directory, if there is one.
    pub(super) async fn cancel_move(&self, id: PartitionId) -> Result<(), StorageError> {
        match self.storage.log(id).filter(|log| log.relocation().is_some()) {
            Some(log) => self.storage.relocate(id, log.volume().dir()).await.map(drop),
            None => Ok(()),
        }
    }

    async fn rename(&self, id: PartitionId, reason: &StrayReason) -> Result<(), StorageError> {
        let Some(log) = self.storage.log(id) else { return Ok(()) };
        self.cancel_move(id).await?;
        let directory = log.directory();
        if let Some(stray) = self.storage.mark_stray(id).await? {
            self.forget_defects(id);
            tracing::warn!(
                event = "stray_log",
                "Log in {} marked stray and renamed to {}: {reason}. It may be the only copy of its records; see \"marked stray\" in \
                 docs/troubleshooting.md before you delete it",
                directory.display(),
                stray.display()
            );
            self.keep_former_log(id).await;
        }
        Ok(())
    }
}

impl fmt::Display for StrayReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StrayReason::NoTopicId => write!(f, "it has no topic id"),
            StrayReason::UnknownTopic(id) => {
                write!(f, "the topic id {} does not exist in the metadata image", topic_id::format(*id))
            }
            StrayReason::OtherTopic(name) => write!(f, "its topic id is that of topic {name}"),
            StrayReason::UnknownPartition => write!(f, "the topic has no such partition"),
            StrayReason::NotAssigned(replicas) => {
                write!(f, "the current replica assignment {replicas:?} does not contain this broker")
            }
            StrayReason::Superseded => {
                write!(f, "its topic was deleted, and a later topic of that name may have the same id")
            }
        }
    }
}
