//! Monitoring on a separate port: the status page, `/metrics` for Prometheus, `/healthz` and `/readyz`.
//!
//! ```text
//! shard: counters, incremented per request --------------+
//!        sample of sizes, groups and disks, on request --+-> view (HTTP thread) -> families -> text
//!          ^ survey of other brokers, in the background                         -> status -> JSON for the page
//!                                                                               -> health
//! ```
//! Invariants: a shard never waits for a scraper and formats nothing. The HTTP thread reads the counters, and requests
//! a sample from a shard at most every `SAMPLE_AGE_MAX`. User-supplied names are escaped.
//! The endpoint asks for no login, so every name of a topic, group or client passes a limit or a filter of `view`.
//! The number of series is bounded regardless of the number of topics.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod balancer;
pub mod bounds;
mod certificates;
mod client_meter;
mod cluster;
mod demand;
mod etcd;
mod exposition;
mod families;
mod findings;
mod frontend;
mod groups;
mod health;
mod host;
mod http;
mod in_sync;
mod inquiry;
mod kafka;
mod lag;
mod listener;
mod process;
mod refusals;
mod replicas;
mod sample;
mod sample_request;
mod sampler;
mod shard;
mod status;
mod stop_request;
mod survey;
pub mod testing;
#[cfg(test)]
mod tests;
mod tiered;
mod topics;
mod traffic;
mod view;

pub use client_meter::ClientMeter;
pub use frontend::{ApiName, ConnectionCounts, ServedCertificates};
pub use inquiry::{Inquiries, InquiryDependencies};
pub use listener::{MetricsListener, listen};
pub use sampler::{KafkaSampler, Sampler, serve_samples};
pub use shard::ShardMetrics;
pub use survey::Surveyor;
pub use view::Source;
