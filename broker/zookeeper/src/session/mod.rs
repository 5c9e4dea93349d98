//! The callers' side of a session: it queues requests, and decodes their responses.

mod connection;
mod login;
mod requirement;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls::ClientConfig;
use thalweg_config::ConnectString;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::{Notify, OneshotReceiver, OneshotSender, oneshot};
use thalweg_engine_core::reactor::{Io, Task};
use thalweg_node_store::{
    Credentials, MultiFailure, NodeStore, Op, OpReply, Reply, Session, SessionState, Stat, StoreError,
    StoreKind,
};
use thalweg_security::digest_md5::Login;

use crate::jute::Reader;
use crate::reply::{self};
use crate::request::{self, Access, kind};
use crate::watches::{Watched, Watches};

/// The settings of a session.
#[derive(Clone, Debug)]
pub struct Options {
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

/// A request, and the channel for its response.
pub(super) struct Call {
    pub(super) kind: i32,
    pub(super) body: Vec<u8>,
    /// The watch to register when the response arrives.
    pub(super) watch: Option<(Watched, String)>,
    pub(super) response: OneshotSender<Result<Bytes, StoreError>>,
}

/// The state that callers and the connection task share.
pub(super) struct Shared {
    state: SessionState,
    pub(super) options: Options,
    /// The calls that have not been sent yet.
    pub(super) waiting: RefCell<VecDeque<Call>>,
    /// The calls in flight, with their xids. Responses arrive in this order.
    pub(super) in_flight: RefCell<VecDeque<(i32, Call)>>,
    /// Notified when a call is queued, or when a response frees an in-flight slot.
    pub(super) work: Notify,
    pub(super) watches: RefCell<Watches>,
    /// The latest transaction that this client has seen. A server that is behind it refuses the client.
    pub(super) last_zxid: Cell<i64>,
}

impl Deref for Shared {
    type Target = SessionState;

    fn deref(&self) -> &SessionState {
        &self.state
    }
}

impl Shared {
    /// Fails every call that was sent, and with `all` also the queued ones.
    pub(super) fn fail(&self, error: StoreError, all: bool) {
        let sent = std::mem::take(&mut *self.in_flight.borrow_mut());
        sent.into_iter().for_each(|(_, call)| call.response.send(Err(error)));
        if all {
            let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
            waiting.into_iter().for_each(|call| call.response.send(Err(error)));
        }
    }
}

/// ZooKeeper as a node store.
pub struct ZooKeeper {
    shared: Rc<Shared>,
    _connection: Task<()>,
}

impl ZooKeeper {
    /// A multi of this size stays below ZooKeeper's 1 MiB.
    pub const KIND: StoreKind =
        StoreKind { name: "ZooKeeper", admits_kafka: true, sets_at_once: 500, nodes_at_once: 1000 };

    /// Begins to connect.
    pub fn start(io: &Io, options: Options) -> Session {
        let shared = Rc::new(Shared {
            state: SessionState::new(io, options.session_timeout, options.resume.clone()),
            options,
            waiting: RefCell::default(),
            in_flight: RefCell::default(),
            work: Notify::new(),
            watches: RefCell::default(),
            last_zxid: Cell::new(0),
        });
        let connection = io.spawn("zookeeper", connection::run(Rc::clone(&shared)));
        Session::new(ZooKeeper { shared, _connection: connection })
    }

    fn call(&self, kind: i32, body: Vec<u8>, watch: Option<(Watched, &str)>) -> Response {
        let (sender, receiver) = oneshot();
        if self.shared.closed.get() {
            sender.send(Err(StoreError::Closed));
        } else {
            let watch = watch.map(|(watched, path)| (watched, path.to_owned()));
            self.shared.waiting.borrow_mut().push_back(Call { kind, body, watch, response: sender });
            self.shared.work.notify_all();
        }
        receiver
    }

    fn read(&self, kind: i32, path: &str, watch: Option<Watched>) -> Response {
        let body = request::read(path, watch.is_some(), self.chroot());
        self.call(kind, body, watch.map(|watched| (watched, path)))
    }

    fn chroot(&self) -> &str {
        &self.shared.options.servers.chroot
    }
}

impl NodeStore for ZooKeeper {
    fn kind(&self) -> &'static StoreKind {
        &Self::KIND
    }

    fn state(&self) -> &SessionState {
        &self.shared
    }

    fn expiry(&self) -> Monotonic {
        self.shared.io.now().after(self.shared.negotiated_timeout.get())
    }

    fn write(&self, op: Op) -> Reply<OpReply> {
        let (kind, chroot) = (request::kind_of(&op), self.chroot().to_owned());
        let response = self.call(kind, request::single(&op, &chroot, self.shared.options.access), None);
        Box::pin(async move {
            let bytes = received(response).await?;
            match kind {
                kind::CREATE => reply::created(&mut Reader::new(&bytes), &chroot).map(OpReply::Created),
                kind::SET => reply::stat(&mut Reader::new(&bytes)).map(OpReply::Set),
                _ => Ok(OpReply::Done),
            }
        })
    }

    fn multi(&self, ops: &[Op]) -> Reply<Vec<OpReply>, MultiFailure> {
        let chroot = self.chroot().to_owned();
        let response = self.call(kind::MULTI, request::multi(ops, &chroot, self.shared.options.access), None);
        Box::pin(async move { reply::multi(&received(response).await?, &chroot) })
    }

    fn exists(&self, path: &str, watch: bool) -> Reply<Option<Stat>> {
        let response = self.read(kind::EXISTS, path, watch.then_some(Watched::Existence));
        Box::pin(async move {
            match received(response).await {
                Ok(bytes) => reply::stat(&mut Reader::new(&bytes)).map(Some),
                Err(StoreError::NoNode) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    fn get(&self, path: &str, watch: bool) -> Reply<Option<(Vec<u8>, Stat)>> {
        let response = self.read(kind::GET, path, watch.then_some(Watched::Data));
        Box::pin(async move {
            match received(response).await {
                Ok(bytes) => {
                    let from = &mut Reader::new(&bytes);
                    Ok(Some((from.buffer()?.to_vec(), reply::stat(from)?)))
                }
                Err(StoreError::NoNode) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    fn children(&self, path: &str, watch: bool) -> Reply<Vec<String>> {
        let response = self.read(kind::CHILDREN, path, watch.then_some(Watched::Children));
        Box::pin(async move { Reader::new(&received(response).await?).texts() })
    }

    fn sync(&self) -> Reply<()> {
        let response = self.call(kind::SYNC, request::sync("/", self.chroot()), None);
        Box::pin(async move { received(response).await.map(drop) })
    }

    fn create_root(&self) -> Reply<()> {
        let chroot = self.chroot();
        let ends = chroot.match_indices('/').map(|(at, _)| at).chain([chroot.len()]);
        let create = |end| request::single(&Op::create(&chroot[..end], ""), "", self.shared.options.access);
        let responses: Vec<_> =
            ends.filter(|end| *end > 0).map(|end| self.call(kind::CREATE, create(end), None)).collect();
        Box::pin(async move {
            for response in responses {
                match received(response).await {
                    Ok(_) | Err(StoreError::NodeExists) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })
    }

    fn close(&self) -> Reply<()> {
        let response = self.call(kind::CLOSE, Vec::new(), None);
        Box::pin(async move { received(response).await.map(drop) })
    }
}

type Response = OneshotReceiver<Result<Bytes, StoreError>>;

async fn received(response: Response) -> Result<Bytes, StoreError> {
    response.await.unwrap_or(Err(StoreError::Closed))
}
