//! Takes a snapshot. The order of the steps makes it consistent:
//!
//! 1. Identify the logs, and read the checkpoints. Amend them with what step 3 of an earlier attempt has found.
//! 2. List the segments, and follow those of logs that bypass the journal.
//! 3. Read the journals. They come last, so they have the rest of each atomic append of which step 2 has seen a part. A truncation
//!    that step 1 did not know ends the attempt.
//! 4. Read the checkpoints again, and check that the writer has not invalidated an earlier step.
//!
//! A race with the writer can look like damage, so damage counts only if two attempts in a row find the same.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};

use thalweg_engine_format::checkpoint::Amendment;
use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_format::format::offset_checkpoint::{
    CLEANER_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset, RECOVERY_POINT_FILE_NAME,
};
use thalweg_engine_format::format::{clean_shutdown, meta_properties, offset_checkpoint};
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{Corruption, IoContext};
use thalweg_engine_io::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::read_file;
use thalweg_engine_journal::handover::{INCOMPLETE_NAME, METADATA_LOG_NAME};
use thalweg_engine_journal::journal::commit::EntryHeader;
use thalweg_engine_journal::journal::sidecar::HeldId;

use super::draft::Draft;
use super::journal::{Bookmark, JournalEnd, JournalReader};
use super::version::{Run, created_ms, first_needed, read_checkpoints, run_of};
use super::{DirectorySnapshot, Result, SnapshotError, corrupt, damaged, list, missing, tombstones};
use crate::bounds::{READ_ONLY_ATTEMPTS_MAX, READ_ONLY_RETRY_STEP};
use crate::recovery::checkpoints::Checkpoints;
use crate::recovery::completeness::{LastUse, is_guarded};
use crate::recovery::directory::has;
use crate::recovery::past_run::spill_files_of;

/// What earlier attempts and snapshots have found in the journals of one run.
#[derive(Clone, Default)]
pub(super) struct Progress {
    run: Option<Run>,
    amendments: Vec<(Sequence, Amendment)>,
    /// Has the shards whose journals were read to their end.
    bookmarks: HashMap<ShardId, Option<Bookmark>>,
}

impl Progress {
    pub fn shards(&self) -> u16 {
        self.run.map_or(0, |(.., shards)| shards)
    }
}

impl DirectorySnapshot {
    /// Takes a snapshot with all that was acknowledged before this call.
    pub async fn capture(io: &Io, dir: &Path) -> Result<DirectorySnapshot> {
        DirectorySnapshot::capture_after(io, dir, Progress::default()).await
    }

    /// Takes another snapshot of the same directory. It needs no scan of the journals if the writer is still the same.
    pub async fn capture_again(&self, io: &Io) -> Result<DirectorySnapshot> {
        DirectorySnapshot::capture_after(io, &self.dir, self.progress.clone()).await
    }

    async fn capture_after(io: &Io, dir: &Path, mut progress: Progress) -> Result<DirectorySnapshot> {
        let mut previous = Vec::new();
        for number in 0..READ_ONLY_ATTEMPTS_MAX {
            let outcome = attempt(io, dir, &mut progress).await;
            let damage: Vec<Corruption> = match &outcome {
                Ok(snapshot) => {
                    snapshot.logs.values().filter_map(|log| log.as_ref().err().cloned()).collect()
                }
                Err(SnapshotError::Corrupt(damage)) => vec![damage.clone()],
                Err(_) => Vec::new(),
            };
            if !matches!(outcome, Err(SnapshotError::Changed))
                && damage.iter().all(|it| previous.contains(it))
            {
                return outcome;
            }
            previous = damage;
            io.sleep(READ_ONLY_RETRY_STEP * number).await;
        }
        Err(SnapshotError::Changed)
    }
}

