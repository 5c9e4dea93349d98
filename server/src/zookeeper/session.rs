//! The session, as its users see it: calls, events, and an orderly end.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls::ClientConfig;
use thalweg_engine::reactor::sync::{Notify, OneshotReceiver, OneshotSender, oneshot};
use thalweg_engine::reactor::{Io, Task};
use thalweg_security::digest_md5::Login;

use super::connect_string::ConnectString;
use super::connection;
use super::error::{MultiFailure, ZkError};
use super::jute::Reader;
use super::reply::{self, Created, OpReply, Stat};
use super::request::{self, Access, Op, kind};
use super::requirement::Requirement;
use super::watches::{Watched, Watches};
use crate::bounds::ZOOKEEPER_REPEAT_PAUSE;

/// What a session is made with.
#[derive(Clone, Debug)]
pub struct Options {
    pub servers: ConnectString,
    /// How long the servers keep the session without a word from here; they bound it to 2 to 20 of their ticks.
    pub session_timeout: Duration,
    /// None speaks plainly.
    pub tls: Option<Arc<ClientConfig>>,
    /// None says nothing of who this is.
    pub login: Option<Login>,
    /// What nodes are created with, by their paths.
    pub access: fn(&str) -> Access,
    /// `zookeeper.max.in.flight.requests`
    pub in_flight_max: usize,
    /// A session that is there already, to be taken over.
    pub resume: Option<Credentials>,
}

/// What a session is known by. Who has them may act as the session.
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

/// What a watch tells of, once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Created,
    Deleted,
    Data,
    Children,
}

/// What happens without a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// `is_new`: a session begins; nothing of an earlier one is left, neither nodes nor watches.
    Connected {
        credentials: Credentials,
        is_new: bool,
    },
    /// The session may go on elsewhere.
    Disconnected,
    /// No server lets this client in, and one refuses its login; this says why. They are asked again.
    Refused(String),
    /// The session has ended, with its ephemeral nodes. A new one is being made.
    Expired,
    Changed {
        path: String,
        change: Change,
    },
}

/// A request and who waits for its answer.
pub(super) struct Call {
    pub(super) kind: i32,
    pub(super) body: Vec<u8>,
    /// The watch that its answer sets.
    pub(super) watch: Option<(Watched, String)>,
    pub(super) answer: OneshotSender<Result<Bytes, ZkError>>,
}

/// What calls and connection share.
pub(super) struct Shared {
    pub(super) io: Io,
    pub(super) options: Options,
    /// Not sent yet.
    pub(super) waiting: RefCell<VecDeque<Call>>,
    /// Sent under these numbers, answered in this order.
    pub(super) in_flight: RefCell<VecDeque<(i32, Call)>>,
    /// There is something to send, or room for it.
    pub(super) work: Notify,
    pub(super) watches: RefCell<Watches>,
    pub(super) credentials: RefCell<Credentials>,
    /// The newest state that this client has seen: no server behind it will do.
    pub(super) last_zxid: Cell<i64>,
    /// The session timeout as the last server has bounded it.
    pub(super) agreed_timeout: Cell<Duration>,
    pub(super) requirement: RefCell<Option<Rc<Requirement>>>,
    pub(super) closed: Cell<bool>,
    events: RefCell<VecDeque<Event>>,
    news: Notify,
}

impl Shared {
    pub(super) fn tell(&self, event: Event) {
        self.events.borrow_mut().push_back(event);
        self.news.notify_all();
    }

    /// Ends every call that was sent, and with `all` those that wait too.
    pub(super) fn fail(&self, error: ZkError, all: bool) {
        let sent = std::mem::take(&mut *self.in_flight.borrow_mut());
        sent.into_iter().for_each(|(_, call)| call.answer.send(Err(error)));
        if all {
            let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
            waiting.into_iter().for_each(|call| call.answer.send(Err(error)));
        }
    }
}

/// A session with ZooKeeper. Dropping it leaves the session to run out; [`close`](Self::close) ends it.
pub struct ZooKeeper {
    shared: Rc<Shared>,
    _connection: Task<()>,
}

