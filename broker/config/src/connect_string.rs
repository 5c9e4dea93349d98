//! `zookeeper.connect`: `HOST:PORT,HOST:PORT/CHROOT`.

use std::net::{IpAddr, Ipv6Addr};

/// The default port.
const PORT: u16 = 2181;

/// The ZooKeeper servers, and the chroot of the cluster's nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectString {
    /// Host and port of each server; at least one.
    pub servers: Vec<(String, u16)>,
    /// Empty, or a path that begins with a slash and does not end with one.
    pub chroot: String,
}

/// A malformed `zookeeper.connect`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "zookeeper.connect={text}: {what}. Expected a comma-separated list of HOST:PORT, optionally followed by a chroot /PATH"
)]
pub struct InvalidConnectString {
    text: String,
    what: &'static str,
}

impl ConnectString {
    /// # Errors
    /// [`InvalidConnectString`].
    pub fn parse(text: &str) -> Result<ConnectString, InvalidConnectString> {
        let wrong = |what| InvalidConnectString { text: text.to_owned(), what };
        let text = text.trim();
        let (servers, chroot) = text.find('/').map_or((text, ""), |at| text.split_at(at));
        let chroot = chroot.trim_end_matches('/');
        if chroot.split('/').skip(1).any(|part| matches!(part, "" | "." | "..")) {
            return Err(wrong("the chroot path has an empty or relative component"));
        }
        let servers = servers.split(',').map(str::trim).filter(|server| !server.is_empty());
        let servers: Option<Vec<_>> = servers.map(|text| server(text, PORT)).collect();
        match servers {
            Some(servers) if !servers.is_empty() => Ok(ConnectString { servers, chroot: chroot.to_owned() }),
            Some(_) => Err(wrong("a host name is missing")),
            None => Err(wrong("a port is not a valid number")),
        }
    }

    /// Whether every server is a loopback address.
    pub fn is_local(&self) -> bool {
        self.servers.iter().all(|(host, _)| {
            host.eq_ignore_ascii_case("localhost")
                || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
        })
    }
}

/// Parses `HOST` or `HOST:PORT`.
pub(crate) fn server(text: &str, default_port: u16) -> Option<(String, u16)> {
    if text.parse::<Ipv6Addr>().is_ok() {
        return Some((text.to_owned(), default_port));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((_, rest)) if rest.ends_with(']') => (text, default_port),
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
        None => (text, default_port),
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> (Vec<(String, u16)>, String) {
        let parsed = ConnectString::parse(text).unwrap();
        (parsed.servers, parsed.chroot)
    }

    #[test]
    fn hosts_ports_and_the_chroot_are_parsed() {
        let both = vec![("a".to_owned(), 2181), ("10.0.0.1".to_owned(), 99)];
        assert_eq!(parse("a, 10.0.0.1:99"), (both.clone(), String::new()));
        assert_eq!(parse("a:2181,10.0.0.1:99/kafka/one/"), (both, "/kafka/one".to_owned()));
        assert_eq!(parse("[::1]:7/"), (vec![("::1".to_owned(), 7)], String::new()));
        assert_eq!(parse("[::1],::1").0, vec![("::1".to_owned(), 2181); 2]);
        for wrong in ["", "/kafka", "a:b", "a:0", "a:70000", "a/x//y", "a/../b"] {
            assert!(ConnectString::parse(wrong).unwrap_err().to_string().contains(wrong));
        }
    }

    #[test]
    fn only_loopback_addresses_count_as_local() {
        assert!(ConnectString::parse("localhost:2181,127.0.0.1,[::1]").unwrap().is_local());
        assert!(!ConnectString::parse("localhost,zoo1").unwrap().is_local());
    }
}
