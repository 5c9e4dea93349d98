//! Copies a snapshot to a new directory, with the files that a clean shutdown of Kafka leaves.
//!
//! Invariant: the directory gets its name only when it is complete and durable. Until then it has a suffix, and while it has only
//! some of its files, [`INCOMPLETE_NAME`] keeps engines and brokers from opening it.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::offset_checkpoint::{
    CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset,
    RECOVERY_POINT_FILE_NAME,
};
use thalweg_engine_format::format::segment_index::{BatchSpan, IndexBytes, IndexLimits, SegmentIndexer};
use thalweg_engine_format::format::{
    clean_shutdown, epoch_checkpoint, offset_checkpoint, partition_metadata,
};
use thalweg_engine_format::state::EpochHistory;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::id::TopicPartition;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::{File, Io};
use thalweg_engine_io::small_file::{create_with, sync, write_synced};
use thalweg_engine_journal::disk::purge;
use thalweg_engine_journal::handover::{ENGINE_MARK_NAME, INCOMPLETE_NAME};

use super::segment::SegmentReader;
use super::version::read_checkpoints;
use super::{Batch, DirectorySnapshot, LogSnapshot, Result, SnapshotError};
use crate::bounds::{BACKUP_OPEN_FILES_SHARE, BACKUP_SEGMENT_BYTES, READ_ONLY_CHUNK_BYTES};

/// Kafka's default interval, and room for the entries of any segment.
const INDEX_LIMITS: IndexLimits = IndexLimits { interval_bytes: 4096, index_bytes_max: 10 << 20 };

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
        let refused = |why: &str| {
            SnapshotError::Unusable(format!("cannot write a backup to {}: {why}", target.display()))
        };
        let (Some(parent), Some(name)) = (target.parent(), target.file_name()) else {
            return Err(refused("name a new directory"));
        };
        let staging = parent.join(format!("{}.incomplete", name.display()));
        for path in [target, &staging] {
            match io.list_dir(path).await {
                Err(error) if error.kind() == ErrorKind::NotFound => (),
                Err(error) => return Err(IoFailure::new("list", path, error).into()),
                Ok(_) => {
                    return Err(refused(&format!(
                        "{} exists. Remove it, or choose another name",
                        path.display()
                    )));
                }
            }
        }
        let sources = self.open_sources(io).await?;
        make_dir(io, &staging).await?;
        let mark = staging.join(INCOMPLETE_NAME);
        let filled = match protect(&staging) {
            Ok(()) => self.fill(io, &staging, sources).await,
            Err(error) => Err(IoFailure::new("set the permissions of", &staging, error).into()),
        };
        if let Err(error) = filled {
            discard(io, &staging).await;
            return Err(error);
        }
        io.remove_dir(&mark).await.context("remove", mark)?;
        sync(io, &staging).await?;
        io.rename(&staging, target).await.context("rename", staging)?;
        Ok(sync(io, parent).await?)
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
                (log.files_if_unchanged(io, &checkpoints).await?, checkpoints.partitions.get(&log.id));
            opened
                .iter_mut()
                .for_each(|reader| reader.is_original = reader.segment.is_original(&files, stored));
        }
        Ok(sources)
    }

    async fn fill(&self, io: &Io, staging: &Path, mut sources: Vec<Source<'_>>) -> Result<()> {
        make_dir(io, &staging.join(INCOMPLETE_NAME)).await?;
        sync(io, staging).await?;
        for source in &mut sources {
            self.copy_log(io, &staging.join(source.name.to_string()), source).await?;
        }
        let offsets = |offset: fn(&Source<'_>) -> Option<i64>| {
            let entry = |it: &Source<'_>| Some(PartitionOffset::new(it.name, offset(it)?));
            offset_checkpoint::encode(&Vec::from_iter(sources.iter().filter_map(entry)))
        };
        let files = [
            (RECOVERY_POINT_FILE_NAME, offsets(|it| Some(it.log.offsets.end))),
            (HIGH_WATERMARK_FILE_NAME, offsets(|it| Some(it.log.offsets.end))),
            (LOG_START_FILE_NAME, offsets(|it| Some(it.log.offsets.start))),
            (
                CLEANER_FILE_NAME,
                offsets(|it| (it.log.cleaned > 0).then_some(it.log.cleaned.max(it.log.offsets.start))),
            ),
            (clean_shutdown::FILE_NAME, Vec::new()),
            (ENGINE_MARK_NAME, Vec::new()),
        ];
        for (name, content) in files {
            write_synced(io, &staging.join(name), content.into()).await?;
        }
        Ok(sync(io, staging).await?)
    }

    async fn copy_log(&self, io: &Io, directory: &Path, source: &mut Source<'_>) -> Result<()> {
        let (log, mut epochs) = (source.log, EpochHistory::default());
        make_dir(io, directory).await?;
        for segment in &log.segments {
            let mut reader = match source.opened.pop_front() {
                Some(reader) => reader,
                None => SegmentReader::open(io, &log.path, segment).await?,
            };
            let mut writer = SegmentWriter::create(io, directory, segment.offsets.start).await?;
            let outcome = loop {
                match reader.next().await {
                    Ok(Some(batch)) => writer.push(&batch, &mut epochs).await?,
                    end => break end,
                }
            };
            self.validate(io, log, &reader, outcome).await?;
            writer.finish(io).await?;
        }
        let mut writer = SegmentWriter::create(io, directory, log.segments_end).await?;
        for batch @ (header, _) in &log.journaled {
            if writer.written_bytes >= BACKUP_SEGMENT_BYTES {
                writer.finish(io).await?;
                writer = SegmentWriter::create(io, directory, header.base_offset).await?;
            }
            writer.push(batch, &mut epochs).await?;
        }
        writer.finish(io).await?;
        epochs.truncate_from_start(log.offsets.start);
        write_synced(io, &directory.join(epoch_checkpoint::FILE_NAME), epochs.encode().into()).await?;
        let topic = partition_metadata::encode(log.id.topic);
        write_synced(io, &directory.join(partition_metadata::FILE_NAME), topic.into()).await?;
        Ok(sync(io, directory).await?)
    }
}

