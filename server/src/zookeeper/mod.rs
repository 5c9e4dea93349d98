//! A client of ZooKeeper, on a shard's reactor.
//!
//! ```text
//! ZooKeeper (ZooKeeper's words: create, get, set, children, multi) -> session (one connection at a time) -> wire (jute)
//!                                                        events <- session
//! ```
//! A session outlives its connections: when one breaks, the next server of the list is asked with the session's id and
//! password, and the watches are set again. Whoever has both may also take a session over that a killed process left behind,
//! and close it, so that its ephemeral nodes are gone at once.
//!
//! Invariants: requests leave in the order of the calls, and answers come in that order. A call whose connection broke after
//! it was sent ends with [`ZkError::ConnectionLoss`]: the write may have happened. An expired session fails every call that
//! waits, and a new one is made. Nothing but the login itself is sent on a connection that has to log in and has not.
//!
//! Deliberately absent: logins with Kerberos, persistent watches, read-only servers.

mod connect_string;
mod connection;
mod error;
mod jute;
mod login;
mod reply;
mod request;
mod requirement;
mod session;
pub mod simulated;
#[cfg(test)]
mod tests;
mod transport;
pub mod tree;
mod watches;

pub use connect_string::{ConnectString, InvalidConnectString};
pub use error::{MultiFailure, ZkError};
pub use reply::{Created, OpReply, Stat};
pub use request::{Access, CreateMode, Op};
pub use session::{Change, Credentials, Event, Options, ZooKeeper};
