//! File operations that run on threads of their log directory.
//!
//! A directory has a pool for each kind of [`Work`], so that one kind never waits for threads that another
//! holds: a frozen file system can still be read, and a commit does not queue behind segment flushes. Threads
//! are woken once per turn.

use std::io;
use std::sync::{Arc, Mutex};

use super::doorbell::EventDoorbell;
use super::file_call;
use super::isolation::{Class, Ready, Request};
use super::pool::{Job, Pool, lock};
use crate::bounds::{
    BUFFERED_WRITE_THREADS_MAX, CHANGE_THREADS_MAX, CLOSE_THREADS_MAX, DEVICE_THREADS_MAX, QUERY_THREADS_MAX,
};
use crate::io::{Completion, Doorbell, Op, Outcome, Query, write_lock};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Read,
    DurableWrite,
    DirectWrite,
    BufferedWrite,
    /// A journal commit to the page cache. Only the journal uses `Request::Gathered`.
    CachedCommit,
    Change,
    Close,
    /// Directory listings, and reads through a shared descriptor.
    Query,
}

/// The size of each thread pool, indexed by `Work`.
const THREADS_MAX: [usize; 8] = [
    DEVICE_THREADS_MAX,
    DEVICE_THREADS_MAX,
    DEVICE_THREADS_MAX,
    BUFFERED_WRITE_THREADS_MAX,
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
            (_, Request::Gathered { .. }) => Work::CachedCommit,
            (Class::Write, _) if ready.is_buffered => Work::BufferedWrite,
            (Class::Write, _) => Work::DirectWrite,
        }
    }
}

/// The file operations that one driver runs on pool threads.
pub(super) struct Offload {
    /// The thread pools, by directory and then by kind of work.
    pools: Vec<[Pool; THREADS_MAX.len()]>,
    /// The pools that have received calls since threads were last woken.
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
        if self.ready.needs_lock
            && let Request::Op(Op::Write { file, .. } | Op::WriteBoth { file, .. }) = &self.ready.request
        {
            write_lock::take(&file_call::borrowed(*file));
        }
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

    /// Queues a call, which starts with the next [`wake_threads`](Self::wake_threads) at the latest.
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
            completions.push(ready.complete(result));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::io::{FileId, OpId};

    /// Flushes to a slow disk block in the kernel and take all threads of their pool.
    #[test]
    fn a_commit_to_the_page_cache_does_not_share_threads_with_segment_flushes() {
        let work = |request| {
            let (id, class) = (OpId(0), Class::Write);
            Work::of(&Ready {
                id,
                request,
                directory: 1,
                class,
                is_buffered: true,
                has_neighbours: false,
                needs_lock: false,
            })
        };
        let (file, data) = (FileId(7), Bytes::from_static(b"batch"));
        let commit = work(Request::Gathered { file, offset: 0, parts: vec![data.clone()] });
        let flush = work(Request::Op(Op::Write { file, offset: 0, data, durable: false }));
        assert_ne!(commit, flush);
    }
}
