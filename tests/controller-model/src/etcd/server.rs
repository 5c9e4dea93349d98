//! etcd's members on a simulated network, and the faults that a test can inflict on them.

use std::cell::{Cell, Ref, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::io::ListenOptions;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_runtime::first_of;

use super::api::{Error, NO_LEADER, TIMED_OUT};
use super::http::{Connection, Post};
use super::keyspace::{FIRST_RAFT_INDEX, Keyspace, Space};
use super::request::{Request, Watch};

/// The interval at which etcd looks for expired leases.
const TICK: Duration = Duration::from_millis(500);

/// The cluster id of a stray member. The others' begin at 1.
const STRAY_CLUSTER_ID: u64 = u64::MAX;

/// A fault that lasts until it is ended. Faults may overlap, also equal ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdFault {
    /// The member with this index sends nothing. Afterwards it executes what it has received, also on closed connections.
    Frozen(usize),
    /// The quorum is lost, and the members have not noticed it. Requests wait, and no lease expires.
    CommitsStalled,
    /// The members know that the quorum is lost. They fail the new requests and the watches that require a leader.
    NoLeader,
    /// This host's watches get no events.
    EventsWithheld(IpAddr),
    /// The watches that are open now get no more events, as if a load balancer had given them to a member that hangs.
    OpenWatchesHang,
}

/// Data that the members can start from. The default is empty disks.
#[derive(Clone, Default)]
pub struct EtcdSnapshot(Keyspace);

impl EtcdSnapshot {
    /// The effect of `--bump-revision` with `--mark-compacted`.
    pub fn with_bumped_revision(mut self, by: i64) -> EtcdSnapshot {
        self.0.revision += by;
        self.0.raft_index_lead -= by;
        self.0.compact(self.0.revision);
        self
    }
}

/// An etcd cluster on a simulated network.
pub struct SimulatedEtcd {
    io: Io,
    keyspace: RefCell<Keyspace>,
    cluster_id: Cell<u64>,
    members: usize,
    /// A member that is a cluster of its own, and its data.
    stray: RefCell<Option<(usize, Keyspace)>>,
    /// The number of leases that stray members have granted.
    pub stray_leases: Cell<u64>,
    faults: RefCell<Vec<EtcdFault>>,
    /// The probability that a request's connection is dropped before its execution, and again after it.
    pub(crate) loss: Cell<f64>,
    /// Whether the members accept connections.
    pub(crate) is_open: Cell<bool>,
    /// The probability that a write times out, and waits for [`apply_late_write`](Self::apply_late_write).
    pub lateness: Cell<f64>,
    late_writes: RefCell<Vec<Request>>,
    /// For a canary: a late write skips its compares of the keys that contain this text.
    pub unfenced_keys: Cell<Option<&'static str>>,
    writes_received: Cell<u64>,
    news: Notify,
    pub(crate) disconnection: Notify,
}

impl SimulatedEtcd {
    /// Starts one member for each reactor and address. The reactors must run on one thread.
    pub fn start(members: &[(Io, SocketAddr)]) -> Rc<SimulatedEtcd> {
        let etcd = Rc::new(SimulatedEtcd {
            io: members[0].0.clone(),
            keyspace: RefCell::default(),
            cluster_id: Cell::new(1),
            members: members.len(),
            stray: RefCell::default(),
            stray_leases: Cell::new(0),
            faults: RefCell::default(),
            loss: Cell::new(0.0),
            is_open: Cell::new(true),
            lateness: Cell::new(0.0),
            late_writes: RefCell::default(),
            unfenced_keys: Cell::new(None),
            writes_received: Cell::new(0),
            news: Notify::new(),
            disconnection: Notify::new(),
        });
        for (member, (io, address)) in members.iter().enumerate() {
            io.spawn("accept", Rc::clone(&etcd).accept(io.clone(), member, *address)).detach();
        }
        etcd.io.spawn("expiry", Rc::clone(&etcd).expire_leases()).detach();
        etcd
    }

    pub fn begin(&self, fault: EtcdFault) {
        self.faults.borrow_mut().push(fault);
        self.news.notify_all();
    }

    pub fn end(&self, fault: EtcdFault) {
        let at = self.faults.borrow().iter().position(|other| *other == fault).expect("the fault has begun");
        self.faults.borrow_mut().remove(at);
        if fault == EtcdFault::NoLeader {
            self.keyspace.borrow_mut().restart_leases(self.io.now());
        }
        self.news.notify_all();
    }

