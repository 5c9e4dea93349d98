//! Read-ahead for sequential readers. It never waits: each read starts the downloads that are possible by then, so a later
//! segment's manifest comes first, then its indexes, then its blocks.

use thalweg_engine::format::index::OffsetIndexView;

use super::Shared;
use super::bounds::{AHEAD_GROWTH, AHEAD_MANIFEST_REACH, AHEAD_SEGMENTS_MAX};
use super::cursor::Streak;
use super::download::Opened;
use super::partition::View;

impl Shared {
    /// Starts the downloads that follow `position` in a segment whose valid part ends before the offset `end`.
    pub(super) fn read_ahead(
        &self,
        view: &View<'_>,
        opened: &Opened,
        position: usize,
        mut end: i64,
        streak: &Streak,
    ) {
        let share =
            self.downloads.blocks.capacity.get() / 2 / self.cursors.active(self.io.cached_now()).max(1);
        let mut left = streak.bytes.saturating_mul(AHEAD_GROWTH).min(self.prefetch_bytes).min(share);
        let mut reach = (position + left * AHEAD_MANIFEST_REACH).saturating_sub(opened.size());
        left = self.blocks_ahead(opened, position, left);
        for _ in 0..AHEAD_SEGMENTS_MAX {
            let is_wanted = left.max(reach) > 0 && end < view.partition.local_start();
            let Some(next) = is_wanted.then(|| view.find(end)).flatten() else { return };
            let opened = self.downloads.open_ahead(&next.segment);
            if let Some(opened) = &opened
                && streak.has_transactions
                && !next.segment.is_transaction_index_empty
            {
                self.downloads.aborted_ahead(opened);
            }
            left = match opened.and_then(|opened| Some((self.position_ahead(&opened, end)?, opened))) {
                Some((position, opened)) => self.blocks_ahead(&opened, position, left),
                None => left.saturating_sub(next.segment.size_bytes as usize),
            };
            reach = reach.saturating_sub(next.segment.size_bytes as usize);
            end = next.end;
        }
    }

    /// Where a read of `offset` will begin. After an election, segments overlap.
    fn position_ahead(&self, opened: &Opened, offset: i64) -> Option<usize> {
        let start_offset = opened.segment.start_offset;
        if offset == start_offset {
            return Some(0);
        }
        let index = self.downloads.offset_index_ahead(opened)?;
        Some(OffsetIndexView::new(start_offset, &index).lookup(offset).position as usize)
    }

    /// Starts the blocks of the `bytes` after `position`, and returns how many of them lie beyond the segment.
    fn blocks_ahead(&self, opened: &Opened, mut position: usize, bytes: usize) -> usize {
        let end = position.saturating_add(bytes);
        while position < end.min(opened.size()) {
            if !self.downloads.block_ahead(opened, position) {
                return 0;
            }
            position = opened.block_at(position).end;
        }
        end.saturating_sub(opened.size()).min(bytes)
    }
}
