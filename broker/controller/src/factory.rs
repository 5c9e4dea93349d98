//! The ZooKeeper control plane before the shards start: read-only checks, and the state that all shards share.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::{BrokerConfig, is_listener_setting};
use thalweg_engine_core::recovery::preview;
use thalweg_lifecycle::{BrokerContext, ControlPlaneFactory, FatalError, Lifecycle, with_reactor};
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;

use crate::address::StoreAddress;
use crate::cluster::SessionStore;
use crate::plane::{Ensemble, ZooKeeperPlane};

/// Runs the preflight checks, and builds the ZooKeeper control plane on each shard.
pub(crate) struct ZooKeeperFactory(Arc<Ensemble>);

impl ZooKeeperFactory {
    /// `reason` explains in the log why this broker is a cluster member.
    pub(crate) fn new(address: StoreAddress, store: SessionStore, reason: String) -> ZooKeeperFactory {
        ZooKeeperFactory(Arc::new(Ensemble::new(address, store, reason)))
    }
}

impl ControlPlaneFactory for ZooKeeperFactory {
    fn replicates(&self) -> bool {
        true
    }

    /// Earlier releases ignored the object store in a ZooKeeper cluster, so their files must still start.
    fn starts_without_object_store(&self) -> bool {
        !matches!(self.0.address, StoreAddress::Etcd(_))
    }

    fn may_have_listener_settings(&self, context: &BrokerContext) -> Result<bool, FatalError> {
        let options = self.0.join_options(context)?;
        with_reactor(context.config.io_driver, async |io| {
            match context.stop.unless_requested(options.stored_settings(io, &context.config.cluster)).await {
                Some(Ok(stored)) => Ok(stored.keys().any(|name| is_listener_setting(name))),
                Some(Err(error)) => {
                    tracing::warn!(
                        "Failed to read this broker's dynamic configuration from the metadata store: {error}"
                    );
                    Ok(false)
                }
                None => Ok(false),
            }
        })
    }

    /// Checks in ZooKeeper that this broker may join. Returns early on a stop request.
    fn preflight(&self, context: &BrokerContext) -> Result<(), FatalError> {
        let (options, config) = (self.0.join_options(context)?, &context.config);
        with_reactor(context.config.io_driver, async |io| {
            preview::check_no_duplicates(io, &context.identity.dirs).await?;
            let checked =
                context.stop.unless_requested(options.check(io, &config.cluster, &addresses(config))).await;
            Ok(checked.unwrap_or(Ok(()))?)
        })
    }

    fn build(
        &self,
        shard: &Rc<Shard>,
        context: &Arc<BrokerContext>,
        budget: &Arc<MemoryBudget>,
    ) -> Rc<dyn Lifecycle> {
        Rc::new(ZooKeeperPlane::new(shard, context, &self.0, budget))
    }
}

/// The advertised addresses, except those with an ephemeral port that is not bound yet.
fn addresses(config: &BrokerConfig) -> Vec<(String, u16)> {
    let known = config.listeners.iter().filter_map(|listener| {
        let (host, port) = listener.advertised.clone()?;
        Some((host?, [port, listener.bind.port()].into_iter().find(|port| *port != 0)?))
    });
    known.collect()
}
