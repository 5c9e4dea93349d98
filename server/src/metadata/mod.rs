//! What topics exist, where their partitions live, and who this broker is.
//!
//! ```text
//! source (embedded log) --------------- records --+
//! Controller (shard 0, one change at a time) -----+--> fold -> MetadataImage, swapped whole -> read by every shard
//! another broker (Metadata::apply) ---------------+
//! ```
//!
//! Invariants: an image never changes; the next one is what the [`fold`] makes of it and of records, whoever they are
//! from; a change of this broker's own is durable in the source before any image shows it.

mod access;
mod adoption;
mod alteration;
mod amend;
mod batch;
mod broker;
mod catalog;
mod changes;
mod controller;
mod creation;
mod deletion;
mod election;
mod expansion;
mod fold;
mod image;
mod name;
mod partition;
pub mod preflight;
mod producer_id;
mod quotas;
mod remains;
#[cfg(test)]
mod sample;
mod snapshot;
mod source;
mod start;
mod tokens;
mod users;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use fold::Fold;
use thalweg_engine::format::metadata_record::MetadataRecord;

pub use access::{entry as acl_entry, removal as acl_removal};
pub use alteration::{
    Alteration, AlterationError, ConfigEdit, ConfigResource, EditKind, check_edits, edit_stored,
    settings_after,
};
pub use broker::{Broker, BrokerInfo, Endpoint};
pub use catalog::{Catalog, ReplicaLayout, TopicSummary};
pub use changes::{
    CONTROLLER_SHARD, ControllerSlot, advertise, alter_configs, bring_into_force, change_tokens, create_acls,
    create_partitions, create_topics, delete_acls, delete_topics, next_producer_id, set_quotas, set_users,
};
pub use controller::{ChangeError, DeletionError, TopicRef};
pub use creation::{
    Creation, CreationError, CreationFault, MetricNames, NewTopic, PartitionBudget, TopicSpec,
    validate as validate_creation,
};
pub use deletion::validate as validate_deletion;
pub use expansion::{Expansion, ExpansionError, validate as validate_expansion};
pub use fold::{Change, Contradiction, PartitionChange};
pub use image::{MetadataImage, Topic};
pub use name::check_topic_name;
pub use partition::{Partition, Placement};
pub use quotas::{QuotaChange, Quotas, quota_record};
pub use start::{MetadataStart, MetadataStartError, start};
pub use tokens::Tokens;

/// The current image, shared by all shards.
pub struct Metadata {
    image: ArcSwap<MetadataImage>,
    /// Raised with every change of the clients' quotas; odd while there are some.
    quotas: AtomicU64,
}

impl Metadata {
    pub fn new(image: MetadataImage) -> Metadata {
        Metadata { image: ArcSwap::from_pointee(image), quotas: AtomicU64::new(0) }
    }

    /// The current image, without a lock. Hold it for one request and not across an `.await` that may be
    /// long; take [`snapshot`](Self::snapshot) for that.
    pub fn image(&self) -> Guard<Arc<MetadataImage>> {
        self.image.load()
    }

    /// Another number for every change of the clients' quotas; 0 while there are none.
    pub fn quotas_version(&self) -> u64 {
        let version = self.quotas.load(Ordering::Acquire);
        if version.is_multiple_of(2) { 0 } else { version }
    }

    /// The current image, to keep.
    pub fn snapshot(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Sets who this broker is in its cluster. At the start, before any change.
    pub fn identify(&self, broker_id: i32, cluster_id: &str) {
        let mut image = (*self.snapshot()).clone();
        (image.broker.id, image.broker.cluster_id) = (broker_id, cluster_id.to_owned());
        self.publish(image);
    }

    /// Registers this broker, which clients find under `endpoints`, by listener name. At start, before anybody is
    /// accepted and before any change.
    pub fn advertise(&self, endpoints: Vec<(String, Endpoint)>) {
        let registration = self.image().broker.registration(endpoints);
        let applied = self.apply(&[registration.into()]);
        assert!(applied.is_ok(), "a registration contradicts nothing: {applied:?}");
    }

    /// Applies `records` and shows the image after them at once; returns what is new in it. For whoever is told by
    /// another broker what the metadata is. On the controller's shard, and only while no change of this broker's own is
    /// being made, which would not see it.
    ///
    /// # Errors
    /// A record that does not follow from the image and those before it. Nothing has changed then.
    pub fn apply(&self, records: &[MetadataRecord]) -> Result<Change, Contradiction> {
        let mut fold = Fold::new((*self.snapshot()).clone());
        fold.apply_all(records)?;
        let (mut image, change) = fold.finish();
        // Which logs go is another broker's word too: no start looks for them.
        change.removed.keys().for_each(|topic| image.remains.remove(*topic));
        self.publish(image);
        Ok(change)
    }

    /// Says who the controller is; None while there is none. Where [`apply`](Self::apply) may be called.
    pub fn set_controller(&self, controller: Option<i32>) {
        let mut image = (*self.snapshot()).clone();
        image.controller = controller;
        self.publish(image);
    }

    /// Replaces the image. Called by the controller, and at the start before there is one:
    /// so no change is ever lost.
    fn publish(&self, image: MetadataImage) {
        let quotas = image.quotas.clone();
        let before = self.image.swap(Arc::new(image));
        if !quotas.is_copy_of(&before.quotas) {
            let version = self.quotas.load(Ordering::Relaxed) / 2 * 2 + 2;
            self.quotas.store(version + u64::from(!quotas.is_empty()), Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine::format::metadata_record::RemoveTopicRecord;

    use super::*;

    #[test]
    fn what_another_broker_says_shows_at_once_and_whole_or_not_at_all() {
        let metadata = Metadata::new(MetadataImage::sample_cluster());
        let topic_id = metadata.image().topic("t").unwrap().id;
        let removal = || MetadataRecord::from(RemoveTopicRecord { topic_id });
        assert!(metadata.apply(&[removal(), removal()]).is_err());
        assert!(metadata.image().topic("t").is_some());
        let change = metadata.apply(&[removal()]).unwrap();
        assert_eq!(change.removed[&topic_id].name, "t");
        assert!(metadata.image().topic("t").is_none() && metadata.image().remains.ids().next().is_none());
        metadata.set_controller(Some(2));
        assert_eq!(metadata.image().controller(), Some(2));
    }
}
