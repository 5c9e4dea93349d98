//! How a request on any shard reaches the controller on shard 0, and how the controller
//! reaches the logs on all shards.
//!
//! A change that was begun is finished, also when the client that asked for it goes away: it
//! runs as a task of its own.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine::clean::CleanerOptions;
use thalweg_engine::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine::log::LogOptions;
use thalweg_engine::reactor::sync::{SenderGone, oneshot};
use thalweg_metadata::acl::{Binding, Filter};
use thalweg_metadata::alteration::{Alteration, AlterationError};
use thalweg_metadata::creation::{Creation, CreationError, TopicSpec};
use thalweg_metadata::expansion::{Expansion, ExpansionError};
use thalweg_metadata::{
    Admin, AdvertisedListener, Change, ChangeError, ControlPlane, DeletionError, InterBroker, InternalTopic,
    IsrOutcome, IsrProposal, LookupError, Pending, QuotaChange, TokenUpdate, Topic, TopicRef, UserSetting,
};
use thalweg_runtime::{CONTROLLER_SHARD, call_on, on_all_shards};
use uuid::Uuid;

use super::controller::{Controller, Shards};
use super::source::EmbeddedLog;
use crate::bounds::{TOPICS_PER_TURN, UNFINISHED_CREATIONS_EVERY};
use crate::delegation::TokenError;
use crate::group;
use crate::shard::{ServerShard, ServerSlot};

type EmbeddedController = Controller<EmbeddedLog, MeshShards>;

/// A shard's place for the controller: filled on [`CONTROLLER_SHARD`] before anybody
/// can connect, empty elsewhere.
#[derive(Default)]
pub struct ControllerSlot(OnceCell<Rc<EmbeddedController>>);

impl ControllerSlot {
    pub(super) fn set(&self, controller: EmbeddedController) {
        assert!(self.0.set(Rc::new(controller)).is_ok(), "a server starts its controller once");
    }
}

/// The control plane of a standalone broker.
pub struct StandalonePlane(pub ServerSlot);

impl ControlPlane for StandalonePlane {
    fn is_controller(&self) -> bool {
        true
    }

    fn image_is_authoritative(&self) -> bool {
        true
    }

    fn existing_partitions(&self, topic: String) -> Pending<'_, Result<BTreeSet<i32>, LookupError>> {
        Box::pin(async move {
            let image = self.0.get().metadata.snapshot();
            Ok(image
                .topic(&topic)
                .iter()
                .flat_map(|topic| topic.partition_ids())
                .map(|id| id.index)
                .collect())
        })
    }

    /// Every partition has one replica, so no ISR ever changes.
    fn alter_isr(&self, _partition: TopicPartition, _proposal: IsrProposal) -> Pending<'_, IsrOutcome> {
        Box::pin(async { IsrOutcome::NotAttempted })
    }

    /// No other broker could take over.
    fn report_offline_replicas(&self) -> Pending<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    fn next_producer_id(&self) -> Pending<'_, Result<i64, ChangeError>> {
        Box::pin(async { self.submit(async |controller| controller.next_producer_id().await).await? })
    }

    fn auto_create_topics(&self, specs: Vec<TopicSpec>) -> Pending<'_, Vec<Result<Creation, CreationError>>> {
        Box::pin(self.submit_each(specs.len(), async |controller| controller.create(specs, false).await))
    }

    fn internal_topic_spec(&self, topic: InternalTopic) -> TopicSpec {
        let config = &self.0.get().config;
        let configured = config.groups.topic_replication_factor;
        if topic == InternalTopic::Offsets && configured > 1 {
            tracing::warn!("offsets.topic.replication.factor={configured} counts as 1: there is one broker");
        }
        TopicSpec {
            name: topic.name().to_owned(),
            partitions: topic.partitions(config),
            replication_factor: 1,
            configs: topic.settings(config).map(|(key, value)| (key.to_owned(), Some(value))).into(),
            ..TopicSpec::default()
        }
    }

    fn advertise(&self, listeners: Vec<AdvertisedListener>) -> Pending<'_, ()> {
        Box::pin(async move {
            let shard = self.0.get();
            // A change in progress would publish its image without them.
            let _lock = match shard.controller.0.get() {
                Some(controller) => Some(controller.turn.acquire(1).await),
                None => None,
            };
            shard.metadata.advertise(&listeners);
        })
    }
}

