//! A listener as its connections see it: its name, its protocol and its current TLS and SASL settings. Shared by all shards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use thalweg_config::Protocol;
use thalweg_startup::ListenerSecurity;

/// A listener from when it is added until it is removed. Its connections share it, on all shards.
pub(crate) struct ActiveListener {
    /// The listener name in upper case.
    pub name: String,
    pub protocol: Protocol,
    security: ArcSwap<ListenerSecurity>,
    /// Set while the listener's stored settings cannot be applied.
    is_suspended: AtomicBool,
    is_removed: AtomicBool,
}

impl ActiveListener {
    pub(crate) fn new(security: Arc<ListenerSecurity>) -> ActiveListener {
        ActiveListener {
            name: security.settings.name.clone(),
            protocol: security.settings.protocol,
            security: ArcSwap::new(security),
            is_suspended: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
        }
    }

    /// The security settings for a handshake or a login that begins now.
    pub(crate) fn security(&self) -> Arc<ListenerSecurity> {
        self.security.load_full()
    }

    /// Whether new connections are refused.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Relaxed)
    }

    /// Whether the listener has been removed, so that its connections must be closed.
    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Acquire)
    }

    /// Replaces the security settings for handshakes and logins that begin from now on.
    pub(crate) fn set_security(&self, security: Arc<ListenerSecurity>) {
        self.security.store(security);
    }

    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Ordering::Relaxed);
    }

    pub(crate) fn mark_removed(&self) {
        self.is_removed.store(true, Ordering::Release);
    }
}
