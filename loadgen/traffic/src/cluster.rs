//! Blocking control connection: versions, metadata, topic creation, offsets. Never used on a
//! worker's thread.

mod brokers;
mod topics;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use thalweg_security::client::Stream;

use crate::access::{Access, REPLY_TIMEOUT};
use crate::interrupts::Interrupts;
use crate::producer::Transactional;
use crate::wire::request::{self, OffsetSpec};
use crate::wire::response::{self, Broker, Metadata};
use crate::wire::{self, Api, WireError, error};

/// How long to wait for a coordinator. A cluster's first transactional producer makes it create a topic of 50
/// partitions.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a broker's cluster id. A broker that is down must not delay the run for long.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(1);
/// The size limit of a response on a control connection. A larger one means that the peer is broken.
const REPLY_BYTES_MAX: u64 = 64 << 20;
/// After this timeout, the search for a leader goes on with the next broker.
const PROMPT_METADATA_TIMEOUT: Duration = Duration::from_millis(300);
/// The longest response timeout once the user has asked to stop.
const INTERRUPTED_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("cannot reach a broker at {address}: {source}")]
    Connect { address: String, source: io::Error },
    #[error("{api} to {address}: {source}")]
    Io { api: &'static str, address: SocketAddr, source: io::Error },
    #[error("invalid {api} response from {address}: {source}")]
    Wire { api: &'static str, address: SocketAddr, source: WireError },
    #[error(
        "{address} supports {api} versions {min} to {max}, but this load generator requires version {ours}"
    )]
    Version { address: SocketAddr, api: &'static str, ours: i16, min: i16, max: i16 },
    #[error("{what}: {name} ({code}) {message}", name = error::name(*code))]
    Refused { what: String, code: i16, message: String },
    #[error("{0}")]
    Topic(String),
    #[error("interrupted before anything was measured")]
    Interrupted,
}

/// A partition of the run, with the address of its leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placed {
    /// Index into the run's topic names.
    pub topic: usize,
    pub partition: i32,
    pub leader: SocketAddr,
    /// The number of its replicas, and of those that are in sync.
    pub replicas: usize,
    pub in_sync: usize,
}

/// Groups the indices of `placed` by leader.
pub fn by_leader(placed: &[Placed]) -> BTreeMap<SocketAddr, Vec<u32>> {
    let mut out: BTreeMap<SocketAddr, Vec<u32>> = BTreeMap::new();
    for (index, p) in placed.iter().enumerate() {
        out.entry(p.leader).or_default().push(index as u32);
    }
    out
}

/// Copies each known leader into `placed`. Returns true if any leader has changed.
pub fn update_leaders(placed: &mut [Placed], leaders: &[Option<SocketAddr>]) -> bool {
    let mut has_changed = false;
    for (p, leader) in placed.iter_mut().zip(leaders) {
        let leader = leader.unwrap_or(p.leader);
        has_changed |= std::mem::replace(&mut p.leader, leader) != leader;
    }
    has_changed
}

/// Control connections to the brokers of one cluster.
#[derive(Debug)]
pub struct Cluster<'a> {
    bootstrap: String,
    interrupts: Option<&'a Interrupts>,
    access: Arc<Access>,
    connections: HashMap<SocketAddr, Stream>,
    correlation: i32,
    /// Whether a broker has responded to any request but ApiVersions, which succeeds even without authentication.
    has_responded: bool,
    timeout: Duration,
    /// The live brokers of the latest metadata.
    brokers: Vec<SocketAddr>,
    /// The most brokers that any metadata has listed.
    broker_count: usize,
    /// The cluster id of the first metadata that had one.
    id: Option<String>,
    /// The topics that this client has created.
    created: HashSet<String>,
    /// Whether to wait for an unreachable leader. At the start of a run, an unreachable leader means
    /// misconfigured listeners instead.
    expects_failover: bool,
    rotation: usize,
    /// The brokers that have not responded since the user asked to stop. They are not asked again.
    given_up: HashSet<SocketAddr>,
}

