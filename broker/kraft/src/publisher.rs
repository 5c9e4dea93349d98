//! Applies each image to this broker: its settings, its logs' options, its roles and the offsets of deleted topics.
//!
//! Runs on the controller shard, one image at a time. Invariant: only an image with this incarnation's
//! registration affects a log. Any other may come from a controller that is partitioned or has lost its data,
//! and may lack existing topics.

use std::cell::Cell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::{OwnedPermit, Semaphore};
use thalweg_lifecycle::{FatalError, Host, reconfigure_logs};
use thalweg_metadata::{MetadataDelta, MetadataImage, feature, tiering};
use thalweg_replication::ReplicaManager;
use thalweg_runtime::InTurns;

use crate::member::Member;
use crate::{forward, role, stray};

/// Applies images to this broker, one at a time.
pub(crate) struct Publisher {
    member: Rc<Member>,
    /// Whether the first image has been applied, so that later ones are applied as deltas.
    is_active: Cell<bool>,
    /// Held while an image is applied.
    lock: Semaphore,
}

impl Publisher {
    pub(crate) fn new(member: &Rc<Member>) -> Publisher {
        Publisher { member: Rc::clone(member), is_active: Cell::new(false), lock: Semaphore::new(1) }
    }

    /// Replaces the image, and returns when its roles are in effect.
    pub(crate) async fn publish(&self, image: MetadataImage, delta: MetadataDelta) {
        let _lock = self.lock.acquire(1).await;
        let member = &self.member;
        let before = member.metadata.snapshot();
        if member.registration(&before).is_some() && member.registration(&image).is_none() {
            return member.fail(registration_lost(member.broker_id()));
        }
        member.metadata.publish(image);
        if let Some((host, replicas)) = member.host().zip(member.replicas()).filter(|_| self.is_active.get())
        {
            self.apply(&host, &replicas, &before, &delta).await;
        }
        member.notify_published();
    }

    /// Applies all of the current image, which has this incarnation's registration, and starts the broker's services.
    /// Returns the stray logs that could not be renamed.
    pub(crate) async fn activate(&self, host: &dyn Host, replicas: &Rc<ReplicaManager>) -> Vec<PartitionId> {
        let _lock = self.lock.acquire(1).await;
        let (member, image) = (&self.member, self.member.metadata.snapshot());
        warn_of_streams_groups(&image);
        tiering::warn_of_ignored_settings(&image.config, image.topics());
        let strays = stray::set_aside(replicas, Arc::clone(&image)).await;
        // Apply the topics' settings before retention and compaction start, so that no log is cleaned with
        // the broker's defaults.
        let topics = image.topics().map(Arc::clone).collect();
        reconfigure_logs(member, &member.metadata, topics, image.config.cleaner.clone()).await;
        host.start_services().await;
        role::apply_first(replicas, &image).await;
        self.is_active.set(true);
        member.notify_published();
        strays
    }

    /// Waits until the current image is applied, and blocks further ones while the returned permit is held.
    pub(crate) async fn pause(&self) -> OwnedPermit {
        self.lock.acquire(1).await
    }

    async fn apply(
        &self,
        host: &Rc<dyn Host>,
        replicas: &Rc<ReplicaManager>,
        before: &MetadataImage,
        delta: &MetadataDelta,
    ) {
        let (member, image) = (&self.member, self.member.metadata.snapshot());
        if delta.is_broker_configured {
            host.broker_settings_changed();
        }
        if delta.is_broker_configured || !delta.configured.is_empty() {
            let topics = delta.configured.iter().filter_map(|id| image.topic_by_id(*id).cloned());
            let topics = topics.collect_in_turns(&member.io).await;
            reconfigure_logs(member, &member.metadata, topics, image.config.cleaner.clone()).await;
        }
        forward::warn_of_lowered_durability(&member.io, before, &image, delta).await;
        self.delete_offsets(host, delta);
        role::apply(replicas, before, &image, delta).await;
    }

    /// Deletes the committed offsets of deleted topics in the background. The tombstones wait for
    /// replication, which may depend on an ISR change in a later image.
    fn delete_offsets(&self, host: &Rc<dyn Host>, delta: &MetadataDelta) {
        let topics: HashSet<String> = delta.removed.values().map(|topic| topic.name.clone()).collect();
        if !topics.is_empty() {
            let host = Rc::clone(host);
            self.member
                .io
                .spawn("offsets of deleted topics", async move { host.topics_deleted(topics).await })
                .detach();
        }
    }
}

/// The fatal error for an image without this broker's registration. It may come from a reformatted quorum,
/// and applying it would delete every log.
fn registration_lost(id: i32) -> FatalError {
    let message = format!(
        "the metadata log no longer has this run of broker {id}: another process has registered with node.id={id}, the broker was \
         unregistered, or the controllers have lost their data. No log has been deleted. Correct the cause, and restart"
    );
    FatalError::new(message).with_event(Some("registration_lost"))
}

fn warn_of_streams_groups(image: &MetadataImage) {
    let level = image.feature_level(feature::STREAMS);
    if level > 0 {
        tracing::warn!(
            event = "streams_groups_not_served",
            "The cluster has streams.version={level}, but this broker does not serve streams groups (group.protocol=streams). \
             Their records and offsets are kept. Kafka Streams with the classic protocol works. If no application uses streams \
             groups, run kafka-features.sh downgrade --feature streams.version=0"
        );
    }
}
