//! A request as a handler sees it, and the response as the connection sends it.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::{self, Decodable, Encodable};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::FileRange;
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_metadata::{Caller, Dialect};
use thalweg_protocol::wire::WireError;

use super::{Api, ShardAffinity, shape};
use crate::authorizer::{Access, Authorizer};
use crate::bounds;
use crate::quota::QuotaState;
use crate::response_memory::ResponseSize;
use crate::security::ActiveListener;
use crate::security::Session;

/// The client of a connection, which all its requests share.
pub(crate) struct Client {
    /// Unique among the connections of this process.
    pub connection_id: u64,
    pub peer: SocketAddr,
    /// The listener that accepted the connection. Metadata responses have the addresses advertised for it.
    pub listener: Arc<ActiveListener>,
    /// When the last bytes were received or, before any, when the connection was accepted.
    pub last_received: Cell<Monotonic>,
    /// The client's authentication state.
    pub session: Session,
    /// Set by the client's ApiVersions request.
    pub dialect: Cell<Dialect>,
    /// The client's quotas and throttle state.
    pub quota_state: QuotaState,
    /// Tracks which shard owns the client's partitions.
    pub affinity: ShardAffinity,
    /// Set when the client has closed the connection or the server is about to. A long poll then returns at once.
    pub gone: Latch,
}

/// A request with its header decoded and its body still encoded.
pub(crate) struct Request {
    pub api: &'static Api,
    pub version: i16,
    pub correlation_id: i32,
    /// The client id in UTF-8. Empty if the client sent null.
    pub client_id: Bytes,
    /// The whole request without its size field. Shares the connection's receive buffer.
    pub frame: Bytes,
    /// The position of the body in `frame`, after the header.
    pub body_at: usize,
    pub client: Rc<Client>,
    pub received: Monotonic,
}

/// Why a request causes its connection to be closed. The error is logged, and never sent to the client.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The bytes are not a request of that API and version.
    #[error("malformed request: {0}")]
    Malformed(String),
    /// A Produce with acks=0 failed: closing is the only way to tell the client.
    #[error("a Produce request with acks=0 failed: {0}")]
    FailedWithoutAcks(String),
    /// A raw SASL token failed. There is no response that could carry the error.
    #[error("{0}")]
    Unauthenticated(String),
    /// Only the controller handles this API, and it does not support the request's version.
    #[error("the active controller does not support version {0} of this request")]
    NotForwardable(i16),
    /// Makes Kafka's controller retry, which it does after a lost connection but never after an error code.
    #[error("the broker is shutting down or cannot read ZooKeeper; the controller will repeat its request")]
    Unavailable,
    /// No error code would send the client to another broker.
    #[error("this broker is cut off from its cluster. The client should ask another broker")]
    CutOff,
    /// The response could not be encoded, which is a bug in the server.
    #[error("cannot encode the response: {0}")]
    Encode(String),
}

/// A complete response frame: length prefix, response header and body. It is a list of pieces, so that record
/// bytes are not copied. Several frames that are sent together have the same form.
#[derive(Debug, Default)]
pub(crate) struct Frame {
    pub pieces: Vec<Bytes>,
    /// Records that are sent from their segment, in order, each with the number of pieces before it.
    pub files: Vec<(usize, FileRange)>,
}

impl From<Vec<Bytes>> for Frame {
    fn from(pieces: Vec<Bytes>) -> Frame {
        Frame { pieces, files: Vec::new() }
    }
}

impl From<Bytes> for Frame {
    fn from(frame: Bytes) -> Frame {
        vec![frame].into()
    }
}

impl Frame {
    pub(crate) fn size(&self) -> ResponseSize {
        let wire_bytes = self.files.iter().map(|(_, range)| range.bytes()).sum();
        let in_files =
            ResponseSize { wire_bytes, memory_bytes: self.files.len() * bounds::FILE_RANGE_CHARGE_BYTES };
        in_files + ResponseSize::in_memory(self.pieces.iter().map(Bytes::len).sum())
    }

    /// Whether the frame is empty. A frame never starts with a file range.
    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    pub(crate) fn append(&mut self, next: Frame) {
        let before = self.pieces.len();
        self.files.extend(next.files.into_iter().map(|(at, range)| (before + at, range)));
        self.pieces.extend(next.pieces);
    }
}

/// What the connection does once a request has been handled.
#[derive(Debug)]
pub(crate) enum Reply {
    Frame(Frame),
    /// The last response: the connection is closed once it is sent.
    Last(Frame),
    /// A successful Produce with acks=0.
    Silent,
}

impl Reply {
    /// The same reply, after which the connection is closed.
    pub(crate) fn then_close(self) -> Reply {
        match self {
            Reply::Frame(frame) => Reply::Last(frame),
            other => other,
        }
    }
}

impl Request {
    pub(crate) fn dialect(&self) -> Dialect {
        self.client.dialect.get()
    }

    /// The client's permissions under the current ACLs.
    pub(crate) fn access(&self, authorizer: &Authorizer) -> Access {
        authorizer.access(|| self.client.session.who(self.client.peer.ip()), self.api.name, self.received)
    }

