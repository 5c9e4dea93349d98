//! Determines the topic id of each partition directory, across all log directories and before any log is
//! read.
//!
//! Kafka has no topic ids before version 2.8, and assigns them to partitions one at a time. So a partition
//! without an id takes that of the other partitions of its topic, and if none has one, the id is derived from
//! the name. The first version of Thalweg gave each partition its own id instead. No such topic was ever
//! served, so those ids are discarded. Where ids differ for another reason, each partition keeps its own, and
//! the server decides.
//!
//! Under KRaft controllers every topic has an id from its creation on. A partition without one may be left from an earlier topic of that
//! name, so it never takes the id of the others.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_format::format::topic_id;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::StartError;
use thalweg_engine_io::id::{METADATA_TOPIC_ID, PartitionId};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::disk::purge;
use thalweg_engine_journal::handover::{Handover, METADATA_LOG_NAME};
use thalweg_engine_journal::journal::sidecar::Tombstone;
use thalweg_engine_journal::segment_scan::SegmentScan;
use thalweg_engine_storage::partition_mark::{is_unmarked, mark_with_id, topic_of, unmark};
use uuid::Uuid;

use super::checkpoints::{Checkpoints, Stored};
use super::completeness::is_guarded;
use super::directory::{Directory, is_ignored_directory, list, segments_on_disk};
use super::preview::FoundPartition;

/// The topic id of each partition directory. Recovery takes each entry once.
#[derive(Default)]
pub(super) struct TopicIds(RefCell<HashMap<PathBuf, Result<TopicId, StartError>>>);

/// The topic id of a partition's directory.
#[derive(Clone, Copy)]
struct TopicId {
    /// The id in the directory's `partition.metadata`, if any.
    stored: Option<Uuid>,
    /// The effective id.
    id: Uuid,
}

impl TopicIds {
    /// Reads the topic ids of all partitions in `dirs`. A read error is kept, and returned when that
    /// directory's id is taken.
    pub async fn read(io: &Io, dirs: &[&PathBuf], handover: Handover) -> TopicIds {
        let mut topics: HashMap<String, Vec<(PathBuf, i32, Option<Uuid>)>> = HashMap::new();
        let mut found = HashMap::new();
        for dir in dirs {
            // Ignore a listing error here. It takes the log directory offline when that is recovered.
            for entry in list(io, dir).unwrap_or_default().into_iter().filter(|entry| entry.is_dir) {
                let Some(parsed) = PartitionDirectory::parse(&entry.name) else { continue };
                if !matches!(parsed.stage, DirectoryStage::Live)
                    || is_ignored_directory(&entry.name, handover)
                {
                    continue;
                }
                let path = dir.join(&entry.name);
                match topic_of(io, &path).await {
                    Ok(stored) => {
                        topics.entry(parsed.topic).or_default().push((path, parsed.partition, stored));
                    }
                    Err(error) => drop(found.insert(path, Err(error))),
                }
            }
        }
        // Directories without ids or segments may be an unfinished creation of a new topic with that name, so
        // they have not lost an id.
        let has_lost_id = |partitions: &[(PathBuf, i32, Option<Uuid>)]| {
            partitions.iter().all(|it| it.2.is_none()) && partitions.iter().any(|it| has_segments(io, &it.0))
        };
        let lost = topics.values().filter(|partitions| has_lost_id(partitions)).flatten();
        let checkpointed = checkpointed_ids(io, dirs, &lost.map(|it| &it.0).collect()).await;
        for (topic, partitions) in topics {
            let agreed =
                match checkpointed.get(&topic).filter(|ids| ids.len() == 1 && has_lost_id(&partitions)) {
                    _ if partitions.iter().all(|it| it.0.ends_with(METADATA_LOG_NAME) && it.2.is_none()) => {
                        Some(METADATA_TOPIC_ID)
                    }
                    Some(ids) => ids.first().copied(),
                    None => agreed(&topic, partitions.iter().map(|(_, index, stored)| (*index, *stored))),
                };
            let agreed = agreed.filter(|_| handover == Handover::Plain);
            found.extend(partitions.into_iter().map(|(path, _, stored)| {
                let id = agreed.or(stored).unwrap_or_else(|| topic_id::from_name(&topic));
                (path, Ok(TopicId { stored, id }))
            }));
        }
        TopicIds(RefCell::new(found))
    }

