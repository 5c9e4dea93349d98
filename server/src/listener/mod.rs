//! The listeners of a running broker, and their reconfiguration (KIP-226).
//!
//! ```text
//! file + stored settings -> setup (blocking task: passwords, stores, keys) -> reconfiguration (sockets, endpoints, registration)
//! AlterConfigs -> alteration: encode passwords, build the setup, validate, store, apply
//! ```
//! Invariants: no socket is opened before the stored settings are applied; a listener whose stored settings cannot be applied
//! refuses new connections; a password is encoded before it is stored. Everything but [`ActiveListener`] lives on shard 0.

mod alteration;
mod error;
mod reconfiguration;
mod validation;

use std::cell::RefCell;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

pub(crate) use alteration::read_providers;
use error::SetupError;
pub(crate) use reconfiguration::{StartError, Started, Startup, start};
use thalweg_config::BrokerConfig;
use thalweg_engine_core::reactor::sync::{Notify, Semaphore};
use thalweg_metadata::{ControlPlane, Metadata};
use thalweg_net::Connector;
use thalweg_runtime::{Shard, run_blocking};
use thalweg_startup::Setup;

use crate::connection::Connections;
use crate::security::{ActiveListener, ListenerSecurity};

/// The listener state, which lives on shard 0.
pub(crate) struct Listeners {
    shard: Rc<Shard>,
    config: Arc<BrokerConfig>,
    metadata: Arc<Metadata>,
    control_plane: Rc<dyn ControlPlane>,
    connections: Rc<Connections>,
    connector: Arc<Connector>,
    /// The setup in use. None until startup has applied one.
    applied: RefCell<Option<Rc<Applied>>>,
    /// Held from the validation of a change until it is applied.
    lock: Semaphore,
    stored_changed: Notify,
    applied_changed: Notify,
}

struct Applied {
    setup: Arc<Setup>,
    /// The active listeners, in the order of the setup's listeners.
    active: Vec<Arc<ActiveListener>>,
    blocking: Blocking,
}

/// The dependencies of [`Listeners`].
pub(crate) struct Dependencies {
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub control_plane: Rc<dyn ControlPlane>,
    pub connections: Rc<Connections>,
    /// The connector to other brokers, which is updated with the settings of the inter-broker listener.
    pub connector: Arc<Connector>,
}

impl Deref for Listeners {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl Listeners {
    pub(crate) fn new(shard: &Rc<Shard>, dependencies: Dependencies) -> Rc<Listeners> {
        let Dependencies { config, metadata, control_plane, connections, connector } = dependencies;
        shard.register(Listeners {
            shard: Rc::clone(shard),
            config,
            metadata,
            control_plane,
            connections,
            connector,
            applied: RefCell::default(),
            lock: Semaphore::new(1),
            stored_changed: Notify::new(),
            applied_changed: Notify::new(),
        })
    }

    /// Signals that this broker's stored settings have changed in the metadata image.
    pub(crate) fn stored_settings_changed(&self) {
        self.stored_changed.notify_all();
    }

    fn applied(&self) -> Option<Rc<Applied>> {
        self.applied.borrow().clone()
    }
}

impl thalweg_metrics::ServedCertificates for Listeners {
    fn validities(&self) -> Vec<(String, std::ops::Range<i64>)> {
        let Some(applied) = self.applied() else { return Vec::new() };
        let listeners = applied.setup.listeners.iter();
        listeners.filter_map(|one| Some((one.settings.name.clone(), one.tls.as_ref()?.validity()?))).collect()
    }
}

/// Where blocking work runs: reading files, resolving names and deriving keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Blocking {
    /// On the shard, because a simulation has no other thread.
    #[default]
    Inline,
    OnThread,
}

impl Blocking {
    async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> Result<T, SetupError> + Send + 'static,
    ) -> Result<T, SetupError> {
        match self {
            Blocking::Inline => work(),
            Blocking::OnThread => run_blocking("listeners", work).await.map_err(SetupError::Thread)?,
        }
    }
}