async fn attempt(io: &Io, dir: &Path, progress: &mut Progress) -> Result<DirectorySnapshot> {
    let entries = io.list_dir(dir).await.context("list", dir)?;
    check_is_of_library(dir, &entries)?;
    let (mut drafts, mut logs) = (BTreeMap::new(), BTreeMap::new());
    for (name, path) in log_directories(dir, &entries) {
        match Draft::identify(io, &name, path).await {
            Ok(None) => (),
            Ok(Some(draft)) => {
                if let Some(other) = drafts.insert(draft.log.id, draft) {
                    let what = format!("{name} has the same id. Move one of them elsewhere");
                    return corrupt(&other.log.path, what);
                }
            }
            Err(error) => drop(logs.insert(name, Err(only_damage(error)?))),
        }
    }
    let are_all_identified = logs.is_empty();

    let mut checkpoints = read_checkpoints(io, dir).await?;
    if progress.run != run_of(&checkpoints) || checkpoints.clean {
        *progress = Progress { run: run_of(&checkpoints), ..Progress::default() };
    }
    // Once its commit is released, an amendment's log may have been deleted and created again without a trace.
    let shards = progress.shards();
    progress.amendments.retain(|(sequence, it)| {
        sequence.get() >= first_needed(&checkpoints, it.partition.id.owning_shard(shards))
    });
    checkpoints.amend(&progress.amendments);
    check_journals_suffice(io, dir, &checkpoints, &mut drafts).await?;
    if checkpoints.base.is_none() && !drafts.is_empty() {
        for name in read_offsets_of_backup(io, dir, &entries, &mut drafts).await? {
            logs.entry(name).or_insert_with_key(|name| Err(missing::damage(dir, name)));
        }
    }
    for draft in drafts.values_mut() {
        if let Err(error) = draft.add_segments(io, &checkpoints).await {
            draft.damage.get_or_insert(only_damage(error)?);
        }
    }

    // The logs without a directory, each with the sequence of its last commit, or 0.
    let others = checkpoints.partitions.keys().filter(|id| !drafts.contains_key(id));
    let mut others = BTreeMap::from_iter(others.map(|id| (*id, 0)));
    let ends = replay_journals((io, dir, &checkpoints), progress, &mut drafts, &mut others).await?;

    let later = read_checkpoints(io, dir).await?;

    if run_of(&later) != run_of(&checkpoints) {
        return Err(SnapshotError::Changed);
    }
    for (end, journal) in ends {
        journal.check_end(end, &later).await?;
    }
    for mut draft in drafts.into_values() {
        draft.validate(io, &later).await?;

        logs.insert(draft.stored.checkpoint.name, draft.damage.map_or(Ok(draft.log), Err));
    }
    // A log that was created meanwhile may have a part of an atomic append.
    let entries = list(io, dir).await?;
    for (name, path) in log_directories(dir, &entries) {
        if !others.is_empty() && !logs.contains_key(&name) && created_ms(&list(io, &path).await?).is_some() {
            return Err(SnapshotError::Changed);
        }
    }
    if are_all_identified && !others.is_empty() {
        for name in lost_logs(io, dir, &entries, &checkpoints, others).await? {
            logs.entry(name).or_insert_with_key(|name| Err(missing::damage(dir, name)));
        }
    }
    for name in missing::read(io, dir).await?.into_keys() {
        let damage = missing::damage(dir, &name);
        logs.insert(name, Err(damage));
    }
    Ok(DirectorySnapshot {
        dir: dir.to_owned(),
        logs,
        progress: progress.clone(),
        checkpoints: Default::default(),
    })
}

