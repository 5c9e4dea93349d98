//! Connections: accepted on shard 0, each served by one task on the least loaded shard.
//!
//! ```text
//! acceptor (shard 0) -> admission -> mesh -> serve: inbox -> dispatch -> pipeline -> send
//! ```
//! Limits that apply here: `socket.request.max.bytes` per request, a budget of request memory per shard, the
//! unsent response bytes per connection, and `max.connections` and related settings. See `crate::bounds`.

mod acceptor;
mod admission;
mod budget;
mod coalescing;
mod deferral;
mod end;
mod eviction;
mod foreign_protocol;
mod inbox;
mod login;
mod pipeline;
mod relocation;
mod request_waker;
mod send;
mod serve;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use slab::Slab;
use thalweg_engine_core::io::SocketId;
use thalweg_engine_core::reactor::sync::{Latch, Notify, Semaphore, WaitGroup};
use thalweg_engine_core::reactor::{Socket, Task};
use thalweg_statistics::{Counters, Statistics};

use acceptor::Acceptor;
pub(crate) use acceptor::{ListenError, bound_addresses, listen, probe};
use admission::{Admission, Ticket};
use budget::RequestBudget;
use end::End;
pub(crate) use eviction::{close_excess, close_removed};
use relocation::{ConnectionState, PendingInput};
use serve::Outcome;
use thalweg_metadata::Metadata;
use thalweg_metrics::ClientMeter;
use thalweg_metrics::ConnectionCounts;
use thalweg_net::LogLimiter;
use thalweg_runtime::{BlockingWorker, Shard};
use thalweg_share::SharePartitions;

use crate::api::k01_fetch::FetchSessions;
use crate::api::{Client, ShardAffinity};
use crate::bounds::HANDSHAKE_TIMEOUT;
use crate::bounds::{DRAIN_TIMEOUT, SHARD_LOGIN_BYTES, SHARD_REQUEST_BYTES, TLS_CLOSE_TIMEOUT};
use crate::dispatch::Dispatcher;
use crate::quota::QuotaState;
use crate::response_memory::ResponseMemory;
use crate::security::ActiveListener;
use crate::security::{Encryption, Transport};
use thalweg_config::BrokerConfig;

/// The limiter is shared by all shards, because they write to one log.
static LOG_LIMITER: LogLimiter = LogLimiter::new();

/// The connections of one shard, and the state that they share.
pub(crate) struct Connections {
    shard: Rc<Shard>,
    config: Arc<BrokerConfig>,
    metadata: Arc<Metadata>,
    dispatcher: Rc<Dispatcher>,
    counters: Arc<Counters>,
    client_meter: Rc<ClientMeter>,
    statistics: Option<Rc<Statistics>>,
    fetch_sessions: Rc<FetchSessions>,
    share_partitions: Rc<SharePartitions>,
    /// Computes the TLS handshakes of this shard's clients.
    handshakes: BlockingWorker,
    last_connection_id: Cell<u64>,
    budget: Rc<RequestBudget>,
    /// A separate budget, so that unauthenticated clients cannot take memory from authenticated ones.
    login_budget: Rc<RequestBudget>,
    response_memory: Rc<ResponseMemory>,
    /// Lets only one connection at a time copy a large receive buffer to a larger one.
    moving: Semaphore,
    admission: Admission,
    /// Whether client requests are held because this broker has no metadata yet.
    holds_clients: Cell<bool>,
    admitted: Latch,
    closing: Latch,
    open: WaitGroup,
    encrypted: [(Encryption, WaitGroup); 2],
    served: RefCell<Slab<Served>>,
    acceptors: RefCell<Vec<Acceptor>>,
    limits_changed: Notify,
}

/// A connection of this shard. Dropping it closes the connection.
struct Served {
    client: Rc<Client>,
    task: Task<()>,
}

/// Ends the share sessions of a connection when dropped, however the connection ends.
struct ShareSessionGuard {
    /// None once the connection has moved to another shard.
    share_partitions: Option<Rc<SharePartitions>>,
    connection_id: u64,
}

impl Drop for ShareSessionGuard {
    fn drop(&mut self) {
        if let Some(share_partitions) = &self.share_partitions {
            share_partitions.disconnect(self.connection_id);
        }
    }
}

/// A connection that is being handed to a shard, by the acceptor or by the shard that served it until now.
struct Arrival {
    socket: SocketId,
    peer: SocketAddr,
    listener: Arc<ActiveListener>,
    connection_id: u64,
    ticket: Ticket,
    carried: Option<Box<ConnectionState>>,
}

