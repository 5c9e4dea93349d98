//! The service that reads and writes the list. Each request runs on the shard that owns its partition of the list's topic, as a
//! detached call, so it holds no mesh credit while it waits.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use thalweg_config::tiered::TieredConfig;
use thalweg_engine::id::PartitionId;
use thalweg_engine::reactor::sync::Semaphore;
use thalweg_metadata::{ControlPlane, CreationFault, Metadata, REMOTE_LOG_METADATA_TOPIC, Topic};
use thalweg_net::{Connector, PeerPool};
use thalweg_protocol::batch::BatchBuilder;
use thalweg_replication::ReplicaManager;
use thalweg_runtime::{Shard, detached_call_on, join_independent};

use super::bounds::TIMEOUT;
use super::catalog::Catalog;
use super::error::ListError;
use super::leader::Leaders;
use super::loader::{Loader, retry};
use super::record::{DeletionState, PartitionDeletion, Record, SegmentUpdate, decode, encode, partition_for};
use super::routing::Shape;
use super::segments::PartitionSegments;
use crate::segment::{RemoteSegment, SegmentState};

/// The services and settings that a [`SegmentList`] needs.
pub struct Dependencies {
    pub config: Arc<TieredConfig>,
    pub metadata: Arc<Metadata>,
    pub connector: Arc<Connector>,
    pub replicas: Rc<ReplicaManager>,
    /// Creates the list's topic.
    pub control_plane: Rc<dyn ControlPlane>,
    /// The same for all shards of a broker.
    pub catalog: Arc<Catalog>,
}

/// One shard's access to the list. It runs no task unless it is asked to read or write, and every call has a deadline.
pub struct SegmentList {
    shard: Rc<Shard>,
    config: Arc<TieredConfig>,
    metadata: Arc<Metadata>,
    control_plane: Rc<dyn ControlPlane>,
    catalog: Arc<Catalog>,
    leaders: Rc<Leaders>,
    loaders: RefCell<BTreeMap<PartitionId, Rc<Loader>>>,
    /// Held while the whole topic is read to find its routing.
    surveying: Semaphore,
}

impl Deref for SegmentList {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl SegmentList {
    /// Builds the service and registers it with `shard`.
    pub fn new(shard: &Rc<Shard>, dependencies: Dependencies) -> Rc<SegmentList> {
        let Dependencies { config, metadata, connector, replicas, control_plane, catalog } = dependencies;
        let (io, pool) = (shard.io.clone(), PeerPool::default());
        let leaders = Rc::new(Leaders { io, metadata: Arc::clone(&metadata), connector, replicas, pool });
        let loaders = RefCell::default();
        shard.register(SegmentList {
            shard: Rc::clone(shard),
            config,
            metadata,
            control_plane,
            catalog,
            leaders,
            loaders,
            surveying: Semaphore::new(1),
        })
    }

    /// Creates the list's topic if it is missing, and waits until this broker's metadata has it.
    ///
    /// # Errors
    /// [`ListError::Creation`].
    pub async fn ensure_topic(&self) -> Result<(), ListError> {
        let attempt = async || {
            if self.topic().is_ok() {
                return Ok(());
            }
            let spec = self.control_plane.remote_log_metadata_spec(&self.config.list_topic);
            match self.control_plane.auto_create_topics(vec![spec]).await.pop() {
                Some(Err(error)) if error.fault != CreationFault::Exists => Err(error.to_string()),
                _ => self.topic().map(drop).map_err(|_missing| "it is not in the metadata yet".to_owned()),
            }
        };
        retry(&self.io, attempt).await.map_err(ListError::Creation)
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
        let loads = topic.partition_ids().map(|source| self.load(source)).collect();
        let outcomes = join_independent(loads).await;
        let contents = self.catalog.contents(topic.id);
        self.catalog.routing.decide(shape(&topic), self.config.list_topic.partitions, &contents);
        outcomes.into_iter().collect()
    }

    /// The segments of `id` as of the last refresh on any shard. None until its partition of the list's topic has been read to the
    /// end, while that partition is read again after a truncation, and while it has a record that is not understood.
    pub fn segments(&self, id: PartitionId) -> Option<Arc<PartitionSegments>> {
        self.catalog.segments(self.source_of(id).ok()?, id)
    }

    /// The partitions that are marked for deletion and have segments left, as far as the list is loaded.
    pub fn deleted_partitions(&self) -> Vec<PartitionId> {
        self.topic().map_or_else(|_missing| Vec::new(), |topic| self.catalog.deleted_partitions(topic.id))
    }

    /// Durably records that the copy of `segment` has started, whatever its `state` is.
    ///
    /// # Errors
    /// See [`ListError`].
    pub async fn add(self: &Rc<Self>, segment: &RemoteSegment) -> Result<(), ListError> {
        let state = SegmentState::CopyStarted;
        self.write(&Record::Segment(RemoteSegment { state, ..segment.clone() })).await?;
        self.confirm(segment, state)
    }

    /// Durably records the next state of `segment`. Without `custom`, it keeps its custom metadata.
    ///
    /// # Errors
    /// See [`ListError`]. Success means that the list was read back and has that state, so the caller may act on it.
    pub async fn update(
        self: &Rc<Self>,
        segment: &RemoteSegment,
        state: SegmentState,
        custom: Option<Bytes>,
    ) -> Result<(), ListError> {
        let update = SegmentUpdate {
            id: segment.id.clone(),
            broker_id: self.metadata.image().broker.id,
            event_timestamp_ms: self.io.wall_clock_ms(),
            custom: custom.or_else(|| segment.custom.clone()),
            state,
        };
        self.write(&Record::Update(update)).await?;
        self.confirm(segment, state)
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
            broker_id: self.metadata.image().broker.id,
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

    fn confirm(&self, segment: &RemoteSegment, wanted: SegmentState) -> Result<(), ListError> {
        let id = segment.id.partition;
        let (partition, cause) = (self.source_of(id)?.index, "it is being read again");
        let listed =
            self.segments(id).ok_or_else(|| ListError::Unavailable { partition, cause: cause.to_owned() })?;
        match listed.has_reached(segment, wanted) {
            true => Ok(()),
            false => Err(ListError::Superseded { segment: segment.id.uuid, wanted }),
        }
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
        self.metadata.image().topic(REMOTE_LOG_METADATA_TOPIC).cloned().ok_or(ListError::TopicMissing)
    }
}

fn shape(topic: &Topic) -> Shape {
    Shape { topic: topic.id, partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX) }
}
