//! The public side of a session: calls, events, and closing.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls::ClientConfig;
use thalweg_engine_core::reactor::sync::{Notify, OneshotReceiver, OneshotSender, oneshot};
use thalweg_engine_core::reactor::{Io, Task};
use thalweg_security::digest_md5::Login;

use super::error::{MultiFailure, ZkError};
use super::jute::Reader;
use super::reply::{self, Created, OpReply, Stat};
use super::request::{self, Access, Op, kind};
use super::requirement::Requirement;
use super::watches::{Watched, Watches};
use super::{ConnectString, connection};
use crate::bounds::ZOOKEEPER_RETRY_BACKOFF;

/// The settings of a session.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub servers: ConnectString,
    /// The requested session timeout. The servers limit it to between 2 and 20 ticks.
    pub session_timeout: Duration,
    /// The TLS configuration, or None for plaintext.
    pub tls: Option<Arc<ClientConfig>>,
    /// The SASL credentials, or None for no SASL authentication.
    pub login: Option<Login>,
    /// The ACL for a new node, by its path.
    pub access: fn(&str) -> Access,
    /// The most requests in flight (`zookeeper.max.in.flight.requests`).
    pub in_flight_max: usize,
    /// An existing session to resume.
    pub resume: Option<Credentials>,
}

/// A session's id and password, which are enough to resume it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub id: i64,
    pub password: Vec<u8>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "session {:#x}", self.id)
    }
}

/// The kind of change that triggers a watch. A watch fires once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Created,
    Deleted,
    Data,
    Children,
}

/// A change of the session's state, or a watch that has fired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A connection is established. `is_new`: a new session has begun, without the ephemeral nodes and
    /// watches of an earlier one.
    Connected {
        credentials: Credentials,
        is_new: bool,
    },
    /// The connection was lost. The session may continue on another one.
    Disconnected,
    /// No server has accepted the connection, and one has rejected the SASL login for this reason. The client keeps trying.
    Refused(String),
    /// The session has expired, with its ephemeral nodes. A new one is being created.
    Expired,
    Changed {
        path: String,
        change: Change,
    },
}

/// A request, and the channel for its response.
pub(super) struct Call {
    pub(super) kind: i32,
    pub(super) body: Vec<u8>,
    /// The watch to register when the response arrives.
    pub(super) watch: Option<(Watched, String)>,
    pub(super) response: OneshotSender<Result<Bytes, ZkError>>,
}

/// The state that callers and the connection task share.
pub(super) struct Shared {
    pub(super) io: Io,
    pub(super) options: Options,
    /// The calls that have not been sent yet.
    pub(super) waiting: RefCell<VecDeque<Call>>,
    /// The calls in flight, with their xids. Responses arrive in this order.
    pub(super) in_flight: RefCell<VecDeque<(i32, Call)>>,
    /// Notified when a call is queued, or when a response frees an in-flight slot.
    pub(super) work: Notify,
    pub(super) watches: RefCell<Watches>,
    pub(super) credentials: RefCell<Credentials>,
    /// The latest transaction that this client has seen. A server that is behind it refuses the client.
    pub(super) last_zxid: Cell<i64>,
    /// The session timeout that the last server has granted.
    pub(super) negotiated_timeout: Cell<Duration>,
    pub(super) requirement: RefCell<Option<Rc<Requirement>>>,
    pub(super) closed: Cell<bool>,
    /// Why the last connection broke or could not be established.
    pub(super) last_failure: RefCell<Option<String>>,
    events: RefCell<VecDeque<Event>>,
    event_added: Notify,
}

impl Shared {
    pub(super) fn emit(&self, event: Event) {
        self.events.borrow_mut().push_back(event);
        self.event_added.notify_all();
    }

    /// Fails every call that was sent, and with `all` also the queued ones.
    pub(super) fn fail(&self, error: ZkError, all: bool) {
        let sent = std::mem::take(&mut *self.in_flight.borrow_mut());
        sent.into_iter().for_each(|(_, call)| call.response.send(Err(error)));
        if all {
            let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
            waiting.into_iter().for_each(|call| call.response.send(Err(error)));
        }
    }
}

/// A ZooKeeper session. Dropping it leaves the session to expire; [`close`](Self::close) ends it at once.
pub(crate) struct ZooKeeper {
    shared: Rc<Shared>,
    _connection: Task<()>,
}

impl ZooKeeper {
    /// Begins to connect. Calls wait until there is a session.
    pub(crate) fn start(io: &Io, options: Options) -> ZooKeeper {
        let shared = Rc::new(Shared {
            io: io.clone(),
            credentials: RefCell::new(options.resume.clone().unwrap_or_default()),
            negotiated_timeout: Cell::new(options.session_timeout),
            options,
            waiting: RefCell::default(),
            in_flight: RefCell::default(),
            work: Notify::new(),
            watches: RefCell::default(),
            last_zxid: Cell::new(0),
            requirement: RefCell::default(),
            closed: Cell::new(false),
            last_failure: RefCell::default(),
            events: RefCell::default(),
            event_added: Notify::new(),
        });
        let connection = io.spawn("zookeeper", connection::run(Rc::clone(&shared)));
        ZooKeeper { shared, _connection: connection }
    }

