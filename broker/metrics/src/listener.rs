//! The metrics endpoint: one accept thread, and one thread for each of a few connections.
//!
//! Invariant: the newest connection is always served. At the connection limit the oldest one is closed, so idle or slow
//! clients cannot block others.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use nix::sys::socket;
use thalweg_engine_core::reactor::explain_thread_failure;

use crate::bounds::{ACCEPT_PAUSE, HTTP_CONNECTIONS_MAX, HTTP_STACK_BYTES};
use crate::host::Hosts;
use crate::view::Source;
use crate::{etcd, http};

/// A connection that is being served.
struct HttpConnection {
    stream: Arc<TcpStream>,
    thread: JoinHandle<()>,
}

impl HttpConnection {
    fn close(self) {
        // The thread exits at once, or after its bounded wait for the shards.
        let _ = self.stream.shutdown(Shutdown::Both);
        let _ = self.thread.join();
    }
}

/// The running endpoint. Dropping it closes its sockets, and waits for its threads.
pub struct MetricsListener {
    socket: Arc<TcpListener>,
    address: SocketAddr,
    thread: Option<JoinHandle<()>>,
}

impl MetricsListener {
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Lets the endpoint run until the process exits.
    pub fn detach(mut self) {
        self.thread = None;
    }
}

impl Drop for MetricsListener {
    fn drop(&mut self) {
        // The shutdown of a listening socket makes its accept(2) fail with EINVAL.
        if let Some(thread) = self.thread.take()
            && socket::shutdown(self.socket.as_raw_fd(), socket::Shutdown::Both).is_ok()
        {
            let _ = thread.join();
        }
    }
}

/// Serves HTTP at `listener` (host and port). If that fails, the broker continues without it.
pub fn listen(listener: Option<&(String, u16)>, source: Source) -> Option<MetricsListener> {
    let (host, port) = listener?;
    let started = bind(host, *port).and_then(|socket| {
        let (address, socket) = (socket.local_addr()?, Arc::new(socket));
        let (hosts, own) = (Hosts::of(host, address), Arc::clone(&socket));
        etcd::monitor(&source).map_err(explain_thread_failure)?;
        let thread = thread("metrics").spawn(move || accept(&own, &Arc::new(source), &hosts));
        Ok(MetricsListener { socket, address, thread: Some(thread.map_err(explain_thread_failure)?) })
    });
    match &started {
        Ok(listener) => tracing::info!("Metrics at http://{}/metrics", listener.address),
        Err(error) => tracing::warn!(
            "Cannot listen on metrics.listener={host}:{port}: {error}. Continuing without metrics. Choose another \
             port, or disable the endpoint with an empty value"
        ),
    }
    started.ok()
}

fn thread(name: &str) -> Builder {
    Builder::new().name(name.to_owned()).stack_size(HTTP_STACK_BYTES)
}

