//! Truncates share state to the end of its partition's log when a standalone broker starts.
//!
//! With a `durability` below `disk`, a crash can lose a record but keep its acceptance. The next record then
//! gets that offset, and would count as accepted. State from before the start cannot refer to records
//! produced after it, so all state beyond the recovered log end is invalid.
//!
//! An empty log may be only a placeholder for a directory that the operator will restore. Its state is kept
//! until its first append.
//!
//! None of this holds in a cluster, where the logs and their state move between brokers independently.

use std::rc::{Rc, Weak};

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Isolation;
use thalweg_engine_core::unit::Offset;
use thalweg_runtime::{call_on, detached_call_on, scatter};

use super::coordinator::{ShareCoordinator, SharePartition};
use super::key::ShareKey;

fn log_id(key: &ShareKey) -> PartitionId {
    PartitionId { topic: key.topic, index: key.partition }
}

impl ShareCoordinator {
    /// Truncates the share state in `partition`. Call this before it serves requests; their responses wait
    /// for the records that this queues.
    pub(super) async fn truncate_to_logs(self: &Rc<Self>, partition: &Rc<SharePartition>) {
        // Truncate only state from before startup: a reload after a failed write also finds state from the current run.
        let is_from_earlier_run =
            partition.log.end_at_open().map(Offset::get) == Some(partition.log.end().get());
        if self.replicas.membership().is_some() || !is_from_earlier_run {
            return;
        }
        let keys = partition.state.states.borrow().keys();
        let requests = keys.iter().map(log_id).map(|id| (self.owning_shard(id), id)).collect();
        let ends = scatter(self, requests, |owner, ids: Vec<PartitionId>| async move {
            ids.into_iter().map(|id| owner.storage.log(id)?.end_at_open().map(Offset::get)).collect()
        });
        for (key, end) in keys.into_iter().zip(ends.await) {
            match end.flatten() {
                Some(0) => self.defer_truncation(partition, key),
                Some(end) => self.truncate(partition, &key, end),
                None => {}
            }
        }
    }

    fn defer_truncation(self: &Rc<Self>, partition: &Rc<SharePartition>, key: ShareKey) {
        if partition.state.states.borrow().extent(&key).is_some_and(|extent| extent.end > 0) {
            partition.state.deferred_truncations.borrow_mut().insert(key.clone());
            let task = Rc::clone(self).truncate_at_first_append(Rc::downgrade(partition), key);
            self.io.spawn("share state truncation", task).detach();
        }
    }

    async fn truncate_at_first_append(self: Rc<Self>, partition: Weak<SharePartition>, key: ShareKey) {
        let id = log_id(&key);
        let appended = detached_call_on(&self, self.owning_shard(id), move |owner| async move {
            if let Some(log) = owner.storage.log(id) {
                log.wait_past(Offset::ZERO, Isolation::Uncommitted).await;
            }
        });
        if let (Ok(()), Some(partition)) = (appended.await, partition.upgrade()) {
            self.truncate_if_due(&partition, &key).await;
        }
    }

    /// Performs the deferred truncation of `key`, if there is one and the log is no longer empty. Call this
    /// before every operation.
    pub(super) async fn truncate_if_due(self: &Rc<Self>, partition: &Rc<SharePartition>, key: &ShareKey) {
        let (deferred, id) = (&partition.state.deferred_truncations, log_id(key));
        if !deferred.borrow().contains(key) {
            return;
        }
        let has_records = call_on(self, self.owning_shard(id), move |owner| async move {
            owner.storage.log(id).is_some_and(|log| log.end().get() > 0)
        });
        if has_records.await.unwrap_or(false)
            && self.is_current(partition)
            && deferred.borrow_mut().remove(key)
        {
            self.truncate(partition, key, 0);
        }
    }

    fn truncate(self: &Rc<Self>, partition: &Rc<SharePartition>, key: &ShareKey, end: i64) {
        let states = partition.state.states.borrow();
        let Some((before, record)) =
            states.extent(key).zip(states.truncation(key, end, self.io.wall_clock_ms()))
        else {
            return;
        };
        drop(states);
        let queued = self.apply_and_queue(partition, key, record, None);
        let (image, group, index) = (self.metadata.image(), key.group.as_str(), key.partition);
        let topic =
            image.topic_by_id(key.topic).map_or_else(|| key.topic.to_string(), |topic| topic.name.clone());
        match queued {
            Ok(()) => tracing::warn!(
                event = "share_state_rewound",
                group,
                previous_start_offset = before.start,
                previous_end_offset = before.end,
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
