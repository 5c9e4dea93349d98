//! Protects logs whose oldest records are only in remote storage from programs without tiered storage.
//!
//! Such a program would start each log at its first segment and store that offset. The next broker with tiered
//! storage would then delete the remote segments below it. So a program asks [`find`] before it starts
//! without tiered storage.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::{BASE_NAME, Checkpoint};
use thalweg_engine_format::format::names::{PartitionDirectory, SegmentFileKind};
use thalweg_engine_format::format::offset_checkpoint::LOG_START_FILE_NAME;
use thalweg_engine_format::format::{clean_shutdown, offset_checkpoint};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file;
use thalweg_engine_io::small_file::write_synced;

use crate::handover::{GUARD_NAMES, INCOMPLETE_NAME};

/// An empty file in a log directory that has a log with a remote part. The checkpoints say which logs those are. If one is
/// damaged or missing, only this mark shows that a log may start below its first segment.
pub const MARK_NAME: &str = "thalweg.tiered";

/// The topics that are never tiered, whatever Kafka's files say after a crash.
const INTERNAL_TOPICS: [&str; 5] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__remote_log_metadata",
    "__share_group_state",
    "__transaction_state",
];

pub fn may_be_tiered(topic: &str) -> bool {
    !INTERNAL_TOPICS.contains(&topic)
}

pub fn is_marked(entries: &[DirEntry]) -> bool {
    entries.iter().any(|entry| entry.name == MARK_NAME || is_old_mark(entry))
}

/// Up to release 0.4.0, the mark was a regular file with the name of a restore's directory.
fn is_old_mark(entry: &DirEntry) -> bool {
    entry.name == INCOMPLETE_NAME && !entry.is_dir
}

/// Gives the mark of an older release its current name. On a full disk, that is left to the next start.
pub async fn rename_old_mark(io: &Io, dir: &Path) -> Result<(), IoFailure> {
    if !io.driver().list_dir(dir).context("list", dir)?.iter().any(is_old_mark) {
        return Ok(());
    }
    let renamed = small_file::rename(io, &dir.join(INCOMPLETE_NAME), &dir.join(MARK_NAME)).await;
    renamed.or_else(|failure| if failure.is_no_space() { Ok(()) } else { Err(failure) })
}

/// Marks `dir`, unless its disk is full. The mark is durable once `dir` is synced.
pub async fn mark(io: &Io, dir: &Path) -> Result<(), IoFailure> {
    let path = dir.join(MARK_NAME);
    if io.driver().path_status(&path).is_ok() {
        return Ok(());
    }
    match write_synced(io, &path, Bytes::new()).await {
        // The checkpoint that follows is what frees space, and the next one tries again.
        Err(failure) if failure.is_no_space() => Ok(()),
        written => written,
    }
}

/// Removes the mark, once durable checkpoints show that no log in `dir` has a remote part.
pub async fn unmark(io: &Io, dir: &Path) -> Result<(), IoFailure> {
    let path = dir.join(MARK_NAME);
    if io.driver().path_status(&path).is_ok() { small_file::unlink(io, &path).await } else { Ok(()) }
}

/// Searches the log directory `dir` for a log with a remote part, and returns that log's directory, or `dir` if a damaged
/// checkpoint hides which log it is. It blocks, writes nothing, and skips unreadable files, which recovery reports.
///
/// After a crash of Kafka, a log start offset below the first segment may merely be outdated. It then counts only
/// if `was_tiered`, which says that Kafka ran with tiered storage.
pub fn find(dir: &Path, was_tiered: bool) -> Option<PathBuf> {
    let marker = fs::read(dir.join(clean_shutdown::FILE_NAME)).ok();
    let is_guarded = GUARD_NAMES.iter().any(|name| dir.join(name).exists());
    let has_kafka_run = match marker.as_deref() {
        _ if !dir.join(BASE_NAME).exists() => true,
        // Thalweg runs behind a guard and stops with a marker.
        None => !is_guarded,
        Some([]) => false,
        Some(bytes) => !is_guarded && clean_shutdown::decode(bytes).is_some_and(|it| it.is_written_by_kafka),
    };
    let is_current = marker.is_some() || was_tiered;
    let in_kafkas = (has_kafka_run && is_current).then(|| in_kafkas_files(dir)).flatten();
    let is_superseded = has_kafka_run && marker.is_some();
    in_kafkas.or_else(|| if is_superseded { None } else { in_checkpoints(dir) })
}

fn in_kafkas_files(dir: &Path) -> Option<PathBuf> {
    let starts = offset_checkpoint::decode(&fs::read(dir.join(LOG_START_FILE_NAME)).ok()?).ok()?;
    starts.into_iter().filter(|start| may_be_tiered(&start.topic)).find_map(|start| {
        let log = dir.join(PartitionDirectory::live(&start.topic, start.partition).directory_name());
        (Offset::new(start.offset) < first_base_offset(&log)?).then_some(log)
    })
}

fn first_base_offset(log: &Path) -> Option<Offset> {
    let entries = fs::read_dir(log).ok()?;
    entries.filter_map(|entry| SegmentFileKind::Log.live_base(entry.ok()?.file_name().to_str()?)).min()
}

fn in_checkpoints(dir: &Path) -> Option<PathBuf> {
    let names = fs::read_dir(dir).ok()?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let is_running = |name: &String| {
        let shard = name.rsplit_once('.').and_then(|(_, shard)| shard.parse().ok());
        shard.is_some_and(|shard| *name == checkpoint::running_name(shard))
    };
    let names = [BASE_NAME.to_owned()].into_iter().chain(names.filter(is_running));
    let paths: Vec<PathBuf> = names.map(|name| dir.join(name)).collect();
    let is_marked = [MARK_NAME, INCOMPLETE_NAME].iter().any(|name| dir.join(name).is_file());
    if !is_marked && !paths.iter().any(|path| lists_remote_parts(path)) {
        return None;
    }
    let decoded = paths.iter().map(|path| checkpoint::decode(&fs::read(path).ok()?).ok());
    let Some(checkpoints) = decoded.collect::<Option<Vec<Checkpoint>>>() else { return Some(dir.to_owned()) };
    let generation = checkpoints.first()?.generation;
    // The running checkpoints come later, so they override the base.
    let current = checkpoints.iter().filter(|it| it.generation == generation).flat_map(|it| &it.partitions);
    let logs: BTreeMap<_, _> = current.map(|it| (&it.name, it.remote_start().is_some())).collect();
    let remote = logs.into_iter().filter(|(_, is_remote)| *is_remote);
    remote.map(|(name, _)| dir.join(name.to_string())).find(|log| log.exists())
}

/// Reads only the checkpoint's first bytes.
fn lists_remote_parts(path: &Path) -> bool {
    let mut front = [0; 16];
    let read = fs::File::open(path).and_then(|mut file| file.read_exact(&mut front));
    read.is_ok() && checkpoint::has_remote_parts(&front)
}
