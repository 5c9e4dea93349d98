//! Makes changes: one at a time, durable before anybody sees them.
//!
//! ```text
//! create: check against the image -> records durable in the source -> logs on their home shards -> image -> answer
//! delete: record durable in the source -> image -> logs removed -> groups' offsets removed -> note that they are -> answer
//! ids:    record of a block durable in the source -> ids of the block, one by one
//! ```
//!
//! What a request asks for is judged against the image, and comes to records; the next image is what the
//! [fold](crate::fold) makes of them, and of the records by which this broker leads the partitions that it has logs of.
//!
//! So a topic that an image shows has been durable before its first produce, a log is unlinked only after its
//! topic's removal is durable, and no producer id is handed out twice, whatever crashes. Lives on shard 0.
//! What it reaches is behind [`Source`] and [`Shards`]; it knows neither files nor threads.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use thalweg_engine::clean::CleanerOptions;
use thalweg_engine::format::metadata_record::{MetadataRecord, ProducerIdsRecord, RemoveTopicRecord};
use thalweg_engine::format::topic_id;
use thalweg_engine::id::PartitionId;
use thalweg_engine::reactor::sync::Semaphore;
use thalweg_lifecycle::bounds::{PRODUCER_ID_BLOCK, TOPICS_PER_TURN};
use thalweg_metadata::creation::{self, Creation, CreationError, MetricNames, PartitionBudget, TopicSpec};
use thalweg_metadata::{
    ChangeError, DeletionError, Fold, Metadata, MetadataImage, Topic, TopicRef, remains, snapshot,
    validate_deletion,
};
use thalweg_runtime::join_in_batches;
use uuid::Uuid;

use crate::bounds::TOPIC_CREATIONS_MAX;
use crate::election::{self, elect};
use crate::producer_id::block_start;

/// Where changes become durable.
pub(crate) trait Source {
    /// All of `records`, or none of them, on stable storage when it returns.
    async fn append(&self, records: Vec<MetadataRecord>) -> Result<(), ChangeError>;
    /// Goes on from `state`, if what was appended before has grown long; a failure is said
    /// in a line and harms nothing.
    async fn shrink(&self, state: impl FnOnce() -> Vec<MetadataRecord>);
}

/// The partitions' logs, wherever they are.
pub(crate) trait Shards {
    /// Creates the logs of these partitions of `topic`, and says why one cannot be created in a line. Returns
    /// those that are there, with their leader epochs.
    async fn create(&self, topic: &Topic, partitions: Vec<PartitionId>) -> Vec<(PartitionId, i32)>;
    /// Gives the logs of `topics` the options of their topics, and the cleaner of every shard its own.
    async fn reconfigure(&self, topics: Vec<Arc<Topic>>, cleaner: CleanerOptions);
    /// Lets others have a turn of the controller's shard.
    async fn pause(&self);
    /// Removes the logs of `topics`. What cannot be removed is said in a line, and removed at the next start;
    /// returns the topics that it is of.
    async fn remove(&self, topics: &[Arc<Topic>]) -> BTreeSet<Uuid>;
    /// Forgets what consumer groups committed for `topics`, durably where a group's home is ready: a topic of
    /// the same name later is another one.
    async fn forget_offsets(&self, topics: &[Arc<Topic>]);
    /// Random bytes.
    fn random(&self) -> [u8; 16];
    /// Milliseconds since 1970.
    fn wall_clock_ms(&self) -> i64;
}

/// See the module.
pub struct Controller<S, H> {
    pub(crate) source: S,
    pub(crate) shards: H,
    pub(crate) metadata: Arc<Metadata>,
    /// Held by the change that is being made.
    pub(crate) turn: Semaphore,
    /// Ids of the durable block that are left: first, and behind the last.
    producer_ids: Cell<(i64, i64)>,
    /// Topics with new partitions that have no log yet, since there was no room or no descriptor, and the
    /// first of those partitions. Not those whose logs may be in a directory that will come back.
    unfinished: RefCell<BTreeMap<Uuid, usize>>,
}

impl<S: Source, H: Shards> Controller<S, H> {
    pub(crate) fn new(source: S, shards: H, metadata: Arc<Metadata>) -> Controller<S, H> {
        Controller {
            source,
            shards,
            metadata,
            turn: Semaphore::new(1),
            producer_ids: Cell::new((0, 0)),
            unfinished: RefCell::default(),
        }
    }