    /// From now on a new session is used only if `check` accepts the data of the node at `path`, or its
    /// absence. Until a server passes the check, calls wait and the reason is logged.
    pub(crate) fn require(&self, path: &str, check: impl Fn(Option<&[u8]>) -> Result<(), String> + 'static) {
        let requirement = Requirement { path: path.to_owned(), check: Box::new(check) };
        self.shared.requirement.replace(Some(Rc::new(requirement)));
    }

    /// Waits for the next event. Only one task may call this.
    pub(crate) async fn next_event(&self) -> Event {
        loop {
            let event_added = self.shared.event_added.notified();
            let event = self.shared.events.borrow_mut().pop_front();
            match event {
                Some(event) => return event,
                None => event_added.await,
            }
        }
    }

    fn call(&self, kind: i32, body: Vec<u8>, watch: Option<(Watched, &str)>) -> Response {
        let (sender, receiver) = oneshot();
        if self.shared.closed.get() {
            sender.send(Err(ZkError::Closed));
        } else {
            let watch = watch.map(|(watched, path)| (watched, path.to_owned()));
            self.shared.waiting.borrow_mut().push_back(Call { kind, body, watch, response: sender });
            self.shared.work.notify_all();
        }
        receiver
    }

    fn body(&self, op: &Op) -> Vec<u8> {
        request::single(op, self.chroot(), self.shared.options.access)
    }

    fn chroot(&self) -> &str {
        &self.shared.options.servers.chroot
    }

    /// Creates a node. Its parent must exist.
    pub(crate) fn create(&self, op: Op) -> impl Future<Output = Result<Created, ZkError>> + use<> {
        debug_assert!(matches!(op, Op::Create { .. }));
        let response = self.call(op.kind(), self.body(&op), None);
        let chroot = self.chroot().to_owned();
        async move { reply::created(&mut Reader::new(&received(response).await?), &chroot) }
    }

    /// Sets a node's data if it has this version. -1 matches any version.
    pub(crate) fn set(
        &self,
        path: &str,
        data: &[u8],
        version: i32,
    ) -> impl Future<Output = Result<Stat, ZkError>> + use<> {
        let op = Op::set(path, data, version);
        let response = self.call(op.kind(), self.body(&op), None);
        async move { reply::stat(&mut Reader::new(&received(response).await?)) }
    }

    /// Deletes a childless node if it has this version. -1 matches any version.
    pub(crate) fn delete(
        &self,
        path: &str,
        version: i32,
    ) -> impl Future<Output = Result<(), ZkError>> + use<> {
        let op = Op::Delete { path: path.to_owned(), version };
        let response = self.call(op.kind(), self.body(&op), None);
        async move { received(response).await.map(drop) }
    }

    /// The node's stat, if it exists. With `watch`, its next creation, data change or deletion is an event.
    pub(crate) fn exists(
        &self,
        path: &str,
        watch: bool,
    ) -> impl Future<Output = Result<Option<Stat>, ZkError>> + use<> {
        let body = request::read(path, watch, self.chroot());
        let response = self.call(kind::EXISTS, body, watch.then_some((Watched::Existence, path)));
        async move {
            match received(response).await {
                Ok(bytes) => reply::stat(&mut Reader::new(&bytes)).map(Some),
                Err(ZkError::NoNode) => Ok(None),
                Err(error) => Err(error),
            }
        }
    }

    /// A node's data. None if it does not exist; no watch is set then.
    pub(crate) fn get(
        &self,
        path: &str,
        watch: bool,
    ) -> impl Future<Output = Result<Option<(Vec<u8>, Stat)>, ZkError>> + use<> {
        let body = request::read(path, watch, self.chroot());
        let response = self.call(kind::GET, body, watch.then_some((Watched::Data, path)));
        async move {
            match received(response).await {
                Ok(bytes) => {
                    let from = &mut Reader::new(&bytes);
                    Ok(Some((from.buffer()?.to_vec(), reply::stat(from)?)))
                }
                Err(ZkError::NoNode) => Ok(None),
                Err(error) => Err(error),
            }
        }
    }

    /// The names of a node's children, in no particular order.
    pub(crate) fn children(
        &self,
        path: &str,
        watch: bool,
    ) -> impl Future<Output = Result<Vec<String>, ZkError>> + use<> {
        let body = request::read(path, watch, self.chroot());
        let response = self.call(kind::CHILDREN, body, watch.then_some((Watched::Children, path)));
        async move { Reader::new(&received(response).await?).texts() }
    }

