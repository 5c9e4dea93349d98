//! One connection to one broker. Requests and responses are in order, and use versions that both sides support.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes, VersionRange};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use thalweg_security::client::Stream;

use super::{Address, ClientError, Settings};
use crate::bounds::RESPONSE_BYTES_MAX;

const UNSUPPORTED_VERSION: i16 = 35;
/// No request is started this close to the end of the SASL session, since the expiry could interrupt it.
const REAUTHENTICATION_HEADROOM: Duration = Duration::from_secs(1);

/// A connection to a broker whose API versions are known.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    address: Address,
    client_id: StrBytes,
    correlation: i32,
    versions: HashMap<i16, VersionRange>,
    /// The time by which the client must re-authenticate.
    authenticated_until: Option<Instant>,
    /// See [`Connection::is_protocol_confirmed`].
    is_protocol_confirmed: bool,
}

impl Connection {
    /// Connects to the first reachable address of the host, and sends ApiVersions.
    ///
    /// # Errors
    /// If the connection fails, or the peer is not a Kafka broker.
    pub fn open(address: &Address, settings: &Settings) -> Result<Connection, ClientError> {
        let unreachable = |source| ClientError::Unreachable { address: address.clone(), source };
        let socket = connect(address, settings.connect_timeout).map_err(unreachable)?;
        socket.set_nodelay(true).map_err(unreachable)?;
        set_timeouts(&socket, Some(settings.request_timeout)).map_err(unreachable)?;
        let opened = Stream::open(socket, &address.host, &settings.security, &settings.client_id);
        let (stream, lifetime) = opened.map_err(|source| ClientError::broken(address, source))?;
        let mut connection = Connection {
            stream,
            address: address.clone(),
            client_id: StrBytes::from_string(settings.client_id.clone()),
            correlation: 0,
            versions: HashMap::new(),
            authenticated_until: lifetime.map(|lifetime| Instant::now() + lifetime),
            is_protocol_confirmed: settings.security.credentials().is_some(),
        };
        connection.negotiate()?;
        Ok(connection)
    }

    /// Sets the timeout of [`Connection::receive`] and of writes; `None` for no timeout.
    ///
    /// # Errors
    /// If the socket rejects the timeout, as it does for zero.
    pub fn set_timeout(&mut self, timeout: Option<Duration>) -> Result<(), ClientError> {
        set_timeouts(self.stream.socket(), timeout).map_err(|source| self.broken(source))
    }

    /// Whether the security protocol is known to match the listener's: the broker has responded to a request
    /// that it does not serve before authentication.
    pub fn is_protocol_confirmed(&self) -> bool {
        self.is_protocol_confirmed
    }

    /// Whether the SASL session is valid for long enough to send another request.
    pub fn is_authenticated(&self) -> bool {
        self.authenticated_until.is_none_or(|until| Instant::now() + REAUTHENTICATION_HEADROOM < until)
    }