    pub fn has_late_write(&self) -> bool {
        !self.late_writes.borrow().is_empty()
    }

    /// Executes one of the writes that have timed out, if there is one.
    pub fn apply_late_write(&self) {
        let Some(at) = (self.io.random() as usize).checked_rem(self.late_writes.borrow().len()) else {
            return;
        };
        let mut request = self.late_writes.borrow_mut().remove(at);
        if let (Request::Txn(txn), Some(text)) = (&mut request, self.unfenced_keys.get()) {
            txn.compare.retain(|compare| !compare.key.0.contains(text));
        }
        let outcome = self.execute(&request);
        tracing::info!("A late write is executed: {:.70}", outcome.unwrap_or_else(Error::json));
    }

    pub fn leases(&self) -> Vec<i64> {
        self.keyspace().leases.keys().copied().collect()
    }

    /// Discards all history.
    pub fn compact(&self) {
        self.update(|keyspace| keyspace.compact(keyspace.revision));
    }

    pub fn set_space(&self, space: Space) {
        self.keyspace.borrow_mut().space = space;
    }

    /// As by `snapshot save` and `snapshot restore`, which begins a new Raft log.
    pub fn snapshot(&self) -> EtcdSnapshot {
        let keyspace = self.keyspace().clone();
        EtcdSnapshot(Keyspace { raft_index_lead: FIRST_RAFT_INDEX - keyspace.revision, ..keyspace })
    }

    /// A snapshot with the Raft log.
    pub fn copy_of_disks(&self) -> EtcdSnapshot {
        EtcdSnapshot(self.keyspace().clone())
    }

    /// Restarts all members from a snapshot. Its leases are alive again.
    pub fn restore(&self, mut snapshot: EtcdSnapshot) {
        self.disconnection.notify_all();
        self.late_writes.take();
        snapshot.0.restart_leases(self.io.now());
        self.keyspace.replace(snapshot.0);
    }

    /// As after a restore with other peer URLs, or another cluster token.
    pub fn change_cluster_id(&self) {
        self.disconnection.notify_all();
        self.cluster_id.update(|id| id + 1);
    }

    /// Restarts one member as a cluster of its own with this data, or with `None` puts it back. All clients reconnect.
    pub fn set_stray(&self, stray: Option<(usize, EtcdSnapshot)>) {
        self.disconnection.notify_all();
        self.stray.replace(stray.map(|(member, snapshot)| (member, snapshot.0)));
    }

    /// The number of requests that could have changed a key or the set of leases.
    pub fn writes_received(&self) -> u64 {
        self.writes_received.get()
    }

