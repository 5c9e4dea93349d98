//! Makes the controller send LeaderAndIsr again when a log directory has failed, or a replica would answer it otherwise than it
//! did (`eligibility`). The means is Kafka's notification of a failed log directory.

use std::rc::Rc;

use thalweg_engine::error::IoFailure;
use thalweg_runtime::on_all_shards;

use super::eligibility;
use crate::bounds::DISK_CHECK_INTERVAL;
use crate::shard::ServerShard;

/// Tells the controller when a directory fails, so that others lead what is there. Resolves when a shard has none left that takes
/// anything.
pub async fn watch_disks(shard: &Rc<ServerShard>) -> IoFailure {
    let (mut told, mut is_due) = (0, false);
    loop {
        shard.io.sleep(DISK_CHECK_INTERVAL).await;
        let failures = on_all_shards(shard, |there| async move {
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
        let changes = on_all_shards(shard, |there| async move { eligibility::has_changed(&there) }).await;
        is_due |= count > told || changes.contains(&true);
        if is_due {
            match shard.control_plane.report_offline_replicas().await {
                Ok(()) => (told, is_due) = (count, false),
                Err(error) => {
                    tracing::warn!("The controller does not know of a failed directory yet: {error}")
                }
            }
        }
    }
}
