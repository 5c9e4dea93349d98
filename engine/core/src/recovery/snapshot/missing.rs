//! Remembers the logs of a library whose directories are gone, or lack their first or last records. A broker has its metadata for that.
//!
//! A checkpoint shows such a log only until the next recovery replaces it. Invariant: the list has the log before that recovery
//! begins, and until its files are back or the program deletes it.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_format::format::offset_checkpoint::{self, RECOVERY_POINT_FILE_NAME};
use thalweg_engine_format::format::{meta_properties, topic_id};
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure};
use thalweg_engine_io::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{read_file, replace_file, sync, unlink};

use uuid::Uuid;

use super::journal::JournalReader;
use super::version::first_needed;
use super::{Result, damaged, tombstones};
use crate::recovery::checkpoints::{Checkpoints, Stored};
use crate::recovery::directory::{has, segments_on_disk};

const FILE_NAME: &str = "thalweg.missing";
const UNKNOWN_ID: &str = "-";

pub type MissingLogs = BTreeMap<TopicPartition, Missing>;

/// What a checkpoint has recorded of a log. A backup records none of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    pub topic: Option<Uuid>,
    pub log_start: Offset,
    extent: Option<Extent>,
}

/// Where the records of a log that is not empty end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Extent {
    last_segment: Offset,
    last_bytes: u64,
}

impl Extent {
    fn of(stored: &Stored) -> Option<Extent> {
        let (log_start, synced) = (stored.log_start, stored.synced);
        (Offset::new(log_start) < synced.end())
            .then_some(Extent { last_segment: synced.base(), last_bytes: synced.position })
    }

    /// A segment is deleted or shortened only after a checkpoint has recorded that, so no crash explains a lack.
    fn is_within(self, log_start: Offset, on_disk: &[SegmentSeed]) -> bool {
        let is_last = |it: &SegmentSeed| it.base() == self.last_segment && it.bytes >= self.last_bytes;
        on_disk.first().is_some_and(|first| first.base() <= log_start)
            && (self.last_bytes == 0 || on_disk.iter().any(is_last))
    }
}

/// The list after an [`update`].
#[derive(Default)]
pub struct Listed {
    pub missing: MissingLogs,
    /// The logs whose files are back. No file has their start offsets, so they stay listed until the caller has restored those.
    pub returned: MissingLogs,
}

/// Durably brings the list up to date, and returns it. Call it before recovery.
pub async fn update(io: &Io, dir: &Path) -> Result<Listed> {
    let entries = io.list_dir(dir).await.context("list", dir)?;
    let (listed, mut checkpoints) = (read(io, dir).await?, Checkpoints::read(io, dir, &entries).await?);
    if !checkpoints.clean {
        amend_from_journals(io, dir, &mut checkpoints).await?;
    }
    let (missing, mut returned) = (lacking(io, dir, &entries, &checkpoints, &listed).await?, listed.clone());
    returned.retain(|name, _| !missing.contains_key(name) && !has(&entries, meta_properties::FILE_NAME));
    let all = missing.iter().chain(&returned).map(|(name, log)| (name.clone(), *log)).collect();
    if all != listed {
        store(io, dir, &all).await?;
    }
    Ok(Listed { missing, returned })
}

/// Those of the checkpoints' and the `listed` logs whose files are not all there.
async fn lacking(
    io: &Io,
    dir: &Path,
    entries: &[DirEntry],
    checkpoints: &Checkpoints,
    listed: &MissingLogs,
) -> Result<MissingLogs, IoFailure> {
    let mut missing = with_records(io, dir, entries, checkpoints).await?;
    missing.extend(listed.clone());
    // Its own metadata tells a broker what its logs should have, and it may have changed them since the list was written.
    let has_broker = has(entries, meta_properties::FILE_NAME);
    let (mut live, mut deleted) = (HashSet::new(), Vec::new());
    for parsed in entries.iter().filter_map(|entry| PartitionDirectory::parse(&entry.name)) {
        let name = TopicPartition { topic: parsed.topic, partition: parsed.partition };
        match parsed.stage {
            DirectoryStage::Live => drop(live.insert(name)),
            DirectoryStage::Delete(_) => deleted.push(name),
            _ => (),
        }
    }
    // A deletion may have failed to leave its tombstone.
    for name in deleted.iter().filter(|name| !live.contains(name) && !listed.contains_key(name)) {
        missing.remove(name);
    }
    for name in Vec::from_iter(missing.keys().filter(|name| live.contains(name)).cloned()) {
        let is_whole = match missing[&name].extent.filter(|_| !has_broker) {
            // Recovery reports a directory that cannot be listed.
            Some(extent) => {
                let files = io.list_dir(&dir.join(name.to_string())).await.ok();
                files
                    .is_none_or(|files| extent.is_within(missing[&name].log_start, &segments_on_disk(&files)))
            }
            None => true,
        };
        if is_whole {
            missing.remove(&name);
        }
    }
    Ok(missing)
}