/// The dependencies of [`Connections`].
pub(crate) struct Dependencies {
    pub config: Arc<BrokerConfig>,
    pub metadata: Arc<Metadata>,
    pub dispatcher: Dispatcher,
    pub counters: Arc<Counters>,
    pub client_meter: Rc<ClientMeter>,
    pub statistics: Option<Rc<Statistics>>,
    pub fetch_sessions: Rc<FetchSessions>,
    pub share_partitions: Rc<SharePartitions>,
    pub response_memory: Rc<ResponseMemory>,
}

impl Deref for Connections {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl ConnectionCounts for Connections {
    fn open(&self) -> usize {
        self.open.members()
    }

    fn open_by_listener(&self) -> BTreeMap<String, usize> {
        let (served, mut open) = (self.served.borrow(), BTreeMap::<&str, usize>::new());
        for (_, served) in served.iter() {
            *open.entry(&served.client.listener.name).or_default() += 1;
        }
        open.into_iter().map(|(listener, count)| (listener.to_owned(), count)).collect()
    }

    fn encrypted(&self) -> [(Encryption, usize); 2] {
        self.encrypted.each_ref().map(|(by, connections)| (*by, connections.members()))
    }

    fn unsent_bytes(&self) -> usize {
        self.response_memory.queued_bytes()
    }
}

impl Connections {
    pub(crate) fn new(shard: &Rc<Shard>, dependencies: Dependencies) -> Rc<Connections> {
        let Dependencies {
            config,
            metadata,
            dispatcher,
            counters,
            client_meter,
            statistics,
            fetch_sessions,
            share_partitions,
            response_memory,
        } = dependencies;
        let (shards, sockets_max) = (shard.shards, shard.storage.connections_max());
        let configured = config.queued_request_bytes_max.and_then(|bytes| usize::try_from(bytes).ok());
        let budget_bytes = configured.map_or(SHARD_REQUEST_BYTES, |bytes| bytes / usize::from(shards).max(1));
        shard.register(Connections {
            shard: Rc::clone(shard),
            config,
            metadata,
            dispatcher: Rc::new(dispatcher),
            counters,
            client_meter,
            statistics,
            fetch_sessions,
            share_partitions,
            handshakes: BlockingWorker::new("TLS handshake"),
            last_connection_id: Cell::new(0),
            budget: RequestBudget::new(budget_bytes),
            login_budget: RequestBudget::new(SHARD_LOGIN_BYTES),
            response_memory,
            moving: Semaphore::new(1),
            admission: Admission::new(shards, sockets_max),
            holds_clients: Cell::new(false),
            admitted: Latch::new(),
            closing: Latch::new(),
            open: WaitGroup::new(),
            encrypted: Encryption::ALL.map(|by| (by, WaitGroup::new())),
            served: RefCell::default(),
            limits_changed: Notify::new(),
            acceptors: RefCell::default(),
        })
    }

    /// Memory of the responses that the shard's connections build and have not sent yet.
    pub(crate) fn response_memory(&self) -> &Rc<ResponseMemory> {
        &self.response_memory
    }

    /// Holds every request that [needs metadata](crate::dispatch::needs_metadata) until
    /// [`admit_clients`](Self::admit_clients). Call it once, before the listeners open.
    pub(crate) fn hold_clients(&self) {
        self.holds_clients.set(true);
    }

    pub(crate) fn admit_clients(&self) {
        self.holds_clients.set(false);
        self.admitted.set();
    }

    pub(crate) fn holds_clients(&self) -> bool {
        self.holds_clients.get()
    }

    /// Resolves once [`admit_clients`](Self::admit_clients) has been called.
    pub(crate) async fn clients_admitted(&self) {
        self.admitted.wait().await;
    }

    /// A number that no other connection of this process has. Only the acceptor's shard numbers connections.
    fn next_connection_id(&self) -> u64 {
        self.last_connection_id.set(self.last_connection_id.get() + 1);
        self.last_connection_id.get()
    }

    /// The budget that a connection's requests are charged to, which differs before and after the first login.
    fn budget(&self, is_authenticated: bool) -> &Rc<RequestBudget> {
        if is_authenticated { &self.budget } else { &self.login_budget }
    }

    fn moving(&self) -> &Semaphore {
        &self.moving
    }

    /// Signals that the broker may have more connections than `max.connections`. Call it on shard 0.
    pub(crate) fn limits_changed(&self) {
        self.limits_changed.notify_all();
    }

    /// Stops accepting (on shard 0), waits at most [`DRAIN_TIMEOUT`] for running requests and unsent responses,
    /// and then closes this shard's connections.
    pub(crate) async fn shutdown(&self) {
        self.close_listeners();
        self.closing.set();
        self.served.borrow().iter().for_each(|(_, served)| served.client.gone.set());
        if self.io.timeout(DRAIN_TIMEOUT, self.open.wait()).await.is_err() {
            tracing::info!(
                connections = self.open(),
                "Closing connections whose clients did not read their pending responses before shutdown"
            );
        }
        let left = std::mem::take(&mut *self.served.borrow_mut());
        drop(left);
    }

