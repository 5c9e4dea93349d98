//! The server's end of an HTTP/1.1 connection. Each function returns `None` when the connection has ended.

use bytes::BytesMut;
use thalweg_engine_core::reactor::Socket;

const RECEIVE_BYTES: usize = 16 << 10;

/// Go's server sends a longer body in chunks.
const UNCHUNKED_BYTES_MAX: usize = 2048;

pub struct Post {
    pub path: String,
    /// Whether a member without a leader must fail the request, instead of waiting for one.
    pub requires_leader: bool,
    pub body: String,
}

pub struct Connection(pub Socket);

impl Connection {
    pub async fn receive(&self) -> Option<Post> {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(RECEIVE_BYTES);
            let count;
            (count, buffer) = self.0.recv(buffer, RECEIVE_BYTES).await;
            count.ok().filter(|count| *count > 0)?;
            if let Some(post) = parse(&buffer) {
                return Some(post);
            }
        }
    }

    pub async fn respond(&self, status: u16, body: &str) -> Option<()> {
        if body.len() > UNCHUNKED_BYTES_MAX || body.ends_with('\n') {
            return self.send([chunked_head(status), chunk(body), chunk("")].concat()).await;
        }
        self.send(format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n{body}", body.len())).await
    }

    pub async fn begin_stream(&self, line: &str) -> Option<()> {
        self.send(chunked_head(200) + &chunk(line)).await
    }

    pub async fn continue_stream(&self, line: &str) -> Option<()> {
        self.send(chunk(line)).await
    }

    pub async fn end_stream(&self, line: &str) -> Option<()> {
        self.send(chunk(line) + &chunk("")).await
    }

    async fn send(&self, text: String) -> Option<()> {
        self.0.send_all(vec![text.into()], false).await.ok().map(drop)
    }
}

/// `None` if the request is not complete.
fn parse(bytes: &[u8]) -> Option<Post> {
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut head = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(used) = head.parse(bytes).expect("an HTTP request") else { return None };
    let text = |bytes| std::str::from_utf8(bytes).expect("a request is ASCII");
    let header =
        |name| head.headers.iter().find(|one| one.name.eq_ignore_ascii_case(name)).map(|one| text(one.value));
    let length: usize =
        header("content-length").and_then(|length| length.parse().ok()).expect("a Content-Length");
    assert!(
        head.method == Some("POST") && bytes.len() <= used + length,
        "the model of etcd takes one POST at a time"
    );
    Some(Post {
        body: text(bytes.get(used..used + length)?).to_owned(),
        path: head.path?.to_owned(),
        requires_leader: header("grpc-metadata-hasleader") == Some("true"),
    })
}

fn chunked_head(status: u16) -> String {
    format!("HTTP/1.1 {status} \r\nTransfer-Encoding: chunked\r\n\r\n")
}

fn chunk(data: &str) -> String {
    format!("{:x}\r\n{data}\r\n", data.len())
}
