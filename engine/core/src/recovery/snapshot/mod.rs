//! A read-only view of a directory of the engine library, which another process may be writing.
//!
//! It has no lock, so it reads first and validates afterwards. It relies on these rules of the writer:
//!
//! - A journaled batch reaches a segment only after its commit is durable.
//! - A commit is overwritten only after a checkpoint no longer needs it.
//! - Segments are truncated only after a checkpoint, or a file in their directory, shows that.
//! - Compaction replaces only closed segments that a checkpoint covers.
//!
//! `capture` takes the view from a `draft` of each log. `journal`, `follow` and `segment` read the files, `version` detects changes, and
//! `backup` copies the view to a `target`.
//! The writer itself needs no validation, and copies its `pinned` logs. `missing` remembers logs whose directories are gone.
//! A broker's directory is deliberately refused: it may have transactions, a cached lane, and logs in other places.

mod backup;
mod capture;
mod draft;
mod follow;
mod journal;
pub mod missing;
mod pinned;
mod segment;
mod target;
mod version;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use capture::Progress;
pub use capture::check_is_whole;
pub use pinned::PinnedLogs;
use segment::{Segment, SegmentReader};
pub use target::{BackupTarget, CopiedLog};
use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoFailure};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::journal::sidecar::Tombstone;
use version::{CheckpointCache, Version, created_ms};

use super::checkpoints::Checkpoints;

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("the writer has changed the files")]
    Changed,
    #[error("{0}")]
    Unusable(String),
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    #[error(transparent)]
    Io(#[from] IoFailure),
}

type Result<T, E = SnapshotError> = std::result::Result<T, E>;

/// A batch whose checksum is valid.
type Batch = (BatchHeader, Bytes);

/// The logs of a directory. It is plain data, without open files.
pub struct DirectorySnapshot {
    dir: PathBuf,
    pub logs: BTreeMap<TopicPartition, Result<LogSnapshot, Corruption>>,
    progress: Progress,
    checkpoints: CheckpointCache,
}

/// One log: `segments` hold its records up to `segments_end`, and `journaled` the rest.
pub struct LogSnapshot {
    pub path: PathBuf,
    pub offsets: Range<Offset>,
    id: PartitionId,
    version: Version,
    created_ms: i64,
    /// The log is compacted below this offset.
    pub first_dirty_offset: Offset,
    segments: Vec<Segment>,
    segments_end: Offset,
    journaled: Vec<Batch>,
}

impl DirectorySnapshot {
    /// About `bytes_max` of batches, from the one with `offset` on, and the offset after them. There may be none where the log is
    /// compacted. `offset` must be in the log's range.
    pub async fn read(
        &self,
        io: &Io,
        log: &LogSnapshot,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<(Bytes, Offset)> {
        assert!(log.offsets.contains(&offset), "a read outside the snapshot");
        let Some(segment) = log.segments.iter().find(|segment| offset < segment.offsets.end) else {
            return Ok(log.read_journaled(offset, bytes_max));
        };
        let mut reader = SegmentReader::open(io, &log.path, segment).await?;
        let read = reader.read(io, offset, bytes_max).await;
        self.validate(io, &[(log, segment, reader.is_doubtful(&read))]).await.and(read)
    }

    /// Fails if a change by the writer may have affected what was read of these segments. Each comes with its log, and with
    /// whether its read [is doubtful](SegmentReader::is_doubtful).
    async fn validate(&self, io: &Io, reads: &[(&LogSnapshot, &Segment, bool)]) -> Result<()> {
        let checkpoints = self.checkpoints.current(io, &self.dir, self.progress.shards()).await?;
        for reads in reads.chunk_by(|one, next| one.0.id == next.0.id) {
            let log = reads[0].0;
            let (files, stored) =
                (log.files_if_unchanged(io, &checkpoints).await?, log.version.entry_in(&checkpoints, log.id));
            if reads
                .iter()
                .any(|(_, segment, is_doubtful)| *is_doubtful && !segment.is_original(&files, stored))
            {
                return Err(SnapshotError::Changed);
            }
        }
        Ok(())
    }
}

impl LogSnapshot {
    fn read_journaled(&self, mut offset: Offset, bytes_max: usize) -> (Bytes, Offset) {
        let first = self.journaled.partition_point(|(header, _)| header.last_offset < offset);
        let mut batches = Vec::new();
        for (header, bytes) in &self.journaled[first..] {
            batches.extend_from_slice(bytes);
            offset = header.last_offset + 1;
            if batches.len() >= bytes_max {
                break;
            }
        }
        (batches.into(), offset)
    }

    /// Lists the log's files. It fails if the log may have been truncated or deleted since the snapshot.
    async fn files_if_unchanged(&self, io: &Io, checkpoints: &Checkpoints) -> Result<Vec<DirEntry>> {
        let files = list(io, &self.path).await?;
        let is_same =
            self.version.holds(checkpoints, self.id, &files) && created_ms(&files) == Some(self.created_ms);
        if is_same { Ok(files) } else { Err(SnapshotError::Changed) }
    }
}

async fn list(io: &Io, path: &Path) -> Result<Vec<DirEntry>> {
    io.list_dir(path).await.map_err(|error| changed_if_missing(IoFailure::new("list", path, error)))
}

fn tombstones(entries: &[DirEntry]) -> Vec<Tombstone> {
    entries.iter().filter_map(|entry| Tombstone::parse(&entry.name)).collect()
}

/// The error for a file that has existed earlier.
fn changed_if_missing(failure: IoFailure) -> SnapshotError {
    if failure.source.kind() == ErrorKind::NotFound { SnapshotError::Changed } else { failure.into() }
}

fn damaged(path: &Path, what: impl ToString) -> Corruption {
    Corruption::of_file(path.to_owned(), what.to_string())
}

fn corrupt<T>(path: &Path, what: impl ToString) -> Result<T> {
    Err(damaged(path, what).into())
}
