//! Warns of records that Kafka had synced and that are gone, where no checkpoint of Thalweg's covers them.
//!
//! Kafka rewrites its recovery points after it has deleted or truncated a log. It may crash in between, and the entries have no
//! topic id, so they justify only a warning: no log is marked as rewound.

use std::collections::HashMap;

use super::directory::Directory;
use super::loss::CONSEQUENCE;
use crate::format::offset_checkpoint::RECOVERY_POINT_FILE_NAME;
use crate::id::TopicPartition;

/// Compares the recovered logs with the recovery points. A partition may have been moved to another log directory.
pub(super) async fn report_losses(directories: &[Directory]) {
    let mut logs = HashMap::new();
    for directory in directories {
        logs.extend(directory.logs.iter().map(|(id, log)| (log.name().clone(), directory.served(*id))));
    }
    for directory in directories {
        for (name, point) in directory.recovery_points_ahead().await {
            // A loss below this offset has been reported from Thalweg's checkpoint.
            let own = directory.own_synced_offset(&name);
            match logs.get(&name) {
                None if own == 0 && !directory.departed.contains(&name) => {
                    directory.warn_of_missing(&name, point);
                }
                Some(Some(log)) if (own..point).contains(&log.end()) => tracing::warn!(
                    event = "offsets_reused",
                    "Partition {name}: serving {}, whose log end offset is {}. Its recovery point was {point}. {CONSEQUENCE}",
                    log.directory().display(),
                    log.end()
                ),
                _ => (),
            }
        }
    }
}

impl Directory {
    fn own_synced_offset(&self, name: &TopicPartition) -> i64 {
        self.synced_by_name.get(name).copied().unwrap_or(0)
    }

    /// Whether anything suggests that Kafka used the directory last. Otherwise the recovery points count as Thalweg's own.
    fn shows_use_by_kafka(&self) -> bool {
        if !self.checkpoints.clean {
            return self.has_kafka_run;
        }
        self.checkpoints.base.is_none()
            || !self.last_use.has_clean_mark
            || self.logs.values().any(|log| log.end() > self.own_synced_offset(log.name()))
    }

    /// The recovery points that are beyond Thalweg's checkpoint, sorted by partition.
    async fn recovery_points_ahead(&self) -> Vec<(TopicPartition, i64)> {
        if !self.last_use.has_recovery_points || !self.shows_use_by_kafka() {
            return Vec::new();
        }
        let without = "The logs are not compared with their recovery points";
        if let Err(failure) = self.load_offsets(RECOVERY_POINT_FILE_NAME, without).await {
            tracing::warn!("{failure}. {without}");
        }
        let files = self.kafkas_offsets.borrow();
        let points = files.get(RECOVERY_POINT_FILE_NAME).into_iter().flatten();
        let ahead = points.filter(|(name, point)| **point > self.own_synced_offset(name));
        let mut ahead: Vec<_> = ahead.map(|(name, point)| (name.clone(), *point)).collect();
        ahead.sort_unstable();
        ahead
    }
}
