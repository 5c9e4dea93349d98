//! The controller's access to the logs on all shards.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::ops::Deref;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_engine_core::clean::CleanerOptions;
use thalweg_engine_core::error::StorageError;
use thalweg_engine_core::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::reactor::Task;
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_lifecycle::bounds::LOG_CHANGES_MAX;
use thalweg_lifecycle::{BrokerContext, Host, reconfigure_logs};
use thalweg_metadata::{Metadata, Topic, log_options};
use thalweg_runtime::{EventLoop, InTurns, LogLimiter, Shard, call_on};
use uuid::Uuid;

use crate::bounds::LOG_TASKS_MAX;
use crate::controller::Shards;

/// On a full disk, every retry would log a line for each partition.
static FULL_DISK: LogLimiter = LogLimiter::new();

/// Creates and removes the logs of one shard.
pub(crate) struct LogService {
    shard: Rc<Shard>,
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    /// Bounds the logs that are being created or removed.
    log_changes: Rc<Semaphore>,
    /// The server. It is set on the controller shard at startup.
    host: OnceCell<Weak<dyn Host>>,
}

impl Deref for LogService {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl LogService {
    pub(crate) fn new(shard: &Rc<Shard>, context: &BrokerContext) -> Rc<LogService> {
        shard.register(LogService {
            shard: Rc::clone(shard),
            config: Arc::clone(&context.config),
            metadata: Arc::clone(&context.metadata),
            log_changes: Rc::new(Semaphore::new(LOG_CHANGES_MAX)),
            host: OnceCell::new(),
        })
    }

    pub(crate) fn set_host(&self, host: &Rc<dyn Host>) {
        assert!(self.host.set(Rc::downgrade(host)).is_ok(), "a broker starts once");
    }

    /// The server, or None once the broker has shut down.
    pub(crate) fn host(&self) -> Option<Rc<dyn Host>> {
        self.host.get()?.upgrade()
    }
}

/// The logs of all shards, reached by cross-shard calls.
pub(crate) struct MeshShards(pub Rc<LogService>);

impl MeshShards {
    /// Runs `work` on the owning shards of `ids` concurrently. The results are unordered.
    async fn everywhere<R, Fut>(
        &self,
        ids: impl Iterator<Item = PartitionId>,
        work: impl Fn(Rc<LogService>, Vec<PartitionId>) -> Fut + Clone + Send + 'static,
    ) -> Vec<R>
    where
        R: Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        let mut owners: BTreeMap<ShardId, Vec<PartitionId>> = BTreeMap::new();
        ids.for_each_in_turns(self, |id| owners.entry(self.0.owning_shard(id)).or_default().push(id)).await;
        let mut calls = Vec::new();
        for (owner, ids) in owners {
            let (caller, work) = (Rc::clone(&self.0), work.clone());
            let call = async move { call_on(&caller, owner, move |there| work(there, ids)).await };
            calls.push(self.0.io.spawn("logs of a topic", call));
        }
        let mut results = Vec::new();
        for call in calls {
            // A call fails only if its shard has stopped, which means that the broker is shutting down.
            results.extend(call.await.ok());
        }
        results
    }
}

impl EventLoop for MeshShards {
    fn now(&self) -> Monotonic {
        self.0.io.now()
    }

    async fn pause(&self) {
        self.0.io.yield_now().await;
    }
}

impl Shards for MeshShards {
    async fn create(&self, topic: &Topic, partitions: Vec<PartitionId>) -> Vec<(PartitionId, i32)> {
        let (name, options) = (topic.name.clone(), Arc::clone(&topic.config.log));
        let create = move |there, ids| create_here(there, name.clone(), ids, Arc::clone(&options));
        self.everywhere(partitions.into_iter(), create).await.into_iter().flatten().collect()
    }

    async fn remove(&self, topics: &[Arc<Topic>]) -> BTreeSet<Uuid> {
        let ids = topics.iter().flat_map(|topic| topic.partition_ids());
        self.everywhere(ids, remove_here).await.into_iter().flatten().map(|left| left.topic).collect()
    }

    async fn forget_offsets(&self, topics: &[Arc<Topic>]) {
        if let Some(host) = self.0.host() {
            let mut names = HashSet::with_capacity(topics.len());
            topics.iter().for_each_in_turns(self, |topic| names.extend([topic.name.clone()])).await;
            host.topics_deleted(names).await;
        }
    }

    async fn reconfigure(&self, topics: Vec<Arc<Topic>>, cleaner: CleanerOptions) {
        reconfigure_logs(&self.0, &self.0.metadata, topics, cleaner).await;
    }

    fn random(&self) -> [u8; 16] {
        let halves = [self.0.io.random(), self.0.io.random()];
        (u128::from(halves[0]) << 64 | u128::from(halves[1])).to_be_bytes()
    }

    fn wall_clock_ms(&self) -> i64 {
        self.0.io.wall_clock_ms()
    }
}

/// Creates logs on this shard, several at a time. Returns those that exist afterwards, with their leader epochs.
async fn create_here(
    shard: Rc<LogService>,
    topic: String,
    ids: Vec<PartitionId>,
    options: Arc<LogOptions>,
) -> Vec<(PartitionId, i32)> {
    let options = log_options(&topic, &options);
    let create = |id: PartitionId| {
        let (storage, options, slots) =
            (Rc::clone(&shard.storage), Arc::clone(&options), Rc::clone(&shard.log_changes));
        let name = TopicPartition { topic: topic.clone(), partition: id.index };
        let now = shard.io.cached_now();
        shard.io.spawn("create a log", async move {
            let _slot = slots.acquire(1).await;
            match storage.create(&name, id, options).await {
                Ok(log) => Some((id, log.leader_epoch())),
                Err(error) => {
                    let is_full = matches!(&error, StorageError::Io(failure) if failure.is_no_space());
                    if !is_full || FULL_DISK.due("log creation".to_owned(), now).is_some() {
                        tracing::error!(event = "log_creation_failed", partition = %name, %error, "Failed to create the log of a partition. It has no leader until a retry succeeds.");
                    }
                    None
                }
            }
        })
    };
    run_all(ids.into_iter().map(create)).await
}

/// Removes logs on this shard, several at a time. Returns those that could not be removed.
async fn remove_here(shard: Rc<LogService>, ids: Vec<PartitionId>) -> Vec<PartitionId> {
    let remove = |id: PartitionId| {
        let (storage, slots) = (Rc::clone(&shard.storage), Rc::clone(&shard.log_changes));
        shard.io.spawn("remove a log", async move {
            let _slot = slots.acquire(1).await;
            let removed = storage.remove(id).await;
            removed.err().map(|error| {
                tracing::error!(event = "log_deletion_failed", partition = %id, %error, "Failed to remove the log of a deleted partition. The next start retries.");
                id
            })
        })
    };
    run_all(ids.into_iter().map(remove)).await
}

/// Collects the outputs of `tasks`, which are spawned as earlier ones end: thousands at once would fill the run queue.
async fn run_all<T>(mut tasks: impl Iterator<Item = Task<Option<T>>>) -> Vec<T> {
    let mut running: VecDeque<_> = tasks.by_ref().take(LOG_TASKS_MAX).collect();
    let mut outputs = Vec::new();
    while let Some(oldest) = running.pop_front() {
        outputs.extend(oldest.await);
        running.extend(tasks.next());
    }
    outputs
}
