//! Connections: plaintext and TLS transports, and the client side of requests to other brokers. Also the [`rate`] of traffic, for quotas.
//!
//! ```text
//! PeerPool -> Peer (one request at a time) -> Connector (inter-broker TLS and SASL) -> Transport -> socket
//! Acceptor (a listener's TLS) -> Transport
//! ```
//!
//! Invariants: work that blocks or computes for long (DNS, handshakes, SCRAM) runs outside the shard threads;
//! no secret appears in a log line or an error; this crate has no access to the cluster's metadata, so
//! callers supply broker addresses.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod bounds;
mod connector;
mod endpoint;
mod lookup;
mod partition;
mod peer;
mod pool;
pub mod rate;
pub mod token;
mod transport;

pub use connector::{Connector, ConnectorError};
pub use endpoint::Endpoint;
pub use lookup::look_up;
pub use partition::{NamedPartition, listed_offset};
pub use peer::Peer;
pub use pool::{BrokerDirectory, INQUIRY_TAG, PeerPool};
pub use thalweg_runtime::LogLimiter;
pub use transport::{
    Acceptor, Encryption, TlsError, Transport, TrialClient, certificate_subject, connect_tls,
};
