//! Replays the journals on top of the checkpointed logs.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_io::error::{AppendError, Corruption, IoContext, IoFailure, StartError};
use thalweg_engine_io::id::{PartitionId, ShardId};
use thalweg_engine_io::io::{AlignedBuf, PAGE_BYTES};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::write_file;
use thalweg_engine_journal::journal::commit::EntryHeader;
use thalweg_engine_journal::journal::scan::{FoundCommit, OpenedCommit, Scan};
use thalweg_engine_journal::journal::{JournalFileId, Lane, commit};
use thalweg_engine_log::log::{Log, Replayed};
use uuid::Uuid;

use super::RecoveryReport;
use super::adopt::{TrailingBytes, corruption};
use super::directory::Directory;
use super::survey::{ScannedJournal, Survey};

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

impl Directory {
    /// Replays every journal found, whatever shards wrote them.
    pub async fn replay(&mut self, report: &mut RecoveryReport) -> Result<(), StartError> {
        let mut postponed = Vec::new();
        self.replay_spill_files(false, report).await?;
        let journals = std::mem::take(&mut self.survey.journals);
        for journal in &journals {
            self.replay_journal(journal, &mut postponed, report).await?;
        }
        self.survey.journals = journals;
        postponed.sort_by_key(|postponed| (postponed.entry.partition, postponed.entry.base_offset));
        if self.distrusted() {
            self.adopt_partly_journaled(&postponed).await?;
        }
        self.replay_spill_files(true, report).await?;
        self.replay_postponed(postponed, report).await?;
        self.survey = Survey::default();
        Ok(())
    }

    /// Loads from their segments the logs of which the journals have only a later part. The earlier part is
    /// in the segments, and the checkpoint that described it is corrupt.
    async fn adopt_partly_journaled(&mut self, postponed: &[Postponed]) -> Result<(), StartError> {
        let later: HashSet<PartitionId> = postponed.iter().map(|batch| batch.entry.partition).collect();
        let all = std::mem::take(&mut self.unexplained);
        let (now, rest) = all.into_iter().partition(|id| later.contains(id));
        self.unexplained = now;
        self.adopt_unexplained(TrailingBytes::Journaled).await?;
        self.unexplained = rest;
        Ok(())
    }

    async fn replay_journal(
        &mut self,
        &ScannedJournal { shard, lane, ref scan }: &ScannedJournal,
        postponed: &mut Vec<Postponed>,
        report: &mut RecoveryReport,
    ) -> Result<(), StartError> {
        // With a corrupt checkpoint, the first needed commit is unknown, and earlier ones may have been overwritten.
        let is_start_known = self.checkpoints.needed.contains_key(&shard) || !self.distrusted();
        let needed = self.needed(shard, lane);
        let attested = scan.durable_sequence();
        let mut expected = needed.max(1);
        let mut last: Option<&FoundCommit> = None;
        let io = self.io.clone();
        let mut commits = scan.valid_from(&io, needed);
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
            self.replay_commit(&Found { scan, found, bytes, attestation }, lane, postponed, report).await?;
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
    async fn replay_commit(
        &mut self,
        commit: &Found<'_>,
        lane: Lane,
        postponed: &mut Vec<Postponed>,
        report: &mut RecoveryReport,
    ) -> Result<(), StartError> {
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
            match lane {
                Lane::Durable => self.save_torn(scan, found, bytes, what).await?,
                Lane::Cached => self.keep_cached_journal(scan),
            }
        }
        for ((entry, range), fault) in opened.entries.iter().zip(faults) {
            if self.is_obsolete(entry, lane, found.header.id.sequence) {
                continue;
            }
            let position = found.position + range.start as u64;
            let at = (scan.path_of(found), position);
            match fault {
                Some(_) if self.has(entry) => (),
                // The segment may have the batch, which the comparison took for a copy of this one.
                Some(_) if may_be_torn => {
                    self.leading.extend((!self.is_skipped(entry.partition)).then_some(entry.partition))
                }
                Some(what) => {
                    self.refuse(entry.partition, corruption(at.0, position, entry.base_offset, what));
                }
                None => {
                    self.replay_batch(entry, &bytes[range.clone()], at, *attestation, postponed, report)
                        .await?;
                }
            }
        }
        self.writeback.bound_memory(self.logs.values()).await?;
        Ok(())
    }

    /// Whether the checkpoint shows that this batch is already in the segments, or is no longer part of its log.
    fn is_obsolete(&self, entry: &EntryHeader, lane: Lane, sequence: u64) -> bool {
        let floor =
            self.survey.floors.get(&entry.partition).filter(|_| self.logs.contains_key(&entry.partition));
        floor.is_some_and(|floor| !floor.admits(entry, lane, sequence))
    }

    /// Whether the journal replay skips this partition.
    pub(super) fn is_skipped(&self, id: PartitionId) -> bool {
        self.refused.contains_key(&id) || self.not_replayed.contains(&id)
    }

    /// Whether the log already has this batch, so that its copy in the journal does not matter.
    fn has(&self, entry: &EntryHeader) -> bool {
        self.logs.get(&entry.partition).is_some_and(|log| entry.last_offset() < log.end())
    }

