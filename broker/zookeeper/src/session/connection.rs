//! The connection task of a session: it connects, restores the watches, sends and receives, and fails over to the next server.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Io;
use thalweg_net::{Transport, connect_tls, look_up};
use thalweg_node_store::{Change, Credentials, Event, StoreError};

use super::Shared;
use super::login::log_in;
use crate::bounds::{ZOOKEEPER_BACKOFF_MAX, ZOOKEEPER_HANDSHAKE_TIMEOUT, ZOOKEEPER_LOG_REPEAT_INTERVAL};
use crate::error::error_of;
use crate::jute::Reader;
use crate::reply::unrooted;
use crate::request::{kind, xid};
use crate::transport::{Frames, handshake, request};

/// How a connection ended.
pub(super) enum End {
    /// The connection could not be established, or was lost.
    Broken(io::Error),
    /// The session has expired on the server.
    Expired,
    Closed,
    /// SASL authentication failed for this reason.
    Refused(String),
    /// The server does not hold this cluster's data. The string is the reason.
    Foreign(String),
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> End {
        End::Broken(error)
    }
}

impl From<StoreError> for End {
    fn from(error: StoreError) -> End {
        End::Broken(io::Error::other(error))
    }
}

/// Keeps a connection to one of the servers until the session is closed.
pub(super) async fn run(shared: Rc<Shared>) {
    let mut addresses = Vec::new();
    let mut last_warning: Option<Monotonic> = None;
    let mut last_data_error: Option<Monotonic> = None;
    // The last SASL authentication failure in this round over the addresses.
    let mut refused = None;
    let mut handshake_timeout = ZOOKEEPER_HANDSHAKE_TIMEOUT;
    let mut has_connected = false;
    while !shared.closed.get() {
        let Some((address, host)) = addresses.pop() else {
            addresses = all_addresses(&shared).await;
            continue;
        };
        let connected = Cell::new(false);
        let is_due = |last_warning: Option<Monotonic>| {
            last_warning.is_none_or(|at| shared.io.now().since(at) >= ZOOKEEPER_LOG_REPEAT_INTERVAL)
        };
        match run_connection(&shared, address, &host, &connected, &mut handshake_timeout).await {
            End::Closed => shared.closed.set(true),
            End::Expired => {
                let id = shared.credentials.borrow().id;
                if has_connected {
                    tracing::warn!("The ZooKeeper session {id:#x} has expired. Creating a new session.");
                } else {
                    // The normal case after a clean shutdown, which closes the session.
                    tracing::debug!("The ZooKeeper session {id:#x} of this broker's previous run has ended");
                }
                expire(&shared);
                addresses.push((address, host));
            }
            End::Broken(error) => {
                shared.fail(StoreError::ConnectionLoss, false);
                shared.last_failure.replace(Some(format!("{address}: {error}")));
                if connected.get() {
                    tracing::warn!(
                        "Lost the connection to ZooKeeper server {address}: {error}. Reconnecting with the same session."
                    );
                    shared.emit(Event::Disconnected);
                } else if addresses.is_empty() && is_due(last_warning) {
                    last_warning = Some(shared.io.now());
                    tracing::warn!(
                        event = "zookeeper_unreachable",
                        "Failed to connect to ZooKeeper server {address}: {error}. Retrying. Check zookeeper.connect, and that ZooKeeper is running."
                    );
                }
            }
            End::Foreign(reason) => {
                if is_due(last_data_error) {
                    last_data_error = Some(shared.io.now());
                    tracing::error!(
                        event = "zookeeper_server_refused",
                        "Refusing to use ZooKeeper server {address}: {reason}"
                    );
                }
            }
            End::Refused(reason) => {
                if is_due(last_warning) {
                    last_warning = Some(shared.io.now());
                    tracing::warn!("SASL authentication with ZooKeeper server {address} failed: {reason}");
                }
                refused = Some(reason);
            }
        }
        if connected.get() {
            (refused, has_connected) = (None, true);
        }
        if addresses.is_empty() && !shared.closed.get() {
            if let Some(reason) = refused.take() {
                shared.emit(Event::Refused(reason));
            }
            back_off(&shared.io).await;
        }
    }
    shared.fail(StoreError::Closed, true);
}

/// The backoff is random, so that the clients of a restarted server do not all reconnect at once.
async fn back_off(io: &Io) {
    io.sleep(ZOOKEEPER_BACKOFF_MAX.mul_f64((io.random() % 1000) as f64 / 1000.0)).await;
}

fn expire(shared: &Shared) {
    *shared.credentials.borrow_mut() = Credentials::default();
    *shared.watches.borrow_mut() = Default::default();
    shared.fail(StoreError::SessionExpired, true);
    shared.emit(Event::Expired);
}

