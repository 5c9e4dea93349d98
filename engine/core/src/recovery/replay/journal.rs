//! Replays the journals on top of the checkpointed logs.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;

use bytes::Bytes;
use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::{IoFailure, StartError};
use thalweg_engine_io::id::{PartitionId, ShardId};
use thalweg_engine_io::small_file::write_file;
use thalweg_engine_journal::journal::commit::EntryHeader;
use thalweg_engine_journal::journal::scan::{FoundCommit, OpenedCommit, Scan};
use thalweg_engine_journal::journal::{JournalFileId, Lane, commit};
use thalweg_engine_log::log::Replayed;

use super::Replay;
use crate::recovery::directory::Directory;
use crate::recovery::journals::fault_of;
use crate::recovery::replay::Remains;
use crate::recovery::scan::{TrailingBytes, corruption};
use crate::recovery::survey::{Floor, ScannedJournal, Survey};

/// A batch that starts above its log's end. The missing batches may be in another lane, or may have been torn.
struct Postponed {
    entry: EntryHeader,
    bytes: Bytes,
    path: std::path::PathBuf,
    position: u64,
    attestation: Attestation,
}

/// A valid commit that is to be replayed.
struct Found<'s> {
    scan: &'s Scan,
    found: &'s FoundCommit,
    bytes: Bytes,
    attestation: Attestation,
}

/// Whether a commit is proven to have been durable, which decides what damage to it means. Commits of the
/// cached lane never are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attestation {
    /// A later commit records that this one, and all before it, were durable.
    Attested,
    /// The commit may have been in flight at the crash, so damage to it is a torn write that was never
    /// acknowledged as durable.
    Unattested,
}

/// The replay of one log directory's journals.
struct JournalReplay<'r, 'a> {
    replay: &'r mut Replay<'a>,
    floors: &'r HashMap<PartitionId, Floor>,
    postponed: Vec<Postponed>,
    torn_journals: Vec<JournalFileId>,
}

impl Replay<'_> {
    /// Replays every journal found, whatever shards wrote them, and the spill files.
    pub async fn journals(&mut self, survey: &Survey) -> Result<Remains, StartError> {
        self.replay_spill_files(false).await?;
        let mut all = JournalReplay {
            replay: self,
            floors: &survey.floors,
            postponed: Vec::new(),
            torn_journals: Vec::new(),
        };
        for journal in &survey.journals {
            all.replay_journal(journal).await?;
        }
        all.postponed.sort_by_key(|postponed| (postponed.entry.partition, postponed.entry.base_offset));
        if all.replay.dir.past.is_distrusted() {
            // The journals have only a later part of these logs. The earlier part is in the segments, and the checkpoint that
            // described it is corrupt.
            let later: HashSet<_> = all.postponed.iter().map(|batch| batch.entry.partition).collect();
            all.replay.adopt_unexplained(|id| later.contains(&id), TrailingBytes::Journaled).await?;
        }
        all.replay.replay_spill_files(true).await?;
        let gaps = all.replay_postponed().await?;
        Ok(Remains { gaps, torn_journals: all.torn_journals })
    }
}

impl JournalReplay<'_, '_> {
    async fn replay_journal(
        &mut self,
        &ScannedJournal { shard, lane, ref scan }: &ScannedJournal,
    ) -> Result<(), StartError> {
        let Directory { io, past, .. } = self.replay.dir;
        let is_start_known = past.is_start_known(shard);
        let needed = past.needed(shard, lane);
        let attested = scan.durable_sequence();
        let mut expected = needed.max(1);
        let mut last: Option<&FoundCommit> = None;

        let mut commits = scan.valid_from(io, needed);
        while let Some((found, bytes)) = commits.next().await? {
            let sequence = found.header.id.sequence;
            assert!(sequence >= needed, "commit {sequence} is older than the checkpoint");
            let is_reused = match lane {
                Lane::Durable => !is_start_known && sequence > expected && !scan.is_damaged_after(last),
                // The cached journal overwrites commits once they are flushed to segments, regardless of the
                // checkpoint.
                Lane::Cached => last.is_none(),
            };
            if let Some(what) = fault_of(found, expected, last).filter(|_| !is_reused) {
                let lost = lane == Lane::Durable && (expected <= attested || sequence == expected);
                if lost {
                    self.refuse_shard(shard, scan, found, &what);
                    return Ok(());
                }
                self.report_unfinished(lane, scan, expected, last).await?;
            }
            let is_attested = lane == Lane::Durable && sequence <= attested;
            let attestation = if is_attested { Attestation::Attested } else { Attestation::Unattested };
            self.replay_commit(&Found { scan, found, bytes, attestation }, lane).await?;
            expected = sequence + 1;
            last = Some(found);
        }
        self.report_unfinished(lane, scan, expected, last).await
    }

