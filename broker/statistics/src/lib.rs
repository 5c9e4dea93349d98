//! What a shard counts while it serves requests: [`Counters`], the [`Statistics`] that only Kafka's metric names need, and
//! [refused writes](refused_writes).
//!
//! This code runs for each request, so it is compiled for speed. `thalweg-metrics` reads and formats the counts.
//!
//! Invariants: only a shard's own thread writes its counts. Their memory is bounded, whatever clients send.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod bounds;
mod counters;
mod error_name;
mod kafka;
pub mod refused_writes;

pub use counters::{Counters, Refusals, Requests, Stopwatch};
pub use error_name::kafka_name;
pub use kafka::{
    RecentLatency, RequestCounts, RequestKind, RequestTable, RequestTimer, Statistics, TopicCounts,
    TopicTable,
};
