//! Queues the operations for coordinators on other brokers, so that those that arrive while a request is in flight share the next one.

use std::cell::RefCell;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::mem::{Discriminant, discriminant};
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::sync::{OneshotSender, oneshot};
use thalweg_net::LogLimiter;

use super::coordinator::ShareCoordinator;
use super::error::StateError;
use super::key::ShareKey;
use super::message::{self, Operations, TopicPartition};
use super::operation::{Operation, Outcome};
use crate::bounds::share::{STATE_OPERATIONS_AT_ONCE, STATE_REQUESTS_IN_FLIGHT};
use crate::runtime::Unavailable;

type Reply = OneshotSender<Result<Outcome, StateError>>;

/// The key of a queue: operations can share a request only if this is equal.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Destination {
    broker: i32,
    group: StrBytes,
    kind: Discriminant<Operation>,
}

#[derive(Default)]
struct Queue {
    calls: VecDeque<(TopicPartition, Operation, Reply)>,
    senders: usize,
}

/// The queues of one shard. A queue exists while a task sends from it.
#[derive(Default)]
pub(super) struct Outbox(RefCell<HashMap<Destination, Queue>>);

/// The operations of one request, and the channels for their results.
#[derive(Default)]
struct Batch {
    operations: Operations,
    replies: Vec<(TopicPartition, Reply)>,
}

impl Queue {
    /// Takes calls from the front of the queue. A request lists a partition only once, so a call that cannot
    /// be merged with an earlier one ends the batch.
    fn next_batch(&mut self) -> Batch {
        let mut batch = Batch::default();
        while batch.replies.len() < STATE_OPERATIONS_AT_ONCE
            && let Some((partition, operation, reply)) = self.calls.pop_front()
        {
            match batch.operations.get_mut(&partition).map(|earlier| earlier.absorb(&operation)) {
                Some(true) => (),
                Some(false) => {
                    self.calls.push_front((partition, operation, reply));
                    break;
                }
                None => drop(batch.operations.insert(partition, operation)),
            }
            batch.replies.push((partition, reply));
        }
        batch
    }
}

impl Outbox {
    /// Queues a call. Returns whether the caller has to start a sender task.
    fn push(&self, destination: Destination, call: (TopicPartition, Operation, Reply)) -> bool {
        let mut queues = self.0.borrow_mut();
        let queue = queues.entry(destination).or_default();
        let needs_sender = queue.calls.is_empty() && queue.senders < STATE_REQUESTS_IN_FLIGHT;
        queue.senders += usize::from(needs_sender);
        queue.calls.push_back(call);
        needs_sender
    }

    /// The next batch to send. On None the calling sender task must end.
    fn next_batch(&self, destination: &Destination) -> Option<Batch> {
        let mut queues = self.0.borrow_mut();
        let Entry::Occupied(mut entry) = queues.entry(destination.clone()) else { return None };
        let queue = entry.get_mut();
        if !queue.calls.is_empty() {
            return Some(queue.next_batch());
        }
        queue.senders -= 1;
        if queue.senders == 0 {
            entry.remove();
        }
        None
    }
}

/// Rate-limits the log lines about requests that get no response.
static FAILURES: LogLimiter = LogLimiter::new();

impl ShareCoordinator {
    /// Makes one attempt at an operation on `broker`.
    pub(super) async fn call_remote(
        self: &Rc<Self>,
        broker: i32,
        key: ShareKey,
        operation: Operation,
    ) -> Result<Outcome, StateError> {
        let destination = Destination { broker, group: key.group, kind: discriminant(&operation) };
        let (reply, replied) = oneshot();
        if self.state.outbox.push(destination.clone(), ((key.topic, key.partition), operation, reply)) {
            self.io.spawn("share state sender", Rc::clone(self).send_all(destination)).detach();
        }
        replied.await.unwrap_or_else(|_dropped| Err(Unavailable::NotAvailable.into()))
    }

    async fn send_all(self: Rc<Self>, destination: Destination) {
        let Destination { broker, group, .. } = &destination;
        while let Some(Batch { operations, replies }) = self.state.outbox.next_batch(&destination) {
            let key = |&(topic, partition): &_| ShareKey { group: group.clone(), topic, partition };
            let is_replaced = || !operations.keys().any(|one| self.is_coordinated_by(&key(one), *broker));
            let exchange = message::exchange(&self, *broker, group, &operations);
            let results = thalweg_runtime::unless_replaced(
                &self.io,
                || self.replicas.is_cut_from(*broker) || is_replaced(),
                exchange,
            )
            .await
            .unwrap_or_else(|error| {
                if let Some(suppressed) = FAILURES.due(broker.to_string(), self.io.cached_now()) {
                    tracing::warn!(
                        suppressed,
                        "Failed to reach the share coordinator on broker {broker}: {error}"
                    );
                }
                BTreeMap::new()
            });
            for (partition, reply) in replies {
                let result = results.get(&partition).cloned();
                reply.send(result.unwrap_or(Err(StateError::NO_RESPONSE)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::operation::StateUpdate;
    use super::super::tests::{batch, update};
    use super::*;

    fn push(outbox: &Outbox, partition: i32, update: StateUpdate) -> (Destination, bool) {
        let operation = Operation::Write(update);
        let destination = Destination { broker: 2, group: "g".into(), kind: discriminant(&operation) };
        (destination.clone(), outbox.push(destination, ((Uuid::nil(), partition), operation, oneshot().0)))
    }

    #[test]
    fn waiting_writes_share_a_request_unless_their_epochs_differ() {
        let outbox = Outbox::default();
        let (destination, needs_sender) = push(&outbox, 0, update(5, &[batch(5, 6, 2, 1)]));
        assert!(needs_sender);
        assert!(!push(&outbox, 1, update(0, &[])).1, "the first sender has not run yet");
        push(&outbox, 0, update(3, &[batch(9, 9, 4, 1)]));
        push(&outbox, 0, StateUpdate { leader_epoch: 8, ..update(7, &[]) });

        let first = outbox.next_batch(&destination).expect("a request");
        let merged = Operation::Write(update(5, &[batch(5, 6, 2, 1), batch(9, 9, 4, 1)]));
        assert_eq!((first.operations.len(), first.replies.len()), (2, 3));
        assert_eq!(first.operations[&(Uuid::nil(), 0)], merged);
        assert_eq!(outbox.next_batch(&destination).map(|second| second.replies.len()), Some(1));
        assert!(outbox.next_batch(&destination).is_none());
        assert!(outbox.0.borrow().is_empty());
    }
}
