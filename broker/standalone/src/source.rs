//! The embedded metadata log, `__cluster_metadata-0`, with KRaft's records (KIP-631).
//!
//! One change is one batch, so it is atomic. It is always on stable storage, whatever `durability` says. Once the log has grown
//! by `metadata.log.max.record.bytes.between.snapshots`, a snapshot is appended in one [`batch`](crate::batch) or several. When
//! the last is on stable storage, the log start offset moves to the first. After a crash in between, the earlier records still
//! hold. So the log's size is bounded by that setting and the size of the state.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::error::{AppendError, Corruption, ReadError, StorageError};
use thalweg_engine_core::format::metadata_record::MetadataRecord;
use thalweg_engine_core::id::{METADATA_TOPIC_ID, PartitionId, TopicPartition};
use thalweg_engine_core::log::{Durability, Log, LogOptions, ReadRequest};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::recovery::preview::LogPreview;
use thalweg_engine_core::storage::Storage;
use thalweg_engine_core::unit::Offset;
use thalweg_metadata::{ChangeError, METADATA_TOPIC, MetadataImage, snapshot};
use thalweg_protocol::batch::{BatchHeaderWalker, WalkStop};

use crate::batch::{self, Reader, Replay};
use crate::bounds::{METADATA_BATCH_BYTES_MAX, METADATA_READ_BYTES};
use crate::controller::Source;

/// The metadata log of a standalone broker. It lives on shard 0.
pub(crate) struct EmbeddedLog {
    log: Rc<Log>,
    io: Io,
    /// Bytes that the log may grow by before it gets a snapshot.
    growth_bytes_max: u64,
    /// Bytes appended since the last snapshot.
    grown_bytes: Cell<u64>,
}

const DAMAGE_REMEDY: &str = "Restore log.dirs from a backup. Or move __cluster_metadata-0 out of log.dirs and start with cluster.mode=standalone: \
     all records are then served, without topic settings, users, quotas and ACLs";

/// Why the metadata could not be read back.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("the metadata log cannot be opened: {0}")]
    Open(#[from] StorageError),
    #[error("the metadata log cannot be read at offset {offset}: {source}")]
    Read { offset: i64, source: ReadError },
    #[error("the metadata log is damaged: {0}. {DAMAGE_REMEDY}")]
    Corrupt(Corruption),
    #[error("the metadata log {directory} is damaged at offset {offset}: {what}. {DAMAGE_REMEDY}")]
    Damaged { directory: String, offset: i64, what: String },
    #[error(
        "the metadata log {directory} begins at offset {log_start} and continues from a snapshot file, as a KRaft \
         controller's does. This version cannot read that. Move the directory out of log.dirs and keep it"
    )]
    Snapshot { directory: String, log_start: i64 },
}

impl EmbeddedLog {
    /// Whether the log exists.
    pub(crate) fn exists(storage: &Storage) -> bool {
        storage.log(PartitionId { topic: METADATA_TOPIC_ID, index: 0 }).is_some()
    }

    /// Opens the log, or creates it in the first start.
    pub(crate) async fn open(
        io: &Io,
        storage: &Rc<Storage>,
        growth_bytes_max: u64,
    ) -> Result<EmbeddedLog, SourceError> {
        let id = PartitionId { topic: METADATA_TOPIC_ID, index: 0 };
        let name = TopicPartition { topic: METADATA_TOPIC.to_owned(), partition: 0 };
        let log = match storage.log(id) {
            Some(log) => log,
            None => storage.create(&name, id, options()).await?,
        };
        log.set_options(options());
        Ok(EmbeddedLog { log, io: io.clone(), growth_bytes_max, grown_bytes: Cell::new(0) })
    }

    pub(crate) fn high_watermark(&self) -> i64 {
        self.log.high_watermark().get()
    }

    /// Replays all records onto the empty image `empty`.
    pub(crate) async fn replay(&self, empty: MetadataImage) -> Result<Replay, SourceError> {
        if let Some(corruption) = self.log.corruption() {
            return Err(SourceError::Corrupt(corruption));
        }
        let log_start = self.log.log_start().get();
        let mut reader = Reader::new(empty);
        let mut offset = log_start;
        self.grown_bytes.set(0);
        while offset < self.log.high_watermark().get() {
            let request =
                ReadRequest { offset, max_bytes: METADATA_READ_BYTES, at_least_one: true, once: true };
            let slice =
                self.log.read(request).await.map_err(|source| SourceError::Read { offset, source })?;
            let next = self.apply(&slice.bytes.concat(), offset, &mut reader)?;
            if log_start > 0 && !reader.is_from_snapshot() {
                return Err(SourceError::Snapshot { directory: self.directory(), log_start });
            }
            if next == offset {
                return Err(self.damaged(offset, "no batch can be read there"));
            }
            offset = next;
        }
        Ok(reader.finish())
    }

