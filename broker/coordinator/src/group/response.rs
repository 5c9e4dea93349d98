//! JoinGroup and SyncGroup requests that wait for their response, on the shard of their connection.
//!
//! A rebalance may take minutes, so a waiting request holds neither a mesh credit nor anything on the group's shard. The group
//! keeps only a [`Ticket`], and the response goes to the ticket's holder. A client that has disconnected has dropped its ticket.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::sync::{Latch, OneshotSender, oneshot};
use thalweg_runtime::{abandon_if, call_on};

use super::classic::{Joined, Synced, Ticket};
use super::coordinator::{GroupCoordinator, GroupPartition};
use super::slot::Slot;
use crate::bounds::CUT_OFF_CHECK_INTERVAL;

#[derive(Debug)]
pub(super) enum Response {
    Join(Joined),
    Sync(Synced),
}

/// The waiting requests of one shard, by ticket number.
#[derive(Default)]
pub(super) struct Waiters {
    next: Cell<u64>,
    waiting: RefCell<HashMap<u64, OneshotSender<Response>>>,
}

/// Unregisters a ticket when it is dropped.
struct Registration<'w> {
    waiters: &'w Waiters,
    number: u64,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.waiters.waiting.borrow_mut().remove(&self.number);
    }
}

impl Waiters {
    fn respond(&self, number: u64, response: Response) {
        if let Some(sender) = self.waiting.borrow_mut().remove(&number) {
            sender.send(response);
        }
    }
}

/// Runs `submit` with a new ticket on the shard that owns `partition`, and waits for the response. None if
/// the client has `disconnected`, or the broker is shutting down or is cut off from its cluster.
pub(super) async fn submit_and_wait(
    groups: &Rc<GroupCoordinator>,
    partition: PartitionId,
    disconnected: &Latch,
    submit: impl FnOnce(&Rc<GroupCoordinator>, Ticket) + Send + 'static,
) -> Option<Response> {
    let waiters = &groups.state.waiters;
    let number = waiters.next.get();
    waiters.next.set(number + 1);
    let (sender, receiver) = oneshot();
    waiters.waiting.borrow_mut().insert(number, sender);
    let _registration = Registration { waiters, number };
    let ticket = Ticket { shard: groups.id, number };
    let submitted =
        call_on(groups, groups.owning_shard(partition), move |owner| async move { submit(&owner, ticket) });
    submitted.await.ok()?;
    let (mut receiver, mut disconnected) = (pin!(receiver), pin!(disconnected.wait()));
    let response = std::future::poll_fn(|cx| match receiver.as_mut().poll(cx) {
        Poll::Ready(response) => Poll::Ready(response.ok()),
        Poll::Pending => disconnected.as_mut().poll(cx).map(|()| None),
    });
    abandon_if(&groups.io, CUT_OFF_CHECK_INTERVAL, || groups.is_cut_off(), response).await?
}

/// Sends the response of a consumer group to a classic member, once the group's records are stored.
pub(super) fn respond_when_stored(
    groups: &Rc<GroupCoordinator>,
    partition: Rc<GroupPartition>,
    slot: Rc<Slot>,
    ticket: Ticket,
    response: Response,
) {
    let owner = Rc::clone(groups);
    let send = async move {
        let response = match (owner.wait_until_stored(&partition, &slot.name).await, response) {
            (Ok(()), response) => response,
            (Err(error), Response::Join(_)) => Response::Join(Joined::refused(StrBytes::new(), error)),
            (Err(error), Response::Sync(_)) => Response::Sync(Synced::refused(error)),
        };
        respond(&owner, ticket, response);
    };
    groups.io.spawn("group response", send).detach();
}

/// Sends a response to the shard that waits for it.
pub(super) fn respond(groups: &Rc<GroupCoordinator>, ticket: Ticket, response: Response) {
    if ticket.shard == groups.id {
        return groups.state.waiters.respond(ticket.number, response);
    }
    let caller = Rc::clone(groups);
    let send = async move {
        let deliver = move |origin: Rc<GroupCoordinator>| async move {
            origin.state.waiters.respond(ticket.number, response)
        };
        if call_on(&caller, ticket.shard, deliver).await.is_err() {
            tracing::debug!(?ticket, "Dropped a group response: the shard of its connection has shut down");
        }
    };
    groups.io.spawn("group response", send).detach();
}
