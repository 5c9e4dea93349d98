//! Makes the running listeners match their stored settings: at the start, and whenever those change.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::{Listener, StoredListeners, split_prefix};
use thalweg_metadata::AdvertisedListener;
use thalweg_net::LogLimiter;
use thalweg_runtime::first_of;
use thalweg_startup::Setup;

use super::alteration::reencode_passwords;
use super::{ActiveListener, Applied, Blocking, Listeners, SetupError};
use crate::bounds::{CERTIFICATE_CHECK_INTERVAL, LISTENER_RETRY_EVERY};
use crate::connection;

/// The listener state that the preflight checks have prepared.
#[derive(Default)]
pub(crate) struct Startup {
    pub blocking: Blocking,
    /// The setup from `server.properties` alone, if it has been built already.
    pub of_file: Option<Setup>,
}

/// Why the listeners did not open.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    File(SetupError),
    #[error(
        "the listeners cannot start with the settings that are stored for this broker ({names}): {source}. Fix the cause, or start \
         with dynamic.listener.config.enable=false and delete the stored settings with kafka-configs.sh"
    )]
    Stored { names: String, source: SetupError },
}

/// The listeners that are open, with their bound addresses.
pub(crate) struct Started(Vec<(Listener, SocketAddr)>);

impl Started {
    /// The advertised addresses.
    pub(crate) fn endpoints(&self) -> Vec<AdvertisedListener> {
        endpoints(self.0.iter().map(|(listener, bound)| (listener, *bound)))
    }

    /// Logs one line per listener.
    pub(crate) fn announce(&self) {
        for (listener, bound) in &self.0 {
            let advertised = match endpoints([(listener, *bound)].into_iter()).pop() {
                Some(endpoint) => format!("advertised as {}:{}", endpoint.host, endpoint.port),
                None => "not advertised".to_owned(),
            };
            tracing::info!(event = "listening", "Listening on {}://{bound}, {advertised}", listener.name);
        }
    }
}

/// Opens the listeners with the stored settings of the metadata image, and applies later changes to those.
/// Call it once, on shard 0.
///
/// # Errors
/// [`StartError`].
pub(crate) async fn start(listeners: &Rc<Listeners>, startup: Startup) -> Result<Started, StartError> {
    let Startup { blocking, mut of_file } = startup;
    let _lock = listeners.lock.acquire(1).await;
    if !listeners.config.applies_stored_listeners {
        tracing::warn!(
            "dynamic.listener.config.enable=false: stored listener and security settings are not applied"
        );
    }
    loop {
        let stored = wanted(listeners);
        let failed = |source| match stored.is_empty() {
            true => StartError::File(source),
            false => StartError::Stored { names: listed(stored.names()), source },
        };
        let setup = match of_file.take() {
            Some(setup) if stored.is_empty() => setup,
            previous => {
                build(listeners, stored.clone(), previous.map(Arc::new), blocking).await.map_err(failed)?
            }
        };
        if wanted(listeners) != stored {
            continue;
        }
        if !stored.is_empty() {
            tracing::info!(
                "Applying stored listener settings over server.properties: {}",
                listed(stored.names())
            );
        }
        let started = apply(listeners, Arc::new(setup), blocking).await.map_err(failed)?;
        listeners.io.spawn("stored passwords", reencode_passwords(Rc::clone(listeners))).detach();
        listeners.io.spawn("listener settings", follow(Rc::clone(listeners))).detach();
        listeners.io.spawn("certificates", watch_stores(Rc::clone(listeners))).detach();
        listeners
            .io
            .spawn("excess connections", connection::close_excess(Rc::clone(&listeners.connections)))
            .detach();
        return Ok(started);
    }
}

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| name.escape_debug().to_string()).collect::<Vec<_>>().join(", ")
}

fn wanted(listeners: &Listeners) -> StoredListeners {
    match listeners.config.applies_stored_listeners {
        true => StoredListeners::of(&listeners.config, &listeners.metadata.image().config.stored()),
        false => StoredListeners::default(),
    }
}

async fn build(
    listeners: &Listeners,
    stored: StoredListeners,
    previous: Option<Arc<Setup>>,
    blocking: Blocking,
) -> Result<Setup, SetupError> {
    let (file, connects_to_brokers) =
        (Arc::clone(&listeners.config), listeners.control_plane.connects_to_brokers());
    blocking.run(move || Ok(Setup::build(&file, stored, connects_to_brokers, previous.as_deref())?)).await
}

