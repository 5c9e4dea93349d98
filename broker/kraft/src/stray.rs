//! Stray logs: logs on disk that the first image does not assign to this broker, for example because their
//! topic was deleted while it was down.
//!
//! Invariants: a stray is renamed and never deleted, because the image may come from a quorum that has lost
//! its data. Strays are renamed before any role is applied, so that a recreated topic can use their directory
//! names (KAFKA-14616).

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::Log;
use thalweg_engine_core::reactor::sync::OwnedPermit;
use thalweg_metadata::MetadataImage;
use thalweg_replication::{ReplicaManager, StrayReason as Reason};
use thalweg_runtime::{join_in_batches, on_all_shards};

use crate::bounds::directory::{CONCURRENT_STRAY_RENAMES, STRAY_RENAME_BACKOFF};
use crate::canary::Canary;
use crate::member::Member;

/// A stray that could not be renamed.
struct Failure {
    id: PartitionId,
    directory: PathBuf,
    reason: Reason,
    error: String,
}

/// Renames the strays of all shards, and returns those for which that has failed. `image` must be complete: it has reached
/// the quorum's high watermark and this broker's registration.
pub(crate) async fn set_aside(replicas: &Rc<ReplicaManager>, image: Arc<MetadataImage>) -> Vec<PartitionId> {
    let failed = on_all_shards(replicas, move |there| {
        let image = Arc::clone(&image);
        async move { rename_all(&there, there.storage.logs(), &image).await }
    });
    let failed: Vec<Failure> = failed.await.into_iter().flatten().collect();
    for Failure { directory, reason, error, .. } in &failed {
        tracing::error!(
            event = "stray_log",
            "Failed to rename the stray log in {} ({reason}): {error}. This is retried until the log directory works again",
            directory.display()
        );
    }
    failed.into_iter().map(|failure| failure.id).collect()
}

/// Retries the `failed` renames until each log is renamed or is a stray no longer. Meanwhile such a log gets no role, so it
/// is neither served nor cleaned, and this broker's replica of a new topic with its name is offline.
///
/// Each round holds the publisher's lock, from `pause`. A shutdown waits for that, and so closes no log in the middle of its
/// rename. It also ends the retries.
pub(crate) async fn retry(
    member: &Member,
    pause: impl AsyncFn() -> OwnedPermit,
    mut failed: Vec<PartitionId>,
) {
    while !failed.is_empty() && !Canary::StrayRenameNotRetried.is_active() {
        member.io.sleep(STRAY_RENAME_BACKOFF).await;
        let _paused = pause().await;
        let is_running =
            |replicas: &Rc<ReplicaManager>| replicas.membership().is_some_and(|it| !it.is_stopping());
        let Some(replicas) = member.replicas().filter(is_running) else { return };
        let (ids, image) = (Arc::new(failed), member.metadata.snapshot());
        let failures = on_all_shards(&replicas, move |there| {
            let logs = ids.iter().filter_map(|id| there.storage.log(*id)).collect();
            let image = Arc::clone(&image);
            async move { rename_all(&there, logs, &image).await }
        });
        failed = failures.await.into_iter().flatten().map(|failure| failure.id).collect();
    }
}

/// Why a log is a stray, or None if it is one of this broker's replicas.
fn reason(image: &MetadataImage, id: PartitionId, name: &TopicPartition) -> Option<Reason> {
    let Some(topic) = image.topic_by_id(id.topic) else {
        return Some(Reason::of_unknown_id(id.topic, &name.topic));
    };
    if topic.name != name.topic {
        return Some(Reason::OtherTopic(topic.name.clone()));
    }
    let Some(partition) = topic.state(id.index) else { return Some(Reason::UnknownPartition) };
    let replicas = &partition.placement.replicas;
    (!replicas.contains(&image.broker.id)).then(|| Reason::NotAssigned(replicas.clone()))
}

/// Renames the strays among `logs`, which are of this shard.
async fn rename_all(replicas: &ReplicaManager, logs: Vec<Rc<Log>>, image: &MetadataImage) -> Vec<Failure> {
    let strays = logs.into_iter().filter_map(|log| Some((reason(image, log.id(), log.name())?, log)));
    let renames: Vec<_> = strays.map(|(reason, log)| rename(replicas, log, reason)).collect();
    let outcomes = join_in_batches(renames.into_iter(), CONCURRENT_STRAY_RENAMES).await;
    outcomes.into_iter().filter_map(Result::err).collect()
}

async fn rename(replicas: &ReplicaManager, log: Rc<Log>, reason: Reason) -> Result<(), Failure> {
    let (id, directory) = (log.id(), log.directory());
    let renamed = replicas.mark_stray(id, &reason).await;
    renamed.map_err(|error| Failure { id, directory, reason, error: error.to_string() })
}

#[cfg(test)]
mod tests {
    use thalweg_engine_core::format::topic_id;
    use thalweg_messages::metadata::{PartitionRecord, TopicRecord};
    use uuid::Uuid;

    use super::*;

    const ORDERS: Uuid = Uuid::from_u128(1_000);

    /// Classifies a log on broker 1, which has partition 0 of `orders` but not partition 1.
    fn reason_for(topic: &str, topic_id: Uuid, index: i32) -> Option<Reason> {
        let partition = |partition_id, replicas: [i32; 2]| {
            let (replicas, isr) = (replicas.to_vec(), vec![2]);
            PartitionRecord { topic_id: ORDERS, partition_id, replicas, isr, leader: 2, ..Default::default() }
                .into()
        };
        let records = [
            TopicRecord { name: "orders".into(), topic_id: ORDERS }.into(),
            partition(0, [2, 1]),
            partition(1, [2, 3]),
        ];
        let image = MetadataImage::sample(1, &[]).for_quorum().after_quorum(&records);
        reason(
            &image,
            PartitionId { topic: topic_id, index },
            &TopicPartition { topic: topic.to_owned(), partition: index },
        )
    }

    /// See KAFKA-13127.
    #[test]
    fn a_replica_is_no_stray_even_outside_the_isr() {
        assert_eq!(reason_for("orders", ORDERS, 0), None);
    }

    /// See KAFKA-14616.
    #[test]
    fn the_log_of_a_topic_that_was_recreated_is_a_stray() {
        assert!(matches!(reason_for("orders", Uuid::from_u128(2_000), 0), Some(Reason::UnknownTopic(_))));
    }

    /// See KAFKA-16814.
    #[test]
    fn a_log_without_a_topic_id_is_a_stray() {
        assert_eq!(reason_for("orders", topic_id::from_name("orders"), 0), Some(Reason::NoTopicId));
    }

    #[test]
    fn a_log_that_is_not_among_this_brokers_replicas_is_a_stray() {
        assert_eq!(reason_for("orders", ORDERS, 1), Some(Reason::NotAssigned(vec![2, 3])));
        assert_eq!(reason_for("orders", ORDERS, 2), Some(Reason::UnknownPartition));
        assert_eq!(reason_for("renamed", ORDERS, 0), Some(Reason::OtherTopic("orders".to_owned())));
    }
}