    /// Marks all files of a cached journal to be kept, because a power loss may leave thousands of fragments.
    fn keep_cached_journal(&mut self, scan: &Scan) {
        if !scan.files.iter().any(|file| self.torn_journals.contains(&file.id)) {
            self.torn_journals.extend(scan.files.iter().map(|file| file.id));
        }
    }

    /// Replays the valid entries of one commit.
    async fn replay_commit(&mut self, commit: &Found<'_>, lane: Lane) -> Result<(), StartError> {
        let Found { scan, found, bytes, attestation } = commit;
        let opened = match OpenedCommit::decode(&found.header, bytes) {
            Ok(opened) => opened,
            Err(fault) => panic!("a commit that was sound when it was found: {fault:?}"),
        };
        let atomic_fault = scan.atomic_fault(found, bytes);
        let check = |(entry, range): &(EntryHeader, std::ops::Range<usize>)| {
            atomic_fault.clone().or_else(|| commit::check_payload(entry, &bytes[range.clone()]).err())
        };
        let faults: Vec<Option<String>> = opened.entries.iter().map(check).collect();
        let may_be_torn = *attestation == Attestation::Unattested;
        if let (Some(what), true) = (faults.iter().flatten().next(), may_be_torn) {
            if lane == Lane::Cached && has_lost_pages(scan, found.header.id.sequence) {
                self.keep_cached_journal(scan);
            } else {
                self.save_torn(scan, found, bytes, what).await?;
            }
        }
        for ((entry, range), fault) in opened.entries.iter().zip(faults) {
            let (position, path) = (found.position + range.start as u64, scan.path_of(found));
            if entry.is_amendment() {
                // The survey has applied the valid ones. Without a damaged one, truncated or deleted records could come back.
                if let Some(what) = fault.filter(|_| !may_be_torn && !self.is_before_truncation(entry, found))
                {
                    self.replay
                        .logs
                        .refuse(entry.partition, corruption(path, position, Offset::UNKNOWN, what));
                }
                continue;
            }
            if self.is_obsolete(entry, lane, Sequence::new(found.header.id.sequence)) {
                continue;
            }
            match fault {
                Some(_) if self.has(entry) => (),
                // The segment may have the batch, which the comparison took for a copy of this one.
                Some(_) if may_be_torn => self.note_torn(entry.partition),
                Some(what) => {
                    self.replay.logs.refuse(entry.partition, corruption(path, position, entry.base(), what));
                }
                None if self.replay_batch(entry, &bytes[range.clone()]).await? => (),
                None => self.postponed.push(Postponed {
                    entry: *entry,
                    bytes: Bytes::copy_from_slice(&bytes[range.clone()]),
                    path: path.to_path_buf(),
                    position,
                    attestation: *attestation,
                }),
            }
        }
        self.replay.bound_memory().await?;
        Ok(())
    }

    /// Whether the checkpoint shows that this batch is already in the segments, or is no longer part of its log.
    fn is_obsolete(&self, entry: &EntryHeader, lane: Lane, sequence: Sequence) -> bool {
        let floor =
            self.floors.get(&entry.partition).filter(|_| self.replay.logs.log(entry.partition).is_some());
        floor.is_some_and(|floor| !floor.admits(entry, lane, sequence))
    }

    fn is_before_truncation(&self, entry: &EntryHeader, found: &FoundCommit) -> bool {
        let floor = self.floors.get(&entry.partition);
        floor.is_some_and(|floor| {
            Sequence::new(found.header.id.sequence) < floor.sequences[Lane::Durable.index()]
        })
    }

    /// Whether the log already has this batch, so that its copy in the journal does not matter.
    fn has(&self, entry: &EntryHeader) -> bool {
        self.replay.logs.log(entry.partition).is_some_and(|log| entry.last_offset() < log.end().get())
    }

    fn note_torn(&mut self, id: PartitionId) {
        if self.replay.logs.replayed(id).is_some()
            && let Some(open) = self.replay.logs.get_mut(id)
        {
            open.with_notes().1.repairs.note_leading();
        }
    }

