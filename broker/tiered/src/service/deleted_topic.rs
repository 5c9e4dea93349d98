//! Removes the objects of deleted topics.
//!
//! The deletion of a topic only appends a mark to the list, so it never waits for the store. Any broker that reads the mark
//! deletes the objects, also after a restart. A start adds the marks for deletions that it finds in the controllers' log or requests.
//! A topic that is merely absent from the metadata is only reported, because the controllers may have lost their data.

use std::rc::Rc;

use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::{PartitionId, ShardId};
use thalweg_metadata::{MetadataImage, Topic};
use thalweg_runtime::{CONTROLLER_SHARD, detached_call_on, join_all, join_in_batches};

use super::RemoteLogs;
use super::bounds::{MARK_TIMEOUT, MARKS_MAX, SWEEP_DELAY, UNKNOWN_TOPICS_MAX};
use super::pacing::Backoff;
use crate::layout::ObjectError;
use crate::segment::{RemoteSegment, SegmentState};
use crate::store::StoreError;

impl RemoteLogs {
    /// Waits a few seconds at most until the list has recorded the topic deletions that the image shows, on all shards. From
    /// then on, a crash cannot leave their objects behind.
    pub async fn record_deleted_topics(self: &Rc<Self>) {
        let record = async |there: Rc<Self>| {
            there.discover();
            let _retried_in_the_background = there.io.timeout(MARK_TIMEOUT, there.marking.wait()).await;
        };
        join_all((0..self.shards).map(|shard| detached_call_on(self, ShardId(shard), record)).collect())
            .await;
    }

    /// Starts to mark this shard's partitions of a topic that has just left the image.
    pub(super) fn mark_deleted(self: &Rc<Self>, image: &MetadataImage, topic: &Topic) {
        if self.control_plane.image_may_be_partial() && !self.control_plane.has_announced_deletion(topic.id) {
            return;
        }
        // A broker that is down misses the deletion, so the others step in if no replica is alive. One that has just
        // failed still counts as alive, and may never return, so the controller always does.
        let is_controller = self.control_plane.is_controller();
        let is_responsible = |replicas: &[i32]| {
            is_controller
                || replicas.contains(&image.broker.id)
                || replicas.iter().all(|id| image.live_broker(*id).is_none())
        };
        let partitions = topic.partition_ids().zip(&topic.partitions);
        let own = partitions.filter(|(id, state)| {
            self.owning_shard(*id) == self.id && is_responsible(&state.placement.replicas)
        });
        let ids: Vec<PartitionId> = own.map(|(id, _)| id).collect();
        let (logs, name, marking) = (Rc::clone(self), topic.name.clone(), self.marking.enter());
        self.spawn("topic deletion mark", async move {
            logs.mark(&name, ids).await;
            drop(marking);
            logs.marked.notify_one();
        });
    }

    async fn mark(&self, topic: &str, mut ids: Vec<PartitionId>) {
        let backoff = Backoff::default();
        while self.has_list_topic() {
            let marks = ids.iter().map(|id| self.list.mark_partition_deleted(topic, *id));
            let outcomes = join_in_batches(marks, MARKS_MAX).await;
            let Some(error) = outcomes.iter().find_map(|outcome| outcome.as_ref().err()) else { return };
            if self.may_log("remote_deletion_failed", topic) {
                tracing::warn!(
                    event = "remote_deletion_failed",
                    "Failed to record that the remote segments of the deleted topic {topic} are to be deleted: {error}. Retrying. \
                     If the broker stops before that succeeds, the topic's objects may stay in the store."
                );
            }
            let mut outcomes = outcomes.iter();
            ids.retain(|_| outcomes.next().is_some_and(Result::is_err));
            self.io.sleep(backoff.fail(&self.config(), self.io.random())).await;
        }
    }

