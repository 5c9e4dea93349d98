//! Fetches OAuth keys and tokens from a file or an HTTP server. Both kinds of access block.

use std::path::PathBuf;
use std::time::Duration;

use ureq::unversioned::transport::{Connector, TcpConnector};
use ureq::{Agent, Body, http};

use crate::https::TlsConnector;
use crate::java_options::{JavaOptions, VARIABLE};
use crate::proxy::Proxies;
use crate::trust::TrustStore;

/// The system property with which Kafka 4 limits the URLs.
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";

/// The size limit of a file or response. Keys and tokens take a few kilobytes.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

/// The location that a `sasl.oauthbearer.*.url` setting names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    File(PathBuf),
    /// `http://` or `https://`.
    Web(String),
}

impl Location {
    /// # Errors
    /// If the URL is invalid. The message omits it, as it may contain a password.
    pub fn parse(url: &str) -> Result<Location, String> {
        Location::allowed(url, &JavaOptions::of_process())
    }

    fn allowed(url: &str, java: &JavaOptions) -> Result<Location, String> {
        if !java.allows(ALLOWED_URLS, url) {
            return Err(format!("the URL is not allowed by -D{ALLOWED_URLS} in {VARIABLE}"));
        }
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "file" => {
                // The host part of a file URL is ignored.
                let path =
                    rest.strip_prefix("//").map_or(Some(rest), |rest| rest.find('/').map(|at| &rest[at..]));
                let path = path.filter(|path| path.starts_with('/'));
                path.map(|path| Location::File(path.into()))
                    .ok_or_else(|| "a file URL must have the form file:///PATH".to_owned())
            }
            "http" | "https" if rest.len() > 2 && rest.starts_with("//") => Ok(Location::Web(url.to_owned())),
            _ => Err("the URL must begin with https://, http:// or file://".to_owned()),
        }
    }

    pub fn has_tls(&self) -> bool {
        matches!(self, Location::Web(url) if url.to_ascii_lowercase().starts_with("https:"))
    }

    /// Reads the file, or sends a GET request. An HTTPS server must have a certificate that `trusted` accepts.
    ///
    /// # Errors
    /// Why the content could not be read.
    pub fn read(&self, trusted: &TrustStore, timeouts: HttpTimeouts) -> Result<String, String> {
        match self {
            Location::File(path) => {
                std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
            }
            Location::Web(url) => Web::of_process(trusted, timeouts).get(url),
        }
    }

    /// Posts a form, and returns the response body.
    ///
    /// # Errors
    /// As [`read`](Self::read), and if the location is a file.
    pub fn post_form(
        &self,
        authorization: &str,
        form: &str,
        trusted: &TrustStore,
        timeouts: HttpTimeouts,
    ) -> Result<String, String> {
        let Location::Web(url) = self else { return Err("cannot send a request to a file URL".to_owned()) };
        let web = Web::of_process(trusted, timeouts);
        let request = web
            .agent
            .post(url)
            .header("Authorization", authorization)
            .header("Accept", "application/json")
            .content_type("application/x-www-form-urlencoded");
        web.text(url, request.send(form))
    }
}

/// The timeouts of an HTTP request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HttpTimeouts {
    pub connect: Duration,
    pub answer: Duration,
}

impl Default for HttpTimeouts {
    fn default() -> HttpTimeouts {
        HttpTimeouts { connect: Duration::from_secs(10), answer: Duration::from_secs(20) }
    }
}

/// An HTTP client that uses the proxies of a JVM.
struct Web {
    agent: Agent,
    proxies: Proxies,
}

impl Web {
    fn of_process(trusted: &TrustStore, timeouts: HttpTimeouts) -> Web {
        Web::new(Proxies(JavaOptions::of_process()), trusted, timeouts)
    }

    fn new(proxies: Proxies, trusted: &TrustStore, timeouts: HttpTimeouts) -> Web {
        // Without this, `ureq` would take a proxy from the environment.
        let config = Agent::config_builder()
            .proxy(None)
            .timeout_connect(Some(timeouts.connect))
            .timeout_global(Some(timeouts.connect + timeouts.answer));
        let tcp = ().chain(TcpConnector::default());
        let connector = tcp.chain(proxies.clone()).chain(TlsConnector(trusted.clone()));
        Web { agent: Agent::with_parts(config.build(), connector, proxies.clone()), proxies }
    }

    fn get(&self, url: &str) -> Result<String, String> {
        self.text(url, self.agent.get(url).call())
    }

