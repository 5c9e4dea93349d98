//! Calls to one member's JSON gateway: the connection, TLS and the login.
//!
//! Invariant: a response from another etcd cluster than the session's is a failure. Each one is checked, because behind a load
//! balancer any connection may reach a stray member.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use thalweg_engine_core::reactor::Io;
use thalweg_net::{Transport, connect_tls};

use crate::bounds::CONNECTIONS_PAST_STRAY_MAX;
use crate::endpoints::{Endpoints, Token};
use crate::error::Failure;
use crate::http::Response;
use crate::key::Keys;
use crate::message::{self, Login, Span};
use crate::names::Member;
use crate::sighting::{Content, Sighting};

const RECEIVE_BYTES: usize = 16 << 10;

/// A connection to a member. It is opened by the first call, and closed when one does not complete.
pub(crate) struct Gateway<'a> {
    endpoints: &'a Endpoints,
    member: &'a Member,
    /// The timeout of each exchange.
    pub timeout: Duration,
    /// The etcd cluster that must respond.
    etcd_id: Option<u64>,
    token: Rc<RefCell<Token>>,
    idle: Option<Transport>,
}

impl<'a> Gateway<'a> {
    pub(crate) fn new(endpoints: &'a Endpoints, member: &'a Member, timeout: Duration) -> Gateway<'a> {
        let (etcd_id, token) = (endpoints.etcd_id.get(), Rc::clone(&endpoints.token));
        Gateway { endpoints, member, timeout, etcd_id, token, idle: None }
    }

    /// A connection that accepts any etcd cluster, and so has a token of its own.
    pub(crate) fn to_any_cluster(
        endpoints: &'a Endpoints,
        member: &'a Member,
        timeout: Duration,
    ) -> Gateway<'a> {
        Gateway { endpoints, member, timeout, etcd_id: None, token: Rc::default(), idle: None }
    }

    /// Another connection to the same address, with a copy of the token.
    pub(crate) fn sibling(&self) -> Gateway<'a> {
        Gateway { token: Rc::new(RefCell::clone(&self.token)), idle: None, ..*self }
    }

    /// Posts `json` to `/v3/METHOD`, and returns the response's body. It logs in where that is needed.
    pub(crate) async fn call(&mut self, method: &str, json: &str) -> Result<BytesMut, Failure> {
        if *self.token.borrow() != Token::Missing {
            match self.exchange(method, json).await {
                Err(failure) if failure.needs_login() => {}
                outcome => return outcome,
            }
        }
        self.log_in().await?;
        self.exchange(method, json).await
    }

    /// Asks which member responds, and what it has below the prefix. It needs a quorum.
    pub(crate) async fn identify(&mut self) -> Result<Sighting, Failure> {
        let counter = Span::one(&Keys(&self.endpoints.config.prefix).write_counter());
        let counter = message::decode(&self.call("kv/range", &counter.with("")).await?)?;
        Ok(Sighting::of(self.member.address, &counter))
    }

    /// Fails if `json` comes from another etcd cluster.
    pub(crate) fn check_origin(&self, json: &[u8]) -> Result<(), Failure> {
        match self.etcd_id.and_then(|expected| Some((message::cluster_id(json)?, expected))) {
            Some((found, expected)) if found != expected => {
                self.endpoints.strays.borrow_mut().entry(self.member.address).or_default();
                Err(Failure::Stray { found, expected, has_data: false })
            }
            _ => Ok(()),
        }
    }

    /// Gets a page that etcd serves beside the gateway, such as `/metrics`.
    pub(crate) async fn get(&mut self, path: &str) -> Result<BytesMut, Failure> {
        self.exchange(path, "").await
    }

    /// Gets a new token, if there is a login. Like etcd's own client, it goes on without one while authentication is not enabled.
    pub(crate) async fn log_in(&mut self) -> Result<(), Failure> {
        let Some((name, password)) = &self.endpoints.config.login else { return Ok(()) };
        let json = serde_json::json!({"name": name, "password": password.0}).to_string();
        let Login { token } = match self.exchange(AUTHENTICATE, &json).await {
            Err(Failure::Unavailable(why)) if why.contains("authentication is not enabled") => {
                self.token.replace(Token::Needless);
                return Ok(());
            }
            body => message::decode(&body?)?,
        };
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Failure::malformed("its token cannot be sent in a header"));
        }
        self.token.replace(Token::Granted(token));
        Ok(())
    }

    async fn exchange(&mut self, method: &str, json: &str) -> Result<BytesMut, Failure> {
        let (io, timeout) = (&self.endpoints.io, self.timeout);
        let exchange = async {
            let mut stream = self.open(method, json).await?;
            while !stream.response.is_complete() {
                stream.receive().await?;
            }
            self.check_origin(&stream.response.body)?;
            Ok(self.finish(stream).body)
        };
        within(io, timeout, Box::pin(exchange)).await
    }

    /// Keeps the connection of a complete response. Also after an error, so that a login and its call reach the same member.
    fn finish(&mut self, stream: Stream) -> Response {
        let is_reusable = !stream.response.closes && stream.received.is_empty();
        self.idle = is_reusable.then_some(stream.socket);
        stream.response
    }

    /// Sends a request, and waits without a timeout until its response begins with success.
    pub(crate) async fn open(&mut self, method: &str, json: &str) -> Result<Stream, Failure> {
        let is_first = self.idle.is_none();
        let socket = match self.idle.take() {
            Some(socket) => socket,
            None => self.connect_past_strays().await?,
        };
        socket.send_counting(vec![self.request(method, json)], |_| ()).await?;
        let mut stream = Stream { socket, received: BytesMut::new(), response: Response::default() };
        let has_tls = self.endpoints.config.tls.is_some();
        stream
            .receive()
            .await
            .map_err(|failure| if is_first { failure.of_first_request(has_tls) } else { failure })?;
        while stream.response.status != 200 && !stream.response.is_complete() {
            stream.receive().await?;
        }
        if stream.response.status == 200 {
            return Ok(stream);
        }
        let response = self.finish(stream);
        Err(self.failure_of(&response).for_login(self.endpoints.config.login.is_some()))
    }

    fn failure_of(&self, Response { status, body, .. }: &Response) -> Failure {
        match status {
            404 if !body.starts_with(b"{") => Failure::Unusable(
                "HTTP 404: no JSON gateway is there. Name etcd's client port; with --config-file, etcd 3.4 needs enable-grpc-gateway: true".to_owned(),
            ),
            413 => Failure::TooLarge("HTTP 413: the request is too large for a proxy".to_owned()),
            _ if body.is_empty() => Failure::Unavailable(format!("HTTP {status}")),
            503 if body.starts_with(b"{") && self.endpoints.config.tls.is_some() => {
                message::decode_error(body).behind_tls_gateway()
            }
            _ => message::decode_error(body),
        }
    }

    fn request(&self, method: &str, json: &str) -> Bytes {
        let token = match &*self.token.borrow() {
            Token::Granted(token) if method != AUTHENTICATE => format!("Authorization: {token}\r\n"),
            _ => String::new(),
        };
        let Member { host, address } = self.member;
        let host =
            if host.contains(':') { address.to_string() } else { format!("{host}:{}", address.port()) };
        let start = if method.starts_with('/') { "GET " } else { "POST /v3/" };
        // With `Hasleader`, a member without a quorum fails requests and ends watches, instead of staying silent.
        let request = format!(
            "{start}{method} HTTP/1.1\r\nHost: {host}\r\nGrpc-Metadata-Hasleader: true\r\n{token}Content-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{json}",
            json.len()
        );
        request.into()
    }

    /// At an address where a stray member has responded, a connection is tested before it is used. A session needs three at once,
    /// and a load balancer might give one of them to the stray every time.
    async fn connect_past_strays(&self) -> Result<Transport, Failure> {
        let (strays, address) = (&self.endpoints.strays, self.member.address);
        let Some(expected) = self.etcd_id.filter(|_| strays.borrow().contains_key(&address)) else {
            return self.connect().await;
        };
        let mut connections = 0;
        loop {
            let mut test = Gateway::to_any_cluster(self.endpoints, self.member, self.timeout);
            test.token.replace(strays.borrow_mut().insert(address, Token::Missing).unwrap_or_default());
            let Sighting { etcd_id: found, content, .. } = Box::pin(test.identify()).await?;
            if found == expected {
                return match test.idle {
                    Some(socket) => Ok(socket),
                    None => self.connect().await,
                };
            }
            strays.borrow_mut().insert(address, test.token.take());
            connections += 1;
            if connections == CONNECTIONS_PAST_STRAY_MAX {
                return Err(Failure::Stray { found, expected, has_data: content != Content::Nothing });
            }
        }
    }

    async fn connect(&self) -> Result<Transport, Failure> {
        let socket = self.endpoints.io.connect(self.member.address).await?;
        let Some(tls) = self.endpoints.tls() else { return Ok(Transport::Plain(socket)) };
        connect_tls(socket, tls, &self.member.host).await.map_err(|error| match error.kind() {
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
