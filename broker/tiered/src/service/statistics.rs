//! What a shard reports about a tiered topic.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::unit::Offset;
use uuid::Uuid;

use super::RemoteLogs;
use super::partition::Partition;
use crate::reader::ReadStatistics;

/// The figures of one topic on one shard. Counters run from the broker's start. Only leaders contribute to lags and sizes, so the
/// sum over all shards and brokers counts each segment once.
#[derive(Clone, Debug, Default)]
pub struct TopicStatistics {
    pub topic: Arc<str>,
    /// The size of the uploaded segments, before compression and encryption.
    pub copy_bytes: u64,
    pub copy_requests: u64,
    pub copy_errors: u64,
    pub delete_requests: u64,
    pub delete_errors: u64,
    /// How often a follower has begun to rebuild its state from the store.
    pub build_aux_requests: u64,
    pub build_aux_errors: u64,
    /// The closed segments that are not uploaded yet.
    pub copy_lag_bytes: u64,
    pub copy_lag_segments: u64,
    /// The remote segments that are due for deletion.
    pub delete_lag_bytes: u64,
    pub delete_lag_segments: u64,
    pub remote_bytes: u64,
    pub remote_segments: u64,
    /// For how long the oldest segment that is due has waited for its upload. Combine shards by maximum.
    pub oldest_waiting_ms: u64,
    pub copy_throttled_ms: u64,
    pub read: ReadStatistics,
    /// The failure that currently holds up a partition's uploads or deletions.
    pub last_error: Option<String>,
}

impl TopicStatistics {
    pub(super) fn add_counters(&mut self, other: &TopicStatistics) {
        self.copy_bytes += other.copy_bytes;
        self.copy_requests += other.copy_requests;
        self.copy_errors += other.copy_errors;
        self.delete_requests += other.delete_requests;
        self.delete_errors += other.delete_errors;
        self.build_aux_requests += other.build_aux_requests;
        self.build_aux_errors += other.build_aux_errors;
        self.copy_throttled_ms += other.copy_throttled_ms;
        self.read.bytes += other.read.bytes;
        self.read.requests += other.read.requests;
        self.read.errors += other.read.errors;
        self.read.throttled_ms += other.read.throttled_ms;
    }

    fn add_partition(&mut self, partition: &Partition, now: Monotonic) {
        let (log, status) = (&partition.log, partition.status.borrow());
        let done = log.uploaded_end().map(Offset::get).unwrap_or(0).max(log.log_start().get());
        for (segment, since) in status.waiting.iter().filter(|(segment, _)| segment.next_offset > done) {
            self.copy_lag_bytes += segment.bytes;
            self.copy_lag_segments += 1;
            let waited_ms = since.map_or(0, |since| now.since(since).as_millis() as u64);
            self.oldest_waiting_ms = self.oldest_waiting_ms.max(waited_ms);
        }
        self.remote_bytes += status.remote.0;
        self.remote_segments += status.remote.1;
        self.delete_lag_bytes += status.expired.0;
        self.delete_lag_segments += status.expired.1;
        let error = status.round_error.as_ref().or(status.upload_error.as_ref());
        let error = error.or(status.confirmation_error.as_ref());
        if self.last_error.is_none() {
            self.last_error = error.or(status.deletion_error.as_ref()).cloned();
        }
    }
}

impl RemoteLogs {
    /// The figures of each tiered topic of which this shard has a log, and of each other topic that has used the store.
    pub fn statistics(&self) -> Vec<TopicStatistics> {
        let (known, now) = (self.known.borrow(), self.io.now());
        let Some(known) = known.as_ref() else { return Vec::new() };
        let mut topics: BTreeMap<Uuid, TopicStatistics> =
            known.topics.iter().map(|(id, topic)| (*id, self.counters_of(*id, &topic.counters))).collect();
        for (id, tracked) in &known.partitions {
            if let Some(topic) = topics.get_mut(&id.topic) {
                topic.add_partition(&tracked.partition, now);
            }
        }
        let is_shown = |id: &Uuid, topic: &TopicStatistics| {
            let first = PartitionId { topic: *id, index: 0 };
            let has_log = known.partitions.range(first..).next().is_some_and(|(one, _)| one.topic == *id);
            let requests = topic.copy_requests + topic.delete_requests + topic.build_aux_requests;
            has_log && known.topics[id].topic.config.tiering.enabled
                || requests + topic.read.requests > 0
                || topic.last_error.is_some()
        };
        topics.into_iter().filter(|(id, topic)| is_shown(id, topic)).map(|(_, topic)| topic).collect()
    }

    /// The counters of deleted topics. With them, the sums over all topics never decrease.
    pub fn retired_statistics(&self) -> TopicStatistics {
        self.retired.borrow().clone()
    }

    pub(super) fn counters_of(&self, topic: Uuid, counters: &RefCell<TopicStatistics>) -> TopicStatistics {
        TopicStatistics { read: self.reader.statistics(topic), ..counters.borrow().clone() }
    }
}
