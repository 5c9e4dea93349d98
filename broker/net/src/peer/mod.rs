//! A connection to another broker or a controller, with one request in flight at a time and the security of a [`Connector`].

mod receiver;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::{Boxed, Io, Socket};
use thalweg_protocol::control::{Message, Request};
use thalweg_protocol::wire::Reader;
use thalweg_runtime::run_blocking;
use thalweg_security::client::{AuthenticationFailure, Step};

use self::receiver::Receiver;
use crate::LogLimiter;
use crate::bounds::{LOGIN_BYTES_MAX, PEER_FRAME_BYTES_MAX};
use crate::connector::{Connector, Target};
use crate::endpoint::Endpoint;
use crate::lookup::look_up;
use crate::transport::Transport;

/// The ApiVersions response header never has tagged fields, because the client may not know the broker's versions.
const API_VERSIONS: i16 = 18;

/// Rate-limits connection errors per endpoint, across all shards.
static LOG_LIMITER: LogLimiter = LogLimiter::new();

/// A connection to another broker. Drop it after any error.
pub struct Peer {
    io: Io,
    connector: Arc<Connector>,
    at: Endpoint,
    transport: Transport,
    receiver: Receiver,
    client_id: String,
    correlation_id: i32,
    timeout: Duration,
    /// When this broker must re-authenticate.
    reauthenticate_at: Option<Monotonic>,
}

impl Peer {
    /// # Errors
    /// If the connection is not established within `timeout`, which also applies to every request, or authentication fails.
    pub async fn connect(
        io: &Io,
        connector: &Arc<Connector>,
        at: &Endpoint,
        client_id: &str,
        timeout: Duration,
    ) -> io::Result<Peer> {
        let connected = async {
            let mut peer = Peer {
                io: io.clone(),
                connector: Arc::clone(connector),
                at: at.clone(),
                transport: connector.open(connect_socket(io, at).await?, &at.host).await?,
                receiver: Receiver::default(),
                client_id: client_id.to_owned(),
                correlation_id: 0,
                timeout,
                reauthenticate_at: None,
            };
            peer.log_in().await?;
            Ok(peer)
        };
        let connected = io.timeout(timeout, connected).await.map_err(|_elapsed| timed_out())?;
        connected.map_err(|error| explained(io, connector.target, at, error))
    }

