//! The task behind one connection of a replica fetcher: it connects, fetches, applies the response, and backs off after errors.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use thalweg_engine_core::io::Monotonic;
use thalweg_net::{Endpoint, Peer};

use super::home::Fetcher;
use super::pace::Pace;
use super::position::Position;
use super::response::{self, Applied, Manner, Next, record_bytes};
use super::schedule::Class;
use super::selection::Selection;
use super::session::Session;
use super::{Context, ahead, gaps, out_of_range, request};
use crate::bounds::{
    CONNECTOR_CHECK_INTERVAL, FETCHER_IDLE_MAX, IDLE_PARTITIONS_PER_CHECK, THROTTLED_BACKOFF,
};

struct Connection {
    peer: Peer,
    /// Whether the leader lets this follower fetch [`ahead`]. None until that has mattered.
    allows_ahead: Option<bool>,
    /// False once the leader has shown that it gives no reports on its logs.
    may_report: bool,
}

/// What one response has done for its partitions, in records.
#[derive(Default)]
struct Progress {
    copied: i64,
    lag: i64,
}

pub(super) async fn run(context: Rc<Context>, fetcher: Rc<Fetcher>, class: Class) {
    let (io, backoff) = (&context.io, context.config.follower.backoff);
    // Under KRaft controllers a broker takes its roles before it opens its listeners, whose settings the connector needs.
    while context.connector.is_pending() {
        io.sleep(CONNECTOR_CHECK_INTERVAL).await;
    }
    let mut connection: Option<Connection> = None;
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
                        connection = None;
                    }
                }
                // Wake up after a timeout too, because a partition's backoff may have ended.
                (_, first_due) => drop(io.timeout(idle_pause(&context, first_due), changed).await),
            }
            continue;
        }
        let is_reused = connection.is_some();
        match fetch(&context, &fetcher, &mut connection, &mut session, &mut selection, class).await {
            Ok(Progress { copied, lag }) => {
                fetcher.report_success(class);
                if class == Class::Lagging {
                    let finished = io.now();
                    io.sleep(pace.pause(copied, lag, finished.since(now), finished)).await;
                }
            }
            Err(error) => {
                connection = None;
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
    first_due.map_or(pause, |due| pause.min(due.since(context.io.now())))
}

fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe)
}

/// Sends one Fetch request and applies its response.
async fn fetch(
    context: &Rc<Context>,
    fetcher: &Fetcher,
    connection: &mut Option<Connection>,
    session: &mut Session,
    selection: &mut Selection,
    class: Class,
) -> io::Result<Progress> {
    let leader = fetcher.id.leader;
    let connection = match connection {
        Some(connection) => connection,
        None => {
            let peer = context.connect(&fetcher.leader, fetcher.id.number).await?;
            connection.insert(Connection { peer, allows_ahead: None, may_report: true })
        }
    };
    let mut results = exchange(context, fetcher, connection, session, class).await?;
    let mut purged = Default::default();
    if connection.may_report && results.iter().any(|(position, data)| gaps::depends_on_purge(position, data))
    {
        let reported = Box::pin(gaps::ask_leader(context, &mut connection.peer, &mut results)).await?;
        (connection.may_report, purged) = (reported.is_some(), reported.unwrap_or_default());
    }
    let data = || results.iter().map(|(_, data)| data);
    let wants_ahead = class == Class::Active && ahead::may_be_cut_short(&context.config.follower, data());
    if wants_ahead && connection.allows_ahead.is_none() {
        connection.allows_ahead = Some(Box::pin(ahead::is_allowed(&mut connection.peer)).await?);
    }
    if data().any(|data| data.error_code == ResponseError::FencedLeaderEpoch.code()) {
        context.note_fenced_by(leader);
    }
    for (position, _) in results.iter().filter(|(_, data)| record_bytes(data) > 0) {
        fetcher.schedule.mark_active(position.id, context.io.cached_now());
    }
    let goes_ahead = wants_ahead && connection.allows_ahead == Some(true);
    let manner = Manner { leader, takes_turns: class == Class::Idle, goes_ahead, purged_below: None };
    let (mut progress, mut out_of_range) = (Progress::default(), Vec::new());
    for Applied { id, next, copied, lag, readiness } in
        response::apply_all(context, manner, results, &purged).await
    {
        (progress.copied, progress.lag) = (progress.copied + copied, progress.lag + lag);
        fetcher.schedule.set_lagging(id, lag > 0);
        selection.note_answer(id, readiness);
        match next {
            Next::Continue => (),
            Next::Repeat => fetcher.schedule.touch(id),
            Next::BackOff(pause) => selection.delay(id, context.io.now().after(pause)),
            Next::ResetOffset(reset) => out_of_range.push(reset),
        }
    }
    for reset in out_of_range {
        let id = reset.position.id;
        fetcher.schedule.touch(id);
        if let Some(pause) =
            Box::pin(out_of_range::reset_offset(context, &mut connection.peer, *reset)).await?
        {
            selection.delay(id, context.io.now().after(pause));
        }
    }
    Ok(progress)
}

/// Sends the session's next request, and returns the results to apply.
async fn exchange(
    context: &Context,
    fetcher: &Fetcher,
    connection: &mut Connection,
    session: &mut Session,
    class: Class,
) -> io::Result<Vec<(Position, PartitionData)>> {
    let update = session.next_update(class, &fetcher.schedule);
    // After a failover, a request has thousands of partitions, and each of these steps takes milliseconds.
    let is_large = class == Class::Idle && update.changed.len() > IDLE_PARTITIONS_PER_CHECK;
    let pause_if_large = async || {
        if is_large {
            context.io.yield_now().await;
        }
    };
    pause_if_large().await;
    let ((key, version), request) =
        request::fetch(context, &update, class, connection.allows_ahead == Some(true));
    drop(update);
    pause_if_large().await;
    let response: FetchResponse =
        fetcher.leader.unless_relinked(connection.peer.client_request(key, version, &request)).await?;
    pause_if_large().await;
    match ResponseError::try_from_code(response.error_code) {
        None => (),
        Some(error) if session.is_lost(error) => {
            tracing::debug!("Leader {} has ended the fetch session with {error}", fetcher.id.leader);
            session.restart();
            return Ok(Vec::new());
        }
        Some(error) => return Err(io::Error::other(format!("the leader responded with {error}"))),
    }
    let results = session.results(response);
    pause_if_large().await;
    Ok(results)
}

impl Fetcher {
    fn report_success(&self, class: Class) {
        self.schedule.set_failing(class, false);
        if !self.schedule.is_any_failing() && self.is_failure_logged.replace(false) {
            tracing::info!("Replica fetcher resumed fetching from leader {}", self.id.leader);
        }
    }

    /// Logs the first of a series of failures.
    fn report_failure(&self, class: Class, error: &io::Error) {
        self.schedule.set_failing(class, true);
        if !self.is_failure_logged.replace(true) {
            let Endpoint { host, port } = self.leader.endpoint.borrow().clone();
            tracing::warn!(
                "Error sending fetch request to leader {} ({host}:{port}): {error}. The replica fetcher retries until that broker \
                 responds or another one is elected.",
                self.id.leader
            );
        }
    }
}
