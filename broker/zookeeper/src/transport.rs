//! One connection: length-prefixed frames, and the handshake that binds it to a session.

use std::io;
use std::rc::Rc;

use bytes::{Buf, Bytes, BytesMut};
use thalweg_net::Transport;
use thalweg_node_store::{Credentials, StoreError};

use super::jute::{Reader, Writer};
use crate::bounds::{ZOOKEEPER_REPLY_BYTES_MAX, ZOOKEEPER_REQUEST_BYTES_MAX};

const RECEIVE_BYTES: usize = 4 << 10;

/// Frames `body` with its length and a request header.
pub(super) fn request(xid: i32, kind: i32, body: &[u8]) -> Result<Bytes, StoreError> {
    let len = body.len() + 8;
    if len > ZOOKEEPER_REQUEST_BYTES_MAX {
        return Err(StoreError::TooLarge(len));
    }
    let mut to = Writer::default();
    to.int(len as i32).int(xid).int(kind);
    let mut bytes = to.into_bytes();
    bytes.extend_from_slice(body);
    Ok(bytes.into())
}

/// Reads frames from a connection. The buffer grows with the bytes that arrive, not with the announced length.
pub(super) struct Frames {
    socket: Rc<Transport>,
    buffer: BytesMut,
}

impl Frames {
    pub(super) fn new(socket: Rc<Transport>) -> Frames {
        Frames { socket, buffer: BytesMut::new() }
    }

    /// The next frame, without its length.
    ///
    /// # Errors
    /// When the connection ends, even between two frames, or a length is invalid.
    pub(super) async fn next(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(length) = self.buffer.first_chunk::<4>().map(|length| i32::from_be_bytes(*length)) {
                let length =
                    usize::try_from(length).ok().filter(|length| *length <= ZOOKEEPER_REPLY_BYTES_MAX);
                let Some(length) = length else {
                    return Err(io::Error::other("the server does not use the ZooKeeper protocol"));
                };
                if self.buffer.len() >= 4 + length {
                    self.buffer.advance(4);
                    return Ok(self.buffer.split_to(length).freeze());
                }
            }
            self.receive().await?;
        }
    }

    async fn receive(&mut self) -> io::Result<()> {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.reserve(buffer.len().max(RECEIVE_BYTES));
        let room = buffer.capacity() - buffer.len();
        let (received, buffer) = self.socket.recv(buffer, room).await;
        self.buffer = buffer;
        match received? {
            0 => Err(io::Error::other("the server closed the connection")),
            _ => Ok(()),
        }
    }
}

/// The server's response to the handshake.
pub(super) struct ConnectResponse {
    /// The negotiated timeout. 0 or less: the session has expired.
    pub(super) timeout_ms: i32,
    pub(super) credentials: Credentials,
}

/// Binds the connection to a session, or to a new one if the id is 0.
pub(super) async fn handshake(
    socket: &Transport,
    frames: &mut Frames,
    credentials: &Credentials,
    timeout_ms: i32,
    last_zxid: i64,
) -> io::Result<ConnectResponse> {
    let mut connect_request = Writer::default();
    connect_request
        .int(0)
        .long(last_zxid)
        .int(timeout_ms)
        .long(credentials.id)
        .buffer(&credentials.password)
        .bool(false);
    let mut frame = Writer::default();
    frame.buffer(&connect_request.into_bytes());
    socket.send_counting(vec![frame.into_bytes().into()], |_| ()).await?;
    let response = frames.next().await?;
    decode_connect_response(&response).map_err(io::Error::other)
}

fn decode_connect_response(response: &[u8]) -> Result<ConnectResponse, StoreError> {
    let from = &mut Reader::new(response);
    let (_protocol, timeout_ms) = (from.int()?, from.int()?);
    let credentials = Credentials { id: from.long()?, password: from.buffer()?.to_vec() };
    Ok(ConnectResponse { timeout_ms, credentials })
}