/// The timeouts do not apply: all logs are created or removed before a change returns.
impl Admin for StandalonePlane {
    fn create_topics(
        &self,
        specs: Vec<TopicSpec>,
        validate_only: bool,
        _timeout: Duration,
    ) -> Pending<'_, Vec<Result<(Creation, i16), CreationError>>> {
        Box::pin(self.submit_each(specs.len(), async move |controller| {
            let results = controller.create(specs, validate_only).await;
            results.into_iter().map(|result| result.map(|creation| (creation, 1))).collect()
        }))
    }

    fn delete_topics(
        &self,
        topics: Vec<TopicRef>,
        _timeout: Duration,
    ) -> Pending<'_, Vec<Result<(String, Uuid), DeletionError>>> {
        Box::pin(self.submit_each(topics.len(), async move |controller| {
            let results = controller.delete(topics).await;
            results.into_iter().map(|result| result.map(|topic| (topic.name.clone(), topic.id))).collect()
        }))
    }

    fn create_partitions(
        &self,
        expansions: Vec<Expansion>,
        validate_only: bool,
        _timeout: Duration,
    ) -> Pending<'_, Vec<Result<(), ExpansionError>>> {
        Box::pin(self.submit_each(expansions.len(), async move |controller| {
            controller.expand(expansions, validate_only).await
        }))
    }

    fn alter_configs(
        &self,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>> {
        Box::pin(self.submit_each(alterations.len(), async move |controller| {
            let results = controller.alter(alterations, validate_only).await;
            controller.shards.shard.listeners.stored_settings_changed();
            results
        }))
    }

    fn set_users(&self, settings: Vec<UserSetting>) -> Pending<'_, Result<(), ChangeError>> {
        let records = settings
            .into_iter()
            .map(|(user, name, value)| thalweg_metadata::user_record(&user, name, value))
            .collect();
        Box::pin(async { self.submit(async |controller| controller.set_clients(records).await).await? })
    }

    /// The metadata log takes all users in one batch.
    fn sets_users_atomically(&self) -> bool {
        true
    }

    fn set_quotas(&self, changes: Vec<QuotaChange>) -> Pending<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let records = changes.iter().flat_map(QuotaChange::records).collect();
            self.submit(async |controller| controller.set_clients(records).await).await??;
            for QuotaChange { entity, quotas } in &changes {
                tracing::info!(?quotas, "Altered quotas of {entity:?}");
            }
            Ok(())
        })
    }

    fn create_acls(&self, bindings: Vec<Binding>) -> Pending<'_, Result<(), ChangeError>> {
        Box::pin(async { self.submit(async |controller| controller.create_acls(bindings).await).await? })
    }

    fn delete_acls(&self, filters: Vec<Filter>) -> Pending<'_, Result<Vec<Vec<Binding>>, ChangeError>> {
        Box::pin(async { self.submit(async |controller| controller.delete_acls(filters).await).await? })
    }

    fn update_tokens(&self, update: TokenUpdate) -> Pending<'_, Result<(), TokenError>> {
        Box::pin(async { self.submit(async |controller| controller.update_tokens(update).await).await? })
    }
}

impl InterBroker for StandalonePlane {}

impl StandalonePlane {
    /// Runs `change` with the controller, as a task of its own: it completes even if its client disconnects.
    async fn submit<R: Send + 'static>(
        &self,
        change: impl AsyncFnOnce(Rc<EmbeddedController>) -> R + Send + 'static,
    ) -> Result<R, ChangeError> {
        let run = move |there: Rc<ServerShard>| async move {
            let controller = there.controller.0.get().map(Rc::clone).ok_or(ChangeError::Closing)?;
            let (sender, result) = oneshot();
            there.io.spawn("metadata change", async move { sender.send(change(controller).await) }).detach();
            result.await.map_err(|SenderGone| ChangeError::Closing)
        };
        call_on(&self.0.get(), CONTROLLER_SHARD, run).await.unwrap_or(Err(ChangeError::Closing))
    }

    /// As [`submit`](Self::submit), for a change with `count` results.
    async fn submit_each<T: Send + 'static, E: From<ChangeError> + Send + 'static>(
        &self,
        count: usize,
        change: impl AsyncFnOnce(Rc<EmbeddedController>) -> Vec<Result<T, E>> + Send + 'static,
    ) -> Vec<Result<T, E>> {
        let results = self.submit(change).await;
        results.unwrap_or_else(|error| (0..count).map(|_| Err(error.clone().into())).collect())
    }
}

/// Creates logs that could not be created with their topics, when that has become possible. For
/// as long as the shard runs.
pub(super) async fn finish_creations(shard: Rc<ServerShard>) {
    loop {
        shard.io.sleep(UNFINISHED_CREATIONS_EVERY).await;
        if let Some(controller) = shard.controller.0.get() {
            controller.finish().await;
        }
    }
}

/// Brings into force on all shards what is configured otherwise since a change that came from elsewhere.
pub async fn bring_into_force(shard: &Rc<ServerShard>, change: &Change) {
    if change.is_broker_configured {
        shard.listeners.stored_settings_changed();
    }
    let image = shard.metadata.snapshot();
    let topics = change.configured.iter().filter_map(|id| image.topic_by_id(*id).cloned()).collect();
    MeshShards::new(shard).reconfigure(topics, image.config.cleaner.clone()).await;
}

/// The logs of all shards, reached through the mesh.
pub(super) struct MeshShards {
    shard: Rc<ServerShard>,
}