    /// Applies whole batches, and returns the offset after the last one.
    fn apply(&self, bytes: &[u8], mut offset: i64, reader: &mut Reader) -> Result<i64, SourceError> {
        let mut walker = BatchHeaderWalker::checked(bytes);
        while let Some(step) = walker.next_view() {
            let (info, view) = step.map_err(|stop: WalkStop| self.damaged(offset, stop))?;
            let completes = reader.apply(&view).map_err(|what| self.damaged(info.base_offset, what))?;
            self.grown_bytes.set(if completes {
                0
            } else {
                self.grown_bytes.get() + info.total_bytes as u64
            });
            offset = info.last_offset + 1;
        }
        Ok(offset)
    }

    /// Appends a snapshot, and deletes the records before it.
    async fn replace_by(&self, image: &MetadataImage) -> Result<(), String> {
        let batches = batch::encode_snapshot(&self.io, snapshot::each_record(image), self.io.wall_clock_ms());
        let batches = batches.await.map_err(|error| error.to_string())?;
        let mut start = None;
        for batch in batches {
            let appended = self.log.append(batch).await.map_err(|error| error.to_string())?;
            start = start.or(Some(appended.base_offset));
        }
        let Some(start) = start else { return Ok(()) };
        self.log
            .delete_records(Offset::new(start))
            .await
            .map(Offset::get)
            .map_err(|error| error.to_string())?;
        let kept = self.log.volume().try_checkpointed().await;
        kept.map_err(|error| error.to_string())
    }

    fn directory(&self) -> String {
        self.log.directory().display().to_string()
    }

    fn damaged(&self, offset: i64, what: impl ToString) -> SourceError {
        SourceError::Damaged { directory: self.directory(), offset, what: what.to_string() }
    }
}

impl Source for EmbeddedLog {
    async fn append(&self, records: Vec<MetadataRecord>) -> Result<(), ChangeError> {
        let batch = batch::encode_in_turns(&self.io, records, self.io.wall_clock_ms()).await?;
        let bytes = batch.len();
        match self.log.append(batch).await {
            Ok(_) => {
                self.grown_bytes.set(self.grown_bytes.get() + bytes as u64);
                Ok(())
            }
            Err(AppendError::Closing) => Err(ChangeError::Closing),
            Err(error) => Err(ChangeError::Storage(error.to_string())),
        }
    }

    async fn snapshot_if_due(&self, image: &MetadataImage) {
        let grown_bytes = self.grown_bytes.get();
        if grown_bytes < self.growth_bytes_max {
            return;
        }
        // Reset the count even after a failure, so that the next attempt waits until the log has grown as much again.
        self.grown_bytes.set(0);
        match self.replace_by(image).await {
            Ok(()) => tracing::info!(
                event = "metadata_snapshot",
                grown_bytes,
                "Wrote a snapshot of the metadata, and deleted the metadata records before it"
            ),
            Err(why) => tracing::warn!(
                grown_bytes,
                "Failed to write a snapshot of the metadata: {why}. The metadata log is kept whole until the next attempt."
            ),
        }
    }
}

/// Like [`EmbeddedLog::replay`], but reads the log in `directory` before recovery.
pub(crate) fn replay_preview(
    log: &LogPreview,
    directory: &Path,
    empty: MetadataImage,
) -> Result<Replay, SourceError> {
    let directory = || directory.display().to_string();
    let damaged = |offset, what: String| SourceError::Damaged { directory: directory(), offset, what };
    let (mut reader, mut offset) = (Reader::new(empty), log.log_start);
    for batch in &log.batches {
        let mut walker = BatchHeaderWalker::checked(batch);
        while let Some(step) = walker.next_view() {
            let (info, view) = step.map_err(|stop| damaged(offset, stop.to_string()))?;
            reader.apply(&view).map_err(|what| damaged(offset, what.to_string()))?;
            offset = info.last_offset + 1;
        }
    }
    if log.log_start > 0 && !log.batches.is_empty() && !reader.is_from_snapshot() {
        return Err(SourceError::Snapshot { directory: directory(), log_start: log.log_start });
    }
    Ok(reader.finish())
}

/// The options of the metadata log: no retention, and every acknowledgement means stable storage.
fn options() -> Arc<LogOptions> {
    Arc::new(LogOptions {
        durability: Durability::Disk,
        message_bytes_max: METADATA_BATCH_BYTES_MAX,
        retention_ms: None,
        retention_bytes: None,
        segment_bytes: METADATA_BATCH_BYTES_MAX,
        ..LogOptions::default()
    })
}
