//! What a control plane offers to the server, in the order in which a start uses it.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_metadata::{ControlPlane, Metadata, Pending};
use thalweg_net::Connector;
use thalweg_replication::ReplicaManager;
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;

use crate::error::FatalError;
use crate::host::Host;
use crate::identity::Identity;
use crate::stop::StopRequest;

/// Decides whether a control plane is the one for this configuration and these log directories. It may block, and writes nothing.
pub type Selector = fn(SelectionInput<'_>) -> Result<Selection, FatalError>;

/// What a [`Selector`] decides by.
#[derive(Clone, Copy)]
pub struct SelectionInput<'a> {
    pub config: &'a BrokerConfig,
    pub identity: &'a Identity,
    /// Ends a wait early. The selection is not used then.
    pub stop: &'a StopRequest,
    /// Why the previous selector has declined; empty for the first.
    pub declined: &'a str,
}

/// The decision of a [`Selector`].
pub enum Selection {
    Selected(Box<dyn ControlPlaneFactory>),
    /// With the reason, for the log.
    Declined(String),
}

/// Returns the control plane of the first selector that does not decline.
///
/// # Errors
/// If a selector refuses the start, or all of them decline.
pub fn select(
    selectors: &[Selector],
    config: &BrokerConfig,
    identity: &Identity,
    stop: &StopRequest,
) -> Result<Box<dyn ControlPlaneFactory>, FatalError> {
    let mut declined = String::new();
    for selector in selectors {
        match selector(SelectionInput { config, identity, stop, declined: &declined })? {
            Selection::Selected(factory) => return Ok(factory),
            Selection::Declined(reason) => declined = reason,
        }
    }
    Err(FatalError::new(format!("no control plane supports this configuration: {declined}")))
}

/// What all shards of a broker share with its control plane.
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

    /// Whether dynamic listener settings may be stored for this broker, which could replace those of the file that fail. Blocks.
    ///
    /// # Errors
    /// If the start cannot go on.
    fn may_have_listener_settings(&self, context: &BrokerContext) -> Result<bool, FatalError>;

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
    /// Introduces the shard's replica manager, which is built second because it calls the control plane.
    fn attach(&self, _replicas: &Rc<ReplicaManager>) {}

    /// Loads the metadata, starts the broker through `host`, and serves until the stop request or a fatal error. The server then
    /// closes connections and storage. On the controller shard, once.
    fn run(&self, host: Rc<dyn Host>) -> Pending<'_, Result<(), FatalError>>;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::read_with;

    fn outcome(selectors: &[Selector]) -> String {
        let config = thalweg_config::resolve(Default::default(), 1).unwrap().0;
        let identity = read_with(&config, &config.log_dirs, |_| Ok(None)).unwrap();
        select(selectors, &config, &identity, &StopRequest::default()).err().unwrap().to_string()
    }

    #[test]
    fn a_selector_learns_why_the_previous_one_declined_and_a_refusal_is_final() {
        let decline: Selector = |_| Ok(Selection::Declined("no quorum is configured".to_owned()));
        let refuse: Selector = |input| Err(FatalError::new(format!("refused after [{}]", input.declined)));
        assert_eq!(outcome(&[decline, refuse]), "refused after [no quorum is configured]");
        assert_eq!(outcome(&[refuse, decline]), "refused after []");
        assert!(outcome(&[decline]).ends_with("no quorum is configured"));
    }
}
