//! The faster backend: one io_uring per shard thread.
//!
//! Entries carry the operation's id and no pointer; what they point to lives in a slot with the same index
//! until the kernel has finished. It registers no buffers. An entry that ends with EAGAIN or EINTR is
//! [retried](Retry).

mod inline;
mod ring;
mod slot;
#[cfg(test)]
mod tests;
mod worker;
mod zero_copy;

use std::io;
use std::sync::Arc;

use io_uring::types::Fd;
use io_uring::{opcode, squeue};
use nix::libc;

use self::inline::InlineTransfers;
pub(super) use self::ring::RingMode;
use self::ring::{Finished, Ring, RingSleeper};
use self::slot::{InFlight, Retry, Slot, Step};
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
use super::{Buffer, Completion, ListenerId, Op, OpId, Outcome, PinnedBuffers, SocketId};
use crate::bounds::{SEND_HEADERS_KEPT_MAX, SOCKET_RETRIES_MAX};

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
    slots: Vec<Option<Slot>>,
    in_flight: usize,
    /// Operations that ended at submission.
    ended: Vec<Completion>,
    /// File operations that pool threads have to retry.
    returned: Vec<Ready>,
    #[expect(clippy::vec_box, reason = "a header must not move while the kernel may read it")]
    spare_messages: Vec<Box<Message>>,
    zero_copy: ZeroCopySends,
    doorbell: Arc<EventDoorbell>,
    doorbell_armed: bool,
    /// The buffer into which the ring reads the doorbell's eventfd counter.
    rings: Box<u64>,
    ring_truncates: bool,
    first_workers: [FirstWorker; 2],
    inline: InlineTransfers,
}

impl Uring {
    /// Whether the operation has to run on a pool thread. The kernel serializes buffered writes, allocations
    /// and truncations of all files whose inodes fall into the same one of 64 hash buckets (io_uring/io-wq.c,
    /// `io_wq_hash_work`). So one that waits for a frozen file system would block those of other directories.
    /// With a single log directory that cannot happen, and the ring is cheaper: XFS performs buffered writes
    /// without any worker.
    fn needs_thread(ready: &Ready, ring_truncates: bool) -> bool {
        match ready.request {
            // The ring has no operation for locks, and on a network file system they block.
            _ if ready.needs_lock => true,
            // Creating a file takes several system calls, and the ring would pass it to a worker anyway.
            Request::Op(Op::Open { mode, .. }) => mode.creates(),
            Request::Op(Op::Allocate { .. }) => ready.has_neighbours,
            Request::Op(Op::Truncate { .. }) => ready.has_neighbours || !ring_truncates,
            _ => ready.has_neighbours && ready.is_buffered && ready.class == Class::Write,
        }
    }

    fn start(&mut self, slot: Slot, entry: squeue::Entry) {
        let (id, index) = (slot.id, slot.id.index());
        if self.slots.len() <= index {
            self.slots.resize_with(index + 1, || None);
        }
        let before = self.slots[index].replace(slot);
        assert!(before.is_none(), "two operations in flight with one index");
        self.in_flight += 1;
        // SAFETY: the entry points only to heap memory of its slot, which stays in place until it finished.
        unsafe { self.ring.push(entry.user_data(id.0)) };
    }

    fn start_new(&mut self, id: OpId, (in_flight, entry): (InFlight, squeue::Entry), retry: Retry) {
        self.start(Slot { id, in_flight, retry, is_cancelled: false, began: None }, entry);
    }

    fn start_direct(&mut self, ready: Ready, (in_flight, entry): (InFlight, squeue::Entry)) {
        let (id, now) = (ready.id, blocking::monotonic());
        let entry =
            if self.inline.allows(ready.directory, now) { entry } else { entry.flags(squeue::Flags::ASYNC) };
        self.start(
            Slot { id, in_flight, retry: Retry::OnThread(ready), is_cancelled: false, began: Some(now) },
            entry,
        );
    }

    fn start_on_socket(&mut self, id: OpId, described: (InFlight, squeue::Entry)) {
        let retry = Retry::OnRing { entry: described.1.clone(), left: SOCKET_RETRIES_MAX };
        self.start_new(id, described, retry);
    }

