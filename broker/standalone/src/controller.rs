//! The standalone controller, which runs on the controller shard. It makes one change at a time, and each is
//! durable before it is visible.
//!
//! ```text
//! create: validate -> records durable -> logs on their owning shards -> image -> response
//! delete: record durable -> image -> logs removed -> committed offsets removed -> marker record -> response
//! ids:    record of a block durable -> the ids of the block, one by one
//! ```
//!
//! The next image is the replay of a change's records, and of those that make this broker the leader of the
//! partitions that have a log. So, across any crash: a visible topic is durable before its first Produce, a
//! log is unlinked only after its topic's removal is durable, and no producer id is allocated twice. All I/O
//! is behind [`Source`] and [`Shards`].

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use thalweg_engine_core::clean::CleanerOptions;
use thalweg_engine_core::format::metadata_record::{MetadataRecord, ProducerIdsRecord, RemoveTopicRecord};
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_lifecycle::bounds::PRODUCER_ID_BLOCK;
use thalweg_lifecycle::take_producer_ids;
use thalweg_metadata::creation::{self, Creation, CreationError, PartitionBudget, TopicSpec};
use thalweg_metadata::{
    ChangeError, DeletionError, ImageBuilder, Metadata, MetadataImage, Topic, TopicRef, pending_deletion,
    validate_each_deletion,
};
use thalweg_runtime::{EventLoop, InTurns, Turns, join_in_batches};
use uuid::Uuid;

use crate::bounds::TOPIC_CREATIONS_MAX;
use crate::election::{self, elect};
use crate::producer_id::first_block_start;

/// The durable store of metadata changes.
pub(crate) trait Source {
    /// Appends `records` atomically, and returns when they are on stable storage.
    async fn append(&self, records: Vec<MetadataRecord>) -> Result<(), ChangeError>;
    /// Replaces the earlier records by a snapshot of `image` if the log has grown enough. A failure is logged and harmless.
    async fn snapshot_if_due(&self, image: &MetadataImage);
}

/// The controller's access to the partition logs on all shards.
pub(crate) trait Shards: EventLoop {
    /// Creates the logs of these partitions, and logs each failure. Returns those that exist, with their leader epochs.
    async fn create(&self, topic: &Topic, partitions: Vec<PartitionId>) -> Vec<(PartitionId, i32)>;
    /// Applies the current topic settings to the logs of `topics`, and `cleaner` to every shard's log cleaner.
    async fn reconfigure(&self, topics: Vec<Arc<Topic>>, cleaner: CleanerOptions);
    /// Removes the logs of `topics`. Returns the topics with a log that could not be removed; the next start retries those.
    async fn remove(&self, topics: &[Arc<Topic>]) -> BTreeSet<Uuid>;
    /// Removes the committed offsets of `topics`, durably for groups that are loaded, so that a later topic of the same name
    /// does not inherit them.
    async fn forget_offsets(&self, topics: &[Arc<Topic>]);
    /// Random bytes.
    fn random(&self) -> [u8; 16];
    /// Milliseconds since 1970.
    fn wall_clock_ms(&self) -> i64;
}

/// The standalone controller: validates, stores and publishes metadata changes.
pub(crate) struct Controller<S, H> {
    pub(crate) source: S,
    pub(crate) shards: H,
    pub(crate) metadata: Arc<Metadata>,
    /// Serializes changes: the change in progress holds this lock.
    pub(crate) lock: Semaphore,
    /// The unused ids of the durable block: the first, and the one after the last.
    producer_ids: Cell<(i64, i64)>,
    /// Topics with new partitions whose logs could not be created, for lack of space or file descriptors, and the first such
    /// partition. Not those whose logs may be in an offline directory.
    unfinished: RefCell<BTreeMap<Uuid, usize>>,
}

impl<S: Source, H: Shards> Controller<S, H> {
    pub(crate) fn new(source: S, shards: H, metadata: Arc<Metadata>) -> Controller<S, H> {
        Controller {
            source,
            shards,
            metadata,
            lock: Semaphore::new(1),
            producer_ids: Cell::new((0, 0)),
            unfinished: RefCell::default(),
        }
    }

    /// Adds the topics whose missing logs could not be created at the start.
    pub(crate) fn with_unfinished(self, topics: impl IntoIterator<Item = Uuid>) -> Controller<S, H> {
        self.unfinished.borrow_mut().extend(topics.into_iter().map(|topic| (topic, 0)));
        self
    }