/// Removes an unfinished backup. Its mark stays until all logs are durably gone.
async fn discard(io: &Io, staging: &Path) {
    let is_log = |entry: &DirEntry| entry.is_dir && entry.name != INCOMPLETE_NAME;
    for log in io.list_dir(staging).await.unwrap_or_default().into_iter().filter(is_log) {
        purge(io, &staging.join(log.name)).await;
    }
    if io.list_dir(staging).await.is_ok_and(|left| !left.iter().any(is_log))
        && sync(io, staging).await.is_ok()
    {
        purge(io, &staging.join(INCOMPLETE_NAME)).await;
        purge(io, staging).await;
    }
}

async fn make_dir(io: &Io, path: &Path) -> Result<(), IoFailure> {
    io.make_dir(path).await.context("create directory", path)
}

/// Writes one segment with its indexes.
struct SegmentWriter {
    file: File,
    path: PathBuf,
    written_bytes: u64,
    unwritten: Vec<u8>,
    indexer: SegmentIndexer,
    index: IndexBytes,
}

impl SegmentWriter {
    async fn create(io: &Io, directory: &Path, base_offset: i64) -> Result<SegmentWriter, IoFailure> {
        let path = FileKind::Log.path(directory, base_offset);
        let (file, indexer) =
            (create_with(io, &path, Bytes::new()).await?, SegmentIndexer::new(base_offset, INDEX_LIMITS));
        Ok(SegmentWriter {
            file,
            path,
            written_bytes: 0,
            unwritten: Vec::new(),
            indexer,
            index: IndexBytes::default(),
        })
    }

    async fn push(&mut self, (header, bytes): &Batch, epochs: &mut EpochHistory) -> Result<(), IoFailure> {
        epochs.note_batch(header.format, header.leader_epoch, header.base_offset);
        let position = u32::try_from(self.written_bytes + self.unwritten.len() as u64).unwrap_or(u32::MAX);
        let span =
            BatchSpan { last_offset: header.last_offset, max_timestamp: header.max_timestamp, position };
        self.indexer.append(span, &mut self.index).map_err(|error| self.unindexable(error))?;
        self.unwritten.extend_from_slice(bytes);
        if self.unwritten.len() >= READ_ONLY_CHUNK_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<(), IoFailure> {
        let (bytes, position) = (std::mem::take(&mut self.unwritten), self.written_bytes);
        self.written_bytes += bytes.len() as u64;
        self.file.write_at(bytes.into(), position, false).await.context("write", &self.path)
    }

    async fn finish(mut self, io: &Io) -> Result<(), IoFailure> {
        self.flush().await?;
        self.file.sync().await.context("sync", &self.path)?;
        self.indexer.finish(&mut self.index).map_err(|error| self.unindexable(error))?;
        write_synced(io, &self.path.with_extension("index"), self.index.offset_index.into()).await?;
        write_synced(io, &self.path.with_extension("timeindex"), self.index.time_index.into()).await
    }

    fn unindexable(&self, error: impl ToString) -> IoFailure {
        IoFailure::new("index", &self.path, std::io::Error::other(error.to_string()))
    }
}
