//! Verifies one partition directory against the log directory's checkpoints and journals.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use thalweg_engine_format::checkpoint::{BASE_NAME, PartitionCheckpoint};
use thalweg_engine_format::format::names::{FileKind, FileStage, SegmentFile, SegmentFileKind};
use thalweg_engine_format::format::offset_checkpoint::RECOVERY_POINT_FILE_NAME;
use thalweg_engine_format::format::{Malformed, epoch_checkpoint, partition_metadata, snapshot, topic_id};
use thalweg_engine_format::state::{EpochHistory, EpochStart};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_log::log::relocation::ARRIVAL_NAME;
use uuid::Uuid;

use super::checkpoints::{self, Shutdown};
use super::directory::LogDir;
use super::epochs::Epochs;
use super::gaps::{Compaction, Gaps, is_wide};
use super::index::Index;
use super::journal::Journals;
use super::report::{REBUILD, Report, Severity};
use super::segment::{Piece, SegmentReader};
use super::source::{self, SECTOR_BYTES, is_zero};
use super::transactions::Transactions;
use super::walk::{Expected, Segment, Walk};
use crate::recovery::REFUSED_MARK;

/// The internal topics, which are always compacted.
const COMPACTED_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

pub(super) struct Partition<'a> {
    dir: &'a LogDir,
    path: PathBuf,
    name: TopicPartition,
    names: BTreeSet<String>,
    files: BTreeSet<SegmentFile>,
    topic_id: Option<Uuid>,
    /// The partition's entry in Thalweg's checkpoints, if those apply.
    stored: Option<PartitionCheckpoint>,
}

