//! Listeners and connections on loopback.

use std::io::{ErrorKind, Read, Write};
use std::mem::ManuallyDrop;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::thread;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::socket::{MsgFlags, getsockopt, sockopt};

use super::{Backend, LOOPBACK, assert_undisturbed, complete, driver, reactor};
use crate::io::kernel::blocking;
use crate::io::{Driver, ListenOptions, ListenerId, Monotonic, Op, OpId, OpenMode, Park};
use crate::reactor::{Io, Socket};

on_both_drivers!(
    sixty_four_connections_get_their_own_bytes_back,
    a_shard_connects_to_a_listener_and_is_refused_without_one,
    a_connection_prepared_for_kernel_tls_stays_plaintext_until_it_has_keys,
    a_dropped_connect_is_cancelled,
    a_slow_reader_gets_every_byte_of_a_large_send,
    accepted_connections_have_the_listeners_options,
    accepted_and_outgoing_connections_are_kept_alive,
    a_dropped_receive_is_cancelled_and_consumes_no_later_bytes,
    closing_a_socket_or_listener_completes_its_pending_operations,
    a_driver_is_dropped_with_operations_in_flight,
    a_connection_moves_to_another_driver_and_back_and_does_not_wake_the_one_it_left,
    a_reused_descriptor_number_is_treated_as_a_new_socket,
    the_end_of_the_stream_is_detected_after_a_short_read,
    bytes_after_urgent_data_are_received_after_a_short_read,
    a_send_to_a_peer_that_has_gone_fails_without_sigpipe,
    closing_a_socket_completes_a_blocked_send,
);

fn listen(io: &Io) -> (ListenerId, SocketAddr) {
    let options = ListenOptions { backlog: 64, ..ListenOptions::default() };
    io.driver().listen(LOOPBACK, options).unwrap()
}

async fn echo(socket: Socket) {
    let mut buf = BytesMut::with_capacity(16 << 10);
    loop {
        buf.reserve(4096);
        let (received, filled) = socket.recv(buf, 1 << 20).await;
        buf = filled;
        match received {
            Ok(0) | Err(_) => return,
            Ok(_) => {}
        }
        let whole = buf.split().freeze();
        let (head, tail) = (whole.slice(..whole.len() / 2), whole.slice(whole.len() / 2..));
        if socket.send_all(vec![head, tail], false).await.is_err() {
            return;
        }
    }
}

fn serve_echo(io: &Io, listener: ListenerId) {
    let accepting = io.clone();
    io.spawn("accept", async move {
        while let Ok((socket, _)) = accepting.accept(listener).await {
            accepting.spawn("echo", echo(socket)).detach();
        }
    })
    .detach();
}

fn sixty_four_connections_get_their_own_bytes_back<B: Backend>() {
    let io = reactor::<B>();
    let (listener, address) = listen(&io);
    serve_echo(&io, listener);
    let clients: Vec<_> = (0..64u8).map(|mark| thread::spawn(move || echo_client(address, mark))).collect();
    let waiting = io.clone();
    io.block_on(async move {
        while !clients.iter().all(thread::JoinHandle::is_finished) {
            waiting.sleep(Duration::from_millis(5)).await;
        }
        clients.into_iter().for_each(|client| client.join().unwrap());
        while waiting.operations_in_flight() > 2 {
            waiting.sleep(Duration::from_millis(1)).await;
        }
    })
    .unwrap();
    io.driver().close_listener(listener);
    io.shutdown();
}

fn echo_client(address: SocketAddr, mark: u8) {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut back = vec![0; 3000];
    for round in 0..50u8 {
        let sent: Vec<u8> = (0..3000u32).map(|at| mark ^ round ^ at as u8).collect();
        stream.write_all(&sent).unwrap();
        stream.read_exact(&mut back).unwrap();
        assert_eq!(back, sent);
    }
}

