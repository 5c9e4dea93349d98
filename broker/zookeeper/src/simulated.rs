//! A ZooKeeper server on a simulated network, so that tests run the real client.
//!
//! It implements the protocol, session timeouts and watches. On request it drops connections, before or after it applies a request,
//! and requires SASL authentication on each connection.

#![expect(clippy::unwrap_used, reason = "a test fixture: a mistake in it ends the test")]

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::io::{ListenOptions, Monotonic};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Notify;
use thalweg_net::Transport;
use thalweg_node_store::{Change, CreateMode, Created, Op, OpReply, Stat, StoreError};
use thalweg_security::digest_md5::{Exchange, Login, directives};

use super::error::code_of;
use super::jute::{Reader, Writer};
use super::request::{Access, kind, xid};
use super::transport::Frames;
use super::tree::Tree;

struct Session {
    timeout: Duration,
    last_heard: Monotonic,
    /// The session's current connection.
    connection: u64,
    /// The frames that are waiting to be sent to the client.
    outbox: Vec<Bytes>,
    /// The session is closed once its last response has been sent.
    closed: bool,
    data: BTreeSet<String>,
    children: BTreeSet<String>,
    /// Whether the session's connection has authenticated.
    is_authenticated: bool,
}

/// A ZooKeeper server on a simulated network.
pub struct SimulatedZooKeeper {
    io: Io,
    pub tree: RefCell<Tree>,
    sessions: RefCell<BTreeMap<i64, Session>>,
    next: Cell<i64>,
    /// The probability that a request drops its connection.
    pub loss: Cell<f64>,
    /// Whether the server accepts connections.
    pub open: Cell<bool>,
    /// The delay of the response to a handshake that arrives now.
    pub handshake_delay: Cell<Duration>,
    /// The required login. None: no authentication is required.
    pub login: RefCell<Option<Login>>,
    /// The ACLs with which nodes were created.
    pub access: RefCell<BTreeMap<String, Access>>,
    /// The nodes that clients have read, and the names in their listings.
    pub nodes_read: Cell<usize>,
    output_ready: Notify,
}

impl SimulatedZooKeeper {
    pub fn start(io: &Io, address: SocketAddr) -> Rc<SimulatedZooKeeper> {
        let server = Rc::new(SimulatedZooKeeper {
            io: io.clone(),
            tree: RefCell::default(),
            sessions: RefCell::default(),
            next: Cell::new(1),
            loss: Cell::new(0.0),
            open: Cell::new(true),
            handshake_delay: Cell::default(),
            login: RefCell::default(),
            access: RefCell::default(),
            nodes_read: Cell::default(),
            output_ready: Notify::new(),
        });
        let (listener, _) =
            io.driver().listen(address, ListenOptions { backlog: 64, ..ListenOptions::default() }).unwrap();
        let accepting = Rc::clone(&server);
        io.spawn("accept", async move {
            while let Ok((socket, _)) = accepting.io.accept(listener).await {
                let connection = Rc::clone(&accepting).serve(Rc::new(Transport::Plain(socket)));
                accepting.io.spawn("connection", async move { drop(connection.await) }).detach();
            }
        })
        .detach();
        let expiring = Rc::clone(&server);
        io.spawn("expiry", async move {
            loop {
                expiring.io.sleep(Duration::from_millis(100)).await;
                expiring.expire();
            }
        })
        .detach();
        server
    }

    fn next(&self) -> i64 {
        self.next.replace(self.next.get() + 1)
    }

    fn loses(&self) -> bool {
        ((self.io.random() % 1_000_000) as f64) < self.loss.get() * 1e6
    }

    pub fn sessions(&self) -> Vec<i64> {
        self.sessions.borrow().keys().copied().collect()
    }

    /// Applies a write of another client.
    pub fn change(&self, ops: &[Op]) {
        self.tree.borrow_mut().multi(i64::MAX, ops).unwrap();
        self.publish();
    }

    /// Expires a session.
    pub fn end_session(&self, session: i64) {
        self.sessions.borrow_mut().remove(&session);
        self.tree.borrow_mut().end_session(session);
        self.publish();
    }

    fn expire(&self) {
        let now = self.io.now();
        let silent = |session: &Session| now.since(session.last_heard) > session.timeout;
        let silent: Vec<i64> =
            self.sessions.borrow().iter().filter(|(_, there)| silent(there)).map(|(id, _)| *id).collect();
        silent.into_iter().for_each(|session| self.end_session(session));
    }

    /// Breaks every connection; the sessions stay.
    pub fn disconnect(&self) {
        self.sessions.borrow_mut().values_mut().for_each(|session| session.connection = 0);
        self.output_ready.notify_all();
    }

