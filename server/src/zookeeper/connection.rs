//! From server to server with one session: connect, set the watches again, send, receive, and go on elsewhere.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine::io::Monotonic;
use thalweg_engine::reactor::Io;

use super::error::ZkError;
use super::jute::Reader;
use super::login::log_in;
use super::reply::unrooted;
use super::request::{kind, xid};
use super::session::{Change, Credentials, Event, Shared};
use super::transport::{Frames, request, shake_hands};
use crate::bounds::{ZOOKEEPER_COMPLAINT_EVERY, ZOOKEEPER_HANDSHAKE_TIMEOUT, ZOOKEEPER_PAUSE_MAX};
use crate::lookup::look_up;
use crate::security::{Transport, shake_hands_as_client};

/// How a connection ended.
pub(super) enum End {
    /// It never was one, or it broke.
    Broken(io::Error),
    /// The server does not know the session any more.
    Expired,
    Closed,
    /// The login was of no use; this says why.
    Refused(String),
    /// The server does not hold the data that this client has worked with; this says why.
    Foreign(String),
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> End {
        End::Broken(error)
    }
}

impl From<ZkError> for End {
    fn from(error: ZkError) -> End {
        End::Broken(io::Error::other(error))
    }
}

/// Keeps a connection to one of the servers until the session is closed.
pub(super) async fn run(shared: Rc<Shared>) {
    let mut addresses = Vec::new();
    let mut complained: Option<Monotonic> = None;
    let mut complained_of_data: Option<Monotonic> = None;
    // Since all addresses were asked for.
    let mut refused = None;
    let mut handshake_timeout = ZOOKEEPER_HANDSHAKE_TIMEOUT;
    while !shared.closed.get() {
        let Some((address, host)) = addresses.pop() else {
            addresses = all_addresses(&shared).await;
            continue;
        };
        let connected = Cell::new(false);
        let is_due = |complained: Option<Monotonic>| {
            complained.is_none_or(|at| shared.io.now().since(at) >= ZOOKEEPER_COMPLAINT_EVERY)
        };
        match attend(&shared, address, &host, &connected, &mut handshake_timeout).await {
            End::Closed => shared.closed.set(true),
            End::Expired => {
                tracing::warn!("The ZooKeeper session {:#x} has expired", shared.credentials.borrow().id);
                expire(&shared);
                addresses.push((address, host));
            }
            End::Broken(error) => {
                shared.fail(ZkError::ConnectionLoss, false);
                if connected.get() {
                    tracing::warn!(
                        "ZooKeeper {address}: {error}; the session goes on with another connection"
                    );
                    shared.tell(Event::Disconnected);
                } else if addresses.is_empty() && is_due(complained) {
                    complained = Some(shared.io.now());
                    tracing::warn!(
                        event = "zookeeper_unreachable",
                        "ZooKeeper {address} does not answer: {error}; it is asked again until it does"
                    );
                }
            }
            End::Foreign(why) => {
                if is_due(complained_of_data) {
                    complained_of_data = Some(shared.io.now());
                    tracing::error!("ZooKeeper {address} is not used: {why}");
                }
            }
            End::Refused(why) => {
                if is_due(complained) {
                    complained = Some(shared.io.now());
                    tracing::warn!("ZooKeeper {address} refuses this broker's login: {why}");
                }
                refused = Some(why);
            }
        }
        if connected.get() {
            refused = None;
        }
        if addresses.is_empty() && !shared.closed.get() {
            if let Some(why) = refused.take() {
                shared.tell(Event::Refused(why));
            }
            pause(&shared.io).await;
        }
    }
    shared.fail(ZkError::Closed, true);
}

/// So that the clients of a server that comes back do not all come at once.
async fn pause(io: &Io) {
    io.sleep(ZOOKEEPER_PAUSE_MAX.mul_f64((io.random() % 1000) as f64 / 1000.0)).await;
}

