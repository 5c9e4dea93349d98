//! The driver's synchronous system calls: clocks, random bits, listening, and queries of files and directories.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use nix::cmsg_space;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockType, SockaddrStorage, TlsGetRecordType,
    bind, getsockname, recvmsg, setsockopt, shutdown, socket, sockopt,
};
use nix::sys::statvfs::statvfs;
use nix::time::{ClockId, clock_gettime};

use crate::bounds::TLS_RECORD_BYTES_MAX;
use crate::io::{DirEntry, FileId, ListenOptions, ListenerId, Monotonic, RecordType, SocketId};

/// CLOCK_MONOTONIC, the same on every thread.
pub(in crate::io) fn monotonic() -> Monotonic {
    match clock_gettime(ClockId::CLOCK_MONOTONIC) {
        Ok(time) => Monotonic(time.tv_sec() as u64 * 1_000_000_000 + time.tv_nsec() as u64),
        Err(error) => panic!("CLOCK_MONOTONIC: {error}"),
    }
}

pub(super) fn wall_clock_ms() -> i64 {
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(since) => since.as_millis() as i64,
        Err(before) => -(before.duration().as_millis() as i64),
    }
}

/// Random bits of the kernel, fetched many at a time.
pub(super) struct Entropy {
    words: [u64; 32],
    left: usize,
}

impl Entropy {
    pub(super) fn new() -> Entropy {
        Entropy { words: [0; 32], left: 0 }
    }

    pub(super) fn next(&mut self) -> u64 {
        if self.left == 0 {
            self.fetch();
        }
        self.left -= 1;
        self.words[self.left]
    }

    fn fetch(&mut self) {
        let bytes = size_of_val(&self.words);
        loop {
            // SAFETY: the buffer is valid for that many bytes, and any bits are a u64.
            let got = unsafe { libc::getrandom(self.words.as_mut_ptr().cast(), bytes, 0) };
            // A request for up to 256 bytes is never short, unless a signal arrives before the entropy pool is ready.
            if got == bytes as isize {
                self.left = self.words.len();
                return;
            }
            let error = io::Error::last_os_error();
            assert!(got >= 0 || error.kind() == io::ErrorKind::Interrupted, "getrandom: {error}");
        }
    }
}

pub(super) fn listen(address: SocketAddr, options: ListenOptions) -> io::Result<(ListenerId, SocketAddr)> {
    let family = if address.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let listener = socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    configure(&listener, options)?;
    bind(listener.as_raw_fd(), &SockaddrStorage::from(address))?;
    // SAFETY: no pointers; the descriptor is open.
    let listening = unsafe { libc::listen(listener.as_raw_fd(), options.backlog) };
    if listening != 0 {
        return Err(io::Error::last_os_error());
    }
    let bound = bound_address(&listener)?;
    Ok((ListenerId(listener.into_raw_fd()), bound))
}

/// Creates an unconnected TCP socket of the address family of `address`.
pub(in crate::io) fn outgoing(address: SocketAddr, is_nonblocking: bool) -> io::Result<OwnedFd> {
    let family = if address.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let mode = if is_nonblocking { SockFlag::SOCK_NONBLOCK } else { SockFlag::empty() };
    let outgoing = socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC | mode, None)?;
    configure_connection(&outgoing)?;
    Ok(outgoing)
}

/// Sets the options that Kafka gives to every connection. Keepalive probes, at the intervals of
/// `net.ipv4.tcp_keepalive_*`, keep an idle connection known to a NAT and detect a peer that has vanished.
fn configure_connection(socket: &OwnedFd) -> nix::Result<()> {
    setsockopt(socket, sockopt::TcpNoDelay, &true)?;
    setsockopt(socket, sockopt::KeepAlive, &true)
}

/// Sets a listener's socket options, all of which accepted connections inherit.
fn configure(listener: &OwnedFd, options: ListenOptions) -> io::Result<()> {
    setsockopt(listener, sockopt::ReuseAddr, &true)?;
    configure_connection(listener)?;
    if let Some(bytes) = options.send_buffer_bytes {
        setsockopt(listener, sockopt::SndBuf, &bytes)?;
    }
    if let Some(bytes) = options.receive_buffer_bytes {
        setsockopt(listener, sockopt::RcvBuf, &bytes)?;
    }
    Ok(())
}

