//! DNS lookups. They run outside the shard threads, because they can take seconds.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use thalweg_runtime::run_blocking;

/// The addresses of `host`, which may be an IP address; at least one, IPv4 first as Java prefers it.
///
/// # Errors
/// As getaddrinfo(3).
pub async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let host = host.to_owned();
    let resolve = move || (host.as_str(), port).to_socket_addrs().map(Iterator::collect);
    let mut found: Vec<SocketAddr> = run_blocking("lookup", resolve).await??;
    found.sort_by_key(SocketAddr::is_ipv6);
    if found.is_empty() { Err(io::ErrorKind::AddrNotAvailable.into()) } else { Ok(found) }
}
