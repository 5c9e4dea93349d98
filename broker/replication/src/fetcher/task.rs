//! The task behind one connection of a replica fetcher: it connects, fetches, applies the response, and backs off after errors.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchResponse;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::Upcoming;
use thalweg_net::Endpoint;
use thalweg_net::Peer;
use thalweg_runtime::join_in_batches;

use super::pace::Pace;
use super::request::{self, PartitionFetch};
use super::response::{self, Next};
use super::schedule::Class;
use super::selection::Selection;
use super::session::Session;
use super::{Context, Fetcher, out_of_range, remote};
use crate::bounds::{
    CONNECTOR_CHECK_INTERVAL, FETCHER_IDLE_MAX, IDLE_PARTITIONS_PER_CHECK, IDLE_RESULTS_PER_TURN,
    THROTTLED_BACKOFF,
};
use crate::replica::Replica;

pub(super) async fn run(context: Rc<Context>, fetcher: Rc<Fetcher>, class: Class) {
    let (io, backoff) = (&context.io, context.config.follower.backoff);
    // Under KRaft controllers a broker takes its roles before it opens its listeners, whose settings the connector needs.
    while context.connector.is_pending() {
        io.sleep(CONNECTOR_CHECK_INTERVAL).await;
    }
    let mut peer: Option<Peer> = None;
    let (mut selection, mut session) = (Selection::new(class), Session::default());
    let mut pace = Pace::default();
    loop {
        let changed = fetcher.schedule.changed.notified();
        let now = io.now();
        selection.update(&context, &fetcher, &mut session, now).await;
        if session.is_empty() {
            fetcher.schedule.set_failing(class, false);
            session.restart();
            match (class, selection.first_due()) {
                (Class::Active | Class::Lagging, None) => {
                    changed.await;
                    if io.now().since(now) > FETCHER_IDLE_MAX {
                        peer = None;
                    }
                }
                // Wake up after a timeout too, because a partition's backoff may have ended.
                (_, first_due) => drop(io.timeout(idle_pause(&context, first_due), changed).await),
            }
            continue;
        }
        let end = |replica: &Replica| replica.log().end().get();
        let ends_before = (class == Class::Lagging).then(|| sum(&session, end));
        let is_reused = peer.is_some();
        match fetch(&context, &fetcher, &mut peer, &mut session, &mut selection, class).await {
            Ok(()) => {
                fetcher.report_success(class);
                if let Some(ends_before) = ends_before {
                    let copied = sum(&session, end) - ends_before;
                    let lag = sum(&session, Replica::lag);
                    let finished = io.now();
                    io.sleep(pace.pause(copied, lag, finished.since(now), finished)).await;
                }
            }
            Err(error) => {
                peer = None;
                session.restart();
                // A healthy leader closes idle connections (`connections.max.idle.ms`), so only a new connection's failure counts.
                if !is_reused || !is_disconnect(&error) {
                    fetcher.report_failure(class, &error);
                    let changed = fetcher.schedule.changed.notified();
                    let _ = io.timeout(backoff, changed).await;
                }
            }
        }
    }
}

/// How long a connection with no partitions to fetch sleeps before it checks again.
fn idle_pause(context: &Context, first_due: Option<Monotonic>) -> Duration {
    let pause = context.config.follower.backoff.min(THROTTLED_BACKOFF);
    let first_due = first_due.filter(|_| context.follows_metadata_log());
    first_due.map_or(pause, |due| pause.min(due.since(context.io.now())))
}

fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe)
}

fn sum(session: &Session, of: impl Fn(&Replica) -> i64) -> i64 {
    session.members().map(|fetch| of(&fetch.replica)).sum()
}

/// Sends one Fetch request and applies its response.
async fn fetch(
    context: &Rc<Context>,
    fetcher: &Rc<Fetcher>,
    peer: &mut Option<Peer>,
    session: &mut Session,
    selection: &mut Selection,
    class: Class,
) -> io::Result<()> {
    let peer = match peer {
        Some(peer) => peer,
        None => peer.insert(connect(context, fetcher).await?),
    };
    let update = session.next_update(class, &fetcher.schedule);
    // After a failover, a request has thousands of partitions, and each of these steps takes milliseconds.
    let is_large = class == Class::Idle && update.changed.len() > IDLE_PARTITIONS_PER_CHECK;
    let pause_if_large = async || {
        if is_large {
            context.io.yield_now().await;
        }
    };
    pause_if_large().await;
    let ((key, version), request) = request::fetch(context, &update, class);
    drop(update);
    pause_if_large().await;
    let response: FetchResponse = peer.client_request(key, version, &request).await?;
    pause_if_large().await;
    match ResponseError::try_from_code(response.error_code) {
        None => (),
        Some(error) if session.is_lost(error) => {
            tracing::debug!("Leader {} has ended the fetch session with {error}", fetcher.leader);
            session.restart();
            return Ok(());
        }
        Some(error) => return Err(io::Error::other(format!("the leader responded with {error}"))),
    }
    let results = session.results(response);
    pause_if_large().await;
    let results = context.storage.prefetching(results, |(fetch, data)| {
        let records = data.records.as_deref().filter(|records| !records.is_empty());
        (fetch.replica.id(), records.map_or(Upcoming::Commit, Upcoming::Append))
    });
    let mut applied = results.map(|(fetch, data)| {
        selection.note_answered(fetch.replica.id());
        async move {
            if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                fetcher.schedule.mark_active(fetch.replica.id(), context.io.cached_now());
            }
            if data.error_code == ResponseError::FencedLeaderEpoch.code() {
                context.note_fenced_by(fetcher.leader);
            }
            let next = response::apply(context, &fetch, data).await;
            fetcher.schedule.set_lagging(fetch.replica.id(), fetch.replica.lag() > 0);
            (fetch, next)
        }
    });
    let at_once = if class == Class::Idle { IDLE_RESULTS_PER_TURN } else { usize::MAX };
    let mut nexts: Vec<(PartitionFetch, Next)> =
        join_in_batches(applied.by_ref().take(at_once), at_once).await;
    while applied.size_hint().0 > 0 {
        context.io.yield_now().await;
        nexts.extend(join_in_batches(applied.by_ref().take(at_once), at_once).await);
    }
    for (fetch, mut next) in nexts {
        if matches!(next, Next::ResetOffset) {
            next = Box::pin(out_of_range::reset_offset(context, peer, &fetch)).await?;
        }
        match next {
            Next::BackOff => {
                selection
                    .delay(fetch.replica.id(), context.io.now().after(context.next_backoff(&fetch.replica)));
            }
            Next::Repeat => fetcher.schedule.touch(fetch.replica.id()),
            Next::RestartAfterRemote => remote::start(context, fetcher, &fetch),
            Next::Continue | Next::ResetOffset => (),
        }
    }
    Ok(())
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
    fn report_success(&self, class: Class) {
        self.schedule.set_failing(class, false);
        if !self.schedule.is_any_failing() && self.is_failure_logged.replace(false) {
            tracing::info!("Replica fetcher resumed fetching from leader {}", self.leader);
        }
    }

    /// Logs the first of a series of failures.
    fn report_failure(&self, class: Class, error: &io::Error) {
        self.schedule.set_failing(class, true);
        if !self.is_failure_logged.replace(true) {
            let Endpoint { host, port } = self.endpoint.borrow().clone();
            tracing::warn!(
                "Error sending fetch request to leader {} ({host}:{port}): {error}. The replica fetcher retries until that broker \
                 responds or another one is elected.",
                self.leader
            );
        }
    }
}
