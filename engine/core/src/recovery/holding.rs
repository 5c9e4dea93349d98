//! Moves journal batches that cannot be replayed to [held files](thalweg_engine_journal::journal::held).
//!
//! Invariants: a held file is durable before the base checkpoint that releases the journal, and is removed only after a base
//! checkpoint has its batches. One that is damaged, or has a batch that a new one of its name lacks, is never replaced.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::{rename, sync, unlink};
use thalweg_engine_io::torn;
use thalweg_engine_journal::journal::Lane;
use thalweg_engine_journal::journal::commit::{Entry, check_payload};
use thalweg_engine_journal::journal::held::{HeldFile, HeldWriter, free_name};
use thalweg_engine_journal::journal::scan::OpenedCommit;
use thalweg_engine_journal::journal::sidecar::HeldId;
use thalweg_engine_journal::journal::spill::SpillReader;

use super::checkpoints::Stored;
use super::directory::Directory;
use super::inventory::{Inventory, Renamed};
use super::logs::Logs;
use super::past_run::PastRun;
use super::survey::{Batches, ScannedJournal, Survey};
use crate::bounds::HELD_WRITERS_MAX;
use crate::canary::Canary;

/// A held file in one of the log directories.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Held {
    pub id: HeldId,
    pub dir: PathBuf,
}

/// The held files of all log directories, because a partition's directory may have been moved to another one.
pub(super) type HeldFiles = HashMap<PartitionId, Vec<Held>>;

impl Held {
    pub fn path(&self) -> PathBuf {
        self.dir.join(self.id.file_name())
    }

    /// Reads and validates the whole file.
    pub async fn read(&self, io: &Io) -> Result<(Stored, Batches), ReadError> {
        let mut file = HeldFile::open(io, &self.path(), self.id).await?;
        let mut batches = Batches::default();
        batches.add_file(&mut file.batches, Offset::default()).await?;
        if let Some(first) = batches.first.as_mut().filter(|_| !file.is_attested) {
            first.unattested = Some((Lane::Cached, Sequence::NONE));
        }
        Ok((Stored { checkpoint: file.partition, identity: file.identity }, batches))
    }

    /// The file's batches. None if it is damaged.
    async fn batches(&self, io: &Io) -> Result<Option<Batches>, IoFailure> {
        match self.read(io).await {
            Ok((_, batches)) => Ok(Some(batches)),
            Err(ReadError::Io(failure)) => Err(failure),
            Err(_) => Ok(None),
        }
    }

    /// Keeps this file from being replaced by one with the `sorted` batches, if it may have others. A repeated start writes
    /// the same batches again, and so replaces its own file. Returns the new path of a file that is kept.
    async fn make_way(&self, io: &Io, sorted: &[(Offset, u32)]) -> Result<Option<PathBuf>, IoFailure> {
        let has_others = |own: Batches| own.sorted().iter().any(|batch| sorted.binary_search(batch).is_err());
        let may_have_others = self.batches(io).await?.is_none_or(has_others);
        if may_have_others { free_name(io, &self.dir, self.id).await } else { Ok(None) }
    }

    /// Durably renames the file to mark it as set aside, or as pending for its partition. Also returns the new path of a
    /// file that had that name.
    pub async fn rename(&self, io: &Io, is_aside: bool) -> Result<(Held, Option<PathBuf>), IoFailure> {
        let renamed = Held { id: HeldId { is_aside, ..self.id }, dir: self.dir.clone() };
        if renamed == *self {
            return Ok((renamed, None));
        }
        let superseded = match torn::size(io, &renamed.path()).await? {
            Some(_) => renamed.make_way(io, self.batches(io).await?.unwrap_or_default().sorted()).await?,
            None => None,
        };
        rename(io, &self.path(), &renamed.path()).await?;
        sync(io, &self.dir).await?;
        Ok((renamed, superseded))
    }
}

