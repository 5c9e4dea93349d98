//! What operators see of a broker: a page, `/metrics` for Prometheus, `/healthz` and `/readyz`, on a port of its own.
//!
//! ```text
//! shard: counters, raised as requests pass -----------+
//!        sample of sizes, groups and disks, if asked -+-> view (another thread) -> families -> text
//!                                                                              -> status -> JSON, which the page shows
//!                                                                              -> health
//! ```
//! Invariants: a shard never waits for whoever looks, and formats nothing; the thread that answers reads counters, and asks a
//! shard for a sample at most every [`SAMPLE_FRESH`](crate::bounds::SAMPLE_FRESH). What users named is escaped. However many
//! topics there are, the number of series is bounded.

mod exposition;
mod families;
mod health;
mod host;
mod http;
mod lag;
mod listener;
mod process;
mod replicas;
mod sample;
mod sample_request;
mod status;
#[cfg(test)]
mod tests;
mod topics;
mod view;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

pub use listener::listen;
pub use sample::{Sampler, answer};
pub use view::Source;

use sample_request::SampleRequest;

use crate::counters::Counters;
use thalweg_lifecycle::NotReady;

/// What a shard shares with the thread that answers.
#[derive(Default)]
pub struct ShardMetrics {
    pub counters: Arc<Counters>,
    sample_request: SampleRequest,
    is_serving: AtomicBool,
    not_ready: Mutex<Option<NotReady>>,
}

impl ShardMetrics {
    /// Those of all shards, in their order.
    pub fn of_shards(shards: u16) -> Vec<Arc<ShardMetrics>> {
        (0..shards).map(|_| Arc::default()).collect()
    }

    /// Said on the first shard: whether the broker serves clients.
    pub fn set_serving(&self, is_serving: bool) {
        self.is_serving.store(is_serving, Ordering::Relaxed);
    }

    /// Said on the first shard: why a cluster member that runs is not ready, if it is not.
    pub fn set_not_ready(&self, why: Option<NotReady>) {
        *self.not_ready.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }

    /// What [`set_not_ready`](Self::set_not_ready) said last.
    pub fn not_ready(&self) -> Option<NotReady> {
        *self.not_ready.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Relaxed)
    }
}