    pub(super) async fn sweep_deleted_topics(self: Rc<Self>) {
        self.ownership.wait().await;
        // A mark from before the start may be in a part of the list that no remaining partition reads.
        let mut is_loaded = self.id != CONTROLLER_SHARD || !self.has_list_topic();
        let backoff = Backoff::default();
        loop {
            if !is_loaded && (self.list.refresh_all().await.is_ok() || !self.has_list_topic()) {
                is_loaded = true;
                self.spawn("missed topic deletions", Rc::clone(&self).mark_missed_deletions());
            }
            let is_swept = self.sweep().await;
            let delay = if is_swept && is_loaded {
                backoff.reset();
                self.config().task_interval
            } else {
                backoff.fail(&self.config(), self.io.random())
            };
            let _elapsed = self.io.timeout(delay, self.marked.notified()).await;
        }
    }

    /// Marks the topics that were deleted while none of their brokers could record that. The whole list must be loaded.
    async fn mark_missed_deletions(self: Rc<Self>) {
        let (orphans, mut unknown) = (self.list.orphans(), Vec::new());
        for segments in orphans.chunk_by(|one, next| one.id.partition.topic == next.id.partition.topic) {
            let first = &segments[0];
            let topic = first.id.partition.topic;
            if self.metadata.snapshot().has_seen_deletion(topic)
                || self.control_plane.has_announced_deletion(topic)
            {
                self.mark(&first.id.topic, segments.iter().map(|one| one.id.partition).collect()).await;
                self.marked.notify_one();
            } else {
                unknown.push(
                    segments.iter().find(|one| one.state == SegmentState::CopyFinished).unwrap_or(first),
                );
            }
        }
        for segment in unknown.into_iter().take(UNKNOWN_TOPICS_MAX) {
            self.report_unknown_topic(segment).await;
        }
    }

    /// Warns of the objects of the topic of `segment`, unless the operator has removed them.
    async fn report_unknown_topic(&self, segment: &RemoteSegment) {
        let manifest = self.shared.objects.manifest(segment).await;
        let is_gone = matches!(manifest, Err(ObjectError::Store(StoreError::NotFound(_))));
        if !is_gone && self.check_deleted(segment.id.partition).is_ok() {
            let (name, id) = (segment.id.topic.escape_debug(), topic_id::format(segment.id.partition.topic));
            tracing::warn!(
                event = "remote_segments_orphaned",
                "The store has segments of topic {name} with id {id}, which is not in the metadata. They are kept, because this \
                 broker has no record of the topic's deletion. If it was deleted on purpose, delete the objects below \
                 {}{name}-{id}/.",
                self.shared.config.key_prefix
            );
        }
    }

    /// Returns whether all marked partitions of this shard are gone from the store.
    async fn sweep(&self) -> bool {
        let mut ids = self.list.deleted_partitions();
        ids.retain(|id| self.owning_shard(*id) == self.id && self.check_deleted(*id).is_ok());
        if !ids.is_empty() {
            self.io.sleep(SWEEP_DELAY).await;
        }
        let mut is_swept = true;
        for id in ids {
            let Err(error) = self.sweep_partition(id).await else { continue };
            is_swept = false;
            if self.may_log("remote_deletion_failed", "") {
                tracing::warn!(
                    event = "remote_deletion_failed",
                    "Failed to delete the remote segments of partition {id}, whose topic was deleted: {error}. Retrying."
                );
            }
        }
        is_swept
    }

    async fn sweep_partition(&self, id: PartitionId) -> Result<(), String> {
        // A leader that was interrupted may have left this object.
        let deleted = self.shared.objects.store().delete(&self.write_check_key(id)).await;
        deleted.map_err(|error| error.to_string())?;
        // Another broker may have done the work.
        self.list.refresh(id).await?;
        let segments: Vec<_> = self.list.loaded(id)?.iter().cloned().collect();
        self.delete_segments(&segments, &self.retired, &|| self.check_deleted(id)).await
    }

    /// This broker's image may lag behind the mark. Until it has the deletion, the broker may serve the topic.
    fn check_deleted(&self, id: PartitionId) -> Result<(), String> {
        match self.metadata.image().topic_by_id(id.topic) {
            Some(topic) => Err(format!("the topic {} exists", topic.name)),
            None => Ok(()),
        }
    }
}
