//! Uploads and deletes the segments of a shard's tiered partitions.
//!
//! ```text
//! discovery (image, roles) -> one task per partition and role -> round -> upload, confirmation
//!                          `-> deleted topics ----------------------`---> deletion
//! replica fetcher -> follower
//! ```
//! A round reads the list, tells the log what is uploaded, and moves the log start. It never waits for the store: uploads,
//! confirmations and deletions run in tasks of their own. A role change cancels all tasks of the partition.
//!
//! Invariants: a log learns what is uploaded only from a list that was read in its current role, and only while it has its
//! leader's history; an object is deleted only after the log start has passed it durably, on the leader and its live followers, and
//! only by a broker that owns the store (`ownership`).

mod bounds;
mod confirmation;
mod deleted_topic;
mod deletion;
mod discovery;
mod follower;
mod ownership;
mod pacing;
mod partition;
mod probe;
mod round;
mod statistics;
mod upload;

use std::cell::{Cell, RefCell};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::tiered::{RemoteQuota, TieredConfig};
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::{Latch, Notify, WaitGroup};
use thalweg_metadata::{ControlPlane, Metadata, REMOTE_LOG_METADATA_TOPIC};
use thalweg_net::{Connector, PeerPool};
use thalweg_replication::ReplicaManager;
use thalweg_runtime::{CONTROLLER_SHARD, LogLimiter, Shard, first_of};

pub(crate) use self::bounds::PIPELINE_SEGMENTS;
use self::discovery::Known;
use self::ownership::Ownership;
pub use self::ownership::UNCLAIMED;
use self::pacing::{Pool, Slots};
pub use self::statistics::TopicStatistics;
use crate::layout::Objects;
use crate::list::{Catalog, Leaders, SegmentList};
use crate::quota::Quota;
use crate::reader::RemoteReader;
use crate::store::{self, Store};

/// The part of tiered storage that a broker's shards share.
pub struct SharedTier {
    config: Arc<TieredConfig>,
    objects: Arc<Objects>,
    catalog: Arc<Catalog>,
    copy_quota: Quota,
    fetch_quota: Arc<Quota>,
    copies: Arc<Pool>,
    deletions: Arc<Pool>,
    warnings: LogLimiter,
}

impl SharedTier {
    /// Prepares the configured store, without a request to it.
    ///
    /// # Errors
    /// If a setting or an encryption key cannot be used.
    pub fn open(config: &Arc<TieredConfig>) -> Result<Arc<SharedTier>, String> {
        SharedTier::with_store(config, store::open(config)?)
    }

    /// As [`open`](Self::open), with `store` in place of the configured one.
    ///
    /// # Errors
    /// If an encryption key cannot be used.
    pub fn with_store(config: &Arc<TieredConfig>, store: Arc<dyn Store>) -> Result<Arc<SharedTier>, String> {
        let quota = |quota: RemoteQuota| Quota::new(quota.bytes_per_second.unwrap_or(0), quota.windows);
        Ok(Arc::new(SharedTier {
            config: Arc::clone(config),
            objects: Arc::new(Objects::new(store, config)?),
            catalog: Arc::default(),
            copy_quota: quota(config.copy_quota),
            fetch_quota: Arc::new(quota(config.fetch_quota)),
            copies: Arc::default(),
            deletions: Arc::default(),
            warnings: LogLimiter::new(),
        }))
    }
}

/// What [`RemoteLogs`] needs.
pub struct Dependencies {
    pub shared: Arc<SharedTier>,
    pub metadata: Arc<Metadata>,
    pub connector: Arc<Connector>,
    pub replicas: Rc<ReplicaManager>,
    pub control_plane: Rc<dyn ControlPlane>,
    /// The names of the files that mark a log directory as a backup or as restored.
    pub copy_marks: &'static [&'static str],
}

/// The tiered storage of one shard.
pub struct RemoteLogs {
    shard: Rc<Shard>,
    shared: Arc<SharedTier>,
    metadata: Arc<Metadata>,
    replicas: Rc<ReplicaManager>,
    control_plane: Rc<dyn ControlPlane>,
    list: Rc<SegmentList>,
    reader: Rc<RemoteReader>,
    /// None before the start and after the stop.
    known: RefCell<Option<Known>>,
    /// The counters of topics that this shard no longer has.
    retired: RefCell<TopicStatistics>,
    copies: Rc<Slots>,
    deletions: Rc<Slots>,
    /// The tasks that are recording the deletion of topics.
    marking: WaitGroup,
    marked: Notify,
    ownership: Ownership,
    /// The outcome of the last probe.
    store_error: RefCell<Option<String>>,
    started_at: Cell<Monotonic>,
    stopped: Latch,
}

