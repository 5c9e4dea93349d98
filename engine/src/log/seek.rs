//! Finds the batch of an offset in a segment, from an index entry on.
//!
//! The search steps over batches by their headers alone. A damaged header can make its batch seem to end early, which looks like
//! a gap that compaction has left. So a gap is accepted only after the batch before it has been validated.

use std::rc::Rc;

use super::Log;
use super::read::{ColdSegment, OFFSETS_GO_BACK};
use super::stretch::{Found, Stretch};
use crate::bounds::LARGE_BATCH_BYTES;
use crate::error::ReadError;

/// The result of a search for an offset.
struct Search {
    /// The position at which it began.
    start: u64,
    /// The last batch that it stepped over.
    skipped: Option<Found>,
    found: Option<Found>,
}

impl Search {
    fn contains(&self, offset: i64) -> bool {
        self.found.is_some_and(|found| found.base_offset <= offset)
    }
}

impl Log {
    /// Finds the first batch whose last offset is at or above `offset`. None: there is none in the segment.
    pub(super) async fn seek(
        self: &Rc<Self>,
        segment: &ColdSegment,
        offset: i64,
    ) -> Result<Option<Found>, ReadError> {
        let hint = self.position_hint(segment, offset).await?;
        let search = self.search_from_hint(segment, hint, offset).await?;
        if let Some(skipped) = search.skipped.filter(|_| !search.contains(offset)) {
            // Boxed, because it is rare and would enlarge the future of every read.
            Box::pin(self.validate_skipped(segment, &skipped, search.start)).await?;
        }
        Ok(search.found)
    }

    /// Checks the CRC of a batch before a gap, and its base offset, which no CRC covers, against the batch before it.
    async fn validate_skipped(
        self: &Rc<Self>,
        segment: &ColdSegment,
        skipped: &Found,
        search_start: u64,
    ) -> Result<(), ReadError> {
        if skipped.position == search_start && search_start > 0 {
            let earlier = self.position_hint(segment, skipped.base_offset - 1).await?;
            let earlier = if earlier < search_start { earlier } else { 0 };
            let owner = self.search_from_hint(segment, earlier, skipped.base_offset).await?.found;
            if owner.is_none_or(|owner| owner.position != skipped.position) {
                return Err(self.damage(segment, skipped.position, skipped.base_offset, OFFSETS_GO_BACK));
            }
        }
        let _room = match skipped.total {
            ..=LARGE_BATCH_BYTES => None,
            bytes => Some(self.cold.large().room_for(&self.io, bytes).await?),
        };
        Stretch::new(self, segment, skipped.position).check(skipped).await.map(drop)
    }

    /// An index entry that points to no batch at or below `offset` is wrong: the index is rebuilt, and the whole segment searched.
    async fn search_from_hint(
        self: &Rc<Self>,
        segment: &ColdSegment,
        hint: u64,
        offset: i64,
    ) -> Result<Search, ReadError> {
        match self.search_from(segment, hint, offset).await {
            Ok(search) if search.skipped.is_some() || search.contains(offset) => Ok(search),
            Ok(_) | Err(ReadError::Corrupt(_)) if hint > 0 => {
                self.mend_index(segment).await;
                self.search_from(segment, 0, offset).await
            }
            outcome => outcome,
        }
    }

    async fn search_from(
        self: &Rc<Self>,
        segment: &ColdSegment,
        start: u64,
        offset: i64,
    ) -> Result<Search, ReadError> {
        let mut skipped: Option<Found> = None;
        loop {
            let position = skipped.map_or(start, |skipped| skipped.end());
            match self.header_at(segment, position).await? {
                Some(found) if skipped.is_some_and(|skipped| found.base_offset <= skipped.last_offset) => {
                    return Err(self.damage(segment, position, found.base_offset, OFFSETS_GO_BACK));
                }
                Some(found) if found.last_offset < offset => skipped = Some(found),
                found => return Ok(Search { start, skipped, found }),
            }
        }
    }
}
