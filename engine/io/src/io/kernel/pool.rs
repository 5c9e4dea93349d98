//! Threads for system calls that block.
//!
//! A thread starts when a job finds none idle, and ends after a while without work. The thread that was busy last gets the
//! next job: its caches are warm, and the others can end.
//!
//! However many jobs are queued, one thread is woken at a time. A thread that takes a job while more are
//! queued first wakes the next thread, since its own job may block. So short jobs share few threads, and the
//! shard pays for one wake-up.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::thread::{self, JoinHandle, Thread};
use std::time::Instant;

use super::scheduling;
use crate::bounds::{POOL_IDLE, POOL_JOIN_TIMEOUT, POOL_STACK_BYTES};
use crate::io::Query;

/// A blocking call, and how its result is handed over.
pub(super) trait Job: Send + 'static {
    fn run(&mut self);

    /// Delivers the result. It is called once the thread is available again, so that the woken task's next
    /// job can reuse the thread.
    fn finish(self: Box<Self>);
}

/// A pool of threads that start on demand.
pub(super) struct Pool {
    shared: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Box<dyn Job>>,
    idle: Vec<Thread>,
    threads: usize,
    threads_max: usize,
    stack_bytes: usize,
    /// A thread was woken or started, and has not checked the queue yet.
    is_waking: bool,
    is_closed: bool,
    /// The threads that may not have exited yet.
    handles: Vec<JoinHandle<()>>,
    /// Dropped when the last thread of a closed pool leaves it.
    emptied: Option<Sender<()>>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pool {
    pub fn new(threads_max: usize) -> Pool {
        let state = State { threads_max, stack_bytes: POOL_STACK_BYTES, ..State::default() };
        Pool { shared: Arc::new(Mutex::new(state)) }
    }

    /// Queues a job. It runs after the next [`wake`](Self::wake) at the latest.
    pub fn push(&self, job: Box<dyn Job>) {
        lock(&self.shared).jobs.push_back(job);
    }

    /// Wakes a thread to run the queued jobs. If the pool has no thread and none can be started, the caller runs them.
    pub fn wake(&self) {
        wake_one(&self.shared, lock(&self.shared));
    }

    /// Starts `call` at once; the future only waits.
    pub fn query<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Query<T> {
        let reply = Arc::new(Mutex::new(Reply { result: None, waker: None }));
        self.push(Box::new(QueryJob { call: Some(call), result: None, reply: Arc::clone(&reply) }));
        self.wake();
        Box::pin(std::future::poll_fn(move |context| {
            let mut reply = lock(&reply);
            reply.waker = Some(context.waker().clone());
            reply.result.take().map_or(Poll::Pending, Poll::Ready)
        }))
    }
}

impl Drop for Pool {
    /// Joins the threads, unless one is blocked for long.
    fn drop(&mut self) {
        let (emptied, wait) = mpsc::channel();
        let mut state = lock(&self.shared);
        state.is_closed = true;
        state.emptied = (state.threads > 0).then_some(emptied);
        state.idle.iter().for_each(Thread::unpark);
        drop(state);
        if wait.recv_timeout(POOL_JOIN_TIMEOUT) == Err(RecvTimeoutError::Disconnected) {
            let handles = std::mem::take(&mut lock(&self.shared).handles);
            handles.into_iter().for_each(|handle| drop(handle.join()));
        }
    }
}

/// Wakes or starts a thread if jobs are queued and no thread is already waking up.
fn wake_one(shared: &Arc<Mutex<State>>, mut state: MutexGuard<'_, State>) {
    if state.jobs.is_empty() || state.is_waking {
        return;
    }
    if let Some(thread) = state.idle.pop() {
        state.is_waking = true;
        drop(state);
        return thread.unpark();
    }
    if state.threads >= state.threads_max {
        return;
    }
    (state.is_waking, state.threads) = (true, state.threads + 1);
    let builder = thread::Builder::new().name("disk-io".into()).stack_size(state.stack_bytes);
    drop(state);
    let own = Arc::clone(shared);
    let Ok(handle) = builder.spawn(move || work(&own)) else { return do_without_thread(shared) };
    let mut state = lock(shared);
    state.handles.retain(|handle| !handle.is_finished());
    state.handles.push(handle);
}

fn do_without_thread(shared: &Arc<Mutex<State>>) {
    let mut state = lock(shared);
    (state.is_waking, state.threads) = (false, state.threads - 1);
    if !state.idle.is_empty() {
        return wake_one(shared, state);
    }
    let jobs = if state.threads == 0 { std::mem::take(&mut state.jobs) } else { VecDeque::new() };
    drop(state);
    for mut job in jobs {
        job.run();
        job.finish();
    }
}

fn work(shared: &Arc<Mutex<State>>) {
    scheduling::leave_shard();
    let me = thread::current();
    let mut done: Option<Box<dyn Job>> = None;
    loop {
        let mut state = lock(shared);
        // A thread that has not just finished a job is the one that was woken, so it clears the flag.
        state.is_waking &= done.is_some();
        let next = state.jobs.pop_front();
        state.idle.extend(next.is_none().then(|| me.clone()));
        wake_one(shared, state);
        done.take().into_iter().for_each(Job::finish);
        match next {
            Some(mut job) => {
                job.run();
                done = Some(job);
            }
            None if wait_until_called(shared, &me) => (),
            None => return,
        }
    }
}

/// Waits until [`wake_one`] takes this thread off the idle list. Returns false if the thread has been removed
/// from the pool and should exit.
fn wait_until_called(shared: &Mutex<State>, me: &Thread) -> bool {
    let deadline = Instant::now() + POOL_IDLE;
    loop {
        let mut state = lock(shared);
        let Some(place) = state.idle.iter().rposition(|idle| idle.id() == me.id()) else { return true };
        let left = deadline.saturating_duration_since(Instant::now());
        if state.is_closed || left.is_zero() {
            state.idle.remove(place);
            state.threads -= 1;
            if state.threads == 0 {
                state.emptied = None;
            }
            return false;
        }
        drop(state);
        thread::park_timeout(left);
    }
}

struct Reply<T> {
    result: Option<io::Result<T>>,
    waker: Option<Waker>,
}

struct QueryJob<T, F> {
    call: Option<F>,
    result: Option<io::Result<T>>,
    reply: Arc<Mutex<Reply<T>>>,
}

impl<T: Send + 'static, F: FnOnce() -> io::Result<T> + Send + 'static> Job for QueryJob<T, F> {
    fn run(&mut self) {
        self.result = self.call.take().map(|call| call());
    }

