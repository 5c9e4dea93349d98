//! The connection over which the metadata log is fetched: the choice of controller, and retries.
//!
//! The observer stays with a controller as long as it serves the log. After a failure it alternates between
//! the known leader and the other addresses, so that it gets stuck neither on an unreachable leader nor on a
//! stale bootstrap server (KAFKA-20514, KAFKA-19354).

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::fetch_snapshot_response::PartitionSnapshot;
use kafka_protocol::protocol::{Decodable, Encodable};
use thalweg_engine_core::io::Monotonic;
use thalweg_net::Endpoint;
use thalweg_runtime::first_of;

use super::state::{Fetch, SnapshotPart};
use super::wire::{self, Response};
use crate::bounds::observer::{FETCH_WAIT_MAX, FIRST_WARNING_DELAY, RETRY_BACKOFF_MAX, WARNING_INTERVAL};
use crate::channel::{Api, Connection};
use crate::quorum::{Leader, Quorum};

/// Sends the observer's requests to a controller. Its errors are messages for the log.
pub(super) struct Source {
    quorum: Rc<Quorum>,
    purpose: &'static str,
    /// The address for the next request. None before the first one.
    target: Option<Endpoint>,
    connection: Option<Connection>,
    /// The epoch of the latest request.
    epoch: i32,
    backoff: Duration,
    has_warnings: bool,
    outage: Option<Outage>,
}

/// A series of consecutive failures.
struct Outage {
    since: Monotonic,
    next_warning: Monotonic,
    is_reported: bool,
}

impl Source {
    pub(super) fn new(quorum: &Rc<Quorum>, purpose: &'static str) -> Source {
        let (quorum, backoff) = (Rc::clone(quorum), Duration::ZERO);
        Source {
            quorum,
            purpose,
            target: None,
            connection: None,
            epoch: 0,
            backoff,
            has_warnings: false,
            outage: None,
        }
    }

    /// Enables warnings about persistent failures.
    pub(super) fn with_warnings(self) -> Source {
        Source { has_warnings: true, ..self }
    }

    pub(super) async fn fetch(&mut self, fetch: &Fetch) -> Result<PartitionData, String> {
        let request =
            |cluster_id: &str, epoch, version| wire::fetch_request(fetch, cluster_id, epoch, version);
        let response = self.call(wire::FETCH, request).await?;
        self.observe(wire::fetch_response(response)?)
    }

    pub(super) async fn fetch_snapshot(&mut self, part: &SnapshotPart) -> Result<PartitionSnapshot, String> {
        let request = |cluster_id: &str, epoch, _| wire::snapshot_request(part, cluster_id, epoch);
        let response = self.call(wire::FETCH_SNAPSHOT, request).await?;
        self.observe(wire::snapshot_response(response)?)
    }

    pub(super) fn succeeded(&mut self) {
        self.backoff = Duration::ZERO;
        if self.outage.take().is_some_and(|outage| outage.is_reported) {
            tracing::info!(event = "metadata_fetch_recovered", "Fetching the metadata log again");
        }
    }

    /// Handles a failure: backs off, unless the leader of a newer epoch is known, and chooses the next controller.
    pub(super) async fn failed(&mut self, reason: &str) {
        self.report(reason);
        if self.quorum.leader().is_none_or(|leader| leader.epoch <= self.epoch) {
            self.pause().await;
        }
        let leader = next_leader(self.quorum.leader(), self.target.as_ref(), self.epoch);
        self.target = leader.or_else(|| self.quorum.next_address());
    }

    /// Backs off for an increasing time, or until the leader changes.
    pub(super) async fn pause(&mut self) {
        let first = self.quorum.access.config.retry_backoff.max(Duration::from_millis(1));
        self.backoff = (self.backoff * 2).min(RETRY_BACKOFF_MAX).max(first);
        first_of(self.quorum.changed(), self.quorum.io.sleep(self.backoff)).await;
    }

