//! The ZooKeeper control plane before the shards start: read-only checks, and the state that all shards share.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::{BrokerConfig, is_listener_setting};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::recovery::preview;
use thalweg_lifecycle::{BrokerContext, ControlPlaneFactory, FatalError, Lifecycle, with_reactor};
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;

use crate::address::StoreAddress;
use crate::cluster::{JoinOptions, SessionStore};
use crate::error::ClusterError;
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
            let check = async {
                options.check(io, &config.cluster, &addresses(config), is_on_loopback(config)).await?;
                check_authorizer(io, &options, config).await
            };
            Ok(context.stop.unless_requested(check).await.unwrap_or(Ok(()))?)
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

/// Refuses a member of an etcd cluster that would ignore its ACLs by omission. A ZooKeeper may have ACLs that its Kafka brokers
/// ignore too, and their files must start, so there it is a warning.
async fn check_authorizer(io: &Io, options: &JoinOptions, config: &BrokerConfig) -> Result<(), ClusterError> {
    if !config.omits_authorizer() {
        return Ok(());
    }
    let is_etcd = matches!(options.address, StoreAddress::Etcd(_));
    match options.has_acls(io, &config.cluster).await {
        Ok(false) => {}
        Ok(true) if is_etcd => return Err(ClusterError::NoAuthorizer),
        Err(error) if is_etcd => return Err(error),
        Ok(true) => tracing::warn!(event = "acls_not_enforced", "{}", ClusterError::NoAuthorizer),
        Err(error) => tracing::warn!(
            "Failed to check whether ZooKeeper has ACLs that this broker would ignore: {error}"
        ),
    }
    Ok(())
}

/// The advertised addresses, except those with an ephemeral port that is not bound yet.
fn addresses(config: &BrokerConfig) -> Vec<(String, u16)> {
    let known = config.listeners.iter().filter_map(|listener| {
        let (host, port) = listener.advertised.clone()?;
        Some((host?, [port, listener.bind.port()].into_iter().find(|port| *port != 0)?))
    });
    known.collect()
}

fn is_on_loopback(config: &BrokerConfig) -> bool {
    let advertised = config.listeners[config.inter_broker_listener].advertised.as_ref();
    advertised.and_then(|(host, _)| host.as_deref()).is_some_and(|host| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}
