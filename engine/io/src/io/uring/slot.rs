//! An io_uring operation in flight: its submission queue entry, and the memory that the kernel may access
//! until it has finished.
//!
//! Everything that an entry points to lives on the heap and is owned by the [`Slot`] of that entry, so the
//! slot itself may be moved.

use std::ffi::CString;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{IntoRawFd, OwnedFd};

use bytes::{Bytes, BytesMut};
use io_uring::types::{Fd, FsyncFlags};
use io_uring::{opcode, squeue};
use nix::libc;
use nix::sys::socket::{SockaddrLike, SockaddrStorage};

use crate::bounds::{GATHERED_PARTS_MAX, TRANSFER_BYTES_MAX};
use crate::io::kernel::file_call::{
    DIRECTORY_MODE, WRITE_BACK_FLAGS, allocate_mode, open_flags, permissions, refuses_direct,
};
use crate::io::kernel::isolation::Ready;
use crate::io::kernel::message::{Message, Peer, send_flags};
use crate::io::{AlignedBuf, Buffer, FileId, Monotonic, OpId, OpenMode, Outcome, RecordType, SocketId};

const HERE: Fd = Fd(libc::AT_FDCWD);
/// Wait for the socket before the first try (linux/io_uring.h, Linux 5.19).
const IORING_RECVSEND_POLL_FIRST: u16 = 1 << 0;

/// An operation that the ring performs.
pub(super) struct Slot {
    pub id: OpId,
    pub in_flight: InFlight,
    pub retry: Retry,
    /// A cancelled operation is not retried. The reactor cancels a socket's operations before it closes the
    /// socket, so no retry meets a reused descriptor.
    pub is_cancelled: bool,
    /// When a direct transfer was submitted.
    pub began: Option<Monotonic>,
}

/// What follows if an entry ends with EAGAIN or EINTR. Both mean that it has had no effect that a retry would
/// duplicate. Some kernels report them even for a regular file, as btrfs in Linux 6.1 does for a direct write
/// from memory that is not faulted in.
pub(super) enum Retry {
    /// A pool thread performs this file operation with a blocking call. It owns the buffers of the entry.
    OnThread(Ready),
    /// The entry of a socket operation is submitted again, at most `left` times.
    OnRing { entry: squeue::Entry, left: u32 },
    /// The caller gets the error.
    Never,
}

/// What the kernel may read or write until the operation has finished.
pub(super) enum InFlight {
    Open {
        path: CString,
        mode: OpenMode,
        direct: bool,
    },
    Path {
        _from: CString,
        _to: Option<CString>,
    },
    OpenDirectory {
        _path: CString,
    },
    SyncDirectory {
        directory: i32,
    },
    /// A read or write of a file, whose buffers belong to [`Retry::OnThread`].
    Transfer {
        _parts: Vec<libc::iovec>,
    },
    Accept {
        listener: i32,
        peer: Box<Peer>,
    },
    Connect {
        socket: i32,
        _address: Box<SockaddrStorage>,
    },
    Recv {
        buf: BytesMut,
    },
    Send {
        _data: Vec<Bytes>,
        message: Option<Box<Message>>,
    },
    /// The close of a file. It is never cancelled, because the descriptor would stay open.
    CloseFile,
    /// An operation that refers to no memory.
    Plain,
}

/// What becomes of an operation when its entry has finished.
pub(super) enum Step {
    Done(io::Result<Outcome>, Buffer),
    /// Another entry follows under the same id.
    Next(InFlight, squeue::Entry),
}

fn transfer(len: usize) -> u32 {
    len.min(TRANSFER_BYTES_MAX) as u32
}

/// Opens a file that exists.
pub(super) fn open(path: CString, mode: OpenMode, direct: bool) -> (InFlight, squeue::Entry) {
    let entry = opcode::OpenAt::new(HERE, path.as_ptr()).flags(open_flags(mode, direct)).build();
    (InFlight::Open { path, mode, direct }, entry)
}

pub(super) fn open_directory(path: CString) -> (InFlight, squeue::Entry) {
    let flags = libc::O_RDONLY | libc::O_DIRECTORY | libc::O_CLOEXEC;
    let entry = opcode::OpenAt::new(HERE, path.as_ptr()).flags(flags).build();
    (InFlight::OpenDirectory { _path: path }, entry)
}

pub(super) fn rename(from: CString, to: CString) -> (InFlight, squeue::Entry) {
    let entry = opcode::RenameAt::new(HERE, from.as_ptr(), HERE, to.as_ptr()).build();
    (InFlight::Path { _from: from, _to: Some(to) }, entry)
}

