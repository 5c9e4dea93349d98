//! A connection to another broker, which is asked one thing at a time. It is secured as the brokers' listener has it.

mod receiver;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable};
use thalweg_engine::io::Monotonic;
use thalweg_engine::reactor::{Io, Socket};
use thalweg_protocol::control::{Message, Request};
use thalweg_protocol::wire::Reader;
use thalweg_runtime::run_blocking;
use thalweg_security::client::{Refusal, Step};

use self::receiver::Receiver;
use crate::LogLimiter;
use crate::bounds::{LOGIN_BYTES_MAX, PEER_FRAME_BYTES_MAX};
use crate::connector::Connector;
use crate::endpoint::Endpoint;
use crate::lookup::look_up;
use crate::transport::Transport;

/// Its answers never have tags in their header: who asks may not know the version.
const API_VERSIONS: i16 = 18;

/// Those of all shards, by broker.
static LOG_LIMITER: LogLimiter = LogLimiter::new();

/// See the module. After an error it is of no use.
pub struct Peer {
    io: Io,
    connector: Arc<Connector>,
    at: Endpoint,
    transport: Transport,
    receiver: Receiver,
    client_id: String,
    correlation_id: i32,
    patience: Duration,
    /// From then on it has to say again who this broker is.
    login_ends: Option<Monotonic>,
}

impl Peer {
    /// # Errors
    /// When nobody answers there within `patience`, which also bounds every question, or this broker is refused.
    pub async fn connect(
        io: &Io,
        connector: &Arc<Connector>,
        at: &Endpoint,
        client_id: &str,
        patience: Duration,
    ) -> io::Result<Peer> {
        let connected = async {
            let mut peer = Peer {
                io: io.clone(),
                connector: Arc::clone(connector),
                at: at.clone(),
                transport: connector.open(reach(io, at).await?, &at.host).await?,
                receiver: Receiver::default(),
                client_id: client_id.to_owned(),
                correlation_id: 0,
                patience,
                login_ends: None,
            };
            peer.log_in().await?;
            Ok(peer)
        };
        let connected = io.timeout(patience, connected).await.map_err(|_elapsed| late())?;
        connected.map_err(|error| explained(io, at, error))
    }

    /// Says who this broker is, where the listener asks for it.
    async fn log_in(&mut self) -> io::Result<()> {
        let Some((mut login, mut frame)) = self.connector.begin_login(&self.client_id)? else {
            return Ok(());
        };
        loop {
            self.transport.send_counting(vec![frame.into()], |_| ()).await?;
            let answer = self.receive(LOGIN_BYTES_MAX).await?;
            // The other side says how long it takes to prove that a password is known.
            let reckon = move || {
                let step = login.answer(&answer);
                (login, step)
            };
            let step;
            (login, step) = run_blocking("login", reckon).await?;
            match step? {
                Step::Send(next) => frame = next,
                Step::Done(lifetime) => {
                    // As Kafka's clients, a while before it ends.
                    self.login_ends = lifetime.map(|lifetime| self.io.now().after(lifetime.mul_f32(0.85)));
                    return Ok(());
                }
            }
        }
    }

    /// Asks what only brokers and controllers ask each other.
    ///
    /// # Errors
    /// When the connection breaks, or the answer is none.
    pub async fn ask<R: Request>(&mut self, request: &R) -> io::Result<R::Response> {
        let mut body = BytesMut::new();
        request.encode(&mut body).map_err(|error| invalid(&error))?;
        let answer = self.exchange(R::API_KEY, R::VERSION, &body).await?;
        R::Response::decode(&answer).map_err(|error| invalid(&error))
    }

    /// Asks as a client would, in a version with tagged fields.
    ///
    /// # Errors
    /// As [`ask`](Self::ask).
    pub async fn ask_as_client<A: Decodable>(
        &mut self,
        api_key: i16,
        version: i16,
        request: &impl Encodable,
    ) -> io::Result<A> {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).map_err(|error| invalid(&format!("{error:#}")))?;
        let mut answer = self.exchange(api_key, version, &body).await?;
        A::decode(&mut answer, version).map_err(|error| invalid(&format!("{error:#}")))
    }

    async fn exchange(&mut self, api_key: i16, version: i16, body: &[u8]) -> io::Result<Bytes> {
        if self.login_ends.is_some_and(|end| self.io.now() >= end) {
            let (io, patience) = (self.io.clone(), self.patience);
            let again = io.timeout(patience, self.log_in()).await.map_err(|_elapsed| late())?;
            again.map_err(|error| explained(&io, &self.at, error))?;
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
        let (io, patience) = (self.io.clone(), self.patience);
        let answered = async {
            self.transport.send_counting(vec![frame.freeze()], |_| ()).await?;
            self.receive(PEER_FRAME_BYTES_MAX).await
        };
        let answer = io.timeout(patience, answered).await.map_err(|_elapsed| late())?;
        let answer = answer.map_err(|error| explained(&self.io, &self.at, error))?;
        let mut reader = Reader::new(&answer, true);
        let correlation_id = reader.i32().map_err(|error| invalid(&error))?;
        if api_key != API_VERSIONS {
            reader.skip_tags().map_err(|error| invalid(&error))?;
        }
        if correlation_id != self.correlation_id {
            return Err(invalid(&format!("an answer to question {correlation_id}")));
        }
        let body_at = reader.position();
        Ok(answer.slice(body_at..))
    }

    async fn receive(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        let transport = &self.transport;
        self.receiver.receive(bytes_max, async |buffer, room| transport.recv(buffer, room).await).await
    }
}

async fn reach(io: &Io, at: &Endpoint) -> io::Result<Socket> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in look_up(&at.host, at.port).await? {
        match io.connect(address).await {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// What an error means to whoever set up the brokers. That this one is refused is in the log, once a minute: whoever asks tries
/// again.
fn explained(io: &Io, at: &Endpoint, error: io::Error) -> io::Error {
    let refusal = match Refusal::within(Refusal::explained(error)) {
        Ok(refusal) => refusal,
        Err(other) => return other,
    };
    let why = with_brokers_settings(&refusal.message);
    if LOG_LIMITER.due(format!("{}:{}", at.host, at.port), io.now()).is_some() {
        tracing::warn!("The broker at {}:{} and this one do not come together: {why}", at.host, at.port);
    }
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// Clients have other names for some settings.
fn with_brokers_settings(message: &str) -> String {
    message
        .replace("sasl.mechanism", "sasl.mechanism.inter.broker.protocol")
        .replace("security.protocol", "listener.security.protocol.map")
}

fn late() -> io::Error {
    io::ErrorKind::TimedOut.into()
}

fn invalid(what: &impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_settings_of_brokers() {
        let told = with_brokers_settings("not enabled (see sasl.mechanism); set security.protocol");
        let expected =
            "not enabled (see sasl.mechanism.inter.broker.protocol); set listener.security.protocol.map";
        assert_eq!(told, expected);
    }
}
