//! A relay that adds TLS and SASL to librdkafka's connections.
//!
//! ```text
//! librdkafka <- plain text, a pair of sockets -> Carrier <- TLS, SASL -> broker
//! ```
//! librdkafka is built without TLS, because OpenSSL takes minutes to compile and the rest of Thalweg uses
//! another library. Instead of each connection, it gets one end of a socket pair, and a thread relays between
//! the other end and the broker. The pair has no address, so no other process can connect to it.
//!
//! The clients of a tool have the same settings, and share one [`Route`]. It stores any authentication failure that a retry cannot fix,
//! so that the tool can exit with it.

mod carrier;

use std::collections::HashMap;
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::os::fd::{IntoRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use nix::libc::sockaddr;
use rdkafka::bindings;
use rdkafka::client::{Client, ClientContext};
use thalweg_security::client::{AuthenticationFailure, Security};

use super::exception::Exception;
use super::log::{self, Level};
use crate::client::{Address, ClientError, parse_bootstrap};
use crate::failure::Failure;
use carrier::Carrier;

const LOGGER: &str = "org.apache.kafka.clients.NetworkClient";

static ROUTE: OnceLock<Route> = OnceLock::new();

/// The settings and state of all relayed connections.
#[derive(Debug)]
pub struct Route {
    pub security: Security,
    pub client_id: String,
    pub connect_timeout: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The relay's end of each socket pair that librdkafka has not connected yet, keyed by librdkafka's end.
    begun: HashMap<RawFd, UnixStream>,
    refusal: Option<AuthenticationFailure>,
}

impl Route {
    pub fn new(security: Security, client_id: String, connect_timeout: Duration) -> Route {
        Route { security, client_id, connect_timeout, state: Mutex::default() }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Relays one connection until it closes.
    fn carry(&self, address: &Address, local: UnixStream) {
        let carrier = Carrier::open(self, address, local);
        let error = match carrier {
            Ok(mut carrier) => {
                self.state().refusal = None;
                // librdkafka itself logs an unexpected disconnect.
                match carrier.run() {
                    Ok(()) => return,
                    Err(error) => error,
                }
            }
            Err(error) => error,
        };
        let client = &self.client_id;
        match ClientError::broken(address, error) {
            ClientError::Unauthenticated(refusal) => {
                // Log the failure only once, however often librdkafka reconnects.
                if self.state().refusal.replace(refusal.clone()).is_none() {
                    let what = format!(
                        "[clientId={client}] Connection to {address} failed authentication due to: {refusal}"
                    );
                    log::write(Level::Error, LOGGER, what);
                }
            }
            other => log::write(Level::Warn, LOGGER, format!("[clientId={client}] {other}")),
        }
    }
}

/// Whether this process has a client with TLS or SASL.
pub fn is_in_use() -> bool {
    ROUTE.get().is_some()
}

/// The authentication failure as the Java client would report it; None if there has been none.
pub fn refusal() -> Option<Exception> {
    let refusal = ROUTE.get()?.state().refusal.clone()?;
    Some(Exception::new(refusal.exception(), refusal.message))
}

/// Gives a client its bootstrap servers, which it must not have yet, and makes it connect to all brokers
/// through `route`, or through that of the process's first client.
///
/// # Errors
/// If librdkafka accepts none of the servers.
pub fn attach<C: ClientContext>(client: &Client<C>, servers: &str, route: Route) -> Result<(), Failure> {
    let servers = parse_bootstrap(servers).map_err(Failure::message)?;
    let list = servers.iter().map(Address::to_string).collect::<Vec<_>>().join(",");
    let list = CString::new(list).map_err(|error| Failure::message(error.to_string()))?;
    ROUTE.get_or_init(|| route);
    let native = client.native_ptr();
    // SAFETY: `native` is a live client for as long as `client` is borrowed, and its configuration is a field
    // of it. librdkafka reads the two callbacks when it connects to a broker, which cannot happen before
    // `rd_kafka_brokers_add` has given it one; that starts the broker's thread, which therefore sees what was
    // written here. The callbacks are plain functions with a static lifetime.
    let added = unsafe {
        let configuration = bindings::rd_kafka_conf(native).cast_mut();
        bindings::rd_kafka_conf_set_socket_cb(configuration, Some(make_socket));
        bindings::rd_kafka_conf_set_connect_cb(configuration, Some(connect));
        bindings::rd_kafka_brokers_add(native, list.as_ptr())
    };
    if added > 0 {
        Ok(())
    } else {
        Err(Failure::message("thalweg: librdkafka rejected all bootstrap servers"))
    }
}

/// librdkafka's `socket(2)` callback. Returns one end of a socket pair, or -1.
extern "C" fn make_socket(_: c_int, _: c_int, _: c_int, _: *mut c_void) -> c_int {
    let (Some(route), Ok((theirs, ours))) = (ROUTE.get(), UnixStream::pair()) else { return -1 };
    let theirs = theirs.into_raw_fd();
    route.state().begun.insert(theirs, ours);
    theirs
}

/// librdkafka's `connect(2)` callback. Returns 0 or an errno. `node` is the broker's `HOST:PORT`.
///
/// # Safety
/// `node` must be a NUL-terminated string, as librdkafka guarantees.
unsafe extern "C" fn connect(
    socket: c_int,
    _: *const sockaddr,
    _: c_int,
    node: *const c_char,
    _: *mut c_void,
) -> c_int {
    // SAFETY: librdkafka passes its own copy of the broker's name, and holds that broker's lock during the call.
    let node = unsafe { CStr::from_ptr(node) }.to_string_lossy().into_owned();
    let address = parse_bootstrap(&node).ok().and_then(|found| found.into_iter().next());
    let (Some(route), Some(address)) = (ROUTE.get(), address) else { return nix::libc::EINVAL };
    let Some(ours) = route.state().begun.remove(&socket) else { return nix::libc::EBADF };
    let carry = move || route.carry(&address, ours);
    match std::thread::Builder::new().name("relay".to_owned()).spawn(carry) {
        Ok(_) => 0,
        Err(error) => error.raw_os_error().unwrap_or(nix::libc::EAGAIN),
    }
}
