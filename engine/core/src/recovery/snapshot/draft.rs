//! One log while a snapshot is taken: it gets its segments from the checkpoints, and then its batches from the journal.

use std::path::PathBuf;

use bytes::Bytes;
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::partition_metadata;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::Corruption;
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::small_file::read_file;
use thalweg_engine_journal::journal::Lane;
use thalweg_engine_journal::journal::commit::EntryHeader;

use super::segment::{Segment, closed_segments, follow};
use super::version::{Version, created_ms};
use super::{LogSnapshot, Result, SnapshotError, corrupt, damaged, list};
use crate::recovery::checkpoints::{Checkpoints, Stored};
use crate::recovery::directory::{REFUSED_MARK, has, reason_of_refusal, segments_on_disk};
use crate::recovery::survey::Floor;

pub(super) struct Draft {
    pub log: LogSnapshot,
    pub stored: Stored,
    /// Where the batches in the segments ended, if the log bypasses the journal.
    followed_to: Option<LogPosition>,
    /// An amendment shows that the log has the records below this offset, so batches for them belong to an unfinished truncation.
    amended_end: Offset,
    pub damage: Option<Corruption>,
}

impl Draft {
    /// None if the log's creation is unfinished.
    pub async fn identify(io: &Io, name: &TopicPartition, path: PathBuf) -> Result<Option<Draft>> {
        if io.driver().path_status(&path).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
            return corrupt(&path, "the directory is missing, or is a link without a target");
        }
        let (files, mark) = (list(io, &path).await?, path.join(partition_metadata::FILE_NAME));
        if has(&files, REFUSED_MARK) {
            return Err(reason_of_refusal(io, &path).await?.into());
        }
        let Some(created_ms) = created_ms(&files) else {
            return if segments_on_disk(&files).is_empty() {
                Ok(None)
            } else {
                corrupt(&mark, "the file is missing")
            };
        };
        let topic = partition_metadata::decode(&read_file(io, &mark).await?.ok_or(SnapshotError::Changed)?);
        let id = PartitionId { topic: topic.map_err(|fault| damaged(&mark, fault))?, index: name.partition };
        let (version, segments, journaled) = Default::default();
        let log = LogSnapshot {
            path,
            offsets: Offset::ZERO..Offset::ZERO,
            id,
            version,
            created_ms,
            first_dirty_offset: Offset::ZERO,
            segments,
            segments_end: Offset::ZERO,
            journaled,
        };
        Ok(Some(Draft {
            log,
            stored: Stored::empty(id, name.topic.clone()),
            followed_to: None,
            amended_end: Offset::default(),
            damage: None,
        }))
    }

    pub async fn add_segments(&mut self, io: &Io, checkpoints: &Checkpoints) -> Result<()> {
        let Draft { log, stored, .. } = self;
        log.version = Version::of(checkpoints, log.id);
        match checkpoints.partitions.get(&log.id) {
            Some(found) if found.name == stored.name => stored.clone_from(found),
            None if !checkpoints.clean => (),
            _ => {
                let what = "the checkpoint lacks this log. Open the directory for writing to add it";
                return corrupt(&log.path, what);
            }
        }
        let (start, synced) = (stored.log_start, stored.synced);
        if Offset::new(start) < synced.base() {
            log.segments = closed_segments(io, &log.path, synced.base()).await?;
        }
        let mut ends = vec![synced];
        if stored.may_exceed_journal {
            ends.extend(follow(io, &log.path, synced, Offset::MAX).await?);
            self.followed_to = ends.last().copied();
        }
        for end in ends {
            log.segments.pop_if(|last| last.offsets.start == end.base());
            log.segments.extend(
                (end.position > 0)
                    .then(|| Segment::new(Offset::new(end.segment)..Offset::new(end.offset), None)),
            );
            log.segments_end = end.end();
        }
        log.segments.retain(|segment| segment.offsets.end > Offset::new(start));
        (log.offsets, log.first_dirty_offset) =
            (Offset::new(start)..log.segments_end, Offset::new(stored.first_dirty_offset));
        let first = log.segments.first().map_or(log.segments_end, |first| first.offsets.start);
        if first > Offset::new(start) {
            let what = format!("the segments with offsets {start} to {} are missing", first - 1);
            return corrupt(&log.path, what);
        }
        let is_needed = synced.position > 0 && Offset::new(start) < synced.end();
        if is_needed
            && !segments_on_disk(&list(io, &log.path).await?).iter().any(|it| it.base() == synced.base())
        {
            return corrupt(&FileKind::Log.path(&log.path, synced.segment), "the file is missing");
        }
        Ok(())
    }

    /// Applies an amendment, which `is_known` if an earlier attempt has found it. Returns false if it takes another attempt, because
    /// the log may have been truncated since the checkpoints.
    pub fn amend(&mut self, amended: &PartitionCheckpoint, is_known: bool) -> bool {
        if amended.history() != self.stored.history() {
            return amended.history() < self.stored.history();
        }
        if is_known {
            self.log.version.note_amended();
        }
        self.log.offsets.start = self.log.offsets.start.max(amended.start());
        self.amended_end = self.amended_end.max(amended.synced.end());
        !self.log.version.is_ambiguous()
    }

    pub fn replay(&mut self, sequence: Sequence, entry: &EntryHeader, payload: &[u8]) {
        let floor = Floor { offset: self.log.segments_end.max(self.amended_end), ..Floor::of(&self.stored) };
        if self.damage.is_some() || !floor.admits(entry, Lane::Durable, sequence) {
            return;
        }
        let end = self.log.offsets.end;
        match BatchHeader::decode(payload) {
            Ok(header) if header.base_offset == end => {
                self.log.offsets.end = header.last_offset + 1;
                self.log.journaled.push((header, Bytes::copy_from_slice(payload)));
            }
            _ => {
                let what = format!(
                    "the log ends at offset {end}, but the journal continues at {}",
                    entry.base_offset
                );
                self.damage = Some(damaged(&self.log.path, what));
            }
        }
    }

    pub async fn validate(&mut self, io: &Io, later: &Checkpoints) -> Result<()> {
        let (log, before) = (&self.log, self.stored.synced);
        log.files_if_unchanged(io, later).await?;
        let synced = log.version.entry_in(later, log.id).map_or(before, |stored| stored.synced);
        // Compaction may have merged the last closed segment with later ones before it was listed.
        if before.position == 0 && log.offsets.start < before.base() && synced.base() > before.base() {
            return Err(SnapshotError::Changed);
        }
        // The batches may have ended only because their file was compacted or deleted. Otherwise they continue now.
        if let Some(at) = self.followed_to.filter(|at| at.end() < synced.end())
            && follow(io, &log.path, at, at.end() + 1).await?.is_empty()
        {
            return Err(SnapshotError::Changed);
        }
        if log.offsets.start > log.offsets.end {
            let what = format!("the log ends at offset {}, before its start", log.offsets.end);
            self.damage.get_or_insert(damaged(&log.path, what));
        }
        Ok(())
    }
}
