//! The faster backend: one io_uring per shard thread.
//!
//! Entries carry the operation's id and no pointer; what they point to lives in a slot with the same index
//! until the kernel has finished. It registers no buffers.

mod ring;
mod slot;
mod worker;
mod zero_copy;

use std::io;
use std::sync::Arc;

use io_uring::types::Fd;
use io_uring::{opcode, squeue};
use nix::libc;

pub(super) use self::ring::RingMode;
use self::ring::{Finished, Ring};
use self::slot::{InFlight, Step};
use self::worker::FirstWorker;
use self::zero_copy::ZeroCopySends;
use super::kernel::KernelDriver;
use super::kernel::backend::Backend;
use super::kernel::blocking;
use super::kernel::doorbell::EventDoorbell;
use super::kernel::file_call::c_path;
use super::kernel::isolation::{Class, Ready, Request};
use super::kernel::message::Message;
use super::probe::{self, Capabilities};
use super::{Buffer, Completion, ListenerId, Op, OpId, Outcome, Park, PinnedBuffers, SocketId};
use crate::bounds::SEND_HEADERS_KEPT_MAX;

/// A flag in the user data of the driver's internal entries, which belong to no operation.
const OWN: u64 = 1 << 63;
const DOORBELL: u64 = OWN;
const IGNORED: u64 = OWN | 1;
const FIRST_WORKERS: [u64; 2] = [OWN | 2, OWN | 3];

/// One thread's io_uring.
pub type UringDriver = KernelDriver<Uring>;

/// The io_uring backend of one driver.
pub struct Uring {
    ring: Ring,
    slots: Vec<Option<(OpId, InFlight)>>,
    in_flight: usize,
    /// Operations that ended at submission.
    ended: Vec<Completion>,
    #[expect(clippy::vec_box, reason = "a header must not move while the kernel may read it")]
    spare_messages: Vec<Box<Message>>,
    zero_copy: ZeroCopySends,
    doorbell: Arc<EventDoorbell>,
    doorbell_armed: bool,
    /// The buffer into which the ring reads the doorbell's eventfd counter.
    rings: Box<u64>,
    ring_truncates: bool,
    first_workers: [FirstWorker; 2],
}

impl Uring {
    /// Whether the operation has to run on a pool thread. The kernel serializes buffered writes, allocations
    /// and truncations of all files whose inodes fall into the same one of 64 hash buckets (io_uring/io-wq.c,
    /// `io_wq_hash_work`). So one that waits for a frozen file system would block those of other directories.
    /// With a single log directory that cannot happen, and the ring is cheaper: XFS performs buffered writes
    /// without any worker.
    fn needs_thread(ready: &Ready, ring_truncates: bool) -> bool {
        match ready.request {
            // Creating a file takes several system calls, and the ring would pass it to a worker anyway.
            Request::Op(Op::Open { mode, .. }) => mode.creates(),
            Request::Op(Op::Allocate { .. }) => ready.has_neighbours,
            Request::Op(Op::Truncate { .. }) => ready.has_neighbours || !ring_truncates,
            _ => ready.has_neighbours && ready.is_buffered && ready.class == Class::Write,
        }
    }

    /// Submits an operation to the ring. `direct` says whether the file uses O_DIRECT, or is to be opened with it.
    fn submit_to_ring(&mut self, id: OpId, op: Op, direct: bool) {
        match self.describe(op, direct) {
            Ok((in_flight, entry)) => self.start(id, in_flight, entry),
            Err((result, buffer)) => self.ended.push(Completion { id, result, buffer }),
        }
    }

    fn start(&mut self, id: OpId, in_flight: InFlight, entry: squeue::Entry) {
        let index = id.index();
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        let before = self.slots[index].replace((id, in_flight));
        assert!(before.is_none(), "two operations in flight with one index");
        self.in_flight += 1;
        // SAFETY: the entry points only to heap memory of its InFlight, which stays in
        // its slot until it finished.
        unsafe { self.ring.push(entry.user_data(id.0)) };
    }

