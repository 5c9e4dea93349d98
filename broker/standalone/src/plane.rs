//! The [`ControlPlane`] of a standalone broker: a request on any shard reaches the controller on the controller shard.
//!
//! A change that has begun is completed even if its client disconnects, because it runs as a task of its own.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_config::tiered::ListTopicConfig;
use thalweg_engine_core::id::TopicPartition;
use thalweg_engine_core::reactor::sync::{SenderGone, oneshot};
use thalweg_lifecycle::{BrokerContext, FatalError, Host, Lifecycle, ProducerIdLease};
use thalweg_metadata::acl::{Binding, Filter};
use thalweg_metadata::delegation::TokenError;
use thalweg_metadata::{
    Admin, AdvertisedListener, Alteration, AlterationError, ChangeError, ControlPlane, ControllerStatistics,
    Creation, CreationError, DeletionError, Expansion, ExpansionError, InterBroker, InternalTopic,
    IsrOutcome, IsrProposal, LookupError, Pending, QuotaChange, TokenUpdate, TopicRef, TopicSpec,
    UserSetting,
};
use thalweg_runtime::{CONTROLLER_SHARD, InTurns, Shard, call_on};
use uuid::Uuid;

use crate::bounds::UNFINISHED_CREATIONS_EVERY;
use crate::logs::LogService;
use crate::protection;
use crate::start::{EmbeddedController, MetadataStart, MetadataStartError, start};

/// The target of cross-shard calls to the controller.
struct ControllerService {
    logs: Rc<LogService>,
    /// Set on the controller shard before the listeners open, and empty on the others.
    controller: OnceCell<Rc<EmbeddedController>>,
}

impl Deref for ControllerService {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.logs
    }
}

/// One shard's control plane of a standalone broker.
pub struct StandalonePlane {
    service: Rc<ControllerService>,
    context: Arc<BrokerContext>,
    /// Why this broker is standalone, for the log.
    reason: String,
    producer_ids: ProducerIdLease,
}

impl StandalonePlane {
    pub(crate) fn new(shard: &Rc<Shard>, context: &Arc<BrokerContext>, reason: String) -> StandalonePlane {
        let service =
            ControllerService { logs: LogService::new(shard, context), controller: OnceCell::new() };
        StandalonePlane {
            service: shard.register(service),
            context: Arc::clone(context),
            reason,
            producer_ids: ProducerIdLease::default(),
        }
    }

    /// Loads the metadata and starts the controller. The caller keeps `host` alive.
    ///
    /// # Errors
    /// If the metadata log is damaged or may be on a missing disk. Nothing has been removed then.
    pub async fn load(&self, host: &Rc<dyn Host>) -> Result<MetadataStart, FatalError> {
        let (logs, identity) = (&self.service.logs, &self.context.identity);
        logs.set_host(host);
        let (controller, found) = start(logs, identity).await?;
        let (io, controller) =
            (logs.io.clone(), Rc::clone(self.service.controller.get_or_init(|| Rc::new(controller))));
        // Creates the logs that could not be created with their topics, once that has become possible.
        let retry = async move {
            loop {
                io.sleep(UNFINISHED_CREATIONS_EVERY).await;
                controller.finish().await;
            }
        };
        logs.io.spawn("unfinished topics", retry).detach();
        Ok(found)
    }
}

impl Lifecycle for StandalonePlane {
    fn run(&self, host: Rc<dyn Host>) -> Pending<'_, Result<(), FatalError>> {
        Box::pin(async move {
            tracing::info!(event = "standalone_mode", "Starting as a standalone broker: {}", self.reason);
            let MetadataStart { topics, partitions, created, removed } = self.load(&host).await?;
            // The preflight cannot read every metadata log. This is still before retention applies the settings of the wrong file.
            protection::check(&self.context.metadata.snapshot(), &self.context.identity.marks)
                .map_err(MetadataStartError::from)?;
            // Write `meta.properties` only after loading, so that the next start still detects an unmounted disk.
            self.context.identity.store(&self.service.io).await?;
            self.context.identity.marks.update(&self.service.io).await;
            host.start_services().await;
            host.open_listeners().await?;
            host.started(&format!(
                "{topics} topics with {partitions} partitions ({created} logs created, {removed} removed)"
            ));
            host.stopping(self.context.stop.requested().await);
            Ok(())
        })
    }
}

impl ControlPlane for StandalonePlane {
    fn is_controller(&self) -> bool {
        true
    }

