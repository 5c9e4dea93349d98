//! Walks the batches of one remote segment, and validates each before it is returned.
//!
//! In the segments that Kafka uploads, no CRC covers a batch's offset or leader epoch, and a store may return valid batches
//! from the wrong place. So a walk starts where the offset is known: at the segment's start, at an index entry that the batch
//! confirms, or where an earlier walk ended. A batch is returned only once the next header, or the segment's end, continues its
//! offsets. Compaction leaves real gaps, so a gap is accepted if the offset index allows it and a second download shows the
//! same bytes.

use std::ops::Range;
use std::rc::Rc;

use thalweg_engine_core::format::index::{OffsetIndexView, OffsetPosition};
use thalweg_engine_core::log::EpochHistory;
use thalweg_protocol::batch::{ATTRIBUTES_AT, HEADER_BYTES, NO_LEADER_EPOCH};
use thalweg_protocol::checksum::crc32c_append;
use thalweg_protocol::message_set::Messages;

use super::block::{Block, parts};
use super::bounds::{BATCH_COST_BYTES, TURN_BYTES};
use super::download::Opened;
use super::header::Header;
use super::{RemoteError, RemoteReader};
use crate::layout::IndexKind;

/// A validated position in a segment, and the base offset of the batch there.
#[derive(Clone, Copy, Debug)]
pub(super) struct Anchor {
    pub position: usize,
    pub base_offset: i64,
}

