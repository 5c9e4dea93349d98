//! The checks between the configuration and recovery. They block, and write nothing.

use std::path::PathBuf;
use std::sync::Arc;

use thalweg_config::{BrokerConfig, StoredListeners};
use thalweg_engine_core::io::SelectedDriver;
use thalweg_lifecycle::backup::{check_not_of_library, check_startable};
use thalweg_lifecycle::{
    BrokerContext, ControlPlaneFactory, Identity, Selector, StopRequest, identity, select,
};
use thalweg_metadata::{BrokerInfo, Metadata, MetadataImage};
use thalweg_net::Connector;
use thalweg_tiered::service::SharedTier;

use crate::configuration::Configuration;
use crate::error::StartupError;
use crate::listeners::{LoadError, Setup, name_listeners};
use crate::migration;

/// The start that is to be checked.
#[derive(Clone, Copy)]
pub struct Start<'a> {
    pub configuration: &'a Configuration,
    pub control_planes: &'a [Selector],
    /// The usable log directories. One that does not exist counts as empty.
    pub dirs: &'a [PathBuf],
    /// Whether another broker process has the directories, and this start would follow its shutdown.
    pub is_restart: bool,
    /// Ends the waits for a cluster. The checks that they belong to are then left out.
    pub stop: &'a StopRequest,
}

/// What a broker needs for recovery and for its shards.
pub struct Checked {
    pub context: BrokerContext,
    pub control_plane: Box<dyn ControlPlaneFactory>,
    pub driver: SelectedDriver,
    /// None unless the broker has tiered storage. Whether the store can be reached is not checked.
    pub tiered: Option<Arc<SharedTier>>,
    /// The listeners of `server.properties`, or an error that stored settings may still override: the file may name a key
    /// store that is long gone, or lack its password.
    pub listeners: Result<Setup, LoadError>,
}

/// Checks the broker's identity, its control plane, tiered storage, certificates and credentials, and the log directories.
/// `on_selected` is called before the checks that may wait for a cluster.
///
/// # Errors
/// The first reason to refuse the start.
pub fn check(
    start: Start<'_>,
    on_selected: impl FnOnce(&BrokerContext, &SelectedDriver),
) -> Result<Checked, StartupError> {
    let mut config = start.configuration.config.clone();
    let mut identity = identity::read(&config, start.dirs)?;
    if let Some(wanted) = &start.configuration.cluster_id {
        identity = identity.with_cluster_id(wanted.clone())?;
    }
    name_listeners(&mut config.listeners);
    let driver = select_driver(&config)?;
    migration::check_finished(start.dirs)?;
    let control_plane = select(start.control_planes, &config, &identity, start.stop)?;
    if !control_plane.replicates() {
        migration::check_standalone(start.dirs)?;
    }
    start.dirs.iter().try_for_each(|dir| check_startable(dir, control_plane.replicates()))?;
    if !config.adopts_library_dirs {
        start.dirs.iter().try_for_each(|dir| check_not_of_library(dir))?;
    }
    let tiered =
        config.tiered.config().map(SharedTier::open).transpose().map_err(StartupError::TieredStorage)?;
    let mut context = context(config, identity, &*control_plane, start.stop.clone());
    on_selected(&context, &driver);
    let may_be_overridden = || {
        let applies = context.config.applies_stored_listeners;
        if applies { control_plane.may_have_listener_settings(&context) } else { Ok(false) }
    };
    let listeners =
        match Setup::build(&context.config, StoredListeners::default(), control_plane.replicates(), None) {
            Err(error) if !may_be_overridden()? => return Err(error.into()),
            loaded => loaded,
        };
    // The running broker has registered its id with the cluster, so it would count as a conflict. A new id has none.
    let is_new = context.identity.is_new;
    context.identity.is_new.broker_id |= start.is_restart;
    control_plane.preflight(&context)?;
    context.identity.is_new = is_new;
    Ok(Checked { context, control_plane, driver, tiered, listeners })
}

/// Builds the state that a broker's shards share, with metadata that is still empty. It does no I/O.
pub fn context(
    config: BrokerConfig,
    identity: Identity,
    control_plane: &dyn ControlPlaneFactory,
    stop: StopRequest,
) -> BrokerContext {
    let config = Arc::new(config);
    let inter_broker = &config.listeners[config.inter_broker_listener].name;
    let connector = match control_plane.replicates() {
        true => Connector::pending(inter_broker),
        false => Connector::plain(inter_broker),
    };
    let info = BrokerInfo {
        id: identity.broker_id,
        cluster_id: identity.cluster_id.clone(),
        rack: config.rack.clone(),
    };
    let metadata = Arc::new(Metadata::new(MetadataImage::new(info, Arc::clone(&config))));
    BrokerContext { config, identity, metadata, connector: Arc::new(connector), stop }
}

/// Logs which I/O driver runs, and how to get the faster one.
fn select_driver(config: &BrokerConfig) -> Result<SelectedDriver, StartupError> {
    let driver = config.io_driver.select().map_err(|error| StartupError::Driver(error.with_alternative()))?;
    let name = driver.name();
    match driver.advice() {
        None => tracing::info!(event = "io_driver_selected", "Using the {name} I/O driver"),
        Some(advice) => tracing::info!(
            event = "io_driver_selected",
            "Using the {name} I/O driver, which is slower than io_uring: {advice}"
        ),
    }
    Ok(driver)
}