    /// The directories whose id could be read, ordered by path.
    pub fn partitions(&self) -> Vec<FoundPartition> {
        let partition = |(directory, found): (&PathBuf, &Result<TopicId, StartError>)| {
            let parsed = PartitionDirectory::parse(directory.file_name()?.to_str()?)?;
            let id = PartitionId { topic: found.as_ref().ok()?.id, index: parsed.partition };
            Some(FoundPartition { id, topic: parsed.topic, directory: directory.clone() })
        };
        let mut found: Vec<_> = self.0.borrow().iter().filter_map(partition).collect();
        found.sort_by(|one, other| one.directory.cmp(&other.directory));
        found
    }

    /// Fails if a partition has two directories, even under different names. One with neither a topic id nor
    /// a segment is an unfinished creation, and does not count.
    pub fn check_no_duplicates(&self, io: &Io) -> Result<(), StartError> {
        let is_partition = |path: &&PathBuf| {
            matches!(self.0.borrow().get(*path), Some(Ok(TopicId { stored: Some(_), .. })))
                || has_segments(io, path)
        };
        let mut found = self.partitions();
        found.sort_by_key(|partition| partition.id);
        for same in found.chunk_by(|one, next| one.id == next.id).filter(|same| same.len() > 1) {
            let mut directories = same.iter().map(|partition| &partition.directory).filter(is_partition);
            if let Some((one, other)) = directories.next().zip(directories.next()) {
                return Err(super::duplicate(one, other));
            }
        }
        Ok(())
    }

    /// The topic id of a partition's directory. It also writes or deletes `partition.metadata` to match what
    /// Kafka expects.
    /// None if the directory is no partition, or an unfinished creation, which is deleted.
    pub async fn settle(
        &self,
        dir: &Directory,
        path: &Path,
        parsed: &PartitionDirectory,
        files: &[DirEntry],
    ) -> Result<Option<Uuid>, StartError> {
        let TopicId { stored, id } = self.take(&dir.io, path, &parsed.topic).await?;
        let has_segment = !segments_on_disk(files).is_empty();
        let is_known = || dir.past.checkpoints.knows(PartitionId { topic: id, index: parsed.partition });
        if stored.is_none() && !has_segment && !is_known() {
            match is_unmarked(files) {
                true => purge(&dir.io, path).await,
                false => {
                    tracing::warn!("Ignoring partition directory {}: it has no segments", path.display())
                }
            }
            return Ok(None);
        }
        let is_of_name = id == topic_id::from_name(&parsed.topic);
        match stored {
            // Without a segment, keep the file, because nothing else would identify the directory as a partition.
            Some(_) if is_of_name && has_segment && dir.handover == Handover::Plain => {
                unmark(&dir.io, path).await?;
            }
            None if is_of_name => (),
            stored if stored == Some(id) => (),
            _ => mark_with_id(&dir.io, path, id).await?,
        }
        Ok(Some(id))
    }

    async fn take(&self, io: &Io, path: &Path, topic: &str) -> Result<TopicId, StartError> {
        let found = self.0.borrow_mut().remove(path);
        match found {
            Some(found) => found,
            None => {
                let stored = topic_of(io, path).await?;
                Ok(TopicId { stored, id: stored.unwrap_or_else(|| topic_id::from_name(topic)) })
            }
        }
    }
}

fn has_segments(io: &Io, directory: &Path) -> bool {
    list(io, directory).is_ok_and(|files| !segments_on_disk(&files).is_empty())
}

/// The ids that the checkpoints have for the topics of the directories that have `lost` their
/// `partition.metadata`. The journals and the topic's configuration still use that id.
///
/// A Kafka without topic ids may have recreated a topic, unless the log directory is guarded. So the records have to confirm the id.
async fn checkpointed_ids(
    io: &Io,
    dirs: &[&PathBuf],
    lost: &BTreeSet<&PathBuf>,
) -> HashMap<String, BTreeSet<Uuid>> {
    let mut ids: HashMap<String, BTreeSet<Uuid>> = HashMap::new();
    for dir in dirs.iter().filter(|_| !lost.is_empty()) {
        let entries = list(io, dir).unwrap_or_default();
        let Ok(checkpoints) = Checkpoints::read(io, dir, &entries).await else { continue };
        let mut removed = checkpoints.superseded.clone();
        removed.extend(entries.iter().filter_map(|it| Tombstone::parse(&it.name)).map(|it| it.partition));
        let is_guarded = is_guarded(&entries);
        for stored in checkpoints.partitions.values().filter(|it| !removed.contains(&it.id)) {
            let directory = dir.join(stored.name.to_string());
            if is_guarded || lost.contains(&directory) && is_log_of(io, &directory, stored).await {
                ids.entry(stored.name.topic.clone()).or_default().insert(stored.id.topic);
            }
        }
    }
    ids
}