/// A held file that matches its partition's directory.
#[derive(Clone)]
pub(super) struct Applied {
    pub held: Held,
    /// The offset after its last batch.
    pub end: Offset,
    /// The start of a gap in the log that has some of its batches. A replay cannot fill a gap.
    pub skipped_from: Option<Offset>,
}

/// A held file that is to be written.
pub(super) struct Hold {
    pub stored: Stored,
    pub is_aside: bool,
    /// See [`HeldFile::is_attested`].
    pub is_attested: bool,
    /// Whether to write the file even without batches, to preserve the checkpoint entry.
    pub may_be_empty: bool,
}

/// The held files of one log directory.
pub(super) struct Holdings(Vec<Held>);

impl Holdings {
    pub fn among(dir: &Path, entries: &[DirEntry]) -> Holdings {
        let ids = entries.iter().filter_map(|entry| HeldId::parse(&entry.name));
        Holdings(ids.map(|id| Held { id, dir: dir.to_path_buf() }).collect())
    }

    /// Groups the files of all log directories by partition, newest first.
    pub fn of_all<'a>(directories: impl Iterator<Item = &'a Holdings>) -> HeldFiles {
        let mut held = HeldFiles::new();
        for file in directories.flat_map(|holdings| &holdings.0) {
            held.entry(file.id.partition).or_default().push(file.clone());
        }
        held.values_mut().for_each(|files| files.sort_by(|one, other| other.cmp(one)));
        held
    }

    /// Writes held files for the partitions that have no directory here. `found` has the partitions of all
    /// log directories.
    pub async fn hold_missing(
        &mut self,
        dir: &Directory,
        survey: &Survey,
        inventory: &Inventory,
        found: &HashSet<PartitionId>,
    ) -> Result<(), IoFailure> {
        let here: HashSet<PartitionId> = inventory.partitions.iter().map(|partition| partition.id).collect();
        let mut missing: Vec<PartitionId> = survey.batches.keys().copied().collect();
        missing.retain(|id| !here.contains(id) && !may_have_removed(&dir.past, &inventory.renamed, *id));
        missing.retain(|id| !survey.batches[id].is_empty() && !Canary::MissingDirectoryForgotten.is_active());
        let hold = |id: &PartitionId| {
            // No journal file is expected after a clean shutdown, so an unclean checkpoint without any must
            // have been restored.
            let is_distrusted = dir.past.checkpoints.is_distrusted(*id)
                || dir.past.checkpoints.has_sidecars && dir.past.last_use.newest_generation() == 0;
            let stored = dir.past.checkpoints.partitions.get(id).cloned();
            let stored = stored.unwrap_or_else(|| Stored::empty(*id, String::new()));
            // Kafka may have deleted the topic. Without a checkpoint, the batches may be from before a move by the broker.
            // A later run has already replayed or held them.
            let is_aside =
                dir.past.has_kafka_run || (is_distrusted || dir.past.has_later_run()) && found.contains(id);
            let is_attested = survey.batches[id].is_attested();
            (*id, Hold { stored, is_aside, is_attested, may_be_empty: false })
        };
        let mut holds: BTreeMap<_, _> = missing.iter().map(hold).collect();
        for held in self.0.iter().filter(|held| held.id.is_aside && held.id.generation == dir.past.generation)
        {
            let id = held.id.partition;
            // A restored journal may end before the file that was set aside from its original.
            if found.contains(&id)
                && holds.get(&id).is_some_and(|hold| hold.is_aside)
                && held.batches(&dir.io).await?.is_some_and(|own| own.end >= survey.batches[&id].end)
            {
                holds.remove(&id);
            }
        }
        // Skip the warning if the partition is in another log directory: this recovery then applies the file
        // or reports a conflict.
        for held in
            self.hold(dir, survey, &holds).await?.iter().filter(|held| !found.contains(&held.id.partition))
        {
            let id = held.id.partition;
            let name = Some(&holds[&id].stored.name).filter(|name| !name.topic.is_empty());
            tracing::warn!(
                event = "journal_held",
                "The directory of partition {} is missing in {}. The records that only the journal had are kept in {}, and are \
                 applied when the directory is back",
                name.map_or(id.to_string(), ToString::to_string),
                dir.path.display(),
                held.path().display()
            );
        }
        Ok(())
    }

    /// Sets aside the batches that follow a gap after their log's end, from the offsets in `gaps` on. A crash
    /// may explain the gap, but so may a replaced directory, and they can be applied if the original is
    /// restored.
    pub async fn hold_after_gap(
        &mut self,
        dir: &Directory,
        survey: &Survey,
        logs: &Logs,
        gaps: &BTreeMap<PartitionId, Offset>,
    ) -> Result<(), IoFailure> {
        let hold = |id: &PartitionId| {
            let log = logs.log(*id)?;
            let stored = dir.past.checkpoints.partitions.get(id).cloned();
            let stored = stored.unwrap_or_else(|| Stored::empty(*id, log.name().topic.clone()));
            Some((*id, Hold { stored, is_aside: true, is_attested: false, may_be_empty: false }))
        };
        let holds = gaps.keys().filter_map(hold).collect();
        for held in self.hold(dir, survey, &holds).await? {
            let Some(log) = logs.log(held.id.partition) else { continue };
            let offset = gaps[&log.id()];
            tracing::warn!(
                event = "journal_held",
                "Recovered {} up to offset {}. Discarding the batches from offset {offset}, because they follow an incomplete \
                 write. Their offsets will be assigned again. They are saved in {}",
                log.name(),
                log.end().get(),
                held.path().display()
            );
        }
        Ok(())
    }

    /// Writes a durable held file for each of these partitions that has something to hold, and returns those files.
    pub async fn hold(
        &mut self,
        dir: &Directory,
        survey: &Survey,
        holds: &BTreeMap<PartitionId, Hold>,
    ) -> Result<Vec<Held>, IoFailure> {
        let mut written = Vec::new();
        for some in Vec::from_iter(holds).chunks(HELD_WRITERS_MAX) {
            let mut writers = BTreeMap::new();
            for (partition, hold) in some {
                let id = HeldId {
                    partition: **partition,
                    generation: dir.past.generation,
                    is_aside: hold.is_aside,
                };
                // Reset `truncated_below`, whose commit sequences do not apply to a later journal.
                let checkpoint =
                    PartitionCheckpoint { truncated_below: [0, 0], ..hold.stored.checkpoint.clone() };
                let stored = (&checkpoint, &hold.stored.identity);
                writers.insert(
                    id.partition,
                    HeldWriter::create(&dir.io, &dir.path, id, dir.past.journal, stored, hold.is_attested)
                        .await?,
                );
            }
            copy_spill_files(dir, survey, &mut writers).await?;
            for journal in &survey.journals {
                copy_journal(dir, survey, journal, &mut writers).await?;
            }
            for (partition, mut writer) in writers {
                let Hold { is_aside, may_be_empty, .. } = holds[&partition];
                if writer.batches.is_empty() && !may_be_empty {
                    writer.discard(&dir.io).await;
                    continue;
                }
                let id = HeldId { partition, generation: dir.past.generation, is_aside };
                let held = Held { id, dir: dir.path.clone() };
                if self.0.contains(&held) {
                    writer.batches.sort_unstable();
                    held.make_way(&dir.io, &writer.batches).await?;
                }
                writer.finish(&dir.io).await?;
                written.push(held);
            }
        }
        if !written.is_empty() {
            sync(&dir.io, &dir.path).await?;
        }
        self.0.retain(|held| !written.contains(held));
        self.0.extend(written.iter().cloned());
        Ok(written)
    }
}

