//! Warns of records below a recovery point that are gone, where no valid checkpoint of Thalweg's covers them.
//!
//! Kafka rewrites its recovery points after it has deleted or truncated a log. It may crash in between, and the entries have no
//! topic id, so they justify only a warning. Only after a clean shutdown is the log also marked as incomplete.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use thalweg_engine_format::format::offset_checkpoint::RECOVERY_POINT_FILE_NAME;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_log::log::Log;

use super::checkpoints::Checkpoints;
use super::directory::Directory;
use super::inventory::Renamed;
use super::kafkas_offsets::OffsetFile;
use super::logs::Logs;
use super::loss::{CONSEQUENCE, Losses, warn_of_missing};
use super::past_run::PastRun;
use super::seal::Settled;

/// Compares the recovered logs with the recovery points.
pub(super) async fn report_losses(directories: &[Settled]) {
    let logs = LazyCell::new(|| Vec::from_iter(directories.iter().map(|it| logs_by_name(&it.logs))));
    for (index, Settled { dir, renamed, .. }) in directories.iter().enumerate() {
        let explained = LazyCell::new(|| explained_absences(&dir.past, renamed));
        for (name, point) in recovery_points(dir).await {
            // The partition may have been moved. If it is still here, one of its name elsewhere has another topic id.
            match logs[index].get(&name).or_else(|| logs.iter().find_map(|others| others.get(&name))) {
                None if !explained.contains(&name) => warn_of_missing(dir, &name, point),
                Some(Some(log))
                    if (covered_offset(&dir.past, log.id())..point).contains(&log.offsets().end()) =>
                {
                    tracing::warn!(
                        event = "offsets_reused",
                        "Partition {name}: serving {}, whose log end offset is {}. Its recovery point was {point}. {CONSEQUENCE}",
                        log.directory().display(),
                        log.end().get()
                    );
                    if dir.past.last_use.has_clean_mark {
                        mark_incomplete(dir, log).await;
                    }
                }
                _ => (),
            }
        }
    }
}

/// Keeps a replica from making the others truncate to its log.
async fn mark_incomplete(dir: &Directory, log: &Log) {
    if let Err(failure) = Losses::default().note_incomplete(dir, &[log.id()]).await {
        tracing::warn!(
            "Failed to mark {} as incomplete, so it may lead although another replica has more records: {failure}",
            log.name()
        );
    }
}

/// The value is `None` for an offline partition.
fn logs_by_name(logs: &Logs) -> HashMap<&TopicPartition, Option<&Rc<Log>>> {
    logs.iter().map(|open| (open.log().name(), open.is_served().then(|| open.log()))).collect()
}

/// The offset below which Thalweg's checkpoint reveals a loss, which [`super::loss`] reports.
fn covered_offset(past: &PastRun, id: PartitionId) -> Offset {
    past.checkpoints.trusted(id).map_or(Offset::ZERO, |(_, stored)| stored.synced.end())
}

/// The partitions that need no warning if they are absent: Thalweg's checkpoint reveals that, or a broker has renamed them.
/// Kafka also writes a recovery point for a future log.
fn explained_absences<'a>(past: &'a PastRun, renamed: &'a Renamed) -> HashSet<&'a TopicPartition> {
    let Checkpoints { partitions, superseded, .. } = &past.checkpoints;
    let covered =
        partitions.values().filter(|it| it.synced.end() > Offset::ZERO && !superseded.contains(&it.id));
    covered.map(|stored| &stored.name).chain(&renamed.departed).chain(&renamed.future_logs).collect()
}

/// The last run's recovery points above 0, sorted by partition.
async fn recovery_points(dir: &Directory) -> Vec<(TopicPartition, Offset)> {
    if !dir.past.last_use.has_current_recovery_points(&dir.past.checkpoints) {
        return Vec::new();
    }
    let without = "The logs are not compared with their recovery points";
    let all = dir.kafkas_offsets.of(OffsetFile { name: RECOVERY_POINT_FILE_NAME, without }).await;
    let all = all.inspect_err(|failure| tracing::warn!("{failure}. {without}")).unwrap_or_default();
    let mut points = Vec::from_iter(all.iter().map(|(name, point)| (name.clone(), *point)));
    points.retain(|(_, point)| *point > Offset::ZERO);
    points.sort_unstable();
    points
}
