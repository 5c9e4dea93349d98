//! What Kafka looks for in a directory that was stopped cleanly: its offset checkpoints and its mark.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;

use crate::error::StartError;
use crate::format::offset_checkpoint::{
    CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset,
    RECOVERY_POINT_FILE_NAME, encode,
};
use crate::id::TopicPartition;
use crate::log::Log;
use crate::reactor::Io;
use crate::recovery::CLEAN_MARK;
use crate::small_file::replace_file;

/// A partition at a clean stop.
#[derive(Clone, Debug)]
pub struct CleanPartition {
    pub dir: PathBuf,
    pub name: TopicPartition,
    pub log_start: i64,
    pub end: i64,
    /// Of a compacted log: everything below it was compacted.
    pub cleaned: Option<i64>,
}

impl CleanPartition {
    pub(crate) fn of(log: &Log) -> CleanPartition {
        let cleaned = log.with_state(|state| state.cleaned());
        let is_compacted = if log.has_topic_options() { log.options().compact } else { cleaned > 0 };
        CleanPartition {
            dir: log.volume().dir().to_path_buf(),
            name: log.name().clone(),
            log_start: log.log_start(),
            end: log.end(),
            cleaned: is_compacted.then_some(cleaned),
        }
    }
}

/// One shard's partitions after a clean shutdown: see [`Storage::clean_stop`](crate::storage::Storage::clean_stop).
#[derive(Clone, Debug)]
pub struct CleanStop(Vec<Stopped>);

#[derive(Clone, Debug)]
struct Stopped {
    partition: CleanPartition,
    high_watermark: i64,
}

impl CleanStop {
    pub(crate) fn of(logs: &[Rc<Log>]) -> CleanStop {
        let stopped = |log: &Rc<Log>| Stopped {
            partition: CleanPartition::of(log),
            high_watermark: log.high_watermark(),
        };
        CleanStop(logs.iter().map(stopped).collect())
    }
}

/// Writes Kafka's offset checkpoints and, last, its mark of a clean shutdown, in every directory that has partitions. `shards`
/// are all shards of the broker: the files are about whole directories.
///
/// # Errors
/// The first file that cannot be written. The next start does not need any of them.
pub async fn write_clean_stop(io: &Io, shards: &[CleanStop]) -> Result<(), StartError> {
    let mut by_dir: BTreeMap<&PathBuf, Vec<&Stopped>> = BTreeMap::new();
    for stopped in shards.iter().flat_map(|shard| &shard.0) {
        by_dir.entry(&stopped.partition.dir).or_default().push(stopped);
    }
    for (dir, all) in by_dir {
        let cleaned = |partition: &CleanPartition| Some(partition.cleaned?.max(partition.log_start));
        let files = [
            (RECOVERY_POINT_FILE_NAME, offsets(&all, |stopped| Some(stopped.partition.end))),
            (HIGH_WATERMARK_FILE_NAME, offsets(&all, |stopped| Some(stopped.high_watermark))),
            (LOG_START_FILE_NAME, offsets(&all, |stopped| Some(stopped.partition.log_start))),
            (CLEANER_FILE_NAME, offsets(&all, |stopped| cleaned(&stopped.partition))),
            (CLEAN_MARK, Bytes::new()),
        ];
        for (name, content) in files {
            replace_file(io, &dir.join(name), content).await?;
        }
    }
    Ok(())
}

/// An offset checkpoint of the partitions that have such an offset.
fn offsets(all: &[&Stopped], offset: impl Fn(&Stopped) -> Option<i64>) -> Bytes {
    let entry = |stopped: &&Stopped| {
        let TopicPartition { topic, partition } = stopped.partition.name.clone();
        Some(PartitionOffset { topic, partition, offset: offset(stopped)? })
    };
    encode(&all.iter().filter_map(entry).collect::<Vec<_>>()).into()
}
