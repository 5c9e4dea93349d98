//! Tests of the io_uring backend alone: what it leaves to threads, and entries that end with a transient error.

use std::cell::Cell;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::{AsRawFd, IntoRawFd};

use bytes::{Bytes, BytesMut};
use io_uring::IoUring;

use super::*;
use crate::bounds::ZERO_COPY_BYTES_MIN;
use crate::io::kernel::tests::{complete, driver, reactor, report_skipped};
use crate::io::{AlignedBuf, Driver, DriverChoice, FileId, ListenOptions, OpenMode, PAGE_BYTES};
use crate::reactor::Io;

thread_local! {
    /// The error with which the next entries of this thread end, and how many of them.
    static FAULT: Cell<(i32, u32)> = const { Cell::new((0, 0)) };
}

/// While a fault is set, replaces an operation's entry by one that only posts the error for it.
pub(super) fn inject_fault(ring: &IoUring, entry: squeue::Entry) -> squeue::Entry {
    let (error, left) = FAULT.get();
    if left == 0 || entry.get_user_data() & OWN != 0 {
        return entry;
    }
    FAULT.set((error, left - 1));
    let post = opcode::MsgRingData::new(Fd(ring.as_raw_fd()), -error, entry.get_user_data(), None);
    post.build().user_data(IGNORED)
}

/// Runs an operation whose first entry ends with `error`.
async fn after_fault<T>(error: i32, operation: impl Future<Output = io::Result<T>>) -> T {
    FAULT.set((error, 1));
    let value = operation.await.unwrap();
    assert_eq!(FAULT.get().1, 0, "the operation did not reach the ring");
    value
}

fn has_ring() -> bool {
    DriverChoice::Uring.select().map_err(|error| report_skipped(&error.to_string())).is_ok()
}

/// File operations go to pool threads until the ring has its workers.
async fn await_workers(io: &Io) {
    loop {
        FAULT.set((libc::EXDEV, 1));
        if io.remove_dir("").await.unwrap_err().raw_os_error() == Some(libc::EXDEV) {
            return;
        }
    }
}

/// A socket of the driver, and its peer.
fn connection() -> (SocketId, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (SocketId(listener.accept().unwrap().0.into_raw_fd()), peer)
}

#[test]
fn every_file_operation_succeeds_after_a_transient_error() {
    if !has_ring() {
        return;
    }
    let page = |fill| {
        let mut buf = AlignedBuf::zeroed(PAGE_BYTES);
        buf.fill(fill);
        buf.freeze()
    };
    for error in [libc::EAGAIN, libc::EINTR] {
        let (root, io) = (tempfile::tempdir().unwrap(), reactor::<Uring>());
        let [dir, first, second] = ["d", "d/a", "d/b"].map(|name| root.path().join(name));
        let work = async {
            await_workers(&io).await;
            after_fault(error, io.make_dir(&dir)).await;
            std::fs::write(&first, "").unwrap();
            let direct = after_fault(error, io.open(&first, OpenMode::Direct)).await;
            let buffered = after_fault(error, io.open(&first, OpenMode::WriteBehind)).await;
            let (page_bytes, len) = (PAGE_BYTES as u64, 4 * PAGE_BYTES);
            after_fault(error, direct.allocate(0, page_bytes, true)).await;
            // The first direct write runs on a thread.
            direct.write_at(page(0), 0, false).await.unwrap();
            after_fault(error, direct.write_at(page(1), 0, true)).await;
            after_fault(error, direct.write_both(page(2), page(3), page_bytes, true)).await;
            after_fault(error, buffered.write_gathered(&[page(4)], 3 * page_bytes)).await;
            after_fault(error, buffered.write_back(0, 0)).await;
            after_fault(error, buffered.sync()).await;
            let read = async {
                let (count, buf) = direct.read_at(AlignedBuf::zeroed(len), len, 0).await;
                count.map(|count| buf[..count].to_vec())
            };
            assert!(after_fault(error, read).await == [1, 2, 3, 4].map(page).concat());
            after_fault(error, io.rename(&first, &second)).await;
            after_fault(error, io.sync_dir(&dir)).await;
            after_fault(error, io.unlink(&second)).await;
            after_fault(error, io.remove_dir(&dir)).await;
        };
        io.block_on(work).unwrap();
        assert!(!dir.exists());
    }
}

#[test]
fn a_write_that_the_ring_always_refuses_is_submitted_only_once() {
    if !has_ring() {
        return;
    }
    let (root, io) = (tempfile::tempdir().unwrap(), reactor::<Uring>());
    let path = root.path().join("a");
    let work = async {
        await_workers(&io).await;
        let file = io.open(&path, OpenMode::BufferedCreate).await.unwrap();
        FAULT.set((libc::EAGAIN, 1000));
        file.write_at("kept".into(), 0, true).await.unwrap();
        assert_eq!(FAULT.take().1, 999);
    };
    io.block_on(work).unwrap();
    assert_eq!(std::fs::read(path).unwrap(), b"kept");
}

#[test]
fn every_socket_operation_succeeds_after_a_transient_error() {
    if !has_ring() {
        return;
    }
    for error in [libc::EAGAIN, libc::EINTR] {
        let (io, options) = (reactor::<Uring>(), ListenOptions { backlog: 1, ..ListenOptions::default() });
        let (listener, address) = io.driver().listen((Ipv4Addr::LOCALHOST, 0).into(), options).unwrap();
        let large = Bytes::from(vec![7; ZERO_COPY_BYTES_MIN]);
        let sent = [&b"abc"[..], &large].concat();
        let work = async {
            let client = after_fault(error, io.connect(address)).await;
            let (server, _) = after_fault(error, io.accept(listener)).await;
            after_fault(error, client.writable()).await;
            after_fault(error, client.send_all(vec!["a".into()], false)).await;
            after_fault(error, client.send_all(vec!["b".into(), "c".into()], false)).await;
            after_fault(error, client.send_zero_copy(vec![large], |_| ())).await;
            let mut received = BytesMut::with_capacity(2 * sent.len());
            while received.len() < sent.len() {
                let receive = async {
                    let (count, buf) = server.recv(received, usize::MAX).await;
                    count.map(|_| buf)
                };
                received = after_fault(error, receive).await;
            }
            assert!(received == sent);
        };
        io.block_on(work).unwrap();
        io.driver().close_listener(listener);
    }
}

#[test]
fn the_retries_of_a_socket_operation_end_at_their_limit_and_with_a_cancellation() {
    if !has_ring() {
        return;
    }
    let (driver, (socket, _peer)) = (driver::<Uring>(), connection());
    for (is_cancelled, attempts) in [(false, SOCKET_RETRIES_MAX + 1), (true, 1)] {
        FAULT.set((libc::EAGAIN, 1000));
        driver.submit(OpId(0), Op::Recv { socket, buf: BytesMut::with_capacity(1), max: 1 });
        if is_cancelled {
            driver.cancel(OpId(0));
        }
        let error = complete(&driver, 1).remove(0).result.unwrap_err();
        assert_eq!((error.raw_os_error(), 1000 - FAULT.take().1), (Some(libc::EAGAIN), attempts));
    }
    blocking::close(socket.0);
}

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
            needs_lock: false,
        };
        Uring::needs_thread(&ready, true)
    };
    assert!(needs_thread(true, true));
    assert!(!needs_thread(false, true) && !needs_thread(true, false));
}
