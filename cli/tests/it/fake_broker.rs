//! A fake broker that sends the responses that a test specifies, on one thread per connection, and records
//! the requests.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse, RequestHeader};
use kafka_protocol::protocol::{Decodable, Encodable, Request};

/// The requests of each API, with their headers.
type Requests = Arc<Mutex<HashMap<i16, Vec<Bytes>>>>;

pub struct FakeBroker {
    port: u16,
    requests: Requests,
}

/// A response's body.
pub fn encoded<R: Encodable>(response: &R, version: i16) -> Bytes {
    let mut body = BytesMut::new();
    response.encode(&mut body, version).unwrap();
    body.freeze()
}

impl FakeBroker {
    /// Starts the broker. The callback gets the broker's port, the API, and the number of earlier requests of
    /// that API. [`SUPPORTED_APIS`] lists the supported APIs and versions, besides ApiVersions.
    pub fn start(
        respond: impl Fn(u16, ApiKey, usize) -> Bytes + Send + Sync + Clone + 'static,
    ) -> FakeBroker {
        let requests = Requests::default();
        let seen = requests.clone();
        let port = listen(move |port, mut stream| {
            while let Some((key, correlation, frame)) = request(&mut stream) {
                let count = {
                    let mut seen = seen.lock().unwrap();
                    let frames = seen.entry(key).or_default();
                    frames.push(frame);
                    frames.len() - 1
                };
                let api = ApiKey::try_from(key).unwrap();
                let (flexible, body) = match api {
                    ApiKey::ApiVersions => (false, encoded(&versions(), 3)),
                    other => (true, respond(port, other, count)),
                };
                let mut frame = BytesMut::new();
                frame.put_i32((4 + usize::from(flexible) + body.len()) as i32);
                frame.put_i32(correlation);
                if flexible {
                    frame.put_u8(0);
                }
                frame.put_slice(&body);
                stream.write_all(&frame).unwrap();
            }
        });
        FakeBroker { port, requests }
    }

    /// Starts a broker that responds to every request with these bytes.
    pub fn raw(bytes: &'static [u8]) -> FakeBroker {
        let port = listen(move |_, mut stream| {
            request(&mut stream);
            stream.write_all(bytes).unwrap();
        });
        FakeBroker { port, requests: Requests::default() }
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn request_count(&self, api: ApiKey) -> usize {
        self.requests.lock().unwrap().get(&(api as i16)).map_or(0, Vec::len)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// The requests of one API, in order.
    pub fn requests<R: Request>(&self) -> Vec<R> {
        let frames = self.requests.lock().unwrap().get(&R::KEY).cloned().unwrap_or_default();
        let decoded = |mut frame: Bytes| {
            let header = RequestHeader::decode(&mut frame, 2).unwrap();
            R::decode(&mut frame, header.request_api_version).unwrap()
        };
        frames.into_iter().map(decoded).collect()
    }
}

fn listen(serve: impl Fn(u16, TcpStream) + Send + Sync + Clone + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let serve = serve.clone();
            thread::spawn(move || serve(port, stream.unwrap()));
        }
    });
    port
}

/// The key, the correlation id and the bytes of the next request; `None` when the client is gone.
fn request(stream: &mut TcpStream) -> Option<(i16, i32, Bytes)> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).ok()?;
    let key = i16::from_be_bytes([frame[0], frame[1]]);
    Some((key, i32::from_be_bytes([frame[4], frame[5], frame[6], frame[7]]), frame.into()))
}

/// The supported APIs and their versions. All except ApiVersions use flexible headers.
const SUPPORTED_APIS: [(ApiKey, i16); 10] = [
    (ApiKey::ApiVersions, 3),
    (ApiKey::Metadata, 12),
    (ApiKey::CreateTopics, 7),
    (ApiKey::FindCoordinator, 4),
    (ApiKey::DescribeProducers, 0),
    (ApiKey::DescribeTransactions, 0),
    (ApiKey::ListTransactions, 0),
    (ApiKey::ShareGroupHeartbeat, 1),
    (ApiKey::ShareFetch, 2),
    (ApiKey::ShareAcknowledge, 2),
];

fn versions() -> ApiVersionsResponse {
    let keys = SUPPORTED_APIS.map(|(api, version)| {
        ApiVersion::default().with_api_key(api as i16).with_min_version(version).with_max_version(version)
    });
    ApiVersionsResponse::default().with_api_keys(keys.to_vec())
}
