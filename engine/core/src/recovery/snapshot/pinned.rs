//! Copies a shard's logs to a backup, as they were at one moment. It runs on that shard, beside its other work.
//!
//! Invariant: each segment of the cut that is not copied yet is pinned or open. A log that is to be truncated or deleted is first
//! [released](PinnedLogs::release), so nothing that the program does can fail the copy.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::format::names::{SegmentFile, SegmentFileKind};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::DirEntry;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::reactor::sync::{Latch, Semaphore};
use thalweg_engine_log::log::SegmentPin;
use thalweg_engine_log::log::{CommittedCut, Log};
use thalweg_engine_storage::storage::Storage;

use super::segment::{OpenSegment, Segment, SegmentReader};
use super::target::{BackupTarget, CopiedLog};
use super::version::Version;
use super::{LogSnapshot, Result, SnapshotError};
use crate::bounds::{BACKUP_COPIES_MAX, BACKUP_OPEN_FILES_SHARE};

/// The logs of a shard that a backup has not copied yet.
pub struct PinnedLogs {
    io: Io,
    logs: RefCell<BTreeMap<PartitionId, Rc<PinnedLog>>>,
    /// Those whose copy has not begun, in the order of their turns.
    waiting: RefCell<VecDeque<PartitionId>>,
    /// How many more files may be opened ahead of their turn.
    files_left: Cell<usize>,
}

struct PinnedLog {
    log: Rc<Log>,
    snapshot: LogSnapshot,
    /// None once all segments are open.
    pin: RefCell<Option<SegmentPin>>,
    /// Held while files are opened.
    opening: Semaphore,
    /// The number of segments that were opened so far, and those of them that wait for their turn.
    opened: Cell<usize>,
    ahead: RefCell<VecDeque<OpenSegment>>,
    /// Set when the backup no longer needs the log.
    left: Latch,
}

impl PinnedLogs {
    /// Takes the cut. The caller keeps logs from being truncated or deleted until this returns.
    pub async fn take(io: &Io, storage: &Storage, shards: u16) -> Result<Rc<PinnedLogs>> {
        let mut pins = BTreeMap::new();
        // A pin waits for a compacted segment's swap, and logs may be created meanwhile.
        while pins.len() < storage.log_count() {
            for log in
                storage.logs().into_iter().filter(|log| !pins.contains_key(&log.id())).collect::<Vec<_>>()
            {
                pins.insert(log.id(), (log.pin_segments().await, log));
            }
        }
        let pinned = pins.into_iter().map(|(id, (pin, log))| Ok((id, Rc::new(PinnedLog::cut(log, pin)?))));
        let logs: BTreeMap<_, _> = pinned.collect::<Result<_>>()?;
        let files_left =
            Cell::new(io.driver().open_files_max() / BACKUP_OPEN_FILES_SHARE / usize::from(shards));
        let waiting = RefCell::new(logs.keys().copied().collect());
        Ok(Rc::new(PinnedLogs { io: io.clone(), logs: RefCell::new(logs), waiting, files_left }))
    }