/// Sends `parts`, and receives as many bytes back.
async fn echoed(socket: &Socket, parts: &[&'static str]) -> BytesMut {
    let length = parts.concat().len();
    socket
        .send_all(parts.iter().map(|part| Bytes::from_static(part.as_bytes())).collect(), false)
        .await
        .unwrap();
    let mut buf = BytesMut::with_capacity(64);
    while buf.len() < length {
        let (received, filled) = socket.recv(buf, 64).await;
        assert_ne!(received.unwrap(), 0);
        buf = filled;
    }
    buf
}

fn a_shard_connects_to_a_listener_and_is_refused_without_one<B: Backend>() {
    let io = reactor::<B>();
    let (listener, address) = listen(&io);
    serve_echo(&io, listener);
    io.block_on(async {
        let socket = io.connect(address).await.unwrap();
        assert_eq!(echoed(&socket, &["hello"]).await, "hello");
        io.driver().close_listener(listener);
        // The pending accept also has to release the listener.
        io.sleep(Duration::from_millis(5)).await;
        let refused = io.connect(address).await.err().unwrap();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    })
    .unwrap();
    io.shutdown();
}

fn a_connection_prepared_for_kernel_tls_stays_plaintext_until_it_has_keys<B: Backend>() {
    let io = reactor::<B>();
    let (listener, address) = listen(&io);
    serve_echo(&io, listener);
    io.block_on(async {
        let socket = io.connect(address).await.unwrap();
        // The result is ignored, because some kernels lack TLS.
        let _taken = socket.prepare_kernel_tls();
        for _ in 0..2 {
            assert_eq!(echoed(&socket, &["he", "llo"]).await, "hello");
        }
    })
    .unwrap();
    io.driver().close_listener(listener);
    io.shutdown();
}

/// With a full backlog the kernel neither accepts nor refuses a connection, and would retry for minutes.
fn a_dropped_connect_is_cancelled<B: Backend>() {
    let io = reactor::<B>();
    let options = ListenOptions { backlog: 0, ..ListenOptions::default() };
    let (_listener, address) = io.driver().listen(LOOPBACK, options).unwrap();
    let _first = TcpStream::connect(address).unwrap();
    io.block_on(async {
        assert!(io.timeout(Duration::from_millis(20), io.connect(address)).await.is_err());
        while io.operations_in_flight() > 0 {
            io.sleep(Duration::from_millis(1)).await;
        }
    })
    .unwrap();
}

fn a_slow_reader_gets_every_byte_of_a_large_send<B: Backend>() {
    const LEN: usize = 20 << 20;
    let io = reactor::<B>();
    let (listener, address) = listen(&io);
    let reader = thread::spawn(move || {
        let mut stream = TcpStream::connect(address).unwrap();
        thread::sleep(Duration::from_millis(50));
        let mut all = Vec::new();
        stream.read_to_end(&mut all).unwrap();
        all
    });
    // This is more buffers than one vectored send accepts.
    let parts: Vec<Bytes> = (0..200u8).map(|part| Bytes::from(vec![part; LEN / 200])).collect();
    let sent = parts.concat();
    io.block_on(async {
        let (socket, _) = io.accept(listener).await.unwrap();
        socket.send_all(parts, false).await.unwrap();
    })
    .unwrap();
    io.step(Park::Poll).unwrap();
    assert!(reader.join().unwrap() == sent);
}

fn accepted_connections_have_the_listeners_options<B: Backend>() {
    let io = reactor::<B>();
    let options =
        ListenOptions { send_buffer_bytes: Some(40_000), receive_buffer_bytes: Some(50_000), backlog: 8 };
    let (listener, address) = io.driver().listen(LOOPBACK, options).unwrap();
    let client = TcpStream::connect(address).unwrap();
    let (socket, peer) = io.block_on(io.accept(listener)).unwrap().unwrap();
    assert_eq!(peer, client.local_addr().unwrap());
    // SAFETY: the socket has released the descriptor, so the stream is its only owner.
    let accepted: TcpStream = unsafe { std::os::fd::FromRawFd::from_raw_fd(socket.into_id().0) };
    assert!(accepted.nodelay().unwrap());
    // The kernel doubles the requested buffer sizes.
    assert_eq!(getsockopt(&accepted, sockopt::SndBuf).unwrap(), 80_000);
    assert_eq!(getsockopt(&accepted, sockopt::RcvBuf).unwrap(), 100_000);
}

fn accepted_and_outgoing_connections_are_kept_alive<B: Backend>() {
    let io = reactor::<B>();
    let (listener, address) = listen(&io);
    let outgoing = io.block_on(io.connect(address)).unwrap().unwrap();
    let (accepted, _) = io.block_on(io.accept(listener)).unwrap().unwrap();
    for socket in [outgoing, accepted].map(Socket::into_id) {
        assert!(getsockopt(&blocking::connection(socket), sockopt::KeepAlive).unwrap());
        blocking::close(socket.0);
    }
}

fn a_dropped_receive_is_cancelled_and_consumes_no_later_bytes<B: Backend>() {
    let io = reactor::<B>();
    let (listener, address) = listen(&io);
    let mut client = TcpStream::connect(address).unwrap();
    io.block_on(async {
        let (socket, _) = io.accept(listener).await.unwrap();
        let waited =
            io.timeout(Duration::from_millis(10), socket.recv(BytesMut::with_capacity(64), 64)).await;
        assert!(waited.is_err());
        while io.operations_in_flight() > 0 {
            io.sleep(Duration::from_millis(1)).await;
        }
        client.write_all(b"late").unwrap();
        let (received, buf) = socket.recv(BytesMut::with_capacity(64), 64).await;
        assert_eq!((received.unwrap(), &buf[..]), (4, &b"late"[..]));
    })
    .unwrap();
}

fn closing_a_socket_or_listener_completes_its_pending_operations<B: Backend>() {
    let driver = driver::<B>();
    let options = ListenOptions { backlog: 8, ..ListenOptions::default() };
    let (listener, address) = driver.listen(LOOPBACK, options).unwrap();
    let _client = TcpStream::connect(address).unwrap();
    let mut done = Vec::new();
    driver.submit(OpId::new(0, 0), Op::Accept { listener });
    while done.is_empty() {
        driver.turn(Park::Forever, &mut done).unwrap();
    }
    let Ok(crate::io::Outcome::Accepted(socket, _)) = done.pop().unwrap().result else {
        panic!("no connection")
    };
    driver.submit(OpId::new(1, 0), Op::Recv { socket, buf: BytesMut::with_capacity(8), max: 8 });
    driver.submit(OpId::new(2, 0), Op::Accept { listener });
    driver.turn(Park::Poll, &mut done).unwrap();
    assert!(done.is_empty());
    driver.submit(OpId::new(3, 0), Op::CloseSocket { socket });
    driver.close_listener(listener);
    while done.len() < 3 {
        driver.turn(Park::Forever, &mut done).unwrap();
    }
    for completion in &done {
        match completion.id.index() {
            1 => assert!(!matches!(completion.result, Ok(crate::io::Outcome::Count(1..)))),
            2 => assert!(completion.result.is_err()),
            _ => assert!(completion.result.is_ok()),
        }
    }
}

fn a_driver_is_dropped_with_operations_in_flight<B: Backend>() {
    let dir = tempfile::tempdir().unwrap();
    let io = reactor::<B>();
    let (listener, address) = listen(&io);
    let client = TcpStream::connect(address).unwrap();
    let (socket, _) = io.block_on(io.accept(listener)).unwrap().unwrap();
    let (reading, opening) = (io.clone(), io.clone());
    let path = dir.path().join("late");
    io.spawn("recv", async move { drop(socket.recv(BytesMut::with_capacity(1 << 16), 1 << 16).await) })
        .detach();
    io.spawn("accept", async move { drop(reading.accept(listener).await) }).detach();
    io.spawn("open", async move { drop(opening.open(path, OpenMode::DirectCreate).await) }).detach();
    io.step(Park::Poll).unwrap();
    io.shutdown();
    drop(io);
    client.shutdown(Shutdown::Both).ok();
}

fn connected(io: &Io) -> (Socket, TcpStream) {
    let (listener, address) = listen(io);
    let client = TcpStream::connect(address).unwrap();
    let (socket, _) = io.block_on(io.accept(listener)).unwrap().unwrap();
    io.driver().close_listener(listener);
    (socket, client)
}

fn receive(io: &Io, socket: &Socket) -> BytesMut {
    let receiving = io.timeout(Duration::from_secs(30), socket.recv(BytesMut::with_capacity(64), 64));
    let (received, buf) = io.block_on(receiving).unwrap().expect("an event was lost");
    received.unwrap();
    buf
}

/// Starts a receive that times out, so that the driver registers the empty socket.
fn time_out_a_receive(io: &Io, socket: &Socket) {
    let receiving = io.timeout(Duration::from_millis(1), socket.recv(BytesMut::with_capacity(64), 64));
    assert!(io.block_on(receiving).unwrap().is_err());
    while io.operations_in_flight() > 0 {
        io.step(Park::Poll).unwrap();
    }
}

fn a_connection_moves_to_another_driver_and_back_and_does_not_wake_the_one_it_left<B: Backend>() {
    let (mut here, mut there) = (reactor::<B>(), reactor::<B>());
    let (mut socket, mut client) = connected(&here);
    for _ in 0..3 {
        time_out_a_receive(&here, &socket);
        socket = there.adopt(socket.into_id());
        client.write_all(b"moved").unwrap();
        // This turn consumes any pending wake-up from the doorbell.
        here.driver().turn(Park::Until(Monotonic(0)), &mut Vec::new()).unwrap();
        client.write_all(b"!").unwrap();
        assert_undisturbed(&**here.driver(), Duration::from_millis(10));
        let mut received = receive(&there, &socket);
        while received.len() < 6 {
            received.unsplit(receive(&there, &socket));
        }
        assert_eq!(received, "moved!");
        std::mem::swap(&mut here, &mut there);
    }
}

fn a_reused_descriptor_number_is_treated_as_a_new_socket<B: Backend>() {
    let io = reactor::<B>();
    let ((first, _first_client), (second, mut client)) = (connected(&io), connected(&io));
    time_out_a_receive(&io, &first);
    let number = first.into_id();
    // SAFETY: the socket has given the descriptor up. This closes it, and gives its number to the second connection.
    let mut descriptor = ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(number.0) });
    let second = second.into_id();
    nix::unistd::dup2(blocking::connection(second), &mut descriptor).unwrap();
    blocking::close(second.0);
    let socket = io.adopt(number);
    time_out_a_receive(&io, &socket);
    client.write_all(b"second").unwrap();
    assert_eq!(receive(&io, &socket), "second");
}

