//! Listening sockets and their accept tasks, on shard 0.
//!
//! At a connection limit or the creation rate limit, a listener holds back one accepted connection, and further clients
//! wait in the kernel's backlog. A connection from an address at its own limit is accepted and closed immediately, as
//! in Kafka. One from an address above its quota is closed after a delay.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_config::Listener;
use thalweg_engine_core::io::{ListenOptions, ListenerId};
use thalweg_engine_core::reactor::{Socket, Task};

use super::admission::Gate;
use super::{Arrival, Connections, LOG_LIMITER, adopt, relocation};
use crate::bounds::ACCEPT_PAUSE;
use crate::security::ActiveListener;

/// A listener that could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("listener {name}: cannot listen on {address}: {source}")]
pub struct ListenError {
    pub name: String,
    pub address: String,
    pub source: std::io::Error,
}

/// A listener and its sockets.
pub(super) struct Acceptor {
    listener: Arc<ActiveListener>,
    gate: Rc<Gate>,
    /// The listening sockets. None while the address cannot be bound.
    sockets: Option<Sockets>,
}

struct Sockets {
    configured: SocketAddr,
    /// The bound address. If port 0 is configured, it has the port that the system chose.
    bound: SocketAddr,
    ids: Vec<ListenerId>,
    tasks: Vec<Task<()>>,
}

impl Acceptor {
    pub(super) fn close(&mut self, connections: &Connections) {
        if let Some(Sockets { ids, tasks, .. }) = self.sockets.take() {
            drop(tasks);
            ids.into_iter().for_each(|id| connections.io.driver().close_listener(id));
        }
    }

    fn open(&mut self, connections: &Rc<Connections>) -> Result<SocketAddr, ListenError> {
        if let Some(sockets) = &self.sockets {
            return Ok(sockets.bound);
        }
        let settings = &self.listener.security().settings;
        let (ids, bound) = bind(connections, settings)?;
        let start = |id: &ListenerId| {
            connections.io.spawn(
                "acceptor",
                accept(Rc::clone(connections), *id, Arc::clone(&self.listener), Rc::clone(&self.gate)),
            )
        };
        let tasks = ids.iter().map(start).collect();
        self.sockets = Some(Sockets { configured: settings.address(), bound, ids, tasks });
        Ok(bound)
    }
}

/// Replaces the set of listeners that accept connections. Returns the bound address of each, or why it cannot be bound.
pub(crate) fn listen(
    connections: &Rc<Connections>,
    listeners: &[Arc<ActiveListener>],
) -> Vec<Result<SocketAddr, ListenError>> {
    let mut old = connections.acceptors.take();
    let mut acceptors = Vec::new();
    for listener in listeners {
        let kept = old.iter().position(|acceptor| Arc::ptr_eq(&acceptor.listener, listener));
        let new = || Acceptor {
            listener: Arc::clone(listener),
            gate: Rc::new(Gate::new(&listener.name)),
            sockets: None,
        };
        let mut acceptor = kept.map_or_else(new, |index| old.swap_remove(index));
        if acceptor
            .sockets
            .as_ref()
            .is_some_and(|open| open.configured != listener.security().settings.address())
        {
            acceptor.close(connections);
        }
        // Protect the inter-broker listener only if there are others, because a sole listener also serves clients.
        let inter_broker = &connections.config.listeners[connections.config.inter_broker_listener].name;
        acceptor.gate.is_protected.set(listener.name == *inter_broker && listeners.len() > 1);
        acceptors.push(acceptor);
    }
    // Close the removed listeners first, since a port may pass from one listener to another.
    old.iter_mut().for_each(|acceptor| acceptor.close(connections));
    if connections.closing.is_set() {
        return Vec::new();
    }
    let bound = acceptors.iter_mut().map(|acceptor| acceptor.open(connections)).collect();
    connections.acceptors.replace(acceptors);
    bound
}

/// The bound addresses of the open listeners.
pub(crate) fn bound_addresses(connections: &Connections) -> Vec<SocketAddr> {
    let acceptors = connections.acceptors.borrow();
    acceptors.iter().filter_map(|acceptor| Some(acceptor.sockets.as_ref()?.bound)).collect()
}

/// The listener whose connections are exempt from `max.connections`.
pub(super) fn protected(connections: &Connections) -> Option<Arc<ActiveListener>> {
    let acceptors = connections.acceptors.borrow();
    acceptors
        .iter()
        .find(|acceptor| acceptor.gate.is_protected.get())
        .map(|acceptor| Arc::clone(&acceptor.listener))
}

/// Checks that `listener` could be bound once this broker's own sockets are closed.
///
/// # Errors
/// If bind(2) fails.
pub(crate) fn probe(connections: &Connections, listener: &Listener) -> Result<(), ListenError> {
    let (own, mut trial) = (bound_addresses(connections), listener.clone());
    if own.contains(&listener.bind) {
        return Ok(());
    }
    if own.iter().any(|bound| bound.port() == listener.bind.port()) {
        trial.bind.set_port(0);
    }
    bind(connections, &trial)?.0.into_iter().for_each(|id| connections.io.driver().close_listener(id));
    Ok(())
}

