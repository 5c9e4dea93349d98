//! The control plane of a broker in a KRaft cluster, whose controllers are Apache Kafka's. Thalweg and Kafka brokers can be mixed.
//!
//! ```text
//! selection -> factory -> plane                          what the server sees; it runs the start and the shutdown
//!                         lifecycle                      registration, heartbeats, fencing, controlled shutdown
//!                         observer -> loader -> publisher   the metadata log, its images, and their effects (role, stray, directory)
//!                         forward, admin, isr, producer_id  what the broker asks of the controller
//!                         channel, quorum                connections to the active controller
//! ```
//!
//! Invariants: the broker never votes and keeps no copy of the metadata log. All connections to controllers
//! live on the controller shard, one for each purpose, so that none blocks another. No listener opens before
//! the first image is published.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod admin;
mod bounds;
mod canary;
mod channel;
mod config;
mod directory;
mod factory;
pub mod features;
mod forward;
mod ignored_keys;
mod isr;
mod lifecycle;
mod loader;
mod member;
mod observer;
pub mod offline;
mod plane;
mod producer_id;
mod publisher;
mod quorum;
mod role;
mod selection;
mod stray;
pub mod testing;

pub use selection::{DIRECTORY_GUARD, SELECTOR};