fn expire(shared: &Shared) {
    *shared.credentials.borrow_mut() = Credentials::default();
    *shared.watches.borrow_mut() = Default::default();
    shared.fail(ZkError::SessionExpired, true);
    shared.tell(Event::Expired);
}

/// Every address of every server, in an order of its own for each client. Names are asked for each time: where servers
/// are replaced, their addresses change.
async fn all_addresses(shared: &Shared) -> Vec<(SocketAddr, String)> {
    let mut addresses = Vec::new();
    for (host, port) in &shared.options.servers.servers {
        match look_up(host, *port).await {
            Ok(found) => addresses.extend(found.into_iter().map(|address| (address, host.clone()))),
            Err(error) => tracing::warn!("ZooKeeper's host {host} has no address: {error}"),
        }
    }
    if addresses.is_empty() {
        pause(&shared.io).await;
    }
    for last in (1..addresses.len()).rev() {
        addresses.swap(last, (shared.io.random() % (last as u64 + 1)) as usize);
    }
    addresses
}

async fn reach(shared: &Shared, address: SocketAddr, host: &str) -> io::Result<Transport> {
    let socket = shared.io.connect(address).await?;
    let Some(tls) = &shared.options.tls else { return Ok(Transport::Plain(socket)) };
    let mut shaken = shake_hands_as_client(socket, Arc::clone(tls), host).await;
    // Unlike Kafka's clients, ZooKeeper's also accepts a certificate for the address that the name resolves to.
    let ip = address.ip().to_string();
    if ip != host && shaken.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        let socket = shared.io.connect(address).await?;
        shaken = shake_hands_as_client(socket, Arc::clone(tls), &ip).await.or(shaken);
    }
    // What is said of brokers has other names here.
    let named = |error: io::Error| {
        error.to_string().replace("the broker", "ZooKeeper").replace("ssl.", "zookeeper.ssl.")
    };
    shaken.map_err(|error| io::Error::new(error.kind(), named(error)))
}

/// One connection from its beginning to its end.
async fn attend(
    shared: &Rc<Shared>,
    address: SocketAddr,
    host: &str,
    connected: &Cell<bool>,
    handshake_timeout: &mut Duration,
) -> End {
    let io = &shared.io;
    let asked = shared.options.session_timeout;
    let silent = |_elapsed| io::Error::from(io::ErrorKind::TimedOut);
    let connect_max = asked / u32::try_from(shared.options.servers.servers.len()).unwrap_or(1).max(1);
    let reached = reach(shared, address, host);
    let socket = match io.timeout(connect_max, reached).await.map_err(silent).flatten() {
        Ok(socket) => Rc::new(socket),
        Err(error) => return End::Broken(error),
    };
    let mut frames = Frames::new(Rc::clone(&socket));
    let credentials = shared.credentials.borrow().clone();
    let timeout_ms = i32::try_from(asked.as_millis()).unwrap_or(i32::MAX);
    let shaken = shake_hands(&socket, &mut frames, &credentials, timeout_ms, shared.last_zxid.get());
    let timeout = connect_max.min(*handshake_timeout);
    let shaken = io.timeout(timeout, shaken).await;
    *handshake_timeout = match shaken {
        Ok(Ok(_)) => ZOOKEEPER_HANDSHAKE_TIMEOUT,
        Ok(Err(_)) => timeout,
        Err(_) => timeout * 2,
    };
    let welcome = match shaken.map_err(silent).flatten() {
        Ok(welcome) if welcome.timeout_ms <= 0 => return End::Expired,
        Ok(welcome) => welcome,
        // All that a server says to a client that is ahead of it (ZOOKEEPER-832).
        Err(error) if shared.last_zxid.get() > 0 && error.kind() != io::ErrorKind::TimedOut => {
            return End::Broken(io::Error::other(format!(
                "{error}. It may be starting or have no quorum. If it has lost its data, restore that: it refuses a client that \
                 has seen later transactions (zxid {:#x})",
                shared.last_zxid.get()
            )));
        }
        Err(error) => return End::Broken(error),
    };
    if let Some(login) = &shared.options.login {
        let logged_in = io.timeout(connect_max, log_in(&socket, &mut frames, login)).await;
        if let Err(end) = logged_in.map_err(|elapsed| End::Broken(silent(elapsed))).flatten() {
            return end;
        }
    }
    let is_new = welcome.credentials.id != credentials.id;
    let requirement = shared.requirement.borrow().clone();
    if let Some(requirement) = requirement.filter(|_| is_new) {
        let verified = requirement.verify(&socket, &mut frames, &shared.options.servers.chroot);
        let verified = io.timeout(connect_max, verified).await;
        if let Err(end) = verified.map_err(|elapsed| End::Broken(silent(elapsed))).flatten() {
            return end;
        }
    }
    connected.set(true);
    let agreed = Duration::from_millis(welcome.timeout_ms.unsigned_abs().into());
    shared.agreed_timeout.set(agreed);
    *shared.credentials.borrow_mut() = welcome.credentials.clone();
    tracing::info!(
        "ZooKeeper {address}: session {:#x}, which may be silent for {agreed:?}",
        welcome.credentials.id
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
    shared.tell(Event::Connected { credentials: welcome.credentials, is_new });
    let sender = io.spawn("zookeeper sender", send(Rc::clone(shared), socket, agreed / 3));
    let end = receive(shared, &mut frames, agreed * 2 / 3).await;
    drop(sender);
    end
}

/// Sends calls as there is room, and a ping after each silence of `ping_after`.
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
        // The receiver learns the end of the connection as well, and says why.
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
            Err(error) => call.answer.send(Err(error)),
        }
    }
    frames
}

