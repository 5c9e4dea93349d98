//! Moves a log to another log directory of its shard: a copy of its files (Kafka's future replica) follows
//! the log until it can replace it.
//!
//! The copy is in `TOPIC-N.ID-future`. Its segments equal the log's byte for byte, so all known file
//! positions stay valid. Copied data is read back and every batch is verified, because the original is about
//! to be deleted. `Storage::relocate` runs the move, and [`cut_over`](crate::log::cut_over) completes it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_format::checkpoint;
use thalweg_engine_format::checkpoint::{Checkpoint, PartitionCheckpoint};
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoContext, IoFailure};
use thalweg_engine_io::io::OpenMode;
use thalweg_engine_io::reactor::sync::Latch;
use thalweg_engine_io::reactor::{Boxed, File, Io};
use thalweg_engine_io::small_file::{create_with, read_file, replace_file};
use thalweg_engine_journal::remote_part;
use thalweg_engine_journal::segment_scan::SegmentScan;
use thiserror::Error;

use super::cutover::WrittenSegment;
use crate::bounds::{RELOCATION_STEP_BYTES, RELOCATION_SYNCS_MAX, RELOCATION_WINDOW_BYTES};
use crate::log::{Log, Throttle};
use crate::volume::{Volume, copy_window};

/// A file in a partition's directory that shows that the copy was complete. It is a checkpoint of this one
/// partition at the time of the move.
pub const ARRIVAL_NAME: &str = "thalweg.arrival";

/// The progress and state of a requested move between log directories.
pub struct Relocation {
    pub target: Rc<Volume>,
    /// The copy's directory.
    pub directory: PathBuf,
    stopped: Latch,
    has_requested_approval: Cell<bool>,
    approved: Latch,
    is_origin_confirmed: Cell<bool>,
    bytes: Cell<u64>,
    end_offset: Cell<Offset>,
}