    /// Creates the valid topics of `specs` as one durable change, or only validates.
    pub(crate) async fn create(
        &self,
        specs: Vec<TopicSpec>,
        validate_only: bool,
    ) -> Vec<Result<Creation, CreationError>> {
        let _lock = self.lock.acquire(1).await;
        let mut builder = self.builder();
        let (planned, records) = self.plan(&specs, &mut builder).await;
        if validate_only {
            return planned.into_iter().map(|plan| plan.map(|topic| created(&topic, Uuid::nil()))).collect();
        }
        if !records.is_empty()
            && let Err(error) = self.source.append(records).await
        {
            tracing::error!(event = "topic_creation_failed", %error, "Failed to create topics");
            return planned.into_iter().map(|plan| plan.and_then(|_| Err(error.clone().into()))).collect();
        }
        self.create_and_publish(planned, builder).await
    }

    /// A builder for the next image.
    pub(crate) fn builder(&self) -> ImageBuilder {
        let mut builder = ImageBuilder::new((*self.metadata.snapshot()).clone());
        builder.now_ms = self.shards.wall_clock_ms();
        builder
    }

    /// Validates `specs`, and returns the topics and their records. Each topic is validated as if the earlier
    /// ones existed.
    async fn plan(
        &self,
        specs: &[TopicSpec],
        builder: &mut ImageBuilder,
    ) -> (Vec<Result<Arc<Topic>, CreationError>>, Vec<MetadataRecord>) {
        let mut names = builder.image().metric_names();
        let mut budget = PartitionBudget::default();
        let mut all = Vec::new();
        let plan = |spec: &TopicSpec| {
            budget.spend(spec, &builder.image().config)?;
            let id = self.new_topic_id(builder.image());
            let records = creation::plan(spec, id, builder.image(), &names)?;
            let topic = builder.topic_after(id, &records).map_err(ChangeError::from)?;
            names.insert(&topic.name);
            all.extend(records);
            Ok(topic)
        };
        let planned = specs.iter().map(plan).collect_in_turns(&self.shards).await;
        (planned, all)
    }

    /// Creates the logs of durable topics, and publishes the image.
    async fn create_and_publish(
        &self,
        planned: Vec<Result<Arc<Topic>, CreationError>>,
        mut builder: ImageBuilder,
    ) -> Vec<Result<Creation, CreationError>> {
        let topics = planned.iter().flatten();
        let creations = topics.map(|topic| self.create_logs(topic, 0, topic.partition_ids().collect()));
        let leaders = join_in_batches(creations, TOPIC_CREATIONS_MAX).await.into_iter();
        leaders.for_each_in_turns(&self.shards, |leaders| election::apply(&mut builder, &leaders)).await;
        self.publish(builder.finish().0).await;
        let result = |topic: Arc<Topic>| {
            tracing::info!(
                topic = topic.name,
                id = topic_id::format(topic.id),
                partitions = topic.partitions.len(),
                "Created topic"
            );
            created(&topic, topic.id)
        };
        planned.into_iter().map(|plan| plan.map(result)).collect_in_turns(&self.shards).await
    }

    /// Creates the logs of `partitions`, which are the partitions from index `first` on that have no log, and
    /// returns the records that elect their leaders. [`finish`](Self::finish) retries the logs that cannot be
    /// created now.
    pub(crate) async fn create_logs(
        &self,
        topic: &Topic,
        first: usize,
        partitions: Vec<PartitionId>,
    ) -> Vec<MetadataRecord> {
        let created = self.shards.create(topic, partitions.clone()).await;
        let mut unfinished = self.unfinished.borrow_mut();
        if created.len() < partitions.len() {
            unfinished.entry(topic.id).or_insert(first);
        } else if unfinished.get(&topic.id).is_some_and(|before| first <= *before) {
            unfinished.remove(&topic.id);
        }
        let epochs: BTreeMap<PartitionId, i32> = created.into_iter().collect();
        let broker = self.metadata.image().broker.id;
        partitions.into_iter().map(|id| elect(id, broker, epochs.get(&id).copied())).collect()
    }

    /// Tries again to create the logs that could not be created with their topics.
    pub(crate) async fn finish(&self) {
        if self.unfinished.borrow().is_empty() {
            return;
        }
        let _lock = self.lock.acquire(1).await;
        let image = self.metadata.snapshot();
        let (unfinished, mut leaders) = (self.unfinished.borrow().clone(), Vec::new());
        for (id, first) in unfinished {
            let Some(topic) = image.topic_by_id(id) else {
                self.unfinished.borrow_mut().remove(&id);
                continue;
            };
            leaders.extend(self.create_logs(topic, first, topic.missing_logs(first).collect()).await);
            if !self.unfinished.borrow().contains_key(&id) {
                tracing::info!(
                    topic = topic.name,
                    "Created the missing logs of a topic. All its partitions have a leader."
                );
            }
        }
        // Start from the latest image, because listeners may have been added to it meanwhile.
        let mut builder = self.builder();
        election::apply(&mut builder, &leaders);
        self.metadata.publish(builder.finish().0);
    }

