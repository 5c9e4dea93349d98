//! Finds the batch that contains an offset in a segment, starting from an index entry.
//!
//! The search reads only batch headers. A corrupt header can make its batch seem to end early, which looks
//! like an offset gap from compaction. So a gap is accepted only after the batch before it has been
//! validated. A search that hits corruption is repeated as a `Walk`, which can skip it.

use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::reactor::Boxed;

use super::slice::OFFSETS_GO_BACK;
use super::walk::{Step, Walk};
use super::window::{BatchLocation, SegmentWindow};
use crate::bounds::LARGE_BATCH_BYTES;
use crate::log::Log;
use crate::log::cold::ColdSegment;
use crate::log::index::search::SegmentIndex;
use crate::log::read::damage::damage;
use crate::log::read::slice::header_at;

/// The result of a search for an offset.
struct Search {
    /// The byte position at which the search began.
    start: u64,
    /// The last batch that the search skipped.
    skipped: Option<BatchLocation>,
    found: Option<BatchLocation>,
}

impl Search {
    fn contains(&self, offset: Offset) -> bool {
        self.found.is_some_and(|found| found.base_offset <= offset)
    }

    /// Whether the search neither stopped at zeros nor started after the offset.
    fn is_plausible(&self, segment: &ColdSegment, offset: Offset) -> bool {
        let reached = self.skipped.map_or(self.start, |skipped| skipped.end());
        (self.found.is_some() || reached >= segment.valid)
            && (self.start == 0 || self.skipped.is_some() || self.contains(offset))
    }
}

/// A search for offsets in one segment.
pub(crate) struct Seek<'l> {
    log: &'l Rc<Log>,
    segment: &'l ColdSegment,
}

