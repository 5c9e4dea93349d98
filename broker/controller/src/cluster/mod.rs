//! Membership in a Kafka 3.2 cluster with ZooKeeper. Runs on the controller shard.
//!
//! ```text
//! Cluster: session -> registration, the controller's id, settings, ACLs, tokens, features
//!                     candidate -> active controller, on one broker at a time
//! ```
//!
//! Invariants: the broker epoch is the id of the transaction that created this broker's node, and there is
//! none while the node may be gone. Every watched node is read again after each change and in each new
//! session, so a lost event is harmless.
//!
//! Deliberately absent: partitions and their roles, which brokers receive in the controller's requests.

mod acls;
mod catalog;
mod config_session;
mod configs;
mod connection_state;
mod disk_claim;
mod features;
mod joining;
mod membership;
mod notification;
mod session_store;
#[cfg(test)]
mod tests;
mod tokens;
mod unregistration;

pub(crate) use acls::{ChangedAcls, acl_nodes, all_acls, check_acl_name};
pub use config_session::{ConfigSession, ConfigSessionError};
pub use configs::Settings;
pub(crate) use configs::{GROUPS, SettingsError, all_entities};
pub(crate) use connection_state::{ConnectionState, Epochs};
pub(crate) use features::{GroupSupport, with_tiering};
pub(crate) use joining::JoinOptions;
pub use membership::Cluster;
pub use session_store::SessionStore;
pub(crate) use tokens::{TOKENS, TokenNode};
