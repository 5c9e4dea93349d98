//! The Thalweg broker: Kafka's protocol on the Thalweg engine, configured by `server.properties`.
//!
//! ```text
//! broker (startup, shutdown) -> listener, metrics -> connection -> dispatch -> api (one file per request)
//! api -> authorizer, quota, security, conversion, errors, counters, response_memory -> the crates under broker/
//! ```
//!
//! Invariants: a module uses only modules to its right, and none names a control plane (`layering.rs` tests both); a handler
//! receives only the services of its family; the engine never chooses one of Kafka's error codes; shards share only what is in an
//! `Arc`, such as the configuration and the metadata image.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod api;
mod authorizer;
mod backup;
mod bounds;
pub mod broker;
mod connection;
mod conversion;
#[cfg(test)]
mod coordinator_tests;
mod counters;
mod dispatch;
mod errors;
#[cfg(test)]
mod layering;
mod listener;
mod loggers;
mod metrics;
mod quota;
mod response_memory;
pub mod security;
mod statistics;
