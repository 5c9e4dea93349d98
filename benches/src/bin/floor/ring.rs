//! The `io_uring` wrapper. An operation is identified by its purpose and an index. The caller must keep the
//! memory that it points to valid.

use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;

use io_uring::{CompletionQueue, IoUring, SubmissionQueue, Submitter, cqueue, opcode, squeue, types};
use nix::libc;
use thalweg_benches::inbox::Inbox;
use thalweg_engine_core::io::AlignedBuf;

use crate::buffer_ring::{self, BufferRing};
use crate::technique::Techniques;

const ENTRIES: u32 = 1024;
const COMPLETIONS: u32 = 8192;
/// IORING_RECVSEND_POLL_FIRST: poll the socket for data before trying to receive.
const POLL_FIRST: u16 = 1;
/// Slots for registered files. A file's slot is its descriptor; the table may not exceed the usual `ulimit -n`.
const FILE_SLOTS: u32 = 1024;
/// The overall deadline of a batched wait. Without a later deadline, the kernel would not wait beyond the
/// batching time for a first completion.
const BATCH_DEADLINE: types::Timespec = types::Timespec::new().sec(1);
/// The interval at which waiting fetches check their deadlines. It is cheaper than a timer for each fetch.
static TICK: types::Timespec = types::Timespec::new().nsec(50_000_000);

/// The kind of an operation. Its index identifies the connection, buffer or file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Purpose {
    Accept,
    Receive,
    Send,
    Tick,
    Commit,
    SegmentWrite,
    SegmentOpen,
    SegmentAllocate,
    SegmentSync,
    DirectorySync,
    SegmentUnlink,
    CheckpointWrite,
}

impl Purpose {
    const ALL: [Purpose; 12] = [
        Purpose::Accept,
        Purpose::Receive,
        Purpose::Send,
        Purpose::Tick,
        Purpose::Commit,
        Purpose::SegmentWrite,
        Purpose::SegmentOpen,
        Purpose::SegmentAllocate,
        Purpose::SegmentSync,
        Purpose::DirectorySync,
        Purpose::SegmentUnlink,
        Purpose::CheckpointWrite,
    ];
}

/// A completed operation.
#[derive(Debug, Clone, Copy)]
pub struct Finished {
    pub purpose: Purpose,
    pub index: usize,
    result: i32,
    flags: u32,
}

impl Finished {
    /// Whether the entry is a multishot receive that stays in flight.
    pub fn has_more(&self) -> bool {
        cqueue::more(self.flags)
    }

    /// # Errors
    /// The error of the operation's system call.
    pub fn result(&self) -> io::Result<i32> {
        if self.result < 0 { Err(io::Error::from_raw_os_error(-self.result)) } else { Ok(self.result) }
    }

    /// Checks that a write has written all of its `bytes`.
    ///
    /// # Errors
    /// The same as for write(2), and `WriteZero` for a short write.
    pub fn wrote(&self, bytes: usize) -> io::Result<()> {
        let count = self.result()?;
        if count as usize == bytes {
            return Ok(());
        }
        let text = format!("{:?}: {count} of {bytes} bytes written", self.purpose);
        Err(io::Error::new(io::ErrorKind::WriteZero, text))
    }
}

/// A buffer that the disk writes from.
#[derive(Debug, Clone, Copy)]
pub struct Source {
    pub start: *const u8,
    pub bytes: usize,
    /// The buffer's index among the registered buffers.
    pub number: u16,
}

/// The ring, which lives as long as the process.
pub struct Ring {
    submitter: Submitter<'static>,
    submissions: SubmissionQueue<'static>,
    completions: CompletionQueue<'static>,
    /// Entries that did not fit in the submission queue. Linked entries stay together, because a link cannot
    /// span submissions.
    backlog: VecDeque<Vec<squeue::Entry>>,
    techniques: Techniques,
    buffer_ring: Option<&'static mut BufferRing>,
    has_registered: bool,
}

