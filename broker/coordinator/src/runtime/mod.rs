//! The machinery that all coordinators share: loading and unloading partitions, batching writes, commit order and timers.
//!
//! A coordinator keeps its state in an internal topic. The leader of a partition of that topic coordinates the keys that hash to
//! it, on the shard that owns the partition. A [`StateMachine`] supplies what is specific to groups or to transactions.
//!
//! Invariants: a partition serves requests only after its whole log is replayed; records reach the log in the order in which they
//! are submitted; their effects apply in that order, and only after the records are durable and replicated. A state machine may
//! instead change its memory at once, if it holds its responses back and calls [`Partition::fail`] when a write fails.

mod load;
mod partition;
mod record_set;
mod timer;

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::Future;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::{ControlPlane, InternalTopic, Metadata};
use thalweg_protocol::batch::BatchView;
use thalweg_replication::ReplicaManager;
use thalweg_runtime::budget::MemoryBudget;
use thalweg_runtime::{LogLimiter, Shard, call_on};

pub(crate) use partition::{LoadState, Partition, StoreError, TransactionalWriter};
pub(crate) use record_set::{RecordSet, TOPIC_ID_HEADER};
pub(crate) use timer::{Timer, Timers};

use crate::placement::partition_of;

/// The behaviour that is specific to one kind of coordinator. The implementing type holds the state that all
/// partitions of a shard share.
pub trait StateMachine: Sized + 'static {
    /// The internal topic.
    const TOPIC: InternalTopic;
    /// What the topic holds, for log messages.
    const CONTENTS: &'static str;
    /// Whether a batch fails before it is appended if the ISR is smaller than `min.insync.replicas`.
    const CHECKS_MIN_ISR: bool;
    /// Whether some of its requests are deferred behind other tasks. A batch then lingers for their records.
    const HAS_DEFERRED_REQUESTS: bool = false;

    /// The error type of this coordinator's requests.
    type Error: From<Unavailable> + Send;
    /// The state of one key: a group or a transactional id.
    type Slot;
    /// The state of a partition besides its slots.
    type PartitionState;
    /// Collects the records of a partition while it loads.
    type Replay: Default;
    /// The action to take when a write has succeeded or failed.
    type Effect;

    fn partition_state(runtime: &CoordinatorRuntime<Self>) -> Self::PartitionState;

    /// Replays one batch. `body` is its decompressed records, if it is compressed. An error fails the load.
    fn replay(replay: &mut Self::Replay, batch: &BatchView<'_>, body: Option<&[u8]>) -> Result<(), String>;

    /// Turns a finished replay into slots and returns a summary for the log. The partition is ready as soon as this returns, before
    /// any other task runs.
    fn install(
        runtime: &Rc<CoordinatorRuntime<Self>>,
        partition: &Rc<Partition<Self>>,
        replay: Self::Replay,
    ) -> impl Future<Output = String>;

    /// Releases partitions that the runtime has just removed. There may be none.
    fn unload(
        runtime: &Rc<CoordinatorRuntime<Self>>,
        removed: Vec<Rc<Partition<Self>>>,
    ) -> impl Future<Output = ()>;

    /// Applies the effect of a write. `stored` has the base offset of its batch.
    fn complete(
        runtime: &Rc<CoordinatorRuntime<Self>>,
        partition: &Rc<Partition<Self>>,
        effect: Self::Effect,
        stored: Result<i64, StoreError>,
    );

    /// Spawns the background tasks of a shard.
    fn spawn_tasks(runtime: &Rc<CoordinatorRuntime<Self>>);
}

/// The services that every coordinator needs from the rest of the broker.
#[derive(Clone)]
pub struct Dependencies {
    pub shard: Rc<Shard>,
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub replicas: Rc<ReplicaManager>,
    pub control_plane: Rc<dyn ControlPlane>,
    pub budget: Arc<MemoryBudget>,
}

/// Why a partition cannot serve a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unavailable {
    Loading,
    /// This broker does not lead the partition, or failed to load it.
    NotCoordinator,
    /// The internal topic cannot be created, or the owning shard has shut down.
    NotAvailable,
}

/// One shard's instance of a coordinator.
pub struct CoordinatorRuntime<S: StateMachine> {
    shard: Rc<Shard>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) replicas: Rc<ReplicaManager>,
    pub(crate) control_plane: Rc<dyn ControlPlane>,
    pub(crate) budget: Arc<MemoryBudget>,
    pub(crate) state: S,
    /// Limits the lines about failed writes, which every retry of a client would repeat.
    failures: LogLimiter,
    partitions: RefCell<HashMap<PartitionId, Rc<Partition<S>>>>,
}

impl<S: StateMachine> Deref for CoordinatorRuntime<S> {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl<S: StateMachine> CoordinatorRuntime<S> {
    /// Builds the service, registers it with its shard, and subscribes it to leadership changes.
    pub(crate) fn register(dependencies: Dependencies, state: S) -> Rc<Self> {
        let Dependencies { shard, config, metadata, replicas, control_plane, budget } = dependencies;
        let partitions = RefCell::default();
        let runtime = Self {
            shard: Rc::clone(&shard),
            config,
            metadata,
            replicas,
            control_plane,
            budget,
            state,
            failures: LogLimiter::new(),
            partitions,
        };
        let runtime = shard.register(runtime);
        runtime.replicas.subscribe(S::TOPIC.name(), &runtime, Self::apply_leadership);
        runtime
    }