impl<'a> Partition<'a> {
    pub fn open(
        dir: &'a LogDir,
        path: PathBuf,
        name: TopicPartition,
        report: &mut Report<'_>,
    ) -> Option<Partition<'a>> {
        let names = report.read(&path, source::list(&path))?;
        let files = names.iter().filter_map(|name| SegmentFile::parse(name)).collect();
        let mut partition = Partition { dir, path, name, names, files, topic_id: None, stored: None };
        partition.topic_id = partition.read_topic_id(report);
        partition.stored = partition.find_checkpoint(report);
        Some(partition)
    }

    pub fn id(&self) -> PartitionId {
        let stored = self.stored.as_ref().map(|stored| stored.id.topic);
        let topic = self.topic_id.or(stored).unwrap_or_else(|| topic_id::from_name(&self.name.topic));
        PartitionId { topic, index: self.name.partition }
    }

    fn read_topic_id(&self, report: &mut Report<'_>) -> Option<Uuid> {
        let path = self.path.join(self.names.get(partition_metadata::FILE_NAME)?);
        let bytes = report.read_file(&path)?;
        partition_metadata::decode(&bytes).map_err(|fault| report.damaged(&path, fault)).ok()
    }

    fn find_checkpoint(&self, report: &mut Report<'_>) -> Option<PartitionCheckpoint> {
        let named = self.dir.checkpoints.partitions.get(&self.name);
        // A directory without a topic id may be the unfinished creation of a topic that has replaced a removed one.
        let stored = named.filter(|stored| match self.topic_id {
            Some(topic_id) => topic_id == stored.id.topic,
            None => {
                !self.dir.checkpoints.is_crash()
                    || !self.files.is_empty()
                    || !self.dir.removed().contains_key(&stored.id)
            }
        });
        // After a crash, the topic may have been created again since the checkpoint.
        if let Some(other) =
            named.filter(|_| stored.is_none() && self.dir.checkpoints.shutdown == Shutdown::Clean)
        {
            let what =
                format!("the topic id differs from {} in {BASE_NAME}", topic_id::format(other.id.topic));
            report.damaged(&self.path.join(partition_metadata::FILE_NAME), what);
        }
        let arrival =
            self.names.get(ARRIVAL_NAME).and_then(|name| checkpoints::read(&self.path.join(name), report));
        let arrival = arrival.and_then(|(arrival, _)| arrival.partitions.into_iter().next());
        // If the partition was moved away and back, the newer entry is the one with more moves.
        arrival
            .filter(|_| self.dir.checkpoints.is_crash())
            .into_iter()
            .chain(stored.cloned())
            .max_by_key(|it| it.moves)
    }

    pub fn verify(&self, journals: &Journals<'_>, report: &mut Report<'_>) {
        report.summary.partitions += 1;
        let damaged_before = report.summary.damaged;
        if self.names.contains(REFUSED_MARK) {
            let path = self.path.join(REFUSED_MARK);
            let reason = report.read_file(&path).unwrap_or_default();
            let what = format!(
                "an earlier start took the partition offline: {}",
                String::from_utf8_lossy(&reason).trim()
            );
            report.damaged(&path, what);
        }
        let mut expected = self.expected();
        expected.journaled = journals.of(self.id()).cloned().unwrap_or_default();
        let segments = self.segments(expected.log_start, report);
        let first = segments.first().map(|(base_offset, _)| *base_offset);
        let first =
            first.or(self.stored.as_ref().map(|stored| stored.synced.base())).unwrap_or(expected.log_start);
        self.check_start(first, report);
        expected.log_start = expected.log_start.max(first);
        let epochs = self.epochs(report);
        let transactions = self.transactions(&expected, report);
        let gaps = Gaps::new(self.compaction());
        let mut walk = Walk {
            expected: &expected,
            report,
            transactions,
            epochs,
            gaps,
            end: first,
            is_lost: false,
            is_torn: false,
            is_keyless: false,
            emptied: None,
        };
        for (at, (base_offset, path)) in segments.iter().enumerate() {
            let next_offset = segments.get(at + 1).map(|(next, _)| *next);
            let is_synced = next_offset.unwrap_or(Offset::MAX - 1) < expected.unsynced_from;
            let indexes = self.indexes(*base_offset, path, is_synced, walk.report);
            walk.segment(Segment { path: path.clone(), base_offset: *base_offset, next_offset, indexes });
            if walk.is_torn {
                break;
            }
        }
        let last = segments.last().map_or(&self.path, |(_, path)| path);
        let end = self.finish(walk, last);
        self.check_snapshots(report);
        if report.summary.damaged == damaged_before && !self.dir.checkpoints.is_crash() {
            let stored = self.stored.as_ref().filter(|stored| stored.synced.end() == end);
            self.dir.offsets.check(&self.name, end, stored, report);
        }
    }

    /// Finishes the checks of the log's batches, and returns the log end offset.
    fn finish(&self, walk: Walk<'_, '_>, last_segment: &Path) -> Offset {
        let Walk { expected, report, mut transactions, epochs, gaps, mut end, is_lost, .. } = walk;
        epochs.finish(report);
        gaps.finish(report);
        // The active segment has no file before its first write, and compaction can leave a gap before it.
        let is_after_gap = |stored: &&PartitionCheckpoint| {
            self.compaction() == Compaction::Yes || is_wide(&(end..stored.synced.base()))
        };
        let active = self.stored.as_ref().filter(|stored| stored.synced.position == 0).filter(is_after_gap);
        end = end.max(active.map_or(Offset::ZERO, |stored| stored.synced.base())).max(expected.log_start);
        match expected.end {
            Some((known, source)) if known > end && !is_lost => {
                let what = format!(
                    "the records are missing: the log ends at offset {end}, but {source} has {known}"
                );
                report.records(Severity::Damaged, last_segment, (end, Some(known)), what);
            }
            _ if expected.unsynced_from == Offset::MAX && !is_lost => transactions.finish(end, report),
            _ => (),
        }
        let replayed_end =
            expected.journaled.replayed_end(end.max(expected.end.map_or(Offset::ZERO, |(known, _)| known)));
        if let Some(next) = expected.journaled.attested_after(replayed_end).filter(|_| !is_lost) {
            let what = "the records are in neither the segments nor the journal, which continues after them";
            report.records(Severity::Damaged, &self.path, (replayed_end, Some(next)), what);
        }
        end
    }

    fn expected(&self) -> Expected {
        let offsets = &self.dir.offsets;
        let is_orphan = |base: &Offset| !self.has(*base, SegmentFileKind::Log) && self.is_clean();
        let orphans = self.live(SegmentFileKind::OffsetIndex).filter(is_orphan).collect();
        let (log_start, end) = match &self.stored {
            Some(stored) => (stored.start(), Some((stored.synced.end(), BASE_NAME))),
            None if self.dir.checkpoints.is_crash() => (Offset::ZERO, None),
            None => {
                let end = offsets.recovery_point(&self.name).map(|end| (end, RECOVERY_POINT_FILE_NAME));
                let is_in_log = |start: &Offset| end.is_none_or(|(end, _)| *start <= end);
                (offsets.log_start(&self.name).filter(is_in_log).unwrap_or(Offset::ZERO), end)
            }
        };
        // Without a checkpoint, closed segments count as synced, as in recovery.
        let unknown = if self.dir.checkpoints.is_crash() { Offset::ZERO } else { self.last_base_offset() };
        let unsynced_from = if self.is_clean() { Offset::MAX } else { end.map_or(unknown, |(end, _)| end) };
        // A partition that has just been moved here may have an outdated entry from before it was moved away.
        let stored = self.stored.as_ref().filter(|_| !self.names.contains(ARRIVAL_NAME));
        let anchor = stored.and_then(|stored| *self.dir.checkpoints.anchors.get(&stored.id)?);
        Expected { log_start, unsynced_from, end, anchor, orphans, ..Expected::default() }
    }

    fn is_clean(&self) -> bool {
        self.dir.checkpoints.is_clean()
    }

    fn has(&self, base_offset: Offset, kind: SegmentFileKind) -> bool {
        self.files.contains(&SegmentFile::live(base_offset.get(), kind))
    }

    /// The base offsets of the live files of one kind, in order.
    fn live(&self, kind: SegmentFileKind) -> impl Iterator<Item = Offset> {
        let live = self.files.iter().filter(move |file| file.kind == kind && file.stage == FileStage::Live);
        live.map(|file| file.base())
    }

    fn last_base_offset(&self) -> Offset {
        self.files
            .iter()
            .rfind(|file| file.kind == SegmentFileKind::Log)
            .map_or(Offset::ZERO, |file| file.base())
    }

    fn compaction(&self) -> Compaction {
        let is_compacted = COMPACTED_TOPICS.contains(&self.name.topic.as_str())
            || self.stored.as_ref().is_some_and(|stored| stored.first_dirty_offset > 0)
            || self.dir.offsets.is_compacted(&self.name) == Some(true)
            || self.files.iter().any(|file| matches!(file.stage, FileStage::Cleaned | FileStage::Swap));
        match (is_compacted, self.dir.offsets.is_compacted(&self.name)) {
            (true, _) => Compaction::Yes,
            // Only Thalweg lists a compacted log before its first complete pass.
            (false, Some(_)) if self.dir.checkpoints.shutdown == Shutdown::Clean => Compaction::No,
            _ => Compaction::Unknown,
        }
    }

    /// The segments that recovery would serve, after completing an interrupted compaction and dropping those
    /// below the log start offset.
    fn segments(&self, log_start: Offset, report: &mut Report<'_>) -> Vec<(Offset, PathBuf)> {
        let logs = |stage| {
            self.files.iter().filter(move |file| file.kind == SegmentFileKind::Log && file.stage == stage)
        };
        let mut segments: Vec<_> =
            logs(FileStage::Live).map(|file| (file.base(), self.path.join(file.file_name()))).collect();
        let undecided = self
            .files
            .iter()
            .find(|file| file.stage == FileStage::Cleaned)
            .map_or(Offset::MAX, SegmentFile::base);
        for swap in logs(FileStage::Swap).filter(|file| file.base() < undecided) {
            let path = self.path.join(swap.file_name());
            report.repairable(&path, "a compaction was interrupted, and a start completes it");
            let end = end_of(&path, swap.base()).max(swap.base().saturating_add(1));
            segments.retain(|(base_offset, _)| !(swap.base()..end).contains(base_offset));
            segments.push((swap.base(), path));
        }
        segments.sort();
        let first = segments.partition_point(|(base_offset, _)| *base_offset <= log_start).saturating_sub(1);
        segments.split_off(first)
    }

    /// Reports missing segments at the start of the log. After a crash it reports nothing, because retention
    /// may have deleted more than the checkpoint records.
    fn check_start(&self, first: Offset, report: &mut Report<'_>) {
        if let Some(stored) = self.stored.as_ref().filter(|stored| stored.start() < first && self.is_clean())
        {
            let what = format!(
                "the records are missing: the first segment begins after the log start offset in {BASE_NAME}"
            );
            report.records(Severity::Damaged, &self.path, (stored.start(), Some(first)), what);
        }
    }

    fn indexes(
        &self,
        base_offset: Offset,
        segment: &Path,
        is_synced: bool,
        report: &mut Report<'_>,
    ) -> Vec<Index> {
        // During a swap, an index may belong to the old segment or to the new one.
        if self.files.iter().any(|file| file.base() == base_offset && file.stage == FileStage::Swap) {
            return Vec::new();
        }
        let path = |kind| self.path.join(SegmentFile::live(base_offset.get(), kind).file_name());
        let kinds = [SegmentFileKind::OffsetIndex, SegmentFileKind::TimeIndex];
        let (present, missing): (Vec<_>, Vec<_>) =
            kinds.into_iter().partition(|kind| self.has(base_offset, *kind));
        for kind in
            missing.into_iter().filter(|_| is_synced && segment.metadata().is_ok_and(|file| file.len() > 0))
        {
            report.repairable(&path(kind), "the file is missing, and the broker rebuilds it");
        }
        present.into_iter().map(|kind| Index::open(&path(kind), base_offset, kind)).collect()
    }

    fn transactions(&self, expected: &Expected, report: &mut Report<'_>) -> Transactions {
        let checkpointed = self.stored.as_ref().map_or(&[][..], |stored| &stored.aborted);
        let mut transactions = Transactions::new(&self.path, expected.log_start, checkpointed);
        for base_offset in self.live(SegmentFileKind::TransactionIndex) {
            // Kafka appends to the index of its active segment in place.
            let is_active = base_offset >= self.last_base_offset();
            let may_be_torn =
                is_active && self.dir.checkpoints.shutdown == Shutdown::Foreign { is_clean: false };
            let severity = if may_be_torn { Severity::Repairable } else { Severity::Damaged };
            transactions.load(base_offset, severity, report);
        }
        transactions
    }

    fn epochs(&self, report: &mut Report<'_>) -> Epochs {
        let path = self.path.join(epoch_checkpoint::FILE_NAME);
        let bytes = self.names.get(epoch_checkpoint::FILE_NAME).and_then(|_| report.read_file(&path));
        let listed = bytes.and_then(|bytes| {
            let decoded = epoch_checkpoint::decode(&bytes);
            decoded.map_err(|fault| report_derived(&path, &bytes, &fault, report)).ok()
        });
        let listed: Vec<_> = listed
            .into_iter()
            .flatten()
            .map(|start| EpochStart { epoch: start.epoch, start_offset: start.start_offset })
            .collect();
        let Some(stored) = &self.stored else {
            let history = EpochHistory::from_starts(listed.into_iter().filter(|_| self.is_clean()));
            return Epochs::new(history, epoch_checkpoint::FILE_NAME);
        };
        // A clean shutdown writes both the checkpoint and the epoch file, if the active segment has a file.
        let is_current = self.is_clean()
            && self.has(stored.synced.base(), SegmentFileKind::Log)
            && stored.synced.position > 0;
        if is_current && !listed.is_empty() && listed != stored.epochs.starts() {
            report.damaged(&path, format!("the leader epochs differ from those in {BASE_NAME}. {REBUILD}"));
        }
        Epochs::new(stored.epochs.clone(), BASE_NAME)
    }

    /// Verifies the producer snapshots, and the snapshots of Kafka's metadata log.
    fn check_snapshots(&self, report: &mut Report<'_>) {
        for offset in self.live(SegmentFileKind::ProducerSnapshot) {
            let path = FileKind::Snapshot.path_at(&self.path, offset);
            let Some(bytes) = report.read_file(&path) else { continue };
            if let Err(fault) = snapshot::decode(&bytes) {
                report_derived(&path, &bytes, &fault, report);
            }
        }
        self.names
            .iter()
            .filter(|name| name.ends_with(".checkpoint"))
            .for_each(|name| check_batches(&self.path.join(name), report));
    }
}

