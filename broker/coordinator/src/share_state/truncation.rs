//! Truncates share state to its log when a standalone broker starts.
//!
//! With a `durability` below `disk`, an acceptance can outlive its record. The next record then gets that offset, and would count as
//! accepted. State from before the start cannot be about records from after it, so all beyond the recovered log is void.
//!
//! That does not hold in a cluster, where the logs and their state move between brokers independently.

use std::rc::Rc;

use thalweg_engine::id::PartitionId;
use thalweg_runtime::scatter;

use super::coordinator::{ShareCoordinator, SharePartition};
use super::key::ShareKey;

impl ShareCoordinator {
    /// Call this before a loaded `partition` serves requests. Their responses wait for the records that it queues.
    pub(super) async fn truncate_to_logs(self: &Rc<Self>, partition: &Rc<SharePartition>) {
        // A reload after a failed write also finds the state of this run.
        let is_from_earlier_run = partition.log.end_at_open() == Some(partition.log.end());
        if self.replicas.membership().is_some() || !is_from_earlier_run {
            return;
        }
        let keys = partition.state.states.borrow().keys();
        let ids = keys.iter().map(|key| PartitionId { topic: key.topic, index: key.partition });
        let requests = ids.map(|id| (self.owning_shard(id), id)).collect();
        let ends = scatter(self, requests, |owner, ids: Vec<PartitionId>| async move {
            ids.into_iter().map(|id| owner.storage.log(id)?.end_at_open()).collect()
        });
        for (key, end) in keys.iter().zip(ends.await) {
            if let Some(end) = end.flatten() {
                self.truncate(partition, key, end);
            }
        }
    }

    fn truncate(self: &Rc<Self>, partition: &Rc<SharePartition>, key: &ShareKey, end: i64) {
        let record = partition.state.states.borrow().truncation(key, end, self.io.wall_clock_ms());
        let Some(queued) = record.map(|record| self.apply_and_queue(partition, key, record, None)) else {
            return;
        };
        let (image, group, index) = (self.metadata.image(), key.group.as_str(), key.partition);
        let topic =
            image.topic_by_id(key.topic).map_or_else(|| key.topic.to_string(), |topic| topic.name.clone());
        match queued {
            Ok(()) => tracing::warn!(
                event = "share_state_rewound",
                group,
                "Truncating the share group's state for {topic}-{index} to offset {end}, where the log ended at startup. New \
                 records from that offset on will be delivered."
            ),
            Err(error) => tracing::error!(
                event = "share_state_beyond_log",
                group,
                "Failed to truncate the share group's state for {topic}-{index} to offset {end}: {error}. New records may not be \
                 delivered. Reset the group's offsets with kafka-share-groups.sh --reset-offsets."
            ),
        }
    }
}
