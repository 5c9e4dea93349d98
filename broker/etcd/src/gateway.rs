//! Calls to one member's JSON gateway: the connection, TLS and the login.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rustls::ClientConfig;
use thalweg_config::EtcdConfig;
use thalweg_engine_core::reactor::Io;
use thalweg_net::{Transport, connect_tls, look_up};
use thalweg_security::client::{SettingError, TlsOptions};

use crate::error::Failure;
use crate::http::Response;
use crate::message::{self, Login};

const RECEIVE_BYTES: usize = 16 << 10;

/// An etcd cluster, and what all connections to it share.
pub(crate) struct Endpoints {
    io: Io,
    pub config: EtcdConfig,
    tls: Option<Arc<ClientConfig>>,
    /// The token of the last login. Every member accepts it.
    token: RefCell<Option<String>>,
}

/// One address of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    host: String,
    pub address: SocketAddr,
}

impl Endpoints {
    pub(crate) fn new(io: &Io, config: &EtcdConfig) -> Result<Endpoints, SettingError> {
        let tls = config.tls.as_ref().map(TlsOptions::config).transpose()?.map(Arc::new);
        Ok(Endpoints { io: io.clone(), config: config.clone(), tls, token: RefCell::default() })
    }

    /// Makes the next call log in.
    pub(crate) fn forget_token(&self) {
        self.token.take();
    }

    /// All addresses of the endpoints that can be resolved. They are resolved each time, because a replaced member has a new one.
    pub(crate) async fn members(&self) -> Result<Vec<Member>, Failure> {
        let (mut members, mut unresolved) = (Vec::new(), String::new());
        for (host, port) in &self.config.endpoints {
            match look_up(host, *port).await {
                Ok(found) => {
                    members.extend(found.into_iter().map(|address| Member { host: host.clone(), address }))
                }
                Err(error) => unresolved = format!("unable to resolve {host}: {error}"),
            }
        }
        if members.is_empty() { Err(Failure::Unavailable(unresolved)) } else { Ok(members) }
    }
}

/// A connection to a member. It is opened by the first call, and closed when one does not complete.
pub(crate) struct Gateway<'a> {
    endpoints: &'a Endpoints,
    member: &'a Member,
    /// The timeout of each exchange.
    pub timeout: Duration,
    idle: Option<Transport>,
}

