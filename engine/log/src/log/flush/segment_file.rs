//! The file of one segment: its creation, its preallocation and its final length. A
//! [linked](crate::log::segment::linked) file is never changed in place.
//!
//! Its blocks are preallocated, because an allocation runs on a kernel worker thread and a write past the
//! end of the file would take the inode lock.
//!
//! A write waits for its allocation, and with direct appends so do the producers. So steps double with the segment, and a segment
//! that follows one that filled quickly starts with a large step.

use std::path::{Path, PathBuf};

use thalweg_engine_format::batch::BatchHeader;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::{Offset, Position};
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::io::{AlignedBuf, PAGE_BYTES};
use thalweg_engine_io::reactor::File;

use super::sync::Syncer;
use crate::bounds::{
    ALLOCATE_BYTES_MAX, ALLOCATE_BYTES_MIN, ALLOCATE_FREE_SPACE_DIVISOR, SEGMENT_FILLED_QUICKLY,
};
use crate::log::state::FlushLock;
use crate::log::{Log, LogState};

const PAGE: u64 = PAGE_BYTES as u64;

/// One segment's `.log` file.
pub(crate) struct SegmentFile<'l> {
    log: &'l Log,
    base_offset: Offset,
}

impl<'l> SegmentFile<'l> {
    pub fn of(log: &'l Log, base_offset: Offset) -> SegmentFile<'l> {
        SegmentFile { log, base_offset }
    }

    /// Whether the segment's file exists and is allocated up to `end`.
    pub fn has_room_for(&self, end: Position) -> bool {
        let Self { log, base_offset } = *self;
        log.state()
            .segments()
            .find(base_offset)
            .is_none_or(|segment| segment.created() && Position::new(segment.allocated()) >= end)
    }

    /// Returns the segment's file, allocated up to `end`, and its path.
    pub async fn allocated_to(&self, lock: &FlushLock, end: Position) -> Result<(File, PathBuf), IoFailure> {
        let Self { log, base_offset } = *self;
        let path = log.files.path_of(FileKind::Log, base_offset);
        let file = self.open_or_create_at(lock, &path).await?;
        self.allocate(lock, &file, &path, end).await?;
        Ok((file, path))
    }

    pub async fn open_or_create(&self, lock: &FlushLock) -> Result<File, IoFailure> {
        self.open_or_create_at(lock, &self.log.files.path_of(FileKind::Log, self.base_offset)).await
    }

    async fn open_or_create_at(&self, lock: &FlushLock, path: &Path) -> Result<File, IoFailure> {
        let Self { log, base_offset } = *self;
        let created = log.state().segments().find(base_offset).is_some_and(|segment| segment.created());
        if created {
            return self.open_to_write(lock, path).await;
        }
        Syncer::of(log).before_creating_segment().await?;
        if log.files.disk_space().is_inode_lent() {
            return Err(IoFailure::new("create", path, std::io::ErrorKind::StorageFull.into()));
        }
        let file = log.volume().files.create(path).await?;
        log.state.borrow_mut().note_created(lock, base_offset);
        Ok(file)
    }

    /// Opens an existing segment for a write.
    async fn open_to_write(&self, lock: &FlushLock, path: &Path) -> Result<File, IoFailure> {
        let log = self.log;
        let Some(end) = self.linked_end() else { return log.volume().files.open(path).await };
        let file = log.volume().open_unshared(path, end.position).await?;
        log.state.borrow_mut().note_linked(lock, None);
        Ok(file)
    }

    /// Truncates a segment file to its data length, `bytes`.
    pub async fn trim(&self, _: &FlushLock, bytes: u64) -> Result<(), IoFailure> {
        let Self { log, base_offset } = *self;
        let path = log.files.path_of(FileKind::Log, base_offset);
        if self.linked_end().is_some() {
            return log.volume().truncate_unshared(&path, bytes).await.map(drop);
        }
        let file = log.volume().files.open(&path).await?;
        file.truncate(bytes).await.context("truncate", &path)
    }

    fn linked_end(&self) -> Option<LogPosition> {
        let Self { log, base_offset } = *self;
        log.state().segments().linked_end.filter(|end| end.base() == base_offset)
    }

    /// Reads the timestamp of the segment's first batch, bypassing the caches. None on an error, which a
    /// later read reports.
    pub async fn first_timestamp(&self) -> Option<i64> {
        let Self { log, base_offset } = *self;
        let file = log.volume().files.open(&log.files.path_of(FileKind::Log, base_offset)).await.ok()?;
        let (read, page) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, 0).await;
        BatchHeader::decode(page.get(..read.ok()?)?).ok().map(|header| header.max_timestamp)
    }

