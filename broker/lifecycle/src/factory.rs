//! The interface of a selected control plane to the server, in the order in which startup uses it.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::{BrokerConfig, DynamicConfig};
use thalweg_engine_core::handover::Handover;
use thalweg_metadata::{ControlPlane, Metadata, Pending};
use thalweg_net::Connector;
use thalweg_replication::{ReplicaManager, RoleSource};
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;

use crate::error::FatalError;
use crate::host::Host;
use crate::identity::Identity;
use crate::stop::StopRequest;

/// The state that all shards of a broker share with its control plane.
pub struct BrokerContext {
    /// The settings of `server.properties`. The metadata image has the dynamic ones.
    pub config: Arc<BrokerConfig>,
    pub identity: Identity,
    pub metadata: Arc<Metadata>,
    pub connector: Arc<Connector>,
    pub stop: StopRequest,
}

/// A selected control plane, before the shards run.
pub trait ControlPlaneFactory: Send + Sync {
    /// Whether partitions may have replicas on other brokers. Then the broker connects to them, and a log has no role until the
    /// control plane gives it one.
    fn replicates(&self) -> bool;

    /// How the broker learns its roles, if it [`replicates`](Self::replicates).
    fn role_source(&self) -> RoleSource {
        RoleSource::Requests
    }

    /// The kind of Kafka broker with which the log directories may be exchanged.
    fn handover(&self) -> Handover {
        Handover::Plain
    }

    /// Whether this broker may have stored dynamic listener settings, which could override invalid ones in
    /// `server.properties`. This call blocks.
    ///
    /// # Errors
    /// If startup cannot continue.
    fn may_have_listener_settings(&self, context: &BrokerContext) -> Result<bool, FatalError>;

    /// This broker's dynamic settings as far as they can be read without recovery, for a dry run. None if its cluster holds
    /// them. This call blocks, and writes nothing.
    ///
    /// # Errors
    /// If the broker must not start.
    fn preview_settings(&self, _context: &BrokerContext) -> Result<Option<DynamicConfig>, FatalError> {
        Ok(None)
    }

    /// The checks before recovery. They block and write nothing, so a start that fails here has changed nothing.
    ///
    /// # Errors
    /// If the broker must not start.
    fn preflight(&self, context: &BrokerContext) -> Result<(), FatalError>;

    /// Builds the instance of one shard, and registers its services there.
    fn build(
        &self,
        shard: &Rc<Shard>,
        context: &Arc<BrokerContext>,
        budget: &Arc<MemoryBudget>,
    ) -> Rc<dyn Lifecycle>;
}

/// One shard's control plane, as the server drives it. Tests downcast it.
pub trait Lifecycle: ControlPlane + Any {
    /// Attaches the shard's replica manager, which is built second because it calls the control plane.
    fn attach(&self, _replicas: &Rc<ReplicaManager>) {}

    /// Loads the metadata, starts the broker through `host`, and serves until the stop request or a fatal
    /// error. The server then closes connections and storage. Called once, on the controller shard.
    fn run(&self, host: Rc<dyn Host>) -> Pending<'_, Result<(), FatalError>>;
}
