//! The listeners of a running broker, and their reconfiguration (KIP-226).
//!
//! ```text
//! file + stored settings -> setup (blocking task: passwords, stores, keys) -> reconfiguration (sockets, endpoints, registration)
//! AlterConfigs -> alteration: encode passwords, build the setup, validate, store, apply
//! ```
//! Invariants: no socket is opened before the stored settings are applied; a listener whose stored settings cannot be applied
//! refuses new connections; a password is encoded before it is stored. Everything but [`ActiveListener`] lives on shard 0.

mod alteration;
mod reconfiguration;
mod setup;
mod validation;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use alteration::{alter_configs, read_providers};
use arc_swap::ArcSwap;
pub use reconfiguration::{StartError, Started, Startup, start};
pub use setup::{Setup, SetupError, name_listeners};
use thalweg_engine::reactor::sync::{Notify, Semaphore};
use thalweg_runtime::run_blocking;

use crate::config::{Listener, Protocol};
use crate::security::{Acceptor, KeyRing};

/// A listener from when it is added until it is removed. Its connections share it, on all shards.
pub struct ActiveListener {
    /// In upper case.
    pub name: String,
    pub protocol: Protocol,
    security: ArcSwap<ListenerSecurity>,
    /// Its stored settings cannot be applied.
    is_suspended: AtomicBool,
    is_removed: AtomicBool,
}

/// The settings of a listener, and what was loaded for them.
pub struct ListenerSecurity {
    pub settings: Listener,
    pub tls: Option<Acceptor>,
    /// Where clients log in with signed tokens.
    pub token_keys: Option<Arc<KeyRing>>,
}

impl ActiveListener {
    fn new(security: Arc<ListenerSecurity>) -> ActiveListener {
        ActiveListener {
            name: security.settings.name.clone(),
            protocol: security.settings.protocol,
            security: ArcSwap::new(security),
            is_suspended: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
        }
    }

    /// What a handshake or a login that begins now is checked against.
    pub fn security(&self) -> Arc<ListenerSecurity> {
        self.security.load_full()
    }

    /// Whether new connections are refused.
    pub fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Relaxed)
    }

    /// Whether its connections are to be closed.
    pub fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Acquire)
    }
}

/// What shard 0 knows of the listeners.
pub struct Listeners {
    /// None until the start has applied one.
    applied: RefCell<Option<Rc<Applied>>>,
    /// Held from the validation of a change until it is applied.
    lock: Semaphore,
    stored_changed: Notify,
    applied_changed: Notify,
}

struct Applied {
    setup: Arc<Setup>,
    /// In the order of the setup's.
    active: Vec<Arc<ActiveListener>>,
    blocking: Blocking,
}

impl Default for Listeners {
    fn default() -> Listeners {
        Listeners {
            applied: RefCell::default(),
            lock: Semaphore::new(1),
            stored_changed: Notify::new(),
            applied_changed: Notify::new(),
        }
    }
}

impl Listeners {
    /// Tells that the metadata image has other stored settings of this broker.
    pub fn stored_settings_changed(&self) {
        self.stored_changed.notify_all();
    }

    fn applied(&self) -> Option<Rc<Applied>> {
        self.applied.borrow().clone()
    }
}

/// Where the work runs that reads files, resolves names and derives keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Blocking {
    /// On the shard: a simulation has no other thread.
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
