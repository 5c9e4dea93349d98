//! Copies a snapshot, whose writer may change the files meanwhile. The copy counts only if that has not affected what was read.

use std::collections::VecDeque;
use std::path::Path;

use thalweg_engine_io::id::TopicPartition;
use thalweg_engine_io::reactor::Io;

use super::segment::{Segment, SegmentReader};
use super::target::{BackupTarget, CopiedLog};
use super::version::read_checkpoints;
use super::{DirectorySnapshot, LogSnapshot, Result};
use crate::bounds::{BACKUP_BYTES_PER_VALIDATED_LOG, BACKUP_OPEN_FILES_SHARE};

/// A log to copy.
struct Source<'a> {
    name: &'a TopicPartition,
    log: &'a LogSnapshot,
    /// Its first segments. An open file outlives retention and compaction.
    opened: VecDeque<SegmentReader<'a>>,
}

impl DirectorySnapshot {
    /// Durably creates the directory `target`, an absolute path outside the snapshot's directory, with exactly the records of this snapshot.
    /// `protect` sets its permissions while it is empty.
    pub async fn backup(
        &self,
        io: &Io,
        target: &Path,
        protect: impl FnOnce(&Path) -> std::io::Result<()>,
    ) -> Result<()> {
        let sources = self.open_sources(io).await;
        let target = BackupTarget::create(io, target, protect).await?;
        match async { self.copy(io, &target, sources?).await }.await {
            Ok(logs) => target.finish(io, &logs).await,
            Err(error) => {
                target.discard(io).await;
                Err(error)
            }
        }
    }

    /// The logs, small ones first, so that a queue is copied before it changes.
    async fn open_sources(&self, io: &Io) -> Result<Vec<Source<'_>>> {
        let mut sources = Vec::new();
        for (name, log) in &self.logs {
            let log = log.as_ref().map_err(Clone::clone)?;
            sources.push(Source { name, log, opened: VecDeque::new() });
        }
        sources.sort_by_key(|source| source.log.segments.len());
        let (mut files_left, count) = (io.driver().open_files_max() / BACKUP_OPEN_FILES_SHARE, sources.len());
        for (done, source) in sources.iter_mut().enumerate() {
            let log = source.log;
            for segment in log.segments.iter().take(files_left / (count - done)) {
                source.opened.push_back(SegmentReader::open(io, &log.path, segment).await?);
                files_left -= 1;
            }
        }
        let checkpoints = read_checkpoints(io, &self.dir).await?;
        for Source { log, opened, .. } in sources.iter_mut().filter(|source| !source.opened.is_empty()) {
            let (files, stored) =
                (log.files_if_unchanged(io, &checkpoints).await?, log.version.entry_in(&checkpoints, log.id));
            opened
                .iter_mut()
                .for_each(|reader| reader.is_original = reader.segment.is_original(&files, stored));
        }
        Ok(sources)
    }

    /// A validation may read the checkpoint of all logs, so segments share one until they outweigh that.
    async fn copy(&self, io: &Io, target: &BackupTarget, sources: Vec<Source<'_>>) -> Result<Vec<CopiedLog>> {
        let (mut copied, mut unvalidated, mut unvalidated_bytes) =
            (Vec::new(), Vec::<(_, &Segment, _)>::new(), 0);
        for Source { name, log, mut opened } in sources {
            let mut writer = target.add_log(io, name, log).await?;
            for segment in &log.segments {
                let mut reader = match opened.pop_front() {
                    Some(reader) => reader,
                    None => SegmentReader::open(io, &log.path, segment).await?,
                };
                let outcome = writer.add_segment(&mut reader).await;
                unvalidated.push((log, segment, reader.is_doubtful(&outcome)));
                unvalidated_bytes += outcome.as_ref().unwrap_or(&0);
                if outcome.is_err()
                    || unvalidated_bytes >= self.logs.len() as u64 * BACKUP_BYTES_PER_VALIDATED_LOG
                {
                    self.validate(io, &std::mem::take(&mut unvalidated)).await?;
                    unvalidated_bytes = 0;
                }
                outcome?;
            }
            copied.push(writer.finish().await?);
        }
        if !unvalidated.is_empty() {
            self.validate(io, &unvalidated).await?;
        }
        Ok(copied)
    }
}
