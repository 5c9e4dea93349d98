//! The result of an operation, which a shard sends to any thread. It needs no particular executor.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use super::wakeup::Wakeup;
use super::{Error, lock};

/// An operation that has started. Get its result with `.await`, on any executor, or block for it with [`wait`](Self::wait).
///
/// The operation runs whether or not this is polled. Dropping it discards the result and undoes nothing: an append is still
/// written, but you do not learn whether it has succeeded. Only [`LogHandle::wait_for`](super::LogHandle::wait_for) is cancelled.
///
/// So an append also runs in a disabled branch of a `select!`. [`append_async`](super::LogHandle::append_async) does not.
#[must_use = "only the result says whether the operation has succeeded: use `.await` or `.wait()`"]
pub struct Pending<T>(Arc<Mutex<Slot<T>>>);

/// The sending side of a [`Pending`]. Dropping it without a result reports that the shard has stopped.
pub(super) struct Reply<T>(Option<Arc<Mutex<Slot<T>>>>);

struct Slot<T> {
    result: Option<Result<T, Error>>,
    /// The value that [`Reply::confirm`] turns into the result.
    prepared: Option<T>,
    /// Waits for the result.
    receiver: Option<Waker>,
    /// Waits for `is_dropped`.
    sender: Option<Waker>,
    is_dropped: bool,
    /// What a thread blocks on, if other results share it.
    wakeup: Option<Arc<Wakeup>>,
}

pub(super) fn pending<T>() -> (Reply<T>, Pending<T>) {
    let slot = Arc::new(Mutex::new(Slot {
        result: None,
        prepared: None,
        receiver: None,
        sender: None,
        is_dropped: false,
        wakeup: None,
    }));
    (Reply(Some(Arc::clone(&slot))), Pending(slot))
}

/// A result whose value is known in advance. Only the [`Pending`] ever drops the value.
pub(super) fn prepared<T>(value: T) -> (Reply<T>, Pending<T>) {
    let (reply, pending) = pending();
    lock(&pending.0).prepared = Some(value);
    (reply, pending)
}

impl<T> Pending<T> {
    pub(super) fn ready(result: Result<T, Error>) -> Pending<T> {
        let (reply, pending) = pending();
        reply.send(result);
        pending
    }

    pub(super) fn share_wakeup(&self, wakeup: Arc<Wakeup>) {
        lock(&self.0).wakeup = Some(wakeup);
    }

    /// Blocks the calling thread until the operation has ended.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// let offset = log.append([Record::new("a")]).wait()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The operation's error.
    pub fn wait(mut self) -> Result<T, Error> {
        self.wait_until(None).unwrap_or(Err(Error::TimedOut))
    }

    /// Like [`wait`](Self::wait), for at most `timeout`.
    ///
    /// ```
    /// # use {std::time::Duration, thalweg_engine::*};
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// let waited = log.wait_for(0).wait_timeout(Duration::from_millis(10));
    /// assert!(matches!(waited, Err(Error::TimedOut)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The operation's error, or [`Error::TimedOut`], which has the effect of dropping this value.
    /// [`ends_within`](Self::ends_within) keeps it.
    pub fn wait_timeout(mut self, timeout: Duration) -> Result<T, Error> {
        self.wait_until(Instant::now().checked_add(timeout)).unwrap_or(Err(Error::TimedOut))
    }

    /// Blocks for at most `timeout`, and returns whether the operation has ended. Its result stays available either way.
    ///
    /// ```
    /// # use {std::time::Duration, thalweg_engine::*};
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// let mut append = log.append([Record::new("a")]);
    /// while !append.ends_within(Duration::from_secs(1)) {
    ///     eprintln!("the disk is slow");
    /// }
    /// assert_eq!(append.wait()?, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn ends_within(&mut self, timeout: Duration) -> bool {
        let Some(result) = self.wait_until(Instant::now().checked_add(timeout)) else { return false };
        lock(&self.0).result = Some(result);
        true
    }

    fn wait_until(&mut self, deadline: Option<Instant>) -> Option<Result<T, Error>> {
        if let Some(result) = lock(&self.0).result.take() {
            return Some(result);
        }
        let wakeup = lock(&self.0).wakeup.clone().unwrap_or_default();
        let waker = Waker::from(Arc::clone(&wakeup));
        loop {
            let generation = wakeup.generation();
            if let Poll::Ready(result) = Pin::new(&mut *self).poll(&mut Context::from_waker(&waker)) {
                return Some(result);
            }
            match deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
                Some(Duration::ZERO) => return None,
                left => wakeup.wait(generation, left),
            }
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T, Error>> {
        let mut slot = lock(&self.0);
        if let Some(result) = slot.result.take() {
            return Poll::Ready(result);
        }
        let replaced = slot.receiver.replace(context.waker().clone());
        drop((slot, replaced));
        Poll::Pending
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        let mut slot = lock(&self.0);
        slot.is_dropped = true;
        let (sender, receiver) = (slot.sender.take(), slot.receiver.take());
        let values = (slot.result.take(), slot.prepared.take());
        drop((slot, receiver));
        sender.into_iter().for_each(Waker::wake);
        // Outside the lock, because dropping an engine's last handle waits for the shard.
        drop(values);
    }
}

impl<T> std::fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

impl<T> Reply<T> {
    pub fn send(mut self, result: Result<T, Error>) {
        self.finish(|_| Some(result));
    }

    /// Sends the [`prepared`] value, or the error.
    pub fn confirm(mut self, outcome: Result<(), Error>) {
        self.finish(|prepared| outcome.map(|()| prepared.take()).transpose());
    }

    fn finish(&mut self, result: impl FnOnce(&mut Option<T>) -> Option<Result<T, Error>>) {
        let Some(shared) = self.0.take() else { return };
        let mut slot = lock(&shared);
        slot.result = result(&mut slot.prepared);
        // The sender's waker goes too, because it keeps a descriptor of its shard open.
        let (sender, receiver) = (slot.sender.take(), slot.receiver.take());
        drop((slot, sender));
        receiver.into_iter().for_each(Waker::wake);
    }

    /// Resolves when the caller has dropped its [`Pending`].
    pub async fn dropped(&self) {
        poll_fn(|context| match self.0.as_deref().map(lock) {
            Some(mut slot) if !slot.is_dropped => {
                slot.sender = Some(context.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        })
        .await;
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        self.finish(|_| Some(Err(Error::abandoned())));
    }
}