/// Puts `setup` into use. The caller holds the lock.
///
/// # Errors
/// If a listener cannot be bound. Everything else is still applied, and that listener is not advertised.
pub(super) async fn apply(
    listeners: &Rc<Listeners>,
    setup: Arc<Setup>,
    blocking: Blocking,
) -> Result<Started, SetupError> {
    let previous = listeners.applied();
    let old = previous.as_ref().map_or(&[][..], |applied| &applied.active);
    let active = activate(old, &setup);
    let removed: Vec<_> = old.iter().filter(|old| !active.iter().any(|new| Arc::ptr_eq(old, new))).collect();
    for listener in &removed {
        tracing::info!("Removing listener {} and closing its connections", listener.name);
        listener.mark_removed();
    }
    if let Some(connector) = &setup.connector {
        listeners.connector.adopt(connector);
    }
    let before = connection::bound_addresses(&listeners.connections);
    let (mut open, mut failure) = (Vec::new(), None);
    for (listener, bound) in setup.listeners.iter().zip(connection::listen(&listeners.connections, &active)) {
        match bound {
            Ok(bound) => open.push((listener.settings.clone(), bound)),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let started = Started(open);
    listeners.applied.replace(Some(Rc::new(Applied { setup, active, blocking })));
    listeners.applied_changed.notify_all();
    // At startup this call does not yield, so no client is accepted before the broker knows its own addresses.
    advertise(listeners, &started, previous.is_some()).await;
    if previous.is_some() && before != connection::bound_addresses(&listeners.connections) {
        started.announce();
    }
    if !removed.is_empty() {
        connection::close_removed(&listeners.connections).await;
    }
    failure.map_or(Ok(started), |error| Err(error.into()))
}

/// A listener that keeps its name and protocol keeps its connections.
fn activate(old: &[Arc<ActiveListener>], setup: &Setup) -> Vec<Arc<ActiveListener>> {
    let mut active = Vec::new();
    for security in &setup.listeners {
        let Listener { name, protocol, .. } = &security.settings;
        active.push(match old.iter().find(|old| old.name == *name && old.protocol == *protocol) {
            Some(old) => {
                old.set_security(Arc::clone(security));
                old.set_suspended(false);
                Arc::clone(old)
            }
            None => Arc::new(ActiveListener::new(Arc::clone(security))),
        });
    }
    active
}

async fn advertise(listeners: &Listeners, started: &Started, is_running: bool) {
    match is_running {
        true => listeners.control_plane.advertise(started.endpoints()).await,
        // Under KRaft controllers the registration comes from the metadata log, and must not be replaced locally.
        false if listeners.control_plane.forwarding().is_some() => {}
        // A service may already be creating its topic, and that change would publish an image without this registration.
        false if listeners.control_plane.image_is_authoritative() => {
            listeners.control_plane.advertise(started.endpoints()).await;
        }
        false => listeners.metadata.advertise(&started.endpoints()),
    }
}

/// The advertised address of each advertised listener, given its bound address.
pub(super) fn endpoints<'a>(
    bound: impl Iterator<Item = (&'a Listener, SocketAddr)>,
) -> Vec<AdvertisedListener> {
    let endpoint = |(listener, bound): (&Listener, SocketAddr)| {
        let (host, port) = listener.advertised.clone()?;
        let port = if port == 0 { bound.port() } else { port };
        Some(AdvertisedListener {
            listener: listener.name.clone(),
            protocol: listener.protocol,
            host: host?,
            port,
        })
    };
    bound.filter_map(endpoint).collect()
}

/// Applies stored settings that no request to this broker has applied: those that were written to ZooKeeper
/// directly, and those that failed before. It runs until the shard stops.
async fn follow(listeners: Rc<Listeners>) {
    let (log_limiter, mut has_failed) = (LogLimiter::new(), false);
    loop {
        let changed = listeners.stored_changed.notified();
        listeners.connections.limits_changed();
        match catch_up(&listeners, has_failed).await {
            Ok(()) => {
                if std::mem::take(&mut has_failed) {
                    tracing::info!(
                        "The stored listener settings are applied, and all listeners accept connections"
                    );
                }
                changed.await;
            }
            Err(error) => {
                let is_due = log_limiter.due(String::new(), listeners.io.now()).is_some();
                if !std::mem::replace(&mut has_failed, true) || is_due {
                    tracing::error!(
                        event = "listener_reconfiguration_failed",
                        "Failed to apply the stored listener settings: {error}. Listeners that refuse new connections until that \
                         is fixed: [{}]. Retrying every {LISTENER_RETRY_EVERY:?}",
                        suspended(&listeners)
                    );
                }
                first_of(changed, listeners.io.sleep(LISTENER_RETRY_EVERY)).await;
            }
        }
    }
}

async fn catch_up(listeners: &Rc<Listeners>, has_failed: bool) -> Result<(), SetupError> {
    let _lock = listeners.lock.acquire(1).await;
    let (Some(applied), stored) = (listeners.applied(), wanted(listeners)) else { return Ok(()) };
    let mut setup = Arc::clone(&applied.setup);
    if setup.stored != stored {
        let changed = applied.setup.stored.differences(&stored);
        let built = build(listeners, stored.clone(), Some(setup), applied.blocking).await;
        setup = Arc::new(built.inspect_err(|_| suspend(listeners, &applied, &stored, &changed))?);
        tracing::info!("Applying changed listener settings: {}", listed(changed.into_iter()));
    } else if !has_failed && connection::bound_addresses(&listeners.connections).len() == applied.active.len()
    {
        return Ok(());
    }
    apply(listeners, setup, applied.blocking).await.map(drop)
}

/// Makes the affected listeners refuse new connections. Their previous settings may admit clients that the
/// new ones are meant to keep out.
fn suspend(listeners: &Listeners, applied: &Applied, stored: &StoredListeners, changed: &BTreeSet<&str>) {
    for listener in &applied.active {
        let value = |name: &str| stored.get(name).or_else(|| listeners.config.properties.get(name));
        let is_affected = changed.iter().any(|name| affects(listener, name, value(name)));
        listener.set_suspended(is_affected);
    }
}

/// Whether changing the setting `name` to `value` may change which clients `listener` admits.
fn affects(listener: &ActiveListener, name: &str, value: Option<&str>) -> bool {
    let lacks = |item: String| {
        !value
            .unwrap_or_default()
            .split(',')
            .any(|listed| format!("{},", listed.trim()).to_uppercase().starts_with(&item))
    };
    match (split_prefix(name), name) {
        (Some((own, _)), _) => own.eq_ignore_ascii_case(&listener.name),
        (None, "advertised.listeners") => false,
        (None, "listeners") => lacks(format!("{}://", listener.name)),
        (None, "listener.security.protocol.map") => {
            lacks(format!("{}:{},", listener.name, listener.protocol.name()))
        }
        (None, _) if name.starts_with("ssl.") => listener.protocol.has_tls(),
        (None, _) if name.starts_with("sasl.") => listener.protocol.has_sasl(),
        (None, _) => true,
    }
}

fn suspended(listeners: &Listeners) -> String {
    let applied = listeners.applied();
    let active = applied.iter().flat_map(|applied| &applied.active);
    listed(active.filter(|listener| listener.is_suspended()).map(|listener| listener.name.as_str()))
}

/// Reloads key stores whose files have changed. It runs until the shard stops.
async fn watch_stores(listeners: Rc<Listeners>) {
    loop {
        let changed = listeners.applied_changed.notified();
        if !listeners.applied().is_some_and(|applied| applied.setup.has_tls()) {
            changed.await;
            continue;
        }
        listeners.io.sleep(CERTIFICATE_CHECK_INTERVAL).await;
        let Some(applied) = listeners.applied() else { continue };
        let setup = Arc::clone(&applied.setup);
        let refresh = move || {
            setup.refresh();
            Ok(())
        };
        if let Err(error) = applied.blocking.run(refresh).await {
            tracing::warn!("Failed to check for updated certificates: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_config::resolve;
    use thalweg_startup::name_listeners;

    #[test]
    fn advertised_addresses_fall_back_to_the_host_and_the_bound_port() {
        let settings = [
            ("listeners", "A://127.0.0.1:0,B://127.0.0.1:9,C://:8"),
            ("advertised.listeners", "A://a.example:0,C://:8"),
            ("listener.security.protocol.map", "A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT"),
            ("inter.broker.listener.name", "A"),
        ];
        let mut config = resolve(settings.into_iter().collect(), 1).unwrap().0;
        name_listeners(&mut config.listeners);
        let host = config.listeners[2].advertised.clone().unwrap().0.unwrap();
        let bound = [4321, 9, 8].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let advertised = endpoints(config.listeners.iter().zip(bound));
        let advertised: Vec<_> = advertised.iter().map(|at| (&*at.listener, &*at.host, at.port)).collect();
        assert_eq!(advertised, [("A", "a.example", 4321), ("C", &*host, 8)]);
    }
}
