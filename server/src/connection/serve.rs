//! Serves one connection in one task on its owning shard: receives requests, starts them and sends the responses.
//!
//! Because a single task does everything, its state needs no cells. Each iteration receives the available bytes, starts
//! the requests that the pipeline admits, polls the running ones and sends all ready responses at once. Backpressure
//! works by not reading: when requests are queued, when the client does not read its responses, or when the shard's
//! request memory is exhausted. A malformed request closes only this connection, with a log line.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Sleep;
use thalweg_statistics::Stopwatch;

use super::Connections;
use super::budget::{Charge, Hold};
use super::coalescing::Coalescing;
use super::deferral::Deferral;
use super::end::End;
use super::foreign_protocol::ForeignProtocol;
use super::inbox::{Inbox, Loan};
use super::login::{LoginExcess, PendingLogin};
use super::pipeline::Pipeline;
use super::relocation::PendingInput;
use super::send::send;
use crate::api::{Client, Frame, k36_sasl_authenticate};
use crate::bounds::{
    HELD_REQUEST_TIMEOUT, IDLE_RECEIVE_BYTES_MAX, LARGE_REQUEST_BYTES, RECEIVE_BYTES_MIN, REQUEST_BYTES_MAX,
    SLOW_READER_BYTES_MIN, STALLED_REQUEST_TIMEOUT, UNSENT_BYTES_MAX,
};
use crate::dispatch::{self, DispatchError};
use crate::response_memory::{ResponseSize, Unsent};
use crate::security::Transport;

/// Why this shard stops serving a connection.
pub(super) enum Outcome {
    Ended(End),
    /// The connection moves to another shard.
    Moves(ShardId, PendingInput),
}

/// How fast a client reads its responses.
#[derive(Clone, Copy)]
struct SendProgress {
    since: Monotonic,
    bytes: usize,
}

/// The state of a connection between two polls of its task.
struct Connection {
    connections: Rc<Connections>,
    client: Rc<Client>,
    inbox: Inbox,
    pipeline: Pipeline,
    deferral: Deferral,
    charge: Charge,
    /// The limits of the pending login. None once the client has authenticated, and on a listener without SASL.
    login: Option<PendingLogin>,
    /// The client id of the latest request, truncated for logging.
    client_id: String,
    /// Responses that are ready and not yet written to the socket.
    ready: Frame,
    unsent: Unsent,
    /// What the socket has accepted since it was last counted.
    taken: Rc<Cell<ResponseSize>>,
    /// The bytes sent since the last slow-reader check, and the time of that check.
    progress: SendProgress,
    /// The time of the last receive or send.
    active: Monotonic,
    /// Set once the connection is closing: nothing more is received, and running requests are completed.
    end: Option<End>,
    /// Why the request that is arriving is refused. Its rest is not received, and the connection ends after the requests before it.
    refusal: Option<DispatchError>,
    /// Responses can no longer be sent.
    is_broken: bool,
    /// The next request waits for the broker's metadata.
    is_held: bool,
    /// The shard to move to once the running requests have their responses. Nothing is received or started until then.
    moves_to: Option<ShardId>,
}

