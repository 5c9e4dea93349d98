//! Read-ahead for sequential readers. It never waits: each read starts the downloads that are possible by then, so a later
//! segment's manifest comes first, then its transaction index and its blocks.

use std::rc::Rc;

use super::RemoteReader;
use super::bounds::{AHEAD_GROWTH, AHEAD_MANIFEST_REACH, AHEAD_SEGMENTS_MAX};
use super::cursor::Streak;
use super::download::Opened;
use super::partition::View;

impl RemoteReader {
    /// Starts the downloads that follow `position` in a segment whose valid part ends before the offset `end`.
    pub(super) fn read_ahead(
        &self,
        view: &View<'_>,
        opened: &Rc<Opened>,
        position: usize,
        mut end: i64,
        streak: &Streak,
    ) {
        let share = self.downloads.blocks.borrow().ahead_bytes_max()
            / self.cursors.active(self.io.cached_now()).max(1);
        let mut left = streak.bytes.saturating_mul(AHEAD_GROWTH).min(self.prefetch_bytes).min(share);
        let mut reach = (position + left * AHEAD_MANIFEST_REACH).saturating_sub(opened.size());
        left = self.blocks_ahead(opened, position, left);
        for _ in 0..AHEAD_SEGMENTS_MAX {
            let is_wanted = left.max(reach) > 0 && end < view.log.local_start().get();
            let Some(next) = is_wanted.then(|| view.find(end)).flatten() else { return };
            let opened = self.downloads.open(&next.segment).ahead();
            if let Some(opened) = &opened
                && streak.has_transactions
                && !next.segment.is_transaction_index_empty
            {
                self.downloads.aborted(opened).prefetch();
            }
            // After an election, one segment overlaps the previous one. Only its index says where its read begins.
            left = match opened.filter(|opened| opened.segment.start_offset == end) {
                Some(opened) => self.blocks_ahead(&opened, 0, left),
                None => left.saturating_sub(next.segment.size_bytes as usize),
            };
            reach = reach.saturating_sub(next.segment.size_bytes as usize);
            end = next.end;
        }
    }

    /// Starts the blocks of the `bytes` after `position`, and returns how many of them lie beyond the segment.
    fn blocks_ahead(&self, opened: &Rc<Opened>, mut position: usize, bytes: usize) -> usize {
        let end = position.saturating_add(bytes);
        while position < end.min(opened.size()) {
            if !self.downloads.block(opened, position).prefetch() {
                return 0;
            }
            position = opened.block_at(position).end;
        }
        end.saturating_sub(opened.size()).min(bytes)
    }
}