/// Whether the directory has the checkpoint's anchor batch, or is empty and the checkpoint agrees.
async fn is_log_of(io: &Io, directory: &Path, stored: &Stored) -> bool {
    let on_disk = segments_on_disk(&list(io, directory).unwrap_or_default());
    let Some(segment) = on_disk.iter().find(|it| it.base() == stored.synced.base()) else {
        return false;
    };
    let Some(anchor) = stored.identity.anchor else {
        return stored.synced.position == 0 && segment.bytes == 0 && on_disk.last() == Some(segment);
    };
    let Ok(mut scan) = SegmentScan::open(io, directory, segment).await else { return false };
    scan.position = anchor.position;
    matches!(scan.next_header(Offset::new(anchor.base_offset)).await, Ok(Some(header)) if header.crc == anchor.crc)
}

/// The common id of a topic's partitions, only some of which may store one. None if they belong to different topics.
fn agreed(topic: &str, partitions: impl Iterator<Item = (i32, Option<Uuid>)>) -> Option<Uuid> {
    let own = topic_id::from_name(topic);
    let (mut indices, mut is_twice) = (BTreeSet::new(), false);
    let mut counts: BTreeMap<Uuid, usize> = BTreeMap::new();
    for (index, stored) in partitions {
        is_twice |= !indices.insert(index);
        if let Some(id) = stored.filter(|id| *id != own) {
            *counts.entry(id).or_default() += 1;
        }
    }
    let (shared, single): (Vec<_>, Vec<_>) = counts.into_iter().partition(|(_, count)| *count > 1);
    let is_made_up = |(id, _): &(Uuid, usize)| !topic_id::is_random(*id);
    match (&shared[..], &single[..]) {
        ([], []) => Some(own),
        ([(id, _)], []) | ([], [(id, _)]) => Some(*id),
        // Two directories for one partition cannot belong to the same topic.
        _ if is_twice => None,
        // An id from Thalweg's first version may look like a random UUID by chance, but no real topic has one
        // id per partition.
        ([], single) if single.iter().any(is_made_up) => Some(own),
        ([(id, _)], single) if single.iter().all(is_made_up) => Some(*id),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAWN: Uuid = Uuid::from_u128(0x9029_7e6a_a3ab_4131_bf2d_8a54_8ed1_9d11);
    const ANOTHER: Uuid = Uuid::from_u128(0x1029_7e6a_a3ab_4131_bf2d_8a54_8ed1_9d11);
    const MADE_UP: [Uuid; 2] = [
        Uuid::from_u128(0x9029_7e6a_a3ab_1131_bf2d_8a54_8ed1_9d11),
        Uuid::from_u128(0x9029_7e6a_a3ab_4131_0f2d_8a54_8ed1_9d11),
    ];

    fn of(stored: &[Uuid]) -> Option<Uuid> {
        agreed("t", (0..).zip(stored.iter().copied().map(Some)))
    }

    #[test]
    fn a_topic_without_an_id_gets_one_derived_from_its_name() {
        let own = topic_id::from_name("t");
        assert_eq!((of(&[]), of(&[own, own])), (Some(own), Some(own)));
        assert_eq!(agreed("t", [(0, None), (1, None)].into_iter()), Some(own));
    }

    #[test]
    fn partitions_without_an_id_inherit_the_id_of_their_topic() {
        let own = topic_id::from_name("t");
        assert_eq!(agreed("t", [(0, None), (1, Some(DRAWN)), (2, None)].into_iter()), Some(DRAWN));
        assert_eq!(of(&[DRAWN, DRAWN, own]), Some(DRAWN));
        // A topic with one partition was served under such an id, so it keeps it.
        assert_eq!(of(&MADE_UP[..1]), Some(MADE_UP[0]));
    }

    #[test]
    fn per_partition_ids_of_the_first_version_are_discarded() {
        let own = topic_id::from_name("t");
        assert_eq!(of(&MADE_UP), Some(own));
        assert_eq!(of(&[MADE_UP[0], DRAWN]), Some(own), "one may look like a drawn one");
        assert_eq!(of(&[DRAWN, MADE_UP[0], DRAWN, MADE_UP[1]]), Some(DRAWN));
    }

    #[test]
    fn partitions_of_two_topics_with_one_name_get_no_common_id() {
        assert_eq!(of(&[DRAWN, ANOTHER]), None);
        assert_eq!(of(&[DRAWN, DRAWN, ANOTHER, MADE_UP[0]]), None);
        let twice = MADE_UP.map(|id| (0, Some(id)));
        assert_eq!(agreed("t", twice.into_iter()), None);
    }
}
