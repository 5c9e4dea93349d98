//! `--bootstrap-server`: a list of HOST:PORT.

use std::fmt;
use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use crate::bounds::RESOLVE_INTERVAL;

/// A broker's host and port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Parses `host:port[,host:port...]`. IPv6 addresses are in brackets.
///
/// # Errors
/// For the first invalid address, with the message of Kafka's clients.
pub fn parse_bootstrap(list: &str) -> Result<Vec<Address>, String> {
    let addresses: Result<Vec<Address>, String> =
        list.split(',').map(str::trim).filter(|one| !one.is_empty()).map(parse_one).collect();
    match addresses {
        Ok(addresses) if addresses.is_empty() => Err(UNRESOLVABLE.to_owned()),
        other => other,
    }
}

/// Like [`parse_bootstrap`], but at least one host must resolve, now or within `bootstrap.resolve.timeout.ms`.
///
/// # Errors
/// As [`parse_bootstrap`], or if there is no such host.
pub fn resolvable_bootstrap(list: &str, timeout: Duration) -> Result<Vec<Address>, String> {
    let (addresses, began) = (parse_bootstrap(list)?, Instant::now());
    while !addresses.iter().any(Address::is_known) {
        if began.elapsed() >= timeout {
            return Err(UNRESOLVABLE.to_owned());
        }
        std::thread::sleep(RESOLVE_INTERVAL);
    }
    Ok(addresses)
}

/// The message of Kafka's clients when no bootstrap host resolves.
const UNRESOLVABLE: &str = "No resolvable bootstrap urls given in bootstrap.servers";

impl Address {
    /// A broker's address in a response.
    ///
    /// # Errors
    /// When the port is out of range.
    pub fn of_broker(host: &str, port: i32) -> Result<Address, super::ClientError> {
        let address = u16::try_from(port).ok().map(|port| Address { host: host.to_owned(), port });
        address.ok_or_else(|| {
            super::ClientError::Bootstrap(format!(
                "the cluster metadata has an invalid broker address {host}:{port}"
            ))
        })
    }

    /// Whether the host name resolves. Blocks during the DNS lookup.
    fn is_known(&self) -> bool {
        (self.host.as_str(), self.port).to_socket_addrs().is_ok()
    }
}

fn parse_one(text: &str) -> Result<Address, String> {
    // As in Kafka, a protocol prefix is accepted and ignored: `PLAINTEXT://host:9092`.
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest);
    let split = bare.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u32>().ok()?)));
    let invalid = || format!("Invalid url in bootstrap.servers: {text}");
    let (host, port) = split.ok_or_else(invalid)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // Java resolves an empty host to the loopback address.
    let host = if host.is_empty() { "localhost" } else { host };
    match u16::try_from(port) {
        Ok(port) => Ok(Address { host: host.to_owned(), port }),
        Err(_) => Err(format!("Invalid port in bootstrap.servers: {text}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_servers_and_bracketed_ipv6_addresses_are_parsed() {
        let parsed = parse_bootstrap("a:1, [::1]:2,PLAINTEXT://b:3").unwrap();
        let shown: Vec<String> = parsed.iter().map(Address::to_string).collect();
        assert_eq!(shown, ["a:1", "[::1]:2", "b:3"]);
        assert_eq!(parsed[1].host, "::1");
    }

    #[test]
    fn invalid_addresses_are_reported() {
        assert_eq!(parse_bootstrap("localhost").unwrap_err(), "Invalid url in bootstrap.servers: localhost");
        assert!(parse_bootstrap("a:1,b:x").unwrap_err().ends_with("b:x"));
        assert!(parse_bootstrap("").unwrap_err().starts_with("No resolvable"));
    }

    #[test]
    fn an_empty_host_means_localhost() {
        let parsed = parse_bootstrap(":1,PLAINTEXT://:2,[]:3").unwrap();
        assert_eq!(crate::java::join(parsed, ","), "localhost:1,localhost:2,localhost:3");
        assert!(parse_bootstrap(":").is_err());
    }
}
