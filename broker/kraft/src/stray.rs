//! Stray logs: logs on disk that the first image does not assign to this broker, for example because their
//! topic was deleted while it was down.
//!
//! Invariants: a stray is renamed and never deleted, because the image may come from a quorum that has lost
//! its data. Strays are renamed before any role is applied, so that a recreated topic can use their directory
//! names (KAFKA-14616).

use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine::format::topic_id;
use thalweg_engine::id::{PartitionId, TopicPartition};
use thalweg_engine::log::Log;
use thalweg_metadata::MetadataImage;
use thalweg_runtime::{join_in_batches, on_all_shards};

use crate::bounds::directory::CONCURRENT_STRAY_RENAMES;
use crate::member::Member;

/// Why a log is a stray.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("it has no topic id")]
    NoTopicId,
    #[error("the topic id {_0} does not exist in the metadata image")]
    UnknownTopic(String),
    #[error("its topic id is that of topic {_0}")]
    OtherTopic(String),
    #[error("the topic has no such partition")]
    UnknownPartition,
    #[error("the current replica assignment {_0:?} does not contain this broker")]
    NotAssigned(Vec<i32>),
}

/// Renames the strays of all shards. `image` must be complete: it has reached the quorum's high watermark and this broker's
/// registration.
pub(crate) async fn set_aside(member: &Rc<Member>, image: &Arc<MetadataImage>) {
    let image = Arc::clone(image);
    on_all_shards(member, move |there| {
        let image = Arc::clone(&image);
        async move {
            let logs = there.storage.logs().into_iter();
            let strays = logs.filter_map(|log| Some((reason(&image, log.id(), log.name())?, log)));
            let renames: Vec<_> = strays.map(|(reason, log)| rename(&there, log, reason)).collect();
            join_in_batches(renames.into_iter(), CONCURRENT_STRAY_RENAMES).await;
        }
    })
    .await;
}

/// Why a log is a stray, or None if it is one of this broker's replicas.
fn reason(image: &MetadataImage, id: PartitionId, name: &TopicPartition) -> Option<Reason> {
    let Some(topic) = image.topic_by_id(id.topic) else {
        // The engine derives an id from the name if the log has none (KAFKA-16814).
        let has_id = id.topic != topic_id::from_name(&name.topic);
        return Some(if has_id {
            Reason::UnknownTopic(topic_id::format(id.topic))
        } else {
            Reason::NoTopicId
        });
    };
    if topic.name != name.topic {
        return Some(Reason::OtherTopic(topic.name.clone()));
    }
    let Some(partition) = topic.state(id.index) else { return Some(Reason::UnknownPartition) };
    let replicas = &partition.placement.replicas;
    (!replicas.contains(&image.broker.id)).then(|| Reason::NotAssigned(replicas.clone()))
}

/// Renames a stray. If that fails, the log gets no role, so it is neither served nor cleaned.
async fn rename(member: &Member, log: Rc<Log>, reason: Reason) {
    let directory = log.directory();
    match member.storage.mark_stray(log.id()).await {
        Ok(None) => (),
        Ok(Some(stray)) => tracing::warn!(
            event = "stray_log",
            "Log in {} marked stray and renamed to {}: {reason}. Delete it if its records are not needed",
            directory.display(),
            stray.display()
        ),
        Err(error) => tracing::error!(
            event = "stray_log",
            "Failed to rename the stray log in {} ({reason}): {error}. The next start tries again",
            directory.display()
        ),
    }
}

#[cfg(test)]
mod tests {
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
