//! Sends requests to the active controller, with discovery, connection handling and retries. Runs on the
//! controller shard.
//!
//! A channel discovers the leader by itself, because the observer may be waiting for an image to be
//! published. Invariants: one request is in flight at a time; a connection is reused only after a complete
//! response, so a call may be dropped at any point; after any failure, including failed authentication, the
//! leader is looked up at another controller (KAFKA-15823).

mod connection;
mod discovery;
mod error;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::{Decodable, Encodable};
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_runtime::first_of;

pub(crate) use connection::{Api, Connection};
pub(crate) use discovery::discover_leader;
pub(crate) use error::ChannelError;

use crate::bounds::lifecycle::RETRY_BACKOFF_MAX;
use crate::quorum::{Leader, Quorum};

/// A connection to the active controller that follows leader changes.
pub(crate) struct Channel {
    quorum: Rc<Quorum>,
    purpose: &'static str,
    /// The idle connection, with the leader that it was made to.
    idle: RefCell<Option<(Leader, Connection)>>,
    /// The epoch of the leader that the latest attempt went to, unless that attempt succeeded.
    failed_leader_epoch: Cell<Option<i32>>,
    lock: Semaphore,
}

impl Channel {
    pub(crate) fn new(quorum: &Rc<Quorum>, purpose: &'static str) -> Channel {
        let (idle, failed_leader_epoch) = Default::default();
        Channel { quorum: Rc::clone(quorum), purpose, idle, failed_leader_epoch, lock: Semaphore::new(1) }
    }

    /// Sends a request, and retries it after a connection error or NOT_CONTROLLER until `timeout` expires.
    /// `request` builds it for each attempt, given the version, and `error_code` returns a response's
    /// top-level code. As in Kafka, a request whose response is lost may be executed twice.
    pub(crate) async fn call<R: Encodable, A: Decodable>(
        &self,
        api: Api,
        timeout: Duration,
        request: impl Fn(i16) -> R,
        error_code: impl Fn(&A) -> i16,
    ) -> Result<A, ChannelError> {
        self.retry(timeout, async || self.attempt(api, timeout, &request, &error_code).await).await
    }

    /// Makes the next call reconnect, which refreshes the controller's feature levels.
    pub(crate) fn disconnect(&self) {
        self.idle.take();
    }

    async fn retry<A>(
        &self,
        timeout: Duration,
        attempt: impl AsyncFn() -> Result<A, ChannelError>,
    ) -> Result<A, ChannelError> {
        let (io, mut last) = (&self.quorum.io, ChannelError::timed_out());
        let attempts = async {
            let _lock = self.lock.acquire(1).await;
            let first_backoff = self.quorum.access.config.retry_backoff.max(Duration::from_millis(1));
            let mut backoff = first_backoff;
            loop {
                match attempt().await {
                    done @ (Ok(_) | Err(ChannelError::Unsupported(_) | ChannelError::OtherCluster(_))) => {
                        return done;
                    }
                    // Keep the more informative error: an unreachable controller must not hide why another
                    // one rejects the request.
                    Err(error) if error.is_unreachable() && !last.is_unreachable() => {}
                    Err(error) => last = error,
                }
                first_of(self.quorum.changed(), io.sleep(backoff)).await;
                backoff = (backoff * 2).min(RETRY_BACKOFF_MAX).max(first_backoff);
            }
        };
        io.timeout(timeout, attempts).await.unwrap_or_else(|_elapsed| Err(last))
    }

    async fn attempt<R: Encodable, A: Decodable>(
        &self,
        api: Api,
        timeout: Duration,
        request: &impl Fn(i16) -> R,
        error_code: &impl Fn(&A) -> i16,
    ) -> Result<A, ChannelError> {
        let (leader, mut connection) = self.connection().await?;
        self.failed_leader_epoch.set(Some(leader.epoch));
        let mut response =
            Err(io::Error::other("the active controller has changed during the request").into());
        first_of(async { response = connection.call(api, timeout, request).await }, self.replaced(&leader))
            .await;
        let response = response?;
        if error_code(&response) == ResponseError::NotController.code() {
            return Err(ChannelError::NoLeader);
        }
        self.failed_leader_epoch.set(None);
        self.idle.replace(Some((leader, connection)));
        Ok(response)
    }

    fn is_replaced(&self, leader: &Leader) -> bool {
        self.quorum.leader().is_some_and(|known| known.epoch > leader.epoch && known.at != leader.at)
    }

    /// Resolves when another controller has replaced `leader`, which may be paused or partitioned and never respond.
    async fn replaced(&self, leader: &Leader) {
        while !self.is_replaced(leader) {
            self.quorum.changed().await;
        }
    }

    async fn connection(&self) -> Result<(Leader, Connection), ChannelError> {
        if let Some(idle) = self.idle.take().filter(|(leader, _)| !self.is_replaced(leader)) {
            return Ok(idle);
        }
        let is_trusted =
            |known: &Leader| self.failed_leader_epoch.get().is_none_or(|epoch| known.epoch > epoch);
        let leader = match self.quorum.leader().filter(is_trusted) {
            Some(leader) => leader,
            None => match self.discover().await {
                Ok((leader, asked)) if *asked.at() == leader.at => return Ok((leader, asked)),
                Ok((leader, _)) => leader,
                Err(error) => self.quorum.leader().ok_or(error)?,
            },
        };
        self.failed_leader_epoch.set(Some(leader.epoch));
        let connection = Connection::open(&self.quorum, &leader.at, self.purpose).await?;
        Ok((leader, connection))
    }

    /// Looks up the leader at the next controller. That leader is used unless a later one is already known.
    async fn discover(&self) -> Result<(Leader, Connection), ChannelError> {
        let at = self.quorum.next_address().ok_or(ChannelError::NoLeader)?;
        let mut asked = Connection::open(&self.quorum, &at, self.purpose).await?;
        let named = discover_leader(&self.quorum, &mut asked).await?;
        Ok((self.quorum.leader().unwrap_or(named), asked))
    }
}