fn the_end_of_the_stream_is_detected_after_a_short_read<B: Backend>() {
    let io = reactor::<B>();
    let (socket, mut client) = connected(&io);
    time_out_a_receive(&io, &socket);
    client.write_all(b"last").unwrap();
    drop(client);
    assert_eq!([receive(&io, &socket), receive(&io, &socket)], ["last", ""]);
}

fn bytes_after_urgent_data_are_received_after_a_short_read<B: Backend>() {
    let io = reactor::<B>();
    let (socket, mut client) = connected(&io);
    client.set_nodelay(true).unwrap();
    time_out_a_receive(&io, &socket);
    nix::sys::socket::send(client.as_raw_fd(), b"before!", MsgFlags::MSG_OOB).unwrap();
    client.write_all(b"behind").unwrap();
    assert_eq!([receive(&io, &socket), receive(&io, &socket)], ["before", "behind"]);
}

fn a_send_to_a_peer_that_has_gone_fails_without_sigpipe<B: Backend>() {
    // A blocked signal stays pending even though the process ignores it.
    SigSet::from(Signal::SIGPIPE).thread_block().unwrap();
    let io = reactor::<B>();
    let (socket, client) = connected(&io);
    drop(client);
    for parts in [1, 2] {
        let send = || io.block_on(socket.send_all(vec![Bytes::from("lost"); parts], false)).unwrap();
        while !send().is_err_and(|error| error.kind() == ErrorKind::BrokenPipe) {}
    }
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
    assert!(status.contains("SigPnd:\t0000000000000000"), "{status}");
}

fn closing_a_socket_completes_a_blocked_send<B: Backend>() {
    let io = reactor::<B>();
    let (socket, _client) = connected(&io);
    let (socket, driver) = (socket.into_id(), driver::<B>());
    let data = vec![Bytes::from(vec![0; 1 << 20]); 64];
    let mut done = Vec::new();
    loop {
        driver.submit(OpId(0), Op::Send { socket, data: data.clone(), more: false, record: None });
        driver.turn(Park::Poll, &mut done).unwrap();
        if done.pop().is_none() {
            break;
        }
    }
    driver.submit(OpId(1), Op::CloseSocket { socket });
    assert_eq!(complete(&driver, 2).len(), 2);
}