    fn end_at_once(&mut self, id: OpId, result: io::Result<Outcome>) {
        self.ended.push(Completion { id, result, buffer: Buffer::None });
    }

    /// The submission queue entry for a file operation. It points to the buffers of `ready`.
    fn describe(ready: &mut Ready) -> io::Result<(InFlight, squeue::Entry)> {
        let direct = !ready.is_buffered;
        let op = match &mut ready.request {
            Request::Op(op) => op,
            Request::Gathered { file, offset, parts } => {
                return Ok(slot::write_vectored(*file, *offset, parts, false));
            }
        };
        Ok(match op {
            Op::Open { path, mode } => slot::open(c_path(path)?, *mode, direct),
            Op::CloseFile { file } => slot::close_file(*file),
            Op::Read { file, offset, len, buf } => slot::read(*file, *offset, *len, buf, direct),
            Op::Write { file, offset, data, durable } => slot::write(*file, *offset, data, *durable),
            Op::WriteBoth { file, offset, data, durable } => {
                slot::write_vectored(*file, *offset, data, *durable)
            }
            Op::Sync { file } => slot::sync(*file),
            Op::WriteBack { file, offset, len } => slot::write_back(*file, *offset, *len),
            Op::Allocate { file, offset, len, extend } => slot::allocate(*file, *offset, *len, *extend),
            Op::Truncate { file, len } => slot::truncate(*file, *len),
            Op::Rename { from, to } => slot::rename(c_path(from)?, c_path(to)?),
            Op::Unlink { path } => slot::unlink(c_path(path)?, 0),
            Op::MakeDir { path } => slot::make_dir(c_path(path)?),
            Op::RemoveDir { path } => slot::unlink(c_path(path)?, libc::AT_REMOVEDIR),
            Op::SyncDir { path } => slot::open_directory(c_path(path)?),
            other => unreachable!("{other:?} is no file operation"),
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
        let Some(mut slot) = self.slots[id.index()].take() else {
            unreachable!("the kernel finished an operation twice")
        };
        debug_assert_eq!(slot.id, id, "an entry of another generation finished");
        self.in_flight -= 1;
        let is_transient = matches!(-finished.result, libc::EAGAIN | libc::EINTR) && !slot.is_cancelled;
        if is_transient && let Retry::OnRing { entry, left: left @ 1.. } = &mut slot.retry {
            *left -= 1;
            let entry = entry.clone();
            return self.start(slot, entry);
        }
        if let (Some(began), Retry::OnThread(ready), 1..) = (slot.began, &slot.retry, finished.result) {
            self.inline.note_end(ready.directory, began);
        }
        self.close_own(&slot.in_flight, finished.result);
        match (slot.in_flight.finish(finished.result, &mut self.spare_messages), slot.retry) {
            (_, Retry::OnThread(ready)) if is_transient => self.returned.push(ready),
            (Step::Next(in_flight, entry), retry) => self.start(Slot { in_flight, retry, ..slot }, entry),
            (Step::Done(result, _), Retry::OnThread(ready)) => completions.push(ready.complete(result)),
            (Step::Done(result, buffer), _) => completions.push(Completion { id, result, buffer }),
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
    type Sleeper = RingSleeper;

    const POLLS_BESIDE_THREADS: bool = true;
    const HAS_ZERO_COPY: bool = true;

    fn new(capabilities: &Capabilities, doorbell: &Arc<EventDoorbell>) -> io::Result<Uring> {
        Ok(Uring {
            ring: Ring::new().map_err(probe::with_remedy)?,
            slots: Vec::new(),
            in_flight: 0,
            ended: Vec::new(),
            returned: Vec::new(),
            spare_messages: Vec::new(),
            zero_copy: ZeroCopySends::default(),
            doorbell: Arc::clone(doorbell),
            doorbell_armed: false,
            rings: Box::new(0),
            ring_truncates: capabilities.ring_truncates,
            first_workers: Default::default(),
            inline: InlineTransfers::default(),
        })
    }

    fn submit(&mut self, id: OpId, op: Op) {
        match op {
            Op::Accept { listener } => self.start_on_socket(id, slot::accept(listener.0)),
            Op::Connect { address } => match blocking::outgoing(address, false) {
                Ok(socket) => self.start_on_socket(id, slot::connect(socket, address)),
                Err(error) => self.end_at_once(id, Err(error)),
            },
            Op::Recv { socket, buf, max } => self.start_on_socket(id, slot::recv(socket, buf, max)),
            Op::Send { data, .. } if data.is_empty() => self.end_at_once(id, Ok(Outcome::Count(0))),
            Op::Send { socket, data, more, record } => {
                let described = slot::send(socket, data, more, record, &mut self.spare_messages);
                self.start_on_socket(id, described);
            }
            Op::CloseSocket { socket } => {
                // The shutdown ends the socket's pending operations, which closing alone would not.
                blocking::shut_down(socket.0);
                self.start_new(id, slot::close(socket.0), Retry::Never);
            }
            other => unreachable!("{other:?} is no socket operation"),
        }
    }

    fn submit_zero_copy(&mut self, id: OpId, socket: SocketId, buffers: PinnedBuffers) {
        if !self.zero_copy.admits(id) {
            return self.submit(id, buffers.into_plain_send(socket));
        }
        let message = self.spare_messages.pop().unwrap_or_else(Message::empty);
        let described = self.zero_copy.start(id, socket, buffers, message);
        // The buffers are pinned for one entry only. The caller retries with a plain send.
        self.start_new(id, described, Retry::Never);
    }

    fn submit_writable(&mut self, id: OpId, socket: SocketId) {
        self.start_on_socket(id, slot::writable(socket));
    }

    fn offer(&mut self, mut ready: Ready) -> Option<Ready> {
        if !self.has_workers() || Uring::needs_thread(&ready, self.ring_truncates) {
            return Some(ready);
        }
        let id = ready.id;
        if matches!(&ready.request, Request::Op(Op::Write { data, .. }) if data.is_empty()) {
            self.end_at_once(id, Ok(Outcome::Count(0)));
            return None;
        }
        match Uring::describe(&mut ready) {
            // Even a close that fails has released its descriptor (close(2)).
            Ok(described) if ready.class == Class::Close => self.start_new(id, described, Retry::Never),
            Ok(described) if InlineTransfers::is_direct(&ready) => self.start_direct(ready, described),
            Ok(described) => self.start_new(id, described, Retry::OnThread(ready)),
            Err(error) => self.end_at_once(id, Err(error)),
        }
        None
    }

    fn take_returned(&mut self) -> Option<Ready> {
        self.returned.pop()
    }

    fn cancel(&mut self, id: OpId) {
        if let Some(slot) = self.slots.get_mut(id.index()).and_then(Option::as_mut) {
            slot.is_cancelled |= slot.id == id;
        }
        let entry = opcode::AsyncCancel::new(id.0).build().user_data(IGNORED);
        // SAFETY: the entry points to nothing.
        unsafe { self.ring.push(entry) };
    }

    fn allow_workers(&self, workers: u32) {
        if let Err(error) = self.ring.allow_workers(workers) {
            tracing::debug!("Failed to change the number of io_uring workers: {error}");
        }
    }

    fn prepare(&mut self) -> bool {
        self.arm_doorbell();
        !self.ended.is_empty()
    }

    fn poll(&mut self) -> io::Result<()> {
        self.ring.poll()
    }

    fn sleeper(&mut self) -> io::Result<Option<RingSleeper>> {
        self.ring.sleeper()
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
        let may_end = |slot: &&Slot| !matches!(slot.in_flight, InFlight::CloseFile);
        let ids: Vec<OpId> = self.slots.iter().flatten().filter(may_end).map(|slot| slot.id).collect();
        ids.into_iter().for_each(|id| self.cancel(id));
        if self.doorbell_armed {
            self.cancel(OpId(DOORBELL));
        }
    }

    fn cancel_accepts(&mut self, listener: ListenerId) {
        let waits = |slot: &&Slot| matches!(slot.in_flight, InFlight::Accept { listener: on, .. } if on == listener.0);
        let ids: Vec<OpId> = self.slots.iter().flatten().filter(waits).map(|slot| slot.id).collect();
        ids.into_iter().for_each(|id| self.cancel(id));
    }

    fn leak(&mut self) {
        Vec::leak(std::mem::take(&mut self.slots));
        Box::leak(std::mem::take(&mut self.rings));
    }
}
