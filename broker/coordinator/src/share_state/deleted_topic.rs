//! Finds the share partitions of deleted topics.
//!
//! Invariant: a topic id that is missing from the metadata image proves nothing unless the image is
//! authoritative. The image of a cluster member may lag, so the control plane has to confirm the deletion, by
//! name. Share state has only ids, so the state of a topic whose name this shard has never seen is kept.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};

use thalweg_metadata::MetadataImage;
use uuid::Uuid;

use super::coordinator::ShareCoordinator;

/// The names of the topics that have share state on this shard.
#[derive(Default)]
pub(super) struct TopicNames(RefCell<HashMap<Uuid, String>>);

impl TopicNames {
    /// Remembers the name of `id`, if the image has it.
    pub(super) fn note(&self, image: &MetadataImage, id: Uuid) {
        if let Some(topic) = image.topic_by_id(id) {
            self.0.borrow_mut().entry(id).or_insert_with(|| topic.name.clone());
        }
    }
}

impl ShareCoordinator {
    /// The topics that have share state on this shard and are certainly deleted.
    pub(super) async fn deleted_topics(&self) -> BTreeSet<Uuid> {
        let (names, mut topics, mut deleted) = (&self.state.topic_names, BTreeSet::new(), BTreeSet::new());
        for partition in self.ready_partitions() {
            topics.extend(partition.state.states.borrow().topics());
        }
        names.0.borrow_mut().retain(|id, _| topics.contains(id));
        for id in topics {
            names.note(&self.metadata.image(), id);
            let name = names.0.borrow().get(&id).cloned();
            // An earlier image had this id under the name, so a different id means that the topic was recreated.
            let successor = name.as_ref().and_then(|name| Some(self.metadata.image().topic(name)?.id));
            if successor.is_some_and(|other| other != id) || self.is_topic_deleted(id, name.as_deref()).await
            {
                deleted.insert(id);
            }
        }
        deleted
    }

    /// Whether the topic is certainly deleted. False if it exists, or if that cannot be determined.
    pub(crate) async fn is_topic_deleted(&self, id: Uuid, name: Option<&str>) -> bool {
        let is_absent = || self.metadata.image().topic_by_id(id).is_none();
        if !is_absent() {
            return false;
        }
        if self.control_plane.image_is_authoritative() {
            // A topic whose directories exist but are not served (`withheld`) may come back.
            let withheld = &self.metadata.image().withheld;
            return name.map_or(withheld.is_empty(), |name| !withheld.contains(name));
        }
        let Some(name) = name else { return false };
        let existing = self.control_plane.existing_partitions(name.to_owned()).await;
        existing.is_ok_and(|partitions| partitions.is_empty()) && is_absent()
    }
}
