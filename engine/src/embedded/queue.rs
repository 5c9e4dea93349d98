//! The operations that wait for one shard, and the backpressure on its appends.
//!
//! Any thread submits. The shard takes all waiting operations at once, so that they share a group commit.

use std::borrow::Cow;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::task::{Poll, Waker};

use slab::Slab;
use thalweg_engine_core::id::PartitionId;

use super::offsets::KnownOffsets;
use super::pending::{Pending, Reply, pending};
use super::shard::Shard;
use super::staging::Staging;
use super::write::{Append, AppendGroup, ReplyWhen};
use super::{Error, lock};
use crate::embedded::bounds::EMBEDDED_APPEND_OVERHEAD_BYTES;

/// Starts an operation on its shard.
type Start = Box<dyn FnOnce(&Rc<Shard>) + Send>;

pub(super) enum Operation {
    Appends(AppendGroup),
    Other(Start),
}

pub(super) struct Queue {
    state: Mutex<State>,
    /// The bytes of the appends that were submitted and have no result yet.
    buffered_bytes: AtomicUsize,
    buffered_bytes_max: usize,
    has_room: Condvar,
    pub offsets: KnownOffsets,
}

#[derive(Default)]
struct State {
    operations: Vec<Operation>,
    staging: Staging,
    /// Set while the shard waits for operations.
    shard: Option<Waker>,
    /// The error for new operations, once the queue is closed.
    closed: Option<Error>,
    /// The tasks that wait for room in the buffer.
    room_waiters: Slab<Option<Waker>>,
}

/// An entry of `room_waiters`, which a cancelled wait must not leave behind.
struct RoomWaiter<'a> {
    queue: &'a Queue,
    key: usize,
}

impl Drop for RoomWaiter<'_> {
    fn drop(&mut self) {
        let waker = lock(&self.queue.state).room_waiters.remove(self.key);
        drop(waker);
    }
}

impl State {
    /// Removes the last operation if it is a group with room for another append.
    fn pop_open_group(&mut self) -> Option<AppendGroup> {
        match self.operations.pop()? {
            Operation::Appends(group) if !group.is_full() => Some(group),
            other => {
                self.operations.push(other);
                None
            }
        }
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
        let (state, buffered_bytes, has_room, offsets) = Default::default();
        Queue { state, buffered_bytes, buffered_bytes_max, has_room, offsets }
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
            return Pending::ready(Err(error.clone()));
        }
        push(state, operation);
        pending
    }

    /// Queues an operation that runs as a task.
    pub fn run<T: Send + 'static>(
        &self,
        operation: impl AsyncFnOnce(&Shard) -> Result<T, Error> + Send + 'static,
    ) -> Pending<T> {
        self.submit(move |shard, reply| shard.spawn(async move |shard| reply.send(operation(shard).await)))
    }

    /// Like [`run`](Self::run), for an operation that may change a log's offsets as soon as it starts.
    pub fn run_removal(
        &self,
        operation: impl AsyncFnOnce(&Shard) -> Result<(), Error> + Send + 'static,
    ) -> Pending<()> {
        self.offsets.note_removal_queued();
        self.submit(move |shard, reply| {
            shard.spawn(async move |shard| reply.send(operation(shard).await));
            shard.spawn(async |shard| shard.queue().offsets.note_removal_visible());
        })
    }

    pub fn is_closed(&self) -> bool {
        lock(&self.state).closed.is_some()
    }

    /// Queues an append, also if the buffer is full.
    pub fn append(&self, id: PartitionId, batch: Cow<'_, [u8]>, when: ReplyWhen) -> Pending<u64> {
        let (reply, pending) = pending();
        let mut state = lock(&self.state);
        if let Some(error) = &state.closed {
            return Pending::ready(Err(error.clone()));
        }
        self.reserve(batch.len() + EMBEDDED_APPEND_OVERHEAD_BYTES);
        let batch = state.staging.stage(batch);
        let mut group = state.pop_open_group().unwrap_or_default();
        group.push(Append { id, batch, reply, when });
        let wakeup = Arc::clone(&group.wakeup);
        push(state, Operation::Appends(group));
        pending.share_wakeup(wakeup);
        pending
    }

    fn is_full(&self) -> bool {
        self.buffered_bytes.load(Ordering::Relaxed) >= self.buffered_bytes_max
    }

    /// Blocks while the buffer is full and the queue is open. Each thread can exceed the limit by one append.
    pub fn wait_for_room(&self) {
        if self.is_full() {
            drop(
                self.has_room.wait_while(lock(&self.state), |state| state.closed.is_none() && self.is_full()),
            );
        }
    }

    /// Like [`wait_for_room`](Self::wait_for_room), without blocking.
    pub async fn room(&self) {
        if !self.is_full() {
            return;
        }
        let waiter = RoomWaiter { queue: self, key: lock(&self.state).room_waiters.insert(None) };
        poll_fn(|context| {
            let mut state = lock(&self.state);
            if state.closed.is_some() || !self.is_full() {
                return Poll::Ready(());
            }
            let replaced = state.room_waiters[waiter.key].replace(context.waker().clone());
            drop((state, replaced));
            Poll::Pending
        })
        .await;
    }

    /// Takes buffer space for appends. The shard must [`release`](Self::release) it when they have ended.
    pub fn reserve(&self, bytes: usize) {
        self.buffered_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn release(&self, bytes: usize) {
        let before = self.buffered_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if before >= self.buffered_bytes_max && before - bytes < self.buffered_bytes_max {
            self.notify_room_waiters();
        }
    }

    fn notify_room_waiters(&self) {
        // A caller that has just seen a full buffer holds the lock until it waits, so it cannot miss the notification.
        let tasks: Vec<Waker> =
            lock(&self.state).room_waiters.iter_mut().filter_map(|(_, task)| task.take()).collect();
        self.has_room.notify_all();
        tasks.into_iter().for_each(Waker::wake);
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
        self.notify_room_waiters();
    }

    /// Fails the queued and all later operations, because the shard has stopped.
    pub fn abandon(&self) {
        self.close(Error::abandoned());
        let operations = std::mem::take(&mut lock(&self.state).operations);
        drop(operations);
    }
}
