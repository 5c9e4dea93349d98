//! The server's interface to its control plane. It runs on the controller shard.

use std::cell::RefCell;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::mpsc::Sender;

use thalweg_config::DynamicConfig;
use thalweg_coordinator::group;
use thalweg_lifecycle::{FatalError, Host, NotReady};
use thalweg_metadata::{AdvertisedListener, Pending};
use thalweg_runtime::on_all_shards;
use thalweg_tiered::service::RemoteLogs;

use super::services::ShardServices;
use super::token_expiry;
use crate::listener::{self, Started, Startup};

/// The lines that the broker logs once it accepts clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ReadyLines {
    /// The `started` line.
    #[default]
    Own,
    /// Also the key phrases of a KRaft broker, which Testcontainers and health checks wait for.
    WithKRafts,
}

/// How the broker announces that it accepts clients.
#[derive(Default)]
pub(crate) struct Readiness {
    pub lines: ReadyLines,
    /// Receives the addresses. It is dropped without them if the start fails.
    pub started: Option<Sender<Addresses>>,
    /// The address of the metrics endpoint, once that is open.
    pub metrics: Option<SocketAddr>,
}

/// Where a started broker can be reached.
pub(crate) struct Addresses {
    pub listeners: Vec<AdvertisedListener>,
    pub metrics: Option<SocketAddr>,
}

struct ServerHost {
    services: Rc<ShardServices>,
    /// The listener state that the preflight checks have loaded.
    startup: RefCell<Startup>,
    listeners: RefCell<Option<Started>>,
    readiness: Readiness,
}

/// Builds the host. The control plane holds it weakly, so the caller must keep it alive while requests are served.
pub(crate) fn new(services: &Rc<ShardServices>, startup: Startup, readiness: Readiness) -> Rc<dyn Host> {
    Rc::new(ServerHost {
        services: Rc::clone(services),
        startup: RefCell::new(startup),
        listeners: RefCell::default(),
        readiness,
    })
}

impl Host for ServerHost {
    fn start_services(&self) -> Pending<'_, ()> {
        Box::pin(async {
            on_all_shards(&self.services, |there| async move {
                there.storage.set_cleaner_options(there.metadata.snapshot().config.cleaner.clone());
                there.storage.set_cordoned_dirs(&there.metadata.image().config.cordoned_log_dirs);
                // Before retention starts, so that the logs of tiered topics have their local limits.
                // Until then, a log with a remote part deletes nothing.
                if !there.control_plane.image_may_be_partial() {
                    there.tiered.iter().for_each(RemoteLogs::start);
                }
                there.storage.start_maintenance();
                there.share_state.start();
                there.groups.start();
                there.transactions.start();
                there.replicas.start();
            })
            .await;
            let ShardServices { config, control_plane, .. } = &*self.services;
            if let Some(config) = config.delegation.clone() {
                let sweep = token_expiry::sweep(self.services.io.clone(), config, Rc::clone(control_plane));
                self.services.io.spawn("expired tokens", sweep).detach();
            }
        })
    }

    fn open_listeners(&self) -> Pending<'_, Result<Vec<AdvertisedListener>, FatalError>> {
        Box::pin(async {
            let listeners = listener::start(&self.services.listeners, self.startup.take())
                .await
                .map_err(FatalError::new)?;
            let advertised = listeners.endpoints();
            self.listeners.replace(Some(listeners));
            Ok(advertised)
        })
    }

    fn started(&self, partitions: &str) {
        let (image, config) = (self.services.metadata.image(), &self.services.config);
        let listeners = self.listeners.take().inspect(Started::announce);
        self.services.metrics.set_serving(true);
        for warning in thalweg_startup::retention::overridden(&image.config, Some(image.broker.id)) {
            tracing::warn!(event = "retention_overridden", "{warning}");
        }
        for warning in thalweg_startup::retention::suspended(&image.config, image.broker.id) {
            tracing::warn!(event = "retention_suspended", "{warning}");
        }
        if config.omits_authorizer() && image.acls().iter().next().is_some() {
            tracing::warn!(
                event = "acls_not_enforced",
                "ACLs are stored, but authorizer.class.name is not set, so every client may do everything. Set \
                 authorizer.class.name=kafka.security.authorizer.AclAuthorizer, or set it to an empty value if that is intended"
            );
        }
        let dirs: Vec<_> = config.log_dirs.iter().map(|dir| dir.display().to_string()).collect();
        tracing::info!(
            "[KafkaServer id={}] started: cluster {}, {} shards, log.dirs {}, {partitions}, durability {}",
            image.broker.id,
            image.broker.cluster_id,
            self.services.shards,
            dirs.join(","),
            config.topic_defaults.log.durability,
        );
        if let Some(started) = &self.readiness.started {
            let listeners = listeners.as_ref().map(Started::endpoints).unwrap_or_default();
            // The receiver waits for the first message only.
            let _sent = started.send(Addresses { listeners, metrics: self.readiness.metrics });
        }
        if self.readiness.lines == ReadyLines::WithKRafts {
            let id = image.broker.id;
            tracing::info!("[Broker id={id}] Transitioning from RECOVERY to RUNNING");
            tracing::info!("[Broker id={id}] Kafka Server started (Thalweg {})", env!("CARGO_PKG_VERSION"));
        }
    }

    fn stopping(&self, reason: &str) {
        self.services.metrics.set_serving(false);
        let id = self.services.metadata.image().broker.id;
        tracing::info!(event = "shutdown_requested", "[KafkaServer id={id}] shutting down ({reason})");
    }

    fn hold_clients(&self) -> Pending<'_, ()> {
        Box::pin(async {
            on_all_shards(&self.services, |there| async move { there.connections.hold_clients() }).await;
        })
    }

    fn admit_clients(&self) -> Pending<'_, ()> {
        Box::pin(async {
            on_all_shards(&self.services, |there| async move {
                if there.control_plane.image_may_be_partial() {
                    there.tiered.iter().for_each(RemoteLogs::start);
                }
                there.connections.admit_clients();
            })
            .await;
        })
    }

    fn set_not_ready(&self, reason: Option<NotReady>) {
        self.services.metrics.set_not_ready(reason);
    }

    fn read_providers(&self, settings: DynamicConfig) -> Pending<'_, bool> {
        Box::pin(async move { listener::read_providers(&self.services.listeners, &settings).await })
    }

    fn broker_settings_changed(&self) {
        self.services.listeners.stored_settings_changed();
    }

    fn topics_deleted(&self, topics: HashSet<String>) -> Pending<'_, ()> {
        Box::pin(async {
            // The offsets must not wait for the object store: in a cluster, a topic may be created again at any time.
            let groups = Rc::clone(&self.services.groups);
            let removal = async move { group::topics_deleted(&groups, topics).await };
            let Some(tiered) = &self.services.tiered else { return removal.await };
            let removal = self.services.io.spawn("offsets of deleted topics", removal);
            tiered.record_deleted_topics().await;
            removal.await;
        })
    }
}