    /// Publishes the image of a change that is durable.
    pub(crate) async fn publish(&self, next: MetadataImage) {
        self.metadata.publish(next);
        self.source.snapshot_if_due(&self.metadata.snapshot()).await;
    }

    /// Deletes the topics that exist as one durable change. One result per topic, in order.
    pub(crate) async fn delete(&self, topics: Vec<TopicRef>) -> Vec<Result<Arc<Topic>, DeletionError>> {
        let _lock = self.lock.acquire(1).await;
        let mut builder = self.builder();
        let mut records = Vec::with_capacity(topics.len());
        let found = validate_each_deletion(&topics, builder.image()).collect_in_turns(&self.shards).await;
        let delete = |found: Result<(String, Uuid), DeletionError>| {
            let topic = Arc::clone(builder.image().topic_by_id(found?.1).ok_or(DeletionError::UnknownId)?);
            let removal = RemoveTopicRecord { topic_id: topic.id }.into();
            builder.apply(&removal).map_err(ChangeError::from)?;
            records.push(removal);
            Ok(topic)
        };
        let results: Vec<Result<_, DeletionError>> =
            found.into_iter().map(delete).collect_in_turns(&self.shards).await;
        let deleted = results.iter().flatten().map(Arc::clone).collect_in_turns(&self.shards).await;
        if deleted.is_empty() {
            return results;
        }
        if let Err(error) = self.source.append(records).await {
            tracing::error!(event = "topic_deletion_failed", %error, "Failed to delete topics");
            return results
                .into_iter()
                .map(|result| result.and_then(|_| Err(error.clone().into())))
                .collect();
        }
        self.publish(builder.finish().0).await;
        let left = self.shards.remove(&deleted).await;
        // Remove the offsets while holding the lock, so that commits for a re-created topic come afterwards.
        self.shards.forget_offsets(&deleted).await;
        // A missing log may be in an offline directory that comes back later.
        let is_gone =
            |topic: &&Arc<Topic>| !left.contains(&topic.id) && topic.missing_logs(0).next().is_none();
        let gone = deleted.iter().filter(is_gone).map(|topic| topic.id).collect_in_turns(&self.shards).await;
        self.note_gone(gone).await;
        let log = |topic: Arc<Topic>| {
            tracing::info!(topic = topic.name, id = topic_id::format(topic.id), "Deleted topic");
        };
        deleted.into_iter().for_each_in_turns(&self.shards, log).await;
        results
    }

    /// Records that all logs of these deleted topics are gone, so that startup does not look for them.
    async fn note_gone(&self, topics: Vec<Uuid>) {
        if topics.is_empty() {
            return;
        }
        let notes = topics.into_iter().map(pending_deletion::gone).collect_in_turns(&self.shards).await;
        if let Err(error) = self.make(notes).await {
            tracing::warn!(%error, "Failed to record that the logs of deleted topics are removed. The next start looks for them again.");
        }
    }

    /// Stores and publishes a change that consists only of metadata records.
    pub(crate) async fn make(&self, records: Vec<MetadataRecord>) -> Result<(), ChangeError> {
        let (mut builder, mut turns) = (self.builder(), Turns::new(&self.shards));
        for record in &records {
            builder.apply(record)?;
            turns.step().await;
        }
        self.source.append(records).await?;
        self.publish(builder.finish().0).await;
        Ok(())
    }

    /// Allocates between one and `count` unused producer ids.
    pub(crate) async fn next_producer_ids(&self, count: i64) -> Result<Range<i64>, ChangeError> {
        if let Some(ids) = take_producer_ids(&self.producer_ids, count) {
            return Ok(ids);
        }
        let _lock = self.lock.acquire(1).await;
        // The previous holder of the lock may have reserved a block.
        if let Some(ids) = take_producer_ids(&self.producer_ids, count) {
            return Ok(ids);
        }
        let image = self.metadata.snapshot();
        let first = match self.producer_ids.get() {
            (0, 0) => first_block_start(image.next_producer_id, self.shards.random()),
            _ => image.next_producer_id,
        };
        let next = first + PRODUCER_ID_BLOCK;
        let block = ProducerIdsRecord { broker_id: image.broker.id, broker_epoch: 0, next_producer_id: next };
        self.make(vec![block.into()]).await?;
        let taken = first..next.min(first + count);
        self.producer_ids.set((taken.end, next));
        Ok(taken)
    }

    fn new_topic_id(&self, image: &MetadataImage) -> Uuid {
        loop {
            match topic_id::from_random(self.shards.random()) {
                Some(id) if image.topic_by_id(id).is_none() => return id,
                _ => {}
            }
        }
    }
}

fn created(topic: &Topic, id: Uuid) -> Creation {
    Creation { id, partitions: topic.partitions.len(), config: Arc::clone(&topic.config) }
}

#[cfg(test)]
mod tests;