/// Whether the broker may have removed the partition itself. An earlier release writes no tombstones, so
/// only its checkpoint distinguishes a missing partition from a removed one.
fn may_have_removed(past: &PastRun, renamed: &Renamed, id: PartitionId) -> bool {
    if past.checkpoints.has_sidecars || past.checkpoints.base.is_none() {
        return false;
    }
    let stored = past.checkpoints.partitions.get(&id).filter(|_| !past.checkpoints.superseded.contains(&id));
    stored.is_none_or(|stored| renamed.departed.contains(&stored.name))
}

async fn copy_spill_files(
    dir: &Directory,
    survey: &Survey,
    writers: &mut BTreeMap<PartitionId, HeldWriter>,
) -> Result<(), IoFailure> {
    for spill in dir.past.spills() {
        let Some(writer) = writers.get_mut(&spill.partition) else { continue };
        let floor = survey.floors.get(&spill.partition).map(|floor| floor.offset).unwrap_or_default();
        let mut reader =
            SpillReader::open(&dir.io, &dir.path.join(spill.file_name()), dir.past.journal, spill).await?;
        loop {
            let part = match reader.next().await {
                Ok(Some(part)) => part,
                Ok(None) => break,
                Err(ReadError::Io(failure)) => return Err(failure),
                Err(damage) => break tracing::error!(event = "journal_corrupt", "{damage}"),
            };
            for (batch, gap) in part.stored_batches().filter(|(batch, _)| batch.header.last_offset >= floor) {
                let bytes = Bytes::copy_from_slice(batch.bytes);
                let entry = Entry { partition: spill.partition, bytes, gap };
                writer.add(entry, batch.header.base_offset, batch.header.crc).await?;
            }
        }
    }
    Ok(())
}

