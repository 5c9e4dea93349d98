//! The callers' side of a session: it queues their calls.

use std::ops::RangeInclusive;
use std::rc::Rc;

use thalweg_config::EtcdConfig;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::sync::{OneshotSender, oneshot};
use thalweg_engine_core::reactor::{Io, Task};
use thalweg_node_store::{
    Credentials, MultiFailure, NodeStore, Op, OpReply, Reply, Session, SessionState, Stat, StoreError,
    StoreKind,
};
use thalweg_security::client::SettingError;

use crate::bounds::{NODES_AT_ONCE, PATH_BYTES_MAX, SETS_AT_ONCE};
use crate::connection;
use crate::endpoints::Endpoints;
use crate::shared::{Call, Found, Read, Shared};
use crate::watches::Aspect;

/// etcd as a node store.
pub struct Etcd {
    shared: Rc<Shared>,
    _connection: Task<()>,
}

impl Etcd {
    pub const KIND: StoreKind = StoreKind {
        name: "etcd",
        admits_kafka: false,
        sets_at_once: SETS_AT_ONCE,
        nodes_at_once: NODES_AT_ONCE,
    };

    /// Begins to connect. `resume` is an existing session.
    ///
    /// # Errors
    /// If a key store cannot be read.
    pub fn start(io: &Io, config: &EtcdConfig, resume: Option<Credentials>) -> Result<Session, SettingError> {
        let state = SessionState::new(io, config.session_timeout, resume);
        Ok(Self::run(Shared::new(state, Endpoints::new(io, config)?)))
    }

    /// Begins to connect without a lease, so nothing is written, and a full database is no obstacle. The caller must neither write
    /// nor watch, and is not protected from an etcd that is emptied between two reads.
    ///
    /// # Errors
    /// If a key store cannot be read.
    pub fn start_read_only(io: &Io, config: &EtcdConfig) -> Result<Session, SettingError> {
        let state = SessionState::new(io, config.session_timeout, None);
        let mut shared = Shared::new(state, Endpoints::new(io, config)?);
        shared.is_read_only = true;
        Ok(Self::run(shared))
    }

    fn run(shared: Shared) -> Session {
        let shared = Rc::new(shared);
        let connection = shared.io.spawn("etcd", connection::run(Rc::clone(&shared)));
        Session::new(Etcd { shared, _connection: connection })
    }

    fn call<T: 'static, E: From<StoreError> + 'static>(
        &self,
        call: impl FnOnce(OneshotSender<Result<T, E>>) -> Call,
    ) -> Reply<T, E> {
        let (sender, receiver) = oneshot();
        if self.shared.closed.get() {
            sender.send(Err(StoreError::Closed.into()));
        } else {
            self.shared.waiting.borrow_mut().push_back(call(sender));
            self.shared.call_added.notify_all();
        }
        Box::pin(async move { receiver.await.unwrap_or(Err(StoreError::ConnectionLoss.into())) })
    }

    fn read(&self, path: &str, aspect: Aspect, is_watched: bool) -> Reply<Option<Found>> {
        if path.len() > PATH_BYTES_MAX {
            return Box::pin(std::future::ready(Err(StoreError::TooLarge(path.len()))));
        }
        self.call(|response| Call::Read(Read { path: path.to_owned(), aspect, is_watched, response }))
    }
}

impl NodeStore for Etcd {
    fn kind(&self) -> &'static StoreKind {
        &Self::KIND
    }

    fn state(&self) -> &SessionState {
        &self.shared
    }

    fn expiry(&self) -> Monotonic {
        self.shared.renewed_at.get().after(self.shared.negotiated_timeout.get())
    }

    fn write(&self, op: Op) -> Reply<OpReply> {
        let replies = self.call(|response| Call::Write(vec![op], response));
        Box::pin(
            async move { replies.await.map_err(|failure| failure.error)?.pop().ok_or(StoreError::Malformed) },
        )
    }

    fn multi(&self, ops: &[Op]) -> Reply<Vec<OpReply>, MultiFailure> {
        self.call(|response| Call::Write(ops.to_vec(), response))
    }

    fn exists(&self, path: &str, watch: bool) -> Reply<Option<Stat>> {
        let found = self.read(path, Aspect::Existence, watch);
        Box::pin(async move { Ok(found.await?.map(|found| found.stat)) })
    }

    fn get(&self, path: &str, watch: bool) -> Reply<Option<(Vec<u8>, Stat)>> {
        let found = self.read(path, Aspect::Data, watch);
        Box::pin(async move { Ok(found.await?.map(|found| (found.data, found.stat))) })
    }

    fn children(&self, path: &str, watch: bool) -> Reply<Vec<String>> {
        let found = self.read(path, Aspect::Children, watch);
        Box::pin(async move { Ok(found.await?.ok_or(StoreError::NoNode)?.children) })
    }

    /// Reads are linearizable.
    fn sync(&self) -> Reply<()> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn restore_gauge(&self) -> Reply<Option<RangeInclusive<i64>>> {
        self.call(Call::Gauge)
    }

    /// A prefix needs no key.
    fn create_root(&self) -> Reply<()> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn close(&self) -> Reply<()> {
        self.call(Call::Close)
    }
}
