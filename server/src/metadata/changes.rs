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

use thalweg_engine::clean::CleanerOptions;
use thalweg_engine::format::metadata_record::MetadataRecord;
use thalweg_engine::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine::log::LogOptions;
use thalweg_engine::reactor::ShardGone;
use thalweg_engine::reactor::sync::{SenderGone, oneshot};
use thalweg_runtime::{call_on, detached_call_on, on_all_shards};
use uuid::Uuid;

use super::alteration::{Alteration, AlterationError};
use super::broker::Endpoint;
use super::controller::{ChangeError, Controller, DeletionError, Shards, TopicRef};
use super::creation::{Creation, CreationError, TopicSpec};
use super::expansion::{Expansion, ExpansionError};
use super::fold::Change;
use super::image::Topic;
use super::quotas::QuotaChange;
use super::source::EmbeddedLog;
use super::tokens::Tokens;
use super::users;
use crate::authorizer::{Binding, Filter};
use crate::bounds::{TOPICS_PER_TURN, UNFINISHED_CREATIONS_EVERY};
use crate::delegation::TokenError;
use crate::group;
use crate::shard::ServerShard;

pub use thalweg_runtime::CONTROLLER_SHARD;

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

/// Creates topics, or checks whether they could be (`validate_only`). One answer per spec, in their order.
pub async fn create_topics(
    shard: &ServerShard,
    specs: Vec<TopicSpec>,
    validate_only: bool,
) -> Vec<Result<Creation, CreationError>> {
    let count = specs.len();
    if shard.replicas.membership().is_some() {
        let creating = move |there| async move { crate::cluster::plane::create_topics(&there, &specs).await };
        let created = shard.call_service(CONTROLLER_SHARD, creating).await;
        return created.unwrap_or_else(|ShardGone| vec![Err(ChangeError::Closing.into()); count]);
    }
    let change =
        on_controller(shard, move |controller| async move { controller.create(specs, validate_only).await });
    match change.await {
        Ok(answers) => answers,
        Err(error) => vec![Err(error.into()); count],
    }
}

/// Deletes topics; when it returns, their directories have been renamed away durably. One answer
/// per topic, in their order.
pub async fn delete_topics(
    shard: &ServerShard,
    topics: Vec<TopicRef>,
) -> Vec<Result<Arc<Topic>, DeletionError>> {
    let count = topics.len();
    let change = on_controller(shard, move |controller| async move { controller.delete(topics).await });
    change.await.unwrap_or_else(|error| vec![Err(error.into()); count])
}

/// Adds partitions to topics, or checks whether they could be (`validate_only`). One answer per
/// expansion, in their order.
pub async fn create_partitions(
    shard: &ServerShard,
    expansions: Vec<Expansion>,
    validate_only: bool,
) -> Vec<Result<(), ExpansionError>> {
    let count = expansions.len();
    let change =
        on_controller(
            shard,
            move |controller| async move { controller.expand(expansions, validate_only).await },
        );
    change.await.unwrap_or_else(|error| vec![Err(error.into()); count])
}

/// Alters configurations, or checks whether they could be (`validate_only`). An accepted change
/// is applied on every shard before it returns. Values are stored as they are: a client's request goes through
/// [`crate::listener::alter_configs`], which encodes passwords.
pub async fn alter_configs(
    shard: &ServerShard,
    alterations: Vec<Alteration>,
    validate_only: bool,
) -> Vec<Result<(), AlterationError>> {
    let count = alterations.len();
    if shard.replicas.membership().is_some() {
        let altering = move |there| async move {
            crate::cluster::plane::alter_settings(&there, alterations, validate_only).await
        };
        let altered = shard.call_service(CONTROLLER_SHARD, altering).await;
        return altered.unwrap_or_else(|ShardGone| vec![Err(ChangeError::Closing.into()); count]);
    }
    let change = on_controller(shard, move |controller| async move {
        let answers = controller.alter(alterations, validate_only).await;
        controller.shards.shard.listeners.stored_settings_changed();
        answers
    });
    change.await.unwrap_or_else(|error| vec![Err(error.into()); count])
}

/// Replaces the addresses that clients are told for this broker while it runs. On [`CONTROLLER_SHARD`].
pub async fn advertise(shard: &ServerShard, endpoints: Vec<(String, Endpoint)>) {
    // A change that is being made would publish its image without them.
    let _turn = match shard.controller.0.get() {
        Some(controller) => Some(controller.turn.acquire(1).await),
        None => None,
    };
    shard.metadata.advertise(endpoints);
}