    /// The socket, to wait for a response on several connections at once.
    pub fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.socket().as_fd()
    }

    /// Whether a response has begun to arrive, or the connection has ended.
    pub fn is_readable(&self) -> bool {
        poll(&mut [PollFd::new(self.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO)
            .is_ok_and(|ready| ready > 0)
    }

    /// The APIs and versions that the broker supports.
    pub fn versions(&self) -> &HashMap<i16, VersionRange> {
        &self.versions
    }

    /// The newest version of a request that both sides support.
    ///
    /// # Errors
    /// If there is no common version.
    pub fn version_of<R: Request>(&self) -> Result<i16, ClientError> {
        let ours = usable_versions(R::KEY, R::VERSIONS);
        let shared = self.versions.get(&R::KEY).map(|theirs| theirs.intersect(&ours));
        match shared {
            Some(shared) if !shared.is_empty() => Ok(shared.max),
            _ => Err(ClientError::Unsupported { api: R::KEY, address: self.address.clone() }),
        }
    }

    /// Sends a request and waits for its response. No other request may be in flight.
    ///
    /// # Errors
    /// If the connection breaks, or the response times out or is malformed.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, ClientError> {
        let sent = self.send(version, request)?;
        self.receive::<R>(version, sent)
    }

    /// Sends a request and returns its correlation id. Several may be sent before the
    /// first [`Connection::receive`].
    ///
    /// # Errors
    /// If the connection breaks, or the request cannot be encoded in this version.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<i32, ClientError> {
        self.correlation = self.correlation.wrapping_add(1);
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        let encoded = header
            .encode(&mut frame, R::header_version(version))
            .and_then(|()| request.encode(&mut frame, version));
        encoded.map_err(|error| ClientError::Unencodable { api: R::KEY, version, why: error.to_string() })?;
        let length = (frame.len() - 4) as u32;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let sent = self.stream.write_all(&frame).and_then(|()| self.stream.flush());
        sent.map_err(|source| self.broken(source))?;
        Ok(self.correlation)
    }

    /// Waits for the response with this correlation id, which must be that of the oldest request in flight.
    ///
    /// # Errors
    /// If the connection breaks, or the response times out or is malformed.
    pub fn receive<R: Request>(&mut self, version: i16, sent: i32) -> Result<R::Response, ClientError> {
        let mut frame = self.receive_frame()?;
        let mut header_version = R::Response::header_version(version);
        // An ApiVersions response always has header version 0, so that it can be decoded whatever the request
        // version was.
        if R::KEY == ApiVersionsRequest::KEY {
            header_version = 0;
        }
        let header =
            ResponseHeader::decode(&mut frame, header_version).map_err(|error| self.malformed(&error))?;
        if header.correlation_id != sent {
            let why = format!("the response has correlation id {}, expected {sent}", header.correlation_id);
            return Err(ClientError::Malformed { address: self.address.clone(), why });
        }
        // A broker responds in version 0 to an ApiVersions version that it does not support.
        let version = match R::KEY == ApiVersionsRequest::KEY
            && frame.starts_with(&UNSUPPORTED_VERSION.to_be_bytes())
        {
            true => 0,
            false => version,
        };
        self.is_protocol_confirmed |= R::KEY != ApiVersionsRequest::KEY;
        R::Response::decode(&mut frame, version).map_err(|error| self.malformed(&error))
    }

    fn receive_frame(&mut self) -> Result<Bytes, ClientError> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).map_err(|source| self.broken(self.with_protocol_hint(source)))?;
        let length = (&length[..]).get_i32();
        let bounded = usize::try_from(length).ok().filter(|length| *length <= RESPONSE_BYTES_MAX);
        let Some(length) = bounded else {
            let why = format!(
                "invalid response size of {length} bytes; if the listener uses TLS, set security.protocol to match it"
            );
            return Err(ClientError::Malformed { address: self.address.clone(), why });
        };
        // The buffer grows as bytes arrive, not by the length prefix, which is untrusted.
        let mut frame = Vec::new();
        let read = (&mut self.stream).take(length as u64).read_to_end(&mut frame);
        match read {
            Ok(read) if read == length => Ok(Bytes::from(frame)),
            Ok(_) => Err(self.broken(io::ErrorKind::UnexpectedEof.into())),
            Err(source) => Err(self.broken(source)),
        }
    }

    fn negotiate(&mut self) -> Result<(), ClientError> {
        let mut response = self.request_versions(3)?;
        if response.error_code == UNSUPPORTED_VERSION {
            response = self.request_versions(0)?;
        }
        if response.error_code != 0 {
            return Err(ClientError::refused(response.error_code, None));
        }
        self.versions = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, VersionRange { min: api.min_version, max: api.max_version }))
            .collect();
        Ok(())
    }

    fn request_versions(&mut self, version: i16) -> Result<ApiVersionsResponse, ClientError> {
        let mut request = ApiVersionsRequest::default();
        if version >= 3 {
            request = request
                .with_client_software_name(StrBytes::from_static_str("thalweg"))
                .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        }
        self.call(version, &request)
    }

    fn broken(&self, source: io::Error) -> ClientError {
        ClientError::broken(&self.address, source)
    }

    /// Adds a hint to the error: a TLS or SASL listener closes a connection with the wrong security protocol
    /// without explanation.
    fn with_protocol_hint(&self, source: io::Error) -> io::Error {
        let closed = matches!(source.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
        if !closed || self.is_protocol_confirmed {
            return source;
        }
        let advice = "the broker closed the connection without a response; if its listener uses TLS or SASL, set \
             security.protocol to match it";
        io::Error::new(source.kind(), advice)
    }

    fn malformed(&self, error: &dyn std::fmt::Display) -> ClientError {
        ClientError::Malformed { address: self.address.clone(), why: error.to_string() }
    }
}

/// Of the versions of an API that have a codec, those in which the tools can fill in a request.
pub fn usable_versions(api_key: i16, encodable: VersionRange) -> VersionRange {
    // Later versions identify a topic by its id, and have no field for its name.
    let newest = match ApiKey::try_from(api_key) {
        Ok(ApiKey::OffsetCommit | ApiKey::OffsetFetch) => 9,
        Ok(ApiKey::TxnOffsetCommit) => 5,
        _ => i16::MAX,
    };
    VersionRange { min: encodable.min, max: encodable.max.min(newest) }
}

fn set_timeouts(socket: &TcpStream, timeout: Option<Duration>) -> io::Result<()> {
    socket.set_read_timeout(timeout).and_then(|()| socket.set_write_timeout(timeout))
}

/// Opens a socket to the first address of the host that accepts a connection.
///
/// # Errors
/// The error of the last address.
pub fn connect(address: &Address, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to an address");
    for candidate in (address.host.as_str(), address.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&candidate, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}
