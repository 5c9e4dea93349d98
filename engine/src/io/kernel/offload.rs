//! File operations that run on threads of their log directory.
//!
//! A directory has a pool for each kind of [`Work`], so that one kind never waits for threads that another holds: a frozen file
//! system is still read, and a commit does not queue behind segment flushes. Threads are woken once per turn.

use std::io;
use std::sync::{Arc, Mutex};

use super::doorbell::EventDoorbell;
use super::file_call;
use super::isolation::{Class, Ready, Request};
use super::pool::{Job, Pool, lock};
use crate::bounds::{
    BUFFERED_WRITE_THREADS_MAX, CHANGE_THREADS_MAX, CLOSE_THREADS_MAX, DEVICE_THREADS_MAX, QUERY_THREADS_MAX,
};
use crate::io::{Buffer, Completion, Doorbell, Op, Outcome, Query};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Read,
    DurableWrite,
    DirectWrite,
    BufferedWrite,
    Change,
    Close,
    /// Listings and free space.
    Query,
}

/// By kind of work.
const THREADS_MAX: [usize; 7] = [
    DEVICE_THREADS_MAX,
    DEVICE_THREADS_MAX,
    DEVICE_THREADS_MAX,
    BUFFERED_WRITE_THREADS_MAX,
    CHANGE_THREADS_MAX,
    CLOSE_THREADS_MAX,
    QUERY_THREADS_MAX,
];

impl Work {
    fn of(ready: &Ready) -> Work {
        match (ready.class, &ready.request) {
            (Class::Read, _) => Work::Read,
            (Class::Change, _) => Work::Change,
            (Class::Close, _) => Work::Close,
            (_, Request::Op(Op::Write { durable: true, .. } | Op::WriteBoth { durable: true, .. })) => {
                Work::DurableWrite
            }
            (Class::Write, _) if ready.is_buffered => Work::BufferedWrite,
            (Class::Write, _) => Work::DirectWrite,
        }
    }
}

/// One driver's calls on other threads.
pub(super) struct Offload {
    /// By directory, then by kind of work.
    pools: Vec<[Pool; 7]>,
    /// The pools that have got calls since threads were last woken.
    queued: Vec<(usize, Work)>,
    inbox: Arc<Inbox>,
    in_flight: usize,
}

struct Inbox {
    /// A request comes back with its result, so that its buffers are freed on the shard's thread.
    ended: Mutex<Vec<(Ready, io::Result<Outcome>)>>,
    doorbell: Arc<EventDoorbell>,
}

struct CallJob {
    ready: Ready,
    result: io::Result<Outcome>,
    inbox: Arc<Inbox>,
}

impl Job for CallJob {
    fn run(&mut self) {
        self.result = file_call::perform(&mut self.ready.request, self.ready.is_buffered);
    }

    fn finish(self: Box<Self>) {
        let CallJob { ready, result, inbox } = *self;
        lock(&inbox.ended).push((ready, result));
        inbox.doorbell.ring();
    }
}

impl Offload {
    pub fn new(doorbell: Arc<EventDoorbell>) -> Offload {
        let inbox = Arc::new(Inbox { ended: Mutex::default(), doorbell });
        Offload { pools: Vec::new(), queued: Vec::new(), inbox, in_flight: 0 }
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    fn pool(&mut self, directory: usize, work: Work) -> &Pool {
        if self.pools.len() <= directory {
            self.pools.resize_with(directory + 1, || THREADS_MAX.map(Pool::new));
        }
        &self.pools[directory][work as usize]
    }

    /// The call starts with the next [`wake_threads`](Self::wake_threads) at the latest.
    pub fn queue(&mut self, ready: Ready) {
        let (directory, work) = (ready.directory, Work::of(&ready));
        let job = CallJob { ready, result: Ok(Outcome::Done), inbox: Arc::clone(&self.inbox) };
        self.pool(directory, work).push(Box::new(job));
        self.in_flight += 1;
        if !self.queued.contains(&(directory, work)) {
            self.queued.push((directory, work));
        }
    }

    pub fn wake_threads(&mut self) {
        for (directory, work) in self.queued.drain(..) {
            self.pools[directory][work as usize].wake();
        }
    }

    pub fn query<T: Send + 'static>(
        &mut self,
        directory: usize,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Query<T> {
        self.pool(directory, Work::Query).query(call)
    }

    pub fn reap(&mut self, completions: &mut Vec<Completion>) {
        if self.in_flight == 0 {
            return;
        }
        for (ready, result) in lock(&self.inbox.ended).drain(..) {
            self.in_flight -= 1;
            let buffer = match ready.request {
                Request::Op(Op::Read { buf, .. }) => Buffer::Aligned(buf),
                _ => Buffer::None,
            };
            completions.push(Completion { id: ready.id, result, buffer });
        }
    }
}