    /// With topics of which partitions had no log, and could not get one, at the start.
    pub(crate) fn with_unfinished(self, topics: impl IntoIterator<Item = Uuid>) -> Controller<S, H> {
        self.unfinished.borrow_mut().extend(topics.into_iter().map(|topic| (topic, 0)));
        self
    }

    /// Creates the topics of `specs`, all of those that are valid as one durable change;
    /// or only says what would be.
    pub(crate) async fn create(
        &self,
        specs: Vec<TopicSpec>,
        validate_only: bool,
    ) -> Vec<Result<Creation, CreationError>> {
        let _turn = self.turn.acquire(1).await;
        let mut fold = self.fold();
        let (planned, records) = self.plan(&specs, &mut fold).await;
        if validate_only {
            return planned.into_iter().map(|plan| plan.map(|topic| created(&topic, Uuid::nil()))).collect();
        }
        if !records.is_empty()
            && let Err(error) = self.source.append(records).await
        {
            tracing::error!(%error, "no topic was created");
            return planned.into_iter().map(|plan| plan.and_then(|_| Err(error.clone().into()))).collect();
        }
        self.realise(planned, fold).await
    }

    /// The next image, so far without a difference.
    pub(crate) fn fold(&self) -> Fold {
        let mut fold = Fold::new((*self.metadata.snapshot()).clone());
        fold.now_ms = self.shards.wall_clock_ms();
        fold
    }

    /// The topics that `specs` describe, and their records: each is checked as if those before it existed.
    async fn plan(
        &self,
        specs: &[TopicSpec],
        fold: &mut Fold,
    ) -> (Vec<Result<Arc<Topic>, CreationError>>, Vec<MetadataRecord>) {
        let mut names = MetricNames::of(fold.image());
        let mut budget = PartitionBudget::default();
        let mut all = Vec::new();
        let mut plan = |spec: &TopicSpec| {
            budget.spend(spec, &fold.image().config)?;
            let id = self.new_topic_id(fold.image());
            let records = creation::plan(spec, id, fold.image(), &names)?;
            let topic = fold.topic_after(id, &records).map_err(ChangeError::from)?;
            names.insert(&topic.name);
            all.extend(records);
            Ok(topic)
        };
        let mut planned = Vec::with_capacity(specs.len());
        for some in specs.chunks(TOPICS_PER_TURN) {
            planned.extend(some.iter().map(&mut plan));
            self.shards.pause().await;
        }
        (planned, all)
    }

    /// Creates the logs of topics that are durable, and shows them.
    async fn realise(
        &self,
        planned: Vec<Result<Arc<Topic>, CreationError>>,
        mut fold: Fold,
    ) -> Vec<Result<Creation, CreationError>> {
        let topics = planned.iter().flatten();
        let creations = topics.map(|topic| self.create_logs(topic, 0, topic.partition_ids().collect()));
        for leaders in join_in_batches(creations, TOPIC_CREATIONS_MAX).await {
            election::apply(&mut fold, &leaders);
        }
        self.show(fold.finish().0).await;
        let answer = |topic: Arc<Topic>| {
            tracing::info!(
                topic = topic.name,
                id = topic_id::format(topic.id),
                partitions = topic.partitions.len(),
                "Created topic"
            );
            created(&topic, topic.id)
        };
        planned.into_iter().map(|plan| plan.map(answer)).collect()
    }