impl MeshShards {
    pub(super) fn new(shard: &Rc<ServerShard>) -> MeshShards {
        MeshShards { shard: Rc::clone(shard) }
    }

    /// Runs `work` on every home shard of `ids`, at the same time; what the shards return, in no order.
    async fn everywhere<R, Fut>(
        &self,
        ids: impl Iterator<Item = PartitionId>,
        work: impl Fn(Rc<ServerShard>, Vec<PartitionId>) -> Fut + Clone + Send + 'static,
    ) -> Vec<R>
    where
        R: Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        let mut homes: BTreeMap<ShardId, Vec<PartitionId>> = BTreeMap::new();
        for id in ids {
            homes.entry(self.shard.owning_shard(id)).or_default().push(id);
        }
        let mut calls = Vec::new();
        for (home, ids) in homes {
            let (caller, work) = (Rc::clone(&self.shard), work.clone());
            let call = async move { call_on(&caller, home, move |there| work(there, ids)).await };
            calls.push(self.shard.io.spawn("logs of a topic", call));
        }
        let mut results = Vec::new();
        for call in calls {
            // A shard that has ended is a server that is ending.
            results.extend(call.await.ok());
        }
        results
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
        group::topics_deleted(&self.shard.groups, topics.iter().map(|topic| topic.name.clone()).collect())
            .await;
    }

    async fn reconfigure(&self, topics: Vec<Arc<Topic>>, cleaner: CleanerOptions) {
        on_all_shards(&self.shard, move |there| {
            there.storage.set_cleaner_options(cleaner.clone());
            reconfigure_here(there, topics.clone())
        })
        .await;
    }

    async fn pause(&self) {
        self.shard.io.yield_now().await;
    }

    fn random(&self) -> [u8; 16] {
        let halves = [self.shard.io.random(), self.shard.io.random()];
        (u128::from(halves[0]) << 64 | u128::from(halves[1])).to_be_bytes()
    }

    fn wall_clock_ms(&self) -> i64 {
        self.shard.io.wall_clock_ms()
    }
}

/// Gives those logs of `topics` that live on this shard the options of their topics.
async fn reconfigure_here(shard: Rc<ServerShard>, topics: Vec<Arc<Topic>>) {
    for some in topics.chunks(TOPICS_PER_TURN) {
        for topic in some {
            for id in topic.partition_ids().filter(|id| shard.storage.log(*id).is_some()) {
                // In a cluster a later change may have overtaken this one.
                let latest = shard.metadata.image().topic_by_id(topic.id).unwrap_or(topic).config.log.clone();
                let options = thalweg_metadata::log_options(&topic.name, &latest);
                if let Err(error) = shard.storage.set_options(id, options).await {
                    tracing::error!(partition = %id, %error, "What was appended before is not as durable as asked for");
                }
            }
        }
        shard.io.yield_now().await;
    }
}

/// Creates logs of this shard, several at a time. Returns those that are there, with their leader epochs.
async fn create_here(
    shard: Rc<ServerShard>,
    topic: String,
    ids: Vec<PartitionId>,
    options: Arc<LogOptions>,
) -> Vec<(PartitionId, i32)> {
    let options = thalweg_metadata::log_options(&topic, &options);
    let create = |id: PartitionId| {
        let (storage, options, slots) =
            (Rc::clone(&shard.storage), Arc::clone(&options), Rc::clone(&shard.log_changes));
        let name = TopicPartition { topic: topic.clone(), partition: id.index };
        shard.io.spawn("create a log", async move {
            let _slot = slots.acquire(1).await;
            match storage.create(&name, id, options).await {
                Ok(log) => Some((id, log.leader_epoch())),
                Err(error) => {
                    tracing::error!(event = "log_creation_failed", partition = %name, %error, "No log could be created: the partition has no leader until it can");
                    None
                }
            }
        })
    };
    let tasks: Vec<_> = ids.into_iter().map(create).collect();
    let mut created = Vec::with_capacity(tasks.len());
    for task in tasks {
        created.extend(task.await);
    }
    created
}

/// Removes logs of this shard, several at a time. Returns those that could not be.
async fn remove_here(shard: Rc<ServerShard>, ids: Vec<PartitionId>) -> Vec<PartitionId> {
    let remove = |id: PartitionId| {
        let (storage, slots) = (Rc::clone(&shard.storage), Rc::clone(&shard.log_changes));
        shard.io.spawn("remove a log", async move {
            let _slot = slots.acquire(1).await;
            let removed = storage.remove(id).await;
            removed.err().map(|error| {
                tracing::error!(partition = %id, %error, "A deleted partition stays on disk until the next start");
                id
            })
        })
    };
    let tasks: Vec<_> = ids.into_iter().map(remove).collect();
    let mut left = Vec::new();
    for task in tasks {
        left.extend(task.await);
    }
    left
}
