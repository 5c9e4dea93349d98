//! A log with two starts (KIP-405): its oldest records are in remote storage, and only the newer ones on disk.
//!
//! ```text
//! log start <= local start <= high watermark        remote part: log start..local start
//! ```
//!
//! The engine knows nothing of remote storage. Its caller uploads segments (`export`), and reports how far it
//! has come. Local retention then moves the local start, while the leader epochs keep reaching back to the
//! log start.
//!
//! Invariant: a log with a remote part has a durable producer snapshot at its local start.

pub(super) mod exact_snapshot;
pub(super) mod export;

use std::rc::Rc;

use exact_snapshot::{ExactSnapshots, exact_snapshot};
use thalweg_engine_format::format::epoch_checkpoint;
use thalweg_engine_format::state::EpochHistory;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::small_file::replace_file;

use self::export::{LocalSegment, SegmentExport, add_timestamp, checkpoint_closed_segments};
use super::cold::throttle::max_delay;
use super::flush::segment_file::SegmentFile;
use super::state::FlushLock;
use super::{Log, LogState};
use crate::bounds::COLD_WAIT_MAX;
use crate::log::files::retention::WriteTimes;

/// The limits of a tiered log's local part. None means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tiering {
    /// `local.retention.ms`.
    pub local_retention_ms: Option<u64>,
    /// `local.retention.bytes`.
    pub local_retention_bytes: Option<u64>,
}

/// What a log knows only while its topic is tiered. None of it is stored.
#[derive(Default)]
pub(crate) struct TieringState {
    pub tiering: Option<Tiering>,
    pub uploaded_end: Option<Offset>,
    /// The producer snapshots at the ends of the segments that are rolled but not closed yet, by offset.
    pub rolled: Vec<(Offset, Vec<u8>)>,
}

impl Log {
    /// The lowest offset on disk. It is above the [log start](Self::log_start) if older records are only in remote storage.
    pub fn local_start(&self) -> Offset {
        self.state().local_start()
    }

    /// Whether `offset` is only in remote storage. A read of it fails with [`ReadError::OutOfRange`].
    pub fn is_remote(&self, offset: Offset) -> bool {
        let offsets = self.offsets();
        (offsets.log_start()..offsets.local_start()).contains(&offset)
    }

    /// Delays a read of `bytes` from the remote part while the shard has producers, like a cold read from the disk.
    pub async fn throttle_remote_read(&self, bytes: usize) {
        let now = self.io.now();
        let per_chunk = max_delay(self.state().tail().growth_rate(now));
        let max_delay = per_chunk.mul_f64(bytes as f64 / COLD_CHUNK_BYTES as f64).min(COLD_WAIT_MAX);
        self.cold.throttle(bytes, max_delay).await;
    }

    /// Turns tiering on or off. While it is on, these limits replace `retention.ms` and `retention.bytes`. They apply only below
    /// the [uploaded end](Self::set_uploaded_end), and move only the local start. While it is off, a log with a remote part
    /// has no retention.
    pub fn set_tiering(&self, tiering: Option<Tiering>) {
        self.state.borrow_mut().set_tiering(tiering);
    }

    /// What [`set_tiering`](Self::set_tiering) has set.
    pub fn tiering(&self) -> Option<Tiering> {
        self.state().tiering()
    }

    /// Declares that remote storage durably has every offset of this log's history from the log start up to `end`
    /// (exclusive). A restart, a truncation, a move to another log directory and the end of tiering discard that.
    pub fn set_uploaded_end(&self, end: Offset) {
        self.state.borrow_mut().set_uploaded_end(end);
    }

    /// What [`set_uploaded_end`](Self::set_uploaded_end) has set, unless it was discarded since.
    pub fn uploaded_end(&self) -> Option<Offset> {
        self.state().tier()?.uploaded_end
    }

    /// The leader epoch cache. It reaches back to the log start.
    pub fn epoch_history(&self) -> EpochHistory {
        self.state().epochs().clone()
    }

