//! A ZooKeeper client that runs on a shard's reactor.
//!
//! ```text
//! ZooKeeper (znode operations: create, get, set, children, multi) -> session (one connection at a time) -> wire (jute)
//!                                                         events <- session
//! ```
//! A session outlives its connections: when one breaks, the client connects to the next server with the session's id and password,
//! and sets the watches again. With both it can also resume a session that a killed process has left behind, and close it, so that
//! its ephemeral nodes disappear at once.
//!
//! Invariants: requests are sent in the order of the calls, and responses arrive in that order. A call whose connection broke after
//! it was sent fails with `ConnectionLoss`: the write may have happened. An expired session fails every pending call,
//! and a new session is created. Where SASL is configured, nothing else is sent on a connection before it has authenticated.
//!
//! Deliberately absent: Kerberos authentication, persistent watches, read-only servers.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod bounds;
mod error;
mod jute;
mod reply;
mod request;
mod session;
pub mod simulated;
#[cfg(test)]
mod tests;
mod transport;
pub mod tree;
mod watches;

pub use bounds::ZOOKEEPER_REQUEST_BYTES_MAX;
pub use request::Access;
pub use session::{Options, ZooKeeper};
