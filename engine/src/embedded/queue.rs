//! The operations that wait for one shard, and the backpressure on its appends.
//!
//! Any thread submits. The shard takes all waiting operations at once, so that they share a group commit.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::task::{Poll, Waker};

use super::pending::{Pending, Reply, pending};
use super::shard::Shard;
use super::{Error, lock};

/// Starts an operation on its shard.
pub(super) type Operation = Box<dyn FnOnce(&Rc<Shard>) + Send>;

pub(super) struct Queue {
    state: Mutex<State>,
    /// The bytes of the appends that were submitted and have no result yet.
    buffered_bytes: AtomicUsize,
    buffered_bytes_max: usize,
    has_room: Condvar,
}

#[derive(Default)]
struct State {
    operations: Vec<Operation>,
    /// Set while the shard waits for operations.
    shard: Option<Waker>,
    /// The error for new operations, once the queue is closed.
    closed: Option<Error>,
}

impl Queue {
    pub fn new(buffered_bytes_max: usize) -> Queue {
        let (state, buffered_bytes, has_room) = Default::default();
        Queue { state, buffered_bytes, buffered_bytes_max, has_room }
    }

    /// Queues an operation. One with `bytes` above 0 blocks while the buffer is full, and must [`release`](Self::release) them.
    pub fn submit<T: Send + 'static>(
        &self,
        bytes: usize,
        start: impl FnOnce(&Rc<Shard>, Reply<T>) + Send + 'static,
    ) -> Pending<T> {
        self.submit_for(pending(), bytes, start)
    }

    /// Like [`submit`](Self::submit), with a result that the caller has created.
    pub fn submit_for<T: Send + 'static>(
        &self,
        (reply, pending): (Reply<T>, Pending<T>),
        bytes: usize,
        start: impl FnOnce(&Rc<Shard>, Reply<T>) + Send + 'static,
    ) -> Pending<T> {
        let operation: Operation = Box::new(move |shard| start(shard, reply));
        let must_wait = |state: &mut State| {
            bytes > 0
                && state.closed.is_none()
                && self.buffered_bytes.load(Ordering::Relaxed) >= self.buffered_bytes_max
        };
        let state = self.has_room.wait_while(lock(&self.state), must_wait);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if let Some(error) = &state.closed {
            return Pending::failed(error.clone());
        }
        self.buffered_bytes.fetch_add(bytes, Ordering::Relaxed);
        state.operations.push(operation);
        let shard = state.shard.take();
        drop(state);
        shard.into_iter().for_each(Waker::wake);
        pending
    }

    /// Frees the buffer space of an append that has ended.
    pub fn release(&self, bytes: usize) {
        let before = self.buffered_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before >= self.buffered_bytes_max && before - bytes < self.buffered_bytes_max {
            // A thread that has just seen a full buffer holds the lock until it waits, so it cannot miss the notification.
            drop(lock(&self.state));
            self.has_room.notify_all();
        }
    }

    /// Waits for operations, and swaps them into the empty `operations`. Returns false once the queue is closed and empty.
    pub async fn take(&self, operations: &mut Vec<Operation>) -> bool {
        poll_fn(|context| {
            let mut state = lock(&self.state);
            std::mem::swap(&mut state.operations, operations);
            if operations.is_empty() && state.closed.is_none() {
                state.shard = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(!operations.is_empty())
        })
        .await
    }

    /// Rejects new operations with `error`. The shard still runs those that are queued.
    pub fn close(&self, error: Error) {
        let mut state = lock(&self.state);
        state.closed.get_or_insert(error);
        let shard = state.shard.take();
        drop(state);
        shard.into_iter().for_each(Waker::wake);
        self.has_room.notify_all();
    }

    /// Fails the queued and all later operations, because the shard has stopped.
    pub fn abandon(&self) {
        self.close(Error::abandoned());
        let operations = std::mem::take(&mut lock(&self.state).operations);
        drop(operations);
    }
}
