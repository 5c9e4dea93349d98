//! The tools' client of the Kafka protocol. It is blocking, sends one request at a time, and works with
//! brokers from Kafka 3.2 on.
//!
//! [`Connection`] is one socket, with the API versions of its broker. [`Client`] tracks the brokers of a
//! cluster, finds the controller and coordinators, and retries what Kafka's admin client would retry, until
//! `default.api.timeout.ms` expires.

mod address;
mod cluster;
mod connection;
mod error;
mod settings;
pub mod unused;

pub use address::{Address, parse_bootstrap, resolvable_bootstrap};
pub use cluster::{Client, Node, Target};
pub use connection::{Connection, connect, usable_versions};
pub use error::{ClientError, KafkaError, exception};
pub use settings::{Settings, SettingsError};
