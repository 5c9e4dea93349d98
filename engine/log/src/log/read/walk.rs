//! Iterates over a segment that may be corrupt: validates each batch, and after a corrupt range continues at
//! the next valid one.
//!
//! Readers use it only when a plain search has failed. It never skips corruption silently: each corrupt range
//! is a step of its own.

use std::ops::Range;
use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, ReadError};
use thalweg_engine_journal::segment_scan::SegmentScan;

use super::slice::OFFSETS_GO_BACK;
use super::window::{BatchLocation, SegmentWindow};
use crate::bounds::LARGE_BATCH_BYTES;
use crate::canary::Canary;
use crate::log::Log;
use crate::log::cold::ColdSegment;
use crate::log::read::damage::{damage, log_once};

const ZEROS: &str = "expected a record batch, found zeros";

pub(crate) enum Step {
    Batch(BatchLocation),
    /// A corrupt range, which makes the offsets in `lost` unreadable.
    Damage {
        lost: Range<Offset>,
        error: ReadError,
    },
}

impl Step {
    pub fn into_batch(self) -> Result<BatchLocation, ReadError> {
        match self {
            Step::Batch(found) => Ok(found),
            Step::Damage { error, .. } => Err(error),
        }
    }
}

/// The point at which a walk resumed after corruption. A log caches the last one, because consumers retry.
#[derive(Clone, Copy)]
pub(super) struct Resumption {
    /// The log's cache key, the segment's base offset and written size, and the position of the corruption.
    key: (u64, Offset, u64, u64),
    position: u64,
    offset: Offset,
}

/// A validating iterator over a segment's batches and corrupt ranges.
pub(crate) struct Walk<'a> {
    log: &'a Rc<Log>,
    segment: &'a ColdSegment,
    /// The position of the next batch.
    pub position: u64,
    /// The offset after the last batch.
    end: Offset,
    window: SegmentWindow<'a>,
}

impl<'a> Walk<'a> {
    pub fn new(log: &'a Rc<Log>, segment: &'a ColdSegment, position: u64) -> Walk<'a> {
        Walk {
            log,
            segment,
            position,
            end: segment.base_offset,
            window: SegmentWindow::new(log, segment, position),
        }
    }

    /// The next batch or corrupt range. None at the end of the segment.
    pub async fn next(&mut self) -> Result<Option<Step>, ReadError> {
        if self.position >= self.segment.valid {
            return Ok(None);
        }
        self.log.io.yield_now().await;
        let (what, claimed) = match self.sound_batch().await {
            Ok(Some(found)) => {
                (self.position, self.end) = (found.end(), found.last_offset + 1);
                return Ok(Some(Step::Batch(found)));
            }
            // Preallocated space: no offset is missing.
            Ok(None) if self.end >= self.log.state().cold_end(self.segment.base_offset) => return Ok(None),
            Ok(None) => (ZEROS.to_owned(), Offset::UNKNOWN),
            Err(ReadError::Corrupt(Corruption { what, offset, .. })) => (what, Offset::new(offset)),
            Err(error) => return Err(error),
        };
        if Canary::ZeroedBlockEndsSegment.is_active() {
            return Ok(None);
        }
        let Resumption { position, offset, .. } = self.resumption().await?;
        let what = format!("{what}. The next readable offset is {offset}");
        let began_here = self.position > 0 && self.end == self.segment.base_offset;
        let error = damage(self.segment, self.position, if began_here { claimed } else { self.end }, &what);
        // If the file was replaced meanwhile, this is no corruption, and the read is retried.
        if self.segment.content == self.log.files.content() {
            log_once(self.log, &error);
        }
        let lost = self.end..offset;
        (self.position, self.end) = (position, offset);
        Ok(Some(Step::Damage { lost, error }))
    }

    /// Validates the batch at the current position. None if there are only zeros.
    async fn sound_batch(&mut self) -> Result<Option<BatchLocation>, ReadError> {
        self.window.advance_to(self.position);
        let Some(found) = self.window.header(self.position).await? else { return Ok(None) };
        if found.base_offset < self.end {
            return Err(damage(self.segment, self.position, found.base_offset, OFFSETS_GO_BACK));
        }
        if found.total > LARGE_BATCH_BYTES {
            // Its CRC is checked when it is read, within the memory budget for large batches.
            if found.base_offset != self.end
                && let Ok(Some(next)) =
                    SegmentWindow::new(self.log, self.segment, found.end()).header(found.end()).await
                && next.base_offset <= found.last_offset
            {
                return Err(damage(self.segment, next.position, next.base_offset, OFFSETS_GO_BACK));
            }
            return Ok(Some(found));
        }
        match self.window.check(&found).await {
            // This batch continues the previous one, so the wrong offsets are those of the next batch.
            Err(ReadError::Corrupt(at)) if at.position > self.position && found.base_offset == self.end => (),
            checked => drop(checked?),
        }
        Ok(Some(found))
    }

    async fn resumption(&self) -> Result<Resumption, ReadError> {
        let Walk { log, segment, position, end, .. } = *self;
        let key = (segment.content, segment.base_offset, segment.valid, position);
        if let Some(known) = log.reader.last_damage.get().filter(|known| known.key == key) {
            return Ok(known);
        }
        let next = log.state().cold_end(segment.base_offset);
        let _permit = log.cold.read_permit(&segment.volume).await;
        let mut scan = SegmentScan::open_at(&log.io, &segment.path, segment.valid).await?;
        scan.position = position;
        let offset = scan.resynchronize(end..next).await?.map_or(next, |header| header.base_offset);
        let resumption = Resumption { key, position: scan.position, offset };
        log.reader.last_damage.set(Some(resumption));
        Ok(resumption)
    }
}
