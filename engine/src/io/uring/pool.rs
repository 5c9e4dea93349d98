//! Threads for system calls that block, one pool for each log directory of a shard.
//!
//! A thread starts when a job finds none idle, and ends after a while without work. The thread that was busy last gets the
//! next job: its caches are warm, and the others can end.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::thread::{self, Thread};
use std::time::Instant;

use nix::sched::{sched_getaffinity, sched_setaffinity};
use nix::unistd::{Pid, getpid};

use crate::bounds::{POOL_IDLE, POOL_STACK_BYTES};
use crate::io::Query;

/// A blocking call, and how its result is handed over.
pub(super) trait Job: Send + 'static {
    fn run(&mut self);

    /// Called once the thread is available again, so that whoever is woken and submits the next job finds it.
    fn finish(self: Box<Self>);
}

/// See the module.
pub(super) struct Pool {
    shared: Arc<Mutex<State>>,
    threads_max: usize,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Box<dyn Job>>,
    idle: Vec<Thread>,
    threads: usize,
    is_closed: bool,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pool {
    pub fn new(threads_max: usize) -> Pool {
        Pool { shared: Arc::default(), threads_max }
    }

    /// Has a thread run the job. If the process may have no further thread and the pool has none, the caller runs it.
    pub fn run(&self, job: Box<dyn Job>) {
        let mut state = lock(&self.shared);
        state.jobs.push_back(job);
        if let Some(thread) = state.idle.pop() {
            drop(state);
            return thread.unpark();
        }
        if state.threads >= self.threads_max {
            return;
        }
        state.threads += 1;
        drop(state);
        let shared = Arc::clone(&self.shared);
        let builder = thread::Builder::new().name("disk-io".into()).stack_size(POOL_STACK_BYTES);
        if builder.spawn(move || work(&shared)).is_err() {
            self.do_without_thread();
        }
    }

    fn do_without_thread(&self) {
        let mut state = lock(&self.shared);
        state.threads -= 1;
        let jobs = if state.threads == 0 { std::mem::take(&mut state.jobs) } else { VecDeque::new() };
        drop(state);
        for mut job in jobs {
            job.run();
            job.finish();
        }
    }

    /// Starts `call` at once; the future only waits.
    pub fn query<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Query<T> {
        let reply = Arc::new(Mutex::new(Reply { result: None, waker: None }));
        self.run(Box::new(QueryJob { call: Some(call), result: None, reply: Arc::clone(&reply) }));
        Box::pin(std::future::poll_fn(move |context| {
            let mut reply = lock(&reply);
            reply.waker = Some(context.waker().clone());
            reply.result.take().map_or(Poll::Pending, Poll::Ready)
        }))
    }
}

impl Drop for Pool {
    /// Does not wait: a thread may be held by a file system for ever.
    fn drop(&mut self) {
        let mut state = lock(&self.shared);
        state.is_closed = true;
        state.idle.iter().for_each(Thread::unpark);
    }
}

fn work(shared: &Mutex<State>) {
    // A new thread is bound to its shard's CPU. If that cannot be undone, it works there.
    let _ = sched_getaffinity(getpid()).and_then(|cpus| sched_setaffinity(Pid::from_raw(0), &cpus));
    let me = thread::current();
    let mut done: Option<Box<dyn Job>> = None;
    loop {
        let next = {
            let mut state = lock(shared);
            let next = state.jobs.pop_front();
            state.idle.extend(next.is_none().then(|| me.clone()));
            next
        };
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

/// Waits until [`Pool::run`] takes this thread off the idle list. False: it is no longer needed, and no longer counted.
fn wait_until_called(shared: &Mutex<State>, me: &Thread) -> bool {
    let deadline = Instant::now() + POOL_IDLE;
    loop {
        let mut state = lock(shared);
        let Some(place) = state.idle.iter().rposition(|idle| idle.id() == me.id()) else { return true };
        let left = deadline.saturating_duration_since(Instant::now());
        if state.is_closed || left.is_zero() {
            state.idle.remove(place);
            state.threads -= 1;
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
    use std::rc::Rc;
    use std::sync::mpsc;

    use super::*;
    use crate::io::{Probe, UringDriver};
    use crate::reactor::Io;

    fn reactor() -> Io {
        Io::new(Rc::new(UringDriver::new(&Probe::run(&[] as &[&str]).unwrap()).unwrap()))
    }

    #[test]
    fn a_call_that_blocks_holds_up_neither_the_caller_nor_the_next_call() {
        let (io, pool) = (reactor(), Pool::new(2));
        let (release, released) = mpsc::channel();
        let blocked = pool.query(move || released.recv().map_err(io::Error::other));
        assert_eq!(io.block_on(pool.query(|| Ok(1))).unwrap().unwrap(), 1);
        release.send(2).unwrap();
        assert_eq!(io.block_on(blocked).unwrap().unwrap(), 2);
    }

    #[test]
    fn calls_in_turn_use_one_thread() {
        let (io, pool) = (reactor(), Pool::new(8));
        for number in 0..200 {
            assert_eq!(io.block_on(pool.query(move || Ok(number))).unwrap().unwrap(), number);
        }
        assert_eq!(lock(&pool.shared).threads, 1);
    }
}