    async fn replay_batch(
        &mut self,
        entry: &EntryHeader,
        bytes: &[u8],
        at: (&Path, u64),
        attestation: Attestation,
        postponed: &mut Vec<Postponed>,
        report: &mut RecoveryReport,
    ) -> Result<(), StartError> {
        let Some(log) = self.logs.get(&entry.partition).cloned() else {
            report.dropped_batches += 1;
            return Ok(());
        };
        if self.is_skipped(entry.partition) {
            return Ok(());
        }
        let Ok(Some(batch)) = StoredBatch::first(bytes) else { panic!("a payload that was just checked") };
        if let Replayed::Gap { .. } = self.replay_into(&log, &batch, entry.gap, report).await? {
            postponed.push(Postponed {
                entry: *entry,
                bytes: Bytes::copy_from_slice(bytes),
                path: at.0.to_path_buf(),
                position: at.1,
                attestation,
            });
        }
        Ok(())
    }

    /// Replays one batch into its log, and flushes any chunk that it fills.
    pub(super) async fn replay_into(
        &mut self,
        log: &Rc<Log>,
        batch: &StoredBatch<'_>,
        gap: u32,
        report: &mut RecoveryReport,
    ) -> Result<Replayed, StartError> {
        let replayed = log.replay(batch, gap).await.map_err(start_error)?;
        if let Replayed::Appended { sealed } = replayed {
            report.replayed_batches += 1;
            report.replayed_bytes += batch.bytes.len() as u64;
            if sealed {
                self.writeback.write_full_chunks(Rc::clone(log)).await?;
            }
        }
        Ok(replayed)
    }

    /// Replays the batches that were read before their predecessors. A remaining gap proves that records are
    /// missing, unless the batch may have been in flight together with its predecessor; then it is set aside.
    async fn replay_postponed(
        &mut self,
        postponed: Vec<Postponed>,
        report: &mut RecoveryReport,
    ) -> Result<(), StartError> {
        let mut cut: BTreeMap<PartitionId, i64> = BTreeMap::new();
        for Postponed { entry, bytes, path, position, attestation } in postponed {
            let EntryHeader { partition, base_offset, .. } = entry;
            let mut gap = Vec::new();
            self.replay_batch(&entry, &bytes, (&path, position), attestation, &mut gap, report).await?;
            if gap.is_empty() {
                continue;
            }
            if attestation == Attestation::Unattested {
                cut.entry(partition).or_insert(base_offset);
            } else {
                let end = self.logs.get(&partition).map_or(0, |log| log.end());
                let what = format!(
                    "offset gap: the log ends at offset {end}, but this batch starts at {base_offset}"
                );
                self.refuse(partition, corruption(&path, position, base_offset, what));
            }
        }
        Ok(self.hold_after_gap(&cut).await?)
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
        if lane == Lane::Cached {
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
        let damage = corruption(scan.path_of(found), found.position, -1, what.to_string());
        tracing::error!(
            event = "journal_corrupt",
            "{damage}. The partitions of shard {} in {} are offline",
            shard.0,
            self.path.display()
        );
        let homed: Vec<PartitionId> =
            self.logs.keys().copied().filter(|id| id.owning_shard(self.shards) == shard).collect();
        for id in homed {
            self.refuse(id, damage.clone());
        }
    }

    pub(super) fn refuse(&mut self, id: PartitionId, corruption: Corruption) {
        if let Some(log) = self.logs.get(&id) {
            tracing::error!(event = "partition_corrupt", "Partition {} is offline: {corruption}", log.name());
            self.refused.entry(id).or_insert(corruption);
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
        write_file(&self.io, &beside, Bytes::copy_from_slice(bytes)).await
    }
}

/// Why a valid commit does not continue the journal after `last`, where sequence `expected` should be.
pub(super) fn fault_of(found: &FoundCommit, expected: u64, last: Option<&FoundCommit>) -> Option<String> {
    if found.header.id.sequence != expected {
        return Some(format!("found commit {}, expected {expected}", found.header.id));
    }
    let last = last.filter(|last| last.header.id.sequence + 1 == expected)?;
    let broken = last.header.crc != found.header.previous_crc;
    broken.then(|| format!("commit {} does not continue the previous commit", found.header.id))
}

fn start_error(error: AppendError) -> StartError {
    match error {
        AppendError::Io(failure) => StartError::Io(failure),
        other => StartError::Unsupported(other.to_string()),
    }
}

/// The journal id and newest generation according to the journal files; None if there are none. `preferred`
/// is the id that wins if the files differ, as when some were restored next to those of a later run.
pub(super) async fn identity(
    io: &Io,
    dir: &Path,
    files: &[JournalFileId],
    preferred: Option<Uuid>,
) -> Result<Option<(Uuid, u64)>, IoFailure> {
    let mut journal = None;
    for id in files {
        let path = dir.join(id.file_name());
        let file = io.open(&path, thalweg_engine_io::io::OpenMode::Direct).await.context("open", &path)?;
        let (read, page) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, 0).await;
        read.context("read", &path)?;
        let named = thalweg_engine_journal::journal::file::decode_header(&page);
        journal = named.filter(|_| named == preferred).or(journal).or(named);
    }
    let Some(journal) = journal else { return Ok(None) };
    let scan = Scan::of(io, dir, files, journal, u64::MAX).await?;
    Ok(Some((journal, scan.newest_generation)))
}