    /// Applies all operations atomically.
    pub(crate) fn multi(
        &self,
        ops: &[Op],
    ) -> impl Future<Output = Result<Vec<OpReply>, MultiFailure>> + use<> {
        let response =
            self.call(kind::MULTI, request::multi(ops, self.chroot(), self.shared.options.access), None);
        let chroot = self.chroot().to_owned();
        async move { reply::multi(&received(response).await?, &chroot) }
    }

    /// Resolves when the connected server has caught up with all writes that were committed before the call.
    pub(crate) fn sync(&self) -> impl Future<Output = Result<(), ZkError>> + use<> {
        let response = self.call(kind::SYNC, request::sync("/", self.chroot()), None);
        async move { received(response).await.map(drop) }
    }

    /// Closes the session. Its ephemeral nodes are gone when the future resolves, and later calls fail.
    pub(crate) fn close(&self) -> impl Future<Output = Result<(), ZkError>> + use<> {
        let response = self.call(kind::CLOSE, Vec::new(), None);
        async move { received(response).await.map(drop) }
    }

    /// Retries `call` after a connection loss or session expiry. For reads and idempotent writes.
    pub(crate) async fn with_retries<T, F>(&self, mut call: impl FnMut(&ZooKeeper) -> F) -> Result<T, ZkError>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        loop {
            match call(self).await {
                Err(ZkError::ConnectionLoss | ZkError::SessionExpired) => {
                    self.shared.io.sleep(ZOOKEEPER_RETRY_BACKOFF).await;
                }
                response => return response,
            }
        }
    }

    /// Reads many nodes with pipelined requests. A connection loss is retried.
    pub(crate) async fn get_all(
        &self,
        paths: &[String],
        watch: bool,
    ) -> Result<Vec<Option<(Vec<u8>, Stat)>>, ZkError> {
        let requested: Vec<_> = paths.iter().map(|path| self.get(path, watch)).collect();
        let mut found = Vec::with_capacity(paths.len());
        for (path, response) in paths.iter().zip(requested) {
            found.push(match response.await {
                Err(ZkError::ConnectionLoss) => self.with_retries(|zk| zk.get(path, watch)).await?,
                response => response?,
            });
        }
        Ok(found)
    }

    /// Creates whichever of these nodes and their ancestors are missing, without data. The requests are pipelined.
    ///
    /// # Errors
    /// Any [`ZkError`] that is not transient.
    pub(crate) async fn ensure(&self, paths: &[&str]) -> Result<(), ZkError> {
        let with_parents = |path: &&str| {
            let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
            ends.map(|end| path[..end].to_owned()).collect::<Vec<_>>()
        };
        let paths: Vec<String> = paths.iter().flat_map(with_parents).collect();
        let in_flight: Vec<_> = paths.iter().map(|path| self.create(Op::create(path, ""))).collect();
        for (path, created) in paths.iter().zip(in_flight) {
            let created = match created.await {
                // `NoNode` means that the pipelined creation of the parent has failed with one of the other two errors.
                Err(ZkError::ConnectionLoss | ZkError::SessionExpired | ZkError::NoNode) => {
                    self.with_retries(|zk| zk.create(Op::create(path, ""))).await
                }
                created => created,
            };
            match created {
                Ok(_) | Err(ZkError::NodeExists) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Creates the chroot if it is missing. If it exists, its ancestors are not touched: they may belong to others.
    ///
    /// # Errors
    /// As [`ensure`](Self::ensure).
    pub(crate) async fn ensure_chroot(&self) -> Result<(), ZkError> {
        if self.with_retries(|zk| zk.exists("/", false)).await?.is_some() {
            return Ok(());
        }
        let chroot = self.chroot().to_owned();
        let ends = chroot.match_indices('/').map(|(at, _)| at).skip(1).chain([chroot.len()]);
        for end in ends.filter(|end| *end > 0) {
            let op = Op::create(&chroot[..end], "");
            let create = |zk: &ZooKeeper| {
                let response = zk.call(op.kind(), request::single(&op, "", zk.shared.options.access), None);
                async move { received(response).await.map(drop) }
            };
            match self.with_retries(create).await {
                Ok(()) | Err(ZkError::NodeExists) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Why the last connection failed, for tools that have no log to show it.
    pub(crate) fn last_failure(&self) -> Option<String> {
        self.shared.last_failure.borrow().clone()
    }

    /// The negotiated session timeout.
    pub(crate) fn session_timeout(&self) -> Duration {
        self.shared.negotiated_timeout.get()
    }

    /// The current session. Its id is 0 if there is none.
    pub(crate) fn credentials(&self) -> Credentials {
        self.shared.credentials.borrow().clone()
    }
}

type Response = OneshotReceiver<Result<Bytes, ZkError>>;

async fn received(response: Response) -> Result<Bytes, ZkError> {
    response.await.unwrap_or(Err(ZkError::Closed))
}
