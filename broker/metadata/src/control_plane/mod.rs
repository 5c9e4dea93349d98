//! The interface to the control plane, which decides a broker's metadata: a local log, a ZooKeeper cluster,
//! or another kind of cluster.
//!
//! | trait | called by |
//! |---|---|
//! | [`ControlPlane`] | replication, the coordinators and the listeners |
//! | [`Admin`] | the handlers of admin requests |
//! | [`Forwarding`] | the dispatch of admin requests, where the controller is another process |
//! | [`InterBroker`] | the handlers of requests between brokers and their controller |
//!
//! Each shard has one instance, held as `Rc<dyn ControlPlane>`, and every method may be called on any shard
//! unless its documentation says otherwise. Invariants: no caller checks which control plane runs; methods
//! expose the differences. A control plane has only weak references to the services that hold it.

mod admin;
mod forwarding;
mod inter_broker;
mod internal_spec;
mod placement;

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;

use kafka_protocol::error::ResponseError;
use thalweg_config::tiered::ListTopicConfig;
use thalweg_engine_core::id::TopicPartition;

pub use admin::{Admin, TokenUpdate, UserSetting};
pub use forwarding::{Caller, FeatureRange, Forwarding, SubscriptionChange};
pub use inter_broker::InterBroker;
pub use internal_spec::{InternalReplication, remote_log_metadata_spec};
pub use placement::{
    Election, ElectionResult, PartitionName, Reassignment, ReassignmentError, ReassignmentTarget,
    UnregistrationError,
};

use crate::Endpoint;
use crate::broker::AdvertisedListener;
use crate::creation::{Creation, CreationError, CreationFault, TopicSpec};
use crate::error::ChangeError;
use crate::internal_topic::InternalTopic;

/// The result of a control plane's method. Nothing happens until it is awaited.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The interface of a control plane to the rest of the broker.
pub trait ControlPlane: Admin + InterBroker {
    /// Whether this broker is the controller, by its local state. A standalone broker always is.
    fn is_controller(&self) -> bool;

    /// This broker's controller metrics. None if it can never be a controller. Call it on the controller shard.
    fn controller_statistics(&self) -> Option<ControllerStatistics> {
        None
    }

    /// The balancer's metrics, while this broker is the active controller. Call it on the controller shard.
    fn balancer_statistics(&self) -> Option<BalancerStatistics> {
        None
    }

