//! Cross-shard calls that may wait for a long time, for example for followers.
//!
//! An ordinary call holds one of the mesh credits that all requests share until it returns. A detached call holds only a ticket: its
//! start and its completion are two short calls, and in between it is a task on the target.

use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::reactor::ShardGone;

use crate::shard::{Shard, Sharded};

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
    let ticket = service.detached_calls.ticket();
    let (origin, number, output) = (service.id, ticket.number, Arc::new(Mutex::new(None)));
    let result = Arc::clone(&output);
    let start = move |there: Rc<S>| async move {
        let (here, work) = (Rc::clone(&there), work(Rc::clone(&there)));
        let task = async move {
            let done = work.await;
            *result.lock().unwrap_or_else(PoisonError::into_inner) = Some(done);
            notify(&here, origin, number).await;
        };
        there.io.spawn("detached call", task).detach();
    };
    service.call_service(target, start).await?;
    ticket.completed.wait().await;
    let done = output.lock().unwrap_or_else(PoisonError::into_inner).take();
    done.ok_or(ShardGone)
}

async fn notify(shard: &Shard, origin: ShardId, number: u64) {
    let notified = shard.mesh().call(origin, move |there| async move {
        there.detached_calls.complete(number);
    });
    if notified.await.is_err() {
        tracing::debug!(?origin, "Dropped the result of a cross-shard call: the calling shard has shut down");
    }
}