    /// The segments on disk, oldest first. If a closed segment lacks only a checkpoint to be uploadable, this
    /// waits for one.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn local_segments(self: &Rc<Self>) -> Result<Vec<LocalSegment>, ReadError> {
        self.state().check_readable()?;
        if let Err(failure) = checkpoint_closed_segments(self).await {
            // The volume reports this. The segments that an earlier checkpoint covers can still be uploaded.
            tracing::debug!("Failed to checkpoint the closed segments of {}: {failure}", self.name);
        }
        self.consistent(async || {
            let (mut segments, written) =
                (self.with_state(LogState::describe_segments), WriteTimes::of(self));
            for segment in &mut segments {
                add_timestamp(self, segment, &written).await?;
            }
            let local_start = self.local_start().get();
            segments.retain(|segment| segment.is_active || segment.next_offset > local_start);
            Ok(segments)
        })
        .await
    }

    /// Starts to export the segment at `base_offset`.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] unless there is such an [uploadable](LocalSegment::is_uploadable) segment.
    /// Otherwise as [`read`](Self::read).
    pub fn export_segment(
        self: &Rc<Self>,
        base_offset: Offset,
    ) -> Boxed<'_, Result<SegmentExport, ReadError>> {
        Box::pin(async move {
            self.files.wait_for_swap().await;
            let content = self.files.content();
            let export = SegmentExport::start(self, base_offset).await;
            check_unchanged(self, content, base_offset)?;
            export
        })
    }
}

/// Fails if the log's files have changed since it had this cache key, or it has lost the segment at `base_offset`.
pub(super) fn check_unchanged(log: &Log, content: u64, base_offset: Offset) -> Result<(), ReadError> {
    log.state().check_readable()?;
    if content == log.files.content() && log.state().has_segment(base_offset) {
        return Ok(());
    }
    Err(log.with_state(LogState::out_of_range))
}

/// Stores what the log needs once the segments below `start` are gone from the disk. A full disk does not
/// prevent their deletion, which frees space: the checkpoint has the same state for the usual recovery.
///
/// # Errors
/// If a file cannot be read or written, or the log has changed meanwhile.
pub(super) async fn prepare_local_start(log: &Rc<Log>, start: Offset) -> Result<(), ReadError> {
    let content = log.files.content();
    let snapshot = exact_snapshot(log, start).await?;
    let files = log.flusher.lock().await;
    let index = log.indexer.lock().await;
    check_unchanged(log, content, start)?;
    let stored = async {
        ExactSnapshots::of(log).store(&index, start, snapshot).await?;
        describe_local_start(log, &files, start).await
    };
    match stored.await {
        Err(failure) if !failure.is_no_space() => Err(failure.into()),
        _ => Ok(()),
    }
}

/// Stores what a recovery without a checkpoint needs: the leader epochs of the remote part, and a segment
/// whose name keeps the log end offset.
pub(super) async fn describe_local_start(
    log: &Log,
    lock: &FlushLock,
    start: Offset,
) -> Result<(), IoFailure> {
    let directory = log.directory();
    if log.with_state(|state| state.active().base() == start && !state.active().created()) {
        SegmentFile::of(log, start).open_or_create(lock).await?;
    }
    let epochs = log.with_state(|state| state.epochs().encode());
    replace_file(&log.io, &directory.join(epoch_checkpoint::FILE_NAME), epochs.into()).await
}

impl LogState {
    /// Whether the log has a remote part or is to get one.
    pub fn is_tiered(&self) -> bool {
        self.tiering().is_some() || self.offsets().remote_start().is_some()
    }

    pub(super) fn tiering(&self) -> Option<Tiering> {
        self.tier()?.tiering
    }

    /// Whether remote storage has all records below `offset`.
    pub(super) fn is_uploaded_below(&self, offset: Offset) -> bool {
        self.tier().and_then(|tier| tier.uploaded_end).is_some_and(|end| offset <= end)
    }

    /// The leader epoch cache for a checkpoint or a seed, which carries the start of the remote part.
    pub(crate) fn stored_epochs(&self) -> EpochHistory {
        self.epochs().clone().with_remote_start(self.offsets().remote_start().map(Offset::get))
    }
}
