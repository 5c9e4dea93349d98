//! TCP between simulated hosts, and the clock that all of them share.
//!
//! Bytes arrive in order after a random delay. A blocked link or a stalled connection holds them back, as retransmission
//! would, and delivers them later, even after the sender has given up. Send buffers are unbounded.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use nix::errno::Errno;
use thalweg_engine_core::io::{Buffer, Completion, Monotonic, OpId, Outcome, SocketId};
use thalweg_engine_sim::Prng;

use super::tap::Tap;

/// The number of broker requests that are kept for [`Network::recent_requests`].
const RECENT_REQUESTS_MAX: usize = 64;

/// A simulated machine; a broker's host number is its id. Addresses exist only within the simulation: no real
/// socket is ever opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Host(pub u8);

impl Host {
    pub const ZOOKEEPER: Host = Host(100);
    pub const CLIENTS: Host = Host(101);
    /// The controllers' hosts, whose numbers are also their node ids.
    pub const CONTROLLERS: [Host; 3] = [Host(110), Host(111), Host(112)];
    pub const ETCD: [Host; 3] = [Host(120), Host(121), Host(122)];

    pub fn broker(id: i32) -> Host {
        Host(id as u8)
    }

    /// The address on which the host's server listens.
    pub fn address(self) -> SocketAddr {
        let port = match self {
            Host::ZOOKEEPER => 2181,
            _ if Host::ETCD.contains(&self) => 2379,
            _ => 9092,
        };
        SocketAddr::from((Ipv4Addr::new(127, 0, 0, self.0), port))
    }

    fn at(address: SocketAddr) -> Host {
        match address.ip() {
            IpAddr::V4(ip) => Host(ip.octets()[3]),
            IpAddr::V6(_) => Host(0),
        }
    }

    fn is_broker(self) -> bool {
        self < Host::ZOOKEEPER
    }
}

/// The completion queue for one reactor's socket operations.
pub struct Port {
    pub host: Host,
    pub completions: RefCell<Vec<Completion>>,
    /// Whether any reactor of the process has work. The reactors of a process share this flag.
    pub is_ready: Rc<Cell<bool>>,
}

/// An operation that has not completed.
pub struct Waiter(pub Rc<Port>, pub OpId);

impl Waiter {
    pub fn complete(self, result: io::Result<Outcome>, buffer: Buffer) {
        self.0.completions.borrow_mut().push(Completion { id: self.1, result, buffer });
        self.0.is_ready.set(true);
    }

    fn fail(self, errno: Errno) {
        self.complete(Err(errno.into()), Buffer::None);
    }

    fn is(&self, port: &Rc<Port>, id: OpId) -> bool {
        self.1 == id && Rc::ptr_eq(&self.0, port)
    }
}

enum Segment {
    Data(Bytes),
    End,
    Reset,
}

/// One end of a connection.
struct Endpoint {
    host: Host,
    peer: i32,
    peer_host: Host,
    is_client: bool,
    /// The TCP segments in transit to this end, with their arrival times.
    incoming: VecDeque<(Monotonic, Segment)>,
    received: VecDeque<Bytes>,
    /// What a receive returns once `received` is drained: the end of the stream, or an error.
    closed: Option<Result<(), Errno>>,
    receive: Option<(Waiter, BytesMut, usize)>,
    stalled_until: Monotonic,
    /// Checks the responses, if a broker has accepted this end of the connection.
    tap: Option<Tap>,
}

#[derive(Default)]
struct Listener {
    backlog: VecDeque<i32>,
    accept: Option<Waiter>,
}

/// The simulated network and the shared clock.
pub struct Network {
    now: Monotonic,
    prng: Prng,
    latency_max: Duration,
    next_id: i32,
    /// The times at which endpoints and connection attempts must be processed.
    due: BinaryHeap<Reverse<(Monotonic, i32)>>,
    endpoints: BTreeMap<i32, Endpoint>,
    attempts: BTreeMap<i32, (Waiter, Host)>,
    listeners: BTreeMap<Host, Listener>,
    /// The blocked links, as (sender, receiver).
    blocked: BTreeSet<(Host, Host)>,
    powered_off: BTreeSet<Host>,
    recent_requests: VecDeque<(Host, Bytes)>,
    /// The number of sends on connections that brokers have opened.
    pub broker_requests: u64,
    /// The number of sendfile calls.
    pub files_sent: u64,
    /// A hash of the traffic. It is equal in two runs only if they sent the same numbers of bytes at the same times.
    pub fingerprint: u64,
    /// Whether responses may have the error codes of a failing store.
    pub has_tiered_storage: bool,
}

