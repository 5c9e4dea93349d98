//! The service that reads and writes the list. Each request runs on the shard that owns its partition of the list's topic, as a
//! detached call, so it holds no mesh credit while it waits.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use thalweg_config::tiered::ListTopicConfig;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_metadata::{ControlPlane, CreationFault, REMOTE_LOG_METADATA_TOPIC, Topic};
use thalweg_net::BrokerDirectory;
use thalweg_protocol::batch::BatchBuilder;
use thalweg_runtime::{Shard, detached_call_on, join_independent};

use super::bounds::TIMEOUT;
use super::catalog::Catalog;
use super::error::ListError;
use super::leader::Leaders;
use super::loader::{Loader, retry};
use super::record::{DeletionState, PartitionDeletion, Record, decode, encode, partition_for};
use super::routing::Shape;
use super::segments::PartitionSegments;
use crate::segment::{RemoteSegment, SegmentState};

/// One shard's access to the list. It runs no task unless it is asked to read or write, and every call has a deadline.
pub struct SegmentList {
    shard: Rc<Shard>,
    config: ListTopicConfig,
    control_plane: Rc<dyn ControlPlane>,
    /// The same for all shards of a broker.
    catalog: Arc<Catalog>,
    leaders: Rc<Leaders>,
    loaders: RefCell<BTreeMap<PartitionId, Rc<Loader>>>,
    /// Held while the whole topic is read to find its routing.
    surveying: Semaphore,
    /// Held while the topic is created.
    creating: Semaphore,
    /// How the last creation has ended.
    creation: RefCell<Result<(), ListError>>,
}

impl Deref for SegmentList {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl SegmentList {
    /// Builds the service and registers it with `shard`.
    pub(crate) fn new(
        shard: &Rc<Shard>,
        config: ListTopicConfig,
        catalog: &Arc<Catalog>,
        control_plane: Rc<dyn ControlPlane>,
        leaders: Leaders,
    ) -> Rc<SegmentList> {
        shard.register(SegmentList {
            shard: Rc::clone(shard),
            config,
            control_plane,
            catalog: Arc::clone(catalog),
            leaders: Rc::new(leaders),
            loaders: RefCell::default(),
            surveying: Semaphore::new(1),
            creating: Semaphore::new(1),
            creation: RefCell::new(Ok(())),
        })
    }

    /// Creates the list's topic if it is missing, and waits until this broker's metadata has it. Concurrent calls share an attempt
    /// and its outcome, so that a failure reaches all partitions after one deadline.
    ///
    /// # Errors
    /// [`ListError::Creation`].
    pub async fn ensure_topic(&self) -> Result<(), ListError> {
        let attempt = async || {
            if self.topic().is_ok() {
                return Ok(());
            }
            let spec = self.control_plane.remote_log_metadata_spec(&self.config);
            match self.control_plane.auto_create_topics(vec![spec]).await.pop() {
                Some(Err(error)) if error.fault != CreationFault::Exists => Err(error.to_string()),
                _ => self.topic().map(drop).map_err(|_missing| "it is not in the metadata yet".to_owned()),
            }
        };
        if let Some(_one) = self.creating.try_acquire(1) {
            let outcome = retry(&self.io, attempt).await.map_err(ListError::Creation);
            *self.creation.borrow_mut() = outcome;
        }
        let _ended = self.creating.acquire(1).await;
        self.creation.borrow().clone()
    }

    /// Applies all records about `id` that were acknowledged before this call. Concurrent calls share a read.
    ///
    /// # Errors
    /// See [`ListError`]. If only the leader is unavailable, [`segments`](Self::segments) keeps its last snapshot.
    pub async fn refresh(self: &Rc<Self>, id: PartitionId) -> Result<(), ListError> {
        self.load(self.find_source(id).await?).await
    }

    /// As [`refresh`](Self::refresh), for all partitions.
    ///
    /// # Errors
    /// The first error. The other partitions of the list's topic are refreshed all the same.
    pub async fn refresh_all(self: &Rc<Self>) -> Result<(), ListError> {
        let topic = self.topic()?;
        self.check_complete(&topic).await?;
        let loads = topic.partition_ids().map(|source| self.load(source)).collect();
        let outcomes = join_independent(loads).await;
        let contents = self.catalog.contents(topic.id);
        self.catalog.routing.decide(shape(&topic), self.config.partitions, &contents);
        outcomes.into_iter().collect()
    }

    /// Fails while the image may lack partitions of the list's topic, because their count decides where each record goes.
    async fn check_complete(&self, topic: &Topic) -> Result<(), ListError> {
        if !self.control_plane.image_may_be_partial() || self.catalog.routing.count(shape(topic)).is_ok() {
            return Ok(());
        }
        match self.control_plane.existing_partitions(topic.name.clone()).await {
            Ok(existing) if existing.len() == topic.partitions.len() => Ok(()),
            _ => Err(ListError::Loading),
        }
    }

    /// The segments of `id` as of the last refresh on any shard. None until its partition of the list's topic has been read to the
    /// end, while that partition is read again after a truncation, and while it has a record that is not understood.
    pub fn segments(&self, id: PartitionId) -> Option<Arc<PartitionSegments>> {
        self.loaded(id).ok()
    }

    /// As [`segments`](Self::segments), with the reason if there are none.
    pub(crate) fn loaded(&self, id: PartitionId) -> Result<Arc<PartitionSegments>, ListError> {
        self.catalog.segments(self.source_of(id)?, id).ok_or(ListError::Loading)
    }

    /// Whether the partition is marked for deletion, as far as the list is loaded.
    pub(crate) fn is_marked(&self, id: PartitionId) -> bool {
        self.source_of(id).is_ok_and(|source| self.catalog.is_marked(source, id))
    }