    /// Starts loading the partitions that this shard leads, and spawns the background tasks.
    pub fn start(self: &Rc<Self>) {
        let ids: Vec<_> = {
            let image = self.metadata.image();
            image.topic(S::TOPIC.name()).map(|topic| topic.partition_ids().collect()).unwrap_or_default()
        };
        for id in ids.into_iter().filter(|id| self.owning_shard(*id) == self.id) {
            let _loading = self.partition(id);
        }
        S::spawn_tasks(self);
    }

    /// Whether this broker is cut off from its cluster, so that it coordinates nothing.
    pub fn is_cut_off(&self) -> bool {
        self.replicas.cannot_vouch()
    }

    /// Creates the internal topic unless it exists. As in Kafka, that happens when a client first looks for a coordinator.
    ///
    /// # Errors
    /// The coordinator is not available. The cause has been logged.
    pub async fn ensure_topic(&self) -> Result<(), S::Error> {
        let exists = self.metadata.image().topic(S::TOPIC.name()).is_some();
        let exists = exists || self.control_plane.create_internal_topic(S::TOPIC).await;
        if exists { Ok(()) } else { Err(Unavailable::NotAvailable.into()) }
    }

    /// Loads or unloads after this broker has gained or lost the leadership of `id`, a partition of the internal topic.
    async fn apply_leadership(self: Rc<Self>, id: PartitionId) {
        self.unload_stale().await;
        if self.replicas.is_leader(id) {
            // Start loading now, so that timeouts run and decided transactions complete even without a client request.
            let _loading = self.partition(id);
        }
    }

    /// Unloads the partitions that this broker no longer leads, which includes those of a deleted internal topic.
    pub(crate) async fn unload_stale(self: &Rc<Self>) {
        let topic = self.metadata.image().topic(S::TOPIC.name()).map(|topic| topic.id);
        let removed = {
            let mut partitions = self.partitions.borrow_mut();
            let stale = partitions.extract_if(|id, _| !self.replicas.is_coordinator(*id, topic));
            // Fail their queued writes, which must not reach the log after the next load has replayed it.
            stale.map(|(_, partition)| partition).inspect(|partition| partition.abandon()).collect()
        };
        S::unload(self, removed).await;
    }

    /// The number of suppressed lines, if a line about this `kind` of failure may be logged now.
    pub(crate) fn failure_due(&self, kind: &str) -> Option<u32> {
        self.failures.due(kind.to_owned(), self.io.cached_now())
    }

    /// Whether a routine line of this `kind` may be logged now. On a full disk, each retry of a client would repeat it.
    pub(crate) fn may_log(&self, partition: &Partition<S>, kind: &str) -> bool {
        partition.log.has_disk_space() || self.failure_due(kind).is_some()
    }

    /// The partition that `key` hashes to. None until FindCoordinator has created the internal topic.
    pub(crate) fn locate(&self, key: &str) -> Option<PartitionId> {
        let image = self.metadata.image();
        let topic = image.topic(S::TOPIC.name())?;
        topic.partition(partition_of(key, topic.partitions.len()))
    }

    /// A loaded partition of this shard. The first call starts loading it.
    pub(crate) fn partition(self: &Rc<Self>, id: PartitionId) -> Result<Rc<Partition<S>>, Unavailable> {
        let partition = match self.known_partition(id) {
            Some(partition) => partition,
            None => {
                let log = self.replicas.leader_log(id).map_err(|_not_leader| Unavailable::NotCoordinator)?;
                let partition = Rc::new(Partition::new(
                    id,
                    log,
                    self.replicas.batches_must_fit_segment(),
                    S::TOPIC.codec(&self.config),
                    S::partition_state(self),
                ));
                self.partitions.borrow_mut().insert(id, Rc::clone(&partition));
                load::begin(self, &partition);
                partition
            }
        };
        match partition.load_state.get() {
            // It may have a successor, to which this error sends the client.
            _ if self.is_cut_off() => Err(Unavailable::NotCoordinator),
            LoadState::Ready => Ok(partition),
            LoadState::Loading => Err(Unavailable::Loading),
            LoadState::Failed => Err(Unavailable::NotCoordinator),
        }
    }

    /// Runs `work` with a loaded partition, on its owning shard. The call holds a mesh credit, so `work` must not wait for a client.
    pub(crate) async fn with_partition<R, Fut>(
        self: &Rc<Self>,
        id: PartitionId,
        work: impl FnOnce(Rc<Self>, Rc<Partition<S>>) -> Fut + Send + 'static,
    ) -> Result<R, S::Error>
    where
        R: Send + 'static,
        Fut: Future<Output = Result<R, S::Error>> + 'static,
    {
        let call = call_on(self, self.owning_shard(id), move |owner| async move {
            let partition = owner.partition(id)?;
            work(owner, partition).await
        });
        call.await.unwrap_or_else(|_gone| Err(Unavailable::NotAvailable.into()))
    }

    /// A partition in any load state.
    pub(crate) fn known_partition(&self, id: PartitionId) -> Option<Rc<Partition<S>>> {
        self.partitions.borrow().get(&id).cloned()
    }

    /// All partitions, in any load state.
    pub(crate) fn partitions(&self) -> Vec<Rc<Partition<S>>> {
        self.partitions.borrow().values().cloned().collect()
    }

    pub(crate) fn ready_partitions(&self) -> Vec<Rc<Partition<S>>> {
        self.partitions.borrow().values().filter(|partition| partition.is_ready()).cloned().collect()
    }

    /// False once the partition has been unloaded, even if it has been loaded again since.
    pub(crate) fn is_current(&self, partition: &Rc<Partition<S>>) -> bool {
        self.partitions.borrow().get(&partition.id).is_some_and(|current| Rc::ptr_eq(current, partition))
    }
}