/// All addresses of all servers, shuffled. Names are resolved each time, because a replaced server has a new address.
async fn all_addresses(shared: &Shared) -> Vec<(SocketAddr, String)> {
    let mut addresses = Vec::new();
    for (host, port) in &shared.options.servers.servers {
        match look_up(host, *port).await {
            Ok(found) => addresses.extend(found.into_iter().map(|address| (address, host.clone()))),
            Err(error) => {
                shared.last_failure.replace(Some(format!("{host}: {error}")));
                tracing::warn!(
                    "Unable to resolve the ZooKeeper host {host}: {error}. Check zookeeper.connect and DNS."
                );
            }
        }
    }
    if addresses.is_empty() {
        back_off(&shared.io).await;
    }
    for last in (1..addresses.len()).rev() {
        addresses.swap(last, (shared.io.random() % (last as u64 + 1)) as usize);
    }
    addresses
}

async fn connect(shared: &Shared, address: SocketAddr, host: &str) -> io::Result<Transport> {
    let socket = shared.io.connect(address).await?;
    let Some(tls) = &shared.options.tls else { return Ok(Transport::Plain(socket)) };
    let mut outcome = connect_tls(socket, Arc::clone(tls), host).await;
    // Unlike Kafka's clients, ZooKeeper's client also accepts a certificate for the IP address that the host
    // name resolves to.
    let ip = address.ip().to_string();
    if ip != host && outcome.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        let socket = shared.io.connect(address).await?;
        outcome = connect_tls(socket, Arc::clone(tls), &ip).await.or(outcome);
    }
    // TLS errors mention brokers and their `ssl.*` settings, so reword them for ZooKeeper.
    let named = |error: io::Error| {
        error.to_string().replace("the broker", "ZooKeeper").replace("ssl.", "zookeeper.ssl.")
    };
    outcome.map_err(|error| io::Error::new(error.kind(), named(error)))
}

/// Runs one connection until it ends.
async fn run_connection(
    shared: &Rc<Shared>,
    address: SocketAddr,
    host: &str,
    connected: &Cell<bool>,
    handshake_timeout: &mut Duration,
) -> End {
    let io = &shared.io;
    let requested_timeout = shared.options.session_timeout;
    let timed_out = |_elapsed| io::Error::from(io::ErrorKind::TimedOut);
    let connect_max =
        requested_timeout / u32::try_from(shared.options.servers.servers.len()).unwrap_or(1).max(1);
    let reached = connect(shared, address, host);
    let socket = match io.timeout(connect_max, reached).await.map_err(timed_out).flatten() {
        Ok(socket) => Rc::new(socket),
        Err(error) => return End::Broken(error),
    };
    let mut frames = Frames::new(Rc::clone(&socket));
    let credentials = shared.credentials.borrow().clone();
    let timeout_ms = i32::try_from(requested_timeout.as_millis()).unwrap_or(i32::MAX);
    let outcome = handshake(&socket, &mut frames, &credentials, timeout_ms, shared.last_zxid.get());
    let timeout = connect_max.min(*handshake_timeout);
    let outcome = io.timeout(timeout, outcome).await;
    *handshake_timeout = match outcome {
        Ok(Ok(_)) => ZOOKEEPER_HANDSHAKE_TIMEOUT,
        Ok(Err(_)) => timeout,
        Err(_) => timeout * 2,
    };
    let session = match outcome.map_err(timed_out).flatten() {
        Ok(session) if session.timeout_ms <= 0 => return End::Expired,
        Ok(session) => session,
        // A server closes the connection without an error if the client has seen a later zxid than the server
        // has (ZOOKEEPER-832).
        Err(error) if shared.last_zxid.get() > 0 && error.kind() != io::ErrorKind::TimedOut => {
            return End::Broken(io::Error::other(format!(
                "{error}. The server may be starting or have no quorum. If it has lost its data, restore the data: it refuses \
                 a client that has seen later transactions (zxid {:#x})",
                shared.last_zxid.get()
            )));
        }
        Err(error) => return End::Broken(error),
    };
    if let Some(login) = &shared.options.login {
        let logged_in = io.timeout(connect_max, log_in(&socket, &mut frames, login)).await;
        if let Err(end) = logged_in.map_err(|elapsed| End::Broken(timed_out(elapsed))).flatten() {
            return end;
        }
    }
    let is_new = session.credentials.id != credentials.id;
    let requirement = shared.requirement.borrow().clone();
    if let Some(requirement) = requirement.filter(|_| is_new) {
        let verified =
            super::requirement::verify(&requirement, &socket, &mut frames, &shared.options.servers.chroot);
        let verified = io.timeout(connect_max, verified).await;
        if let Err(end) = verified.map_err(|elapsed| End::Broken(timed_out(elapsed))).flatten() {
            return end;
        }
    }
    connected.set(true);
    let negotiated = Duration::from_millis(session.timeout_ms.unsigned_abs().into());
    shared.negotiated_timeout.set(negotiated);
    *shared.credentials.borrow_mut() = session.credentials.clone();
    tracing::info!(
        "Session establishment complete on ZooKeeper server {address}: session id {:#x}, negotiated timeout {negotiated:?}",
        session.credentials.id
    );
    let again = shared.watches.borrow().requests(shared.last_zxid.get(), &shared.options.servers.chroot);
    for body in again {
        let sent = match request(xid::SET_WATCHES, kind::SET_WATCHES, &body) {
            Ok(frame) => socket.send_counting(vec![frame], |_| ()).await,
            Err(error) => Err(io::Error::other(error)),
        };
        if let Err(error) = sent {
            return End::Broken(error);
        }
    }
    shared.emit(Event::Connected { credentials: session.credentials, is_new });
    let sender = io.spawn("zookeeper sender", send(Rc::clone(shared), socket, negotiated / 3));
    let end = receive(shared, &mut frames, negotiated * 2 / 3).await;
    drop(sender);
    end
}