    pub(crate) fn close_listeners(&self) {
        self.acceptors.take().iter_mut().for_each(|acceptor| acceptor.close(self));
    }
}

/// Takes over a connection that was handed to this shard.
fn adopt(connections: &Rc<Connections>, arrival: Arrival) {
    let Arrival { socket, peer, listener, connection_id, ticket, carried } = arrival;
    let socket = connections.io.adopt(socket);
    let share_partitions = Some(Rc::clone(&connections.share_partitions));
    let guard = ShareSessionGuard { share_partitions, connection_id };
    if connections.closing.is_set() || listener.is_removed() {
        return;
    }
    let carried = carried.unwrap_or_else(|| Box::new(ConnectionState::new(&connections.config, &listener)));
    let (session, dialect, input) = carried.unpack(connections);
    let (quota_state, affinity, gone) = (QuotaState::default(), ShardAffinity::default(), Latch::new());
    let last_received = Cell::new(connections.io.cached_now());
    let client = Rc::new(Client {
        connection_id,
        peer,
        listener,
        last_received,
        session,
        dialect: Cell::new(dialect),
        quota_state,
        affinity,
        gone,
    });
    let mut served = connections.served.borrow_mut();
    let (entry, served_client) = (served.vacant_entry(), Rc::clone(&client));
    let (key, here, member) = (entry.key(), Rc::clone(connections), connections.open.enter());
    let task = connections.io.spawn("connection", async move {
        let _member = member;
        run_connection(&here, socket, client, input, ticket, guard).await;
        if let Some(served) = here.served.borrow_mut().try_remove(key) {
            served.task.detach();
        }
    });
    entry.insert(Served { client: served_client, task });
}

/// Serves a connection until it ends, or hands it to the shard that it moves to.
async fn run_connection(
    connections: &Rc<Connections>,
    socket: Socket,
    client: Rc<Client>,
    input: PendingInput,
    ticket: Ticket,
    mut guard: ShareSessionGuard,
) {
    let transport = match open_transport(connections, socket, &client.listener).await {
        Ok(transport) => transport,
        Err(why) => {
            connections.counters.failed_handshakes.add(1);
            return log_end(connections, &End::Handshake(why), &client);
        }
    };
    let encrypted = &connections.encrypted;
    let _counted =
        encrypted.iter().find(|(by, _)| transport.encryption() == Some(*by)).map(|(_, group)| group.enter());
    if let Some(name) = transport.client_name() {
        client.session.certify(name.clone());
    }
    match serve::serve(Rc::clone(connections), &transport, Rc::clone(&client), input).await {
        Outcome::Ended(end) => {
            drop(guard);
            // Use a timeout, so that a client that does not read cannot delay the close.
            let _closed = connections.io.timeout(TLS_CLOSE_TIMEOUT, transport.close()).await;
            log_end(connections, &end, &client);
        }
        Outcome::Moves(to, input) => {
            if let Some(socket) = transport.into_plain() {
                guard.share_partitions = None;
                relocation::depart(connections, to, socket, &client, input, ticket);
            }
        }
    }
}

fn log_end(connections: &Connections, end: &End, client: &Client) {
    let (peer, connection) = (client.peer, client.connection_id);
    match end.warning_kind().and_then(|kind| LOG_LIMITER.due(kind, connections.io.now())) {
        Some(0) => tracing::warn!(event = "connection_closed", %peer, connection, "Connection closed: {end}"),
        Some(more) => {
            tracing::warn!(event = "connection_closed", %peer, connection, more, "Connection closed (similar messages suppressed): {end}");
        }
        None => tracing::debug!(%peer, connection, "Connection closed: {end}"),
    }
}

/// Completes the TLS handshake if the listener has TLS.
///
/// # Errors
/// If the handshake fails.
async fn open_transport(
    connections: &Connections,
    socket: Socket,
    listener: &ActiveListener,
) -> Result<Transport, String> {
    let security = listener.security();
    let Some(acceptor) = &security.tls else {
        return Ok(Transport::Plain(socket));
    };
    // A handshake needs several times the memory of a connection. The box frees it afterwards.
    let handshake = Box::pin(acceptor.accept(socket, &connections.handshakes));
    let accepted = connections.io.timeout(HANDSHAKE_TIMEOUT, handshake).await;
    accepted
        .map_err(|_elapsed| format!("the TLS handshake timed out after {} s", HANDSHAKE_TIMEOUT.as_secs()))?
}
