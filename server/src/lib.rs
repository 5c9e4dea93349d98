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

pub use thalweg_config as config;
use thalweg_coordinator::{group, transaction};
pub use thalweg_metadata as metadata;
use thalweg_metadata::delegation;
use thalweg_replication as replica;

pub mod api;
pub mod authorizer;
pub mod bounds;
pub mod broker;
pub mod connection;
pub mod conversion;
#[cfg(test)]
mod coordinator_tests;
mod counters;
pub mod dispatch;
pub mod errors;
pub mod listener;
mod loggers;
pub mod metrics;
pub mod quota;
mod response_memory;
pub mod security;
pub mod shard;
use thalweg_runtime::budget;