    /// The body of the response from `url`. An error names the proxy, if there is one.
    fn text(&self, url: &str, answer: Result<http::Response<Body>, ureq::Error>) -> Result<String, String> {
        let body = answer.and_then(|answer| {
            answer.into_body().into_with_config().limit(RESPONSE_BYTES_MAX).read_to_string()
        });
        body.map_err(|error| match url.parse().ok().and_then(|url| self.proxies.select(&url).ok()?) {
            Some(proxy) => format!("{error} (through the proxy {proxy} of {VARIABLE})"),
            None => error.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn urls_are_read_as_java_reads_them() {
        let file = |path: &str| Ok(Location::File(path.into()));
        assert_eq!(Location::parse("file:///etc/keys.json"), file("/etc/keys.json"));
        assert_eq!(Location::parse("file:/etc/keys.json"), file("/etc/keys.json"));
        assert_eq!(Location::parse("FILE://localhost/etc/keys.json"), file("/etc/keys.json"));
        assert_eq!(
            Location::parse("https://a.example/keys"),
            Ok(Location::Web("https://a.example/keys".to_owned()))
        );
        for wrong in
            ["", "/etc/keys.json", "file://", "file://x", "file:keys", "https://", "ftp://a.example/keys"]
        {
            let error = Location::parse(wrong).unwrap_err();
            assert!(error.contains("file://"), "{wrong}: {error}");
        }
    }

    #[test]
    fn the_url_allowlist_is_enforced() {
        let java = JavaOptions(format!("-D{ALLOWED_URLS}=file:///a,file:///b"));
        assert!(Location::allowed("file:///b", &java).is_ok());
        assert!(Location::allowed("file:///c", &java).unwrap_err().contains(ALLOWED_URLS));
    }

    /// Starts a server that responds to one request. The thread returns the request that it received.
    fn serve(answer: &'static str) -> (Location, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/x", listener.local_addr().unwrap());
        let asked = std::thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let mut request = vec![0; 4096];
            let mut count = 0;
            while !String::from_utf8_lossy(&request[..count]).contains("\r\n\r\n") {
                count += client.read(&mut request[count..]).unwrap();
            }
            client.write_all(answer.as_bytes()).unwrap();
            String::from_utf8_lossy(&request[..count]).into_owned()
        });
        (Location::parse(&url).unwrap(), asked)
    }

    /// A stop and a continuation interrupt every read that has a timeout, without a signal handler.
    #[test]
    fn an_interrupted_read_does_not_fail_the_request() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let location = Location::parse(&format!("http://{}/x", listener.local_addr().unwrap())).unwrap();
        let read = std::thread::spawn(move || location.read(&TrustStore::default(), HttpTimeouts::default()));
        let (mut client, _) = listener.accept().unwrap();
        assert!(client.read(&mut [0; 4096]).unwrap() > 0);
        let pause = format!("sleep 0.1; kill -STOP {0}; sleep 0.1; kill -CONT {0}", std::process::id());
        assert!(std::process::Command::new("sh").args(["-c", &pause]).status().unwrap().success());
        client.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi").unwrap();
        assert_eq!(read.join().unwrap().as_deref(), Ok("hi"));
    }

    #[test]
    fn http_requests_are_sent_and_error_responses_are_reported() {
        let (location, asked) = serve("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi");
        assert_eq!(location.read(&TrustStore::default(), HttpTimeouts::default()).unwrap(), "hi");
        assert!(asked.join().unwrap().starts_with("GET /x HTTP/1.1\r\n"));
        let (location, asked) = serve("HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n");
        let refused = location
            .post_form("Basic secret", "a=b", &TrustStore::default(), HttpTimeouts::default())
            .unwrap_err();
        assert!(refused.contains("401") && !refused.contains("secret"), "{refused}");
        assert!(asked.join().unwrap().to_lowercase().contains("\r\nauthorization: basic secret\r\n"));
    }

    /// A client whose proxy for both schemes is on this port of the loopback interface.
    fn through(port: u16) -> Web {
        let proxies = Proxies(JavaOptions(format!("-DproxyHost=127.0.0.1 -DproxyPort={port}")));
        Web::new(proxies, &TrustStore::default(), HttpTimeouts::default())
    }

    fn read_head(client: &mut impl Read) -> String {
        let (mut head, mut byte) = (String::new(), [0]);
        while !head.ends_with("\r\n\r\n") {
            client.read_exact(&mut byte).unwrap();
            head.push(char::from(byte[0]));
        }
        head
    }

    #[test]
    fn a_proxy_gets_the_whole_url_of_each_http_request() {
        let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
        let web = through(proxy.local_addr().unwrap().port());
        let read = std::thread::spawn(move || web.get("http://login.invalid:81/keys?a=b"));
        for (line, response) in [
            (
                "GET http://login.invalid:81/keys?a=b ",
                "302 Found\r\nlocation: /new\r\ncontent-length: 0\r\n\r\n",
            ),
            ("GET http://login.invalid:81/new ", "200 OK\r\ncontent-length: 2\r\n\r\nhi"),
        ] {
            let (mut client, _) = proxy.accept().unwrap();
            let head = read_head(&mut client);
            assert!(head.starts_with(line), "{head}");
            client.write_all(format!("HTTP/1.1 {response}").as_bytes()).unwrap();
        }
        assert_eq!(read.join().unwrap().as_deref(), Ok("hi"));
    }

    #[test]
    fn https_goes_through_a_tunnel_and_a_refusal_names_the_proxy() {
        let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = |status: &str| {
            let web = through(proxy.local_addr().unwrap().port());
            let read = std::thread::spawn(move || web.get("https://login.invalid/keys"));
            let (mut client, _) = proxy.accept().unwrap();
            assert!(read_head(&mut client).starts_with("CONNECT login.invalid:443 HTTP/1.1\r\n"));
            client.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).unwrap();
            let mut first = [0];
            let count = client.read(&mut first).unwrap();
            drop(client);
            (first[..count].to_vec(), read.join().unwrap().unwrap_err())
        };
        assert_eq!(connect("200 OK").0, [22], "the type of a TLS handshake record");
        let (sent, error) = connect("403 Forbidden");
        assert!(
            sent.is_empty() && error.contains("403") && error.contains("proxy http://127.0.0.1:"),
            "{error}"
        );
    }
}