impl Network {
    pub fn new(prng: Prng, latency_max: Duration) -> Network {
        Network {
            now: Monotonic(1_000_000_000),
            prng,
            latency_max,
            next_id: 1_000,
            due: BinaryHeap::new(),
            endpoints: BTreeMap::new(),
            attempts: BTreeMap::new(),
            listeners: BTreeMap::new(),
            blocked: BTreeSet::new(),
            powered_off: BTreeSet::new(),
            recent_requests: VecDeque::new(),
            broker_requests: 0,
            files_sent: 0,
            fingerprint: 0,
            has_tiered_storage: false,
        }
    }

    pub fn now(&self) -> Monotonic {
        self.now
    }

    pub fn next_due(&self) -> Option<Monotonic> {
        self.due.peek().map(|Reverse((at, _))| *at)
    }

    /// Moves the clock forward and delivers what has arrived by then.
    pub fn advance(&mut self, to: Monotonic) {
        self.now = self.now.max(to);
        while let Some(&Reverse((at, id))) = self.due.peek()
            && at <= self.now
        {
            self.due.pop();
            self.establish(id);
            self.deliver(id);
        }
    }

    fn arrival(&mut self) -> Monotonic {
        let factor = if self.prng.chance(0.005) { 30 } else { 1 };
        let latency = self.prng.between(10_000, self.latency_max.as_nanos() as u64 * factor);
        Monotonic(self.now.0 + latency)
    }

    fn is_open(&self, from: Host, to: Host) -> bool {
        !self.blocked.contains(&(from, to)) && !self.powered_off.contains(&to)
    }

    fn fresh_id(&mut self) -> i32 {
        self.next_id += 1;
        self.next_id
    }

    pub fn listen(&mut self, host: Host) {
        self.listeners.insert(host, Listener::default());
    }

    pub fn close_listener(&mut self, host: Host) {
        let Some(listener) = self.listeners.remove(&host) else { return };
        listener.accept.into_iter().for_each(|accept| accept.fail(Errno::ECANCELED));
        listener.backlog.into_iter().for_each(|socket| self.abort(socket));
    }

    pub fn accept(&mut self, waiter: Waiter) {
        let host = waiter.0.host;
        let Some(listener) = self.listeners.get_mut(&host) else { return waiter.fail(Errno::EBADF) };
        listener.accept = Some(waiter);
        self.serve_accept(host);
    }

    fn serve_accept(&mut self, host: Host) {
        let Some(listener) = self.listeners.get_mut(&host).filter(|there| !there.backlog.is_empty()) else {
            return;
        };
        let Some(waiter) = listener.accept.take() else { return };
        let Some(socket) = listener.backlog.pop_front() else { return };
        let client = SocketAddr::new(self.endpoints[&socket].peer_host.address().ip(), socket as u16);
        waiter.complete(Ok(Outcome::Accepted(SocketId(socket), client)), Buffer::None);
    }

    pub fn connect(&mut self, waiter: Waiter, address: SocketAddr) {
        let (id, at) = (self.fresh_id(), self.arrival());
        self.attempts.insert(id, (waiter, Host::at(address)));
        self.due.push(Reverse((at, id)));
    }

    /// Completes a connection attempt. It waits while either direction is blocked.
    fn establish(&mut self, id: i32) {
        let Some((from, to)) = self.attempts.get(&id).map(|(waiter, to)| (waiter.0.host, *to)) else {
            return;
        };
        if !self.is_open(from, to) || !self.is_open(to, from) {
            return;
        }
        let Some((waiter, _)) = self.attempts.remove(&id) else { return };
        let accepted = self.fresh_id();
        let Some(listener) = self.listeners.get_mut(&to) else { return waiter.fail(Errno::ECONNREFUSED) };
        listener.backlog.push_back(accepted);
        for (socket, host, peer, peer_host) in [(id, from, accepted, to), (accepted, to, id, from)] {
            let endpoint = Endpoint {
                host,
                peer,
                peer_host,
                is_client: socket == id,
                incoming: VecDeque::new(),
                received: VecDeque::new(),
                closed: None,
                receive: None,
                stalled_until: Monotonic(0),
                tap: (socket == accepted && host.is_broker()).then(Tap::default),
            };
            self.endpoints.insert(socket, endpoint);
        }
        waiter.complete(Ok(Outcome::Connected(SocketId(id))), Buffer::None);
        self.serve_accept(to);
    }

