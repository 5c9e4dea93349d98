//! Validates the `Host` header.
//!
//! A loopback listener relies on being unreachable from outside. A web page can still reach it by resolving its own
//! host name to 127.0.0.1 (DNS rebinding), but the browser then sends that name.

use std::net::{IpAddr, SocketAddr};

use httparse::Header;

/// The `Host` header values that the metrics listener accepts.
#[derive(Debug, Clone)]
pub(crate) enum Hosts {
    Any,
    /// Only `localhost`, IP addresses, and this name from `metrics.listener`.
    Local(String),
}

impl Hosts {
    /// The accepted hosts of a listener that is `configured` with this host and `bound` to that address.
    pub(crate) fn of(configured: &str, bound: SocketAddr) -> Hosts {
        if bound.ip().to_canonical().is_loopback() { Hosts::Local(configured.to_owned()) } else { Hosts::Any }
    }

    /// Whether to serve a request with these headers. A request without a `Host` header is served, because
    /// browsers always send one.
    pub(crate) fn admit(&self, headers: &[Header<'_>]) -> bool {
        let Hosts::Local(configured) = self else { return true };
        headers.iter().filter(|header| header.name.eq_ignore_ascii_case("host")).all(|header| {
            let value = String::from_utf8_lossy(header.value);
            let host = without_port(&value);
            host.parse::<IpAddr>().is_ok()
                || ["localhost", configured].iter().any(|own| host.eq_ignore_ascii_case(own))
        })
    }
}

fn without_port(host: &str) -> &str {
    match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((ipv6, _)) => ipv6,
        None => host.split_once(':').map_or(host, |(name, _)| name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(bound: &str, host: &str) -> bool {
        let headers =
            [Header { name: "Accept", value: b"*/*" }, Header { name: "hOST", value: host.as_bytes() }];
        Hosts::of("broker1", bound.parse().unwrap()).admit(&headers)
    }

    #[test]
    fn a_loopback_listener_accepts_only_its_own_host_names() {
        for bound in ["127.0.0.1:9405", "127.0.1.1:9405", "[::1]:9405"] {
            for own in
                ["localhost", "LocalHost:8000", "127.0.0.1:9405", "[::1]:9405", "[::1]", "broker1:9405"]
            {
                assert!(admits(bound, own), "{own}");
            }
            for other in ["other.example", "localhost.other.example:9405", "127.0.0.1.other.example", ""] {
                assert!(!admits(bound, other), "{other}");
            }
        }
        assert!(Hosts::Local(String::new()).admit(&[]));
    }

    #[test]
    fn other_listeners_accept_any_host_name() {
        assert!(admits("0.0.0.0:9405", "other.example") && admits("10.0.0.5:9405", "other.example"));
    }
}