async fn copy_journal(
    dir: &Directory,
    survey: &Survey,
    ScannedJournal { shard, lane, scan }: &ScannedJournal,
    writers: &mut BTreeMap<PartitionId, HeldWriter>,
) -> Result<(), IoFailure> {
    let mut commits = scan.valid_from(&dir.io, dir.past.needed(*shard, *lane));
    while let Some((found, bytes)) = commits.next().await? {
        if scan.atomic_fault(found, &bytes).is_some() {
            continue;
        }
        let opened = OpenedCommit::decode(&found.header, &bytes).map(|opened| opened.entries);
        for (entry, range) in opened.unwrap_or_default() {
            let floor = survey.floors.get(&entry.partition).copied().unwrap_or_default();
            if let Some(writer) = writers.get_mut(&entry.partition)
                && floor.admits(&entry, *lane, Sequence::new(found.header.id.sequence))
                && check_payload(&entry, &bytes[range.clone()]).is_ok()
            {
                // Copy the bytes, so that the whole commit does not stay in memory.
                let bytes = Bytes::copy_from_slice(&bytes[range]);
                let copy = Entry { partition: entry.partition, bytes, gap: entry.gap };
                writer.add(copy, entry.base(), entry.batch_crc).await?;
            }
        }
    }
    Ok(())
}

/// Deletes the held files that were applied, and sets the rest aside. The new base checkpoint must be durable.
pub(super) async fn remove_applied_files(io: &Io, logs: &Logs, applied: &[Applied]) -> Result<(), IoFailure> {
    for Applied { held, end, skipped_from } in applied {
        let Some(log) = logs.served(held.id.partition) else { continue };
        if log.offsets().end() >= *end && skipped_from.is_none() {
            tracing::info!(
                event = "journal_applied",
                "Applied {} to partition {}",
                held.path().display(),
                log.name()
            );
            unlink(io, &held.path()).await?;
            sync(io, &held.dir).await?;
            continue;
        }
        let (aside, _) = held.rename(io, true).await?;
        if let Some(gap) = skipped_from.filter(|_| log.offsets().end() >= *end) {
            tracing::warn!(
                event = "journal_held",
                "Partition {} has a gap at offset {gap}, and later records. The journal's records for its gaps are not served. \
                     They are kept in {}. To see both sides, run: thalweg recover {}",
                log.name(),
                aside.path().display(),
                aside.dir.display()
            );
            continue;
        }
        tracing::warn!(
            event = "offsets_reused",
            "Recovered {} up to offset {}. Its later records in {} follow a gap and are not served. Their offsets will be \
                 assigned again",
            log.name(),
            log.end().get(),
            aside.path().display()
        );
    }
    Ok(())
}