/// Sets what is kept of users, or removes it: user, name, value. When it returns, it is in force.
///
/// # Errors
/// [`ChangeError`]; some of it may have changed in a cluster.
pub async fn set_users(
    shard: &ServerShard,
    settings: Vec<(String, &'static str, Option<String>)>,
) -> Result<(), ChangeError> {
    if shard.replicas.membership().is_some() {
        let setting = move |there| async move { crate::cluster::plane::set_users(&there, settings).await };
        return shard.call_service(CONTROLLER_SHARD, setting).await.unwrap_or(Err(ChangeError::Closing));
    }
    let records = settings.into_iter().map(|(user, name, value)| users::record(&user, name, value)).collect();
    on_controller(shard, move |controller| async move { controller.set_clients(records).await }).await?
}

/// Sets what clients may use, or removes it. When it returns, it is in force.
///
/// # Errors
/// [`ChangeError`]; some of it may have changed in a cluster.
pub async fn set_quotas(shard: &ServerShard, changes: Vec<QuotaChange>) -> Result<(), ChangeError> {
    if shard.replicas.membership().is_some() {
        let setting = move |there| async move { crate::cluster::plane::set_quotas(&there, changes).await };
        return shard.call_service(CONTROLLER_SHARD, setting).await.unwrap_or(Err(ChangeError::Closing));
    }
    let records = changes.iter().flat_map(QuotaChange::records).collect();
    on_controller(shard, move |controller| async move { controller.set_clients(records).await }).await??;
    for QuotaChange { entity, quotas } in &changes {
        tracing::info!(?quotas, "Altered quotas of {entity:?}");
    }
    Ok(())
}

/// Adds ACLs; when it returns, they are in force.
///
/// # Errors
/// [`ChangeError`]; some of them may have been added in a cluster.
pub async fn create_acls(shard: &Rc<ServerShard>, bindings: Vec<Binding>) -> Result<(), ChangeError> {
    if shard.replicas.membership().is_some() {
        let creating = move |there| async move { crate::cluster::plane::create_acls(&there, bindings).await };
        return detached_call_on(shard, CONTROLLER_SHARD, creating)
            .await
            .unwrap_or(Err(ChangeError::Closing));
    }
    on_controller(shard, move |controller| async move { controller.create_acls(bindings).await }).await?
}

/// Removes the ACLs that filters find; returns those of each.
///
/// # Errors
/// As [`create_acls`].
pub async fn delete_acls(
    shard: &Rc<ServerShard>,
    filters: Vec<Filter>,
) -> Result<Vec<Vec<Binding>>, ChangeError> {
    if shard.replicas.membership().is_some() {
        let deleting = move |there| async move { crate::cluster::plane::delete_acls(&there, filters).await };
        return detached_call_on(shard, CONTROLLER_SHARD, deleting)
            .await
            .unwrap_or(Err(ChangeError::Closing));
    }
    on_controller(shard, move |controller| async move { controller.delete_acls(filters).await }).await?
}

/// Changes delegation tokens as `decide` says. When it returns, it is in force.
///
/// # Errors
/// [`TokenError`]; some of them may have changed in a cluster.
pub async fn change_tokens<R: Send + 'static>(
    shard: &Rc<ServerShard>,
    decide: impl FnOnce(&Tokens) -> Result<(Vec<MetadataRecord>, R), TokenError> + Send + 'static,
) -> Result<R, TokenError> {
    if shard.replicas.membership().is_some() {
        let changing = move |there| async move { crate::cluster::plane::change_tokens(&there, decide).await };
        let changed = detached_call_on(shard, CONTROLLER_SHARD, changing).await;
        return changed.unwrap_or(Err(ChangeError::Closing.into()));
    }
    on_controller(shard, move |controller| async move { controller.change_tokens(decide).await }).await?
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

/// A producer id that nobody has had, nor will have.
///
/// # Errors
/// [`ChangeError`] when a block of ids could not be made durable.
pub async fn next_producer_id(shard: &ServerShard) -> Result<i64, ChangeError> {
    if shard.replicas.membership().is_some() {
        let asked = shard.call_service(CONTROLLER_SHARD, |there: Rc<ServerShard>| async move {
            crate::cluster::plane::next_producer_id(&there).await
        });
        return asked.await.ok().flatten().ok_or(ChangeError::Closing);
    }
    on_controller(shard, |controller| async move { controller.next_producer_id().await }).await?
}

async fn on_controller<R, Fut>(
    shard: &ServerShard,
    change: impl FnOnce(Rc<EmbeddedController>) -> Fut + Send + 'static,
) -> Result<R, ChangeError>
where
    R: Send + 'static,
    Fut: Future<Output = R> + 'static,
{
    let run = move |there: Rc<ServerShard>| async move {
        let controller = there.controller.0.get().map(Rc::clone).ok_or(ChangeError::Closing)?;
        let (answer, answered) = oneshot();
        let task = async move { answer.send(change(controller).await) };
        there.io.spawn("metadata change", task).detach();
        answered.await.map_err(|SenderGone| ChangeError::Closing)
    };
    match shard.call_service(CONTROLLER_SHARD, run).await {
        Ok(outcome) => outcome,
        Err(ShardGone) => Err(ChangeError::Closing),
    }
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
        group::topics_deleted(&self.shard, topics.iter().map(|topic| topic.name.clone()).collect()).await;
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
                let options = group::log_options(&topic.name, &latest);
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
    let options = group::log_options(&topic, &options);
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
