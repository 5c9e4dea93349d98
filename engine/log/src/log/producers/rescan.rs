//! Rebuilds a log's aborted transactions, producer state and leader epochs from its segments, when the files that held them are
//! lost. Only recovery calls it, after it has written the replayed batches to segments.

use std::rc::Rc;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::state::{EpochHistory, OpenTransaction, Producers, Transactions};
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_io::small_file::unlink;
use thalweg_engine_journal::segment_scan::SegmentScan;

use crate::log::Log;
use crate::log::read::window::BatchLocation;

/// Where a scan starts, and with which state.
pub struct Rescan {
    /// The base offset of the first segment to scan.
    pub from: i64,
    /// The producer state at `from`. None if the log's producers and open transactions are correct and are kept.
    pub producers: Option<Producers>,
    pub open: Vec<OpenTransaction>,
}

impl Log {
    pub fn active_base(&self) -> i64 {
        self.state.borrow().active().base_offset
    }

    /// Bytes of all segments but the active one.
    pub fn closed_bytes(&self) -> u64 {
        self.size_bytes() - self.state.borrow().active().bytes
    }

    /// Whether there is any sign that a transactional producer has written to the log.
    pub fn has_transactions(&self) -> bool {
        let state = self.state.borrow();
        !state.producers.transactions.is_empty()
            || state.producers.table.entries().iter().any(|entry| entry.marker.is_some())
    }

    /// Rebuilds the aborted transactions from offset `from` on by scanning the batches, in memory and in the
    /// transaction indexes.
    ///
    /// # Errors
    /// When a segment cannot be read.
    pub async fn rescan(&self, Rescan { from, producers, open }: Rescan) -> Result<(), IoFailure> {
        // If the log could not be flushed, its last batches are only in memory, and the scan misses them.
        let written = self.state.borrow().offsets.written().offset;
        let has_producers = producers.is_some() && written == self.end();
        let (producers, transactions) =
            (producers.unwrap_or_default(), Transactions::recovered(open, [], []));
        let mut found = LogSeed { producers, transactions, ..LogSeed::default() };
        let known = self.aborted();
        if self.is_remote(from - 1) {
            // No batch on disk shows where a transaction began in the remote part.
            let stored = self.state_in_snapshot(from, from).await?.transactions.open_at(from).into_iter();
            let indexed =
                known.iter().filter(|it| it.first_offset < from).map(|it| (it.producer_id, it.first_offset));
            for (id, first_offset) in stored.map(|it| (it.producer_id, it.first_offset)).chain(indexed) {
                found.transactions.begin(id, first_offset);
            }
        }
        let mut kept_end = from;
        let bases = self.segment_bases();
        for (&base, next) in bases.iter().zip(bases.iter().skip(1).copied().chain([self.end()])) {
            if base >= from && !self.scan_segment(base, next, &known, &mut found).await? {
                // A corrupt segment may hide aborts that the indexes list, so keep all known entries.
                kept_end = i64::MAX;
            }
            found.transactions.advance_high_watermark(self.high_watermark());
            found.transactions.forget_synced(next);
        }
        let kept = known.into_iter().filter(|aborted| !(kept_end..written).contains(&aborted.last_offset));
        let aborted = kept.chain(found.transactions.markers_in(from..i64::MAX));
        {
            let state = &mut *self.state.borrow_mut();
            if has_producers {
                found.producers.merge_missing(std::mem::take(&mut state.producers.table));
                (state.producers.table, state.producers.transactions) = (found.producers, found.transactions);
            }
            state.producers.transactions.replace_aborted(aborted);
            state.producers.transactions.trim(state.local_start());
        }
        if let Err(failure) = self.replace_transaction_indexes().await {
            tracing::warn!(
                "Failed to write the transaction indexes of {}: {failure}. The checkpoint keeps their entries",
                self.name
            );
        }
        Ok(())
    }

