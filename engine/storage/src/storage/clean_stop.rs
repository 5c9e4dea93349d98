//! Writes the files that Kafka expects after a clean shutdown: its offset checkpoints and its clean shutdown marker.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::format::offset_checkpoint::{
    CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset,
    RECOVERY_POINT_FILE_NAME, encode,
};
use thalweg_engine_format::format::{clean_shutdown, topic_id};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoFailure, StartError};
use thalweg_engine_io::id::TopicPartition;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::replace_file;
use thalweg_engine_journal::{handover, remote_part};
use thalweg_engine_log::log::Log;
use thalweg_engine_log::volume::Volume;
use uuid::Uuid;

use crate::partition_mark::mark_with_id;

/// A partition's offsets at a clean shutdown.
#[derive(Clone, Debug)]
struct CleanPartition {
    pub dir: PathBuf,
    pub name: TopicPartition,
    pub log_start: i64,
    pub end: i64,
    /// The offset below which the log is compacted. None unless it is a compacted log.
    pub first_dirty_offset: Option<i64>,
}

impl CleanPartition {
    pub fn of(log: &Log) -> CleanPartition {
        let cleaned = log.with_state(|state| state.cleaned());
        let is_compacted =
            if log.has_topic_options() { log.options().compact } else { cleaned > Offset::ZERO };
        CleanPartition {
            dir: log.volume().dir().to_path_buf(),
            name: log.name().clone(),
            log_start: log.log_start().get(),
            end: log.end().get(),
            first_dirty_offset: is_compacted.then_some(cleaned.get()),
        }
    }
}

/// One shard's partitions after a clean shutdown: see [`Storage::clean_shutdown_state`](crate::storage::Storage::clean_shutdown_state).
#[derive(Clone, Debug)]
pub struct CleanStop {
    logs: Vec<Stopped>,
    /// The log directories that are online on this shard.
    dirs: Vec<PathBuf>,
    broker_epoch: Option<i64>,
}

#[derive(Clone, Debug)]
struct Stopped {
    partition: CleanPartition,
    high_watermark: Offset,
    topic_id: Uuid,
    /// Whether the log has a remote part, or is offline and may have one.
    may_be_remote: bool,
}

impl CleanStop {
    pub fn of(logs: &[Rc<Log>], volumes: &[Rc<Volume>], broker_epoch: Option<i64>) -> CleanStop {
        let stopped = |log: &Rc<Log>| Stopped {
            partition: CleanPartition::of(log),
            high_watermark: log.offsets().high_watermark(),
            topic_id: log.id().topic,
            may_be_remote: log.is_remote(log.log_start()) || log.corruption().is_some(),
        };
        let dirs = volumes.iter().map(|volume| volume.dir().to_path_buf()).collect();
        CleanStop { logs: logs.iter().map(stopped).collect(), dirs, broker_epoch }
    }
}

/// Writes Kafka's offset checkpoints and, last, its clean shutdown marker, in every directory that has
/// partitions. A KRaft broker does so in all directories. Then it removes their [guards](handover). `shards`
/// must be all shards of the broker, because each file covers a whole directory.
///
/// # Errors
/// The first file that cannot be written. Thalweg's next start does not need any of them.
pub async fn write_clean_stop(io: &Io, shards: &[CleanStop]) -> Result<(), StartError> {
    let dirs = shards.iter().flat_map(|shard| &shard.dirs);
    let mut by_dir: BTreeMap<&PathBuf, Vec<&Stopped>> = dirs.map(|dir| (dir, Vec::new())).collect();
    for stopped in shards.iter().flat_map(|shard| &shard.logs) {
        by_dir.entry(&stopped.partition.dir).or_default().push(stopped);
    }
    let mut outcome = Ok(());
    for (dir, all) in by_dir {
        outcome = outcome.and(close_directory(io, dir, &all, shards).await);
    }
    Ok(outcome?)
}

async fn close_directory(
    io: &Io,
    dir: &PathBuf,
    all: &[&Stopped],
    shards: &[CleanStop],
) -> Result<(), IoFailure> {
    // A shard that could not open the directory has neither closed nor listed its logs there.
    if !shards.iter().all(|shard| shard.dirs.contains(dir)) {
        return Ok(());
    }
    if !all.iter().any(|stopped| stopped.may_be_remote) {
        remote_part::unmark(io, dir).await?;
    }
    if !handover::is_kraft(io, dir).await? {
        if !all.is_empty() {
            write_files(io, dir, all, Bytes::new()).await?;
        }
        return handover::remove_guard(io, dir, handover::PLAIN_GUARD_NAME).await;
    }
    let broker_epoch = match shards.iter().find_map(|shard| shard.broker_epoch) {
        Some(registered) => {
            store_topic_ids(io, dir, all).await?;
            registered
        }
        None => handover::previous_broker_epoch(io, dir).await?,
    };
    write_files(io, dir, all, clean_shutdown::encode(broker_epoch).into()).await?;
    handover::hand_back(io, dir).await
}

/// Writes `partition.metadata` for topics whose id is derived from their name. Kafka in KRaft mode treats a
/// log without it as a stray.
async fn store_topic_ids(io: &Io, dir: &Path, all: &[&Stopped]) -> Result<(), IoFailure> {
    for stopped in
        all.iter().filter(|stopped| stopped.topic_id == topic_id::from_name(&stopped.partition.name.topic))
    {
        mark_with_id(io, &dir.join(stopped.partition.name.to_string()), stopped.topic_id).await?;
    }
    Ok(())
}

async fn write_files(io: &Io, dir: &Path, all: &[&Stopped], marker: Bytes) -> Result<(), IoFailure> {
    let cleaned = |partition: &CleanPartition| Some(partition.first_dirty_offset?.max(partition.log_start));
    let files = [
        (RECOVERY_POINT_FILE_NAME, offsets(all, |stopped| Some(Offset::new(stopped.partition.end)))),
        (HIGH_WATERMARK_FILE_NAME, offsets(all, |stopped| Some(stopped.high_watermark))),
        (LOG_START_FILE_NAME, offsets(all, |stopped| Some(Offset::new(stopped.partition.log_start)))),
        (CLEANER_FILE_NAME, offsets(all, |stopped| cleaned(&stopped.partition).map(Offset::new))),
        (clean_shutdown::FILE_NAME, marker),
    ];
    for (name, content) in files {
        replace_file(io, &dir.join(name), content).await?;
    }
    Ok(())
}

/// An offset checkpoint of the partitions that have such an offset.
fn offsets(all: &[&Stopped], offset: impl Fn(&Stopped) -> Option<Offset>) -> Bytes {
    let entry = |stopped: &&Stopped| Some(PartitionOffset::new(&stopped.partition.name, offset(stopped)?));
    encode(&all.iter().filter_map(entry).collect::<Vec<_>>()).into()
}