    /// Reads the part of a page that precedes `at`.
    pub async fn page_before(&self, at: Position) -> Result<Vec<u8>, IoFailure> {
        let Self { log, base_offset } = *self;
        let path = log.files.path_of(FileKind::Log, base_offset);
        let (page, wanted) = at.split_page();
        if wanted == 0 {
            return Ok(Vec::new());
        }
        let file = log.volume().files.open(&path).await?;
        let (read, buf) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, page.get()).await;
        let read = read.context("read", &path)?;
        if read < wanted {
            let error = std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
            return Err(IoFailure::new("read", &path, error));
        }
        Ok(buf[..wanted].to_vec())
    }

    /// Allocates the segment file up to byte `end`, and usually further.
    async fn allocate(
        &self,
        lock: &FlushLock,
        file: &File,
        path: &Path,
        end: Position,
    ) -> Result<(), IoFailure> {
        let end = end.get();
        let Self { log, base_offset } = *self;
        let allocated = log.state().segments().find(base_offset).map(|segment| segment.allocated());
        let Some(allocated) = allocated.filter(|allocated| *allocated < end) else { return Ok(()) };
        let (wanted, needed) = (self.allocation_target(allocated, end), end.next_multiple_of(PAGE));
        // The appends have already reserved the space that they need, so only the excess is reserved here.
        let ahead = (wanted > needed).then(|| log.files.disk_space().claim_spare(wanted - needed)).flatten();
        let mut target = if ahead.is_some() { wanted } else { needed };
        let from = allocated / PAGE * PAGE;
        let mut outcome = file.allocate(from, target - from, true).await.context("allocate", path);
        if needed < target && outcome.as_ref().is_err_and(IoFailure::is_no_space) {
            // The acknowledged data may fit even if the preallocation does not.
            target = needed;
            outcome = file.allocate(from, target - from, true).await.context("allocate", path);
        }
        outcome?;
        log.state.borrow_mut().note_allocated(lock, base_offset, target);
        Ok(())
    }

    /// The next size of a file that has `allocated` bytes and needs `end`.
    fn allocation_target(&self, allocated: u64, end: u64) -> u64 {
        let Self { log, base_offset } = *self;
        let spare = log.files.disk_space().spare_bytes();
        let state = log.state.borrow();
        let full = u64::from(state.options().segment_bytes);
        // A free-space sample taken during the allocation counts it twice, which must not cause appends to be rejected.
        let ahead = if state.options().preallocate && 2 * full.saturating_sub(allocated) <= spare {
            full
        } else {
            let expected = state.expected_bytes(base_offset);
            // If all busy logs take a step, half of the space is left. What they do not fill is lost to appends.
            let divisor = ALLOCATE_FREE_SPACE_DIVISOR.max(2 * log.tails.busy_logs());
            let step_max = (spare / divisor).clamp(ALLOCATE_BYTES_MIN, ALLOCATE_BYTES_MAX);
            let step = allocated.max(expected).clamp(ALLOCATE_BYTES_MIN, step_max);
            (allocated + step).min(expected.max(2 * end)).min(full)
        };
        ahead.max(end).next_multiple_of(PAGE)
    }
}

impl LogState {
    /// The size that a segment is likely to reach soon: that of the previous segment if it filled quickly, otherwise 0.
    fn expected_bytes(&self, base_offset: Offset) -> u64 {
        let pair = self.segments().windows(2).rfind(|pair| pair[1].base() == base_offset);
        let Some([before, segment]) = pair else { return 0 };
        let took = before.started().zip(segment.started()).map(|(from, to)| to.since(from));
        if took.is_some_and(|took| took < SEGMENT_FILLED_QUICKLY) { before.bytes() } else { 0 }
    }
}
