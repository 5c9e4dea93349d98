//! The HTTP proxy that Java's system properties name, for requests to an identity provider. As in a JVM, the variables
//! `http_proxy` and `https_proxy` have no effect.
//!
//! `ureq`'s own proxy support cannot choose by scheme after a redirect. So [`Proxies`] resolves a proxied URL to the
//! proxy's address, and then speaks to the proxy (RFC 9112).

use std::io;

use ureq::Error;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{Buffers, ConnectionDetails, Connector, NextTimeout, Transport};

use crate::java_options::{JavaOptions, VARIABLE};

/// The hosts that Java reaches directly, unless `http.nonProxyHosts` is empty.
const LOOPBACK: &str = "localhost|127.*|[::1]|0.0.0.0|[::0]";

/// The most headers in a proxy's response to CONNECT.
const HEADERS_MAX: usize = 64;

/// The proxy settings of a JVM.
#[derive(Clone)]
pub struct Proxies(pub JavaOptions);

/// Omits the options, which may hold passwords.
impl std::fmt::Debug for Proxies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Proxies")
    }
}

impl Proxies {
    /// The proxy for `target`. None for a direct connection.
    ///
    /// # Errors
    /// If the properties name a proxy that cannot be used.
    pub fn select(&self, target: &Uri) -> io::Result<Option<Uri>> {
        let set = |name: &str| self.0.property(name).filter(|value| !value.is_empty());
        let (scheme, usual_port) = if is_https(target) { ("https", "443") } else { ("http", "80") };
        if self.is_exempt(target.host().unwrap_or_default()) {
            return Ok(None);
        }
        let prefixes = [format!("{scheme}.proxy"), "proxy".to_owned()];
        let named = prefixes.iter().find_map(|prefix| Some((prefix, set(&format!("{prefix}Host"))?)));
        let Some((prefix, host)) = named else {
            return match set("socksProxyHost") {
                None => Ok(None),
                Some(_) => Err(io::Error::other(format!(
                    "SOCKS is not supported. In {VARIABLE}, set -D{scheme}.proxyHost, or remove -DsocksProxyHost"
                ))),
            };
        };
        let port = set(&format!("{prefix}Port")).unwrap_or(usual_port);
        let host = host.trim_matches(['[', ']']);
        let url = if host.contains(':') {
            format!("http://[{host}]:{port}")
        } else {
            format!("http://{host}:{port}")
        };
        let proxy =
            url.parse::<Uri>().ok().filter(|proxy| proxy.port().is_some() && !host.contains(['/', '@']));
        proxy.map(Some).ok_or_else(|| {
            io::Error::other(format!(
                "in {VARIABLE}, -D{prefix}Host must be a host without a scheme or a login, and -D{prefix}Port a port"
            ))
        })
    }

    /// Whether `http.nonProxyHosts`, which applies to HTTPS too, has a pattern for `host`.
    fn is_exempt(&self, host: &str) -> bool {
        // No shell removes the quotes that are often written around the list.
        let listed = self.0.property("http.nonProxyHosts").map(|list| list.trim_matches(['"', '\'']));
        let (host, patterns) = (host.to_lowercase(), format!("{}|{LOOPBACK}", listed.unwrap_or_default()));
        let matches = |pattern: &str| match (
            pattern.starts_with('*'),
            pattern.ends_with('*'),
            pattern.trim_matches('*'),
        ) {
            (true, true, part) => host.contains(part),
            (true, false, end) => host.ends_with(end),
            (false, true, start) => host.starts_with(start),
            (false, false, whole) => host == whole,
        };
        listed != Some("") && patterns.to_lowercase().split('|').any(matches)
    }
}

fn is_https(target: &Uri) -> bool {
    target.scheme_str().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"))
}

impl Resolver for Proxies {
    fn resolve(
        &self,
        target: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        DefaultResolver::default().resolve(self.select(target)?.as_ref().unwrap_or(target), config, timeout)
    }
}

impl<In: Transport> Connector<In> for Proxies {
    type Out = Proxied<In>;

    fn connect(&self, details: &ConnectionDetails<'_>, tcp: Option<In>) -> Result<Option<Self::Out>, Error> {
        let (Some(mut tcp), target) = (tcp, details.uri) else { return Ok(None) };
        let (host, port) = (target.host().unwrap_or_default(), target.port_u16());
        let origin = match self.select(target)? {
            None => None,
            Some(_) if is_https(target) => {
                tunnel(&mut tcp, &format!("{host}:{}", port.unwrap_or(443)), details.timeout)?;
                None
            }
            Some(_) => {
                Some(port.map_or_else(|| format!("http://{host}"), |port| format!("http://{host}:{port}")))
            }
        };
        Ok(Some(Proxied { tcp, origin }))
    }
}

