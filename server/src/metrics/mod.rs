//! Monitoring on a separate port: the status page, `/metrics` for Prometheus, `/healthz` and `/readyz`.
//!
//! ```text
//! shard: counters, incremented per request --------------+
//!        sample of sizes, groups and disks, on request --+-> view (HTTP thread) -> families -> text
//!          ^ survey of other brokers, in the background                         -> status -> JSON for the page
//!                                                                               -> health
//! ```
//! Invariants: a shard never waits for a scraper and formats nothing. The HTTP thread reads the counters, and requests
//! a sample from a shard at most every [`SAMPLE_AGE_MAX`](crate::bounds::SAMPLE_AGE_MAX). User-supplied names are escaped.
//! The number of series is bounded regardless of the number of topics.

mod cluster;
mod demand;
mod exposition;
mod families;
mod groups;
mod health;
mod host;
mod http;
mod kafka;
mod lag;
mod listener;
mod process;
mod refusals;
mod replicas;
mod sample;
mod sample_request;
mod status;
mod survey;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod tiered;
mod topics;
mod view;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

pub(crate) use kafka::KafkaSampler;
pub(crate) use listener::{MetricsListener, listen};
pub(crate) use sample::{Sampler, serve_samples};
pub(crate) use survey::Surveyor;
pub(crate) use view::Source;

use thalweg_statistics::Counters;

use demand::Demand;
use sample_request::SampleRequest;

use thalweg_lifecycle::NotReady;

/// The state that a shard shares with the HTTP threads.
#[derive(Default)]
pub(crate) struct ShardMetrics {
    pub counters: Arc<Counters>,
    sample_request: SampleRequest,
    lag_demand: Demand,
    /// Signalled when the status page needs the reassignments. Only shard 0 uses it.
    reassignment_demand: Demand,
    is_serving: AtomicBool,
    is_stopping: AtomicBool,
    not_ready: Mutex<Option<NotReady>>,
}

impl ShardMetrics {
    /// Creates the metrics state of all shards, in shard order.
    pub(crate) fn of_shards(shards: u16) -> Vec<Arc<ShardMetrics>> {
        (0..shards).map(|_| Arc::default()).collect()
    }

    /// Sets whether the broker serves clients; false begins its shutdown. Called on shard 0.
    pub(crate) fn set_serving(&self, is_serving: bool) {
        self.is_stopping.store(!is_serving, Ordering::Relaxed);
        self.is_serving.store(is_serving, Ordering::Relaxed);
    }

    /// Sets why a running cluster member is not ready, if it is not. Called on shard 0.
    pub(crate) fn set_not_ready(&self, why: Option<NotReady>) {
        *self.not_ready.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }

    /// The last value passed to [`set_not_ready`](Self::set_not_ready).
    pub(crate) fn not_ready(&self) -> Option<NotReady> {
        *self.not_ready.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Relaxed)
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}