    /// The submission queue entry for an operation, or its immediate result if it needs none.
    fn describe(
        &mut self,
        op: Op,
        direct: bool,
    ) -> Result<(InFlight, squeue::Entry), (io::Result<Outcome>, Buffer)> {
        let refused = |error| (Err(error), Buffer::None);
        let nothing = (Ok(Outcome::Count(0)), Buffer::None);
        Ok(match op {
            Op::Open { path, mode } => slot::open(c_path(&path).map_err(refused)?, mode, direct),
            Op::CloseFile { file } => slot::close_file(file),
            Op::Read { file, offset, len, buf } => slot::read(file, offset, len, buf, direct),
            Op::Write { data, .. } if data.is_empty() => return Err(nothing),
            Op::Write { file, offset, data, durable } => slot::write(file, offset, data, durable),
            Op::WriteBoth { file, offset, data, durable } => slot::write_both(file, offset, data, durable),
            Op::Sync { file } => slot::sync(file),
            Op::WriteBack { file, offset, len } => slot::write_back(file, offset, len),
            Op::Allocate { file, offset, len, extend } => slot::allocate(file, offset, len, extend),
            Op::Truncate { file, len } => slot::truncate(file, len),
            Op::Rename { from, to } => {
                let (from, to) = (c_path(&from).map_err(refused)?, c_path(&to).map_err(refused)?);
                slot::rename(from, to)
            }
            Op::Unlink { path } => slot::unlink(c_path(&path).map_err(refused)?, 0),
            Op::MakeDir { path } => slot::make_dir(c_path(&path).map_err(refused)?),
            Op::RemoveDir { path } => slot::unlink(c_path(&path).map_err(refused)?, libc::AT_REMOVEDIR),
            Op::SyncDir { path } => slot::open_directory(c_path(&path).map_err(refused)?),
            Op::Accept { listener } => slot::accept(listener.0),
            Op::Connect { address } => {
                let socket = blocking::outgoing(address, false).map_err(refused)?;
                slot::connect(socket, address)
            }
            Op::Recv { socket, buf, max } => slot::recv(socket, buf, max),
            Op::Send { data, .. } if data.is_empty() => return Err(nothing),
            Op::Send { socket, data, more, record } => {
                slot::send(socket, data, more, record, &mut self.spare_messages)
            }
            Op::CloseSocket { socket } => {
                // The shutdown ends the socket's pending operations, which closing alone would not.
                blocking::shut_down(socket.0);
                slot::close(socket.0)
            }
        })
    }

    /// Whether the ring has a kernel worker of each class. If not, this requests the missing ones.
    fn has_workers(&mut self) -> bool {
        if self.first_workers == [FirstWorker::Running; 2] {
            return true;
        }
        let now = blocking::monotonic();
        for (class, entry) in worker::entries().into_iter().enumerate() {
            if self.first_workers[class].request(now) {
                // SAFETY: the entry points to nothing.
                unsafe { self.ring.push(entry.user_data(FIRST_WORKERS[class])) };
            }
        }
        false
    }

    fn arm_doorbell(&mut self) {
        if self.doorbell_armed {
            return;
        }
        self.doorbell_armed = true;
        let target = (&raw mut *self.rings).cast();
        let entry = opcode::Read::new(Fd(self.doorbell.descriptor()), target, size_of::<u64>() as u32);
        // SAFETY: `rings` lives until the driver is dropped, which waits for this entry.
        unsafe { self.ring.push(entry.build().user_data(DOORBELL)) };
    }

    fn finish(&mut self, finished: &Finished, completions: &mut Vec<Completion>) {
        if finished.user_data & OWN != 0 {
            self.doorbell_armed &= finished.user_data != DOORBELL;
            if let Some(class) = FIRST_WORKERS.iter().position(|own| *own == finished.user_data) {
                self.first_workers[class].finish(finished.result, blocking::monotonic());
            }
            return;
        }
        let id = OpId(finished.user_data);
        let Some((known, in_flight)) = self.slots[id.index()].take() else {
            unreachable!("the kernel finished an operation twice")
        };
        debug_assert_eq!(known, id, "an entry of another generation finished");
        self.in_flight -= 1;
        self.close_own(&in_flight, finished.result);
        match in_flight.finish(finished.result, &mut self.spare_messages) {
            Step::Done(result, buffer) => completions.push(Completion { id, result, buffer }),
            Step::Next(in_flight, entry) => self.start(id, in_flight, entry),
        }
        self.spare_messages.truncate(SEND_HEADERS_KEPT_MAX);
    }

    fn close_own(&mut self, in_flight: &InFlight, result: i32) {
        if let Some(descriptor) = in_flight.own_descriptor(result) {
            let (_, entry) = slot::close(descriptor);
            // SAFETY: the entry points to nothing.
            unsafe { self.ring.push(entry.user_data(IGNORED)) };
        }
    }
}

impl Backend for Uring {
    const POLLS_BESIDE_THREADS: bool = true;
    const HAS_ZERO_COPY: bool = true;

