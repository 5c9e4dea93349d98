//! The [`ControlPlane`] of a member of a ZooKeeper cluster. Each method runs its work on the controller
//! shard, which has the ZooKeeper session. If that shard has stopped, the broker is shutting down.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::TopicPartition;
use thalweg_lifecycle::{BrokerContext, FatalError, Host, Lifecycle};
use thalweg_metadata::acl::{Binding, Filter};
use thalweg_metadata::delegation::TokenError;
use thalweg_metadata::{
    Admin, AdvertisedListener, Alteration, AlterationError, BalancerStatistics, ChangeError, ControlPlane,
    ControllerStatistics, Creation, CreationError, DeletionError, Election, ElectionResult, Expansion,
    ExpansionError, InterBroker, InternalTopic, IsrOutcome, IsrProposal, LookupError, PartitionName, Pending,
    QuotaChange, Reassignment, ReassignmentError, ReassignmentTarget, Refusal, TokenUpdate, TopicRef,
    TopicSpec, UnregistrationError, UserSetting,
};
use thalweg_protocol::control::{
    AlterPartitionRequest, AlterPartitionResponse, LeaderAndIsrRequest, LeaderAndIsrTopicErrors,
    StopReplicaPartitionError, StopReplicaRequest, UpdateMetadataRequest,
};
use thalweg_replication::ReplicaManager;
use thalweg_runtime::budget::MemoryBudget;
use thalweg_runtime::{CONTROLLER_SHARD, Shard, call_on, detached_call_on};
use uuid::Uuid;

use super::member::{ClusterMember, Ensemble};
use super::{
    acls, alter_partition, features, leader_and_isr, members, outage, quotas, request, run, settings,
    stop_replica, to_controller, tokens, update_metadata,
};
use crate::bounds::DELETION_CHECK_MAX;
use crate::cluster::Cluster;

/// The ZooKeeper control plane on one shard.
pub(crate) struct ZooKeeperPlane(Rc<ClusterMember>);

impl ZooKeeperPlane {
    pub(crate) fn new(
        shard: &Rc<Shard>,
        context: &Arc<BrokerContext>,
        ensemble: &Arc<Ensemble>,
        budget: &Arc<MemoryBudget>,
    ) -> ZooKeeperPlane {
        ZooKeeperPlane(ClusterMember::new(shard, context, ensemble, budget))
    }

    /// The cluster membership. Available only on the controller shard, once the broker has joined.
    pub(crate) fn cluster(&self) -> Option<&Rc<Cluster>> {
        self.0.cluster.get()
    }

    /// Runs `work` on the controller shard.
    async fn call<R: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Rc<ClusterMember>) -> R + Send + 'static,
    ) -> Option<R> {
        call_on(&self.0, CONTROLLER_SHARD, |there| work(there)).await.ok()
    }

    /// As [`call`](Self::call), for a client's request that needs the store. It fails at once while that is down, and otherwise
    /// runs to completion even if the caller is cancelled.
    async fn call_store<R: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Rc<ClusterMember>) -> R + Send + 'static,
    ) -> Result<R, ChangeError> {
        let guarded = |there: Rc<ClusterMember>| async move {
            let member = Rc::clone(&there);
            outage::unless_down(&member, async move { work(there).await }).await
        };
        detached_call_on(&self.0, CONTROLLER_SHARD, guarded).await.unwrap_or(Err(ChangeError::Closing))
    }
}

/// The results of `count` items when the broker is shutting down.
fn all_closing<T, E: From<ChangeError>>(count: usize) -> Vec<Result<T, E>> {
    all_failed(count, &ChangeError::Closing)
}

fn all_failed<T, E: From<ChangeError>>(count: usize, error: &ChangeError) -> Vec<Result<T, E>> {
    (0..count).map(|_| Err(error.clone().into())).collect()
}

impl Lifecycle for ZooKeeperPlane {
    fn attach(&self, replicas: &Rc<ReplicaManager>) {
        assert!(self.0.replicas.set(Rc::downgrade(replicas)).is_ok(), "a shard has one replica manager");
    }

    fn run(&self, host: Rc<dyn Host>) -> Pending<'_, Result<(), FatalError>> {
        Box::pin(async move { run::run(&self.0, &host).await })
    }
}

impl ControlPlane for ZooKeeperPlane {
    fn is_controller(&self) -> bool {
        let image = self.0.metadata.image();
        image.controller() == Some(image.broker.id)
    }

    fn controller_statistics(&self) -> Option<ControllerStatistics> {
        Some(self.cluster().map(|cluster| cluster.controller_statistics()).unwrap_or_default())
    }

    fn balancer_statistics(&self) -> Option<BalancerStatistics> {
        self.0.balancing.borrow().upgrade()?.statistics()
    }