impl<'l> Seek<'l> {
    pub fn of(log: &'l Rc<Log>, segment: &'l ColdSegment) -> Seek<'l> {
        Seek { log, segment }
    }

    /// Finds the first batch whose last offset is at or above `offset`. None if the segment has no such batch.
    pub async fn batch_with(&self, offset: Offset) -> Result<Option<BatchLocation>, ReadError> {
        let Self { log, segment } = *self;
        let hint = SegmentIndex::of(log, segment).position_hint(offset).await?;
        let search = self.search_from_hint(hint, offset).await?;
        if let Some(skipped) = search.skipped.filter(|_| !search.contains(offset)) {
            // Boxed, because it is rare and would enlarge the future of every read.
            Box::pin(self.validate_skipped(&skipped, search.start)).await?;
        }
        Ok(search.found)
    }

    /// Checks the CRC of a batch before a gap, and its base offset, which no CRC covers, against the batch before it.
    async fn validate_skipped(&self, skipped: &BatchLocation, search_start: u64) -> Result<(), ReadError> {
        let Self { log, segment } = *self;
        if skipped.position == search_start && search_start > 0 {
            let earlier = SegmentIndex::of(log, segment).position_hint(skipped.base_offset - 1).await?;
            let earlier = if earlier < search_start { earlier } else { 0 };
            let owner = self.search_from_hint(earlier, skipped.base_offset).await?.found;
            if owner.is_none_or(|owner| owner.position != skipped.position) {
                return Err(damage(segment, skipped.position, skipped.base_offset, OFFSETS_GO_BACK));
            }
        }
        let _room = match skipped.total {
            ..=LARGE_BATCH_BYTES => None,
            bytes => Some(log.cold.large.room_for(&log.io, bytes).await?),
        };
        SegmentWindow::new(log, segment, skipped.position).check(skipped).await.map(drop)
    }

    fn search_from_hint(&self, hint: u64, offset: Offset) -> Boxed<'_, Result<Search, ReadError>> {
        let segment = self.segment;
        Box::pin(async move {
            match self.search_from(hint, offset).await {
                Ok(search) if search.is_plausible(segment, offset) => Ok(search),
                Ok(_) | Err(ReadError::Corrupt(_)) => {
                    let found = Box::pin(self.walk_to(hint, offset)).await?;
                    Ok(Search { start: 0, skipped: None, found })
                }
                Err(error) => Err(error),
            }
        })
    }

    /// Searches with full validation after a search from `hint` has failed. If no corruption explains the
    /// failure, the index is rebuilt.
    async fn walk_to(&self, hint: u64, offset: Offset) -> Result<Option<BatchLocation>, ReadError> {
        let (step, has_passed_damage) = self.step_with(hint, offset).await?;
        let found = step.map(Step::into_batch).transpose()?;
        if hint > 0 && !has_passed_damage {
            SegmentIndex::of(self.log, self.segment).rebuild().await;
        }
        Ok(found)
    }

    /// As [`batch_with`](Self::batch_with), but it validates the batches on the way.
    pub fn validated_batch_with(
        &self,
        offset: Offset,
    ) -> Boxed<'_, Result<Option<BatchLocation>, ReadError>> {
        Box::pin(async move {
            let hint = SegmentIndex::of(self.log, self.segment).position_hint(offset).await?;
            self.step_with(hint, offset).await?.0.map(Step::into_batch).transpose()
        })
    }

    /// The first offset after the corruption at `offset`, or `offset` if there is none.
    pub async fn after_damage(&self, offset: Offset) -> Result<Offset, ReadError> {
        let hint = SegmentIndex::of(self.log, self.segment).position_hint(offset).await?;
        Ok(match self.step_with(hint, offset).await?.0 {
            Some(Step::Damage { lost, .. }) => lost.end,
            // A walk leaves out the CRC of a large batch.
            Some(Step::Batch(found)) if found.total > LARGE_BATCH_BYTES => {
                match self.validate_skipped(&found, 0).await {
                    Err(ReadError::Corrupt(at)) if at.position == found.position => found.last_offset.next(),
                    Ok(()) | Err(ReadError::Corrupt(_)) => offset,
                    Err(error) => return Err(error),
                }
            }
            _ => offset,
        })
    }

    /// Walks from before `hint` to the batch or corrupt range with `offset`. Also returns whether it has passed other corruption.
    fn step_with(&self, hint: u64, offset: Offset) -> Boxed<'_, Result<(Option<Step>, bool), ReadError>> {
        Box::pin(async move {
            let mut walk = Walk::new(self.log, self.segment, self.earlier_hint(hint, offset).await?);
            let mut has_passed_damage = false;
            loop {
                match walk.next().await? {
                    Some(Step::Batch(found)) if found.last_offset < offset => (),
                    Some(Step::Damage { lost, .. }) if lost.end <= offset => has_passed_damage = true,
                    step => return Ok((step, has_passed_damage)),
                }
            }
        })
    }

    /// The position of an earlier index entry than `hint` that points to a batch, or 0.
    async fn earlier_hint(&self, hint: u64, offset: Offset) -> Result<u64, ReadError> {
        let Self { log, segment } = *self;
        let (mut tried, mut back) = (hint, 1_i64);
        while tried > 0 && offset.saturating_sub(back) >= segment.base_offset {
            let position = SegmentIndex::of(log, segment).position_hint(offset - back).await?;
            back = back.saturating_mul(2);
            if position != std::mem::replace(&mut tried, position)
                && header_at(log, segment, position)
                    .await
                    .is_ok_and(|at| at.is_some_and(|at| at.base_offset < offset))
            {
                return Ok(position);
            }
        }
        Ok(0)
    }

    async fn search_from(&self, start: u64, offset: Offset) -> Result<Search, ReadError> {
        let Self { log, segment } = *self;
        let mut skipped: Option<BatchLocation> = None;
        let mut window = SegmentWindow::new(log, segment, start);
        loop {
            let position = skipped.map_or(start, |skipped| skipped.end());
            window.advance_to(position);
            match window.header(position).await? {
                Some(found) if skipped.is_some_and(|skipped| found.base_offset <= skipped.last_offset) => {
                    return Err(damage(segment, position, found.base_offset, OFFSETS_GO_BACK));
                }
                Some(found) if found.last_offset < offset => skipped = Some(found),
                found => return Ok(Search { start, skipped, found }),
            }
        }
    }
}
