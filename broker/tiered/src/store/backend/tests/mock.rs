//! An HTTP server on loopback that answers one request per connection.

use std::io::{BufRead, BufReader, Read, Write, copy, sink};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) struct Mock {
    pub(super) url: String,
    /// The head of each request.
    requests: Arc<Mutex<Vec<String>>>,
    is_stopped: Arc<AtomicBool>,
}

impl Mock {
    pub(super) fn start(respond: impl Fn(&str, &mut TcpStream) + Send + 'static) -> Mock {
        Mock::slow(Duration::ZERO, respond)
    }

    /// It pauses after each 128 KiB of a request's body.
    pub(super) fn slow(pause: Duration, respond: impl Fn(&str, &mut TcpStream) + Send + 'static) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mock = Mock { url, requests: Arc::default(), is_stopped: Arc::default() };
        let (requests, is_stopped) = (Arc::clone(&mock.requests), Arc::clone(&mock.is_stopped));
        std::thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| !is_stopped.load(Ordering::SeqCst)) {
                let mut reader = BufReader::new(stream.unwrap());
                let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let head = lines.collect::<Vec<_>>().join("\n");
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
                let mut body = reader.by_ref().take(length.map_or(0, |length| length.parse().unwrap()));
                while copy(&mut body.by_ref().take(128 << 10), &mut sink()).is_ok_and(|bytes| bytes > 0) {
                    std::thread::sleep(pause);
                }
                requests.lock().unwrap().push(head.clone());
                respond(&head, reader.get_mut());
            }
        });
        mock
    }

    /// `status` may be followed by header lines.
    pub(super) fn fixed(status: &str, body: &str) -> Mock {
        let (status, body) = (status.to_owned(), body.to_owned());
        Mock::start(move |_, stream| respond(stream, &status, &body))
    }

    pub(super) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.url.trim_start_matches("http://")));
    }
}

pub(super) fn respond(stream: &mut TcpStream, status: &str, body: &str) {
    let length = body.len();
    let response = format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    let _closed = stream.write_all(response.as_bytes());
}
