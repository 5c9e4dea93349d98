//! A model of an etcd cluster behind its JSON gateway.
//!
//! ```text
//! server (simulated sockets, faults) -> http -> request -> api (validates, responds) -> keyspace (revisions, leases)
//! ```
//! All members but a stray one share one keyspace, and there is no consensus. The model shares no code with the broker's client, and does not know
//! its keys. A request that it does not model ends the test. `conformance` checks it against real servers.
//!
//! Deliberately absent: TLS, users, nested transactions, sorting, serializable reads, size limits, and keys that are not UTF-8.

mod api;
#[cfg(test)]
mod conformance;
mod http;
mod keyspace;
mod request;
mod server;

pub use self::keyspace::Space;
pub use self::server::{EtcdFault, EtcdSnapshot, SimulatedEtcd};
