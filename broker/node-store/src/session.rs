//! A session with a store, and the calls that are composed of the store's operations.

use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use crate::error::StoreError;
use crate::node::{Created, Op, OpReply, Stat};
use crate::state::{Credentials, Event, Requirement};
use crate::store::NodeStore;

/// The backoff before a call is retried.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A session with a store. Dropping it leaves the session to expire; [`close`](NodeStore::close) ends it at once.
pub struct Session(Box<dyn NodeStore>);

impl Deref for Session {
    type Target = dyn NodeStore;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl Session {
    pub fn new(store: impl NodeStore + 'static) -> Session {
        Session(Box::new(store))
    }

    /// From now on a server is used only if `check` accepts the data of the node at `path`, or its absence. Until a
    /// server passes the check, calls wait and the reason is logged.
    pub fn require(&self, path: &str, check: impl Fn(Option<&[u8]>) -> Result<(), String> + 'static) {
        let requirement = Requirement { path: path.to_owned(), check: Box::new(check) };
        self.state().requirement.replace(Some(Rc::new(requirement)));
    }

    /// Waits for the next event. Only one task may call this.
    pub async fn next_event(&self) -> Event {
        self.state().next_event().await
    }

    /// Creates a node. Its parent must exist.
    pub fn create(&self, op: Op) -> impl Future<Output = Result<Created, StoreError>> + use<> {
        let reply = self.write(op);
        async move {
            let OpReply::Created(created) = reply.await? else { return Err(StoreError::Malformed) };
            Ok(created)
        }
    }

    /// Sets a node's data if it has this version. -1 matches any version.
    pub fn set(
        &self,
        path: &str,
        data: &[u8],
        version: i32,
    ) -> impl Future<Output = Result<Stat, StoreError>> + use<> {
        let reply = self.write(Op::set(path, data, version));
        async move {
            let OpReply::Set(stat) = reply.await? else { return Err(StoreError::Malformed) };
            Ok(stat)
        }
    }

    /// Deletes a childless node if it has this version. -1 matches any version.
    pub fn delete(&self, path: &str, version: i32) -> impl Future<Output = Result<(), StoreError>> + use<> {
        let reply = self.write(Op::Delete { path: path.to_owned(), version });
        async move { reply.await.map(drop) }
    }

    /// Retries `call` after a connection loss or session expiry. For reads and idempotent writes.
    pub async fn with_retries<T, F>(&self, mut call: impl FnMut(&Session) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        loop {
            match call(self).await {
                Err(StoreError::ConnectionLoss | StoreError::SessionExpired) => {
                    self.state().io.sleep(RETRY_BACKOFF).await;
                }
                response => return response,
            }
        }
    }

    /// Reads many nodes with pipelined requests. A connection loss is retried.
    pub async fn get_all(
        &self,
        paths: &[String],
        watch: bool,
    ) -> Result<Vec<Option<(Vec<u8>, Stat)>>, StoreError> {
        let requested: Vec<_> = paths.iter().map(|path| self.get(path, watch)).collect();
        let mut found = Vec::with_capacity(paths.len());
        for (path, response) in paths.iter().zip(requested) {
            found.push(match response.await {
                Err(StoreError::ConnectionLoss) => self.with_retries(|store| store.get(path, watch)).await?,
                response => response?,
            });
        }
        Ok(found)
    }

    /// Creates whichever of these nodes and their ancestors are missing, without data. The requests are pipelined.
    ///
    /// # Errors
    /// Any [`StoreError`] that is not transient.
    pub async fn ensure(&self, paths: &[&str]) -> Result<(), StoreError> {
        let with_parents = |path: &&str| {
            let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
            ends.map(|end| path[..end].to_owned()).collect::<Vec<_>>()
        };
        let paths: Vec<String> = paths.iter().flat_map(with_parents).collect();
        let in_flight: Vec<_> = paths.iter().map(|path| self.create(Op::create(path, ""))).collect();
        for (path, created) in paths.iter().zip(in_flight) {
            let created = match created.await {
                // `NoNode` means that the pipelined creation of the parent has failed with one of the other two errors.
                Err(StoreError::ConnectionLoss | StoreError::SessionExpired | StoreError::NoNode) => {
                    self.with_retries(|store| store.create(Op::create(path, ""))).await
                }
                created => created,
            };
            match created {
                Ok(_) | Err(StoreError::NodeExists) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Creates the chroot if it is missing. If it exists, its ancestors are not touched: they may belong to others.
    ///
    /// # Errors
    /// As [`ensure`](Self::ensure).
    pub async fn ensure_chroot(&self) -> Result<(), StoreError> {
        if self.with_retries(|store| store.exists("/", false)).await?.is_none() {
            self.with_retries(|store| store.create_root()).await?;
        }
        Ok(())
    }

    /// Why the last connection failed, for tools that have no log to show it.
    pub fn last_failure(&self) -> Option<String> {
        self.state().last_failure.borrow().clone()
    }

    /// The negotiated session timeout.
    pub fn session_timeout(&self) -> Duration {
        self.state().negotiated_timeout.get()
    }

    /// The current session. Its id is 0 if there is none.
    pub fn credentials(&self) -> Credentials {
        self.state().credentials.borrow().clone()
    }
}
