//! Free loopback ports for the processes that a sweep starts.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};

const ATTEMPTS_MAX: usize = 100;

/// A free port. Until this is dropped no sweep on this machine gets the same one, so that a sweep cannot
/// mistake the broker of another for its own.
pub struct Port {
    pub address: SocketAddr,
    _reservation: UnixDatagram,
}

impl Port {
    pub fn reserve() -> Result<Self, String> {
        let mut attempts = std::iter::repeat_with(Self::try_reserve).take(ATTEMPTS_MAX);
        let is_taken = |e: &io::Error| e.kind() == io::ErrorKind::AddrInUse;
        let found = attempts.find(|attempt| !attempt.as_ref().is_err_and(is_taken));
        found
            .unwrap_or_else(|| Err(io::ErrorKind::AddrInUse.into()))
            .map_err(|e| format!("cannot find a free port on 127.0.0.1: {e}"))
    }

    /// The reservation is an abstract socket (unix(7)), which leaves no file and ends with the process.
    fn try_reserve() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let name = net::SocketAddr::from_abstract_name(format!("thalweg-port-{}", address.port()))?;
        Ok(Self { address, _reservation: UnixDatagram::bind_addr(&name)? })
    }
}