    /// Creates the logs of `partitions`, which are those from index `first` on that have none, and returns the
    /// records that say who leads them. What cannot be created now is [`finish`](Self::finish)ed later.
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
        let _turn = self.turn.acquire(1).await;
        let image = self.metadata.snapshot();
        let (unfinished, mut leaders) = (self.unfinished.borrow().clone(), Vec::new());
        for (id, first) in unfinished {
            let Some(topic) = image.topic_by_id(id) else {
                self.unfinished.borrow_mut().remove(&id);
                continue;
            };
            leaders.extend(self.create_logs(topic, first, topic.missing_logs(first).collect()).await);
            if !self.unfinished.borrow().contains_key(&id) {
                tracing::info!(topic = topic.name, "All partitions have their logs now");
            }
        }
        // Listeners may have been added to the image since it was looked at.
        let mut fold = self.fold();
        election::apply(&mut fold, &leaders);
        self.metadata.publish(fold.finish().0);
    }

    /// Publishes the image of a change that is durable.
    pub(crate) async fn show(&self, next: MetadataImage) {
        self.metadata.publish(next);
        self.source.shrink(|| snapshot::records(&self.metadata.snapshot())).await;
    }

    /// Deletes topics, all of those that there are as one durable change. One answer
    /// per topic, in their order.
    pub(crate) async fn delete(&self, topics: Vec<TopicRef>) -> Vec<Result<Arc<Topic>, DeletionError>> {
        let _turn = self.turn.acquire(1).await;
        let mut fold = self.fold();
        let mut records = Vec::new();
        let found = validate_deletion(&topics, fold.image());
        let mut delete = |found: Result<(String, Uuid), DeletionError>| {
            let topic = Arc::clone(fold.image().topic_by_id(found?.1).ok_or(DeletionError::UnknownId)?);
            let removal = RemoveTopicRecord { topic_id: topic.id }.into();
            fold.apply(&removal).map_err(ChangeError::from)?;
            records.push(removal);
            Ok(topic)
        };
        let answers: Vec<Result<Arc<Topic>, DeletionError>> = found.into_iter().map(&mut delete).collect();
        let deleted: Vec<Arc<Topic>> = answers.iter().flatten().map(Arc::clone).collect();
        if deleted.is_empty() {
            return answers;
        }
        if let Err(error) = self.source.append(records).await {
            tracing::error!(%error, "no topic was deleted");
            return answers
                .into_iter()
                .map(|answer| answer.and_then(|_| Err(error.clone().into())))
                .collect();
        }
        self.show(fold.finish().0).await;
        let left = self.shards.remove(&deleted).await;
        // Within the turn: the first commits for a topic of the same name come after it.
        self.shards.forget_offsets(&deleted).await;
        // A log that is missing may be in a directory that will come back.
        let is_gone =
            |topic: &&Arc<Topic>| !left.contains(&topic.id) && topic.missing_logs(0).next().is_none();
        self.note_gone(deleted.iter().filter(is_gone).map(|topic| topic.id).collect()).await;
        for topic in &deleted {
            tracing::info!(topic = topic.name, id = topic_id::format(topic.id), "Deleted topic");
        }
        answers
    }

    /// Notes that nothing is left of deleted topics. Without the note a start looks for their logs.
    async fn note_gone(&self, topics: Vec<Uuid>) {
        if topics.is_empty() {
            return;
        }
        let notes: Vec<_> = topics.into_iter().map(remains::gone).collect();
        if let Err(error) = self.make(notes).await {
            tracing::warn!(%error, "The next start looks for logs of deleted topics");
        }
    }

    /// Makes a change that needs nothing but its records.
    pub(crate) async fn make(&self, records: Vec<MetadataRecord>) -> Result<(), ChangeError> {
        let mut fold = self.fold();
        fold.apply_all(&records)?;
        self.source.append(records).await?;
        self.show(fold.finish().0).await;
        Ok(())
    }

    /// A producer id that nobody has had.
    pub(crate) async fn next_producer_id(&self) -> Result<i64, ChangeError> {
        if let Some(id) = self.take_producer_id() {
            return Ok(id);
        }
        let _turn = self.turn.acquire(1).await;
        // Whoever had the turn before may have fetched a block.
        if let Some(id) = self.take_producer_id() {
            return Ok(id);
        }
        let image = self.metadata.snapshot();
        let first = block_start(image.next_producer_id, self.shards.random());
        let next = first + PRODUCER_ID_BLOCK;
        let block = ProducerIdsRecord { broker_id: image.broker.id, broker_epoch: 0, next_producer_id: next };
        self.make(vec![block.into()]).await?;
        self.producer_ids.set((first + 1, next));
        Ok(first)
    }

    fn take_producer_id(&self) -> Option<i64> {
        let (next, end) = self.producer_ids.get();
        (next < end).then(|| {
            self.producer_ids.set((next + 1, end));
            next
        })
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
