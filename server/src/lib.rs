//! Kafka's protocol on the Thalweg engine: `server.properties` in, a broker out.
//!
//! ```text
//! broker (start, stop) -> config, metadata
//! connection -> dispatch -> api (one file per request) -> shard -> engine
//! ```
//!
//! Invariants: Kafka's error codes are chosen at this crate's edge, never in the engine; a shard's state is
//! never shared with another, only configuration and the metadata image are.

#![forbid(unsafe_code)]

pub mod api;
mod aside;
pub mod authorizer;
pub mod bounds;
pub mod broker;
pub mod budget;
pub mod cluster;
pub mod config;
pub mod connection;
pub mod conversion;
mod coordinator_log;
mod delegation;
pub mod dispatch;
pub mod errand;
pub mod errors;
pub mod group;
pub mod listener;
pub mod lookup;
pub mod metadata;
pub mod metrics;
mod occupancy;
mod peer;
mod peers;
pub mod quota;
pub mod replica;
pub mod scatter;
pub mod security;
#[cfg(test)]
mod seeds;
pub mod shard;
pub mod transaction;
pub mod zookeeper;
