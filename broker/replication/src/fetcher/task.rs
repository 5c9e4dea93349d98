//! The task behind one connection of a replica fetcher: it connects, fetches, applies the response, and backs off after errors.

use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_engine::id::PartitionId;
use thalweg_engine::io::Monotonic;
use thalweg_net::Endpoint;
use thalweg_net::Peer;
use thalweg_runtime::join_all;

use super::pace::Pace;
use super::request::{self, PartitionFetch};
use super::response::{self, Next};
use super::schedule::Class;
use super::{Context, Fetcher, out_of_range, remote};
use crate::bounds::{CONNECTOR_CHECK_INTERVAL, FETCHER_IDLE_MAX, THROTTLED_BACKOFF};
use crate::replica::Replica;

/// Partitions that are left out of requests, and until when.
type Delayed = HashMap<PartitionId, Monotonic>;

pub(super) async fn run(context: Rc<Context>, fetcher: Rc<Fetcher>, class: Class) {
    let (io, backoff) = (&context.io, context.config.follower.backoff);
    // Under KRaft controllers a broker takes its roles before it opens its listeners, whose settings the connector needs.
    while context.connector.is_pending() {
        io.sleep(CONNECTOR_CHECK_INTERVAL).await;
    }
    let mut peer: Option<Peer> = None;
    let mut delayed = Delayed::new();
    let mut pace = Pace::default();
    loop {
        let changed = fetcher.schedule.changed.notified();
        let now = io.now();
        let fetches = due_fetches(&context, &fetcher, class, &mut delayed, now);
        if fetches.is_empty() {
            match class {
                Class::Active | Class::Lagging if delayed.is_empty() => {
                    changed.await;
                    if io.now().since(now) > FETCHER_IDLE_MAX {
                        peer = None;
                    }
                }
                // Wake up after a timeout too, because a partition's backoff may have ended.
                _ => drop(io.timeout(idle_pause(&context, &delayed), changed).await),
            }
            continue;
        }
        let ends_before = (class == Class::Lagging).then(|| sum(&fetches, |replica| replica.log.end()));
        let is_reused = peer.is_some();
        match fetch(&context, &fetcher, &mut peer, &fetches, class).await {
            Ok(nexts) => {
                fetcher.report_success();
                for (fetch, next) in fetches.iter().zip(nexts) {
                    match next {
                        Next::BackOff => {
                            let until = io.now().after(context.next_backoff(&fetch.replica));
                            delayed.insert(fetch.replica.id, until);
                        }
                        Next::RestartAfterRemote => remote::start(&context, &fetcher, fetch),
                        Next::Continue | Next::ResetOffset => (),
                    }
                }
                if let Some(ends_before) = ends_before {
                    let copied = sum(&fetches, |replica| replica.log.end()) - ends_before;
                    let lag = sum(&fetches, |replica| replica.lag.get());
                    let finished = io.now();
                    io.sleep(pace.pause(copied, lag, finished.since(now), finished)).await;
                }
            }
            // A healthy leader closes idle connections (`connections.max.idle.ms`), so only a new connection's failure counts.
            Err(error) if is_reused && is_disconnect(&error) => peer = None,
            Err(error) => {
                peer = None;
                fetcher.report_failure(&error);
                let changed = fetcher.schedule.changed.notified();
                let _ = io.timeout(backoff, changed).await;
            }
        }
    }
}

/// How long a connection with no partitions to fetch sleeps before it checks again.
fn idle_pause(context: &Context, delayed: &Delayed) -> Duration {
    let pause = context.config.follower.backoff.min(THROTTLED_BACKOFF);
    let first_due = delayed.values().min().filter(|_| context.follows_metadata_log());
    first_due.map_or(pause, |due| pause.min(due.since(context.io.now())))
}

