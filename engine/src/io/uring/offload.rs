//! File operations that run on a thread of their directory's pool instead of a kernel worker.
//!
//! The kernel runs buffered writes, allocations and truncations one after the other for all files whose inodes fall into the
//! same one of 64 hash buckets (io_uring/io-wq.c, `io_wq_hash_work`). One that waits for a frozen file system would hold up
//! those of other directories.

use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::blocking;
use super::doorbell::RingDoorbell;
use super::pool::{Job, Pool, lock};
use crate::io::{Buffer, Completion, Doorbell, FileId, OpId, Outcome};

/// A system call on an open file.
pub(super) enum Call {
    Write { file: FileId, offset: u64, parts: Vec<Bytes>, durable: bool },
    Allocate { file: FileId, offset: u64, len: u64, extend: bool },
    Truncate { file: FileId, len: u64 },
}

impl Call {
    fn perform(&self) -> io::Result<Outcome> {
        match *self {
            Call::Write { file, offset, ref parts, durable } => {
                blocking::write(file, offset, parts, durable).map(Outcome::Count)
            }
            Call::Allocate { file, offset, len, extend } => {
                blocking::allocate(file, offset, len, extend).map(|()| Outcome::Done)
            }
            Call::Truncate { file, len } => blocking::truncate(file, len).map(|()| Outcome::Done),
        }
    }
}

/// One driver's calls on other threads.
pub(super) struct Offload {
    inbox: Arc<Inbox>,
    in_flight: usize,
}

struct Inbox {
    /// A call comes back with its result, so that its buffers are freed on the shard's thread.
    ended: Mutex<Vec<(OpId, Call, io::Result<Outcome>)>>,
    doorbell: Arc<RingDoorbell>,
}

struct CallJob {
    id: OpId,
    call: Call,
    result: io::Result<Outcome>,
    inbox: Arc<Inbox>,
}

impl Job for CallJob {
    fn run(&mut self) {
        self.result = self.call.perform();
    }

    fn finish(self: Box<Self>) {
        let CallJob { id, call, result, inbox } = *self;
        lock(&inbox.ended).push((id, call, result));
        inbox.doorbell.ring();
    }
}

impl Offload {
    pub fn new(doorbell: Arc<RingDoorbell>) -> Offload {
        Offload { inbox: Arc::new(Inbox { ended: Mutex::default(), doorbell }), in_flight: 0 }
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The file stays open until the call was reaped.
    pub fn start(&mut self, pool: &Pool, id: OpId, call: Call) {
        self.in_flight += 1;
        pool.run(Box::new(CallJob { id, call, result: Ok(Outcome::Done), inbox: Arc::clone(&self.inbox) }));
    }

    pub fn reap(&mut self, completions: &mut Vec<Completion>) {
        if self.in_flight == 0 {
            return;
        }
        for (id, _call, result) in lock(&self.inbox.ended).drain(..) {
            self.in_flight -= 1;
            completions.push(Completion { id, result, buffer: Buffer::None });
        }
    }
}