/// Why a move between log directories failed.
#[derive(Debug, Error)]
pub enum RelocationError {
    #[error("the move was cancelled")]
    Stopped,
    #[error(transparent)]
    Io(#[from] IoFailure),
    #[error(transparent)]
    Corrupt(#[from] Corruption),
    #[error("not enough disk space in {}", .0.display())]
    NoRoom(PathBuf),
    /// Both directories have the whole log, and the next start determines which copy is live.
    #[error("{0}. The next start determines which log directory holds the partition")]
    Undecided(IoFailure),
}

impl Relocation {
    pub fn new(target: Rc<Volume>, directory: PathBuf, log_start: Offset) -> Rc<Relocation> {
        Rc::new(Relocation {
            target,
            directory,
            stopped: Latch::new(),
            has_requested_approval: Cell::new(false),
            approved: Latch::new(),
            is_origin_confirmed: Cell::new(false),
            bytes: Cell::new(0),
            end_offset: Cell::new(log_start),
        })
    }

    /// The log directory that the partition is moved to.
    pub fn dir(&self) -> &Path {
        self.target.dir()
    }

    /// Bytes copied so far.
    pub fn size_bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// The log end offset of the copy.
    pub fn end(&self) -> i64 {
        Offset::get(self.end_offset.get())
    }

    /// Whether the copy has caught up, if moves need approval. Once true, it stays true.
    pub fn has_requested_approval(&self) -> bool {
        self.has_requested_approval.get()
    }

    /// Records that the approver of moves has the log assigned to the source directory.
    pub fn confirm_origin(&self) {
        self.is_origin_confirmed.set(true);
    }

    /// Whether the source directory is confirmed, and approval for the target directory has not been requested yet.
    pub fn is_unannounced(&self) -> bool {
        self.is_origin_confirmed.get() && !self.has_requested_approval.get()
    }

    /// Allows the copy to replace the log.
    pub fn approve(&self) {
        self.approved.set();
    }

    /// Returns whether this is the first request.
    pub fn request_approval(&self) -> bool {
        !self.has_requested_approval.replace(true)
    }

    pub fn is_approved(&self) -> bool {
        self.approved.is_set()
    }

    pub async fn wait_for_approval(&self, io: &Io, timeout: Duration) {
        let _timed_out = io.timeout(timeout, self.approved.wait()).await;
    }

    pub fn stop(&self) {
        self.stopped.set();
    }

    /// Returns an error if the move was cancelled or cannot continue.
    pub fn check(&self, log: &Log) -> Result<(), RelocationError> {
        if self.stopped.is_set() || log.is_removed() {
            return Err(RelocationError::Stopped);
        }
        if let Some(corruption) = log.files.failed_swap() {
            return Err(corruption.into());
        }
        match self.target.failure().or_else(|| log.volume().failure()) {
            Some(failure) => Err(failure.into()),
            None => Ok(()),
        }
    }
}

/// A segment of the copy.
#[derive(Clone, Copy)]
struct Part {
    /// Bytes copied to the segment's file.
    copied: u64,
    /// Bytes of whole batches that were read back and verified. `end_offset` is the offset after them.
    verified: u64,
    end_offset: Offset,
    /// The segment is closed, and its indexes are copied too.
    is_complete: bool,
}

/// The copy of a log in the target directory.
pub struct Copy {
    io: Io,
    relocation: Rc<Relocation>,
    parts: BTreeMap<Offset, Part>,
    /// Files that were written since they were last synced.
    unsynced: Vec<(PathBuf, File)>,
    /// False if the log grows faster than a throttled copy.
    is_throttled: bool,
}

impl Copy {
    pub fn new(log: &Log, relocation: &Rc<Relocation>) -> Copy {
        let (io, relocation) = (log.io().clone(), Rc::clone(relocation));
        Copy { io, relocation, parts: BTreeMap::new(), unsynced: Vec::new(), is_throttled: true }
    }

    /// From now on the copy does not yield to appends.
    pub fn stop_throttling(&mut self) {
        self.is_throttled = false;
    }

    pub fn bytes(&self) -> u64 {
        self.parts.values().map(|part| part.copied).sum()
    }

    /// Durably copies what the log has written since the last call, and deletes the segments that the log has deleted.
    ///
    /// # Errors
    /// The first failed step. The copy is unusable then.
    pub fn catch_up<'a>(&'a mut self, log: &'a Log) -> Boxed<'a, Result<(), RelocationError>> {
        Box::pin(async move {
            let segments = log.state().written_segments();
            for segment in segments {
                let is_complete = self.parts.get(&segment.base_offset).is_some_and(|part| part.is_complete);
                if !is_complete {
                    self.copy_segment(log, &segment).await?;
                }
                if self.unsynced.len() >= RELOCATION_SYNCS_MAX {
                    self.sync().await?;
                }
            }
            self.sync().await?;
            let kept = log.state().written_segments();
            let is_kept = |base: &Offset| kept.iter().any(|segment| segment.base_offset == *base);
            let gone: Vec<Offset> = self.parts.keys().copied().filter(|base| !is_kept(base)).collect();
            for base in gone {
                for kind in FileKind::ALL {
                    // A file that remains is below the log start offset, so the next start deletes it.
                    let _ = self.io.unlink(kind.path_at(&self.relocation.directory, base)).await;
                }
                self.parts.remove(&base);
            }
            self.relocation.bytes.set(self.bytes());
            Ok(())
        })
    }

    /// Brings the copy of one segment up to date. A segment that the log has deleted meanwhile is skipped.
    async fn copy_segment(&mut self, log: &Log, segment: &WrittenSegment) -> Result<(), RelocationError> {
        let base = segment.base_offset;
        let known = self.parts.get(&base).copied();
        if known.is_none() {
            // For an active segment this copies only the entries that Kafka left. The rest is in the arrival
            // checkpoint.
            self.copy_files(log, base, &[FileKind::TransactionIndex]).await?;
        }
        let mut part = known.unwrap_or(Part { copied: 0, verified: 0, end_offset: base, is_complete: false });
        if known.is_some() && part.copied == segment.bytes && !segment.is_closed {
            return Ok(());
        }
        let room = &self.relocation.target.disk_space;
        let no_room = || RelocationError::NoRoom(self.relocation.dir().to_path_buf());
        if !room.fits_above_reserve(segment.bytes - part.copied) {
            return Err(no_room());
        }
        let from = FileKind::Log.path_at(&log.directory(), base);
        let source = match self.io.open(&from, OpenMode::Direct).await {
            Err(_) if !log.state().has_segment(base) => return Ok(()),
            opened => opened.context("open", &from)?,
        };
        let to = FileKind::Log.path_at(&self.relocation.directory, base);
        let mode = if known.is_some() { OpenMode::Direct } else { OpenMode::DirectCreate };
        let target = self.io.open(&to, mode).await.context("open", &to)?;
        let volumes = [log.volume(), Rc::clone(&self.relocation.target)];
        let mut throttle =
            self.is_throttled.then(|| Throttle::new(&self.io, &volumes, None, &self.relocation.stopped));
        while part.copied < segment.bytes {
            let step = segment.bytes.min(part.copied + RELOCATION_STEP_BYTES);
            while part.copied < step {
                self.relocation.check(log)?;
                let window_bytes = (step - part.copied).min(RELOCATION_WINDOW_BYTES as u64);
                let claim = room.claim_spare(window_bytes).ok_or_else(no_room)?;
                part.copied = copy_window((&source, &from), (&target, &to), part.copied, step).await?;
                drop(claim);
                if let Some(throttle) = &mut throttle {
                    throttle.slice(RELOCATION_WINDOW_BYTES).await;
                }
            }
            self.verify(&to, &mut part).await?;
            self.parts.insert(base, part);
            self.relocation.bytes.set(self.bytes());
            self.relocation.end_offset.set(part.end_offset);
        }
        if part.verified < segment.bytes && !self.rest_is_blank(&to, &part).await? {
            let what = "expected a complete batch. The partition is not moved".to_owned();
            let (position, offset) = (part.verified, part.end_offset);
            return Err(Corruption { path: from, position, offset: offset.get(), what }.into());
        }
        if segment.is_closed {
            target.truncate(segment.bytes).await.context("truncate", &to)?;
            // A missing index is rebuilt when it is needed.
            let indexes =
                [FileKind::Index, FileKind::TimeIndex, FileKind::Snapshot, FileKind::TransactionIndex];
            self.copy_files(log, base, &indexes).await?;
            part.is_complete = true;
        }
        self.unsynced.push((to, target));
        self.parts.insert(base, part);
        Ok(())
    }

    /// Syncs the written files concurrently, because each sync mostly waits for the disk.
    async fn sync(&mut self) -> Result<(), IoFailure> {
        let sync = |(path, file): (PathBuf, File)| {
            let synced = async move { file.sync().await.context("sync", path) };
            self.io.spawn("relocation", synced)
        };
        let running: Vec<_> = std::mem::take(&mut self.unsynced).into_iter().map(sync).collect();
        let mut outcome = Ok(());
        for one in running {
            outcome = outcome.and(one.await);
        }
        outcome
    }

    /// Reads back the newly copied batches and verifies their CRCs.
    async fn verify(&self, path: &Path, part: &mut Part) -> Result<(), IoFailure> {
        let mut scan = SegmentScan::open_at(&self.io, path, part.copied).await?;
        scan.position = part.verified;
        let mut found = LogSeed { end_offset: part.end_offset.get(), ..LogSeed::default() };
        scan.run(&mut found).await?;
        (part.verified, part.end_offset) = (scan.position, found.end());
        Ok(())
    }

    /// Whether only zeros follow the verified batches, as in a segment that Kafka has preallocated.
    async fn rest_is_blank(&self, path: &Path, part: &Part) -> Result<bool, IoFailure> {
        let mut scan = SegmentScan::open_at(&self.io, path, part.copied).await?;
        scan.position = part.verified;
        scan.rest_is_zero().await
    }

    /// Copies the index files of the segments that are not closed. The caller keeps those files from changing.
    pub async fn copy_open_indexes(&mut self, log: &Log) -> Result<(), IoFailure> {
        let segments = log.state().written_segments();
        for segment in segments.iter().filter(|segment| !segment.is_closed) {
            self.copy_files(log, segment.base_offset, &[FileKind::Index, FileKind::TimeIndex]).await?;
        }
        self.sync().await
    }

    /// Durably copies the small files with these names, skipping those that do not exist.
    pub async fn copy_named(&mut self, log: &Log, names: &[&str]) -> Result<(), IoFailure> {
        for name in names {
            self.copy_file(log, Path::new(name)).await?;
        }
        self.sync().await
    }

    /// Copies a segment's small files of these kinds, skipping those that do not exist.
    async fn copy_files(&mut self, log: &Log, base: Offset, kinds: &[FileKind]) -> Result<(), IoFailure> {
        for kind in kinds {
            self.copy_file(log, &kind.path_at(Path::new(""), base)).await?;
        }
        Ok(())
    }

    async fn copy_file(&mut self, log: &Log, name: &Path) -> Result<(), IoFailure> {
        if let Some(content) = read_file(&self.io, &log.directory().join(name)).await? {
            let path = self.relocation.directory.join(name);
            let file = create_with(&self.io, &path, Bytes::from(content)).await?;
            self.unsynced.push((path, file));
        }
        Ok(())
    }

    /// Durably marks the copy as complete, with the partition's state, which no checkpoint of the target
    /// directory has yet.
    pub async fn complete(&self, partition: PartitionCheckpoint, head: &Checkpoint) -> Result<(), IoFailure> {
        if partition.remote_start().is_some() {
            remote_part::mark(&self.io, self.relocation.dir()).await?;
        }
        let arrival = Checkpoint { partitions: vec![partition], ..head.clone() };
        let path = self.relocation.directory.join(ARRIVAL_NAME);
        replace_file(&self.io, &path, Bytes::from(checkpoint::encode(&arrival))).await
    }
}