impl Deref for RemoteLogs {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl RemoteLogs {
    /// Builds the service, and registers it with `shard` and with the replicas.
    pub fn new(shard: &Rc<Shard>, dependencies: Dependencies) -> Rc<RemoteLogs> {
        let Dependencies { shared, metadata, connector, replicas, control_plane, copy_marks } = dependencies;
        let (io, pool) = (shard.io.clone(), PeerPool::default());
        let leaders = Leaders { io, metadata: metadata.clone(), connector, replicas: replicas.clone(), pool };
        let SharedTier { config, objects, catalog, fetch_quota, .. } = &*shared;
        let list = SegmentList::new(shard, config.list_topic, catalog, Rc::clone(&control_plane), leaders);
        let (objects, quota) = (Arc::clone(objects), Arc::clone(fetch_quota));
        let reader = RemoteReader::new(&shard.io, shard.shards.into(), config, objects, list.clone(), quota);
        let logs = shard.register(RemoteLogs {
            shard: Rc::clone(shard),
            copies: Slots::new(&shared.copies, shard.shards),
            deletions: Slots::new(&shared.deletions, shard.shards),
            shared,
            metadata,
            replicas,
            control_plane,
            list,
            reader,
            known: RefCell::default(),
            retired: RefCell::default(),
            marking: WaitGroup::new(),
            marked: Notify::new(),
            ownership: Ownership::new(copy_marks),
            store_error: RefCell::default(),
            started_at: Cell::new(shard.io.now()),
            stopped: Latch::new(),
        });
        logs.replicas.set_remote_tier(Rc::<RemoteLogs>::downgrade(&logs));
        logs
    }

    /// Starts the background work. The metadata image must be complete: it has every topic that exists.
    pub fn start(self: &Rc<Self>) {
        if self.stopped.is_set() {
            return;
        }
        self.started_at.set(self.io.now());
        self.spawn("owner of the store", Rc::clone(self).wait_for_claim());
        self.discover_first();
        self.spawn("tiered partitions", Rc::clone(self).watch());
        self.spawn("objects of deleted topics", Rc::clone(self).sweep_deleted_topics());
        if self.id == CONTROLLER_SHARD {
            self.spawn("store probe", Rc::clone(self).watch_store());
        }
    }

    /// Cancels all background work. The next start repeats what was unfinished.
    pub fn stop(&self) {
        self.stopped.set();
        drop(self.known.take());
    }

    pub fn reader(&self) -> &Rc<RemoteReader> {
        &self.reader
    }

    pub fn list(&self) -> &Rc<SegmentList> {
        &self.list
    }

    /// The current settings, with dynamic changes.
    fn config(&self) -> Arc<TieredConfig> {
        Arc::clone(self.metadata.image().config.tiered.config().unwrap_or(&self.shared.config))
    }

    /// Whether `retention.ms` and `retention.bytes` apply. As for local logs, they first do one check interval after the start, so that
    /// an operator has time to raise them. On a copy they would hide records whose objects stay anyway.
    fn applies_retention(&self) -> bool {
        let delay = self.config().task_interval.max(self.metadata.image().config.retention_check_interval);
        self.ownership.is_owner() && self.io.now().since(self.started_at.get()) >= delay
    }

    /// The object with which a partition's leader checks whether the store takes writes again.
    fn write_check_key(&self, id: PartitionId) -> String {
        format!("{}write-check-{}-{}", self.shared.config.key_prefix, topic_id::format(id.topic), id.index)
    }

    fn has_list_topic(&self) -> bool {
        self.metadata.image().topic(REMOTE_LOG_METADATA_TOPIC).is_some()
    }

    /// Whether a line with this event code may be logged about `topic` now.
    fn may_log(&self, event: &str, topic: &str) -> bool {
        self.shared.warnings.due(format!("{event} {topic}"), self.io.now()).is_some()
    }

    /// Runs `work` until it ends or the service stops.
    fn spawn(self: &Rc<Self>, name: &'static str, work: impl Future<Output = ()> + 'static) {
        let logs = Rc::clone(self);
        self.io.spawn(name, async move { first_of(logs.stopped.wait(), work).await }).detach();
    }
}