    /// Fires the watches of the nodes that have changed.
    fn publish(&self) {
        let changes = std::mem::take(&mut self.tree.borrow_mut().changes);
        let zxid = self.tree.borrow().zxid;
        for (path, change) in changes {
            for session in self.sessions.borrow_mut().values_mut() {
                let watching =
                    if change == Change::Children { &mut session.children } else { &mut session.data };
                if watching.remove(&path) {
                    session.outbox.push(event(zxid, &path, change));
                }
            }
        }
        self.output_ready.notify_all();
    }

    async fn serve(self: Rc<Self>, socket: Rc<Transport>) -> io::Result<()> {
        let mut frames = Frames::new(Rc::clone(&socket));
        let hello = frames.next().await?;
        if !self.open.get() {
            return Ok(());
        }
        let delay = self.handshake_delay.get();
        if !delay.is_zero() {
            self.io.sleep(delay).await;
        }
        let connection = self.next() as u64;
        let (response, id) = self.handle_handshake(&hello, connection).map_err(io::Error::other)?;
        socket.send_counting(vec![framed(&response)], |_| ()).await?;
        let Some(id) = id else { return Ok(()) };
        let reading = Rc::clone(&self);
        let _reader = self.io.spawn("reader", async move {
            drop(reading.read(id, connection, &mut frames).await);
            reading.leave(id, connection);
        });
        self.write(id, connection, &socket).await
    }

    /// Handles the end of a connection. The session may already have another one.
    fn leave(&self, id: i64, connection: u64) {
        if let Some(session) =
            self.sessions.borrow_mut().get_mut(&id).filter(|there| there.connection == connection)
        {
            session.connection = 0;
        }
        self.output_ready.notify_all();
    }

    async fn write(&self, id: i64, connection: u64, socket: &Transport) -> io::Result<()> {
        loop {
            let output_ready = self.output_ready.notified();
            let (outbox, closed) = match self.sessions.borrow_mut().get_mut(&id) {
                Some(session) if session.connection == connection => {
                    (std::mem::take(&mut session.outbox), session.closed)
                }
                _ => return Ok(()),
            };
            if outbox.is_empty() {
                output_ready.await;
                continue;
            }
            socket.send_counting(outbox, |_| ()).await?;
            if closed {
                self.sessions.borrow_mut().remove(&id);
                return Ok(());
            }
        }
    }

    async fn read(&self, id: i64, connection: u64, frames: &mut Frames) -> io::Result<()> {
        loop {
            let frame = frames.next().await?;
            if !self.is_current(id, connection) || self.loses() {
                return Ok(());
            }
            // A request that follows the close would leave an ephemeral node without a session.
            if self.sessions.borrow()[&id].closed {
                continue;
            }
            let response = self.respond(id, &frame).map_err(io::Error::other)?;
            self.publish();
            if self.loses() {
                return Ok(());
            }
            if let Some(session) = self.sessions.borrow_mut().get_mut(&id) {
                session.last_heard = self.io.now();
                session.outbox.push(framed(&response));
            }
            self.output_ready.notify_all();
        }
    }

    fn is_current(&self, id: i64, connection: u64) -> bool {
        self.sessions.borrow().get(&id).is_some_and(|session| session.connection == connection)
    }

    fn handle_handshake(&self, hello: &[u8], connection: u64) -> Result<(Vec<u8>, Option<i64>), StoreError> {
        let from = &mut Reader::new(hello);
        let (_, _, timeout_ms) = (from.int()?, from.long()?, from.int()?);
        let (id, password) = (from.long()?, from.buffer()?.to_vec());
        let mut sessions = self.sessions.borrow_mut();
        let known = sessions.get(&id).is_some_and(|session| !session.closed) && password == id.to_be_bytes();
        let mut to = Writer::default();
        if id != 0 && !known {
            to.int(0).int(0).long(0).buffer(&[0; 16]).bool(false);
            return Ok((to.into_bytes(), None));
        }
        let id = if known { id } else { self.next() };
        let session = sessions.entry(id).or_insert_with(|| Session {
            timeout: Duration::from_millis(timeout_ms.unsigned_abs().into()),
            last_heard: self.io.now(),
            connection,
            outbox: Vec::new(),
            closed: false,
            data: BTreeSet::new(),
            children: BTreeSet::new(),
            is_authenticated: false,
        });
        session.is_authenticated = false;
        (session.last_heard, session.connection) = (self.io.now(), connection);
        session.outbox.clear();
        session.data.clear();
        session.children.clear();
        to.int(0).int(timeout_ms).long(id).buffer(&id.to_be_bytes()).bool(false);
        Ok((to.into_bytes(), Some(id)))
    }