    fn new(capabilities: &Capabilities, doorbell: &Arc<EventDoorbell>) -> io::Result<Uring> {
        Ok(Uring {
            ring: Ring::new().map_err(probe::with_remedy)?,
            slots: Vec::new(),
            in_flight: 0,
            ended: Vec::new(),
            spare_messages: Vec::new(),
            zero_copy: ZeroCopySends::default(),
            doorbell: Arc::clone(doorbell),
            doorbell_armed: false,
            rings: Box::new(0),
            ring_truncates: capabilities.ring_truncates,
            first_workers: Default::default(),
        })
    }

    fn submit(&mut self, id: OpId, op: Op) {
        self.submit_to_ring(id, op, false);
    }

    fn submit_zero_copy(&mut self, id: OpId, socket: SocketId, buffers: PinnedBuffers) {
        if !self.zero_copy.admits(id) {
            return self.submit(id, buffers.into_plain_send(socket));
        }
        let message = self.spare_messages.pop().unwrap_or_else(Message::empty);
        let (in_flight, entry) = self.zero_copy.start(id, socket, buffers, message);
        self.start(id, in_flight, entry);
    }

    fn submit_writable(&mut self, id: OpId, socket: SocketId) {
        let (in_flight, entry) = slot::writable(socket);
        self.start(id, in_flight, entry);
    }

    fn offer(&mut self, ready: Ready) -> Option<Ready> {
        if !self.has_workers() || Uring::needs_thread(&ready, self.ring_truncates) {
            return Some(ready);
        }
        match ready.request {
            Request::Op(op) => self.submit_to_ring(ready.id, op, !ready.is_buffered),
            Request::Gathered { file, offset, parts } => {
                let (in_flight, entry) = slot::write_gathered(file, offset, parts);
                self.start(ready.id, in_flight, entry);
            }
        }
        None
    }

    fn cancel(&mut self, id: OpId) {
        let entry = opcode::AsyncCancel::new(id.0).build().user_data(IGNORED);
        // SAFETY: the entry points to nothing.
        unsafe { self.ring.push(entry) };
    }

    /// A kernel before 5.15 does not support this, and keeps its own limit.
    fn allow_workers(&self, workers: u32) {
        if let Err(error) = self.ring.allow_workers(workers) {
            tracing::debug!("Failed to change the number of io_uring workers: {error}");
        }
    }

    fn prepare(&mut self) -> bool {
        self.arm_doorbell();
        !self.ended.is_empty()
    }

    fn enter(&mut self, park: Park) -> io::Result<()> {
        self.ring.enter(park, blocking::monotonic)
    }

    fn has_work(&mut self) -> bool {
        self.ring.has_work()
    }

    fn reap(&mut self, completions: &mut Vec<Completion>) {
        completions.append(&mut self.ended);
        while let Some(finished) = self.ring.next_finished() {
            if !self.zero_copy.intercept(&finished) {
                self.finish(&finished, completions);
            }
        }
    }

    fn is_busy(&self) -> bool {
        self.in_flight > 0 || !self.ended.is_empty() || self.doorbell_armed
    }

    fn cancel_all(&mut self) {
        let may_end = |(_, in_flight): &&(OpId, InFlight)| !matches!(in_flight, InFlight::CloseFile);
        let ids: Vec<OpId> = self.slots.iter().flatten().filter(may_end).map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.cancel(id));
        if self.doorbell_armed {
            self.cancel(OpId(DOORBELL));
        }
    }

    fn cancel_accepts(&mut self, listener: ListenerId) {
        let waits = |(_, in_flight): &&(OpId, InFlight)| matches!(in_flight, InFlight::Accept { listener: on, .. } if *on == listener.0);
        let ids: Vec<OpId> = self.slots.iter().flatten().filter(waits).map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.cancel(id));
    }

    fn leak(&mut self) {
        Vec::leak(std::mem::take(&mut self.slots));
        Box::leak(std::mem::take(&mut self.rings));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::FileId;

    #[test]
    fn with_several_directories_buffered_writes_use_pool_threads() {
        let needs_thread = |has_neighbours, is_buffered| {
            let request = Request::Gathered { file: FileId(7), offset: 0, parts: Vec::new() };
            let ready = Ready {
                id: OpId(0),
                request,
                directory: 1,
                class: Class::Write,
                is_buffered,
                has_neighbours,
            };
            Uring::needs_thread(&ready, true)
        };
        assert!(needs_thread(true, true));
        assert!(!needs_thread(false, true) && !needs_thread(true, false));
    }
}
