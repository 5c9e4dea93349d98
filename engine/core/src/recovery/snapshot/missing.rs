//! Remembers the logs of a library whose directories are gone. A broker has its metadata for that.
//!
//! A checkpoint shows such a log only until the next recovery replaces it. Invariant: the list has the log before that recovery
//! begins, and until its directory is back or the program deletes it.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_format::format::offset_checkpoint::{self, RECOVERY_POINT_FILE_NAME};
use thalweg_engine_format::format::topic_id;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, replace_file, sync, unlink};
use thalweg_engine_journal::journal::sidecar::Tombstone;
use uuid::Uuid;

use super::{Result, damaged};
use crate::recovery::checkpoints::Checkpoints;

const FILE_NAME: &str = "thalweg.missing";
const UNKNOWN_ID: &str = "-";

/// Each missing log with its topic id. A backup does not record the ids.
pub type MissingLogs = BTreeMap<TopicPartition, Option<Uuid>>;

/// Durably brings the list up to date, and returns it. Call it before recovery.
pub async fn update(io: &Io, dir: &Path) -> Result<MissingLogs> {
    let entries = io.list_dir(dir).await.context("list", dir)?;
    let listed = read(io, dir).await?;
    let mut missing = with_records(io, dir, &entries).await?;
    missing.extend(listed.clone());
    for entry in entries.iter().filter_map(|entry| PartitionDirectory::parse(&entry.name)) {
        let name = TopicPartition { topic: entry.topic, partition: entry.partition };
        // A deletion may have failed to leave its tombstone.
        if entry.stage == DirectoryStage::Live
            || matches!(entry.stage, DirectoryStage::Delete(_)) && !listed.contains_key(&name)
        {
            missing.remove(&name);
        }
    }
    if missing != listed {
        store(io, dir, &missing).await?;
    }
    Ok(missing)
}

/// The logs that had records at the last checkpoint, and were not deleted since.
async fn with_records(io: &Io, dir: &Path, entries: &[DirEntry]) -> Result<MissingLogs, IoFailure> {
    let checkpoints = Checkpoints::read(io, dir, entries).await?;
    if checkpoints.base.is_none() {
        // A backup has only Kafka's offset checkpoints. Recovery reports a damaged one.
        let bytes =
            read_file(io, &dir.join(RECOVERY_POINT_FILE_NAME)).await?.filter(|_| !checkpoints.base_damaged);
        let ends = bytes
            .and_then(|bytes| offset_checkpoint::decode(&bytes).ok())
            .into_iter()
            .flatten()
            .map(|end| end.into_pair());
        return Ok(ends.filter(|(_, end)| *end > 0).map(|(name, _)| (name, None)).collect());
    }
    let deleted: HashSet<_> =
        entries.iter().filter_map(|entry| Some(Tombstone::parse(&entry.name)?.partition)).collect();
    // If a shard's checkpoint is damaged, the base may list logs that were deleted long ago.
    let is_current = |id: &PartitionId| {
        checkpoints.damaged.is_empty() && !checkpoints.superseded.contains(id) && !deleted.contains(id)
    };
    let stored =
        checkpoints.partitions.values().filter(|stored| stored.synced.offset > 0 && is_current(&stored.id));
    Ok(stored.map(|stored| (stored.name.clone(), Some(stored.id.topic))).collect())
}

pub(super) async fn read(io: &Io, dir: &Path) -> Result<MissingLogs> {
    let path = dir.join(FILE_NAME);
    let bytes = read_file(io, &path).await?.unwrap_or_default();
    let what = "the list of missing logs is damaged. Put their directories back, and delete this file";
    Ok(decode(&bytes).ok_or_else(|| damaged(&path, what))?)
}

/// Durably replaces the list.
pub async fn store(io: &Io, dir: &Path, missing: &MissingLogs) -> Result<(), IoFailure> {
    let path = dir.join(FILE_NAME);
    if missing.is_empty() {
        unlink(io, &path).await?;
        return sync(io, dir).await;
    }
    replace_file(io, &path, encode(missing).into()).await
}

/// The error for a use of a missing log.
pub fn damage(dir: &Path, name: &TopicPartition) -> Corruption {
    let what = "the directory of this log is missing, and has had records. Close the engine, and put it back. If it is lost, call \
                Engine::delete_log";
    damaged(&dir.join(name.to_string()), what)
}

fn encode(missing: &MissingLogs) -> String {
    let line = |(name, id): (&TopicPartition, &Option<Uuid>)| {
        format!("{name} {}\n", id.map_or(UNKNOWN_ID.to_owned(), topic_id::format))
    };
    missing.iter().map(line).collect()
}

fn decode(bytes: &[u8]) -> Option<MissingLogs> {
    let entry = |line: &str| {
        let (name, id) = line.split_once(' ')?;
        let name = PartitionDirectory::parse(name).filter(|name| name.stage == DirectoryStage::Live)?;
        let id = if id == UNKNOWN_ID { None } else { Some(topic_id::parse(id).ok()?) };
        Some((TopicPartition { topic: name.topic, partition: name.partition }, id))
    };
    str::from_utf8(bytes).ok()?.lines().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_reads_back_and_no_changed_byte_drops_a_log() {
        let name = |topic: &str, partition| TopicPartition { topic: topic.to_owned(), partition };
        let missing =
            MissingLogs::from([(name("a-b", 0), Some(Uuid::from_u128(77))), (name("votes", 12), None)]);
        let bytes = encode(&missing).into_bytes();
        assert_eq!(decode(&bytes), Some(missing));
        for (at, byte) in (0..bytes.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut changed = bytes.clone();
            changed[at] = byte;
            assert!(decode(&changed).is_none_or(|found| found.len() == 2), "{}", changed.escape_ascii());
        }
    }
}