/// Step 3. `others` gets the sequence of the last commit of each log without a draft.
async fn replay_journals<'a>(
    (io, dir, checkpoints): (&'a Io, &'a Path, &'a Checkpoints),
    progress: &mut Progress,
    drafts: &mut BTreeMap<PartitionId, Draft>,
    others: &mut BTreeMap<PartitionId, u64>,
) -> Result<Vec<(JournalEnd, JournalReader<'a>)>> {
    let Some(base) = checkpoints.base.as_ref().filter(|_| !checkpoints.clean) else { return Ok(Vec::new()) };
    let (mut ends, mut amendments, mut is_truncated) = (Vec::new(), Vec::new(), false);
    let known: HashSet<_> =
        progress.amendments.iter().map(|(sequence, it)| (*sequence, it.partition.id)).collect();
    for shard in (0..base.shards).map(ShardId) {
        let (journal, needed) = (JournalReader { io, dir, base, shard }, first_needed(checkpoints, shard));
        let replay = |sequence, entry: &EntryHeader, payload: &[u8]| match drafts.get_mut(&entry.partition) {
            Some(draft) if entry.is_amendment() => {
                let Ok(amendment) = Amendment::decode(payload) else {
                    panic!("a payload that was just checked")
                };
                is_truncated |= !draft
                    .amend(&amendment.partition, known.contains(&(Sequence::new(sequence), entry.partition)));
                amendments.push((Sequence::new(sequence), amendment));
            }
            Some(draft) => draft.replay(Sequence::new(sequence), entry, payload),
            None => drop(others.insert(entry.partition, sequence)),
        };
        let end = match progress.bookmarks.remove(&shard) {
            Some(bookmark) => journal.follow(needed, bookmark, replay).await?,
            None => journal.read(needed..u64::MAX, replay).await?,
        };
        progress.bookmarks.extend((!end.is_attested).then_some((shard, end.start)));
        ends.push((end, journal));
    }
    progress.amendments = amendments;
    if is_truncated { Err(SnapshotError::Changed) } else { Ok(ends) }
}

/// Checks that a directory is a library's, and that its engine has all its records, so that a copy of its logs is a backup.
pub async fn check_is_whole(io: &Io, dir: &Path) -> Result<()> {
    let entries = io.list_dir(dir).await.context("list", dir)?;
    check_is_of_library(dir, &entries)?;
    if let Some(held) =
        entries.iter().find(|entry| HeldId::parse(&entry.name).is_some_and(|held| !held.is_aside))
    {
        return corrupt(
            &dir.join(&held.name),
            "this file has records of a log whose directory is missing. Close the engine, and put it back",
        );
    }
    let broken_link = entries
        .iter()
        .find(|entry| !entry.is_dir && !log_directories(dir, std::slice::from_ref(entry)).is_empty());
    if let Some(link) = broken_link {
        return corrupt(&dir.join(&link.name), "the link has no target");
    }
    missing::read(io, dir)
        .await?
        .into_keys()
        .next()
        .map_or(Ok(()), |name| Err(missing::damage(dir, &name).into()))
}

/// Those of the `absent` logs that have records, and that the writer has not deleted. It fails if the name of one is unknown.
async fn lost_logs(
    io: &Io,
    dir: &Path,
    entries: &[DirEntry],
    earlier: &Checkpoints,
    mut absent: BTreeMap<PartitionId, u64>,
) -> Result<Vec<TopicPartition>> {
    for tombstone in tombstones(entries) {
        absent.remove(&tombstone.partition);
    }
    // A tombstone stays until a checkpoint needs nothing of its log, so the checkpoints must be newer than `entries`.
    let now = read_checkpoints(io, dir).await?;
    let (.., shards) =
        run_of(&now).filter(|run| Some(*run) == run_of(earlier)).ok_or(SnapshotError::Changed)?;
    let mut lost = Vec::new();
    for (id, sequence) in absent {
        let is_journaled = sequence >= first_needed(&now, id.owning_shard(shards));
        match now.partitions.get(&id).filter(|_| !now.superseded.contains(&id)) {
            Some(stored) if is_journaled || stored.synced.end() > Offset::ZERO => {
                lost.push(stored.name.clone())
            }
            None if is_journaled => {
                let what = "the journal has records of a log whose directory is missing. Put it back";
                return corrupt(dir, what);
            }
            _ => (),
        }
    }
    Ok(lost)
}

/// Damage affects one log, and any other error the whole attempt.
fn only_damage(error: SnapshotError) -> Result<Corruption> {
    if let SnapshotError::Corrupt(damage) = error { Ok(damage) } else { Err(error) }
}