    fn command_balancer(&self, command: Vec<u8>) -> Pending<'_, Option<Result<Vec<u8>, Refusal>>> {
        let response = self.call_store(async move |there| {
            let term = there.balancing.borrow().upgrade();
            let term = term.ok_or_else(|| {
                (ResponseError::NotController, "This broker is not the active controller.".to_owned())
            })?;
            term.execute(&command).await
        });
        Box::pin(async {
            Some(response.await.unwrap_or_else(|error| Err((error.code(), error.to_string()))))
        })
    }

    fn store_refusal(&self) -> Option<String> {
        self.cluster()?.store_refusal()
    }

    /// The image is not authoritative: a controller sends the metadata in parts, and to one broker before another.
    fn image_is_authoritative(&self) -> bool {
        false
    }

    fn existing_partitions(&self, topic: String) -> Pending<'_, Result<BTreeSet<i32>, LookupError>> {
        let read = self.call_store(async move |there| {
            let read = there.cluster.get()?.existing_partitions(&topic);
            there.io.timeout(DELETION_CHECK_MAX, read).await.ok()
        });
        Box::pin(async {
            let read = read.await.ok().flatten().ok_or(LookupError::Unavailable)?;
            read.map_err(|error| LookupError::Unreadable(error.to_string()))
        })
    }

    fn alter_isr(&self, partition: TopicPartition, proposal: IsrProposal) -> Pending<'_, IsrOutcome> {
        Box::pin(async { alter_partition::propose(&self.0, partition, proposal).await })
    }

    fn last_endpoint(&self, broker: i32) -> Pending<'_, Option<thalweg_metadata::Endpoint>> {
        let read = self.call_store(async move |there| members::last_endpoint(&there, broker).await);
        Box::pin(async { read.await.ok().flatten() })
    }

    fn report_offline_replicas(&self) -> Pending<'_, Result<(), String>> {
        Box::pin(async {
            let member = &self.0;
            let cluster = member.cluster.get().ok_or("this broker has not joined its cluster")?;
            cluster.report_log_dir_failure().await.map_err(|error| error.to_string())
        })
    }

    fn next_producer_id(&self) -> Pending<'_, Result<i64, ChangeError>> {
        Box::pin(self.0.producer_id_lease.next_id(async |count| {
            let ids = self.call(async move |there| to_controller::next_producer_ids(&there, count).await);
            ids.await.flatten().ok_or(ChangeError::Closing)
        }))
    }

    fn auto_create_topics(&self, specs: Vec<TopicSpec>) -> Pending<'_, Vec<Result<Creation, CreationError>>> {
        let count = specs.len();
        let results = self.call(async move |there| members::auto_create_topics(&there, specs).await);
        Box::pin(async move { results.await.unwrap_or_else(|| all_closing(count)) })
    }

    fn internal_topic_spec(&self, topic: InternalTopic) -> TopicSpec {
        topic.replicated_spec(&self.0.config, usize::MAX)
    }

    fn image_may_be_partial(&self) -> bool {
        true
    }

    fn has_announced_deletion(&self, topic: Uuid) -> bool {
        self.0.ensemble.tiering().deleted.contains(&topic)
    }

    fn upload_permit(&self) -> Option<Result<(), String>> {
        self.0.ensemble.tiering().upload_permit.clone()
    }

    fn note_new_group_records(&self) {
        features::note_records(&self.0);
    }

    fn advertise(&self, listeners: Vec<AdvertisedListener>) -> Pending<'_, ()> {
        Box::pin(async move {
            let member = &self.0;
            member.metadata.advertise(&listeners);
            if let Some(cluster) = member.cluster.get() {
                cluster.update_registration(member.registration(&listeners));
            }
        })
    }
}