fn bound_address(listener: &OwnedFd) -> io::Result<SocketAddr> {
    let bound: SockaddrStorage = getsockname(listener.as_raw_fd())?;
    let v4 = bound.as_sockaddr_in().map(|v4| SocketAddr::V4((*v4).into()));
    let v6 = bound.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into()));
    v4.or(v6).ok_or_else(|| io::Error::other("the listener has no IP address"))
}

/// An open socket, borrowed.
pub(super) fn connection(socket: SocketId) -> BorrowedFd<'static> {
    // SAFETY: a SocketId is an open descriptor until it is given to CloseSocket, and no caller keeps the result.
    unsafe { BorrowedFd::borrow_raw(socket.0) }
}

pub(super) fn take_record(socket: SocketId) -> io::Result<(RecordType, Vec<u8>)> {
    let mut body = vec![0; TLS_RECORD_BYTES_MAX];
    let mut control = cmsg_space!(u8);
    let mut parts = [IoSliceMut::new(&mut body)];
    let received = recvmsg::<()>(socket.0, &mut parts, Some(&mut control), MsgFlags::MSG_DONTWAIT)?;
    let record_type = received.cmsgs()?.find_map(|message| match message {
        ControlMessageOwned::TlsGetRecordType(record_type) => Some(record_type),
        _ => None,
    });
    let record_type = match record_type {
        Some(TlsGetRecordType::Alert) => RecordType::ALERT,
        Some(TlsGetRecordType::Handshake) => RecordType::HANDSHAKE,
        Some(TlsGetRecordType::ApplicationData) => RecordType::DATA,
        Some(TlsGetRecordType::Unknown(other)) => RecordType(other),
        other => return Err(io::Error::other(format!("unexpected TLS record of type {other:?}"))),
    };
    let length = received.bytes;
    body.truncate(length);
    Ok((record_type, body))
}

/// Shuts down both directions of a socket or listener. The error for one that is already disconnected is ignored.
pub(in crate::io) fn shut_down(socket: i32) {
    let _ = shutdown(socket, nix::sys::socket::Shutdown::Both);
}

pub(in crate::io) fn close(descriptor: i32) {
    // SAFETY: the driver's user owns the descriptor, and has released it.
    drop(unsafe { OwnedFd::from_raw_fd(descriptor) });
}

/// Repeats a system call that a signal interrupted.
pub(in crate::io) fn uninterrupted(mut call: impl FnMut() -> isize) -> io::Result<usize> {
    loop {
        match Errno::result(call()) {
            Err(Errno::EINTR) => (),
            result => return Ok(result?.unsigned_abs()),
        }
    }
}

pub(super) fn file_len(file: FileId) -> io::Result<u64> {
    // SAFETY: a FileId is an open descriptor until it is given to CloseFile.
    let file = unsafe { BorrowedFd::borrow_raw(file.0) };
    Ok(nix::sys::stat::fstat(file)?.st_size as u64)
}

pub(super) fn list_dir(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let metadata = match entry.metadata() {
            // The shard goes on renaming and removing files meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        let name = entry.file_name().to_string_lossy().into_owned();
        let Ok(metadata) =
            (if metadata.is_symlink() { std::fs::metadata(entry.path()) } else { Ok(metadata) })
        else {
            entries.push(DirEntry { name, is_dir: false, len: 0, modified_ms: 0 });
            continue;
        };
        let is_dir = metadata.is_dir();
        let len = if is_dir { 0 } else { metadata.len() };
        let modified_ms =
            metadata.mtime().saturating_mul(1_000).saturating_add(metadata.mtime_nsec() / 1_000_000);
        entries.push(DirEntry { name, is_dir, len, modified_ms });
    }
    entries.sort();
    Ok(entries)
}

pub(super) fn disk_space(path: &Path) -> io::Result<(u64, u64)> {
    let space = statvfs(path)?;
    Ok((space.blocks_available() * space.fragment_size(), space.blocks() * space.fragment_size()))
}