    /// The client's identity for a request that is forwarded to the controller.
    pub(crate) fn caller(&self) -> Caller {
        let (session, address) = (&self.client.session, self.client.peer.ip());
        Caller {
            principal: session.who(address).principal.clone(),
            is_delegated: session.is_delegated(),
            address,
            client_id: String::from_utf8_lossy(&self.client_id).into_owned(),
        }
    }

    /// Decodes the body with `kafka-protocol`. That crate allocates by the array counts that it reads, so
    /// The API's shape first checks every count against the bytes received.
    ///
    /// # Errors
    /// [`RequestError::Malformed`], which closes the connection.
    pub(crate) fn decode<M: Decodable + protocol::Request>(&self) -> Result<M, RequestError> {
        self.decode_as(self.version)
    }

    /// Like [`decode`](Self::decode), but as another `version`. This is for old versions that
    /// `kafka-protocol` has dropped and that have the same encoding as the next one.
    ///
    /// # Errors
    /// The same as for `decode`.
    pub(crate) fn decode_as<M: Decodable + protocol::Request>(
        &self,
        version: i16,
    ) -> Result<M, RequestError> {
        self.decode_extended(version, &[])
    }

    /// Like [`decode_as`](Self::decode_as), with `more` appended to the body: the trailing fields that the
    /// next version added.
    ///
    /// # Errors
    /// The same as for `decode`.
    pub(crate) fn decode_extended<M: Decodable + protocol::Request>(
        &self,
        version: i16,
        more: &[u8],
    ) -> Result<M, RequestError> {
        assert_eq!(M::KEY, self.api.key, "the shape that is checked must be the decoder's");
        let mut body = self.body();
        if !more.is_empty() {
            body = [&body, more].concat().into();
        }
        shape::check(self.api, &body, version)?;
        M::decode(&mut body, version).map_err(|error| RequestError::Malformed(error.to_string()))
    }

    /// Checks the body's shape, and returns the body for decoding by hand.
    ///
    /// # Errors
    /// The same as for `decode`.
    pub(crate) fn checked_body(&self) -> Result<Bytes, RequestError> {
        let body = self.body();
        shape::check(self.api, &body, self.version)?;
        Ok(body)
    }

    pub(super) fn body(&self) -> Bytes {
        self.frame.slice(self.body_at.min(self.frame.len())..)
    }

    /// Encodes `message` as the response to this request, in the request's version.
    ///
    /// # Errors
    /// [`RequestError::Encode`] if a field is set that this version does not have.
    pub(crate) fn reply<M: Encodable>(&self, message: &M) -> Result<Reply, RequestError> {
        self.reply_as(message, self.version, self.api.is_flexible(self.version))
    }

    /// Like [`reply`](Self::reply), for a response whose version 0 equals version 1 and is not supported by
    /// `kafka-protocol`.
    ///
    /// # Errors
    /// The same as for `reply`.
    pub(crate) fn reply_from_version_1<M: Encodable>(&self, message: &M) -> Result<Reply, RequestError> {
        self.reply_as(message, self.version.max(1), self.api.is_flexible(self.version))
    }

    /// Like [`reply`](Self::reply), with an explicit body version and header format. ApiVersions needs this,
    /// because its response header never has tagged fields (KIP-511).
    ///
    /// # Errors
    /// The same as for `reply`.
    pub(crate) fn reply_as<M: Encodable>(
        &self,
        message: &M,
        version: i16,
        flexible_header: bool,
    ) -> Result<Reply, RequestError> {
        encode_reply(self.correlation_id, flexible_header, message, version)
    }
}

/// Encodes a whole response frame.
///
/// # Errors
/// [`RequestError::Encode`] if a field is set that `version` does not have.
pub(crate) fn encode_reply<M: Encodable>(
    correlation_id: i32,
    flexible_header: bool,
    message: &M,
    version: i16,
) -> Result<Reply, RequestError> {
    let failed = |error| RequestError::Encode(format!("{error:#}"));
    let body_bytes = message.compute_size(version).map_err(failed)?;
    let mut frame = BytesMut::with_capacity(body_bytes + FRAME_HEAD_BYTES_MAX);
    frame.put_i32(0);
    frame.put_i32(correlation_id);
    if flexible_header {
        frame.put_u8(0);
    }
    message.encode(&mut frame, version).map_err(failed)?;
    let length = i32::try_from(frame.len() - 4).map_err(|error| RequestError::Encode(error.to_string()))?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(Reply::Frame(Frame::from(frame.freeze())))
}

/// Builds a response frame from an encoded body, with a header without tagged fields.
pub(super) fn frame(correlation_id: i32, body: &[u8]) -> Result<Reply, RequestError> {
    let length = i32::try_from(body.len() + 4).map_err(|error| RequestError::Encode(error.to_string()))?;
    let mut frame = BytesMut::with_capacity(body.len() + FRAME_HEAD_BYTES_MAX);
    frame.put_i32(length);
    frame.put_i32(correlation_id);
    frame.put_slice(body);
    Ok(Reply::Frame(Frame::from(frame.freeze())))
}

impl From<WireError> for RequestError {
    fn from(error: WireError) -> RequestError {
        RequestError::Malformed(error.to_string())
    }
}

/// The bytes of the size field, the correlation id and the count of tagged fields.
const FRAME_HEAD_BYTES_MAX: usize = 9;