    fn respond(&self, id: i64, frame: &[u8]) -> Result<Vec<u8>, StoreError> {
        let from = &mut Reader::new(frame);
        let (number, kind) = (from.int()?, from.int()?);
        self.tree.borrow_mut().now_ms = self.io.wall_clock_ms();
        let done = self.perform(id, kind, from);
        let mut to = Writer::default();
        to.int(number).long(self.tree.borrow().zxid);
        to.int(done.as_ref().err().map_or(0, |error| code_of(*error)));
        let mut bytes = to.into_bytes();
        bytes.extend(done.unwrap_or_default());
        Ok(bytes)
    }

    fn perform(&self, id: i64, kind: i32, from: &mut Reader<'_>) -> Result<Vec<u8>, StoreError> {
        let mut to = Writer::default();
        if kind != kind::SASL && self.login.borrow().is_some() && !self.is_session_authenticated(id) {
            return Err(StoreError::NoAuth);
        }
        match kind {
            kind::PING => {}
            kind::SASL => {
                to.buffer(&self.log_in(id, from.buffer()?)?);
            }
            kind::SYNC => {
                to.text(&from.text()?);
            }
            kind::CLOSE => {
                self.tree.borrow_mut().end_session(id);
                if let Some(session) = self.sessions.borrow_mut().get_mut(&id) {
                    session.closed = true;
                }
            }
            kind::SET_WATCHES => self.watch_again(id, from)?,
            kind::EXISTS | kind::GET | kind::CHILDREN => self.read_node(id, kind, from, &mut to)?,
            kind::MULTI => {
                let mut ops = Vec::new();
                loop {
                    let (kind, last, _) = (from.int()?, from.bool()?, from.int()?);
                    if last {
                        break;
                    }
                    ops.push(self.decode(id, kind, from)?);
                }
                match self.tree.borrow_mut().multi(id, &ops) {
                    Ok(replies) => {
                        for (op, reply) in ops.iter().zip(replies) {
                            to.int(super::request::kind_of(op)).bool(false).int(0);
                            encode(&reply, &mut to);
                        }
                    }
                    Err(failure) => {
                        for at in 0..ops.len() {
                            let code = match at.cmp(&failure.at.unwrap()) {
                                std::cmp::Ordering::Less => 0,
                                std::cmp::Ordering::Equal => code_of(failure.error),
                                std::cmp::Ordering::Greater => code_of(StoreError::Inconsistent),
                            };
                            to.int(kind::ERROR).bool(false).int(code).int(code);
                        }
                    }
                }
                to.int(kind::ERROR).bool(true).int(-1);
            }
            _ => {
                let op = self.decode(id, kind, from)?;
                let done = self.tree.borrow_mut().multi(id, &[op]).map_err(|failure| failure.error)?;
                encode(&done[0], &mut to);
            }
        }
        Ok(to.into_bytes())
    }

    fn is_session_authenticated(&self, id: i64) -> bool {
        self.sessions.borrow().get(&id).is_some_and(|session| session.is_authenticated)
    }

    /// Responds to an empty token with a challenge, and to the correct digest with a proof.
    fn log_in(&self, id: i64, message: &[u8]) -> Result<Vec<u8>, StoreError> {
        let nonce = format!("of session {id}");
        let Some(login) = self.login.borrow().clone() else { return Ok(Vec::new()) };
        if message.is_empty() {
            let challenge = format!(
                "realm=\"zk-sasl-md5\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess,qop=\"auth\""
            );
            return Ok(challenge.into_bytes());
        }
        let mut given = directives(message).ok_or(StoreError::Malformed)?;
        let mut take = |name: &str| given.remove(name).ok_or(StoreError::Malformed);
        let (user, response) = (take("username")?, take("response")?);
        let (realm, client_nonce, uri) = (take("realm")?, take("cnonce")?, take("digest-uri")?);
        let exchange = Exchange { login, realm, nonce, client_nonce, uri };
        if user != exchange.login.user || response != exchange.proof("AUTHENTICATE") {
            return Err(StoreError::NoAuth);
        }
        self.sessions.borrow_mut().get_mut(&id).ok_or(StoreError::SessionExpired)?.is_authenticated = true;
        Ok(format!("rspauth={}", exchange.proof("")).into_bytes())
    }