impl<'a> Gateway<'a> {
    pub(crate) fn new(endpoints: &'a Endpoints, member: &'a Member, timeout: Duration) -> Gateway<'a> {
        Gateway { endpoints, member, timeout, idle: None }
    }

    /// Posts `json` to `/v3/METHOD`, and returns the response's body. It logs in where that is needed.
    pub(crate) async fn call(&mut self, method: &str, json: &str) -> Result<BytesMut, Failure> {
        if self.endpoints.token.borrow().is_some() {
            match self.exchange(method, json).await {
                Err(Failure::Token(_)) => {}
                outcome => return outcome,
            }
        }
        self.log_in().await?;
        self.exchange(method, json).await
    }

    /// Gets a page that etcd serves beside the gateway, such as `/metrics`.
    pub(crate) async fn get(&mut self, path: &str) -> Result<BytesMut, Failure> {
        self.exchange(path, "").await
    }

    /// Gets a new token, if there is a login.
    pub(crate) async fn log_in(&mut self) -> Result<(), Failure> {
        let Some((name, password)) = &self.endpoints.config.login else { return Ok(()) };
        let json = serde_json::json!({"name": name, "password": password.0}).to_string();
        let Login { token } = message::decode(&self.exchange(AUTHENTICATE, &json).await?)?;
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Failure::malformed("its token cannot be sent in a header"));
        }
        self.endpoints.token.replace(Some(token));
        Ok(())
    }

    async fn exchange(&mut self, method: &str, json: &str) -> Result<BytesMut, Failure> {
        let (io, timeout) = (&self.endpoints.io, self.timeout);
        let exchange = async {
            let mut stream = self.open(method, json).await?;
            while !stream.response.is_complete() {
                stream.receive().await?;
            }
            let is_reusable = !stream.response.closes && stream.received.is_empty();
            self.idle = is_reusable.then_some(stream.socket);
            Ok(stream.response.body)
        };
        within(io, timeout, Box::pin(exchange)).await
    }

    /// Sends a request, and waits without a timeout until its response begins with success.
    pub(crate) async fn open(&mut self, method: &str, json: &str) -> Result<Stream, Failure> {
        let may_need_tls = self.idle.is_none() && self.endpoints.tls.is_none();
        let socket = match self.idle.take() {
            Some(socket) => socket,
            None => self.connect().await?,
        };
        socket.send_counting(vec![self.request(method, json)], |_| ()).await?;
        let mut stream = Stream { socket, received: BytesMut::new(), response: Response::default() };
        stream.receive().await.map_err(|failure| match may_need_tls {
            true => {
                Failure::Unavailable(format!("{failure}. If etcd uses TLS, etcd.endpoints needs https://"))
            }
            false => failure,
        })?;
        while stream.response.status != 200 && !stream.response.is_complete() {
            stream.receive().await?;
        }
        match stream.response.status {
            200 => Ok(stream),
            404 if !stream.response.body.starts_with(b"{") => Err(Failure::Unavailable(
                "HTTP 404: no JSON gateway is there. Name etcd's client port; with --config-file, etcd 3.4 needs enable-grpc-gateway: true".to_owned(),
            )),
            413 => Err(Failure::TooLarge("HTTP 413: the request is too large for a proxy".to_owned())),
            status if stream.response.body.is_empty() => Err(Failure::Unavailable(format!("HTTP {status}"))),
            _ => Err(message::decode_error(&stream.response.body)),
        }
    }

    fn request(&self, method: &str, json: &str) -> Bytes {
        let token = self.endpoints.token.borrow();
        let token = token
            .as_ref()
            .filter(|_| method != AUTHENTICATE)
            .map(|token| format!("Authorization: {token}\r\n"));
        let Member { host, address } = self.member;
        let host =
            if host.contains(':') { address.to_string() } else { format!("{host}:{}", address.port()) };
        let start = if method.starts_with('/') { "GET " } else { "POST /v3/" };
        // With `Hasleader`, a member without a quorum fails requests and ends watches, instead of staying silent.
        let request = format!(
            "{start}{method} HTTP/1.1\r\nHost: {host}\r\nGrpc-Metadata-Hasleader: true\r\n{}Content-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{json}",
            token.unwrap_or_default(),
            json.len()
        );
        request.into()
    }

    async fn connect(&self) -> Result<Transport, Failure> {
        let socket = self.endpoints.io.connect(self.member.address).await?;
        let Some(tls) = &self.endpoints.tls else { return Ok(Transport::Plain(socket)) };
        connect_tls(socket, Arc::clone(tls), &self.member.host).await.map_err(|error| match error.kind() {
            // A failure of TLS itself, which names its fix.
            ErrorKind::PermissionDenied => error.into(),
            _ => Failure::Unavailable(format!(
                "{error}. If etcd does not use TLS, etcd.endpoints needs http://"
            )),
        })
    }
}

const AUTHENTICATE: &str = "auth/authenticate";

pub(crate) async fn within<T>(
    io: &Io,
    timeout: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    io.timeout(timeout, work)
        .await
        .map_err(|_elapsed| Failure::Unavailable(format!("no response in {timeout:?}")))?
}

/// A response that is arriving. Drop it after a call was cancelled, which may have lost bytes.
pub(crate) struct Stream {
    socket: Transport,
    received: BytesMut,
    response: Response,
}

impl Stream {
    pub(crate) async fn next_line(&mut self) -> Result<BytesMut, Failure> {
        loop {
            match self.response.take_line() {
                Some(line) => return Ok(line),
                None if self.response.is_complete() => {
                    return Err(Failure::Unavailable("the server ended the stream".to_owned()));
                }
                None => self.receive().await?,
            }
        }
    }

    async fn receive(&mut self) -> Result<(), Failure> {
        let mut buffer = std::mem::take(&mut self.received);
        buffer.reserve(RECEIVE_BYTES);
        let (received, buffer) = self.socket.recv(buffer, RECEIVE_BYTES).await;
        self.received = buffer;
        match received? {
            0 => Err(Failure::Unavailable("the server closed the connection".to_owned())),
            _ => self.response.decode(&mut self.received),
        }
    }
}
