//! Inspects log directories before recovery, for startup checks that may still fail.
//!
//! Invariant: nothing here writes. If only recovery can determine something, the result is "unknown" and never a guess.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::checkpoint::Checkpoint;
use thalweg_engine_format::format::names::{DirectoryStage, FileKind, PartitionDirectory};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoFailure, ReadError, StartError};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::read_file;
use thalweg_engine_journal::handover::Handover;
use thalweg_engine_journal::journal::commit::check_payload;
use thalweg_engine_journal::journal::scan::{OpenedCommit, Scan};
use thalweg_engine_journal::journal::sidecar::HeldId;
use thalweg_engine_journal::journal::{JournalFileId, Lane};
use thalweg_engine_log::log::relocation::ARRIVAL_NAME;

use super::checkpoints::{Checkpoints, Stored};
use super::comparison::{Claim, Fit, Segments, Trust};
use super::directory::{REFUSED_MARK, has, list, reason_of_refusal, segments_on_disk};
use super::past_run::spill_files_of;
use super::scan::corruption;
use super::survey::Batches;
use super::topic_ids::TopicIds;

/// The directory of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundPartition {
    pub id: PartitionId,
    pub topic: String,
    pub directory: PathBuf,
}

/// The batches of a log, from its start.
#[derive(Clone, Debug, Default)]
pub struct LogPreview {
    pub log_start: i64,
    pub batches: Vec<Bytes>,
    /// Whether `batches` has everything that recovery will find.
    pub is_complete: bool,
    /// The offset after the last batch.
    end: Offset,
}

/// How much of a log is read after an unclean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreviewDepth {
    /// Only the segment data that the last checkpoint covers.
    Segments,
    /// The segments and the shard's journal, which takes about as long as recovery.
    Journal,
}

/// The partitions in `dirs`, with the ids that recovery gives them. Unreadable directories are skipped.
pub async fn partitions(io: &Io, dirs: &[PathBuf]) -> Vec<FoundPartition> {
    TopicIds::read(io, &dirs.iter().collect::<Vec<_>>(), Handover::Plain).await.partitions()
}

/// Looks for a partition that is in two of `dirs`. It reads no file unless two directories have the same name.
///
/// # Errors
/// If there is a duplicate. The error names both directories.
pub async fn check_no_duplicates(io: &Io, dirs: &[PathBuf]) -> Result<(), StartError> {
    let is_live = |entry: &DirEntry| {
        let parsed = PartitionDirectory::parse(&entry.name).filter(|_| entry.is_dir);
        parsed.is_some_and(|parsed| matches!(parsed.stage, DirectoryStage::Live))
    };
    let (entries, mut names) =
        (dirs.iter().flat_map(|dir| list(io, dir).unwrap_or_default()), HashSet::new());
    if entries.filter(is_live).all(|entry| names.insert(entry.name)) {
        return Ok(());
    }
    TopicIds::read(io, &dirs.iter().collect::<Vec<_>>(), Handover::Plain).await.check_no_duplicates(io)
}

/// Reads a small, never compacted log with `durability=disk` into memory. None if no valid checkpoint has the
/// log or a file cannot be read, so that recovery has to decide.
///
/// # Errors
/// If its synced segments are corrupt, or an earlier recovery has taken it offline.
pub async fn log(
    io: &Io,
    directory: &Path,
    id: PartitionId,
    depth: PreviewDepth,
) -> Result<Option<LogPreview>, Corruption> {
    match read_log(io, directory, id, depth).await {
        Ok(preview) => Ok(preview),
        Err(ReadError::Corrupt(corruption)) => Err(corruption),
        Err(failure) => {
            tracing::debug!("Failed to read {} before recovery: {failure}", directory.display());
            Ok(None)
        }
    }
}