/// As in Kafka's clients, a protocol prefix is ignored, and an empty host means localhost.
fn bootstrap_address(text: &str) -> String {
    let address = text.split_once("://").map_or(text, |(_, rest)| rest).trim();
    match address.rsplit_once(':') {
        Some(("" | "[]", port)) => format!("localhost:{port}"),
        _ => address.to_string(),
    }
}

fn resolve(address: &str) -> Result<Vec<SocketAddr>, ClusterError> {
    let failed = |source| ClusterError::Connect { address: address.to_string(), source };
    let found: Vec<_> = address.to_socket_addrs().map_err(failed)?.collect();
    if found.is_empty() { Err(failed(io::ErrorKind::NotFound.into())) } else { Ok(found) }
}

fn socket(stream: &Stream) -> &TcpStream {
    match stream {
        Stream::Plain(socket) => socket,
        Stream::Tls(tls) => &tls.sock,
    }
}

fn read_frame(stream: &mut Stream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u64::from(u32::from_be_bytes(length));
    if length > REPLY_BYTES_MAX {
        return Err(io::Error::other(format!("invalid response size of {length} bytes")));
    }
    let mut frame = Vec::new();
    stream.take(length).read_to_end(&mut frame)?;
    if frame.len() as u64 == length { Ok(frame) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

impl<'a> Cluster<'a> {
    /// `bootstrap` is `host:port[,host:port...]`; nothing is sent yet. With `interrupts`, SIGINT or SIGTERM
    /// ends any wait for a broker.
    pub fn new(bootstrap: &str, interrupts: Option<&'a Interrupts>, access: Arc<Access>) -> Self {
        Self {
            bootstrap: bootstrap.to_string(),
            interrupts,
            access,
            connections: HashMap::new(),
            correlation: 0,
            has_responded: false,
            timeout: REPLY_TIMEOUT,
            brokers: Vec::new(),
            broker_count: 0,
            id: None,
            created: HashSet::new(),
            expects_failover: false,
            rotation: 0,
            given_up: HashSet::new(),
        }
    }

    /// Gives up on a broker that does not respond within `timeout`.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Runs `ask` with a different response timeout.
    pub fn within<T>(&mut self, timeout: Duration, ask: impl FnOnce(&mut Self) -> T) -> T {
        let usual = std::mem::replace(&mut self.timeout, timeout);
        let outcome = ask(self);
        self.timeout = usual;
        outcome
    }

    /// From now on, waits for a failover if a leader is unreachable.
    pub fn expect_failover(&mut self) {
        self.expects_failover = true;
    }

    pub fn has_peers(&self) -> bool {
        self.broker_count > 1
    }

    pub fn broker_count(&self) -> usize {
        self.broker_count
    }

    pub fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    /// Whether [`Cluster::create_topics`] has created the topic, rather than found it.
    pub fn has_created(&self, topic: &str) -> bool {
        self.created.contains(topic)
    }

    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    pub fn resolve(&self, address: &str) -> Result<Vec<SocketAddr>, ClusterError> {
        let found = resolve(address)?;
        self.access.name(address, &found);
        Ok(found)
    }

    fn connect(&self, addresses: &[SocketAddr], name: &str) -> Result<(SocketAddr, Stream), ClusterError> {
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for address in addresses {
            if self.given_up.contains(address) {
                last = io::ErrorKind::TimedOut.into();
                continue;
            }
            match self.access.connect_within(*address, self.timeout()) {
                Ok(stream) => return Ok((*address, stream)),
                Err(e) => last = e,
            }
        }
        Err(ClusterError::Connect { address: name.to_string(), source: last })
    }

    fn is_interrupted(&self) -> bool {
        self.interrupts.is_some_and(Interrupts::has_fired)
    }

    fn timeout(&self) -> Duration {
        if self.is_interrupted() { self.timeout.min(INTERRUPTED_TIMEOUT) } else { self.timeout }
    }

    fn exchange(&mut self, address: SocketAddr, stream: &mut Stream, request: &[u8]) -> io::Result<Vec<u8>> {
        stream.write_all(request)?;
        stream.flush()?;
        if let Some(interrupts) = self.interrupts.filter(|interrupts| !interrupts.has_fired())
            && !interrupts.wait_beside(socket(stream).as_fd(), self.timeout)?
        {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        socket(stream).set_read_timeout(Some(self.timeout()))?;
        let frame = read_frame(stream);
        let has_timed_out = frame.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        if has_timed_out && self.is_interrupted() && self.timeout >= INTERRUPTED_TIMEOUT {
            self.given_up.insert(address);
        }
        frame
    }

    /// Adds a hint about `security.protocol`: a TLS or SASL listener closes a mismatched connection without
    /// an error response.
    fn with_protocol_hint(&self, source: io::Error) -> io::Error {
        if source.kind() == io::ErrorKind::WouldBlock {
            return io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no response within {:?}", self.timeout()),
            );
        }
        let closed = matches!(source.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
        if !closed || self.has_responded {
            return source;
        }
        let protocol = self.access.protocol().name();
        let advice = "if the listener uses another protocol, set it in --command-config FILE";
        io::Error::new(
            source.kind(),
            format!(
                "the broker closed the connection without a response (security.protocol={protocol}); {advice}"
            ),
        )
    }

    /// Sleeps before a retry.
    pub fn pause(&self, time: Duration) -> Result<(), ClusterError> {
        match self.interrupts {
            Some(interrupts) if interrupts.wait(time).unwrap_or(true) => Err(ClusterError::Interrupted),
            Some(_) => Ok(()),
            None => {
                std::thread::sleep(time);
                Ok(())
            }
        }
    }

    fn any_broker(&mut self) -> Result<SocketAddr, ClusterError> {
        if let Some(&address) = self.connections.keys().next() {
            return Ok(address);
        }
        let mut last = None;
        for name in self.bootstrap.split(',').filter(|name| !name.trim().is_empty()) {
            let name = bootstrap_address(name);
            match self.resolve(&name).and_then(|a| self.connect(&a, &name)) {
                Ok((address, stream)) => {
                    self.connections.insert(address, stream);
                    return Ok(address);
                }
                Err(e) => last = Some(e),
            }
        }
        Err(last.unwrap_or_else(|| ClusterError::Topic("--bootstrap-server names no broker".into())))
    }

    /// Sends a request that any broker can serve. If the first broker fails, tries every other known broker.
    pub(crate) fn call_any_broker<T>(
        &mut self,
        mut ask: impl FnMut(&mut Self, SocketAddr) -> Result<T, ClusterError>,
    ) -> Result<T, ClusterError> {
        let first = self.any_broker();
        let tried = first.as_ref().ok().copied();
        let failure = match first.and_then(|address| ask(self, address)) {
            Err(e @ (ClusterError::Connect { .. } | ClusterError::Io { .. })) => e,
            other => return other,
        };
        self.other_brokers(tried).into_iter().find_map(|address| ask(self, address).ok()).ok_or(failure)
    }

    /// All known addresses but `tried`. The live brokers come first.
    fn other_brokers(&self, tried: Option<SocketAddr>) -> Vec<SocketAddr> {
        let others = self.access.addresses().into_iter().filter(|address| Some(*address) != tried);
        let (mut live, former): (Vec<_>, Vec<_>) = others.partition(|address| self.brokers.contains(address));
        live.extend(former);
        live
    }

    /// Sends one request and decodes its response. A failed connection is dropped, so the next call reconnects.
    pub(crate) fn call<T>(
        &mut self,
        address: SocketAddr,
        api: Api,
        encode: impl FnOnce(i32) -> Vec<u8>,
        decode: impl FnOnce(&mut wire::decode::Decoder<'_>) -> Result<T, WireError>,
    ) -> Result<T, ClusterError> {
        self.correlation += 1;
        let frame = self.response_to(address, api, &encode(self.correlation))?;
        let decoded = self.body_of(&frame).and_then(|mut body| decode(&mut body));
        let out = decoded.map_err(|source| self.disconnect(address, api, source))?;
        self.has_responded |= api.key != wire::API_VERSIONS.key;
        Ok(out)
    }

    /// Keeps the connection only if it has delivered a response.
    fn response_to(
        &mut self,
        address: SocketAddr,
        api: Api,
        request: &[u8],
    ) -> Result<Vec<u8>, ClusterError> {
        let kept = self.connections.remove(&address);
        let (stream, frame) =
            match kept.and_then(|mut s| self.exchange(address, &mut s, request).ok().map(|f| (s, f))) {
                Some(answered) => answered,
                // There is no connection yet, or a broker restart closed it. All requests of this client are
                // safe to retry.
                None => {
                    let mut stream = self.connect(&[address], &address.to_string())?.1;
                    let frame = self.exchange(address, &mut stream, request).map_err(|source| {
                        ClusterError::Io { api: api.name, address, source: self.with_protocol_hint(source) }
                    })?;
                    (stream, frame)
                }
            };
        self.connections.insert(address, stream);
        Ok(frame)
    }

    /// Fails if `frame` is not the response to the last request.
    fn body_of<'f>(&self, frame: &'f [u8]) -> Result<wire::decode::Decoder<'f>, WireError> {
        let (correlation, body) = response::correlation(frame)?;
        if correlation != self.correlation {
            return Err(WireError::Invalid { field: "correlation id", value: correlation.into() });
        }
        Ok(body)
    }

    /// Closes the connection that has delivered an invalid response.
    fn disconnect(&mut self, address: SocketAddr, api: Api, source: WireError) -> ClusterError {
        self.connections.remove(&address);
        ClusterError::Wire { api: api.name, address, source }
    }

    /// Fails if the broker does not support one of the `needed` API versions.
    pub fn check_versions(&mut self, needed: &[Api]) -> Result<(), ClusterError> {
        let address = self.any_broker()?;
        let (error, ranges) =
            self.call(address, wire::API_VERSIONS, request::api_versions, response::api_versions)?;
        if error != 0 {
            return Err(refused("ApiVersions".into(), error, ""));
        }
        for api in needed {
            let (_, min, max) = ranges.iter().find(|r| r.0 == api.key).copied().unwrap_or((api.key, 0, -1));
            if api.version < min || api.version > max {
                return Err(ClusterError::Version { address, api: api.name, ours: api.version, min, max });
            }
        }
        Ok(())
    }

    pub fn metadata(&mut self, topics: &[String]) -> Result<Metadata, ClusterError> {
        self.call_any_broker(|cluster, address| cluster.metadata_from(address, topics))
    }

    fn metadata_from(&mut self, address: SocketAddr, topics: &[String]) -> Result<Metadata, ClusterError> {
        let meta =
            self.call(address, wire::METADATA, |c| request::metadata(c, topics), response::metadata)?;
        self.broker_count = self.broker_count.max(meta.brokers.len());
        self.id = self.id.take().or_else(|| meta.cluster_id.clone());
        Ok(meta)
    }

    /// Fails if the bootstrap broker advertises the address of another cluster's broker, as one does that was
    /// started with a copy of that broker's configuration. All load would go there.
    pub fn check_advertised_addresses(&mut self) -> Result<(), ClusterError> {
        let meta = self.metadata(&[])?;
        let Some(expected) = meta.cluster_id else { return Ok(()) };
        for name in meta.brokers.iter().map(|b| format!("{}:{}", b.host, b.port)) {
            let ask = |cluster: &mut Self| cluster.metadata_from(cluster.resolve(&name)?[0], &[]);
            // A broker that cannot be reached is reported when it is needed.
            let found = self.within(CLUSTER_ID_TIMEOUT, ask).ok().and_then(|meta| meta.cluster_id);
            if let Some(found) = found.filter(|found| *found != expected) {
                return Err(ClusterError::Topic(format!(
                    "the broker at {} belongs to cluster {expected}, but advertises {name}, which belongs to cluster \
                     {found}; correct its advertised.listeners",
                    self.bootstrap
                )));
            }
        }
        Ok(())
    }

    /// The current leader of each of `placed`, if it has one. Calls rotate over the brokers, so that a broker
    /// with stale metadata delays a client only once, and a frozen one only briefly.
    pub fn leaders(
        &mut self,
        topics: &[String],
        placed: &[Placed],
    ) -> Result<Vec<Option<SocketAddr>>, ClusterError> {
        if self.brokers.is_empty() {
            self.brokers = self.access.addresses();
        }
        let prompt = (0..self.brokers.len()).find_map(|_| {
            self.rotation += 1;
            let next = self.brokers[self.rotation % self.brokers.len()];
            self.within(PROMPT_METADATA_TIMEOUT, |cluster| cluster.metadata_from(next, topics)).ok()
        });
        let meta = match prompt {
            Some(meta) => meta,
            None => self.metadata(topics)?,
        };
        // The host name of a broker that has just stopped may not resolve.
        let resolved = |b: &Broker| Some((b.node, self.resolve(&format!("{}:{}", b.host, b.port)).ok()?[0]));
        let addresses: BTreeMap<i32, SocketAddr> = meta.brokers.iter().filter_map(resolved).collect();
        self.brokers = addresses.values().copied().collect();
        let mut leaders = HashMap::new();
        for topic in meta.topics.iter().filter(|topic| topic.error == error::NONE) {
            for p in &topic.partitions {
                leaders.insert((&topic.name, p.index), addresses.get(&p.leader).copied());
            }
        }
        Ok(placed.iter().map(|p| leaders.get(&(&topics[p.topic], p.partition)).copied().flatten()).collect())
    }

    /// Updates the leaders in `placed`; a partition without one keeps its last. True if any has changed.
    pub fn relocate(&mut self, topics: &[String], placed: &mut [Placed]) -> Result<bool, ClusterError> {
        let leaders = self.leaders(topics, placed)?;
        Ok(update_leaders(placed, &leaders))
    }

    /// The producer id and epoch of a new producer, or of a transactional one.
    pub fn init_producer_id(
        &mut self,
        transactional: Option<&Transactional>,
    ) -> Result<(i64, i16), ClusterError> {
        let id = transactional.map(|transactional| transactional.id.as_str());
        self.retry_until_coordinator("InitProducerId", |cluster| {
            let encode = |correlation| request::init_producer_id(correlation, id);
            let ask = |cluster: &mut Self, address| {
                cluster.call(address, wire::INIT_PRODUCER_ID, encode, response::init_producer_id)
            };
            let answer = match transactional {
                Some(transactional) => ask(cluster, transactional.coordinator)?,
                None => cluster.call_any_broker(ask)?,
            };
            Ok((answer.0, (answer.1, answer.2)))
        })
    }

    /// The transaction coordinator of the transactional id `id`.
    pub fn find_coordinator(&mut self, id: &str) -> Result<SocketAddr, ClusterError> {
        let (host, port) =
            self.retry_until_coordinator(&format!("FindCoordinator of transactional id {id}"), |cluster| {
                let encode = |correlation| request::find_coordinator(correlation, id);
                let answer = cluster.call_any_broker(|cluster, address| {
                    cluster.call(address, wire::FIND_COORDINATOR, encode, response::find_coordinator)
                })?;
                Ok((answer.0, (answer.1, answer.2)))
            })?;
        Ok(self.resolve(&format!("{host}:{port}"))?[0])
    }

    /// Retries `ask` until the coordinator is available. `ask` returns an error code and its result.
    fn retry_until_coordinator<T>(
        &mut self,
        api: &str,
        mut ask: impl FnMut(&mut Self) -> Result<(i16, T), ClusterError>,
    ) -> Result<T, ClusterError> {
        let deadline = Instant::now() + COORDINATOR_TIMEOUT;
        loop {
            let (code, answer) = ask(self)?;
            match code {
                error::NONE => return Ok(answer),
                error::COORDINATOR_LOAD_IN_PROGRESS
                | error::COORDINATOR_NOT_AVAILABLE
                | error::NOT_COORDINATOR
                | error::CONCURRENT_TRANSACTIONS
                    if Instant::now() < deadline =>
                {
                    self.pause(Duration::from_millis(100))?;
                }
                _ => return Err(refused(api.to_string(), code, "")),
            }
        }
    }

    /// Like [`Cluster::offsets`], but follows leader changes, and waits up to `wait_max` for new or restarted
    /// leaders to respond.
    pub fn offsets_with_retries(
        &mut self,
        topics: &[String],
        placed: &mut [Placed],
        spec: OffsetSpec,
        wait_max: Duration,
    ) -> Result<Vec<i64>, ClusterError> {
        let deadline = Instant::now() + wait_max;
        loop {
            let failure = match self.offsets(topics, placed, spec) {
                Ok(offsets) => return Ok(offsets),
                Err(failure) => failure,
            };
            let Ok(has_moved) = self.relocate(topics, placed) else { return Err(failure) };
            if Instant::now() >= deadline || !self.is_retriable_failure(&failure) {
                return if has_moved { self.offsets(topics, placed, spec) } else { Err(failure) };
            }
            self.pause(Duration::from_millis(50))?;
        }
    }

    /// Whether this failure is retriable, because an election or a leader's startup can end it.
    fn is_retriable_failure(&self, failure: &ClusterError) -> bool {
        match failure {
            ClusterError::Refused { code, .. } => error::is_leader_change(*code),
            ClusterError::Connect { .. } | ClusterError::Io { .. } => {
                self.expects_failover && self.has_peers()
            }
            _ => false,
        }
    }

    /// The earliest or end offset of each of `placed`, in its order.
    pub fn offsets(
        &mut self,
        topics: &[String],
        placed: &[Placed],
        spec: OffsetSpec,
    ) -> Result<Vec<i64>, ClusterError> {
        let mut slots = HashMap::new();
        let mut groups: BTreeMap<SocketAddr, BTreeMap<usize, Vec<i32>>> = BTreeMap::new();
        for (slot, p) in placed.iter().enumerate() {
            slots.insert((topics[p.topic].as_str(), p.partition), slot);
            groups.entry(p.leader).or_default().entry(p.topic).or_default().push(p.partition);
        }
        let mut out = vec![0; placed.len()];
        let mut failure = None;
        for (leader, by_topic) in groups {
            let wanted: Vec<_> = by_topic.into_iter().map(|(t, p)| (topics[t].as_str(), p)).collect();
            self.call(
                leader,
                wire::LIST_OFFSETS,
                |c| request::list_offsets(c, &wanted, spec),
                |d| {
                    response::list_offsets(d, |topic, partition, code, offset| {
                        match slots.get(&(topic, partition)) {
                            Some(&slot) if code == 0 => out[slot] = offset,
                            _ => failure = Some((format!("ListOffsets of {topic}-{partition}"), code)),
                        }
                    })
                },
            )?;
        }
        match failure {
            Some((what, code)) => Err(refused(what, code, "")),
            None => Ok(out),
        }
    }
}

pub(crate) fn refused(what: String, code: i16, message: &str) -> ClusterError {
    ClusterError::Refused { what, code, message: message.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bootstrap_address_needs_no_host_and_may_name_a_protocol() {
        let addresses = [" :1", "PLAINTEXT://:2", "SSL://a:3", "[::1]:4"].map(bootstrap_address);
        assert_eq!(addresses, ["localhost:1", "localhost:2", "a:3", "[::1]:4"]);
    }
}