fn bind(host: &str, port: u16) -> io::Result<TcpListener> {
    if host.is_empty() {
        let everywhere: [SocketAddr; 2] =
            [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
        return TcpListener::bind(&everywhere[..]);
    }
    TcpListener::bind((host, port))
}

fn accept(socket: &TcpListener, source: &Arc<Source>, hosts: &Hosts) {
    let mut connections = VecDeque::new();
    loop {
        match socket.accept() {
            Ok((stream, _)) => {
                make_room(&mut connections);
                connections.extend(serve(stream, source, hosts.clone()));
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                return connections.into_iter().for_each(HttpConnection::close);
            }
            // The process is out of file descriptors, perhaps only briefly.
            Err(error) => {
                tracing::debug!(%error, "Failed to accept a connection on metrics.listener; retrying");
                std::thread::sleep(ACCEPT_PAUSE);
            }
        }
    }
}

fn make_room(connections: &mut VecDeque<HttpConnection>) {
    connections.retain(|connection| !connection.thread.is_finished());
    while connections.len() >= HTTP_CONNECTIONS_MAX
        && let Some(oldest) = connections.pop_front()
    {
        oldest.close();
    }
}

/// Serves a connection on a new thread. At the thread limit it serves the connection inline and returns None,
/// so that health checks do not fail.
fn serve(stream: TcpStream, source: &Arc<Source>, hosts: Hosts) -> Option<HttpConnection> {
    let stream = Arc::new(stream);
    let (socket, source) = (Arc::clone(&stream), Arc::clone(source));
    let respond = move || {
        if let Err(error) = http::serve(&socket, &source, &hosts) {
            tracing::debug!(%error, "Failed to serve a request on metrics.listener");
        }
        // Shut the socket down explicitly, because the accept thread still holds a reference to it.
        let _ = socket.shutdown(Shutdown::Both);
    };
    let thread = thread("metrics-client").spawn(respond.clone()).inspect_err(|_| respond()).ok()?;
    Some(HttpConnection { stream, thread })
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::time::SystemTime;

    use super::*;
    use crate::bounds::{HTTP_HEAD_BYTES_MAX, HTTP_HEADERS_MAX};
    use thalweg_metadata::{Metadata, MetadataImage};

    fn start() -> SocketAddr {
        let socket = bind("127.0.0.1", 0).unwrap();
        let address = socket.local_addr().unwrap();
        let metadata = Arc::new(Metadata::new(MetadataImage::sample(1, &[])));
        let source = Source {
            metadata,
            shards: Vec::new(),
            apis: Arc::default(),
            started: SystemTime::now(),
            driver: None,
        };
        std::thread::spawn(move || accept(&socket, &Arc::new(source), &Hosts::of("", address)));
        address
    }

    #[test]
    fn the_status_follows_from_the_request_head() {
        let address = start();
        for (head, status) in [
            ("GET /?a=b HTTP/1.0\r\nHost:  localhost \r\n\r\n".to_owned(), "200"),
            ("GET / HTTP/1.1\r\nHost: localhost\r\nHost: other.example\r\n\r\n".to_owned(), "403"),
            ("POST / HTTP/1.1\r\n\r\n".to_owned(), "405"),
            ("GET /may-stop HTTP/1.1\r\n\r\n".to_owned(), "405"),
            ("POST /may-stop?caller=a%40b HTTP/1.1\r\n\r\n".to_owned(), "503"),
            ("POST /may-stop?broker=2 HTTP/1.1\r\n\r\n".to_owned(), "400"),
            ("POST /may-stop?caller=a%0Ab HTTP/1.1\r\n\r\n".to_owned(), "400"),
            ("POST /may-stop HTTP/1.1\r\nOrigin: http://other.example\r\n\r\n".to_owned(), "403"),
            ("GET / HTTP/1.1\r\nHost : other.example\r\n\r\n".to_owned(), "400"),
            (format!("GET / HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(HTTP_HEADERS_MAX + 1)), "431"),
            (format!("{:x<HTTP_HEAD_BYTES_MAX$}", "GET /"), "431"),
        ] {
            let (mut client, mut response) = (TcpStream::connect(address).unwrap(), String::new());
            client.write_all(head.as_bytes()).unwrap();
            client.read_to_string(&mut response).unwrap();
            assert_eq!(response.split(' ').nth(1), Some(status), "{head}");
        }
    }

    #[test]
    fn idle_clients_do_not_block_others() {
        let address = start();
        let connect = || TcpStream::connect(address).unwrap();
        let mut silent: Vec<TcpStream> = (0..HTTP_CONNECTIONS_MAX).map(|_| connect()).collect();
        let (mut client, mut response) = (connect(), String::new());
        client.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
        client.read_to_string(&mut response).unwrap();
        assert!(
            response.starts_with("HTTP/1.1 200 OK\r\n") && response.contains("\nthalweg_ready 0\n"),
            "{response}"
        );
        // The oldest connection was closed to make room.
        assert_eq!(silent[0].read(&mut [0]).unwrap(), 0);
    }
}