/// Serves a connection until it ends or moves. `input` holds the bytes that were received earlier.
///
/// Requests that were fully received before the client closed are still executed, because a producer with
/// acks=0 sends and then closes.
pub(super) async fn serve(
    connections: Rc<Connections>,
    socket: &Transport,
    client: Rc<Client>,
    input: PendingInput,
) -> Outcome {
    let shard = Rc::clone(&connections);
    let mut connection = Connection::new(connections, client, input);
    let closing = connection.client.gone.clone();
    let mut closing = pin!(closing.wait());
    let mut receiving = pin!(None);
    let mut sending = pin!(None);
    let mut freed = pin!(None);
    let mut muted = pin!(None);
    let mut held = pin!(None);
    let mut coalescing = Coalescing::default();
    let mut timer = pin!(connection.timer());
    std::future::poll_fn(|cx| {
        std::task::ready!(connection.deferral.poll(&connection.connections.io, cx));
        let mut has_polled = false;
        loop {
            let mut progressed = false;
            if connection.end.is_none() && closing.as_mut().poll(cx).is_ready() {
                connection.end_with(End::Shutdown);
            }
            if connection.login.is_some() && connection.supervise_login() {
                // Stop waiting for the login budget, because the connection now uses the regular one.
                freed.set(None);
            }
            if receiving.is_none() && connection.wants_more() {
                if connection.room() > 0 {
                    let connections = Rc::clone(&connection.connections);
                    receiving.set(Some(receive(connections, socket, connection.lend())));
                    freed.set(None);
                } else if freed.is_none() {
                    freed.set(Some(connection.connections.budget(connection.login.is_none()).freed()));
                }
            }
            if ready(freed.as_mut(), cx).is_some() {
                freed.set(None);
                progressed = true;
            }
            if let Some((result, buffer)) = ready(receiving.as_mut(), cx) {
                receiving.set(None);
                connection.received(result, buffer);
                if socket.may_move() {
                    connection.consider_moving();
                }
                progressed = true;
            }
            if muted.is_none()
                && let Some(until) = connection.muted_until()
            {
                muted.set(Some(connection.connections.io.sleep_until(until)));
            }
            if ready(muted.as_mut(), cx).is_some() {
                muted.set(None);
                progressed = true;
            }
            let started = connection.start_requests();
            if connection.is_held && held.is_none() {
                held.set(Some(Box::pin(is_admitted(Rc::clone(&connection.connections)))));
            }
            if let Some(is_admitted) = ready(held.as_mut(), cx) {
                held.set(None);
                connection.is_held = false;
                if !is_admitted {
                    connection.end_with(End::NoMetadata);
                }
                progressed = true;
            }
            // Poll the requests again only if a new one has started. Any event that they wait for wakes this task.
            if started || !has_polled {
                progressed |= connection.run_requests(cx);
                has_polled = true;
            }
            progressed |= started;
            if sending.is_none()
                && !connection.ready.is_empty()
                && coalescing.should_send(&connection.pipeline, &connection.connections.io, cx)
            {
                let taken = Rc::clone(&connection.taken);
                sending.set(Some(send(&shard, socket, std::mem::take(&mut connection.ready), taken)));
            }
            let sent = ready(sending.as_mut(), cx);
            connection.count_taken();
            if let Some(result) = sent {
                sending.set(None);
                connection.sent(result);
                progressed = true;
            }
            if connection.is_finished() && sending.is_none() {
                return Poll::Ready(Outcome::Ended(connection.end.take().unwrap_or(End::Closed)));
            }
            if sending.is_none()
                && let Some(to) = connection.may_leave()
            {
                return Poll::Ready(Outcome::Moves(to, connection.take_input()));
            }
            if timer.as_mut().poll(cx).is_ready() {
                if let Some(end) = connection.overdue() {
                    return Poll::Ready(Outcome::Ended(end));
                }
                timer.set(connection.timer());
                progressed = true;
            }
            if !progressed {
                connection.deferral.end_poll(cx);
                return Poll::Pending;
            }
        }
    })
    .await
}