    pub fn send(&mut self, waiter: Waiter, socket: i32, data: &[Bytes]) {
        match self.write(socket, data.concat().into()) {
            Ok(count) => waiter.complete(Ok(Outcome::Count(count)), Buffer::None),
            Err(errno) => waiter.fail(errno),
        }
    }

    /// Writes to a socket. Send buffers are unbounded, so this never blocks.
    pub fn write(&mut self, socket: i32, data: Bytes) -> Result<usize, Errno> {
        let endpoint = self.endpoints.get_mut(&socket).ok_or(Errno::EBADF)?;
        if let Some(Err(errno)) = endpoint.closed {
            return Err(errno);
        }
        endpoint.tap.iter_mut().for_each(|tap| tap.response_bytes(&data, self.has_tiered_storage));
        let (peer, peer_host) = (endpoint.peer, endpoint.peer_host);
        let count = data.len();
        self.fingerprint = (self.fingerprint ^ self.now.0 ^ count as u64).wrapping_mul(0x0100_0000_01B3);
        if endpoint.is_client && endpoint.host.is_broker() {
            self.broker_requests += 1;
            if peer_host.is_broker() || Host::CONTROLLERS.contains(&peer_host) {
                self.recent_requests.truncate(RECENT_REQUESTS_MAX - 1);
                self.recent_requests.push_front((peer_host, data.clone()));
            }
        }
        if let Some(receiver) = self.endpoints.get_mut(&peer) {
            receiver.tap.iter_mut().for_each(|tap| tap.request_bytes(&data));
            self.transmit(peer, Segment::Data(data));
        } else if !self.powered_off.contains(&peer_host) {
            self.transmit(socket, Segment::Reset);
        }
        Ok(count)
    }

    fn transmit(&mut self, to: i32, segment: Segment) {
        let arrival = self.arrival();
        let Some(endpoint) = self.endpoints.get_mut(&to) else { return };
        let behind = endpoint.incoming.back().map_or(arrival, |(before, _)| *before);
        let arrival = arrival.max(behind).max(endpoint.stalled_until);
        endpoint.incoming.push_back((arrival, segment));
        self.due.push(Reverse((arrival, to)));
    }

    pub fn receive(&mut self, waiter: Waiter, socket: i32, buffer: BytesMut, max: usize) {
        let Some(endpoint) = self.endpoints.get_mut(&socket) else {
            return waiter.complete(Err(Errno::EBADF.into()), Buffer::Stream(buffer));
        };
        assert!(endpoint.receive.replace((waiter, buffer, max)).is_none(), "two receives on one socket");
        endpoint.serve_receive();
    }

    fn deliver(&mut self, id: i32) {
        let Some(endpoint) = self.endpoints.get_mut(&id) else { return };
        if self.blocked.contains(&(endpoint.peer_host, endpoint.host)) {
            return;
        }
        while let Some((_, segment)) = endpoint.incoming.pop_front_if(|(at, _)| *at <= self.now) {
            match segment {
                // Nothing arrives after a reset.
                Segment::Data(_) if matches!(endpoint.closed, Some(Err(_))) => {}
                Segment::Data(data) => endpoint.received.push_back(data),
                Segment::End => endpoint.closed = endpoint.closed.or(Some(Ok(()))),
                Segment::Reset => endpoint.closed = Some(Err(Errno::ECONNRESET)),
            }
        }
        endpoint.serve_receive();
    }

    pub fn close(&mut self, socket: i32) {
        self.remove(socket, Segment::End);
    }

    fn abort(&mut self, socket: i32) {
        self.remove(socket, Segment::Reset);
    }

    fn remove(&mut self, socket: i32, last: Segment) {
        let Some(mut endpoint) = self.endpoints.remove(&socket) else { return };
        endpoint.cancel_receive();
        if !self.powered_off.contains(&endpoint.host) {
            self.transmit(endpoint.peer, last);
        }
    }

    /// Ends a waiting operation early; `socket` is the one that it receives on, if it does.
    pub fn cancel(&mut self, port: &Rc<Port>, id: OpId, socket: Option<i32>) {
        if let Some(endpoint) = socket.and_then(|socket| self.endpoints.get_mut(&socket))
            && endpoint.receive.as_ref().is_some_and(|(waiter, ..)| waiter.is(port, id))
        {
            return endpoint.cancel_receive();
        }
        let attempt = self.attempts.extract_if(.., |_, (waiter, _)| waiter.is(port, id)).next();
        let accept = || self.listeners.get_mut(&port.host)?.accept.take_if(|waiter| waiter.is(port, id));
        if let Some(waiter) = attempt.map(|(_, (waiter, _))| waiter).or_else(accept) {
            waiter.fail(Errno::ECANCELED);
        }
    }