    /// Copies all logs, and releases them also after an error.
    pub async fn copy_to(self: &Rc<Self>, target: &BackupTarget) -> Result<Vec<CopiedLog>> {
        let start = |_| self.io.spawn("backup", Rc::clone(self).copy_waiting(target.clone()));
        let mut outcomes = Vec::new();
        for task in (0..BACKUP_COPIES_MAX).map(start).collect::<Vec<_>>() {
            outcomes.push(task.await);
        }
        Ok(outcomes.into_iter().collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    async fn copy_waiting(self: Rc<Self>, target: BackupTarget) -> Result<Vec<CopiedLog>> {
        let mut copied = Vec::new();
        loop {
            let Some(id) = self.waiting.borrow_mut().pop_front() else { return Ok(copied) };
            let Some(log) = self.log(id) else { continue };
            let outcome = self.copy(&log, &target).await;
            self.leave(id);
            if outcome.is_err() {
                self.waiting.take().into_iter().for_each(|id| self.leave(id));
            }
            copied.push(outcome?);
        }
    }

    async fn copy(&self, log: &PinnedLog, target: &BackupTarget) -> Result<CopiedLog> {
        let mut writer = target.add_log(&self.io, log.log.name(), &log.snapshot).await?;
        for segment in &log.snapshot.segments {
            let opening = log.opening.acquire(1).await;
            let ahead = log.ahead.borrow_mut().pop_front();
            self.files_left.set(self.files_left.get() + usize::from(ahead.is_some()));
            let file = match ahead {
                Some(file) => file,
                None => log.open_next().await?,
            };
            drop(opening);
            writer.add_segment(&mut SegmentReader::of(segment, file)).await?;
        }
        writer.finish().await
    }

    /// Returns once the log may be truncated or deleted. That takes opening its files. Without descriptors for them, the log is
    /// copied next instead.
    pub async fn release(&self, id: PartitionId) {
        let Some(log) = self.log(id) else { return };
        if self.open_ahead(&log).await {
            log.log.files().note_sent_below(log.snapshot.segments_end);
            log.pin.take();
            return;
        }
        let place = self.waiting.borrow().iter().position(|waiting| *waiting == id);
        if let Some(place) = place {
            self.waiting.borrow_mut().swap(0, place);
        }
        log.left.wait().await;
    }

    /// Returns whether all of the log's segments are open.
    async fn open_ahead(&self, log: &PinnedLog) -> bool {
        let _opening = log.opening.acquire(1).await;
        let wanted = log.snapshot.segments.len() - log.opened.get();
        let Some(files_left) = self.files_left.get().checked_sub(wanted) else { return false };
        self.files_left.set(files_left);
        for _ in 0..wanted {
            // The copy tries again, and reports the error.
            let Ok(file) = log.open_next().await else { return false };
            log.ahead.borrow_mut().push_back(file);
        }
        true
    }

    fn log(&self, id: PartitionId) -> Option<Rc<PinnedLog>> {
        self.logs.borrow().get(&id).cloned()
    }

    fn leave(&self, id: PartitionId) {
        if let Some(log) = self.logs.borrow_mut().remove(&id) {
            log.pin.take();
            log.left.set();
        }
    }
}

impl PinnedLog {
    fn cut(log: Rc<Log>, pin: SegmentPin) -> Result<PinnedLog> {
        let CommittedCut { offsets, first_dirty_offset: cleaned, segments, unwritten_from, unwritten } =
            log.committed_cut().map_err(|error| match error {
                ReadError::Corrupt(damage) => SnapshotError::Corrupt(damage),
                ReadError::Io(failure) => SnapshotError::Io(failure),
                other => SnapshotError::Unusable(format!("cannot copy {}: {other}", log.name())),
            })?;
        let segment = |(offsets, bytes): (std::ops::Range<Offset>, Option<u64>)| {
            let name = SegmentFile::live(offsets.start.get(), SegmentFileKind::Log).file_name();
            Segment::new(
                Offset::range(Offset::bare(offsets)),
                bytes.map(|len| DirEntry { name, is_dir: false, len, modified_ms: 0 }),
            )
        };
        let batches = unwritten.iter().flat_map(|bytes| {
            StoredBatch::all(bytes).map(|batch| (batch.header, bytes.slice_ref(batch.bytes)))
        });
        let snapshot = LogSnapshot {
            path: log.directory(),
            offsets,
            id: log.id(),
            version: Version::default(),
            created_ms: 0,
            first_dirty_offset: cleaned,
            segments: segments.into_iter().map(segment).collect(),
            segments_end: unwritten_from,
            journaled: batches.collect(),
        };
        let (opened, ahead) = Default::default();
        Ok(PinnedLog {
            log,
            snapshot,
            pin: RefCell::new(Some(pin)),
            opening: Semaphore::new(1),
            opened,
            ahead,
            left: Latch::new(),
        })
    }

    async fn open_next(&self) -> Result<OpenSegment> {
        let segment = &self.snapshot.segments[self.opened.get()];
        let file = segment.open(self.log.io(), &self.snapshot.path).await.map_err(|error| match error {
            SnapshotError::Changed => super::damaged(
                &self.snapshot.path,
                format!("the segment at offset {} is missing", segment.offsets.start),
            )
            .into(),
            other => other,
        })?;
        self.opened.set(self.opened.get() + 1);
        Ok(file)
    }
}
