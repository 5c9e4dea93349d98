//! The control plane of a standalone broker: a metadata log of its own, and a controller that writes it.
//!
//! ```text
//! start:   embedded log -> replay -> adoption of what Kafka has changed -> first image
//! request: plane -> controller -> embedded log -> logs on their owning shards -> image -> response
//! ```
//!
//! Invariants: the controller makes one change at a time, on the controller shard. A change is durable before any image shows it,
//! and applied on every shard before it is acknowledged. Nothing is concluded from a missing log while a log directory is offline.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod adoption;
mod amend;
mod batch;
mod bounds;
mod clients;
mod controller;
mod election;
mod factory;
mod group_setting;
mod initial_users;
mod logs;
pub mod offline;
mod plane;
mod preflight;
mod producer_id;
mod protection;
mod source;
mod start;
pub mod testing;
mod unseen_dir;

pub use factory::{SELECTOR, StandaloneFactory};
