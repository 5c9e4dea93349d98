//! Warns of records below a recovery point that are gone, where no valid checkpoint of Thalweg's covers them.
//!
//! Kafka rewrites its recovery points after it has deleted or truncated a log. It may crash in between, and the entries have no
//! topic id, so they justify only a warning: no log is marked as rewound.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use thalweg_engine_format::format::offset_checkpoint::RECOVERY_POINT_FILE_NAME;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_log::log::Log;

use super::checkpoints::Checkpoints;
use super::directory::Directory;
use super::loss::CONSEQUENCE;

/// Compares the recovered logs with the recovery points.
pub(super) async fn report_losses(directories: &[Directory]) {
    let logs = LazyCell::new(|| Vec::from_iter(directories.iter().map(Directory::logs_by_name)));
    for (index, directory) in directories.iter().enumerate() {
        let explained = LazyCell::new(|| directory.explained_absences());
        for (name, point) in directory.recovery_points().await {
            // The partition may have been moved. If it is still here, one of its name elsewhere has another topic id.
            match logs[index].get(&name).or_else(|| logs.iter().find_map(|others| others.get(&name))) {
                None if !explained.contains(&name) => directory.warn_of_missing(&name, point),
                Some(Some(log)) if (directory.covered_offset(log.id())..point).contains(&log.end()) => {
                    tracing::warn!(
                        event = "offsets_reused",
                        "Partition {name}: serving {}, whose log end offset is {}. Its recovery point was {point}. {CONSEQUENCE}",
                        log.directory().display(),
                        log.end()
                    );
                }
                _ => (),
            }
        }
    }
}

impl Directory {
    /// The value is `None` for an offline partition.
    fn logs_by_name(&self) -> HashMap<&TopicPartition, Option<&Rc<Log>>> {
        self.logs.iter().map(|(id, log)| (log.name(), self.served(*id))).collect()
    }

    /// The offset below which Thalweg's checkpoint reveals a loss, which [`super::loss`] reports.
    fn covered_offset(&self, id: PartitionId) -> i64 {
        self.checkpoints.trusted(id).map_or(0, |(_, stored)| stored.synced.offset)
    }

    /// The partitions that need no warning if they are absent: Thalweg's checkpoint reveals that, or a broker has renamed them.
    /// Kafka also writes a recovery point for a future log.
    fn explained_absences(&self) -> HashSet<&TopicPartition> {
        let Checkpoints { partitions, superseded, .. } = &self.checkpoints;
        let covered = partitions.values().filter(|it| it.synced.offset > 0 && !superseded.contains(&it.id));
        covered.map(|stored| &stored.name).chain(&self.departed).chain(&self.future_logs).collect()
    }

    /// The last run's recovery points above 0, sorted by partition.
    async fn recovery_points(&self) -> Vec<(TopicPartition, i64)> {
        if !self.last_use.has_current_recovery_points(&self.checkpoints) {
            return Vec::new();
        }
        let without = "The logs are not compared with their recovery points";
        if let Err(failure) = self.load_offsets(RECOVERY_POINT_FILE_NAME, without).await {
            tracing::warn!("{failure}. {without}");
        }
        let files = self.kafkas_offsets.borrow();
        let all = files.get(RECOVERY_POINT_FILE_NAME).into_iter().flatten();
        let mut points = Vec::from_iter(all.map(|(name, point)| (name.clone(), *point)));
        points.retain(|(_, point)| *point > 0);
        points.sort_unstable();
        points
    }
}