/// The partitions of `class` that are not throttled, backing off, restarting from tiered storage or in a failed log directory.
fn due_fetches(
    context: &Context,
    fetcher: &Fetcher,
    class: Class,
    delayed: &mut Delayed,
    now: Monotonic,
) -> Vec<PartitionFetch> {
    delayed.retain(|_, until| *until > now);
    let replicas = fetcher.schedule.replicas(context, fetcher.leader, class);
    // A KRaft controller removes the replicas of a failed directory from their ISRs only once. A later fetch
    // would put the replica of an idle partition back into the ISR permanently.
    let has_failed =
        |replica: &Replica| context.follows_metadata_log() && !replica.log.volume().takes_new_logs();
    for (replica, _) in
        replicas.iter().filter(|(replica, _)| context.is_throttled(replica) || has_failed(replica))
    {
        delayed.entry(replica.id).or_insert(now.after(THROTTLED_BACKOFF));
    }
    let due = replicas.into_iter().filter(|(replica, leader_epoch)| {
        !delayed.contains_key(&replica.id) && replica.restarts_in.get() != Some(*leader_epoch)
    });
    due.map(|(replica, leader_epoch)| PartitionFetch::new(replica, leader_epoch)).collect()
}

fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe)
}

fn sum(fetches: &[PartitionFetch], of: impl Fn(&Replica) -> i64) -> i64 {
    fetches.iter().map(|fetch| of(&fetch.replica)).sum()
}

/// Sends one Fetch request and applies its response. Returns the next step for each of `fetches`.
async fn fetch(
    context: &Context,
    fetcher: &Fetcher,
    peer: &mut Option<Peer>,
    fetches: &[PartitionFetch],
    class: Class,
) -> io::Result<Vec<Next>> {
    let peer = match peer {
        Some(peer) => peer,
        None => peer.insert(connect(context, fetcher).await?),
    };
    let ((key, version), request) = request::fetch(context, fetches, class);
    let response: FetchResponse = peer.client_request(key, version, &request).await?;
    if let Some(error) = ResponseError::try_from_code(response.error_code) {
        return Err(io::Error::other(format!("the leader responded with {error}")));
    }
    let mut by_partition: HashMap<PartitionId, PartitionData> = HashMap::new();
    for topic in response.responses {
        for data in topic.partitions {
            by_partition.insert(PartitionId { topic: topic.topic_id, index: data.partition_index }, data);
        }
    }
    let applied = fetches.iter().map(|fetch| {
        let data = by_partition.remove(&fetch.replica.id);
        async move {
            let Some(data) = data else { return Next::Continue };
            if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                fetcher.schedule.mark_active(fetch.replica.id, context.io.now());
            }
            let next = response::apply(context, fetch, data).await;
            fetcher.schedule.set_lagging(fetch.replica.id, fetch.replica.lag.get() > 0);
            next
        }
    });
    let mut nexts = join_all(applied.collect()).await;
    for (fetch, next) in fetches.iter().zip(&mut nexts) {
        if matches!(next, Next::ResetOffset) {
            *next = Box::pin(out_of_range::reset_offset(context, peer, fetch)).await?;
        }
    }
    Ok(nexts)
}

pub(super) async fn connect(context: &Context, fetcher: &Fetcher) -> io::Result<Peer> {
    let endpoint = fetcher.endpoint.borrow().clone();
    let client_id = format!("broker-{}-fetcher-{}", context.broker_id(), context.shard_id);
    let timeout = context.config.follower.request_timeout;
    let connected = Peer::connect(&context.io, &context.connector, &endpoint, &client_id, timeout).await;
    // Look up the leader's address again: if its listener is reconfigured at runtime, no LeaderAndIsr announces that.
    if connected.is_err()
        && *fetcher.endpoint.borrow() == endpoint
        && let Some(current) =
            context.metadata.image().endpoint(fetcher.leader, context.config.inter_broker_listener)
    {
        fetcher.endpoint.replace(current.clone());
    }
    connected
}

impl Fetcher {
    fn report_success(&self) {
        if self.is_failing.replace(false) {
            tracing::info!("Replica fetcher resumed fetching from leader {}", self.leader);
        }
    }

    /// Logs the first of a series of failures.
    fn report_failure(&self, error: &io::Error) {
        if !self.is_failing.replace(true) {
            let Endpoint { host, port } = self.endpoint.borrow().clone();
            tracing::warn!(
                "Error sending fetch request to leader {} ({host}:{port}): {error}. The replica fetcher retries until that broker \
                 responds or another one is elected.",
                self.leader
            );
        }
    }
}
