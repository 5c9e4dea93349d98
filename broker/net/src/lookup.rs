//! DNS lookups. They run outside the shard threads, because they can take seconds.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use thalweg_runtime::run_blocking;

/// Resolves `host`, which may be an IP address, to at least one address. IPv4 addresses come first, as in Java.
///
/// # Errors
/// If getaddrinfo(3) fails.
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
