//! Recognizes this node in an address that names a member of a cluster.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use crate::{Properties, listener};

/// Whether `HOST:PORT` is one of this node's listeners, including the controller's, which are not opened. May block on DNS.
pub fn is_own_address(address: &str, properties: &Properties) -> bool {
    let Some((host, Ok(port))) = address.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>()))
    else {
        return false;
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let at_port = |key| {
        let listed = listener::addresses(key, properties.get(key).unwrap_or_default());
        listed.unwrap_or_default().into_iter().filter(|own| own.port == port)
    };
    let is_named = |own: listener::Address| own.host.is_some_and(|own| own.eq_ignore_ascii_case(host));
    let is_bound = |own: SocketAddr| {
        // Only an address of this machine can be bound.
        let is_here = |ip| ip == own.ip() || (own.ip().is_unspecified() && UdpSocket::bind((ip, 0)).is_ok());
        (host, port).to_socket_addrs().is_ok_and(|mut found| found.any(|at| is_here(at.ip())))
    };
    at_port("advertised.listeners").chain(at_port("listeners")).any(is_named)
        || at_port("listeners").filter_map(|own| listener::bind_address(&own).ok()).any(is_bound)
}
