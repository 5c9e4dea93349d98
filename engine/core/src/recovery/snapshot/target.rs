//! Writes a backup's directory, with the files that a clean shutdown of Kafka leaves.
//!
//! Invariant: the directory gets its name only when it is complete and durable. Until then it has a suffix, and while it has only
//! some of its files, [`INCOMPLETE_NAME`] keeps engines and brokers from opening it.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::offset_checkpoint::{
    self, CLEANER_FILE_NAME, HIGH_WATERMARK_FILE_NAME, LOG_START_FILE_NAME, PartitionOffset,
    RECOVERY_POINT_FILE_NAME,
};
use thalweg_engine_format::format::segment_index::{BatchSpan, IndexBytes, IndexLimits, SegmentIndexer};
use thalweg_engine_format::format::{clean_shutdown, epoch_checkpoint, partition_metadata};
use thalweg_engine_format::state::EpochHistory;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::id::TopicPartition;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::{File, Io};
use thalweg_engine_io::small_file::{create_with, sync, write_synced};
use thalweg_engine_journal::disk::purge;
use thalweg_engine_journal::handover::{ENGINE_MARK_NAME, INCOMPLETE_NAME};

use super::segment::SegmentReader;
use super::{Batch, LogSnapshot, Result, SnapshotError};
use crate::bounds::{BACKUP_SEGMENT_BYTES, READ_ONLY_CHUNK_BYTES};

/// Kafka's default interval, and room for the entries of any segment.
const INDEX_LIMITS: IndexLimits = IndexLimits { interval_bytes: 4096, index_bytes_max: 10 << 20 };

/// A backup that is being written. Any reactor may add logs to it.
#[derive(Clone)]
pub struct BackupTarget {
    path: PathBuf,
    staging: PathBuf,
}

/// What the backup's offset checkpoints say of a log.
pub struct CopiedLog {
    name: TopicPartition,
    offsets: Range<Offset>,
    cleaned: Offset,
}

/// One log of a backup that is being written.
pub(super) struct LogWriter<'a> {
    io: &'a Io,
    name: &'a TopicPartition,
    log: &'a LogSnapshot,
    directory: PathBuf,
    epochs: EpochHistory,
}

impl BackupTarget {
    /// Begins the directory `path`, which is absolute. `protect` sets its permissions while it is empty.
    pub async fn create(
        io: &Io,
        path: &Path,
        protect: impl FnOnce(&Path) -> std::io::Result<()>,
    ) -> Result<BackupTarget> {
        let refused = |why: &str| {
            SnapshotError::Unusable(format!("cannot write a backup to {}: {why}", path.display()))
        };
        let name = path.file_name().ok_or_else(|| refused("name a new directory"))?;
        let staging = path.with_file_name(format!("{}.incomplete", name.display()));
        for path in [path, &staging] {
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
        make_dir(io, &staging).await?;
        let marked = async {
            protect(&staging).context("set the permissions of", &staging)?;
            make_dir(io, &staging.join(INCOMPLETE_NAME)).await?;
            sync(io, &staging).await
        };
        if let Err(failure) = marked.await {
            discard(io, &staging).await;
            return Err(failure.into());
        }
        Ok(BackupTarget { path: path.to_owned(), staging })
    }

    pub(super) async fn add_log<'a>(
        &self,
        io: &'a Io,
        name: &'a TopicPartition,
        log: &'a LogSnapshot,
    ) -> Result<LogWriter<'a>> {
        let directory = self.staging.join(name.to_string());
        make_dir(io, &directory).await?;
        Ok(LogWriter { io, name, log, directory, epochs: EpochHistory::default() })
    }

    /// Removes the directory.
    pub async fn discard(self, io: &Io) {
        discard(io, &self.staging).await;
    }

    /// Durably gives the directory its name, once it has all logs.
    pub async fn finish(self, io: &Io, logs: &[CopiedLog]) -> Result<()> {
        let BackupTarget { path, staging } = &self;
        if let Err(error) = self.write_offsets(io, logs).await {
            discard(io, staging).await;
            return Err(error);
        }
        let mark = staging.join(INCOMPLETE_NAME);
        io.remove_dir(&mark).await.context("remove", mark)?;
        sync(io, staging).await?;
        io.rename(staging, path).await.context("rename", staging)?;
        Ok(sync(io, path.parent().unwrap_or(path)).await?)
    }

    async fn write_offsets(&self, io: &Io, logs: &[CopiedLog]) -> Result<()> {
        let offsets = |offset: fn(&CopiedLog) -> Option<Offset>| {
            let entry = |log: &CopiedLog| Some(PartitionOffset::new(&log.name, offset(log)?));
            offset_checkpoint::encode(&Vec::from_iter(logs.iter().filter_map(entry)))
        };
        let files = [
            (RECOVERY_POINT_FILE_NAME, offsets(|log| Some(log.offsets.end))),
            (HIGH_WATERMARK_FILE_NAME, offsets(|log| Some(log.offsets.end))),
            (LOG_START_FILE_NAME, offsets(|log| Some(log.offsets.start))),
            (
                CLEANER_FILE_NAME,
                offsets(|log| (log.cleaned > Offset::ZERO).then_some(log.cleaned.max(log.offsets.start))),
            ),
            (clean_shutdown::FILE_NAME, Vec::new()),
            (ENGINE_MARK_NAME, Vec::new()),
        ];
        for (name, content) in files {
            write_synced(io, &self.staging.join(name), content.into()).await?;
        }
        Ok(sync(io, &self.staging).await?)
    }
}