fn check_is_of_library(dir: &Path, entries: &[DirEntry]) -> Result<()> {
    let why = if has(entries, meta_properties::FILE_NAME) || has(entries, METADATA_LOG_NAME) {
        "a broker has used it. Use a Kafka client, or `thalweg backup`"
    } else if has(entries, INCOMPLETE_NAME) {
        "a backup or a restore into it has not finished"
    } else {
        return Ok(());
    };
    Err(SnapshotError::Unusable(format!("cannot take a snapshot of {}, because {why}", dir.display())))
}

fn log_directories(dir: &Path, entries: &[DirEntry]) -> Vec<(TopicPartition, PathBuf)> {
    let of_log = |entry: &DirEntry| {
        let PartitionDirectory { topic, partition, stage } = PartitionDirectory::parse(&entry.name)?;
        // A link without a target is listed as a file without a time.
        ((entry.is_dir || entry.modified_ms == 0) && stage == DirectoryStage::Live)
            .then(|| (TopicPartition { topic, partition }, dir.join(&entry.name)))
    };
    entries.iter().filter_map(of_log).collect()
}

/// Looks for acknowledged records that are in neither the segments nor the journal files.
async fn check_journals_suffice(
    io: &Io,
    dir: &Path,
    checkpoints: &Checkpoints,
    drafts: &mut BTreeMap<PartitionId, Draft>,
) -> Result<()> {
    let entries = list(io, dir).await?;
    let last_use = LastUse::of(&entries, is_guarded(&entries));
    // The files of a clean shutdown, without its checkpoints.
    if checkpoints.base.is_some() && last_use.has_kafka_run(checkpoints) {
        let what = "a checkpoint is missing or outdated. Open the directory for writing to repair it";
        return corrupt(dir, what);
    }
    if let Some(name) = last_use.missing_journals(checkpoints).first() {
        let what = "the journal file is missing, and may have held acknowledged records";
        return corrupt(&dir.join(name), what);
    }
    let spills = spill_files_of(&entries, checkpoints.base.as_ref().map_or(0, |base| base.generation));
    let held = entries.iter().filter_map(|entry| HeldId::parse(&entry.name)).filter(|held| !held.is_aside);
    let spills = spills.iter().map(|spill| (spill.partition, spill.file_name()));
    for (id, name) in spills.chain(held.map(|held| (held.partition, held.file_name()))) {
        let damage =
            damaged(&dir.join(name), "only a writer can restore the records in this file to their log");
        match drafts.get_mut(&id) {
            Some(draft) => draft.damage = Some(damage),
            None => return Err(damage.into()),
        }
    }
    Ok(())
}

/// A backup has Kafka's offset checkpoints instead of Thalweg's checkpoint, and only closed segments. Returns the logs that they list
/// in addition to `drafts`.
async fn read_offsets_of_backup(
    io: &Io,
    dir: &Path,
    entries: &[DirEntry],
    drafts: &mut BTreeMap<PartitionId, Draft>,
) -> Result<Vec<TopicPartition>> {
    let read = async |name| {
        let path = dir.join(name);
        let decoded = read_file(io, &path).await?.map(|bytes| offset_checkpoint::decode(&bytes));
        let offsets = decoded.transpose().map_err(|fault| damaged(&path, fault))?.into_iter().flatten();
        Result::<HashMap<_, _>>::Ok(offsets.map(PartitionOffset::into_pair).collect())
    };
    let (cleaned, starts, mut ends) = (
        read(CLEANER_FILE_NAME).await?,
        read(LOG_START_FILE_NAME).await?,
        read(RECOVERY_POINT_FILE_NAME).await?,
    );
    let is_clean = has(entries, clean_shutdown::FILE_NAME);
    for stored in drafts.values_mut().map(|draft| &mut draft.stored.checkpoint) {
        let (Some(start), Some(end), true) = (starts.get(&stored.name), ends.remove(&stored.name), is_clean)
        else {
            return corrupt(dir, "the checkpoint is missing. Open the directory for writing to repair it");
        };
        (stored.log_start, stored.synced) = (start.get(), LogPosition::start_of(end));
        stored.first_dirty_offset = cleaned.get(&stored.name).copied().unwrap_or(Offset::ZERO).get();
    }
    Ok(ends.into_keys().collect())
}