    fn decode(&self, id: i64, kind: i32, from: &mut Reader<'_>) -> Result<Op, StoreError> {
        let path = from.text()?;
        Ok(match kind {
            kind::CREATE => {
                let data = from.buffer()?.to_vec();
                let entries: Result<Vec<_>, StoreError> =
                    (0..from.int()?).map(|_| Ok((from.int()?, from.text()?, from.text()?))).collect();
                let entries = entries?;
                let is_meant = |access: &Access| {
                    let known = access.entries().iter();
                    known
                        .map(|(rights, scheme, name)| (*rights, scheme.to_string(), name.to_string()))
                        .eq(entries.clone())
                };
                let all = [Access::Everybody, Access::CreatorAndReaders, Access::Creator];
                let access = all.into_iter().find(is_meant).unwrap();
                if access != Access::Everybody && !self.is_session_authenticated(id) {
                    return Err(StoreError::InvalidAcl);
                }
                self.access.borrow_mut().insert(path.clone(), access);
                let modes = [CreateMode::Persistent, CreateMode::Ephemeral, CreateMode::PersistentSequential];
                Op::Create { path, data, mode: modes[from.int()? as usize] }
            }
            kind::SET => Op::Set { path, data: from.buffer()?.to_vec(), version: from.int()? },
            kind::DELETE => Op::Delete { path, version: from.int()? },
            kind::CHECK => Op::Check { path, version: from.int()? },
            _ => return Err(StoreError::Malformed),
        })
    }

    fn read_node(
        &self,
        id: i64,
        kind: i32,
        from: &mut Reader<'_>,
        to: &mut Writer,
    ) -> Result<(), StoreError> {
        let (path, watch) = (from.text()?, from.bool()?);
        let tree = self.tree.borrow();
        let found = tree.get(&path);
        if watch
            && (found.is_some() || kind == kind::EXISTS)
            && let Some(session) = self.sessions.borrow_mut().get_mut(&id)
        {
            let watching = if kind == kind::CHILDREN { &mut session.children } else { &mut session.data };
            watching.insert(path.clone());
        }
        self.nodes_read.update(|count| count + 1);
        let (data, stat) = found.ok_or(StoreError::NoNode)?;
        match kind {
            kind::CHILDREN => {
                let children = tree.children(&path);
                self.nodes_read.update(|count| count + children.len());
                to.int(children.len() as i32);
                for child in children {
                    to.text(&child);
                }
            }
            kind::GET => {
                to.buffer(data);
            }
            _ => {}
        }
        put_stat(&stat, to);
        Ok(())
    }

    fn watch_again(&self, id: i64, from: &mut Reader<'_>) -> Result<(), StoreError> {
        let seen = from.long()?;
        let (data, missing, children) = (from.texts()?, from.texts()?, from.texts()?);
        let tree = self.tree.borrow();
        let mut sessions = self.sessions.borrow_mut();
        let Some(session) = sessions.get_mut(&id) else { return Ok(()) };
        for path in data {
            match tree.get(&path) {
                None => session.outbox.push(event(tree.zxid, &path, Change::Deleted)),
                Some((_, stat)) if stat.mzxid > seen => {
                    session.outbox.push(event(tree.zxid, &path, Change::Data));
                }
                Some(_) => {
                    session.data.insert(path);
                }
            }
        }
        for path in missing {
            if tree.get(&path).is_some() {
                session.outbox.push(event(tree.zxid, &path, Change::Created));
            } else {
                session.data.insert(path);
            }
        }
        // The tree does not record when children changed. A spurious event is allowed.
        for path in children {
            session.outbox.push(event(tree.zxid, &path, Change::Children));
        }
        Ok(())
    }
}

fn framed(body: &[u8]) -> Bytes {
    let mut to = Writer::default();
    to.buffer(body);
    to.into_bytes().into()
}

fn event(zxid: i64, path: &str, change: Change) -> Bytes {
    let number = match change {
        Change::Created => 1,
        Change::Deleted => 2,
        Change::Data => 3,
        Change::Children => 4,
    };
    let mut to = Writer::default();
    to.int(xid::EVENT).long(zxid).int(0).int(number).int(3).text(path);
    framed(&to.into_bytes())
}

fn put_stat(stat: &Stat, to: &mut Writer) {
    to.long(stat.czxid).long(stat.mzxid).long(stat.created_ms).long(0).int(stat.version);
    to.int(stat.child_changes).int(0).long(stat.owner).int(0).int(0).long(0);
}

fn encode(reply: &OpReply, to: &mut Writer) {
    match reply {
        OpReply::Created(Created { path }) => {
            to.text(path);
        }
        OpReply::Set(stat) => put_stat(stat, to),
        OpReply::Done => {}
    }
}