/// Sends queued calls up to the in-flight limit, and a ping after `ping_after` without traffic.
async fn send(shared: Rc<Shared>, socket: Rc<Transport>, ping_after: Duration) {
    let mut next_xid = 1;
    loop {
        let work = shared.work.notified();
        let mut frames = take(&shared, &mut next_xid);
        if frames.is_empty() {
            if shared.io.timeout(ping_after, work).await.is_ok() {
                continue;
            }
            frames.extend(request(xid::PING, kind::PING, &[]));
        }
        // No need to report the error: the receiving task also detects the closed connection.
        if socket.send_counting(frames, |_| ()).await.is_err() {
            return;
        }
    }
}

fn take(shared: &Shared, next_xid: &mut i32) -> Vec<Bytes> {
    let mut frames = Vec::new();
    let (mut waiting, mut in_flight) = (shared.waiting.borrow_mut(), shared.in_flight.borrow_mut());
    while in_flight.len() < shared.options.in_flight_max
        && let Some(call) = waiting.pop_front()
    {
        match request(*next_xid, call.kind, &call.body) {
            Ok(frame) => {
                frames.push(frame);
                in_flight.push_back((*next_xid, call));
                *next_xid = next_xid.checked_add(1).unwrap_or(1);
            }
            Err(error) => call.response.send(Err(error)),
        }
    }
    frames
}

/// Delivers responses and events until the connection ends.
async fn receive(shared: &Shared, frames: &mut Frames, read_timeout: Duration) -> End {
    loop {
        let frame = match shared.io.timeout(read_timeout, frames.next()).await {
            Ok(Ok(frame)) => frame,
            Ok(Err(error)) => return End::Broken(error),
            Err(_elapsed) => {
                return End::Broken(io::Error::other(format!(
                    "no response from the server in {read_timeout:?}"
                )));
            }
        };
        match deliver(shared, &frame) {
            Ok(kind::CLOSE) => return End::Closed,
            Ok(_) => {}
            Err(error) => return End::Broken(io::Error::other(error)),
        }
    }
}

/// Delivers one frame. Returns the opcode of the request that it responds to, or 0.
fn deliver(shared: &Shared, frame: &Bytes) -> Result<i32, StoreError> {
    let from = &mut Reader::new(frame);
    let (number, zxid, code) = (from.int()?, from.long()?, from.int()?);
    if zxid > 0 {
        shared.last_zxid.set(zxid);
    }
    match number {
        xid::PING | xid::SET_WATCHES => return Ok(0),
        xid::EVENT => {
            changed(shared, from)?;
            return Ok(0);
        }
        _ => {}
    }
    let (expected, call) = shared.in_flight.borrow_mut().pop_front().ok_or(StoreError::Malformed)?;
    if expected != number {
        shared.in_flight.borrow_mut().push_front((expected, call));
        return Err(StoreError::Malformed);
    }
    shared.work.notify_all();
    let response = if code == 0 { Ok(frame.slice_ref(from.rest())) } else { Err(error_of(code)) };
    if let Some((watched, path)) = call.watch
        && matches!(response, Ok(_) | Err(StoreError::NoNode))
    {
        shared.watches.borrow_mut().add(watched, path, response.is_ok());
    }
    call.response.send(response);
    Ok(call.kind)
}

fn changed(shared: &Shared, from: &mut Reader<'_>) -> Result<(), StoreError> {
    let change = match from.int()? {
        1 => Change::Created,
        2 => Change::Deleted,
        3 => Change::Data,
        4 => Change::Children,
        // Ignore session state events, because the connection task derives them itself.
        _ => return Ok(()),
    };
    let _state = from.int()?;
    let path = unrooted(&shared.options.servers.chroot, &from.text()?);
    shared.watches.borrow_mut().fired(&path, change);
    shared.emit(Event::Changed { path, change });
    Ok(())
}