impl Admin for ZooKeeperPlane {
    fn create_topics(
        &self,
        specs: Vec<TopicSpec>,
        validate_only: bool,
        timeout: Duration,
    ) -> Pending<'_, Vec<Result<(Creation, i16), CreationError>>> {
        Box::pin(async move {
            let count = specs.len();
            request::create_topics(&self.0, specs, validate_only, timeout)
                .await
                .unwrap_or_else(|error| all_failed(count, &error))
        })
    }

    fn delete_topics(
        &self,
        topics: Vec<TopicRef>,
        timeout: Duration,
    ) -> Pending<'_, Vec<Result<(String, Uuid), DeletionError>>> {
        Box::pin(async move {
            let count = topics.len();
            request::delete_topics(&self.0, topics, timeout)
                .await
                .unwrap_or_else(|error| all_failed(count, &error))
        })
    }

    fn create_partitions(
        &self,
        expansions: Vec<Expansion>,
        validate_only: bool,
        timeout: Duration,
    ) -> Pending<'_, Vec<Result<(), ExpansionError>>> {
        Box::pin(async move {
            let count = expansions.len();
            let results = request::create_partitions(&self.0, expansions, validate_only, timeout).await;
            results.unwrap_or_else(|error| all_failed(count, &error))
        })
    }

    fn alter_configs(
        &self,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>> {
        let count = alterations.len();
        let results =
            self.call_store(async move |there| settings::alter(&there, alterations, validate_only).await);
        Box::pin(async move { results.await.unwrap_or_else(|error| all_failed(count, &error)) })
    }

    fn set_users(&self, users: Vec<UserSetting>) -> Pending<'_, Result<(), ChangeError>> {
        let result = self.call_store(async |there| settings::set_users(&there, users).await);
        Box::pin(async { result.await? })
    }

    /// Changes of several users are not atomic, because ZooKeeper has a separate node for each user.
    fn sets_users_atomically(&self) -> bool {
        false
    }

    fn set_quotas(&self, changes: Vec<QuotaChange>) -> Pending<'_, Result<(), ChangeError>> {
        let result = self.call_store(async |there| quotas::set(&there, changes).await);
        Box::pin(async { result.await? })
    }

    fn check_acl_name(&self, name: &str) -> Result<(), String> {
        crate::cluster::check_acl_name(self.0.ensemble.address.kind(), name)
    }

    fn create_acls(&self, bindings: Vec<Binding>) -> Pending<'_, Result<(), ChangeError>> {
        let result = self.call_store(async |there| acls::create(&there, bindings).await);
        Box::pin(async { result.await? })
    }

    fn delete_acls(&self, filters: Vec<Filter>) -> Pending<'_, Result<Vec<Vec<Binding>>, ChangeError>> {
        let result = self.call_store(async |there| acls::delete(&there, filters).await);
        Box::pin(async { result.await? })
    }

    fn update_tokens(&self, update: TokenUpdate) -> Pending<'_, Result<(), TokenError>> {
        let result = self.call_store(async |there| tokens::update(&there, update).await);
        Box::pin(async { result.await? })
    }

    fn refresh_settings(&self) -> Pending<'_, ()> {
        Box::pin(async { drop(self.call_store(async |there| settings::refresh(&there).await).await) })
    }

    fn refresh_acls(&self) -> Pending<'_, ()> {
        Box::pin(async { drop(self.call_store(async |there| acls::refresh(&there).await).await) })
    }

    fn keeps_members(&self) -> bool {
        true
    }

    fn unregister_broker(&self, id: i32) -> Pending<'_, Result<(), UnregistrationError>> {
        let result = self.call_store(async move |there| members::unregister(&there, id).await);
        Box::pin(
            async move { result.await.map_err(|error| UnregistrationError::NotStored(error.to_string()))? },
        )
    }

    fn elect_leaders(
        &self,
        election: Election,
        partitions: Option<Vec<PartitionName>>,
    ) -> Pending<'_, Option<Result<Vec<ElectionResult>, ResponseError>>> {
        Box::pin(async move { request::elect_leaders(&self.0, election, partitions).await })
    }

    fn reassign(
        &self,
        targets: Vec<ReassignmentTarget>,
    ) -> Pending<'_, Option<Result<Vec<Result<(), ReassignmentError>>, ResponseError>>> {
        Box::pin(async { request::reassign(&self.0, targets).await })
    }

    fn reassignments(
        &self,
        partitions: Option<Vec<PartitionName>>,
    ) -> Pending<'_, Option<Result<Vec<Reassignment>, ResponseError>>> {
        Box::pin(async { request::reassignments(&self.0, partitions).await })
    }
}

impl InterBroker for ZooKeeperPlane {
    fn connects_to_brokers(&self) -> bool {
        true
    }

    fn handle_leader_and_isr(
        &self,
        request: LeaderAndIsrRequest,
    ) -> Pending<'_, Result<Vec<LeaderAndIsrTopicErrors>, ResponseError>> {
        Box::pin(leader_and_isr::handle(Rc::clone(&self.0), request))
    }

    fn handle_stop_replica(
        &self,
        request: StopReplicaRequest,
    ) -> Pending<'_, Result<Vec<StopReplicaPartitionError>, ResponseError>> {
        Box::pin(stop_replica::handle(Rc::clone(&self.0), request))
    }

    fn handle_update_metadata(
        &self,
        request: UpdateMetadataRequest,
    ) -> Pending<'_, Result<(), ResponseError>> {
        Box::pin(update_metadata::handle(Rc::clone(&self.0), request))
    }

    fn handle_controlled_shutdown(
        &self,
        broker_id: i32,
        broker_epoch: i64,
    ) -> Pending<'_, Result<Vec<PartitionName>, ResponseError>> {
        Box::pin(async move { request::stop_broker(&self.0, broker_id, broker_epoch).await })
    }

    fn handle_alter_partition(
        &self,
        proposals: AlterPartitionRequest,
    ) -> Pending<'_, Result<AlterPartitionResponse, ResponseError>> {
        Box::pin(async { request::alter_partition(&self.0, proposals).await })
    }

    fn handle_allocate_producer_ids(
        &self,
        broker_id: i32,
        broker_epoch: i64,
    ) -> Pending<'_, Result<(i64, i32), ResponseError>> {
        Box::pin(async move { request::next_producer_ids(&self.0, broker_id, broker_epoch).await })
    }
}