    fn controller_statistics(&self) -> Option<ControllerStatistics> {
        let image = self.context.metadata.image();
        let (mut topics, mut partitions, mut offline_partitions) = (0, 0, 0);
        for topic in image.topics() {
            topics += 1;
            partitions += topic.partitions.len();
            offline_partitions += topic.missing_logs(0).count();
        }
        Some(ControllerStatistics {
            is_active: true,
            live_brokers: 1,
            topics,
            partitions,
            offline_partitions,
            imbalanced_partitions: 0,
            unclean_elections: 0,
        })
    }

    fn image_is_authoritative(&self) -> bool {
        true
    }

    fn existing_partitions(&self, topic: String) -> Pending<'_, Result<BTreeSet<i32>, LookupError>> {
        Box::pin(async move {
            let image = self.context.metadata.snapshot();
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

    /// There is nothing to report, because no other broker could take over.
    fn report_offline_replicas(&self) -> Pending<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    fn next_producer_id(&self) -> Pending<'_, Result<i64, ChangeError>> {
        Box::pin(self.producer_ids.next_id(async |count| {
            self.submit(async move |controller| controller.next_producer_ids(count).await).await?
        }))
    }

    fn auto_create_topics(&self, specs: Vec<TopicSpec>) -> Pending<'_, Vec<Result<Creation, CreationError>>> {
        Box::pin(self.submit_each(specs.len(), async |controller| controller.create(specs, false).await))
    }

    fn internal_topic_spec(&self, topic: InternalTopic) -> TopicSpec {
        let config = &self.context.config;
        let configured = config.groups.topic_replication_factor;
        if topic == InternalTopic::Offsets && configured > 1 {
            tracing::warn!(
                "Ignoring offsets.topic.replication.factor={configured}: a standalone broker creates __consumer_offsets with \
                 replication factor 1"
            );
        }
        let min_isr = (topic == InternalTopic::ShareState).then(|| ("min.insync.replicas", "1".to_owned()));
        let settings = topic.settings(config).into_iter().chain(min_isr);
        TopicSpec {
            name: topic.name().to_owned(),
            partitions: topic.partitions(config),
            replication_factor: 1,
            configs: settings.map(|(key, value)| (key.to_owned(), Some(value))).collect(),
            ..TopicSpec::default()
        }
    }

    fn remote_log_metadata_spec(&self, config: &ListTopicConfig) -> TopicSpec {
        thalweg_metadata::remote_log_metadata_spec(config, false)
    }

    fn metadata_high_watermark(&self) -> Pending<'_, Option<i64>> {
        Box::pin(async { self.submit(async |controller| controller.source.high_watermark()).await.ok() })
    }

    fn advertise(&self, listeners: Vec<AdvertisedListener>) -> Pending<'_, ()> {
        Box::pin(async move {
            // Take the lock, or a change in progress would publish its image without the new listeners.
            let _lock = match self.service.controller.get() {
                Some(controller) => Some(controller.lock.acquire(1).await),
                None => None,
            };
            self.context.metadata.advertise(&listeners);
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
            let named = results.into_iter().map(|result| result.map(|topic| (topic.name.clone(), topic.id)));
            named.collect_in_turns(&controller.shards).await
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
            controller.shards.0.host().inspect(|host| host.broker_settings_changed());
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

    /// All users are written to the metadata log in one batch.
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
        let run = move |there: Rc<ControllerService>| async move {
            let controller = there.controller.get().map(Rc::clone).ok_or(ChangeError::Closing)?;
            let (sender, result) = oneshot();
            there.io.spawn("metadata change", async move { sender.send(change(controller).await) }).detach();
            result.await.map_err(|SenderGone| ChangeError::Closing)
        };
        call_on(&self.service, CONTROLLER_SHARD, run).await.unwrap_or(Err(ChangeError::Closing))
    }

    /// Like [`submit`](Self::submit), for a change with `count` results.
    async fn submit_each<T: Send + 'static, E: From<ChangeError> + Send + 'static>(
        &self,
        count: usize,
        change: impl AsyncFnOnce(Rc<EmbeddedController>) -> Vec<Result<T, E>> + Send + 'static,
    ) -> Vec<Result<T, E>> {
        let results = self.submit(change).await;
        results.unwrap_or_else(|error| (0..count).map(|_| Err(error.clone().into())).collect())
    }
}