/// Asks the proxy for a tunnel to `address`, and consumes its response.
fn tunnel(tcp: &mut impl Transport, address: &str, timeout: NextTimeout) -> Result<(), Error> {
    let failed = |why: String| Err(Error::ConnectProxyFailed(why));
    send(tcp, format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes(), timeout)?;
    while tcp.await_input(timeout)? {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        match (response.parse(tcp.buffers().input()), response.code) {
            (Ok(httparse::Status::Partial), _) => {}
            (Ok(httparse::Status::Complete(length)), Some(200..=299)) => {
                tcp.buffers().input_consume(length);
                return Ok(());
            }
            (Ok(_), code) => return failed(format!("it responded with status {}", code.unwrap_or_default())),
            (Err(error), _) => return failed(format!("its response is not HTTP: {error}")),
        }
    }
    failed("it closed the connection".to_owned())
}

fn send(tcp: &mut impl Transport, bytes: &[u8], timeout: NextTimeout) -> Result<(), Error> {
    for chunk in bytes.chunks(tcp.buffers().output().len()) {
        tcp.buffers().output()[..chunk.len()].copy_from_slice(chunk);
        tcp.transmit_output(chunk.len(), timeout)?;
    }
    Ok(())
}

/// A connection for one request, which may lead through a proxy.
#[derive(Debug)]
pub struct Proxied<T> {
    tcp: T,
    /// The scheme and host that a proxy needs in front of the path, until the request line is sent.
    origin: Option<String>,
}

impl<T: Transport> Transport for Proxied<T> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.tcp.buffers()
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        let Some(origin) = self.origin.take() else { return self.tcp.transmit_output(amount, timeout) };
        let head = &self.tcp.buffers().output()[..amount];
        let (method, rest) = head.split_at(head.iter().position(|byte| *byte == b'/').unwrap_or(amount));
        let head = [method, origin.as_bytes(), rest].concat();
        send(&mut self.tcp, &head, timeout)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.tcp.await_input(timeout)
    }

    /// Keeps `ureq` from reusing the connection after a redirect.
    fn is_open(&mut self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(options: &str, url: &str) -> Result<String, String> {
        let proxy = Proxies(JavaOptions(options.to_owned())).select(&url.parse().unwrap());
        let shown = |proxy: Uri| proxy.authority().unwrap().to_string();
        proxy.map(|proxy| proxy.map_or("direct".to_owned(), shown)).map_err(|error| error.to_string())
    }

    #[test]
    fn each_scheme_has_its_own_proxy() {
        for (options, http, https) in [
            ("", "direct", "direct"),
            ("-Dhttp.proxyHost=a", "a:80", "direct"),
            ("-Dhttps.proxyHost=b -Dhttp.proxyPort=1", "direct", "b:443"),
            ("-Dhttp.proxyHost=::1 -Dhttp.proxyPort=1 -DproxyHost=c -DproxyPort=3", "[::1]:1", "c:3"),
        ] {
            let found = ["http://x.example", "https://x.example"].map(|url| selected(options, url).unwrap());
            assert_eq!(found, [http, https], "{options}");
        }
    }

    #[test]
    fn listed_hosts_and_loopback_are_reached_directly() {
        let is_direct = |list: &str, host: &str| {
            selected(&format!("-Dhttps.proxyHost=p {list}"), &format!("https://{host}:8/")).unwrap()
                == "direct"
        };
        let list = "-Dhttp.nonProxyHosts=*.Inner.example|10.*|one";
        for host in ["a.inner.EXAMPLE", "10.0.0.1", "one", "localhost", "127.0.0.2", "[::1]"] {
            assert!(is_direct(list, host), "{host}");
        }
        assert!(!is_direct(list, "one.example") && !is_direct(list, "inner.example"));
        assert!(is_direct("", "localhost") && !is_direct("-Dhttp.nonProxyHosts=", "localhost"));
    }

    #[test]
    fn a_proxy_that_cannot_be_used_is_never_bypassed() {
        for options in [
            "-DsocksProxyHost=s",
            "-Dhttp.proxyHost=http://al:hunter2@p",
            "-Dhttp.proxyHost=p -Dhttp.proxyPort=x",
        ] {
            let error = selected(options, "http://x.example").unwrap_err();
            assert!(error.contains("-Dhttp.proxyHost") && !error.contains("hunter2"), "{error}");
        }
    }
}