    /// Sets the timeout of later requests.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Authenticates with SASL, if the listener requires it.
    fn log_in(&mut self) -> Boxed<'_, io::Result<()>> {
        Box::pin(async move {
            let Some((mut login, mut frame)) = self.connector.begin_login(&self.client_id)? else {
                return Ok(());
            };
            loop {
                self.transport.send_counting(vec![frame.into()], |_| ()).await?;
                let response = self.receive(LOGIN_BYTES_MAX).await?;
                // The other broker chooses the SCRAM iteration count, so this step can take long.
                let compute = move || {
                    let step = login.handle_response(&response);
                    (login, step)
                };
                let step;
                (login, step) = run_blocking("login", compute).await?;
                match step? {
                    Step::Send(next) => frame = next,
                    Step::Done(lifetime) => {
                        // Like Kafka's clients, re-authenticate before the session expires.
                        self.reauthenticate_at =
                            lifetime.map(|lifetime| self.io.now().after(lifetime.mul_f32(0.85)));
                        return Ok(());
                    }
                }
            }
        })
    }

    /// Sends an inter-broker or controller request and returns its response.
    ///
    /// # Errors
    /// If the connection fails, the request times out or the response is malformed.
    pub async fn request<R: Request>(&mut self, request: &R) -> io::Result<R::Response> {
        let mut body = BytesMut::new();
        request.encode(&mut body).map_err(|error| invalid(&error))?;
        let response = self.exchange(R::API_KEY, R::VERSION, &body).await?;
        R::Response::decode(&response).map_err(|error| invalid(&error))
    }

    /// Sends a request of the client protocol. `version` must be a flexible version.
    ///
    /// # Errors
    /// The same as for [`request`](Self::request).
    pub async fn client_request<A: Decodable>(
        &mut self,
        api_key: i16,
        version: i16,
        request: &impl Encodable,
    ) -> io::Result<A> {
        self.client_request_as(api_key, (version, version), request).await
    }

    /// As [`client_request`](Self::client_request), for a `version` that the codec lacks and that has the fields of `layout`.
    ///
    /// # Errors
    /// The same as for [`request`](Self::request).
    pub async fn client_request_as<A: Decodable>(
        &mut self,
        api_key: i16,
        (version, layout): (i16, i16),
        request: &impl Encodable,
    ) -> io::Result<A> {
        let mut body = BytesMut::new();
        request.encode(&mut body, layout).map_err(|error| invalid(&format!("{error:#}")))?;
        let mut response = self.exchange(api_key, version, &body).await?;
        A::decode(&mut response, layout).map_err(|error| invalid(&format!("{error:#}")))
    }

    async fn exchange(&mut self, api_key: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
        if self.reauthenticate_at.is_some_and(|end| self.io.now() >= end) {
            let (io, timeout) = (self.io.clone(), self.timeout);
            let again = io.timeout(timeout, self.log_in()).await.map_err(|_elapsed| timed_out())?;
            again.map_err(|error| explained(&io, self.connector.target, &self.at, error))?;
        }
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let mut frame = BytesMut::with_capacity(body.len() + self.client_id.len() + 16);
        frame.put_i32(0);
        frame.put_i16(api_key);
        frame.put_i16(version);
        frame.put_i32(self.correlation_id);
        frame.put_i16(i16::try_from(self.client_id.len()).unwrap_or(0));
        frame.put_slice(self.client_id.as_bytes());
        frame.put_u8(0);
        frame.put_slice(body);
        let length = i32::try_from(frame.len() - 4).map_err(|error| invalid(&error))?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let (io, timeout) = (self.io.clone(), self.timeout);
        let exchanged = async {
            self.transport.send_counting(vec![frame.freeze()], |_| ()).await?;
            self.receive(PEER_FRAME_BYTES_MAX).await
        };
        let response = io.timeout(timeout, exchanged).await.map_err(|_elapsed| timed_out())?;
        let response =
            response.map_err(|error| explained(&self.io, self.connector.target, &self.at, error))?;
        let mut reader = Reader::new(&response, true);
        let correlation_id = reader.i32().map_err(|error| invalid(&error))?;
        if api_key != API_VERSIONS {
            reader.skip_tags().map_err(|error| invalid(&error))?;
        }
        if correlation_id != self.correlation_id {
            return Err(invalid(&format!(
                "received a response with the unexpected correlation id {correlation_id}"
            )));
        }
        let body_at = reader.position();
        Ok(response.slice(body_at..))
    }

    async fn receive(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        let transport = &self.transport;
        self.receiver.receive(bytes_max, async |buffer, room| transport.recv(buffer, room).await).await
    }
}

async fn connect_socket(io: &Io, at: &Endpoint) -> io::Result<Socket> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in look_up(&at.host, at.port).await? {
        match io.connect(address).await {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Explains a TLS or SASL failure in terms of broker settings, and logs it. Callers retry, so the line is rate-limited.
fn explained(io: &Io, target: Target, at: &Endpoint, error: io::Error) -> io::Error {
    let refusal = match AuthenticationFailure::within(AuthenticationFailure::explained(error)) {
        Ok(refusal) => refusal,
        Err(other) => return other,
    };
    let why = with_brokers_settings(&refusal.message, target);
    if LOG_LIMITER.due(format!("{}:{}", at.host, at.port), io.now()).is_some() {
        tracing::warn!("Connection to the {} at {}:{} failed: {why}", target.name, at.host, at.port);
    }
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// Replaces the names of client settings in `message` with the equivalent broker settings.
fn with_brokers_settings(message: &str, target: Target) -> String {
    message
        .replace("sasl.mechanism", target.mechanism_key)
        .replace("security.protocol", "listener.security.protocol.map")
}

fn timed_out() -> io::Error {
    io::ErrorKind::TimedOut.into()
}

fn invalid(what: &impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connector::{BROKER, CONTROLLER};

    #[test]
    fn a_security_error_names_broker_settings() {
        let explanation =
            with_brokers_settings("not enabled (see sasl.mechanism); set security.protocol", BROKER);
        let expected =
            "not enabled (see sasl.mechanism.inter.broker.protocol); set listener.security.protocol.map";
        assert_eq!(explanation, expected);
        assert_eq!(with_brokers_settings("sasl.mechanism", CONTROLLER), "sasl.mechanism.controller.protocol");
    }
}