impl Ring {
    /// # Errors
    /// The same as for io_uring_setup(2) and io_uring_register(2), and if the kernel cannot batch completions.
    pub fn new(techniques: Techniques) -> io::Result<Ring> {
        let mut builder = IoUring::builder();
        builder.setup_single_issuer().setup_defer_taskrun().setup_coop_taskrun();
        builder.setup_cqsize(COMPLETIONS).dontfork();
        let uring: &mut IoUring = Box::leak(Box::new(builder.build(ENTRIES)?));
        if techniques.batch_completions > 1 && !uring.params().is_feature_min_timeout() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "--batch-completions needs Linux 6.12"));
        }
        let (mut submitter, submissions, completions) = uring.split();
        if techniques.registered_files {
            submitter.register_files_sparse(FILE_SLOTS)?;
            submitter.register_ring_fd()?;
        }
        // SAFETY: the buffer ring is leaked, so it outlives the ring.
        let buffer_ring =
            techniques.multishot.then(|| unsafe { BufferRing::register(&submitter) }).transpose()?;
        let buffer_ring = buffer_ring.map(|buffer_ring| Box::leak(Box::new(buffer_ring)));
        let backlog = VecDeque::new();
        Ok(Ring {
            submitter,
            submissions,
            completions,
            backlog,
            techniques,
            buffer_ring,
            has_registered: false,
        })
    }

    pub fn techniques(&self) -> &Techniques {
        &self.techniques
    }

    /// With `--registered-files`, registers a socket or the journal.
    ///
    /// # Errors
    /// The same as for io_uring_register(2): EINVAL for a descriptor beyond the table.
    pub fn register_file(&mut self, file: RawFd) -> io::Result<()> {
        self.update_file_slot(file, file)
    }

    /// Unregisters a socket before it is closed, because the file table would keep it open.
    pub fn unregister_file(&mut self, file: RawFd) {
        if let Err(error) = self.update_file_slot(file, -1) {
            eprintln!("unregister a socket: {error}");
        }
    }

    fn update_file_slot(&mut self, slot: RawFd, file: RawFd) -> io::Result<()> {
        if self.techniques.registered_files {
            self.submitter.register_files_update(slot as u32, &[file])?;
        }
        Ok(())
    }

    /// Registers the buffers, numbered in order. If the memory limit does not allow that, writes use
    /// unregistered buffers.
    ///
    /// # Safety
    /// The buffers must live as long as the ring.
    pub unsafe fn register(&mut self, buffers: &[&AlignedBuf]) {
        if !self.techniques.registered_buffers {
            return;
        }
        let vectors: Vec<_> = buffers
            .iter()
            .map(|b| libc::iovec { iov_base: b.as_ptr().cast_mut().cast(), iov_len: b.len() })
            .collect();
        // SAFETY: the caller keeps the buffers alive; the vectors themselves are only read during the call.
        match unsafe { self.submitter.register_buffers(&vectors) } {
            Ok(()) => self.has_registered = true,
            Err(error) => {
                eprintln!("buffers stay unregistered: {error}; raise the memlock limit (ulimit -l)")
            }
        }
    }

    /// # Safety
    /// The memory that the entry points to must stay valid, and unchanged by others, until the entry completes.
    unsafe fn push(&mut self, purpose: Purpose, index: usize, entry: squeue::Entry) {
        // SAFETY: the caller keeps the entry's memory valid.
        unsafe { self.push_together(&[self.label(purpose, index, entry)]) }
    }

    /// # Safety
    /// The same as for [`push`](Self::push).
    unsafe fn push_together(&mut self, entries: &[squeue::Entry]) {
        // SAFETY: the caller keeps the entries' memory valid.
        if !self.backlog.is_empty() || unsafe { self.submissions.push_multiple(entries) }.is_err() {
            self.backlog.push_back(entries.to_vec());
        }
    }

    /// Sets the entry's user data, and its flag for a registered file.
    fn label(&self, purpose: Purpose, index: usize, entry: squeue::Entry) -> squeue::Entry {
        let is_registered = self.techniques.registered_files
            && matches!(purpose, Purpose::Receive | Purpose::Send | Purpose::Commit);
        let flags = if is_registered { squeue::Flags::FIXED_FILE } else { squeue::Flags::empty() };
        entry.flags(flags).user_data((purpose as u64) << 32 | index as u64)
    }

    pub fn accept(&mut self, listener: RawFd) {
        let accept = opcode::Accept::new(types::Fd(listener), std::ptr::null_mut(), std::ptr::null_mut());
        // SAFETY: the entry contains no pointers.
        unsafe { self.push(Purpose::Accept, 0, accept.flags(libc::SOCK_CLOEXEC).build()) }
    }

    /// Starts a timer that completes after [`TICK`].
    pub fn tick(&mut self) {
        // SAFETY: the entry points only to a static.
        unsafe { self.push(Purpose::Tick, 0, opcode::Timeout::new(&TICK).build()) }
    }

    /// Receives into `room`. `lacks` is the number of bytes that the current frame still needs; the receive
    /// waits for all of them. A multishot receive uses neither argument.
    ///
    /// # Safety
    /// `room` must not be moved or accessed until the entry completes.
    pub unsafe fn receive(&mut self, socket: RawFd, index: usize, room: &mut [u8], lacks: usize) {
        let receive = match self.buffer_ring {
            Some(_) => opcode::RecvMulti::new(types::Fd(socket), buffer_ring::GROUP).build(),
            None => receive_entry(socket, room, lacks),
        };
        // SAFETY: the caller keeps `room` valid.
        unsafe { self.push(Purpose::Receive, index, receive) }
    }

    /// Adds the bytes of a successful receive to `inbox`.
    pub fn deliver(&mut self, finished: Finished, inbox: &mut Inbox) {
        let bytes = finished.result as usize;
        match (&mut self.buffer_ring, cqueue::buffer_select(finished.flags)) {
            (Some(buffer_ring), Some(id)) => buffer_ring.deliver(id, bytes, inbox),
            _ => inbox.filled += bytes,
        }
    }

    /// Sends all of `bytes`, and then receives. There is one completion: the send's if it fails, and otherwise the receive's.
    ///
    /// # Safety
    /// The same as for [`send`](Self::send) and [`receive`](Self::receive), until that completion.
    pub unsafe fn send_then_receive(
        &mut self,
        socket: RawFd,
        index: usize,
        bytes: &[u8],
        room: &mut [u8],
        lacks: usize,
    ) {
        let send = opcode::Send::new(types::Fd(socket), bytes.as_ptr(), bytes.len() as u32);
        let send = send.flags(libc::MSG_NOSIGNAL | libc::MSG_WAITALL).build();
        let send = self.label(
            Purpose::Send,
            index,
            send.flags(squeue::Flags::IO_LINK | squeue::Flags::SKIP_SUCCESS),
        );
        let receive = self.label(Purpose::Receive, index, receive_entry(socket, room, lacks));
        // SAFETY: the caller keeps both buffers valid.
        unsafe { self.push_together(&[send, receive]) }
    }

    /// # Safety
    /// `bytes` must not be moved or changed until the entry completes.
    pub unsafe fn send(&mut self, socket: RawFd, index: usize, bytes: &[u8]) {
        let send = opcode::Send::new(types::Fd(socket), bytes.as_ptr(), bytes.len() as u32);
        // SAFETY: the caller keeps `bytes` valid.
        unsafe { self.push(Purpose::Send, index, send.flags(libc::MSG_NOSIGNAL).build()) }
    }

    /// Writes whole pages to a file opened with O_DIRECT; with `durable` they are
    /// on stable storage when done.
    ///
    /// # Safety
    /// Until the entry completes, the source must not be moved, and the bytes that are to be stored must not change.
    pub unsafe fn write(
        &mut self,
        purpose: Purpose,
        index: usize,
        file: RawFd,
        source: Source,
        position: u64,
        durable: bool,
    ) {
        let (file, bytes) = (types::Fd(file), source.bytes as u32);
        let flags = if durable { libc::RWF_DSYNC } else { 0 };
        let entry = if self.has_registered {
            let write = opcode::WriteFixed::new(file, source.start, bytes, source.number);
            write.offset(position).rw_flags(flags).build()
        } else {
            opcode::Write::new(file, source.start, bytes).offset(position).rw_flags(flags).build()
        };
        // SAFETY: the caller keeps the source valid.
        unsafe { self.push(purpose, index, entry) }
    }

    /// # Safety
    /// `path` must not be moved until the entry completes.
    pub unsafe fn create(&mut self, index: usize, path: &std::ffi::CStr) {
        let flags = libc::O_RDWR | libc::O_CREAT | libc::O_TRUNC | libc::O_DIRECT | libc::O_CLOEXEC;
        let open = opcode::OpenAt::new(types::Fd(libc::AT_FDCWD), path.as_ptr()).flags(flags).mode(0o644);
        // SAFETY: the caller keeps `path` valid.
        unsafe { self.push(Purpose::SegmentOpen, index, open.build()) }
    }

    /// # Safety
    /// `path` must not be moved until the entry completes.
    pub unsafe fn unlink(&mut self, index: usize, path: &std::ffi::CStr) {
        let unlink = opcode::UnlinkAt::new(types::Fd(libc::AT_FDCWD), path.as_ptr());
        // SAFETY: the caller keeps `path` valid.
        unsafe { self.push(Purpose::SegmentUnlink, index, unlink.build()) }
    }

    pub fn allocate(&mut self, index: usize, file: RawFd, position: u64, bytes: u64) {
        let allocate = opcode::Fallocate::new(types::Fd(file), bytes).offset(position);
        // SAFETY: the entry contains no pointers.
        unsafe { self.push(Purpose::SegmentAllocate, index, allocate.build()) }
    }

    /// fdatasync of a file.
    pub fn sync(&mut self, index: usize, file: RawFd) {
        let sync = opcode::Fsync::new(types::Fd(file)).flags(types::FsyncFlags::DATASYNC);
        // SAFETY: the entry contains no pointers.
        unsafe { self.push(Purpose::SegmentSync, index, sync.build()) }
    }

    /// fsync of a directory.
    pub fn sync_directory(&mut self, index: usize, directory: RawFd) {
        // SAFETY: the entry contains no pointers.
        unsafe { self.push(Purpose::DirectorySync, index, opcode::Fsync::new(types::Fd(directory)).build()) }
    }

    /// Submits the queued entries, waits for at least one completion, and appends all completions to `finished`.
    ///
    /// # Errors
    /// The same as for io_uring_enter(2).
    pub fn turn(&mut self, finished: &mut Vec<Finished>) -> io::Result<()> {
        while !self.backlog.is_empty() {
            self.enter(0)?;
            while let Some(entries) = self.backlog.front() {
                // SAFETY: the callers that queued these entries keep their memory valid.
                if unsafe { self.submissions.push_multiple(entries) }.is_err() {
                    break;
                }
                self.backlog.pop_front();
            }
        }
        self.enter(self.techniques.batch_completions.into())?;
        self.completions.sync();
        finished.extend(self.completions.by_ref().filter_map(|entry| {
            let purpose = *Purpose::ALL.get((entry.user_data() >> 32) as usize)?;
            let index = entry.user_data() as u32 as usize;
            Some(Finished { purpose, index, result: entry.result(), flags: entry.flags() })
        }));
        self.completions.sync();
        Ok(())
    }

    fn enter(&mut self, wait_for: usize) -> io::Result<()> {
        self.submissions.sync();
        let entered = if wait_for > 1 {
            let batch = types::SubmitArgs::new().min_wait_usec(self.techniques.batch_wait_us);
            self.submitter.submit_with_args(wait_for, &batch.timespec(&BATCH_DEADLINE))
        } else {
            self.submitter.submit_and_wait(wait_for)
        };
        self.submissions.sync();
        match entered {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                Some(libc::EINTR | libc::EBUSY | libc::EAGAIN | libc::ETIME) => Ok(()),
                _ => Err(error),
            },
        }
    }
}

fn receive_entry(socket: RawFd, room: &mut [u8], lacks: usize) -> squeue::Entry {
    let (bytes, flags) = match lacks.min(room.len()) {
        0 => (room.len(), 0),
        lacks => (lacks, libc::MSG_WAITALL),
    };
    let receive = opcode::Recv::new(types::Fd(socket), room.as_mut_ptr(), bytes as u32).flags(flags);
    // Between requests the socket is empty, so poll first.
    if lacks == 0 { receive.ioprio(POLL_FIRST) } else { receive }.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purpose_is_found_by_its_number() {
        for (number, purpose) in Purpose::ALL.into_iter().enumerate() {
            assert_eq!(purpose as usize, number);
        }
    }
}