    /// Sends a request. Aborts it when another leader becomes known, because this controller may be paused or
    /// partitioned.
    async fn call<R: Encodable, A: Decodable>(
        &mut self,
        api: Api,
        request: impl FnOnce(&str, i32, i16) -> R,
    ) -> Result<A, String> {
        let quorum = Rc::clone(&self.quorum);
        let at = self.choose().ok_or("no controller is configured")?;
        let epoch = quorum.epoch();
        self.epoch = epoch;
        let mut response = Err("another controller has become the active one".to_owned());
        let exchange = async { response = self.exchange(&at, api, request).await };
        let replaced = async {
            while quorum.leader().is_none_or(|leader| leader.epoch <= epoch || leader.at == at) {
                quorum.changed().await;
            }
        };
        first_of(exchange, replaced).await;
        response
    }

    fn choose(&mut self) -> Option<Endpoint> {
        if let Some(leader) = self.quorum.leader().filter(|leader| leader.epoch > self.epoch) {
            self.target = Some(leader.at);
        }
        self.target = self.target.take().or_else(|| self.quorum.next_address());
        self.target.clone()
    }

    /// Sends a request and reads its response. The connection is reused only after a complete response.
    async fn exchange<R: Encodable, A: Decodable>(
        &mut self,
        at: &Endpoint,
        api: Api,
        request: impl FnOnce(&str, i32, i16) -> R,
    ) -> Result<A, String> {
        let mut connection = match self.connection.take().filter(|connection| connection.at() == at) {
            Some(connection) => connection,
            None => {
                Connection::open(&self.quorum, at, self.purpose).await.map_err(|error| error.to_string())?
            }
        };
        let access = &self.quorum.access;
        let timeout = access.config.request_timeout.max(access.config.fetch_timeout) + FETCH_WAIT_MAX;
        let response =
            connection.call(api, timeout, |version| request(&access.cluster_id, self.epoch, version)).await;
        let response = response.map_err(|error| error.to_string())?;
        self.connection = Some(connection);
        Ok(response)
    }

    fn observe<T>(&self, response: Response<T>) -> Result<T, String> {
        self.quorum.observe(
            response.epoch,
            Some(response.leader).filter(|id| *id >= 0),
            response.leader_address,
        );
        wire::check(response.error_code).map(|()| response.partition)
    }

    fn report(&mut self, reason: &str) {
        let now = self.quorum.io.now();
        let first = Outage { since: now, next_warning: now.after(FIRST_WARNING_DELAY), is_reported: false };
        let outage = self.outage.get_or_insert(first);
        let at = self.target.as_ref().map(Endpoint::to_string).unwrap_or_default();
        if !self.has_warnings || now < outage.next_warning {
            return tracing::debug!("Fetching the metadata log from {at} failed: {reason}");
        }
        (outage.next_warning, outage.is_reported) = (now.after(WARNING_INTERVAL), true);
        tracing::warn!(
            event = "metadata_fetch_failed",
            "Cannot fetch the metadata log for {} s; retrying. The last attempt went to the controller at {at}: {reason}",
            now.since(outage.since).as_secs()
        );
    }
}

/// The leader's address, unless a request in its epoch has just failed there.
fn next_leader(leader: Option<Leader>, failed_at: Option<&Endpoint>, failed_epoch: i32) -> Option<Endpoint> {
    leader
        .filter(|leader| leader.epoch > failed_epoch || Some(&leader.at) != failed_at)
        .map(|leader| leader.at)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KAFKA-20514: an observer kept retrying an unreachable leader, and never looked for a new one.
    #[test]
    fn retries_alternate_between_a_failing_leader_and_the_other_addresses() {
        let at = |host: &str| Endpoint { host: host.to_owned(), port: 1 };
        let next = |failed_at, epoch| {
            next_leader(Some(Leader { id: 1, epoch: 5, at: at("leader") }), Some(&at(failed_at)), epoch)
        };
        assert_eq!(next("leader", 5), None);
        assert_eq!(next("bootstrap", 5), Some(at("leader")));
        assert_eq!(next("leader", 4), Some(at("leader")), "it has only corrected the epoch");
    }
}
