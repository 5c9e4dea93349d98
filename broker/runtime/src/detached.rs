//! Cross-shard calls that may wait for a long time, for example for followers.
//!
//! An ordinary call holds one of the mesh credits that all requests share until it returns. A detached call needs one only to start.
//! It is then a task on the target, which wakes the caller directly when it ends.

use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::reactor::ShardGone;
use thalweg_engine_core::reactor::sync::Signal;

use crate::shard::Sharded;

/// Runs `work` with the instance of `service` on `target` and returns its output. On another shard the work runs to its end even if
/// the caller is dropped. `work` itself is called in order with the caller's other calls to `target`; its future is polled later.
///
/// # Errors
/// [`ShardGone`].
pub async fn detached_call_on<S: Sharded, R: Send + 'static, Fut: Future<Output = R> + 'static>(
    service: &Rc<S>,
    target: ShardId,
    work: impl FnOnce(Rc<S>) -> Fut + Send + 'static,
) -> Result<R, ShardGone> {
    if target == service.id {
        return Ok(work(Rc::clone(service)).await);
    }
    let outcome = Arc::new(Outcome { output: Mutex::new(None), has_ended: Signal::default() });
    let running = Running(Arc::clone(&outcome));
    let start = move |there: Rc<S>| async move {
        let work = work(Rc::clone(&there));
        there.io.spawn("detached call", async move { running.finish(work.await) }).detach();
    };
    service.call_service(target, start).await?;
    outcome.has_ended.wait().await;
    outcome.output().take().ok_or(ShardGone)
}

/// What the caller and the task share.
struct Outcome<R> {
    output: Mutex<Option<R>>,
    has_ended: Signal,
}

impl<R> Outcome<R> {
    fn output(&self) -> MutexGuard<'_, Option<R>> {
        self.output.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Wakes the caller when it is dropped. That is without an output if the target has shut down first.
struct Running<R>(Arc<Outcome<R>>);

impl<R> Running<R> {
    fn finish(self, output: R) {
        *self.0.output() = Some(output);
    }
}

impl<R> Drop for Running<R> {
    fn drop(&mut self) {
        self.0.has_ended.raise();
    }
}