    /// Applies a segment's batches to `found`. Returns false if some are corrupt.
    async fn scan_segment(
        &self,
        base: i64,
        next: i64,
        known: &[AbortedTransaction],
        found: &mut LogSeed,
    ) -> Result<bool, IoFailure> {
        let Some(segment) = self.cold_segment(base).filter(|segment| segment.valid > 0) else {
            return Ok(true);
        };
        let mut scan = SegmentScan::open_at(&self.io, &segment.path, segment.valid).await?;
        found.end_offset = base;
        let mut is_whole = true;
        loop {
            scan.run(found).await?;
            if scan.position == segment.valid || found.end_offset == next {
                return Ok(is_whole);
            }
            is_whole = false;
            let position = scan.position;
            let resumed = scan.resynchronize(found.end_offset..next).await?;
            let lost = found.end_offset..resumed.map_or(next, |header| header.base_offset);
            tracing::error!(
                event = "segment_corrupt",
                "Segment {} is corrupt at byte {position}, and offsets {} to {} are unreadable. If a transaction \
                 ended there, consumers with read_committed may get its aborted records or miss its committed ones",
                segment.path.display(),
                lost.start,
                lost.end - 1
            );
            for aborted in known.iter().filter(|aborted| lost.contains(&aborted.last_offset)) {
                found.transactions.end(aborted.producer_id, aborted.last_offset, false);
            }
            // Reset the producer state: a producer's last batch may be among the lost ones, and an unknown
            // producer may continue with any sequence.
            found.producers = Producers::default();
            found.end_offset = lost.end;
        }
    }

    /// Rewrites the transaction indexes, so that exactly the segments with abort markers have one.
    async fn replace_transaction_indexes(&self) -> Result<(), IoFailure> {
        let found = self.list_transaction_indexes().await?;
        let written = self.write_all_aborted().await?;
        for stale in found.into_iter().filter(|base| written.binary_search(base).is_err()) {
            unlink(&self.io, &self.path_of(FileKind::TransactionIndex, stale)).await?;
        }
        self.sync_directory().await
    }

    /// Rebuilds the leader epoch cache. A binary search finds the first batch of each epoch, so only a few
    /// batches are read.
    ///
    /// # Errors
    /// When a segment cannot be read.
    pub async fn rebuild_epochs(self: &Rc<Self>) -> Result<(), IoFailure> {
        let mut epochs = EpochHistory::default();
        let mut next = self.readable_from(self.local_start()).await?;
        while let Some(first) = next {
            epochs.note_batch(first.header.format, first.header.leader_epoch, first.base_offset);
            // Loop invariant: the epoch extends at least to `low`, and `next` is the first batch at or after `high`.
            let (mut low, mut high) = (first.last_offset + 1, self.end());
            let mut probe = high - 1;
            next = None;
            while low < high {
                match self.readable_from(probe).await? {
                    Some(batch) if batch.header.leader_epoch == first.header.leader_epoch => {
                        low = batch.last_offset + 1;
                    }
                    other => (high, next) = (probe, other),
                }
                probe = low + (high - low) / 2;
            }
        }
        epochs.truncate_from_start(self.local_start());
        self.state.borrow_mut().epochs = epochs.with_exact_from(self.end());
        Ok(())
    }

    /// The first batch that ends at or above `offset` and is not damaged.
    async fn readable_from(self: &Rc<Self>, offset: i64) -> Result<Option<BatchLocation>, IoFailure> {
        let bases = self.segment_bases();
        for &base in &bases[bases.partition_point(|base| *base <= offset).saturating_sub(1)..] {
            let Some(segment) = self.cold_segment(base) else { continue };
            match self.seek(&segment, offset.max(base)).await {
                Ok(Some(found)) => return Ok(Some(found)),
                Err(ReadError::Io(failure)) => return Err(failure),
                Ok(None) | Err(_) => (),
            }
        }
        Ok(None)
    }
}
