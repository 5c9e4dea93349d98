//! The foundation of the broker: shards, per-shard services, cross-shard calls and blocking tasks.
//!
//! A service is a struct of which each shard has one instance. It dereferences to its [`Shard`] and is registered with it
//! ([`Shard::register`]). A cross-shard call runs a closure on another shard and hands it that shard's instance of the same service.
//!
//! | call | use it for |
//! |---|---|
//! | [`call_on`] | work that returns quickly |
//! | [`long_call_on`] | work that may wait for a disk |
//! | [`detached_call_on`] | work that may wait for another broker or a timeout |
//! | [`scatter`] | one item per partition, each on its owning shard |
//! | [`on_all_shards`] | the same work on every shard |
//!
//! Invariants: a service never leaves its thread; a shard holds its services weakly, so the code that builds
//! them must keep them alive; this crate is independent of Kafka's protocol and of any particular service.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod abandon;
mod blocking;
pub mod bounds;
pub mod budget;
mod call;
mod detached;
mod disposal;
mod join;
mod log_limiter;
pub mod occupancy;
mod shard;
mod slow_wait;
pub mod testing;
#[cfg(test)]
mod tests;
mod turns;

use thalweg_workspace_hack as _;

pub use abandon::{abandon_if, unless_replaced};
pub use blocking::{BlockingWorker, run_blocking, run_blocking_if};
pub use call::{ShardGroup, by_shard, call_on, long_call_on, on_all_shards, scatter};
pub use detached::detached_call_on;
pub use disposal::{drop_off_shard, enable_disposal_thread};
pub use join::{first_of, join_all, join_in_batches, join_independent};
pub use log_limiter::LogLimiter;
pub use shard::{CONTROLLER_SHARD, Shard, Sharded};
pub use slow_wait::SlowWaits;
pub use turns::{EventLoop, InTurns, Turns};