pub(super) fn unlink(path: CString, flags: i32) -> (InFlight, squeue::Entry) {
    let entry = opcode::UnlinkAt::new(HERE, path.as_ptr()).flags(flags).build();
    (InFlight::Path { _from: path, _to: None }, entry)
}

pub(super) fn make_dir(path: CString) -> (InFlight, squeue::Entry) {
    let entry = opcode::MkDirAt::new(HERE, path.as_ptr()).mode(permissions(&path, DIRECTORY_MODE)).build();
    (InFlight::Path { _from: path, _to: None }, entry)
}

/// A buffered read goes to a kernel worker: starting its readahead can wait for the disk.
pub(super) fn read(
    file: FileId,
    offset: u64,
    len: usize,
    buf: &mut AlignedBuf,
    direct: bool,
) -> (InFlight, squeue::Entry) {
    let len = transfer(len.min(buf.len()));
    let entry = opcode::Read::new(Fd(file.0), buf.as_mut_ptr(), len).offset(offset).build();
    let entry = if direct { entry } else { entry.flags(squeue::Flags::ASYNC) };
    (InFlight::Transfer { _parts: Vec::new() }, entry)
}

pub(super) fn write(file: FileId, offset: u64, data: &Bytes, durable: bool) -> (InFlight, squeue::Entry) {
    let entry = opcode::Write::new(Fd(file.0), data.as_ptr(), transfer(data.len()))
        .offset(offset)
        .rw_flags(sync_flags(durable));
    (InFlight::Transfer { _parts: Vec::new() }, entry.build())
}

pub(super) fn write_vectored(
    file: FileId,
    offset: u64,
    data: &[Bytes],
    durable: bool,
) -> (InFlight, squeue::Entry) {
    let part =
        |bytes: &Bytes| libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    let parts: Vec<_> = data.iter().take(GATHERED_PARTS_MAX).map(part).collect();
    let entry = opcode::Writev::new(Fd(file.0), parts.as_ptr(), transfer(parts.len()))
        .offset(offset)
        .rw_flags(sync_flags(durable));
    (InFlight::Transfer { _parts: parts }, entry.build())
}

fn sync_flags(durable: bool) -> i32 {
    if durable { libc::RWF_DSYNC } else { 0 }
}

pub(super) fn sync(file: FileId) -> (InFlight, squeue::Entry) {
    (InFlight::Plain, opcode::Fsync::new(Fd(file.0)).flags(FsyncFlags::DATASYNC).build())
}

pub(super) fn write_back(file: FileId, offset: u64, len: u64) -> (InFlight, squeue::Entry) {
    let len = u32::try_from(len).unwrap_or(0); // 0: to the end of the file
    (
        InFlight::Plain,
        opcode::SyncFileRange::new(Fd(file.0), len).offset(offset).flags(WRITE_BACK_FLAGS).build(),
    )
}

pub(super) fn allocate(file: FileId, offset: u64, len: u64, extend: bool) -> (InFlight, squeue::Entry) {
    let mode = allocate_mode(extend);
    (InFlight::Plain, opcode::Fallocate::new(Fd(file.0), len).offset(offset).mode(mode).build())
}

pub(super) fn truncate(file: FileId, len: u64) -> (InFlight, squeue::Entry) {
    (InFlight::Plain, opcode::Ftruncate::new(Fd(file.0), len).build())
}

pub(super) fn close(descriptor: i32) -> (InFlight, squeue::Entry) {
    (InFlight::Plain, opcode::Close::new(Fd(descriptor)).build())
}

/// Closes a file on a kernel worker. The last close frees an unlinked file's blocks, and on XFS the blocks
/// past the end of the file, which blocks on a frozen file system.
pub(super) fn close_file(file: FileId) -> (InFlight, squeue::Entry) {
    (InFlight::CloseFile, opcode::Close::new(Fd(file.0)).build().flags(squeue::Flags::ASYNC))
}

pub(super) fn accept(listener: i32) -> (InFlight, squeue::Entry) {
    let mut peer = Box::new(Peer::unknown());
    let (address, len) = peer.as_target();
    let entry = opcode::Accept::new(Fd(listener), address, len).flags(libc::SOCK_CLOEXEC);
    (InFlight::Accept { listener, peer }, entry.build())
}

pub(super) fn connect(socket: OwnedFd, address: SocketAddr) -> (InFlight, squeue::Entry) {
    let address = Box::new(SockaddrStorage::from(address));
    let socket = socket.into_raw_fd();
    let entry = opcode::Connect::new(Fd(socket), address.as_ptr(), address.len()).build();
    (InFlight::Connect { socket, _address: address }, entry)
}

