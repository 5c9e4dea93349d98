//! The operations that wait for one shard, and the backpressure on its appends.
//!
//! Any thread submits. The shard takes all waiting operations at once, so that they share a group commit.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use bytes::{Bytes, BytesMut};

use super::pending::{Pending, Reply, pending};
use super::shard::Shard;
use super::{Error, lock};
use crate::bounds::{
    EMBEDDED_APPEND_OVERHEAD_BYTES, EMBEDDED_STAGED_BATCH_BYTES_MAX, EMBEDDED_STAGING_BYTES,
};
use crate::id::PartitionId;

/// Starts an operation on its shard.
type Start = Box<dyn FnOnce(&Rc<Shard>) + Send>;

pub(super) enum Operation {
    Append { id: PartitionId, batch: Bytes, reply: Reply<u64> },
    Other(Start),
}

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
    /// The unused rest of the block that small batches share.
    staging: BytesMut,
    /// Set while the shard waits for operations.
    shard: Option<Waker>,
    /// The error for new operations, once the queue is closed.
    closed: Option<Error>,
}

impl State {
    /// The batch as the shard gets it. A small one is copied, because the shard would contend for the caller's allocator
    /// if it freed each.
    fn stage(&mut self, batch: &mut Vec<u8>) -> Bytes {
        if batch.len() > EMBEDDED_STAGED_BATCH_BYTES_MAX {
            return std::mem::take(batch).into();
        }
        if self.staging.capacity() < batch.len() {
            self.staging = BytesMut::with_capacity(EMBEDDED_STAGING_BYTES);
        }
        self.staging.extend_from_slice(batch);
        self.staging.split().freeze()
    }
}

fn push(mut state: MutexGuard<'_, State>, operation: Operation) {
    state.operations.push(operation);
    let shard = state.shard.take();
    drop(state);
    shard.into_iter().for_each(Waker::wake);
}

impl Queue {
    pub fn new(buffered_bytes_max: usize) -> Queue {
        let (state, buffered_bytes, has_room) = Default::default();
        Queue { state, buffered_bytes, buffered_bytes_max, has_room }
    }

    /// Queues an operation.
    pub fn submit<T: Send + 'static>(
        &self,
        start: impl FnOnce(&Rc<Shard>, Reply<T>) + Send + 'static,
    ) -> Pending<T> {
        self.submit_for(pending(), start)
    }

    /// Like [`submit`](Self::submit), with a result that the caller has created.
    pub fn submit_for<T: Send + 'static>(
        &self,
        (reply, pending): (Reply<T>, Pending<T>),
        start: impl FnOnce(&Rc<Shard>, Reply<T>) + Send + 'static,
    ) -> Pending<T> {
        let operation = Operation::Other(Box::new(move |shard| start(shard, reply)));
        let state = lock(&self.state);
        if let Some(error) = &state.closed {
            return Pending::failed(error.clone());
        }
        push(state, operation);
        pending
    }

    /// Queues an append, and blocks while the buffer is full. The shard must [`release`](Self::release) it.
    pub fn append(&self, id: PartitionId, mut batch: Vec<u8>) -> Pending<u64> {
        let (reply, pending) = pending();
        let must_wait = |state: &mut State| {
            state.closed.is_none() && self.buffered_bytes.load(Ordering::Relaxed) >= self.buffered_bytes_max
        };
        let state = self.has_room.wait_while(lock(&self.state), must_wait);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if let Some(error) = &state.closed {
            return Pending::failed(error.clone());
        }
        self.buffered_bytes.fetch_add(batch.len() + EMBEDDED_APPEND_OVERHEAD_BYTES, Ordering::Relaxed);
        let batch = state.stage(&mut batch);
        push(state, Operation::Append { id, batch, reply });
        pending
    }

    /// Frees the buffer space of an append that has ended.
    pub fn release(&self, batch_bytes: usize) {
        let bytes = batch_bytes + EMBEDDED_APPEND_OVERHEAD_BYTES;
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
