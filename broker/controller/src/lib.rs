//! The control plane in which one broker is the controller. Its store is etcd, or ZooKeeper, where Thalweg and Kafka 3.2 brokers can be
//! mixed. Comments that say ZooKeeper hold for both.
//!
//! ```text
//! selection -> factory -> plane      what the server sees: admin requests, the controller's requests, readiness, stray logs
//!                         cluster    this broker's session, registration, and watches of settings, ACLs and tokens
//!                         controller active on one broker at a time: elections, ISR changes, placement, reassignments
//!                         members, disks, missed_deletion, ledger
//!                                    what the store remembers of brokers that are down
//!                         node       the nodes' formats
//!                         address    starts a session: with `thalweg-zookeeper` or `thalweg-etcd`
//! export, import, custody            for `thalweg migrate`: read a store, fill one, and record which one is current
//! ```
//!
//! Invariants: Kafka 3.2.0 can read every znode of its own, and ignores Thalweg's additions, which are below `/thalweg` or in fields
//! named `thalweg_*`. What remains to be done after a controller fails follows from the store. The session and the controller live
//! on the controller shard. A broker takes partition roles only from the controller's requests, and serves no client from partial
//! metadata.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod access;
mod address;
mod bounds;
mod canary;
mod cluster;
mod config_check;
mod controller;
mod custody;
mod disks;
mod error;
mod export;
mod factory;
mod import;
mod ledger;
mod members;
mod missed_deletion;
mod node;
mod plane;
mod sanitizer;
mod selection;
mod stale;
pub mod testing;

pub use selection::SELECTOR;

/// What the command-line tools share with the control plane.
pub mod tools {
    pub use crate::address::StoreAddress;
    pub use crate::cluster::{ConfigSession, ConfigSessionError, Settings};
    pub use crate::config_check::store_address;
    pub use crate::controller::placement::{BrokerRack, Origin, place};
    pub use crate::custody::{Custody, Transfer};
    pub use crate::disks::disk_warnings;
    pub use crate::export::{Export, ExportedPartition, ExportedTopic};
    pub use crate::import::Import;
    pub use crate::sanitizer::{plain, sanitized};
}