async fn amend_from_journals(io: &Io, dir: &Path, checkpoints: &mut Checkpoints) -> Result<()> {
    let Some(base) = checkpoints.base.clone().filter(|_| !checkpoints.is_any_distrusted()) else {
        return Ok(());
    };
    for shard in (0..base.shards).map(ShardId) {
        let scan = JournalReader { io, dir, base: &base, shard }.scan().await?;
        let amendments = scan.amendments(Sequence::new(first_needed(checkpoints, shard))).await?;
        checkpoints.amend(&amendments);
    }
    Ok(())
}

/// The logs that had records at the last checkpoint, and were not deleted since.
async fn with_records(
    io: &Io,
    dir: &Path,
    entries: &[DirEntry],
    checkpoints: &Checkpoints,
) -> Result<MissingLogs, IoFailure> {
    if checkpoints.base.is_none() {
        // A backup has only Kafka's offset checkpoints. Recovery reports a damaged one.
        let bytes =
            read_file(io, &dir.join(RECOVERY_POINT_FILE_NAME)).await?.filter(|_| !checkpoints.base_damaged);
        let ends = bytes
            .and_then(|bytes| offset_checkpoint::decode(&bytes).ok())
            .into_iter()
            .flatten()
            .map(|end| end.into_pair());
        return Ok(ends
            .filter(|(_, end)| *end > Offset::ZERO)
            .map(|(name, _)| (name, Missing::default()))
            .collect());
    }
    let deleted: HashSet<_> = tombstones(entries).iter().map(|tombstone| tombstone.partition).collect();
    // If a shard's checkpoint is damaged, the base may list logs that were deleted long ago.
    let is_current = |id: &PartitionId| {
        checkpoints.damaged.is_empty() && !checkpoints.superseded.contains(id) && !deleted.contains(id)
    };
    let stored = checkpoints
        .partitions
        .values()
        .filter(|stored| stored.synced.end() > Offset::ZERO && is_current(&stored.id));
    let missing = |stored: &Stored| Missing {
        topic: Some(stored.id.topic),
        log_start: stored.start(),
        extent: Extent::of(stored),
    };
    Ok(stored.map(|stored| (stored.name.clone(), missing(stored))).collect())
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
    let what = format!(
        "the directory of this log is missing, or lacks records that it has had. Close the engine, put the files back, and open it \
         again. If they are lost, close the engine and remove the line of {name} from {FILE_NAME}: the log then has the records \
         that are left, and may assign offsets again. Engine::delete_log deletes those records too"
    );
    damaged(&dir.join(name.to_string()), what)
}

fn encode(missing: &MissingLogs) -> String {
    let line = |(name, Missing { topic, log_start, extent }): (&TopicPartition, &Missing)| {
        let offsets = match extent {
            Some(extent) => format!(" {log_start} {} {}", extent.last_segment, extent.last_bytes),
            None if *log_start > Offset::ZERO => format!(" {log_start}"),
            None => String::new(),
        };
        format!("{name} {}{}\n", topic.map_or(UNKNOWN_ID.to_owned(), topic_id::format), offsets)
    };
    missing.iter().map(line).collect()
}

fn decode(bytes: &[u8]) -> Option<MissingLogs> {
    let entry = |line: &str| {
        let words = Vec::from_iter(line.split_ascii_whitespace());
        let [name, id, extent @ ..] = &words[..] else { return None };
        let name = PartitionDirectory::parse(name).filter(|name| name.stage == DirectoryStage::Live)?;
        let topic = if *id == UNKNOWN_ID { None } else { Some(topic_id::parse(id).ok()?) };
        let log_start = Offset::new(
            extent.first().map_or(Some(0), |start| start.parse().ok().filter(|start| *start >= 0))?,
        );
        let extent = match extent {
            [] | [_] => None,
            [_, segment, bytes] => Some(Extent {
                last_segment: Offset::new(segment.parse().ok()?),
                last_bytes: bytes.parse().ok()?,
            }),
            _ => return None,
        };
        Some((
            TopicPartition { topic: name.topic, partition: name.partition },
            Missing { topic, log_start, extent },
        ))
    };
    // An editor may leave an empty line, or another line ending.
    str::from_utf8(bytes).ok()?.lines().filter(|line| !line.trim().is_empty()).map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_reads_back_and_no_changed_byte_drops_a_log() {
        let name = |topic: &str, partition| TopicPartition { topic: topic.to_owned(), partition };
        let extent = Some(Extent { last_segment: Offset::new(10), last_bytes: 700 });
        let known = Missing { topic: Some(Uuid::from_u128(77)), log_start: Offset::new(3), extent };
        let missing = MissingLogs::from([(name("a-b", 0), known), (name("votes", 12), Missing::default())]);
        let bytes = encode(&missing).into_bytes();
        assert_eq!(decode(&bytes), Some(missing));
        for (at, byte) in (0..bytes.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut changed = bytes.clone();
            changed[at] = byte;
            assert!(decode(&changed).is_none_or(|found| found.len() == 2), "{}", changed.escape_ascii());
        }
    }
}
