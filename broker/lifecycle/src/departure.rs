//! Keeps a cluster member that has run standalone from rejoining with the records that it accepted meanwhile.
//!
//! The cluster may have written other records at the same offsets and in the same leader epoch, which no truncation would detect. So
//! the first standalone start records where each log ends, and a start as a member compares.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{SystemTime, UNIX_EPOCH};

use thalweg_engine_core::handover::KRAFT_MARK_NAME;
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_engine_core::journal::standing::Standing;
use thalweg_engine_core::small_file::{read_file, replace_file, sync, unlink};
use thalweg_runtime::{Sharded, join_in_batches, on_all_shards};

use crate::bounds::LOG_CHANGES_MAX;
use crate::error::FatalError;

/// The file with the session of a broker on ZooKeeper or etcd.
pub const SESSION_FILE: &str = "thalweg.session";

/// The file with the log end offsets at which a member has become standalone.
pub const DEPARTURE_FILE: &str = "thalweg.left";

/// The log end offsets, by the names of the partitions.
type LogEnds = BTreeMap<String, i64>;

/// What the log directories show of a departure, at startup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Departure {
    /// A directory that a cluster member has used.
    members_dir: Option<PathBuf>,
    /// The directory that has the record of a departure.
    recorded_in: Option<PathBuf>,
}

impl Departure {
    pub(crate) fn read(dirs: &[PathBuf]) -> Departure {
        let with = |name| dirs.iter().find(|dir| dir.join(name).exists()).cloned();
        Departure {
            members_dir: with(SESSION_FILE).or_else(|| with(KRAFT_MARK_NAME)),
            recorded_in: with(DEPARTURE_FILE),
        }
    }

    /// For a standalone broker on a member's directories: when it has left its cluster, in milliseconds since the epoch.
    pub fn left_ms(&self) -> Option<i64> {
        let recorded = self
            .recorded_in
            .as_ref()
            .and_then(|dir| dir.join(DEPARTURE_FILE).metadata().ok()?.modified().ok());
        let left = recorded.or_else(|| self.members_dir.as_ref().map(|_| SystemTime::now()))?;
        i64::try_from(left.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    }

    /// Records a member's departure, or checks its return. Call it after recovery, and before any append.
    ///
    /// # Errors
    /// If a log of a returning member has grown, or the record cannot be written or read. A full disk is only logged.
    pub async fn settle<S: Sharded>(&self, service: &Rc<S>, is_member: bool) -> Result<(), FatalError> {
        let io = &service.io;
        match (&self.recorded_in, &self.members_dir) {
            (None, Some(dir)) if !is_member => {
                let json = serde_json::to_vec(&log_ends(service).await).map_err(FatalError::new)?;
                match replace_file(io, &dir.join(DEPARTURE_FILE), json.into()).await {
                    // Only a running broker can free the disk.
                    Err(failure) if failure.is_no_space() => {
                        tracing::warn!(
                            "Failed to record that this member has become standalone: {failure}. If it is to rejoin its cluster, \
                             write no records to it, because its return cannot be checked"
                        );
                        Ok(())
                    }
                    written => written.map_err(FatalError::new),
                }
            }
            (Some(dir), _) if is_member => {
                let path = dir.join(DEPARTURE_FILE);
                let json = read_file(io, &path).await.map_err(FatalError::new)?.unwrap_or_default();
                let malformed = |error| {
                    FatalError::new(format!(
                        "{} is malformed: {error}. If this broker has accepted no records while it was standalone, delete the file",
                        path.display()
                    ))
                };
                let grown =
                    grown(&serde_json::from_slice(&json).map_err(malformed)?, &log_ends(service).await);
                if !grown.is_empty() {
                    let refusal = format!(
                        "this broker has written records or transaction markers while it was standalone, and the cluster may have others at \
                         the same offsets: {}. If another broker that did not run standalone has a replica of such a partition, move its \
                         directory out of log.dirs and keep it; the log is then copied from the cluster. Otherwise exactly one broker must \
                         leave the directory in place, or the partition starts empty. To start with such directories, delete {}",
                        grown.join(", "),
                        path.display()
                    );
                    return Err(FatalError::new(refusal).with_event(Some("rejoin_refused")));
                }
                mark_incomplete(service).await?;
                unlink(io, &path).await.map_err(FatalError::new)?;
                sync(io, dir).await.map_err(FatalError::new)
            }
            _ => Ok(()),
        }
    }
}

/// Makes each log be compared with its other replicas before it leads. A standalone start accepts the losses that it finds.
async fn mark_incomplete<S: Sharded>(service: &Rc<S>) -> Result<(), FatalError> {
    let failures = on_all_shards(service, |there: Rc<S>| async move {
        let logs = there.storage.logs();
        let marks = logs
            .iter()
            .filter(|log| log.id().topic != METADATA_TOPIC_ID)
            .map(|log| there.storage.lower_standing(log.id(), Standing::INCOMPLETE));
        join_in_batches(marks, LOG_CHANGES_MAX).await.into_iter().find_map(Result::err)
    });
    failures.await.into_iter().flatten().next().map_or(Ok(()), |failure| Err(FatalError::new(failure)))
}

async fn log_ends<S: Sharded>(service: &Rc<S>) -> LogEnds {
    let ends = on_all_shards(service, |there: Rc<S>| async move {
        let logs = there.storage.logs().into_iter().filter(|log| log.id().topic != METADATA_TOPIC_ID);
        logs.map(|log| (log.name().to_string(), log.end().get())).collect::<Vec<_>>()
    });
    ends.await.into_iter().flatten().collect()
}

/// The partitions that have records beyond their `recorded` ends.
fn grown(recorded: &LogEnds, now: &LogEnds) -> Vec<String> {
    let has_grown = |(name, end): &(&String, &i64)| **end > recorded.get(*name).copied().unwrap_or(0);
    now.iter().filter(has_grown).map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_logs_with_new_records_have_grown() {
        let ends = |all: &[(&str, i64)]| all.iter().map(|(name, end)| (name.to_string(), *end)).collect();
        let recorded = ends(&[("same-0", 3), ("longer-0", 3), ("moved-0", 3)]);
        let now = ends(&[("same-0", 3), ("longer-0", 4), ("new-0", 1), ("empty-0", 0)]);
        assert_eq!(grown(&recorded, &now), ["longer-0", "new-0"]);
    }
}