/// Polls a future that may be absent.
fn ready<F: Future>(future: Pin<&mut Option<F>>, cx: &mut Context<'_>) -> Option<F::Output> {
    match future.as_pin_mut()?.poll(cx) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Waits for the broker's metadata, and returns false if it does not arrive within the time that a request is held.
async fn is_admitted(connections: Rc<Connections>) -> bool {
    connections.io.timeout(HELD_REQUEST_TIMEOUT, connections.clients_admitted()).await.is_ok()
}

async fn receive(
    connections: Rc<Connections>,
    socket: &Transport,
    mut loan: Loan,
) -> (io::Result<usize>, BytesMut) {
    if loan.is_moving() {
        // Copy one buffer at a time, because many buffers that grow at once would add up to a long stall.
        let _permit = connections.moving().acquire(1).await;
        while loan.is_moving() {
            loan.move_slice();
            connections.io.yield_now().await;
        }
    }
    let buffer = loan.into_buffer();
    let room = buffer.capacity() - buffer.len();
    socket.recv(buffer, room).await
}

impl Connection {
    fn new(connections: Rc<Connections>, client: Rc<Client>, input: PendingInput) -> Connection {
        let PendingInput { inbox, client_id } = input;
        let security = client.listener.security();
        let sasl = security.settings.sasl.as_ref();
        let login = sasl
            .filter(|_| !client.session.is_established())
            .map(|sasl| PendingLogin::new(sasl, connections.io.now()));
        let mut connection = Connection {
            inbox,
            pipeline: Pipeline::timed(Stopwatch::new(
                &connections.io,
                &connections.counters,
                connections.statistics.clone(),
            )),
            deferral: Deferral::default(),
            charge: Charge::new(connections.budget(login.is_none())),
            login,
            client_id,
            ready: Frame::default(),
            unsent: Unsent::new(connections.response_memory()),
            taken: Rc::default(),
            progress: SendProgress { since: connections.io.now(), bytes: 0 },
            active: connections.io.now(),
            end: None,
            refusal: None,
            is_broken: false,
            is_held: false,
            moves_to: None,
            connections,
            client,
        };
        connection.recharge();
        connection
    }

    /// Lifts the login limits once the login is complete, and returns whether it is. Until then, a message
    /// that exceeds them closes the connection, but not while an earlier message may still complete the
    /// login.
    fn supervise_login(&mut self) -> bool {
        if self.client.session.is_established() {
            self.login = None;
            self.charge = Charge::new(self.connections.budget(true));
            self.recharge();
            return true;
        }
        if self.pipeline.is_empty()
            && let Err(excess) = self.check_login()
        {
            self.end_with(self.diagnose(End::Login(excess)));
        }
        false
    }

    /// Whether the next message is within the limits of a login, if they still apply.
    fn check_login(&self) -> Result<(), LoginExcess> {
        let Some(login) = &self.login else { return Ok(()) };
        let next = self.inbox.front().map(Bytes::len).or_else(|| self.inbox.announced_bytes());
        next.map_or(Ok(()), |bytes| login.check(bytes))
    }

    /// The bytes that may be received now. A login of the usual size never waits for memory that other
    /// connections hold.
    fn room(&self) -> usize {
        let is_small_login = self.login.is_some() && self.inbox.held_bytes() <= IDLE_RECEIVE_BYTES_MAX;
        self.charge.room().max(if is_small_login { RECEIVE_BYTES_MIN } else { 0 })
    }

    /// Checks between two receives whether the connection should move to another shard.
    fn consider_moving(&mut self) {
        self.moves_to = self.client.affinity.destination().filter(|_| self.end.is_none());
    }

    /// The shard to move to now, if all started requests have completed and their responses are sent.
    fn may_leave(&self) -> Option<ShardId> {
        let is_quiet = self.pipeline.is_empty() && self.ready.is_empty() && self.unsent.bytes() == 0;
        self.moves_to.filter(|_| is_quiet && self.muted_until().is_none())
    }

    fn take_input(&mut self) -> PendingInput {
        let inbox = std::mem::replace(&mut self.inbox, Inbox::new(0));
        PendingInput { inbox, client_id: std::mem::take(&mut self.client_id) }
    }

    /// Starts to close the connection, and makes long polls return now. Only the first reason is kept.
    fn end_with(&mut self, end: End) {
        if !matches!(end, End::Closed | End::ClosedInside) {
            self.inbox.discard();
        }
        self.is_broken |= matches!(end, End::Receive(_) | End::Send(_));
        self.end.get_or_insert(end);
        self.moves_to = None;
        self.client.gone.set();
    }

    /// Whether to start another receive. Receiving also detects a client that disconnects while its requests run.
    fn wants_more(&self) -> bool {
        self.end.is_none()
            && self.refusal.is_none()
            && self.moves_to.is_none()
            && !self.inbox.is_full()
            // A login is received one message at a time.
            && (self.login.is_none() || self.pipeline.is_empty() && self.inbox.front().is_none())
            && self.unsent.bytes() < UNSENT_BYTES_MAX
            && self.muted_until().is_none()
    }

    /// The time until which the connection is muted because the client exceeded a quota. Requests that were
    /// received before the connection closed still run.
    fn muted_until(&self) -> Option<Monotonic> {
        let until = self.client.quota_state.muted_until(self.connections.io.cached_now());
        until.filter(|_| self.end.is_none())
    }

    /// Borrows the receive buffer, and charges it to the budget before it is filled.
    fn lend(&mut self) -> Loan {
        let loan = self.inbox.lend(self.room());
        self.recharge();
        loan
    }

    fn received(&mut self, result: io::Result<usize>, buffer: BytesMut) {
        if self.end.is_some() {
            // The receive was pending when the connection ended, so its data is discarded.
            self.inbox.drop_lent(buffer);
            return self.recharge();
        }
        let cut = self.inbox.received(buffer);
        match result {
            Err(error) => self.end_with(End::Receive(error)),
            Ok(0) if self.inbox.is_inside_frame() => self.end_with(self.diagnose(End::ClosedInside)),
            Ok(0) => self.end_with(End::Closed),
            Ok(bytes) => {
                self.connections.counters.received_bytes.add(bytes as u64);
                self.active = self.connections.io.cached_now();
                self.client.last_received.set(self.active);
            }
        }
        if let Err(error) = cut {
            self.end_with(self.diagnose(error.into()));
        }
        self.refusal = self.check_partial().err();
        self.recharge();
    }

    /// Checks a large request as soon as its header has arrived, so that one that would be refused takes no memory.
    fn check_partial(&self) -> Result<(), DispatchError> {
        match self.inbox.partial() {
            // A login has limits of its own, and its messages may have no header.
            Some((start, bytes)) if bytes > REQUEST_BYTES_MAX && self.login.is_none() => {
                dispatch::api_of(start, bytes).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// The reason for closing a connection that sent invalid bytes: the foreign protocol if one is
    /// recognized, or else `otherwise`.
    fn diagnose(&self, otherwise: End) -> End {
        ForeignProtocol::of(self.inbox.unread()).map_or(otherwise, End::ForeignProtocol)
    }

    /// Starts the requests that may start now.
    fn start_requests(&mut self) -> bool {
        let mut started = false;
        let may_start = |connection: &Connection| {
            connection.moves_to.is_none()
                && connection.unsent.bytes() < UNSENT_BYTES_MAX
                && connection.muted_until().is_none()
        };
        while may_start(self) {
            match self.start_next() {
                Ok(true) => started = true,
                Ok(false) => break,
                Err(error) => self.end_with(error.into()),
            }
        }
        started
    }

    fn start_next(&mut self) -> Result<bool, DispatchError> {
        let Some(frame) = self.inbox.front() else { return self.refusal.take().map_or(Ok(false), Err) };
        if self.login.is_some() && (!self.pipeline.is_empty() || self.check_login().is_err()) {
            return Ok(false);
        }
        if self.client.session.awaits_bare_token() {
            return Ok(self.start_bare_token());
        }
        let api = dispatch::api_of(frame, frame.len())?;
        if self.connections.holds_clients() && dispatch::needs_metadata(api) {
            match self.end {
                Some(_) => self.inbox.discard(),
                None => self.is_held = true,
            }
            return Ok(false);
        }
        if !self.pipeline.admits(api, frame.len()) || !self.deferral.admits(api) {
            return Ok(false);
        }
        let Some(frame) = self.pop() else { return Ok(false) };
        let bytes = frame.len();
        dispatch::note_client_id(&mut self.client_id, &frame);
        let handler = dispatch::start(&self.connections.dispatcher, &self.client, api, frame)?;
        self.pipeline.start(api, bytes, handler);
        self.meter(bytes, 0);
        Ok(true)
    }

    /// Counts traffic for `thalweg top`. A client has no principal before its login.
    #[inline]
    fn meter(&self, request_bytes: usize, response_bytes: usize) {
        let meter = &self.connections.client_meter;
        if meter.is_on() && self.login.is_none() && self.client.session.is_established() {
            let who = self.client.session.who(self.client.peer.ip());
            meter.count(&who.principal, &self.client_id, request_bytes, response_bytes);
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        if let Some(login) = &mut self.login {
            login.count_message();
        }
        self.inbox.pop()
    }

    fn start_bare_token(&mut self) -> bool {
        if !self.pipeline.is_empty() {
            return false;
        }
        let Some(token) = self.pop() else { return false };
        let bytes = token.len();
        let handler = self.connections.dispatcher.start_bare_token(&self.client, token);
        self.pipeline.start(&k36_sasl_authenticate::API, bytes, handler);
        true
    }

    /// Polls the running requests, and moves the responses that may be sent to the send list.
    fn run_requests(&mut self, cx: &mut Context<'_>) -> bool {
        let polled = self.pipeline.poll(cx);
        let progressed = match polled {
            Ok(progressed) => progressed,
            Err(failed) => {
                let client_id = self.client_id.clone();
                self.end_with(End::Request { failed, client_id });
                true
            }
        };
        if progressed {
            let drained = self.pipeline.drain(&mut self.ready);
            if self.pipeline.is_over() {
                self.end_with(End::Unauthenticated);
            }
            if self.unsent.bytes() == 0 {
                self.progress = SendProgress { since: self.connections.io.cached_now(), bytes: 0 };
            }
            self.unsent.add(drained);
            if drained.wire_bytes > 0 {
                // A long poll may outlast the idle timeout, so the idle time starts now.
                self.active = self.connections.io.cached_now();
            }
            if self.is_broken {
                self.unsent.clear();
                self.ready = Frame::default();
            }
            self.recharge();
        }
        progressed
    }

    fn recharge(&mut self) {
        let bytes = self.inbox.held_bytes() + self.pipeline.running_bytes();
        let receives_large = self.inbox.is_inside_frame() && self.inbox.held_bytes() > LARGE_REQUEST_BYTES;
        self.charge.set(Hold { bytes, receiving_since: receives_large.then_some(self.active) });
    }

    fn count_taken(&mut self) {
        let taken = self.taken.take();
        if taken != ResponseSize::default() {
            let bytes = taken.wire_bytes;
            self.unsent.subtract(taken);
            self.progress.bytes += bytes;
            self.connections.counters.sent_bytes.add(bytes as u64);
            self.meter(0, bytes);
            self.active = self.connections.io.cached_now();
        }
    }

    fn sent(&mut self, result: io::Result<()>) {
        self.unsent.reset_to(self.ready.size());
        self.active = self.connections.io.cached_now();
        if let Err(error) = result {
            self.end_with(End::Send(error));
            self.ready = Frame::default();
            self.unsent.clear();
        }
        self.recharge();
    }

    fn is_finished(&self) -> bool {
        self.end.is_some()
            && self.pipeline.is_empty()
            && self.ready.is_empty()
            && self.inbox.front().is_none()
    }

    /// Whether the broker is waiting for the client to send a request or read a response.
    fn waits_for_client(&self) -> bool {
        self.pipeline.is_empty() || self.unsent.bytes() > 0
    }

    /// The timer for the connection's next timeout check. It fires rarely, so that requests do not pay for
    /// resetting it.
    fn timer(&self) -> Sleep {
        let now = self.connections.io.now();
        let soon = now.after(STALLED_REQUEST_TIMEOUT);
        let idle_at =
            self.connections.config.connections_idle_max.map(|idle_max| self.active.after(idle_max));
        let check_at = match idle_at {
            Some(idle_at) if idle_at > now => idle_at.min(soon),
            Some(_) | None => soon,
        };
        self.connections
            .io
            .sleep_until(self.login.as_ref().map_or(check_at, |login| check_at.min(login.deadline())))
    }

    /// The timeout that closes the connection now, if one has expired.
    fn overdue(&mut self) -> Option<End> {
        let now = self.connections.io.now();
        if self.login.as_ref().is_some_and(|login| now >= login.deadline()) {
            return Some(End::Login(LoginExcess::Timeout));
        }
        let quiet = now.since(self.active);
        if quiet >= STALLED_REQUEST_TIMEOUT {
            self.inbox.forget_largest_request();
            if self.charge.must_close(now) {
                return Some(End::Stalled);
            }
        }
        if now.since(self.progress.since) >= STALLED_REQUEST_TIMEOUT {
            let progress = std::mem::replace(&mut self.progress, SendProgress { since: now, bytes: 0 });
            if progress.bytes < SLOW_READER_BYTES_MIN && self.unsent.blocks_others() {
                return Some(End::SlowReader);
            }
        }
        let idle_max = self.connections.config.connections_idle_max?;
        (quiet >= idle_max && self.waits_for_client()).then_some(End::Idle(idle_max))
    }
}