impl LogWriter<'_> {
    /// Copies the next of the log's segments, and returns the number of its bytes.
    pub async fn add_segment(&mut self, reader: &mut SegmentReader<'_>) -> Result<u64> {
        let mut writer =
            SegmentWriter::create(self.io, &self.directory, reader.segment.offsets.start).await?;
        while let Some(batch) = reader.next().await? {
            writer.push(&batch, &mut self.epochs).await?;
        }
        let bytes = writer.written_bytes + writer.unwritten.len() as u64;
        writer.finish(self.io).await?;
        Ok(bytes)
    }

    /// Adds the batches that are in no segment, and makes the log durable.
    pub async fn finish(self) -> Result<CopiedLog> {
        let LogWriter { io, name, log, directory, mut epochs } = self;
        let mut writer = SegmentWriter::create(io, &directory, log.segments_end).await?;
        for batch @ (header, _) in &log.journaled {
            if writer.written_bytes >= BACKUP_SEGMENT_BYTES {
                writer.finish(io).await?;
                writer = SegmentWriter::create(io, &directory, header.base_offset).await?;
            }
            writer.push(batch, &mut epochs).await?;
        }
        writer.finish(io).await?;
        epochs.truncate_from_start(log.offsets.start.get());
        write_synced(io, &directory.join(epoch_checkpoint::FILE_NAME), epochs.encode().into()).await?;
        let topic = partition_metadata::encode(log.id.topic);
        write_synced(io, &directory.join(partition_metadata::FILE_NAME), topic.into()).await?;
        sync(io, &directory).await?;
        Ok(CopiedLog { name: name.clone(), offsets: log.offsets.clone(), cleaned: log.first_dirty_offset })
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
    async fn create(io: &Io, directory: &Path, base_offset: Offset) -> Result<SegmentWriter, IoFailure> {
        let path = FileKind::Log.path_at(directory, base_offset);
        let (file, indexer) = (
            create_with(io, &path, Bytes::new()).await?,
            SegmentIndexer::new(base_offset.get(), INDEX_LIMITS),
        );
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
        let span = BatchSpan {
            last_offset: header.last_offset.get(),
            max_timestamp: header.max_timestamp,
            position,
        };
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
        for (extension, entries) in [("index", self.index.offset_index), ("timeindex", self.index.time_index)]
        {
            let path = self.path.with_extension(extension);
            // An empty file has only its name, which the sync of the directory covers.
            if entries.is_empty() {
                create_with(io, &path, Bytes::new()).await?;
            } else {
                write_synced(io, &path, entries.into()).await?;
            }
        }
        Ok(())
    }

    fn unindexable(&self, error: impl ToString) -> IoFailure {
        IoFailure::new("index", &self.path, std::io::Error::other(error.to_string()))
    }
}
