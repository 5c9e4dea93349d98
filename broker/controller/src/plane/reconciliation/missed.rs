//! Carries out the topic deletions that have [ended without this broker](crate::missed_deletion).

use std::rc::Rc;

use thalweg_engine_core::id::PartitionId;
use thalweg_node_store::{Session, StoreError};
use thalweg_replication::{ReplicaManager, RoleChange, StrayReason};
use thalweg_runtime::join_in_batches;
use uuid::Uuid;

use super::super::late::DELETED;
use super::super::member::ClusterMember;
use crate::bounds::LOGS_RECONCILED_AT_ONCE;
use crate::missed_deletion::{self, MissedDeletion};
use crate::node::{self, TopicNode, path};

/// What has become of a deleted topic's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sequel {
    /// The topic is gone or going, and no other has its id.
    Deleted,
    /// The topic has stayed, because its deletion mark was removed before its nodes.
    Cancelled,
    /// A later topic has the id, or may get it, because ids can be derived from names.
    IdReused,
}

impl Sequel {
    /// `topic`: when the node of that name was created, and its id.
    fn of(record: &MissedDeletion, topic: Option<(i64, Option<Uuid>)>, is_marked: bool) -> Sequel {
        match topic {
            Some((created, _)) if created <= record.created && !is_marked => Sequel::Cancelled,
            Some((created, id)) if created > record.created && id.is_none_or(|id| id == record.topic_id) => {
                Sequel::IdReused
            }
            _ => Sequel::Deleted,
        }
    }

    async fn read(store: &Session, record: &MissedDeletion) -> Result<Sequel, StoreError> {
        let (mark, topic) = (path::delete_topic(&record.node.topic), path::topic(&record.node.topic));
        // The mark is removed after the topic's node, so it is read first.
        let is_marked = store.with_retries(|store| store.exists(&mark, false)).await?.is_some();
        let found = store.with_retries(|store| store.get(&topic, false)).await?;
        let id = |data: &[u8]| node::read::<TopicNode>(&topic, data).ok()?.id().filter(|id| !id.is_nil());
        Ok(Sequel::of(record, found.map(|(data, stat)| (stat.czxid, id(&data))), is_marked))
    }
}

/// Deletes the logs of the topics whose deletion this broker has missed. Returns false if that has to be repeated.
///
/// At startup it precedes the repair of a restored etcd, which would make topics of these logs again.
pub(in crate::plane) async fn delete_logs(member: &ClusterMember) -> bool {
    let (Some(cluster), Ok(replicas)) = (member.cluster.get(), member.replicas()) else { return true };
    let store = cluster.session();
    let finished = async {
        store.with_retries(|store| store.sync()).await?;
        let records = missed_deletion::read(store, cluster.id()).await?;
        let outcomes = records.iter().map(|record| finish(member, &replicas, store, record));
        let outcomes = join_in_batches(outcomes, LOGS_RECONCILED_AT_ONCE).await;
        outcomes.into_iter().try_fold(true, |are_done, is_done| Ok::<_, StoreError>(is_done? && are_done))
    };
    finished.await.unwrap_or_else(|error| {
        if error != StoreError::Closed {
            tracing::warn!(
                "Failed to finish the topic deletions that this broker has missed: {error}. Retrying."
            );
        }
        false
    })
}

async fn finish(
    member: &ClusterMember,
    replicas: &Rc<ReplicaManager>,
    store: &Session,
    record: &MissedDeletion,
) -> Result<bool, StoreError> {
    let ids =
        record.node.partitions.iter().map(|index| PartitionId { topic: record.topic_id, index: *index });
    match Sequel::read(store, record).await? {
        Sequel::Cancelled => {}
        Sequel::IdReused => {
            for log in replicas.logs_among(ids.collect()).await {
                if !super::set_aside(replicas, &log, StrayReason::Superseded, true).await {
                    return Ok(false);
                }
            }
        }
        Sequel::Deleted => {
            super::super::tiering::note_deleted(member, [record.topic_id]);
            let stops = ids.map(|id| RoleChange::Stop { id, leader_epoch: DELETED, deletes: true });
            if replicas.apply_all(stops.collect()).await.iter().any(Result::is_err) {
                return Ok(false);
            }
            tracing::info!(
                event = "missed_deletion_finished",
                "Deleted the logs of topic {}, which was deleted while this broker was down",
                record.node.topic
            );
            // Keep the record for the start at which an offline log directory is back.
            if member.storage.volumes().len() < member.config.log_dirs.len() {
                return Ok(true);
            }
        }
    }
    match store.with_retries(|store| store.delete(&record.path, -1)).await {
        Ok(()) | Err(StoreError::NoNode) => Ok(true),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::missed_deletion::MissedDeletionNode;

    const ID: Uuid = Uuid::from_u128(200);

    /// The record was created in transaction 10.
    fn sequel(topic: Option<(i64, Option<Uuid>)>, is_marked: bool) -> Sequel {
        let node =
            MissedDeletionNode { version: 1, topic: "t".to_owned(), partitions: vec![0], deleted_ms: 0 };
        Sequel::of(&MissedDeletion { path: String::new(), topic_id: ID, created: 10, node }, topic, is_marked)
    }

    #[test]
    fn logs_are_deleted_if_their_topic_is_gone_going_or_replaced() {
        let replaced = Some((11, Some(Uuid::from_u128(201))));
        for (topic, is_marked) in [(None, false), (Some((9, Some(ID))), true), (replaced, false)] {
            assert_eq!(sequel(topic, is_marked), Sequel::Deleted);
        }
    }

    #[test]
    fn a_topic_that_has_outlived_its_deletion_keeps_its_logs() {
        assert_eq!(sequel(Some((9, Some(ID))), false), Sequel::Cancelled);
    }

    #[test]
    fn a_later_topic_with_the_same_id_does_not_inherit_the_logs() {
        assert_eq!([Some(ID), None].map(|id| sequel(Some((11, id)), false)), [Sequel::IdReused; 2]);
    }
}