    /// Has the active controller on this broker carry out a command of `thalweg-balance`, and returns the response. Both are in the
    /// encoding of that crate. None if this control plane has no balancer. The wait is bounded.
    fn command_balancer(&self, _command: Vec<u8>) -> Pending<'_, Option<Result<Vec<u8>, Refusal>>> {
        Box::pin(async { None })
    }

    /// Why this broker refuses its etcd, which was restored or lacks this cluster. Only the controller shard knows.
    fn store_refusal(&self) -> Option<String> {
        None
    }

    /// Whether the image always has every topic and partition that exists. If not, it may lag behind the controller, and only
    /// [`existing_partitions`](Self::existing_partitions) proves a deletion.
    fn image_is_authoritative(&self) -> bool;

    /// The partitions that `topic` has according to the source of truth: none if it does not exist or is being deleted. The wait
    /// is bounded.
    fn existing_partitions(&self, topic: String) -> Pending<'_, Result<BTreeSet<i32>, LookupError>>;

    /// Proposes another ISR for a partition that this broker leads, and waits until a controller responds. A later proposal for
    /// the same partition replaces one that is still waiting, which then ends as [`IsrOutcome::Stale`].
    fn alter_isr(&self, partition: TopicPartition, proposal: IsrProposal) -> Pending<'_, IsrOutcome>;

    /// The inter-broker address with which a broker was last registered, if the control plane remembers that. The wait is bounded.
    fn last_endpoint(&self, _broker: i32) -> Pending<'_, Option<Endpoint>> {
        Box::pin(async { None })
    }

    /// Reports that a log directory has failed, or that a replica has gone offline or come back, so that the
    /// controller sends this broker's roles again. Call it on the controller shard.
    fn report_offline_replicas(&self) -> Pending<'_, Result<(), String>>;

    /// A producer id that no other producer has had or will have.
    fn next_producer_id(&self) -> Pending<'_, Result<i64, ChangeError>>;

    /// Creates topics that this broker needs now, through the controller wherever it runs. One result per topic, in order.
    fn auto_create_topics(&self, specs: Vec<TopicSpec>) -> Pending<'_, Vec<Result<Creation, CreationError>>>;

    /// The partitions, replicas and settings with which an internal topic is to be created. In a small cluster,
    /// [`auto_create_topics`](Self::auto_create_topics) may lower a replication factor that is not configured.
    fn internal_topic_spec(&self, topic: InternalTopic) -> TopicSpec;

    /// The partitions, replicas and settings with which the list of remote segments is to be created, by
    /// [`auto_create_topics`](Self::auto_create_topics). In a cluster that fails until there are enough brokers.
    fn remote_log_metadata_spec(&self, config: &ListTopicConfig) -> TopicSpec {
        remote_log_metadata_spec(config, true)
    }

    /// Whether the image arrives in parts, after the services have started. It may then lack a topic or its last partitions, and
    /// only [`has_announced_deletion`](Self::has_announced_deletion) allows a topic's remote segments to be deleted.
    fn image_may_be_partial(&self) -> bool {
        false
    }

    /// Whether a controller has sent this process the deletion of the topic with this id.
    fn has_announced_deletion(&self, _topic: uuid::Uuid) -> bool {
        false
    }

    /// Whether segments may be uploaded to remote storage, or why not. None until that is known.
    fn upload_permit(&self) -> Option<Result<(), String>> {
        Some(Ok(()))
    }

    /// Creates an internal topic that the image does not have. Returns whether it exists now; a failure is logged.
    fn create_internal_topic(&self, topic: InternalTopic) -> Pending<'_, bool> {
        Box::pin(async move {
            match self.auto_create_topics(vec![self.internal_topic_spec(topic)]).await.pop() {
                Some(Ok(_)) => true,
                // A concurrent request has created the topic.
                Some(Err(error)) if error.fault == CreationFault::Exists => true,
                Some(Err(error)) if error.fault == CreationFault::InProgress => false,
                Some(Err(error)) => {
                    tracing::error!(
                        event = "internal_topic_creation_failed",
                        "Failed to create the internal topic {}: {error}",
                        topic.name()
                    );
                    false
                }
                None => false,
            }
        })
    }

    /// Reports that `__consumer_offsets` has records that Kafka 3.2.0 cannot read: those of consumer groups (KIP-848) or share
    /// groups, or their tombstones. The group coordinator calls it when it writes or loads one. It does not wait, and further
    /// calls cost next to nothing.
    fn note_new_group_records(&self) {}

    /// The offset after the last committed record of the metadata log, if this broker writes one and is not shutting down.
    fn metadata_high_watermark(&self) -> Pending<'_, Option<i64>> {
        Box::pin(async { None })
    }

    /// Replaces this broker's advertised listeners at runtime. Call it on the controller shard.
    fn advertise(&self, listeners: Vec<AdvertisedListener>) -> Pending<'_, ()>;
}

/// A controller's view of its cluster, for metrics. The gauges are 0 unless it is active, so that they add up over all brokers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ControllerStatistics {
    pub is_active: bool,
    pub live_brokers: usize,
    pub topics: usize,
    pub partitions: usize,
    /// Partitions that have lost their leader, except those of topics that are being deleted.
    pub offline_partitions: usize,
    /// Partitions whose leader is not the preferred replica, except those of topics that are being deleted.
    pub imbalanced_partitions: usize,
    /// Unclean leader elections since the process started.
    pub unclean_elections: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BalancerStatistics {
    pub moves: usize,
    pub bytes_left: u64,
    /// Replicas are missing or a disk is too full, and an operator has to act.
    pub is_blocked: bool,
    pub is_paused: bool,
}

/// The error code and the message with which a request fails.
pub type Refusal = (ResponseError, String);

/// The ISR that a leader proposes, and the epochs of the partition state that it is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrProposal {
    pub leader_epoch: i32,
    pub partition_epoch: i32,
    pub isr: Vec<i32>,
    /// Distinguishes the topic from a re-created one with the same name.
    pub topic_id: uuid::Uuid,
    /// For each member of `isr`, the broker epoch with which it has fetched (KIP-903); -1 if that is unknown.
    pub broker_epochs: Vec<i64>,
}

/// The controller's response to an [`IsrProposal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IsrOutcome {
    /// The current ISR and its partition epoch.
    Current(Vec<i32>, i32),
    NotAttempted,
    /// The leader and the controller disagree about the partition's state.
    Stale,
    /// A retriable error.
    Failed,
}

/// Why [`ControlPlane::existing_partitions`] has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// The metadata store is unavailable, so lookups of other topics would fail too.
    #[error("the metadata store did not respond in time")]
    Unavailable,
    /// This topic's metadata cannot be read.
    #[error("{0}")]
    Unreadable(String),
}