fn bind(
    connections: &Connections,
    listener: &Listener,
) -> Result<(Vec<ListenerId>, SocketAddr), ListenError> {
    let options = ListenOptions {
        send_buffer_bytes: connections.config.socket_send_buffer_bytes,
        receive_buffer_bytes: connections.config.socket_receive_buffer_bytes,
        backlog: connections.config.socket_backlog,
    };
    let listen = |address: SocketAddr| {
        let failed =
            |source| ListenError { name: listener.name.clone(), address: address.to_string(), source };
        connections.io.driver().listen(address, options).map_err(failed)
    };
    let (id, bound) = listen(listener.address())?;
    let ipv6_only = || std::fs::read("/proc/sys/net/ipv6/bindv6only").is_ok_and(|set| set.starts_with(b"1"));
    let Some(ipv4) = extra_ipv4_address(bound).filter(|_| ipv6_only()) else { return Ok((vec![id], bound)) };
    let (beside, _) = listen(ipv4).inspect_err(|_| connections.io.driver().close_listener(id))?;
    Ok((vec![id, beside], bound))
}

/// The extra IPv4 address for a listener on the IPv6 wildcard address. As in Java, the wildcard covers IPv4
/// too, which needs its own socket on a system without dual-stack sockets.
fn extra_ipv4_address(bound: SocketAddr) -> Option<SocketAddr> {
    let everywhere = bound.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    everywhere.then(|| SocketAddr::from((Ipv4Addr::UNSPECIFIED, bound.port())))
}

async fn accept(connections: Rc<Connections>, id: ListenerId, listener: Arc<ActiveListener>, gate: Rc<Gate>) {
    let mut failing = false;
    loop {
        match connections.io.accept(id).await {
            Ok((socket, peer)) => {
                failing = false;
                // Check the limits after the accept, because other listeners and new limits may use up the
                // capacity while it is pending.
                wait_for_room(&connections, &gate).await;
                hand_over(&connections, socket, peer, &listener, &gate);
            }
            Err(error) => {
                // Log only the first failure: with too many open files, every attempt fails until a connection closes.
                if !std::mem::replace(&mut failing, true) {
                    tracing::error!(event = "accept_failed", %error, "Error while accepting connections; retrying. Check the open file limit (ulimit -n)");
                }
                connections.io.sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Waits while the listener or the broker is at its connection limit or its connection creation rate.
async fn wait_for_room(connections: &Connections, gate: &Gate) {
    let admission = &connections.admission;
    let mut is_logged = false;
    loop {
        let config = Arc::clone(&connections.metadata.image().config);
        let Some(limit) = admission.limit_reached(&config, gate) else {
            match admission.throttle(&config, gate, connections.io.now()) {
                Some(pause) => connections.io.sleep(pause).await,
                None => return,
            }
            continue;
        };
        let name = &gate.name;
        if !std::mem::replace(&mut is_logged, true)
            && LOG_LIMITER.due(format!("{limit} {name}"), connections.io.now()).is_some()
        {
            tracing::warn!(
                open = admission.open(),
                "Listener {name} is not accepting new connections: {limit} is reached"
            );
        }
        connections.io.sleep(ACCEPT_PAUSE).await;
    }
}

fn hand_over(
    connections: &Rc<Connections>,
    socket: Socket,
    peer: SocketAddr,
    listener: &Arc<ActiveListener>,
    gate: &Gate,
) {
    if listener.is_suspended() {
        let why = format_args!("the stored settings of listener {} cannot be applied", listener.name);
        return log_refusal(connections, "suspended listener", peer, &why);
    }
    if let Some(quota_delay) = quota_delay(connections, peer.ip()) {
        tracing::debug!(%peer, ms = quota_delay.as_millis(), "Rejected connection: the address exceeds its connection_creation_rate quota");
        if let Some(held) = connections.admission.hold() {
            let io = connections.io.clone();
            let close = async move {
                io.sleep(quota_delay).await;
                drop((socket, held));
            };
            connections.io.spawn("refused connection", close).detach();
        }
        return;
    }
    let (admission, image) = (&connections.admission, connections.metadata.image());
    let (target, ticket) = match admission.admit(&image.config, gate, peer.ip()) {
        Ok(admitted) => admitted,
        Err(refused) => return log_refusal(connections, "max.connections.per.ip", peer, &refused),
    };
    if admission.excess(&image.config) > 0 {
        connections.limits_changed();
    }
    let arrival = Arrival {
        socket: socket.into_id(),
        peer,
        listener: Arc::clone(listener),
        connection_id: connections.next_connection_id(),
        ticket,
        carried: None,
    };
    if target == connections.id {
        return adopt(connections, arrival);
    }
    relocation::hand_over(connections, target, arrival);
}

/// Logs a refused connection, at most once a minute per `kind`, because refused clients retry at once.
fn log_refusal(connections: &Connections, kind: &str, peer: SocketAddr, why: &dyn std::fmt::Display) {
    match LOG_LIMITER.due(kind.to_owned(), connections.io.now()) {
        Some(0) => tracing::info!(event = "connection_refused", %peer, "Rejected connection: {why}"),
        Some(more) => {
            tracing::info!(event = "connection_refused", %peer, "Rejected connection: {why} ({more} similar messages suppressed)")
        }
        None => tracing::debug!(%peer, "Rejected connection: {why}"),
    }
}

/// The throttle time for an address that exceeds its connection creation quota.
fn quota_delay(connections: &Connections, ip: IpAddr) -> Option<Duration> {
    if connections.metadata.quotas_version() == 0 {
        return None;
    }
    let ip = ip.to_canonical();
    let limit = connections.metadata.image().quotas().connection_rate(ip)?;
    connections.admission.quota_delay(connections.config.quotas.clients, limit, ip, connections.io.now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wildcard_listener_gets_an_extra_ipv4_socket() {
        let beside =
            |bound: &str| extra_ipv4_address(bound.parse().unwrap()).map(|address| address.to_string());
        assert_eq!(beside("[::]:9092").as_deref(), Some("0.0.0.0:9092"));
        assert_eq!((beside("[::1]:9092"), beside("0.0.0.0:9092")), (None, None));
    }
}
