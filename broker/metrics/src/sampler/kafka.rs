//! Collects the part of a shard's sample that only Kafka's metric names need.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::reactor::Io;
use thalweg_replication::ReplicaManager;
use thalweg_runtime::CONTROLLER_SHARD;
use thalweg_statistics::Statistics;

use super::Sampler;
use crate::sample::{KafkaSample, ReplicaSample};

/// Kafka's default `metrics.sample.window.ms`. A recent rate covers at least one window.
const WINDOW: Duration = Duration::from_secs(30);

impl ReplicaSample {
    pub(super) fn of(log: &Log, replicas: &ReplicaManager) -> ReplicaSample {
        ReplicaSample {
            id: log.id(),
            status: replicas.status(log),
            size_bytes: log.size_bytes(),
            segments: log.segment_count(),
            start_offset: log.log_start().get(),
            end_offset: log.end().get(),
            unstable: log.high_watermark().get() - log.last_stable_offset().get(),
        }
    }
}

/// A shard's cumulative busy time at one moment.
#[derive(Clone, Copy)]
struct Reading {
    at: Monotonic,
    busy: Duration,
}

impl Reading {
    fn now(io: &Io) -> Reading {
        Reading { at: io.now(), busy: io.stalls().busy }
    }

    fn idle_since(self, earlier: Reading) -> f64 {
        let (elapsed, busy) = (self.at.since(earlier.at), self.busy.saturating_sub(earlier.busy));
        if elapsed.is_zero() { 1.0 } else { elapsed.saturating_sub(busy).div_duration_f64(elapsed) }
    }
}

/// Takes the [`KafkaSample`] of one shard.
pub struct KafkaSampler {
    statistics: Rc<Statistics>,
    start: Reading,
    /// The starts of the previous and the current window.
    windows: Cell<[Reading; 2]>,
}

impl KafkaSampler {
    pub fn new(io: &Io, statistics: Rc<Statistics>) -> KafkaSampler {
        let start = Reading::now(io);
        KafkaSampler { statistics, start, windows: Cell::new([start; 2]) }
    }

    pub(super) fn sample(&self, sampler: &Sampler, replicas: Vec<ReplicaSample>) -> KafkaSample {
        let (now, [_, current]) = (Reading::now(&sampler.shard.io), self.windows.get());
        if now.at.since(current.at) >= WINDOW {
            self.windows.set([current, now]);
        }
        let control_plane = &sampler.surveyor.control_plane;
        KafkaSample {
            controller: (sampler.shard.id == CONTROLLER_SHARD)
                .then(|| control_plane.controller_statistics())
                .flatten(),
            is_standalone: sampler.replicas.membership().is_none(),
            offered_apis: Arc::clone(&sampler.offered_apis),
            replicas,
            missing_logs: sampler.replicas.missing_log_count(),
            replication: sampler.replicas.totals(),
            topics: self.statistics.topics(),
            requests: self.statistics.requests(),
            connections: sampler.connections.open_by_listener(),
            idle_since_start: now.idle_since(self.start),
            idle_recently: now.idle_since(self.windows.get()[0]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_is_a_fraction_as_in_kafka() {
        let reading = |seconds, busy| Reading {
            at: Monotonic::default().after(Duration::from_secs(seconds)),
            busy: Duration::from_secs(busy),
        };
        let idle =
            [reading(50, 11), reading(50, 42), reading(10, 1)].map(|now| now.idle_since(reading(10, 1)));
        assert_eq!(idle.map(|idle| idle.to_string()), ["0.75", "0", "1"]);
    }
}
