//! A minimal HTTP/1.1 server for scrapers, probes and browsers: one request per connection.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use httparse::{EMPTY_HEADER, Request, Status};
use percent_encoding::percent_decode_str;
use thalweg_balance::stop::StopRequest;

use crate::bounds::{HTTP_HEAD_BYTES_MAX, HTTP_HEADERS_MAX, HTTP_TIMEOUT};
use crate::exposition::CONTENT_TYPE;
use crate::host::Hosts;
use crate::view::{Source, View};
use crate::{balancer, families, health, in_sync, status};

/// The status page. It polls `/status.json`.
const PAGE: &str = include_str!("page.html");

const TEXT: &str = "text/plain; charset=utf-8";

const FOREIGN_HOST: &str = "metrics.listener is on loopback, so the Host header must be localhost, an IP address or the host of that setting\n";

const NOT_LOCAL: &str = "/may-stop asks for no login, so only programs on the broker's machine may use it. Elsewhere, run thalweg may-stop\n";

/// An HTTP response.
#[derive(Debug, PartialEq, Eq)]
pub struct Response {
    pub status: &'static str,
    pub content_type: &'static str,
    pub body: String,
}

impl Response {
    fn text(status: &'static str, body: impl Into<String>) -> Response {
        Response { status, content_type: TEXT, body: body.into() }
    }
}

/// Serves one request. A client that takes longer than [`HTTP_TIMEOUT`] to send it, or to read the response,
/// is disconnected.
///
/// # Errors
/// If recv(2) or send(2) fails. The error needs no handling.
pub(crate) fn serve(mut stream: &TcpStream, source: &Source, hosts: &Hosts) -> io::Result<()> {
    let deadline = Instant::now() + HTTP_TIMEOUT;
    let (mut head, mut length) = ([0; HTTP_HEAD_BYTES_MAX], 0);
    loop {
        stream.set_read_timeout(Some(left(deadline)?))?;
        length += match stream.read(&mut head[length..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => bytes,
        };
        let mut headers = [EMPTY_HEADER; HTTP_HEADERS_MAX];
        let mut request = Request::new(&mut headers);
        let parsed = request.parse(&head[..length]);
        let target = request.path.unwrap_or_default();
        let response = match parsed {
            Ok(Status::Partial) if length < head.len() => continue,
            Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                Response::text("431 Request Header Fields Too Large", "request headers are too large\n")
            }
            Err(error) => Response::text("400 Bad Request", format!("{error}\n")),
            Ok(_) if !hosts.admit(request.headers) => Response::text("403 Forbidden", FOREIGN_HOST),
            Ok(_) if target.split('?').next() == Some("/may-stop") => {
                let is_local = stream.peer_addr()?.ip().to_canonical().is_loopback();
                let is_from_page =
                    request.headers.iter().any(|header| header.name.eq_ignore_ascii_case("origin"));
                match request.method {
                    Some("POST") if is_local && !is_from_page => may_stop(source, target),
                    Some("POST") => Response::text("403 Forbidden", NOT_LOCAL),
                    _ => Response::text(
                        "405 Method Not Allowed",
                        "use POST, because a yes takes the cluster's one permit to stop\n",
                    ),
                }
            }
            Ok(_) if matches!(request.method, Some("GET" | "HEAD")) => {
                respond(source, target.split('?').next().unwrap_or_default())
            }
            Ok(_) => Response::text("405 Method Not Allowed", "only GET and HEAD are supported\n"),
        };
        return send(stream, &response, request.method != Some("HEAD"));
    }
}

/// Asks the controller whether this broker may stop. Whatever is not a yes has status 503.
fn may_stop(source: &Source, target: &str) -> Response {
    let mut request = StopRequest::default();
    for parameter in target.split_once('?').into_iter().flat_map(|(_, query)| query.split('&')) {
        match parameter.strip_prefix("caller=") {
            Some(name) => request.caller = Some(percent_decode_str(name).decode_utf8_lossy().into_owned()),
            None if parameter == "keeps-etcd" => request.keeps_etcd = true,
            None => {
                return Response::text(
                    "400 Bad Request",
                    "the only parameters are caller=NAME and keeps-etcd\n",
                );
            }
        }
    }
    if let Err(fault) = request.validate() {
        return Response::text("400 Bad Request", fault + "\n");
    }
    let no = |why: &str| Response::text("503 Service Unavailable", format!("no: {why}\n"));
    let Some(shard) = source.shards.first().filter(|_| source.is_serving()) else {
        return no("The broker is starting or shutting down.");
    };
    match shard.stop_requests.ask(request) {
        Ok(Some(response)) => {
            let status = if response.refusal.is_none() { "200 OK" } else { "503 Service Unavailable" };
            Response::text(status, balancer::stop_text(&source.metadata.snapshot(), &response))
        }
        Ok(None) => no("This cluster's controller gives no permits. Run thalweg may-stop --without-permit."),
        Err(error) => no(&format!("The controller cannot tell: {error}")),
    }
}

/// The response to a GET.
pub fn respond(source: &Source, path: &str) -> Response {
    respond_with(source, || source.view(), path)
}

/// Like [`respond`], but `view` is called only for the paths that need data from the shards.
pub(crate) fn respond_with<'a>(source: &Source, view: impl FnOnce() -> View<'a>, path: &str) -> Response {
    match path {
        "/" => Response { status: "200 OK", content_type: "text/html; charset=utf-8", body: PAGE.to_owned() },
        "/status.json" => {
            source.demand_lag();
            source.demand_reassignments();
            source.demand_overview();
            let body = status::write(&view());
            Response { status: "200 OK", content_type: "application/json", body }
        }
        "/metrics" => {
            source.demand_lag();
            Response { status: "200 OK", content_type: CONTENT_TYPE, body: families::write(&view()) }
        }
        "/healthz" => match health::problems(&view()) {
            problems if problems.is_empty() => Response::text("200 OK", "ok\n"),
            problems => Response::text("503 Service Unavailable", problems.join("\n") + "\n"),
        },
        "/readyz" | "/readyz/in-sync" if source.is_serving() => {
            let obstacle = || {
                let view = view();
                let stuck = health::stuck_shards(&view).next();
                stuck.or_else(|| (path != "/readyz").then(|| in_sync::obstacle(&view))?)
            };
            match source.not_ready().or_else(obstacle) {
                None => Response::text("200 OK", "ok\n"),
                Some(why) => Response::text("503 Service Unavailable", why + "\n"),
            }
        }
        "/readyz" | "/readyz/in-sync" => {
            Response::text("503 Service Unavailable", "the broker is starting or shutting down\n")
        }
        _ => Response::text("404 Not Found", "not found; try /, /metrics, /healthz or /readyz\n"),
    }
}

fn send(mut stream: &TcpStream, response: &Response, with_body: bool) -> io::Result<()> {
    let deadline = Instant::now() + HTTP_TIMEOUT;
    let Response { status, content_type, body } = response;
    let mut bytes = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\nCache-Control: no-store\r\n\
         X-Content-Type-Options: nosniff\r\nConnection: close\r\n\r\n",
        body.len()
    );
    if with_body {
        bytes.push_str(body);
    }
    let mut rest = bytes.as_bytes();
    while !rest.is_empty() {
        stream.set_write_timeout(Some(left(deadline)?))?;
        match stream.write(rest)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            taken => rest = &rest[taken..],
        }
    }
    Ok(())
}

fn left(deadline: Instant) -> io::Result<std::time::Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(left) }
}
