//! Makes the controller resend LeaderAndIsr when a log directory has failed, or when a replica's response to
//! it would change (see `eligibility`). This uses Kafka's log directory failure notification. Under KRaft
//! controllers the broker reapplies its roles from the metadata by itself, and reports which replicas are
//! offline.

use std::rc::Rc;

use thalweg_engine_core::error::IoFailure;
use thalweg_runtime::on_all_shards;

use super::{ReplicaManager, eligibility, metadata_role};
use crate::bounds::DISK_CHECK_INTERVAL;

impl ReplicaManager {
    /// Confirms the damage that the cleaner has found, reads unreadable logs again, and finishes copies. All use the disk, so the watch does not wait for them.
    fn check_logs(self: &Rc<Self>) {
        let mut suspects = self.storage.partitions_with(|standing| standing.damaged_at.is_some());
        suspects.retain(|id| self.table.get(*id).is_some() && self.damage_of(*id).is_none());
        let unreadable = self.unreadable_leaders();
        if suspects.is_empty() && unreadable.is_empty() && self.storage.partitions_with_aside().is_empty()
            || self.is_checking_logs.replace(true)
        {
            return;
        }
        let replicas = Rc::clone(self);
        let check = async move {
            for id in suspects {
                replicas.recall_damage(id).await;
            }
            for id in unreadable {
                replicas.recheck_unreadable(id).await;
            }
            replicas.finish_copies().await;
            replicas.is_checking_logs.set(false);
        };
        self.io.spawn("log checks", check).detach();
    }

    /// Reports failed log directories to the controller, so that other brokers lead their partitions. Returns when all log
    /// directories of some shard have failed. Runs on the controller shard.
    pub async fn watch_disks(self: &Rc<Self>) -> IoFailure {
        let (mut reported, mut is_due) = (0, false);
        loop {
            self.io.sleep(DISK_CHECK_INTERVAL).await;
            let failures = on_all_shards(self, |there| async move {
                let volumes = there.storage.volumes();
                let failures: Vec<IoFailure> = volumes.iter().filter_map(|volume| volume.failure()).collect();
                (failures.len() == volumes.len(), failures)
            });
            let failures: Vec<(bool, Vec<IoFailure>)> = failures.await;
            let count = failures.iter().map(|(_, failures)| failures.len()).sum();
            let of_last = failures.into_iter().filter(|(is_last, _)| *is_last);
            if let Some(failure) = of_last.flat_map(|(_, failures)| failures).next() {
                return failure;
            }
            let changes = on_all_shards(self, |there| async move {
                there.check_logs();
                if there.follows_metadata_log() {
                    metadata_role::retry(&there).await
                } else {
                    eligibility::has_changed(&there)
                }
            });
            let changes = changes.await;
            is_due |= count > reported || changes.contains(&true);
            if is_due {
                match self.control_plane.report_offline_replicas().await {
                    Ok(()) => (reported, is_due) = (count, false),
                    Err(error) => {
                        tracing::warn!(
                            "Failed to report a log directory event to the controller: {error}. Retrying."
                        )
                    }
                }
            }
        }
    }
}
