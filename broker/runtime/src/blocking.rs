//! Blocking tasks: work that blocks or computes for long runs outside the shard threads, on a new thread or on a long-lived worker.
//!
//! If the process cannot start a thread, the shard does the work itself: that delays its clients, but fails no handshake or lookup.

use std::cell::OnceCell;
use std::future::Future;
use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::task::{Poll, Waker};
use std::thread;

use thalweg_engine_core::io::may_change_scheduling;
use thalweg_engine_core::reactor::explain_thread_failure;

/// Runs `work` on a new thread and waits for it without blocking the shard.
///
/// # Errors
/// If the thread has exited.
pub async fn run_blocking<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    run_on(thread::Builder::new().name(name.to_owned()), name, work).await
}

/// As [`run_blocking`] if the work `is_long`. Short work is not worth a thread, and runs on the shard.
///
/// # Errors
/// If the thread has exited.
pub async fn run_blocking_if<T: Send + 'static>(
    is_long: bool,
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if is_long { run_blocking(name, work).await } else { Ok(work()) }
}

async fn run_on<T: Send + 'static>(
    builder: thread::Builder,
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (promise, result) = promise();
    // The work is sent afterwards, because a failed spawn drops its closure.
    let (sender, receiver) = channel::<Work>();
    if let Err(error) = builder.spawn(move || receiver.into_iter().for_each(|work| work())) {
        return Ok(run_here(name, error, work));
    }
    sender.send(Box::new(move || promise.fulfill(work()))).map_err(|_ended| has_exited(name))?;
    drop(sender);
    Ok(result.await)
}

fn run_here<T>(name: &str, error: io::Error, work: impl FnOnce() -> T) -> T {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            event = "thread_limit_reached",
            "Failed to start the {name} thread, so shards do such work themselves and respond more slowly: {}",
            explain_thread_failure(error)
        );
    });
    work()
}

fn has_exited(name: &str) -> io::Error {
    io::Error::other(format!("the {name} thread has exited"))
}

type Work = Box<dyn FnOnce() + Send>;

/// A thread for work that is too short and too frequent to start one each time. It runs at the lowest priority, starts
/// with the first task and exits when this value is dropped.
pub struct BlockingWorker {
    name: &'static str,
    queue: OnceCell<Sender<Work>>,
}

/// The highest nice value.
const LOWEST_PRIORITY: i32 = 19;

impl BlockingWorker {
    pub fn new(name: &'static str) -> BlockingWorker {
        BlockingWorker { name, queue: OnceCell::new() }
    }

    /// Queues `work` and waits for it without blocking the shard. Work whose caller has been dropped is skipped.
    ///
    /// # Errors
    /// If the thread has exited.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let queue = match self.queue() {
            Ok(queue) => queue,
            Err(error) => return Ok(run_here(self.name, error, work)),
        };
        let (promise, result) = promise();
        let work = move || {
            if promise.is_awaited() {
                promise.fulfill(work());
            }
        };
        queue.send(Box::new(work)).map_err(|_ended| has_exited(self.name))?;
        Ok(result.await)
    }

    fn queue(&self) -> io::Result<&Sender<Work>> {
        if let Some(queue) = self.queue.get() {
            return Ok(queue);
        }
        let (queue, works) = channel::<Work>();
        thread::Builder::new().name(self.name.to_owned()).spawn(move || {
            // A failure is harmless: the thread then competes with the shards.
            let _priority =
                may_change_scheduling().then(|| rustix::process::setpriority_process(None, LOWEST_PRIORITY));
            works.into_iter().for_each(|work| work());
        })?;
        Ok(self.queue.get_or_init(|| queue))
    }
}

struct Outcome<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

/// Delivers a value to a future on another thread.
struct Promise<T>(Arc<Mutex<Outcome<T>>>);

fn promise<T>() -> (Promise<T>, impl Future<Output = T>) {
    let outcome = Arc::new(Mutex::new(Outcome { value: None, waker: None }));
    let promise = Promise(Arc::clone(&outcome));
    let result = std::future::poll_fn(move |cx| {
        let mut outcome = outcome.lock().unwrap_or_else(PoisonError::into_inner);
        match outcome.value.take() {
            Some(value) => Poll::Ready(value),
            None => {
                outcome.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    });
    (promise, result)
}

impl<T> Promise<T> {
    fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    fn fulfill(self, value: T) {
        let mut outcome = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        outcome.value = Some(value);
        outcome.waker.take().into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::pin::{Pin, pin};
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Context, Wake};
    use std::thread::{Thread, ThreadId};

    use super::*;

    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        future.poll(&mut Context::from_waker(&waker))
    }

    fn wait<T>(future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        loop {
            match poll(future.as_mut()) {
                Poll::Ready(value) => return value,
                Poll::Pending => thread::park(),
            }
        }
    }

    #[test]
    fn work_is_done_although_no_thread_can_be_started() {
        let ran_on = |builder| wait(run_on(builder, "test", || thread::current().id())).unwrap();
        assert_eq!(ran_on(thread::Builder::new().stack_size(1 << 60)), thread::current().id());
        assert_ne!(ran_on(thread::Builder::new()), thread::current().id());
    }

    #[test]
    fn one_thread_does_all_of_the_work() {
        let worker = BlockingWorker::new("test");
        let mut threads: HashSet<ThreadId> = HashSet::new();
        for number in 0..100 {
            let (thread, answer) = wait(worker.run(move || (thread::current().id(), number + 1))).unwrap();
            assert_eq!(answer, number + 1);
            threads.insert(thread);
        }
        assert!(threads.len() == 1 && !threads.contains(&thread::current().id()));
    }

    #[test]
    fn work_whose_caller_was_dropped_is_skipped() {
        let worker = BlockingWorker::new("test");
        let (open, gate) = channel::<()>();
        let was_done = Arc::new(AtomicBool::new(false));
        let done = Arc::clone(&was_done);
        let mut first = pin!(worker.run(move || gate.recv().unwrap()));
        assert!(poll(first.as_mut()).is_pending());
        {
            let mut given_up = pin!(worker.run(move || done.store(true, Ordering::SeqCst)));
            assert!(poll(given_up.as_mut()).is_pending());
        }
        open.send(()).unwrap();
        wait(first).unwrap();
        assert_eq!(wait(worker.run(|| 7)).unwrap(), 7);
        assert!(!was_done.load(Ordering::SeqCst));
    }
}