async fn read_log(
    io: &Io,
    directory: &Path,
    id: PartitionId,
    depth: PreviewDepth,
) -> Result<Option<LogPreview>, ReadError> {
    let Some(dir) = directory.parent() else { return Ok(None) };
    let (entries, files) = (list(io, dir)?, list(io, directory)?);
    if has(&files, REFUSED_MARK) {
        return Err(reason_of_refusal(io, directory).await?.into());
    }
    let checkpoints = Checkpoints::read(io, dir, &entries).await?;
    let Some((base, stored)) = checkpoints.trusted(id).filter(|_| !has(&files, ARRIVAL_NAME)) else {
        return Ok(None);
    };
    let segments =
        Segments { io: io.clone(), directory: directory.to_path_buf(), on_disk: segments_on_disk(&files) };
    let trust = if checkpoints.clean { Trust::Clean } else { Trust::Unclean };
    let fit = segments.compare(&Claim::new(stored, Batches::default(), trust)).await?.fit;
    let is_held =
        entries.iter().any(|entry| HeldId::parse(&entry.name).is_some_and(|held| held.partition == id));
    // The directory was replaced externally.
    if is_held || matches!(fit, Fit::Behind | Fit::Diverged { .. }) || fit == Fit::Ahead && checkpoints.clean
    {
        return Ok(None);
    }
    let Some(mut preview) = read_segments(&segments, stored).await? else { return Ok(None) };
    let is_spilled = spill_files_of(&entries, base.generation).iter().any(|spill| spill.partition == id);
    preview.is_complete = match depth {
        _ if is_spilled => false,
        _ if checkpoints.clean => true,
        PreviewDepth::Journal if !stored.may_exceed_journal => {
            let needed = checkpoints.needed.get(&id.owning_shard(base.shards));
            let needed = needed.map_or(1, |needed| needed[Lane::Durable.index()]);
            preview.read_journal(io, dir, &entries, base, id, needed.max(1)).await?
        }
        _ => false,
    };
    Ok(Some(preview))
}

/// Reads the batches up to the checkpoint's synced position. None if there is corruption below the log start
/// offset, which a real read may or may not hit.
async fn read_segments(segments: &Segments, stored: &Stored) -> Result<Option<LogPreview>, ReadError> {
    let Segments { io, directory, on_disk } = segments;
    let mut bases: Vec<Offset> = on_disk.iter().map(|segment| segment.base()).collect();
    bases.retain(|base| *base < stored.synced.base());
    bases.push(stored.synced.base());
    let first = bases.partition_point(|base| *base <= stored.start()).saturating_sub(1);
    let log_start = stored.start().max(bases[first]);
    let mut preview = LogPreview { log_start: log_start.get(), end: bases[first], ..LogPreview::default() };
    let ends = bases[first + 1..].iter().copied().chain([stored.synced.end()]);
    for (base, end) in bases[first..].iter().copied().zip(ends) {
        let path = FileKind::Log.path_at(directory, base);
        let bytes = Bytes::from(read_file(io, &path).await?.unwrap_or_default());
        let mut position = 0;
        while preview.end < end {
            match preview.push(&bytes.slice(position..)) {
                Ok(taken) => position += taken,
                Err(_) if preview.end < log_start => return Ok(None),
                Err(what) => return Err(corruption(&path, position as u64, preview.end, what).into()),
            }
        }
    }
    Ok(Some(preview))
}

impl LogPreview {
    /// Validates and adds the first batch of `bytes`, and returns its length.
    fn push(&mut self, bytes: &Bytes) -> Result<usize, String> {
        let batch =
            StoredBatch::first(bytes)?.ok_or("the file ends before the last checkpoint's position")?;
        if batch.header.base_offset != self.end {
            return Err(format!("the batch starts at unexpected offset {}", batch.header.base_offset));
        }
        if batch.header.last_offset >= Offset::new(self.log_start) {
            if !batch.has_valid_crc() {
                return Err("the batch does not match its CRC".to_owned());
            }
            self.batches.push(bytes.slice(..batch.bytes.len()));
        }
        self.end = batch.header.last_offset + 1;
        Ok(batch.bytes.len())
    }

    /// Adds the log's batches from the commits from sequence `needed` on. Returns false if a commit is
    /// missing or corrupt.
    async fn read_journal(
        &mut self,
        io: &Io,
        dir: &Path,
        entries: &[DirEntry],
        base: &Checkpoint,
        id: PartitionId,
        mut needed: u64,
    ) -> Result<bool, IoFailure> {
        let files = entries.iter().filter_map(|entry| JournalFileId::parse(&entry.name));
        let files: Vec<_> = files
            .filter(|file| (file.lane, file.shard) == (Lane::Durable, id.owning_shard(base.shards)))
            .collect();
        let scan = Scan::of(io, dir, &files, base.journal, base.generation).await?;
        let mut commits = scan.valid_from(io, needed);
        while let Some((found, bytes)) = commits.next().await? {
            let opened = OpenedCommit::decode(&found.header, &bytes).ok();
            let Some(opened) = opened.filter(|_| found.header.id.sequence == needed) else {
                return Ok(false);
            };
            if scan.atomic_fault(found, &bytes).is_some() {
                return Ok(false);
            }
            for (entry, range) in opened.entries.iter().filter(|(entry, _)| entry.partition == id) {
                if entry.last() < self.end {
                    continue;
                }
                // Copy the bytes, so that the whole commit does not stay in memory.
                let payload = Bytes::copy_from_slice(&bytes[range.clone()]);
                if check_payload(entry, &payload).is_err() || self.push(&payload).is_err() {
                    return Ok(false);
                }
            }
            needed += 1;
        }
        Ok(true)
    }
}
