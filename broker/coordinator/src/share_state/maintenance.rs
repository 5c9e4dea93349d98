//! The background work that keeps the state topic short: snapshots of idle share partitions, pruning, and the removal of the state of
//! deleted topics.

use std::rc::Rc;
use thalweg_engine_core::unit::Offset;

use super::coordinator::{ShareCoordinator, SharePartition};
use super::key::ShareKey;
use super::record::StateRecord;
use super::state::States;
use crate::bounds::share::STATES_PER_YIELD;

impl ShareCoordinator {
    /// Writes old snapshots again, so that an idle share partition does not hold back the log start.
    pub(super) async fn snapshot_idle(self: &Rc<Self>) {
        let interval = self.config.share_coordinator.cold_snapshot_interval;
        let interval_ms = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
        for partition in self.ready_partitions() {
            if partition.state.states.borrow().needs_idle_snapshots() {
                let now_ms = self.io.wall_clock_ms();
                self.write_each(&partition, |states, key| states.idle_snapshot(key, now_ms, interval_ms))
                    .await;
            }
        }
    }

    /// Removes the state of deleted topics from this shard's partitions.
    pub(crate) async fn forget_deleted_topics(self: &Rc<Self>) {
        // The state topic itself may have been deleted.
        self.unload_stale().await;
        let deleted = self.deleted_topics().await;
        let tombstone = |states: &States, key: &ShareKey| {
            (deleted.contains(&key.topic) && states.contains(key)).then_some(StateRecord::Tombstone)
        };
        if !deleted.is_empty() {
            for partition in self.ready_partitions() {
                self.write_each(&partition, tombstone).await;
            }
        }
    }

    /// Writes the record that `record_of` returns for each share partition. After a failure the next run tries again.
    async fn write_each(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        record_of: impl Fn(&States, &ShareKey) -> Option<StateRecord>,
    ) {
        let keys = partition.state.states.borrow().keys();
        for keys in keys.chunks(STATES_PER_YIELD) {
            for key in keys {
                let record = record_of(&partition.state.states.borrow(), key);
                if let Some(Err(error)) = record.map(|record| self.submit(partition, key, record, None)) {
                    return tracing::debug!(partition = %partition.log.name(), "Failed to write share state: {error}");
                }
            }
            if self.store(partition, None).await.is_err() {
                return;
            }
            self.io.yield_now().await;
        }
    }

    /// Moves the log start of each partition up to the first record that is still needed.
    pub(super) async fn prune(self: &Rc<Self>) {
        self.forget_deleted_topics().await;
        for partition in self.ready_partitions() {
            self.prune_partition(&partition).await;
        }
    }

    async fn prune_partition(&self, partition: &Rc<SharePartition>) {
        let (log, offset) = (&partition.log, partition.state.retention.borrow().first_needed_offset());
        // A load also replays records that are not replicated yet. They make older records redundant only once they are.
        if offset <= log.log_start().get() || partition.has_unreplicated_load() || partition.has_failed() {
            return;
        }
        match log.delete_records(Offset::new(offset)).await.map(Offset::get) {
            Ok(start) => tracing::debug!(partition = %log.name(), "Pruned share state below offset {start}"),
            Err(error) => {
                tracing::warn!(partition = %log.name(), "Failed to prune share state below offset {offset}: {error}");
            }
        }
    }
}