    /// Closes all sockets of a host whose process has ended, as its kernel would.
    pub fn close_all(&mut self, host: Host) {
        self.close_listener(host);
        self.attempts.retain(|_, (waiter, _)| waiter.0.host != host);
        self.sockets_of(host).into_iter().for_each(|socket| self.close(socket));
    }

    fn sockets_of(&self, host: Host) -> Vec<i32> {
        self.endpoints.iter().filter(|(_, endpoint)| endpoint.host == host).map(|(id, _)| *id).collect()
    }

    /// Switches a host's power. A host without power sends nothing, not even a TCP reset.
    pub fn set_power(&mut self, host: Host, is_on: bool) {
        if is_on {
            self.powered_off.remove(&host);
            self.retry();
        } else {
            self.powered_off.insert(host);
        }
    }

    /// Holds back everything that `from` sends to `to`.
    pub fn block(&mut self, from: Host, to: Host) {
        self.blocked.insert((from, to));
    }

    pub fn unblock(&mut self, from: Host, to: Host) {
        self.blocked.remove(&(from, to));
        self.retry();
    }

    /// Retries the delivery of everything that was held back.
    fn retry(&mut self) {
        let held = self.endpoints.iter().filter(|(_, endpoint)| !endpoint.incoming.is_empty());
        let ids: Vec<i32> = held.map(|(id, _)| id).chain(self.attempts.keys()).copied().collect();
        for id in ids {
            let at = self.arrival();
            self.due.push(Reverse((at, id)));
        }
    }

    /// Delays what some of the host's present connections receive; new connections overtake them.
    pub fn stall_some(&mut self, host: Host, time: Duration) {
        for endpoint in self.endpoints.values_mut().filter(|endpoint| endpoint.host == host) {
            if self.prng.chance(0.3) {
                endpoint.stalled_until = self.now.after(time);
            }
        }
    }

    /// Delays what `from` sends on the connections that it has opened to `to`.
    pub fn stall_requests(&mut self, from: Host, to: Host, time: Duration) {
        let accepted = self
            .endpoints
            .values_mut()
            .filter(|end| !end.is_client && (end.peer_host, end.host) == (from, to));
        accepted.for_each(|end| end.stalled_until = self.now.after(time));
    }

    /// Resets the connections that `from` has opened to `to`, at the end of `from`. Data that it has already
    /// sent still arrives.
    pub fn reset_senders(&mut self, from: Host, to: Host) {
        for socket in self.sockets_of(from) {
            if self.endpoints[&socket].is_client && self.endpoints[&socket].peer_host == to {
                self.transmit(socket, Segment::Reset);
            }
        }
    }

    /// Resets some of the host's connections at both ends.
    pub fn reset_some(&mut self, host: Host) {
        for socket in self.sockets_of(host) {
            if self.prng.chance(0.5) {
                self.transmit(self.endpoints[&socket].peer, Segment::Reset);
                self.transmit(socket, Segment::Reset);
            }
        }
    }

    /// The last frames that brokers sent to other brokers and to controllers, newest first, with their receivers.
    pub fn recent_requests(&self) -> Vec<(Host, Bytes)> {
        self.recent_requests.iter().cloned().collect()
    }
}

impl Endpoint {
    fn serve_receive(&mut self) {
        let is_readable = !self.received.is_empty() || self.closed.is_some();
        let Some((waiter, mut buffer, max)) = self.receive.take_if(|_| is_readable) else { return };
        let (room, mut count) = (max.min(buffer.capacity() - buffer.len()), 0);
        while let Some(data) = self.received.front_mut().filter(|_| count < room) {
            let part = data.len().min(room - count);
            buffer.extend_from_slice(&data[..part]);
            data.advance(part);
            count += part;
            self.received.pop_front_if(|data| data.is_empty());
        }
        let result = match self.closed {
            Some(Err(errno)) if count == 0 => Err(errno.into()),
            _ => Ok(Outcome::Count(count)),
        };
        waiter.complete(result, Buffer::Stream(buffer));
    }

    fn cancel_receive(&mut self) {
        if let Some((waiter, buffer, _)) = self.receive.take() {
            waiter.complete(Err(Errno::ECANCELED.into()), Buffer::Stream(buffer));
        }
    }
}
