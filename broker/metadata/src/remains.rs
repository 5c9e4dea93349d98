//! What may be left of topics that were deleted: logs that a crash, a full disk or a missing directory held up.
//!
//! A topic's removal is durable before its logs go, so a start may find some of them, and finishes the work. Only
//! what this server has deleted is removed then: once nothing is left of a topic, a note in the metadata says so, and
//! what is found under its id later was put there by somebody, from a backup or by a Kafka that still has the topic.

use std::collections::BTreeMap;

use thalweg_engine::format::metadata_record::{ConfigRecord, MetadataRecord, RemoveTopicRecord, TopicRecord};
use thalweg_engine::format::topic_id;
use uuid::Uuid;

/// Of a resource that Kafka does not know, so that nothing else takes the note for a setting.
const NOTE: i8 = 0;
const NAME: &str = "logs";
const GONE: &str = "gone";

/// Deleted topics of which logs may be left.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Remains(BTreeMap<Uuid, Deleted>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Deleted {
    name: String,
    /// When, by the wall clock, ms.
    at_ms: i64,
}

impl Remains {
    pub(crate) fn insert(&mut self, id: Uuid, name: String, at_ms: i64) {
        self.0.insert(id, Deleted { name, at_ms });
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        self.0.remove(&id);
    }

    /// Whether a log of the topic is one that this server deleted. Not if another one has started with the log
    /// directories since, at `others_ms`: it may have written to it.
    pub fn has(&self, id: Uuid, others_ms: Option<i64>) -> bool {
        self.0.get(&id).is_some_and(|deleted| others_ms.is_none_or(|others_ms| others_ms < deleted.at_ms))
    }

    pub fn ids(&self) -> impl Iterator<Item = Uuid> + '_ {
        self.0.keys().copied()
    }

    /// Records that replay to this.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> + '_ {
        self.0.iter().flat_map(|(id, deleted)| {
            let topic = TopicRecord { name: deleted.name.clone(), topic_id: *id };
            [topic.into(), RemoveTopicRecord { topic_id: *id }.into()]
        })
    }
}

/// The note that nothing is left of a deleted topic.
pub fn gone(id: Uuid) -> MetadataRecord {
    let (resource_name, value) = (topic_id::format(id), Some(GONE.to_owned()));
    ConfigRecord { resource_type: NOTE, resource_name, name: NAME.to_owned(), value }.into()
}

/// The topic that such a note is about, if the record is one.
pub(crate) fn gone_topic(record: &ConfigRecord) -> Option<Uuid> {
    let is_note =
        record.resource_type == NOTE && record.name == NAME && record.value.as_deref() == Some(GONE);
    is_note.then(|| topic_id::parse(&record.resource_name).ok()).flatten()
}
