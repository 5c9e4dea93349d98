//! Wakes one task from any shard.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// Tells the one task that waits for it to look at shared state again. It stays raised until that task has seen it.
#[derive(Debug, Default)]
pub struct Signal {
    is_raised: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl Signal {
    /// Call it after the change.
    #[inline]
    pub fn raise(&self) {
        if !self.is_raised.swap(true, Ordering::AcqRel) {
            let waker = self.waker().take();
            waker.into_iter().for_each(Waker::wake);
        }
    }

    /// Waits until the signal is raised, and lowers it.
    pub async fn wait(&self) {
        poll_fn(|context| self.poll_wait(context)).await;
    }

    pub fn poll_wait(&self, context: &mut Context<'_>) -> Poll<()> {
        if !self.is_raised.swap(false, Ordering::AcqRel) {
            *self.waker() = Some(context.waker().clone());
            // A raise before that has found no waker.
            if !self.is_raised.swap(false, Ordering::AcqRel) {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    fn waker(&self) -> MutexGuard<'_, Option<Waker>> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
