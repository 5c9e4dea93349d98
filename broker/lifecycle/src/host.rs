//! The interface of the server to its control plane. Every method is called on the controller shard.

use std::collections::HashSet;
use std::fmt;

use thalweg_config::DynamicConfig;
use thalweg_metadata::{AdvertisedListener, Pending};

use crate::error::FatalError;

/// The server, as its control plane sees it.
pub trait Host {
    /// Starts retention, compaction, the coordinators and the ISR checks on every shard. Called once, when
    /// the broker's dynamic settings are in the image.
    fn start_services(&self) -> Pending<'_, ()>;

    /// Opens the listeners, and returns the addresses that they advertise. Called once.
    fn open_listeners(&self) -> Pending<'_, Result<Vec<AdvertisedListener>, FatalError>>;

    /// Logs the `started` line and reports the broker as serving. `partitions` describes the partitions found
    /// at startup.
    fn started(&self, partitions: &str);

    /// Logs that the shutdown begins, and reports the broker as no longer serving.
    fn stopping(&self, reason: &str);

    /// Holds the requests of clients, but not those of a controller, until
    /// [`admit_clients`](Self::admit_clients). Call it before the listeners open.
    fn hold_clients(&self) -> Pending<'_, ()>;

    /// Called once. If the image arrives in parts, tiered storage starts only now.
    fn admit_clients(&self) -> Pending<'_, ()>;

    /// Sets what `/readyz` reports while the broker is serving.
    fn set_not_ready(&self, reason: Option<NotReady>);

    /// Reads the files that the config providers in `settings` name, off the shard, so that applying them does not block. Returns
    /// whether there are any.
    fn read_providers(&self, settings: DynamicConfig) -> Pending<'_, bool>;

    /// Reports that this broker's dynamic settings have changed in the image, which may affect its listeners.
    fn broker_settings_changed(&self);

    /// Removes the committed offsets of deleted topics. Resolves when the removal is stored.
    fn topics_deleted(&self, topics: HashSet<String>) -> Pending<'_, ()>;
}

/// Why a running broker is not ready, for the operator. A restart does not fix it, so it fails `/readyz` and not `/healthz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotReady(pub &'static str);

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
