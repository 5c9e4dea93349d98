//! Spawns futures as named tasks, which their reactor tracks until they end.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use async_task::{Builder, Runnable};
use slab::Slab;

use super::queue::RunQueue;

/// A future that is compiled once. That of an `async fn` is compiled again in each crate that awaits it, with all that it awaits.
/// So large ones that do I/O, beside which an allocation costs nothing, are returned as this.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A task's name in the reports of the stall detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskName(pub &'static str);

/// A spawned task: await it for its output, `detach()` it to let it run in the background, or drop it to cancel it.
pub type Task<T> = async_task::Task<T, TaskName>;

/// The live tasks of one reactor, so that shutdown can cancel all of them.
#[derive(Default)]
pub(super) struct Tasks {
    live: RefCell<Slab<Waker>>,
}

/// Unregisters a task when its future is dropped, however it ended.
struct Membership {
    tasks: Rc<Tasks>,
    key: usize,
}

impl Drop for Membership {
    fn drop(&mut self) {
        let waker = self.tasks.live.borrow_mut().try_remove(self.key);
        drop(waker);
    }
}

impl Tasks {
    /// The future is boxed, so that the task machinery is compiled once per output type and not once per
    /// future. Otherwise it makes up a sixth of the server's code.
    pub(super) fn spawn<T: 'static>(
        self: &Rc<Self>,
        queue: &Arc<RunQueue>,
        name: &'static str,
        future: Pin<Box<dyn Future<Output = T>>>,
    ) -> Task<T> {
        let mut live = self.live.borrow_mut();
        let entry = live.vacant_entry();
        let membership = Membership { tasks: Rc::clone(self), key: entry.key() };
        let member = async move {
            let _membership = membership;
            future.await
        };
        let queue = Arc::clone(queue);
        let schedule = move |runnable| queue.push(runnable);
        let builder = Builder::new().metadata(TaskName(name));
        // SAFETY: the future is `'static`. `schedule` only queues it, and it is polled and dropped only by the thread that runs its
        // reactor at the time. That may be a host (`lending`), which `spawn_local` would refuse.
        let (runnable, task) = unsafe { builder.spawn_unchecked(|_| member, schedule) };
        entry.insert(runnable.waker());
        drop(live);
        runnable.schedule();
        task
    }

    /// Drops the futures of all tasks, including tasks that are spawned by those drops.
    pub(super) fn end_all(&self, queue: &RunQueue, batch: &RefCell<VecDeque<Runnable<TaskName>>>) {
        loop {
            let wakers: Vec<Waker> = self.live.borrow().iter().map(|(_, waker)| waker.clone()).collect();
            if wakers.is_empty() {
                return;
            }
            wakers.into_iter().for_each(Waker::wake);
            let mut cancelled = std::mem::take(&mut *batch.borrow_mut());
            queue.take(&mut cancelled);
            drop(cancelled);
        }
    }
}
