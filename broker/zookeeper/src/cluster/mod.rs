//! Membership in a cluster of Kafka 3.2 with ZooKeeper. On shard 0.
//!
//! ```text
//! standing (alone or in a cluster) -> Cluster: session -> registration, the controller's id, configurations
//!                                             candidate -> controller, on one broker at a time
//! ```
//! Invariants: what lies in ZooKeeper is as Kafka 3.2.0 writes it ([`node`]); the broker epoch is the transaction that
//! created this broker's node, and there is none while the node may be gone. What is watched is looked at again after each
//! change and in each new session, so a lost event costs nothing.
//!
//! Deliberately absent: partitions and their roles, which brokers learn from their controller's requests.

mod access;
mod acls;
mod catalog;
mod configs;
mod contact;
mod joining;
mod membership;
mod notice;
mod session_store;
#[cfg(test)]
mod tests;
mod tokens;

pub use acls::ChangedAcls;
pub use configs::{Settings, SettingsError};
pub use contact::{Contact, Epochs};
pub use joining::Member;
pub use membership::Cluster;
pub use session_store::{FILE_NAME as SESSION_FILE, SessionStore};
pub use tokens::TokenNode;