    /// The partitions that are marked for deletion and have segments left, as far as the list is loaded.
    pub fn deleted_partitions(&self) -> Vec<PartitionId> {
        self.topic().map_or_else(|_missing| Vec::new(), |topic| self.catalog.deleted_partitions(topic.id))
    }

    /// A finished segment of any existing topic, as far as the list is loaded.
    pub(crate) fn any_finished_segment(&self) -> Option<Arc<RemoteSegment>> {
        let (list, image) = (self.topic().ok()?, self.leaders.metadata.image());
        let is_finished = |segment: &RemoteSegment| segment.state == SegmentState::CopyFinished;
        self.catalog
            .newest_segments(list.id, 1, |topic| image.topic_by_id(topic).is_some(), is_finished)
            .pop()
    }

    /// The last segment of each partition that is neither in the metadata nor marked for deletion, in the order of their ids.
    pub(crate) fn orphans(&self) -> Vec<Arc<RemoteSegment>> {
        let (Ok(list), image) = (self.topic(), self.leaders.metadata.image()) else { return Vec::new() };
        self.catalog.newest_segments(
            list.id,
            usize::MAX,
            |topic| image.topic_by_id(topic).is_none(),
            |_| true,
        )
    }

    /// Durably records the next state of `segment`, with its custom metadata. `CopyStarted` adds it to the list.
    ///
    /// # Errors
    /// See [`ListError`]. Success means that the list was read back and has that state, so the caller may act on it.
    pub async fn record(
        self: &Rc<Self>,
        segment: &RemoteSegment,
        state: SegmentState,
    ) -> Result<(), ListError> {
        let (broker_id, event_timestamp_ms) = (self.leaders.local_id(), self.io.wall_clock_ms());
        self.write(&Record::of(RemoteSegment { state, broker_id, event_timestamp_ms, ..segment.clone() }))
            .await?;
        match self.loaded(segment.id.partition)?.has_reached(segment, state) {
            true => Ok(()),
            false => Err(ListError::Superseded { segment: segment.id.uuid, wanted: state }),
        }
    }

    /// Durably records that the topic of partition `id` has been deleted.
    ///
    /// # Errors
    /// See [`ListError`].
    pub async fn mark_partition_deleted(
        self: &Rc<Self>,
        topic: &str,
        id: PartitionId,
    ) -> Result<(), ListError> {
        let deletion = PartitionDeletion {
            topic: topic.into(),
            partition: id,
            broker_id: self.leaders.local_id(),
            event_timestamp_ms: self.io.wall_clock_ms(),
            state: DeletionState::Marked,
        };
        self.write(&Record::PartitionDeletion(deletion)).await
    }

    /// Appends `record`, and reads the list back. A retry may store it twice, which changes nothing.
    async fn write(self: &Rc<Self>, record: &Record) -> Result<(), ListError> {
        let (source, value) = (self.find_source(record.partition()).await?, encode(record));
        // One invalid record would make the partition unreadable for all brokers.
        decode(&value).map_err(|error| ListError::Refused(error.to_string()))?;
        let batch =
            Bytes::from(BatchBuilder::new().record(self.io.wall_clock_ms(), None, Some(&value)).build());
        let write = move |there: Rc<Self>| async move {
            let appended =
                retry(&there.io, async || there.leaders.find(source)?.append(batch.clone()).await).await;
            appended.map_err(|cause| ListError::Unavailable { partition: source.index, cause })?;
            there.loader(source).refresh().await
        };
        detached_call_on(self, self.owning_shard(source), write).await.unwrap_or(Err(ListError::Closing))
    }

    async fn load(self: &Rc<Self>, source: PartitionId) -> Result<(), ListError> {
        let load = move |there: Rc<Self>| there.loader(source).refresh();
        detached_call_on(self, self.owning_shard(source), load).await.unwrap_or(Err(ListError::Closing))
    }

    fn loader(&self, source: PartitionId) -> Rc<Loader> {
        let mut loaders = self.loaders.borrow_mut();
        loaders.retain(|other, _| other.topic == source.topic);
        Rc::clone(loaders.entry(source).or_insert_with(|| {
            let leaders = Rc::clone(&self.leaders);
            Loader::new(&self.io, source, Arc::clone(&self.catalog), Box::new(move || leaders.find(source)))
        }))
    }

    /// The partition of the list's topic that has the records about `id`.
    fn source_of(&self, id: PartitionId) -> Result<PartitionId, ListError> {
        let topic = self.topic()?;
        let count = self.catalog.routing.count(shape(&topic))?;
        topic.partition(partition_for(id, count)).ok_or(ListError::TopicMissing)
    }

    /// As [`source_of`](Self::source_of). After a start, and after partitions were added, it first reads the whole topic.
    async fn find_source(self: &Rc<Self>, id: PartitionId) -> Result<PartitionId, ListError> {
        let is_unknown = || self.source_of(id) == Err(ListError::Loading);
        if is_unknown()
            && let Ok(_one) = self.io.timeout(TIMEOUT, self.surveying.acquire(1)).await
            && is_unknown()
            && let Err(error) = self.refresh_all().await
            && is_unknown()
        {
            return Err(error);
        }
        self.source_of(id)
    }

    fn topic(&self) -> Result<Arc<Topic>, ListError> {
        self.leaders.metadata.image().topic(REMOTE_LOG_METADATA_TOPIC).cloned().ok_or(ListError::TopicMissing)
    }
}

fn shape(topic: &Topic) -> Shape {
    Shape { topic: topic.id, partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX) }
}