    fn finish(self: Box<Self>) {
        let mut reply = lock(&self.reply);
        reply.result = self.result;
        let waker = reply.waker.take();
        drop(reply);
        waker.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};

    use super::*;
    use crate::io::DriverChoice;
    use crate::reactor::Io;

    fn reactor() -> Io {
        Io::new(DriverChoice::Auto.open().unwrap())
    }

    /// A job that waits at a barrier for the other jobs, and then reports.
    struct Meeting(Arc<Barrier>, mpsc::Sender<()>);

    impl Job for Meeting {
        fn run(&mut self) {
            self.0.wait();
        }

        fn finish(self: Box<Self>) {
            self.1.send(()).unwrap();
        }
    }

    #[test]
    fn one_wake_starts_every_queued_job_although_each_blocks() {
        let (pool, barrier) = (Pool::new(8), Arc::new(Barrier::new(8)));
        let (report, reports) = mpsc::channel();
        for _round in 0..50 {
            (0..8).for_each(|_| pool.push(Box::new(Meeting(Arc::clone(&barrier), report.clone()))));
            pool.wake();
            assert_eq!(reports.iter().take(8).count(), 8);
        }
        assert_eq!(lock(&pool.shared).threads, 8);
    }

    #[test]
    fn no_call_is_lost_when_threads_cannot_be_started() {
        let (io, pool) = (reactor(), Pool::new(4));
        let set_stack_bytes = |bytes| lock(&pool.shared).stack_bytes = bytes;
        set_stack_bytes(1 << 60);
        let ran_on = io.block_on(pool.query(|| Ok(thread::current().id()))).unwrap().unwrap();
        assert_eq!(ran_on, thread::current().id());

        set_stack_bytes(POOL_STACK_BYTES);
        let (release, released) = mpsc::channel();
        let blocked = pool.query(move || released.recv().map_err(io::Error::other));
        set_stack_bytes(1 << 60);
        let behind = pool.query(|| Ok(2));
        release.send(1).unwrap();
        assert_eq!(io.block_on(async { (blocked.await.unwrap(), behind.await.unwrap()) }).unwrap(), (1, 2));
    }

    #[test]
    fn a_blocked_call_delays_neither_the_caller_nor_the_next_call() {
        let (io, pool) = (reactor(), Pool::new(2));
        let (release, released) = mpsc::channel();
        let blocked = pool.query(move || released.recv().map_err(io::Error::other));
        assert_eq!(io.block_on(pool.query(|| Ok(1))).unwrap().unwrap(), 1);
        release.send(2).unwrap();
        assert_eq!(io.block_on(blocked).unwrap().unwrap(), 2);
    }

    #[test]
    fn sequential_calls_reuse_one_thread() {
        let (io, pool) = (reactor(), Pool::new(8));
        for number in 0..200 {
            assert_eq!(io.block_on(pool.query(move || Ok(number))).unwrap().unwrap(), number);
        }
        assert_eq!(lock(&pool.shared).threads, 1);
    }
}