    /// Returns false if the batch starts above its log's end.
    async fn replay_batch(&mut self, entry: &EntryHeader, bytes: &[u8]) -> Result<bool, StartError> {
        let Some(log) = self.replay.logs.replayed(entry.partition).cloned() else {
            self.replay.report.dropped_batches += u64::from(self.replay.logs.log(entry.partition).is_none());
            return Ok(true);
        };
        let Ok(Some(batch)) = StoredBatch::first(bytes) else { panic!("a payload that was just checked") };
        Ok(!matches!(self.replay.replay_into(&log, &batch, entry.gap).await?, Replayed::Gap { .. }))
    }

    /// Replays the batches that were read before their predecessors. A remaining gap proves that records are
    /// missing, unless the batch may have been in flight together with its predecessor; such gaps are returned.
    async fn replay_postponed(&mut self) -> Result<BTreeMap<PartitionId, Offset>, StartError> {
        let mut gaps: BTreeMap<PartitionId, Offset> = BTreeMap::new();
        for Postponed { entry, bytes, path, position, attestation } in std::mem::take(&mut self.postponed) {
            let EntryHeader { partition, base_offset, .. } = entry;
            if self.replay_batch(&entry, &bytes).await? {
                continue;
            }
            if attestation == Attestation::Unattested {
                gaps.entry(partition).or_insert(Offset::new(base_offset));
            } else {
                let end = self.replay.logs.log(partition).map_or(0, |log| log.end().get());
                let what = format!(
                    "offset gap: the log ends at offset {end}, but this batch starts at {base_offset}"
                );
                self.replay
                    .logs
                    .refuse(partition, corruption(&path, position, Offset::new(base_offset), what));
            }
        }
        Ok(gaps)
    }

    /// Saves and reports any remains of the commit after `last`, because a torn write is indistinguishable
    /// from an acknowledged commit that was corrupted later.
    async fn report_unfinished(
        &mut self,
        lane: Lane,
        scan: &Scan,
        expected: u64,
        last: Option<&FoundCommit>,
    ) -> Result<(), StartError> {
        if lane == Lane::Cached && has_lost_pages(scan, expected) {
            if scan.damaged_after(expected, last).next().is_some() || scan.remnant_after(last).is_some() {
                self.keep_cached_journal(scan);
            }
            return Ok(());
        }
        let mut kept = false;
        for (found, damage) in scan.damaged_after(expected, last) {
            let bytes = scan.bytes_of(found).await?;
            self.save_torn(scan, found, &bytes, damage).await?;
            kept = true;
        }
        if kept {
            return Ok(());
        }
        let Some((path, position)) = scan.remnant_after(last) else { return Ok(()) };
        let bytes = scan.bytes_of_remnant(path, position).await?;
        let name = format!("byte-{position}");
        Ok(self.keep_torn(path, position, &name, &bytes, "the commit header is damaged").await?)
    }

    /// Takes all of a shard's partitions offline because a durable commit is missing or corrupt. Which
    /// partitions it held is unknown, so none can be proven complete.
    fn refuse_shard(&mut self, shard: ShardId, scan: &Scan, found: &FoundCommit, what: &str) {
        let damage = corruption(scan.path_of(found), found.position, Offset::UNKNOWN, what.to_string());
        tracing::error!(
            event = "journal_corrupt",
            "{damage}. The partitions of shard {} in {} are offline",
            shard.0,
            self.replay.dir.path.display()
        );
        let shards = self.replay.dir.past.shards;
        for open in self.replay.logs.iter_mut().filter(|open| open.log().id().owning_shard(shards) == shard) {
            open.refuse(damage.clone());
        }
    }

    async fn save_torn(
        &self,
        scan: &Scan,
        found: &FoundCommit,
        bytes: &[u8],
        what: &str,
    ) -> Result<(), IoFailure> {
        self.keep_torn(scan.path_of(found), found.position, &found.header.id.to_string(), bytes, what).await
    }

    async fn keep_torn(
        &self,
        path: &Path,
        position: u64,
        commit: &str,
        bytes: &[u8],
        what: &str,
    ) -> Result<(), IoFailure> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let beside = path.with_file_name(format!("{name}.{commit}.torn"));
        tracing::warn!(
            "Truncating journal file {} at byte {position}: the last commit is incomplete ({what}). The \
             removed bytes are saved in {}",
            path.display(),
            beside.display()
        );
        write_file(&self.replay.dir.io, &beside, Bytes::copy_from_slice(bytes)).await
    }
}

/// Whether damage to the commit `sequence` of a cached journal shows a power loss. That lane writes one commit at a time, so the
/// death of the process can tear only the last.
fn has_lost_pages(scan: &Scan, sequence: u64) -> bool {
    scan.commits.iter().any(|found| found.header.id.sequence > sequence)
}