/// If `buf` is empty, no request has started to arrive, so the kernel polls first instead of trying a receive
/// that would fail.
pub(super) fn recv(socket: SocketId, mut buf: BytesMut, max: usize) -> (InFlight, squeue::Entry) {
    let poll_first = if buf.is_empty() { IORING_RECVSEND_POLL_FIRST } else { 0 };
    let spare = buf.spare_capacity_mut();
    let len = transfer(spare.len().min(max));
    let entry = opcode::Recv::new(Fd(socket.0), spare.as_mut_ptr().cast(), len).ioprio(poll_first).build();
    (InFlight::Recv { buf }, entry)
}

pub(super) fn writable(socket: SocketId) -> (InFlight, squeue::Entry) {
    (InFlight::Plain, opcode::PollAdd::new(Fd(socket.0), libc::POLLOUT as u32).build())
}

/// `spare` keeps headers of finished sends for the next ones.
#[expect(clippy::vec_box, reason = "a header must not move while the kernel may read it")]
pub(super) fn send(
    socket: SocketId,
    data: Vec<Bytes>,
    more: bool,
    record: Option<RecordType>,
    spare: &mut Vec<Box<Message>>,
) -> (InFlight, squeue::Entry) {
    // With MSG_WAITALL, the kernel retries a short send itself (Linux 5.19).
    // Kernel TLS rejects the flag.
    let whole = if record.is_none() { libc::MSG_WAITALL } else { 0 };
    let flags = send_flags(&data, more) | whole;
    let announced = record.filter(|record| *record != RecordType::DATA);
    if let ([one], None) = (data.as_slice(), announced) {
        let entry = opcode::Send::new(Fd(socket.0), one.as_ptr(), transfer(one.len())).flags(flags).build();
        return (InFlight::Send { _data: data, message: None }, entry);
    }
    let mut message = spare.pop().unwrap_or_else(Message::empty);
    let entry =
        opcode::SendMsg::new(Fd(socket.0), message.describe(&data, record)).flags(flags as u32).build();
    (InFlight::Send { _data: data, message: Some(message) }, entry)
}

impl InFlight {
    /// The entry has finished with `result`, as the kernel reports it: a negative error number, or a count or
    /// descriptor.
    #[expect(clippy::vec_box, reason = "a header must not move while the kernel may read it")]
    pub(super) fn finish(self, result: i32, spare: &mut Vec<Box<Message>>) -> Step {
        let value = if result < 0 { Err(io::Error::from_raw_os_error(-result)) } else { Ok(result) };
        let count = |value: i32| Outcome::Count(value as usize);
        match self {
            InFlight::Open { path, mode, direct } => finish_open(value, path, mode, direct),
            InFlight::OpenDirectory { .. } => match value {
                Ok(directory) => {
                    let entry = opcode::Fsync::new(Fd(directory)).build();
                    Step::Next(InFlight::SyncDirectory { directory }, entry)
                }
                Err(error) => Step::Done(Err(error), Buffer::None),
            },
            InFlight::Path { .. }
            | InFlight::SyncDirectory { .. }
            | InFlight::CloseFile
            | InFlight::Plain => Step::Done(value.map(|_| Outcome::Done), Buffer::None),
            InFlight::Transfer { .. } => Step::Done(value.map(count), Buffer::None),
            InFlight::Accept { peer, .. } => {
                let accepted = value.map(|socket| Outcome::Accepted(SocketId(socket), peer.address()));
                Step::Done(accepted, Buffer::None)
            }
            InFlight::Connect { socket, .. } => {
                Step::Done(value.map(|_| Outcome::Connected(SocketId(socket))), Buffer::None)
            }
            InFlight::Recv { mut buf } => {
                if let Ok(received) = value {
                    // SAFETY: the kernel wrote that many bytes into the spare capacity behind the length.
                    unsafe { buf.set_len(buf.len() + received as usize) };
                }
                Step::Done(value.map(count), Buffer::Stream(buf))
            }
            InFlight::Send { message, .. } => {
                spare.extend(message);
                Step::Done(value.map(count), Buffer::None)
            }
        }
    }

    /// The descriptor that the driver has to close after this operation has ended with `result`, because no
    /// caller gets it.
    pub(super) fn own_descriptor(&self, result: i32) -> Option<i32> {
        match self {
            InFlight::SyncDirectory { directory } => Some(*directory),
            InFlight::Connect { socket, .. } if result < 0 => Some(*socket),
            _ => None,
        }
    }
}

fn finish_open(value: io::Result<i32>, path: CString, mode: OpenMode, direct: bool) -> Step {
    match value {
        Ok(file) => Step::Done(Ok(Outcome::File(FileId(file))), Buffer::None),
        Err(error) if direct && refuses_direct(&error) => {
            let (in_flight, entry) = open(path, mode, false);
            Step::Next(in_flight, entry)
        }
        Err(error) => Step::Done(Err(error), Buffer::None),
    }
}
