//! The current image, which all shards read without a lock and the control plane replaces whole.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use thalweg_engine_core::format::metadata_record::MetadataRecord;
use thalweg_net::Endpoint;
use thalweg_runtime::EventLoop;

use crate::bounds::YIELDING_ATTEMPTS_MAX;
use crate::broker::AdvertisedListener;
use crate::delta::MetadataDelta;
use crate::error::Contradiction;
use crate::image::MetadataImage;
use crate::replay::ImageBuilder;

/// The current image, shared by all shards.
pub struct Metadata {
    image: ArcSwap<MetadataImage>,
    /// Increases with every change of the client quotas, and is odd while there are any.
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

    /// A number that changes with every change of the client quotas, and is 0 while there are none.
    pub fn quotas_version(&self) -> u64 {
        let version = self.quotas.load(Ordering::Acquire);
        if version.is_multiple_of(2) { 0 } else { version }
    }

    /// The current image, as a reference that may be held for a long time.
    pub fn snapshot(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Sets the ids that the cluster has assigned to this broker. Call it at startup, before any change.
    pub fn identify(&self, broker_id: i32, cluster_id: &str) {
        let mut image = (*self.snapshot()).clone();
        (image.broker.id, image.broker.cluster_id) = (broker_id, cluster_id.to_owned());
        self.publish(image);
    }

    /// Registers this broker with its advertised listeners. Call it only while no change is in progress.
    pub fn advertise(&self, listeners: &[AdvertisedListener]) {
        let named = |at: &AdvertisedListener| {
            (at.listener.clone(), Endpoint { host: at.host.clone(), port: at.port })
        };
        let endpoints = listeners.iter().map(named).collect();
        let registration = self.image().broker.registration(endpoints);
        let applied = self.apply(&[registration.into()]);
        assert!(applied.is_ok(), "a registration cannot be inconsistent: {applied:?}");
    }

    /// Replays `records` from the controller, publishes the new image, and returns the delta. Call it on the
    /// controller shard, and only while no local change is in progress, since that change would overwrite the
    /// image.
    ///
    /// # Errors
    /// If a record is inconsistent with the image or the records before it. Nothing has changed then.
    pub fn apply(&self, records: &[MetadataRecord]) -> Result<MetadataDelta, Contradiction> {
        let mut builder = ImageBuilder::new((*self.snapshot()).clone());
        builder.apply_all(records)?;
        Ok(self.publish_built(builder))
    }

    /// Like [`apply`](Self::apply), but it yields while the topics inherit changed broker settings. Other changes may be published
    /// meanwhile, and `records` are then applied after them. Without such settings it never yields.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    pub async fn apply_in_turns(
        &self,
        event_loop: &impl EventLoop,
        records: &[MetadataRecord],
    ) -> Result<MetadataDelta, Contradiction> {
        for _ in 0..YIELDING_ATTEMPTS_MAX {
            let before = self.snapshot();
            let mut builder = ImageBuilder::new((*before).clone());
            builder.apply_all(records)?;
            builder.resolve_in_turns(event_loop).await;
            if Arc::ptr_eq(&before, &self.image()) {
                return Ok(self.publish_built(builder));
            }
        }
        self.apply(records)
    }

    fn publish_built(&self, builder: ImageBuilder) -> MetadataDelta {
        let (mut image, change) = builder.finish();
        // The controller also decides which logs are removed, so startup need not track these deletions.
        change.removed.keys().for_each(|topic| image.pending_deletions.remove(*topic));
        self.publish(image);
        change
    }

    /// Sets the controller's id, or None while there is none. The conditions of [`apply`](Self::apply) hold.
    pub fn set_controller(&self, controller: Option<i32>) {
        let mut image = (*self.snapshot()).clone();
        image.controller = controller;
        self.publish(image);
    }

