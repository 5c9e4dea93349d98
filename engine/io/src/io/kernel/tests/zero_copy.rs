//! Zero-copy sends on loopback. The kernel copies there on delivery, so it reads the sender's memory for as long as the peer's
//! window is closed.

use std::io::Read;
use std::net::TcpStream;
use std::os::fd::{AsRawFd, IntoRawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use io_uring::{IoUring, Probe, opcode};
use nix::sys::socket::{SockaddrStorage, connect, setsockopt, sockopt};
use nix::sys::utsname::uname;

use super::{Backend, LOOPBACK, reactor, report_skipped};
use crate::bounds::ZERO_COPY_BYTES_MAX;
use crate::io::kernel::blocking;
use crate::io::{ListenOptions, Park, SocketId, ZeroCopyStats};
use crate::reactor::{Io, Socket};

on_both_drivers!(
    memory_is_pinned_until_the_peer_has_the_bytes_and_the_next_send_does_not_wait,
    memory_stays_pinned_after_the_socket_is_closed,
    memory_stays_pinned_after_the_send_is_cancelled,
    memory_stays_pinned_after_the_connection_moves_to_another_shard,
    a_driver_stops_without_the_acknowledgement_and_never_reuses_the_memory,
    a_reset_releases_the_memory,
    a_connection_falls_back_once_the_kernel_reports_a_copy,
    a_refused_send_is_repeated_as_a_plain_one,
);

/// More than the peer's receive buffer takes, and less than the send buffer.
const STALLED_BYTES: usize = 128 << 10;

/// Memory that is overwritten as soon as it is freed, as if it were reused.
struct Recycled(Vec<u8>, Arc<AtomicBool>);

impl AsRef<[u8]> for Recycled {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Recycled {
    fn drop(&mut self) {
        self.0.fill(0xFF);
        std::hint::black_box(&mut self.0);
        self.1.store(true, Ordering::Relaxed);
    }
}

fn pattern(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

/// Whether the kernel is certain to accept a well-formed zero-copy send. Only some releases of 6.1 do.
fn kernel_has_zero_copy() -> bool {
    let mut probe = Probe::new();
    IoUring::new(2).unwrap().submitter().register_probe(&mut probe).unwrap();
    let release = uname().unwrap().release().to_string_lossy().into_owned();
    let numbers = release.split(|c: char| !c.is_ascii_digit()).take(2);
    let version: Vec<u32> = numbers.map(|number| number.parse().unwrap()).collect();
    probe.is_supported(opcode::SendMsgZc::CODE) && (version[0], version[1]) >= (6, 2)
}

/// A connection whose peer reads only on the test's request.
struct Rig {
    io: Io,
    peer: TcpStream,
    is_reused: Arc<AtomicBool>,
}

impl Rig {
    fn new<B: Backend>() -> (Rig, Socket) {
        let io = reactor::<B>();
        let options =
            ListenOptions { send_buffer_bytes: Some(200_000), receive_buffer_bytes: None, backlog: 1 };
        let (listener, address) = io.driver().listen(LOOPBACK, options).unwrap();
        let peer = blocking::outgoing(address, false).unwrap();
        setsockopt(&peer, sockopt::RcvBuf, &(16 << 10)).unwrap();
        connect(peer.as_raw_fd(), &SockaddrStorage::from(address)).unwrap();
        let (socket, _) = io.block_on(io.accept(listener)).unwrap().unwrap();
        io.driver().close_listener(listener);
        (Rig { io, peer: peer.into(), is_reused: Arc::default() }, socket)
    }

    fn response(&self, bytes: usize) -> Vec<Bytes> {
        let whole = Bytes::from_owner(Recycled(pattern(bytes), Arc::clone(&self.is_reused)));
        vec![whole.slice(..50), whole.slice(50..)]
    }

    /// Completes a send that the peer has no room for.
    fn stall(&self, socket: &Socket) {
        self.io.block_on(socket.send_zero_copy(self.response(STALLED_BYTES), |_| ())).unwrap().unwrap();
    }

    fn uses_zero_copy(&self) -> bool {
        let stats = self.io.zero_copy_stats();
        assert!(stats.refused_connections == 0 || !kernel_has_zero_copy(), "a malformed submission");
        let is_refused = stats.refused_connections + stats.paused_connections > 0;
        if is_refused {
            report_skipped(
                "the kernel is too old for zero-copy sends, or the locked memory limit is used up",
            );
        }
        self.io.driver().has_zero_copy() && !is_refused
    }

    fn assert_pinned(&self, bytes: usize) {
        self.io.block_on(self.io.sleep(Duration::from_millis(10))).unwrap();
        let expected = if self.uses_zero_copy() { (bytes, false) } else { (0, true) };
        assert_eq!(
            (self.io.zero_copy_stats().pinned_bytes, self.is_reused.load(Ordering::Relaxed)),
            expected
        );
    }

    fn receive(&mut self, bytes: usize) {
        let mut received = vec![0; bytes];
        self.peer.read_exact(&mut received).unwrap();
        assert!(received == pattern(bytes), "the peer got recycled memory");
    }
}

fn await_release(io: &Io) -> ZeroCopyStats {
    let deadline = Instant::now() + Duration::from_secs(60);
    while io.zero_copy_stats().pinned_bytes > 0 {
        assert!(Instant::now() < deadline, "the memory was never released");
        io.step(Park::Until(io.now().after(Duration::from_millis(5)))).unwrap();
    }
    io.zero_copy_stats()
}

fn memory_is_pinned_until_the_peer_has_the_bytes_and_the_next_send_does_not_wait<B: Backend>() {
    let (mut rig, socket) = Rig::new::<B>();
    rig.stall(&socket);
    rig.io.block_on(socket.send_zero_copy(vec![pattern(100).into()], |_| ())).unwrap().unwrap();
    rig.assert_pinned(STALLED_BYTES);
    rig.receive(STALLED_BYTES);
    rig.receive(100);
    await_release(&rig.io);
    assert!(rig.is_reused.load(Ordering::Relaxed));
}

fn memory_stays_pinned_after_the_socket_is_closed<B: Backend>() {
    let (mut rig, socket) = Rig::new::<B>();
    rig.stall(&socket);
    socket.close();
    rig.assert_pinned(STALLED_BYTES);
    rig.receive(STALLED_BYTES);
    await_release(&rig.io);
}

fn memory_stays_pinned_after_the_send_is_cancelled<B: Backend>() {
    let (mut rig, socket) = Rig::new::<B>();
    let send = socket.send_zero_copy(rig.response(ZERO_COPY_BYTES_MAX), |_| ());
    assert!(rig.io.block_on(rig.io.timeout(Duration::from_millis(10), send)).unwrap().is_err());
    while rig.io.operations_in_flight() > 0 {
        rig.io.step(Park::Poll).unwrap();
    }
    socket.close();
    rig.assert_pinned(ZERO_COPY_BYTES_MAX);
    let mut received = Vec::new();
    rig.peer.read_to_end(&mut received).unwrap();
    assert!(received.len() > STALLED_BYTES && received == pattern(received.len()));
    await_release(&rig.io);
}

fn memory_stays_pinned_after_the_connection_moves_to_another_shard<B: Backend>() {
    let (mut rig, socket) = Rig::new::<B>();
    rig.stall(&socket);
    let other = reactor::<B>();
    let socket = other.adopt(socket.into_id());
    other.block_on(socket.send_zero_copy(vec![pattern(64 << 10).into()], |_| ())).unwrap().unwrap();
    rig.assert_pinned(STALLED_BYTES);
    rig.receive(STALLED_BYTES);
    await_release(&rig.io);
    rig.receive(64 << 10);
    await_release(&other);
}

fn a_driver_stops_without_the_acknowledgement_and_never_reuses_the_memory<B: Backend>() {
    let shard = thread::spawn(|| {
        let (rig, socket) = Rig::new::<B>();
        rig.stall(&socket);
        let is_pinned = rig.uses_zero_copy();
        (rig.peer, rig.is_reused, is_pinned)
    });
    let (mut peer, is_reused, is_pinned) = shard.join().unwrap();
    assert_eq!(is_reused.load(Ordering::Relaxed), !is_pinned);
    let mut received = Vec::new();
    peer.read_to_end(&mut received).unwrap();
    assert!(received == pattern(STALLED_BYTES));
}

fn a_reset_releases_the_memory<B: Backend>() {
    let (rig, socket) = Rig::new::<B>();
    rig.stall(&socket);
    rig.assert_pinned(STALLED_BYTES);
    let response = rig.response(ZERO_COPY_BYTES_MAX);
    drop(rig.peer);
    rig.io.block_on(socket.send_zero_copy(response, |_| ())).unwrap().unwrap_err();
    await_release(&rig.io);
    assert!(rig.is_reused.load(Ordering::Relaxed));
}

fn a_connection_falls_back_once_the_kernel_reports_a_copy<B: Backend>() {
    let (mut rig, socket) = Rig::new::<B>();
    rig.stall(&socket);
    rig.receive(STALLED_BYTES);
    let stats = await_release(&rig.io);
    assert_eq!((stats.copied_connections, stats.sent_bytes), (u64::from(rig.uses_zero_copy()), 0));
    rig.stall(&socket);
    assert_eq!(rig.io.zero_copy_stats(), stats);
    rig.receive(STALLED_BYTES);
}

/// A Unix socket refuses zero-copy sends with EOPNOTSUPP.
fn a_refused_send_is_repeated_as_a_plain_one<B: Backend>() {
    const BYTES: usize = 3 * ZERO_COPY_BYTES_MAX;
    let io = reactor::<B>();
    let (ours, mut theirs) = UnixStream::pair().unwrap();
    let reader = thread::spawn(move || {
        let mut received = vec![0; BYTES];
        theirs.read_exact(&mut received).map(|()| received)
    });
    let (socket, mut counted) = (io.adopt(SocketId(ours.into_raw_fd())), 0);
    io.block_on(socket.send_zero_copy(vec![pattern(BYTES).into()], |bytes| counted += bytes))
        .unwrap()
        .unwrap();
    assert!(reader.join().unwrap().unwrap() == pattern(BYTES) && counted == BYTES);
    let stats = await_release(&io);
    let refusals = stats.refused_connections + stats.paused_connections;
    assert_eq!((refusals, stats.copied_connections), (u64::from(B::HAS_ZERO_COPY), 0));
}