pub(super) struct Scan<'a> {
    reader: &'a RemoteReader,
    history: &'a EpochHistory,
    opened: &'a Rc<Opened>,
    /// Consecutive blocks. The scan returns the very memory that it has validated, whatever the cache does meanwhile.
    pub blocks: Vec<Rc<Block>>,
    /// The next batch, whose base offset is validated. None at the segment's end.
    pub next: Option<Header>,
    /// The work since the last yield, in bytes.
    cost: usize,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        reader: &'a RemoteReader,
        history: &'a EpochHistory,
        opened: &'a Rc<Opened>,
    ) -> Scan<'a> {
        Scan { reader, history, opened, blocks: Vec::new(), next: None, cost: 0 }
    }

    /// Moves to the first batch that ends at or after `offset`. `anchor` is at or before it.
    pub(super) async fn seek(&mut self, offset: i64, anchor: Option<Anchor>) -> Result<(), RemoteError> {
        self.blocks.clear();
        match anchor {
            Some(anchor) => self.resume(anchor).await?,
            None if offset <= self.opened.segment.start_offset => self.rewind().await?,
            None => self.jump(offset).await?,
        }
        self.skip_below(offset).await
    }

    async fn resume(&mut self, Anchor { position, base_offset }: Anchor) -> Result<(), RemoteError> {
        self.next = self.header(position).await?;
        if let Some(found) = self.next.map(|next| next.base_offset).filter(|found| *found != base_offset) {
            return Err(self.damaged(position, format!("base offset {found}, expected {base_offset}")));
        }
        Ok(())
    }

    async fn rewind(&mut self) -> Result<(), RemoteError> {
        self.next = self.header(0).await?;
        self.check_link(0, self.opened.segment.start_offset).await
    }

    /// Kafka writes one index entry for a whole append, so the entry's offset may be that of a later batch than the one
    /// at its position.
    async fn jump(&mut self, offset: i64) -> Result<(), RemoteError> {
        let index = self.reader.downloads.index(self.opened, IndexKind::Offset).await?;
        let entry = OffsetIndexView::new(self.opened.segment.start_offset, &index).lookup(offset);
        drop(index);
        if entry.position == 0 {
            return self.rewind().await;
        }
        self.next = self.header(entry.position as usize).await?;
        self.skip_below(entry.offset).await?;
        if self.next.is_none_or(|next| next.last_offset != entry.offset) {
            let what = format!("no batch ends at offset {}, as the offset index says", entry.offset);
            return Err(self.damaged(entry.position as usize, what));
        }
        Ok(())
    }

    async fn skip_below(&mut self, offset: i64) -> Result<(), RemoteError> {
        while let Some(next) = self.next.filter(|next| next.last_offset < offset) {
            self.advance(&next).await?;
            self.release();
        }
        Ok(())
    }

    /// Validates `batch`, which is [`next`](Self::next), and moves on to its successor. After an error the scan is over.
    pub(super) async fn advance(&mut self, batch: &Header) -> Result<(), RemoteError> {
        self.check_length(batch).await?;
        self.load(batch.positions()).await?;
        self.check_crc(batch).await?;
        self.check_epoch(batch).await?;
        self.next = self.header(batch.end).await?;
        self.check_link(batch.start, batch.last_offset + 1).await?;
        self.charge(BATCH_COST_BYTES).await;
        Ok(())
    }

    /// Whether [`advance`](Self::advance) finds the blocks that it needs without waiting for the store.
    pub(super) fn is_cached(&self, batch: &Header) -> bool {
        let missing =
            self.blocks.last().map_or(0, |last| last.end())..self.opened.size().min(batch.end + HEADER_BYTES);
        let cache = self.reader.downloads.blocks.borrow();
        missing.step_by(self.opened.block_bytes).all(|at| cache.peek(&self.opened.block_key(at)).is_some())
    }

    /// Lets go of the blocks before the next batch.
    pub(super) fn release(&mut self) {
        let position = self.next.map_or(usize::MAX, |next| next.start);
        self.blocks.retain(|block| block.end() > position);
    }

    /// A copy of a loaded batch.
    pub(super) fn joined(&self, batch: &Header) -> Vec<u8> {
        let slices = parts(&self.blocks, batch.positions()).map(|(block, part)| &block.bytes[part]);
        slices.collect::<Vec<_>>().concat()
    }

    pub(super) fn damaged(&self, position: usize, what: impl std::fmt::Display) -> RemoteError {
        RemoteError::damaged(&self.opened.segment, format!("at position {position}: {what}"))
    }

    /// The header at `position`, if it fits the segment. None at the segment's end.
    async fn header(&mut self, position: usize) -> Result<Option<Header>, RemoteError> {
        let (segment, size) = (&self.opened.segment, self.opened.size());
        if position >= size {
            return Ok(None);
        }
        let range = position..size.min(position + HEADER_BYTES);
        self.load(range.clone()).await?;
        let mut bytes = [0; HEADER_BYTES];
        for (block, part) in parts(&self.blocks, range) {
            let at = block.start + part.start - position;
            bytes[at..at + part.len()].copy_from_slice(&block.bytes[part]);
        }
        let header = Header::decode(position, &bytes).map_err(|what| self.damaged(position, what))?;
        let Header { end, base_offset, last_offset, .. } = header;
        if end > size
            || base_offset < segment.start_offset
            || last_offset > segment.end_offset.min(i64::MAX - 1)
        {
            let what = format!(
                "a batch with offsets {base_offset} to {last_offset} that ends at position {end} does not fit it"
            );
            return Err(self.damaged(position, what));
        }
        Ok(Some(header))
    }

    async fn load(&mut self, range: Range<usize>) -> Result<(), RemoteError> {
        let mut position = self.blocks.last().map_or(range.start, |last| last.end());
        while position < range.end {
            let block = self.reader.downloads.block(self.opened, position).get().await?;
            // Only a manifest with other chunks than the cached one's leads to this.
            if (block.start..block.end()) != self.opened.block_at(position) {
                return Err(self.damaged(position, "two downloads of its manifest differ"));
            }
            position = block.end();
            self.blocks.push(block);
        }
        Ok(())
    }

    /// A batch is held whole before its CRC is known, so a damaged length must not make it as large as the segment.
    async fn check_length(&self, batch: &Header) -> Result<(), RemoteError> {
        if batch.positions().len() > self.opened.block_bytes
            && let Some(OffsetPosition { position, .. }) = self.indexed_from(batch.start + 1).await?
            && (position as usize) < batch.end
        {
            let what = format!("a batch ends at {}, but the offset index has one at {position}", batch.end);
            return Err(self.damaged(batch.start, what));
        }
        Ok(())
    }

    /// The first entry of the offset index at or after `position`.
    async fn indexed_from(&self, position: usize) -> Result<Option<OffsetPosition>, RemoteError> {
        let index = self.reader.downloads.index(self.opened, IndexKind::Offset).await?;
        Ok(OffsetIndexView::new(self.opened.segment.start_offset, &index).upper_bound(position as u32))
    }

    async fn check_crc(&mut self, batch: &Header) -> Result<(), RemoteError> {
        let positions = batch.positions();
        if self.blocks.iter().any(|block| block.is_validated(&positions)) {
            return Ok(());
        }
        if let Some((_, expected)) = batch.epoch_and_crc {
            let mut crc = 0;
            for from in (batch.start + ATTRIBUTES_AT..batch.end).step_by(TURN_BYTES) {
                let to = batch.end.min(from + TURN_BYTES);
                crc = parts(&self.blocks, from..to)
                    .fold(crc, |crc, (block, part)| crc32c_append(crc, &block.bytes[part]));
                self.charge(to - from).await;
            }
            if crc != expected {
                return Err(
                    self.damaged(batch.start, format!("batch CRC {crc:#010x}, expected {expected:#010x}"))
                );
            }
        } else {
            if let Some(Err(error)) = Messages::new(&self.joined(batch)).next() {
                return Err(self.damaged(batch.start, error));
            }
            self.charge(positions.len()).await;
        }
        self.blocks.iter().for_each(|block| block.mark_validated(&positions));
        Ok(())
    }

    /// Where epochs were reset, batches keep other epochs than the history and the list have.
    async fn check_epoch(&self, batch: &Header) -> Result<(), RemoteError> {
        let Some((epoch, _)) = batch.epoch_and_crc else { return Ok(()) };
        let epochs = &self.opened.segment.epochs;
        let listed = epochs[..epochs.partition_point(|start| start.start_offset <= batch.base_offset)].last();
        match (listed.map(|start| start.epoch), self.history.exactly_at(batch.base_offset)) {
            (Some(listed), _) if listed == epoch => Ok(()),
            (_, Some(expected)) if epoch != NO_LEADER_EPOCH && epoch != expected => {
                Err(self.damaged(batch.start, format!("leader epoch {epoch}, expected {expected}")))
            }
            _ => self.confirm(batch.start..batch.start + HEADER_BYTES).await,
        }
    }

    /// Checks that the next batch, or the segment's end, follows the batch at `previous`, which ends before `expected`.
    async fn check_link(&self, previous: usize, expected: i64) -> Result<(), RemoteError> {
        let end = (self.opened.size(), self.opened.segment.end_offset.saturating_add(1));
        let (position, found) = self.next.map_or(end, |next| (next.start, next.base_offset));
        if found == expected {
            return Ok(());
        }
        if found < expected {
            return Err(self.damaged(position, format!("base offset {found}, expected at least {expected}")));
        }
        if self.next.is_some()
            && let Some(OffsetPosition { offset, .. }) = self.indexed_from(position).await?
            && offset < found
        {
            let what = format!("base offset {found}, but the offset index has {offset} for a later batch");
            return Err(self.damaged(position, what));
        }
        self.confirm(previous..position + HEADER_BYTES).await
    }

    async fn confirm(&self, range: Range<usize>) -> Result<(), RemoteError> {
        for (block, _) in parts(&self.blocks, range) {
            self.reader.downloads.confirm(self.opened, block).await?;
        }
        Ok(())
    }

    async fn charge(&mut self, bytes: usize) {
        self.cost += bytes;
        if self.cost >= TURN_BYTES {
            self.cost = 0;
            self.reader.io.yield_in_background().await;
        }
    }
}