    /// Sets whether the cluster allows the image's features. The conditions of [`apply`](Self::apply) hold.
    pub fn allow_features(&self, allows: bool) {
        if self.image().allows_features != allows {
            let mut image = (*self.snapshot()).clone();
            image.allows_features = allows;
            image.features_epoch += 1;
            self.publish(image);
        }
    }

    /// Sets whether a ZooKeeper cluster has Kafka brokers. The conditions of [`apply`](Self::apply) hold.
    pub fn set_has_kafka_brokers(&self, has_kafka_brokers: bool) {
        if self.image().has_kafka_brokers != has_kafka_brokers {
            let mut image = (*self.snapshot()).clone();
            image.has_kafka_brokers = has_kafka_brokers;
            self.publish(image);
        }
    }

    /// Replaces the image. Only one writer may be between reading the image and publishing its successor, or a change is lost.
    pub fn publish(&self, image: MetadataImage) {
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
    use thalweg_engine_core::format::metadata_record::{ConfigRecord, RemoveTopicRecord, TopicRecord};
    use thalweg_engine_core::io::Monotonic;
    use thalweg_runtime::bounds::STEPS_PER_TURN_MAX;
    use thalweg_runtime::testing::at_once;
    use uuid::Uuid;

    use super::*;

    fn create(metadata: &Metadata, numbers: std::ops::Range<usize>) {
        let topic = |number: usize| TopicRecord {
            name: number.to_string(),
            topic_id: Uuid::from_u128(number as u128 + 1),
        };
        metadata.apply(&numbers.map(|number| topic(number).into()).collect::<Vec<_>>()).unwrap();
    }

    /// An event loop whose other task creates a topic in each of the first pauses.
    struct Creating<'a> {
        metadata: &'a Metadata,
        creations: usize,
        pauses: std::cell::Cell<usize>,
    }

    impl EventLoop for Creating<'_> {
        fn now(&self) -> Monotonic {
            Monotonic(0)
        }

        async fn pause(&self) {
            if self.pauses.replace(self.pauses.get() + 1) < self.creations {
                let next = self.metadata.image().topics().count();
                create(self.metadata, next..next + 1);
            }
        }
    }

    #[test]
    fn many_topics_inherit_a_broker_setting_in_turns_and_no_concurrent_change_is_lost() {
        for (creations, pauses) in [(0, 1), (1, 2), (usize::MAX, YIELDING_ATTEMPTS_MAX)] {
            let (metadata, topics) = (Metadata::new(MetadataImage::sample(1, &[])), STEPS_PER_TURN_MAX + 1);
            create(&metadata, 0..topics);
            let setting = ConfigRecord {
                resource_type: ConfigRecord::BROKER,
                resource_name: String::new(),
                name: "log.retention.ms".to_owned(),
                value: Some("77".to_owned()),
            };
            let other = Creating { metadata: &metadata, creations, pauses: 0.into() };
            let change = at_once(metadata.apply_in_turns(&other, &[setting.into()])).unwrap();
            let image = metadata.image();
            let inheriting = image.topics().filter(|topic| topic.config.log.retention_ms == Some(77)).count();
            let all = topics + creations.min(pauses);
            assert_eq!((other.pauses.get(), inheriting, change.configured.len()), (pauses, all, all));
        }
    }

    #[test]
    fn records_from_the_controller_are_applied_immediately_and_atomically() {
        let metadata = Metadata::new(MetadataImage::sample_cluster());
        let topic_id = metadata.image().topic("t").unwrap().id;
        let removal = || MetadataRecord::from(RemoveTopicRecord { topic_id });
        assert!(metadata.apply(&[removal(), removal()]).is_err());
        assert!(metadata.image().topic("t").is_some());
        let change = metadata.apply(&[removal()]).unwrap();
        assert_eq!(change.removed[&topic_id].name, "t");
        assert!(
            metadata.image().topic("t").is_none()
                && metadata.image().pending_deletions.ids().next().is_none()
        );
        metadata.set_controller(Some(2));
        assert_eq!(metadata.image().controller(), Some(2));
    }
}