impl ZooKeeper {
    /// Begins to connect. Calls wait until there is a session.
    pub fn start(io: &Io, options: Options) -> ZooKeeper {
        let shared = Rc::new(Shared {
            io: io.clone(),
            credentials: RefCell::new(options.resume.clone().unwrap_or_default()),
            agreed_timeout: Cell::new(options.session_timeout),
            options,
            waiting: RefCell::default(),
            in_flight: RefCell::default(),
            work: Notify::new(),
            watches: RefCell::default(),
            last_zxid: Cell::new(0),
            requirement: RefCell::default(),
            closed: Cell::new(false),
            events: RefCell::default(),
            news: Notify::new(),
        });
        let connection = io.spawn("zookeeper", connection::run(Rc::clone(&shared)));
        ZooKeeper { shared, _connection: connection }
    }

    /// From now on a new session is used only if `check` accepts the data of the node at `path`, or its absence. Until a server
    /// passes, calls wait and the reason is logged.
    pub fn require(&self, path: &str, check: impl Fn(Option<&[u8]>) -> Result<(), String> + 'static) {
        let requirement = Requirement { path: path.to_owned(), check: Box::new(check) };
        self.shared.requirement.replace(Some(Rc::new(requirement)));
    }

    /// The next event; for one task.
    pub async fn next_event(&self) -> Event {
        loop {
            let news = self.shared.news.notified();
            let event = self.shared.events.borrow_mut().pop_front();
            match event {
                Some(event) => return event,
                None => news.await,
            }
        }
    }