    pub(crate) fn keyspace(&self) -> Ref<'_, Keyspace> {
        self.keyspace.borrow()
    }

    /// Changes the keyspace, and wakes the watches if that concerns them.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Keyspace) -> T) -> T {
        let keyspace = &mut *self.keyspace.borrow_mut();
        let (before, output) = (keyspace.revision, change(keyspace));
        if keyspace.revision != before {
            self.news.notify_all();
        }
        output
    }

    fn execute(&self, request: &Request) -> Result<String, Error> {
        self.update(|keyspace| keyspace.execute(request, self.io.now(), (self.io.random() >> 1) as i64))
    }

    fn has(&self, fault: EtcdFault) -> bool {
        self.faults.borrow().contains(&fault)
    }

    fn has_quorum(&self) -> bool {
        !self.has(EtcdFault::CommitsStalled) && !self.has(EtcdFault::NoLeader)
    }

    fn chance(&self, probability: f64) -> bool {
        ((self.io.random() % 1_000_000) as f64) < probability * 1e6
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.news.notified().await;
        }
    }

    async fn expire_leases(self: Rc<Self>) {
        loop {
            self.io.sleep(TICK).await;
            if self.has_quorum() {
                self.update(|keyspace| keyspace.expire_leases(self.io.now()));
            }
        }
    }

    async fn accept(self: Rc<Self>, io: Io, member: usize, address: SocketAddr) {
        let options = ListenOptions { backlog: 64, ..ListenOptions::default() };
        let (listener, _) = io.driver().listen(address, options).expect("a member's address is free");
        while let Ok((socket, peer)) = io.accept(listener).await {
            let (etcd, connection) = (Rc::clone(&self), Connection(socket));
            let task = async move {
                let requests = async {
                    while etcd.is_open.get() && etcd.serve(member, &connection, peer.ip()).await.is_some() {}
                };
                first_of(etcd.disconnection.notified(), requests).await;
            };
            io.spawn("connection", task).detach();
        }
    }

    /// Serves one request. Returns `None` when the connection ends.
    async fn serve(&self, member: usize, connection: &Connection, peer: IpAddr) -> Option<()> {
        let post = connection.receive().await.filter(|_| !self.chance(self.loss.get()))?;
        self.until(|| !self.has(EtcdFault::Frozen(member))).await;
        let outcome = if post.path == "/v3/cluster/member/list" {
            let ids = (0..self.members).filter(|other| self.is_stray(*other) == self.is_stray(member));
            let members = Vec::from_iter(ids.map(|other| format!(r#"{{"ID":"{}"}}"#, other + 1)));
            Ok(format!(r#"{{"members":[{}]}}"#, members.join(",")))
        } else if let Some(outcome) = self.serve_as_stray(member, &post) {
            outcome
        } else if post.requires_leader && self.has(EtcdFault::NoLeader) {
            Err(NO_LEADER)
        } else if post.path == "/v3/watch" {
            return self.watch(member, connection, peer, &post).await;
        } else {
            self.propose(Request::parse(&post.path, &post.body)).await
        };
        self.until(|| !self.has(EtcdFault::Frozen(member))).await;
        match outcome {
            _ if self.chance(self.loss.get()) => None,
            Ok(body) => connection.respond(200, &self.signed(member, &body)).await,
            Err(error) => connection.respond(error.0, &error.json()).await,
        }
    }

    fn is_stray(&self, member: usize) -> bool {
        self.stray.borrow().as_ref().is_some_and(|(stray, _)| *stray == member)
    }

    /// Adds the member's identity to a response's header.
    fn signed(&self, member: usize, body: &str) -> String {
        let cluster_id = if self.is_stray(member) { STRAY_CLUSTER_ID } else { self.cluster_id.get() };
        let header =
            format!(r#""header":{{"cluster_id":"{cluster_id}","member_id":"{}","revision""#, member + 1);
        body.replacen(r#""header":{"revision""#, &header, 1)
    }

    /// `None` if the member is not the stray one. That has a quorum by itself, and ends a watch after its first line.
    fn serve_as_stray(&self, member: usize, post: &Post) -> Option<Result<String, Error>> {
        let mut stray = self.stray.borrow_mut();
        let (_, keyspace) = stray.as_mut().filter(|(stray, _)| *stray == member)?;
        if post.path == "/v3/watch" {
            return Some(Ok(keyspace.create_watch(&mut Watch::parse(&post.body))));
        }
        let request = Request::parse(&post.path, &post.body);
        self.stray_leases.update(|count| count + u64::from(matches!(request, Request::Grant(_))));
        Some(keyspace.execute(&request, self.io.now(), (self.io.random() >> 1) as i64))
    }

    async fn propose(&self, request: Request) -> Result<String, Error> {
        self.writes_received.update(|count| count + u64::from(request.is_write()));
        self.until(|| self.has_quorum()).await;
        if request.is_write() && self.chance(self.lateness.get()) {
            self.late_writes.borrow_mut().push(request);
            return Err(TIMED_OUT);
        }
        self.execute(&request)
    }

    async fn watch(&self, member: usize, connection: &Connection, peer: IpAddr, post: &Post) -> Option<()> {
        let mut watch = Watch::parse(&post.body);
        let created = self.keyspace().create_watch(&mut watch);
        let is_spared = self.has(EtcdFault::OpenWatchesHang);
        connection.begin_stream(&self.signed(member, &created)).await?;
        loop {
            self.until(|| !self.has(EtcdFault::Frozen(member))).await;
            if post.requires_leader && self.has(EtcdFault::NoLeader) {
                return connection.end_stream(&NO_LEADER.line()).await;
            }
            let hangs = !is_spared && self.has(EtcdFault::OpenWatchesHang);
            let line = if hangs || self.has(EtcdFault::EventsWithheld(peer)) {
                None
            } else {
                self.keyspace().poll_watch(&mut watch)
            };
            match line {
                Some(_) if self.chance(self.loss.get()) => return None,
                Some(line) => connection.continue_stream(&self.signed(member, &line)).await?,
                None => self.news.notified().await,
            }
        }
    }
}