/// Hands out answers and events until the connection ends.
async fn receive(shared: &Shared, frames: &mut Frames, silence_max: Duration) -> End {
    loop {
        let frame = match shared.io.timeout(silence_max, frames.next()).await {
            Ok(Ok(frame)) => frame,
            Ok(Err(error)) => return End::Broken(error),
            Err(_elapsed) => return End::Broken(io::Error::other(format!("silent for {silence_max:?}"))),
        };
        match deliver(shared, &frame) {
            Ok(kind::CLOSE) => return End::Closed,
            Ok(_) => {}
            Err(error) => return End::Broken(io::Error::other(error)),
        }
    }
}

/// Hands one frame on; returns the kind of the request that it answers, 0 for none.
fn deliver(shared: &Shared, frame: &Bytes) -> Result<i32, ZkError> {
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
    let (expected, call) = shared.in_flight.borrow_mut().pop_front().ok_or(ZkError::Malformed)?;
    if expected != number {
        shared.in_flight.borrow_mut().push_front((expected, call));
        return Err(ZkError::Malformed);
    }
    shared.work.notify_all();
    let answer = if code == 0 { Ok(frame.slice_ref(from.rest())) } else { Err(ZkError::from_code(code)) };
    if let Some((watched, path)) = call.watch
        && matches!(answer, Ok(_) | Err(ZkError::NoNode))
    {
        shared.watches.borrow_mut().add(watched, path, answer.is_ok());
    }
    call.answer.send(answer);
    Ok(call.kind)
}

fn changed(shared: &Shared, from: &mut Reader<'_>) -> Result<(), ZkError> {
    let change = match from.int()? {
        1 => Change::Created,
        2 => Change::Deleted,
        3 => Change::Data,
        4 => Change::Children,
        // Of the session, which the connection itself tells.
        _ => return Ok(()),
    };
    let _state = from.int()?;
    let path = unrooted(&shared.options.servers.chroot, &from.text()?);
    shared.watches.borrow_mut().fired(&path, change);
    shared.tell(Event::Changed { path, change });
    Ok(())
}