    fn call(&self, kind: i32, body: Vec<u8>, watch: Option<(Watched, &str)>) -> Answer {
        let (sender, receiver) = oneshot();
        if self.shared.closed.get() {
            sender.send(Err(ZkError::Closed));
        } else {
            let watch = watch.map(|(watched, path)| (watched, path.to_owned()));
            self.shared.waiting.borrow_mut().push_back(Call { kind, body, watch, answer: sender });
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

    /// Creates a node. Its parent must be there.
    pub fn create(&self, op: Op) -> impl Future<Output = Result<Created, ZkError>> + use<> {
        debug_assert!(matches!(op, Op::Create { .. }));
        let answer = self.call(op.kind(), self.body(&op), None);
        let chroot = self.chroot().to_owned();
        async move { reply::created(&mut Reader::new(&received(answer).await?), &chroot) }
    }

    /// Changes the data of a node that has this version; -1 is any.
    pub fn set(
        &self,
        path: &str,
        data: &[u8],
        version: i32,
    ) -> impl Future<Output = Result<Stat, ZkError>> + use<> {
        let op = Op::set(path, data, version);
        let answer = self.call(op.kind(), self.body(&op), None);
        async move { reply::stat(&mut Reader::new(&received(answer).await?)) }
    }

    /// Deletes a node without children that has this version; -1 is any.
    pub fn delete(&self, path: &str, version: i32) -> impl Future<Output = Result<(), ZkError>> + use<> {
        let op = Op::Delete { path: path.to_owned(), version };
        let answer = self.call(op.kind(), self.body(&op), None);
        async move { received(answer).await.map(drop) }
    }

    /// Whether there is a node. With `watch` the next change is an event: its creation, its data or its end.
    pub fn exists(
        &self,
        path: &str,
        watch: bool,
    ) -> impl Future<Output = Result<Option<Stat>, ZkError>> + use<> {
        let body = request::read(path, watch, self.chroot());
        let answer = self.call(kind::EXISTS, body, watch.then_some((Watched::Existence, path)));
        async move {
            match received(answer).await {
                Ok(bytes) => reply::stat(&mut Reader::new(&bytes)).map(Some),
                Err(ZkError::NoNode) => Ok(None),
                Err(error) => Err(error),
            }
        }
    }

    /// Data of a node; None if there is none, and then nothing is watched.
    pub fn get(
        &self,
        path: &str,
        watch: bool,
    ) -> impl Future<Output = Result<Option<(Vec<u8>, Stat)>, ZkError>> + use<> {
        let body = request::read(path, watch, self.chroot());
        let answer = self.call(kind::GET, body, watch.then_some((Watched::Data, path)));
        async move {
            match received(answer).await {
                Ok(bytes) => {
                    let from = &mut Reader::new(&bytes);
                    Ok(Some((from.buffer()?.to_vec(), reply::stat(from)?)))
                }
                Err(ZkError::NoNode) => Ok(None),
                Err(error) => Err(error),
            }
        }
    }

    /// Names of the children of a node, in no order.
    pub fn children(
        &self,
        path: &str,
        watch: bool,
    ) -> impl Future<Output = Result<Vec<String>, ZkError>> + use<> {
        let body = request::read(path, watch, self.chroot());
        let answer = self.call(kind::CHILDREN, body, watch.then_some((Watched::Children, path)));
        async move { Reader::new(&received(answer).await?).texts() }
    }

    /// All of it or nothing.
    pub fn multi(&self, ops: &[Op]) -> impl Future<Output = Result<Vec<OpReply>, MultiFailure>> + use<> {
        let answer =
            self.call(kind::MULTI, request::multi(ops, self.chroot(), self.shared.options.access), None);
        let chroot = self.chroot().to_owned();
        async move { reply::multi(&received(answer).await?, &chroot) }
    }

    /// Ready when the server has caught up with what was written elsewhere before the call.
    pub fn sync(&self) -> impl Future<Output = Result<(), ZkError>> + use<> {
        let answer = self.call(kind::SYNC, request::sync("/", self.chroot()), None);
        async move { received(answer).await.map(drop) }
    }

    /// Ends the session: its ephemeral nodes are gone when this is ready. Calls after it fail.
    pub fn close(&self) -> impl Future<Output = Result<(), ZkError>> + use<> {
        let answer = self.call(kind::CLOSE, Vec::new(), None);
        async move { received(answer).await.map(drop) }
    }

    /// Makes `call` until ZooKeeper has answered it: for reads, and for writes that may be done twice.
    pub async fn patiently<T, F>(&self, mut call: impl FnMut(&ZooKeeper) -> F) -> Result<T, ZkError>
    where
        F: Future<Output = Result<T, ZkError>>,
    {
        loop {
            match call(self).await {
                Err(ZkError::ConnectionLoss | ZkError::SessionExpired) => {
                    self.shared.io.sleep(ZOOKEEPER_REPEAT_PAUSE).await;
                }
                answer => return answer,
            }
        }
    }

    /// Creates nodes without data, and those above them, where they are missing; all side by side.
    ///
    /// # Errors
    /// Those of [`ZkError`] that do not go away by waiting.
    pub async fn ensure(&self, paths: &[&str]) -> Result<(), ZkError> {
        let with_parents = |path: &&str| {
            let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
            ends.map(|end| path[..end].to_owned()).collect::<Vec<_>>()
        };
        let paths: Vec<String> = paths.iter().flat_map(with_parents).collect();
        let under_way: Vec<_> = paths.iter().map(|path| self.create(Op::create(path, ""))).collect();
        for (path, created) in paths.iter().zip(under_way) {
            let created = match created.await {
                // Also one whose parent met with that.
                Err(ZkError::ConnectionLoss | ZkError::SessionExpired | ZkError::NoNode) => {
                    self.patiently(|zk| zk.create(Op::create(path, ""))).await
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

    /// Makes sure of the node that everything lies below. Where it is there, nothing above it is touched, which may be others'.
    ///
    /// # Errors
    /// As [`ensure`](Self::ensure).
    pub async fn ensure_chroot(&self) -> Result<(), ZkError> {
        if self.patiently(|zk| zk.exists("/", false)).await?.is_some() {
            return Ok(());
        }
        let chroot = self.chroot().to_owned();
        let ends = chroot.match_indices('/').map(|(at, _)| at).skip(1).chain([chroot.len()]);
        for end in ends.filter(|end| *end > 0) {
            let op = Op::create(&chroot[..end], "");
            let create = |zk: &ZooKeeper| {
                let answer = zk.call(op.kind(), request::single(&op, "", zk.shared.options.access), None);
                async move { received(answer).await.map(drop) }
            };
            match self.patiently(create).await {
                Ok(()) | Err(ZkError::NodeExists) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// How long the servers keep the session without a word from here.
    pub fn session_timeout(&self) -> Duration {
        self.shared.agreed_timeout.get()
    }

    /// The session as it is now; an id of 0 if there is none.
    pub fn credentials(&self) -> Credentials {
        self.shared.credentials.borrow().clone()
    }
}

type Answer = OneshotReceiver<Result<Bytes, ZkError>>;

async fn received(answer: Answer) -> Result<Bytes, ZkError> {
    answer.await.unwrap_or(Err(ZkError::Closed))
}
