//! Deleted topics whose logs may still exist, because of a crash, a full disk or an offline directory.
//!
//! A topic's removal is durable before its logs are deleted, so startup may find some of the logs and
//! finishes the deletion. It removes only logs of topics that this broker has deleted: once all logs of a
//! topic are gone, a marker record says so. Logs that appear under that id later come from a backup, or from
//! a Kafka that still has the topic, and are kept.

use rpds::RedBlackTreeMapSync;
use thalweg_engine_core::format::metadata_record::{
    ConfigRecord, MetadataRecord, RemoveTopicRecord, TopicRecord,
};
use thalweg_engine_core::format::topic_id;
use thalweg_runtime::bounds::DISPOSED_ENTRIES_MIN;
use thalweg_runtime::drop_off_shard;
use uuid::Uuid;

/// A resource type that Kafka does not have, so that the marker is never mistaken for a setting.
const NOTE: i8 = 0;
const NAME: &str = "logs";
const GONE: &str = "gone";

/// Deleted topics that may still have logs on disk. Clones share their entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PendingDeletions(RedBlackTreeMapSync<Uuid, Deleted>);

impl Drop for PendingDeletions {
    fn drop(&mut self) {
        if self.0.size() >= DISPOSED_ENTRIES_MIN {
            drop_off_shard(std::mem::take(&mut self.0));
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Deleted {
    name: String,
    /// The deletion time, in wall-clock ms.
    at_ms: i64,
}

impl PendingDeletions {
    pub(crate) fn insert(&mut self, id: Uuid, name: String, at_ms: i64) {
        self.0.insert_mut(id, Deleted { name, at_ms });
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        self.0.remove_mut(&id);
    }

    /// Whether this broker has deleted the topic. False if another broker process has started on the log directories since, at
    /// `foreign_start_ms`: it may have written to the topic.
    pub fn has(&self, id: Uuid, foreign_start_ms: Option<i64>) -> bool {
        self.0.get(&id).is_some_and(|deleted| {
            foreign_start_ms.is_none_or(|foreign_start_ms| foreign_start_ms < deleted.at_ms)
        })
    }

    pub fn ids(&self) -> impl Iterator<Item = Uuid> + '_ {
        self.0.keys().copied()
    }

    /// The records that reproduce this state when replayed.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> + '_ {
        self.0.iter().flat_map(|(id, deleted)| {
            let topic = TopicRecord { name: deleted.name.clone(), topic_id: *id };
            [topic.into(), RemoveTopicRecord { topic_id: *id }.into()]
        })
    }
}

/// The marker record: all logs of this deleted topic are gone.
pub fn gone(id: Uuid) -> MetadataRecord {
    let (resource_name, value) = (topic_id::format(id), Some(GONE.to_owned()));
    ConfigRecord { resource_type: NOTE, resource_name, name: NAME.to_owned(), value }.into()
}

/// The topic of a marker record, if the record is one.
pub(crate) fn gone_topic(record: &ConfigRecord) -> Option<Uuid> {
    let is_note =
        record.resource_type == NOTE && record.name == NAME && record.value.as_deref() == Some(GONE);
    is_note.then(|| topic_id::parse(&record.resource_name).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every change clones the image, which copied all entries after a deletion of many topics.
    #[test]
    fn a_clone_shares_its_entries_and_changes_independently() {
        let ([kept, removed], mut original) = ([1, 2].map(Uuid::from_u128), PendingDeletions::default());
        original.insert(removed, "b".to_owned(), 0);
        original.insert(kept, "a".to_owned(), 0);
        let mut clone = original.clone();
        clone.remove(removed);
        assert!(original.ids().eq([kept, removed]) && clone.ids().eq([kept]));
        assert!(std::ptr::eq(original.0.get(&kept).unwrap(), clone.0.get(&kept).unwrap()));
    }
}
