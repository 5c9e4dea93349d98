//! The `remote-store` thread, which runs all requests, and the lanes that bound them.
//!
//! The thread starts with the first request, and ends when the store and its last request are gone. Reads, writes and
//! offloaded work have separate lanes, so that none starves another.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use nix::sched::{sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use thalweg_engine_core::io::may_change_scheduling;
use thalweg_engine_core::reactor::explain_thread_failure;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::bounds::{self, LaneBounds};
use super::progress::Progress;
use crate::store::{Request, StoreError};

/// Why a request has failed, without its subject.
#[derive(Debug)]
pub(super) enum Failure {
    NotFound,
    Archived(String),
    Other(String),
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::Other(error.to_string())
    }
}

#[derive(Default)]
pub(super) struct StoreThread(Mutex<Option<Running>>);

struct Running {
    handle: Handle,
    /// Dropping it ends the thread.
    _stop: oneshot::Sender<()>,
}

impl StoreThread {
    fn handle(&self) -> std::io::Result<Handle> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = &*running {
            return Ok(running.handle.clone());
        }
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(bounds::THREADS_MAX)
            .thread_name("remote-worker")
            .build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            unpin();
            // `object_store` logs each retry, without a limit. The callers report failures.
            let _closed =
                tracing::dispatcher::with_default(&tracing::Dispatch::none(), || runtime.block_on(stopped));
            // A file system that hangs must not keep this thread too.
            runtime.shutdown_background();
        };
        std::thread::Builder::new()
            .name("remote-store".to_owned())
            .spawn(run)
            .map_err(explain_thread_failure)?;
        *running = Some(Running { handle: handle.clone(), _stop: stop });
        Ok(handle)
    }
}

/// Gives this thread, and so its workers, the CPUs of the process. It has inherited the single CPU of the shard that
/// made the first request. A failure only costs speed.
fn unpin() {
    if !may_change_scheduling() {
        return;
    }
    let _result = sched_getaffinity(Pid::this()).and_then(|cpus| sched_setaffinity(Pid::from_raw(0), &cpus));
}

/// A class of requests with its own bounds.
pub(super) struct Lane {
    thread: Arc<StoreThread>,
    /// The store's description in messages.
    place: Arc<str>,
    timeout: Duration,
    /// While any request moves, the others keep waiting for their turn.
    pub(super) progress: Arc<Progress>,
    bytes_max: u32,
    requests: Semaphore,
    bytes: Semaphore,
    threads: Arc<Semaphore>,
}

impl Lane {
    pub(super) fn new(
        thread: &Arc<StoreThread>,
        place: &str,
        bounds: LaneBounds,
        timeout: Duration,
    ) -> Arc<Lane> {
        Arc::new(Lane {
            thread: Arc::clone(thread),
            place: place.into(),
            timeout,
            progress: Arc::new(Progress::new()),
            bytes_max: bounds.bytes,
            requests: Semaphore::new(bounds.requests),
            bytes: Semaphore::new(bounds.bytes as usize),
            threads: Arc::new(Semaphore::new(bounds.threads)),
        })
    }

    /// Starts `work`, which moves up to `bytes`, without waiting for the first poll. It must time out by itself. `what` follows
    /// "Failed to".
    pub(super) fn request<T: Send + 'static>(
        self: &Arc<Self>,
        what: String,
        bytes: u64,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Request<T> {
        let lane = Arc::clone(self);
        let task = self.spawn(async move { lane.admit(bytes, work).await });
        let place = Arc::clone(&self.place);
        let task = task.map(AbortOnDrop);
        Box::pin(async move {
            let result = async { task?.join().await };
            result.await.map_err(|failure| match failure {
                Failure::NotFound => {
                    StoreError::NotFound(format!("Failed to {what} in {place}: the object does not exist"))
                }
                Failure::Archived(why) => StoreError::Archived(format!("Failed to {what} in {place}: {why}")),
                Failure::Other(why) => StoreError::Failed(format!("Failed to {what} in {place}: {why}")),
            })
        })
    }

    #[cfg(test)]
    pub(super) fn has_thread(&self) -> bool {
        self.thread.0.lock().unwrap().is_some()
    }

    /// Starts a cleanup for which nobody waits.
    pub(super) fn detach(self: &Arc<Self>, work: impl Future<Output = Result<(), Failure>> + Send + 'static) {
        let lane = Arc::clone(self);
        drop(self.spawn(async move { lane.admit(0, work).await }));
    }

    /// Runs `work` on a worker thread. It counts against the lane until it returns, also after its request has timed out.
    pub(super) fn blocking<T: Send + 'static, W: FnOnce() -> Result<T, Failure> + Send + 'static>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<T, Failure>> + Send + use<T, W> {
        let (threads, progress, limit) =
            (Arc::clone(&self.threads), Arc::clone(&self.progress), self.timeout);
        async move {
            let permit =
                progress.watch(limit, threads.acquire_owned()).await.ok_or_else(|| overloaded(limit))?;
            let task = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                work()
            });
            let timed_out = |_elapsed| Failure::Other(format!("timed out after {} ms", limit.as_millis()));
            timeout(limit, AbortOnDrop(task).join()).await.map_err(timed_out)?.inspect(|_| progress.mark())
        }
    }

    fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> std::io::Result<JoinHandle<T>> {
        // Boxed, so that tokio's task is compiled once for each result and not for each request.
        let work: BoxFuture<'static, T> = Box::pin(work);
        Ok(self.thread.handle()?.spawn(work))
    }

    async fn admit<T>(
        &self,
        bytes: u64,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let bytes = bytes.min(u64::from(self.bytes_max)) as u32;
        let turn = async { (self.requests.acquire().await, self.bytes.acquire_many(bytes).await) };
        let _permits =
            self.progress.watch(self.timeout, turn).await.ok_or_else(|| overloaded(self.timeout))?;
        work.await.inspect(|_| self.progress.mark())
    }
}

fn overloaded(limit: Duration) -> Failure {
    Failure::Other(format!("timed out after {} ms behind requests that make no progress", limit.as_millis()))
}

struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> AbortOnDrop<Result<T, Failure>> {
    async fn join(mut self) -> Result<T, Failure> {
        (&mut self.0).await.map_err(std::io::Error::from)?
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