/// Reports a malformed snapshot or epoch file. Not even a clean shutdown syncs these, so a power loss can
/// tear one at any time.
fn report_derived(path: &Path, bytes: &[u8], fault: &Malformed, report: &mut Report<'_>) {
    if bytes.len().is_multiple_of(SECTOR_BYTES) || bytes.chunks(SECTOR_BYTES).any(is_zero) {
        report.repairable(path, "a crash left the file incomplete, and the broker does not need it");
    } else {
        report.damaged(path, format!("{fault}. {REBUILD}"));
    }
}

/// Checks the CRCs in a file of batches that is not a segment.
pub(super) fn check_batches(path: &Path, report: &mut Report<'_>) {
    let read =
        SegmentReader::open(path, Offset::ZERO..Offset::new(i64::from(i32::MAX))).and_then(|mut reader| {
            while let Some(piece) = reader.next()? {
                match piece {
                    Piece::Batch(batch) => report.count_batch(batch.header.total_bytes),
                    Piece::Invalid(invalid) => {
                        report.damaged(path, format!("byte {}: {}", invalid.bytes.start, invalid.why))
                    }
                    Piece::Zeros(from) => {
                        report.damaged(path, format!("the file has only zeros from byte {from} on"))
                    }
                }
            }
            Ok(())
        });
    report.read(path, read);
}

/// The offset after the last valid batch. Errors are reported when the segment is verified.
fn end_of(path: &Path, base_offset: Offset) -> Offset {
    let Ok(mut reader) = SegmentReader::open(path, base_offset..Offset::MAX) else { return base_offset };
    let ends = std::iter::from_fn(|| reader.next().ok()?).filter_map(|piece| match piece {
        Piece::Batch(batch) => Some(batch.end()),
        _ => None,
    });
    ends.last().unwrap_or(base_offset)
}
