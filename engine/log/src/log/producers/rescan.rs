//! Rebuilds a log's aborted transactions, producer state and leader epochs from its segments, when the files that held them are
//! lost. Only recovery calls it, after it has written the replayed batches to segments.

use std::ops::Range;
use std::rc::Rc;

use thalweg_engine_format::format::transaction_index::AbortedTransaction;
use thalweg_engine_format::state::ProducerState;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::state::{EpochHistory, OpenTransaction, Producers, Transactions};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoFailure, ReadError};
use thalweg_engine_journal::segment_scan::SegmentScan;

use super::transaction_index::TransactionIndexes;
use crate::log::read::seek::Seek;
use crate::log::read::window::BatchLocation;
use crate::log::tier::exact_snapshot::ExactSnapshots;
use crate::log::{Log, LogState};

/// Where a scan starts, and with which state.
pub struct Rescan {
    /// The base offset of the first segment to scan.
    pub from: Offset,
    /// The producer state at `from`. None if the log's producers and open transactions are correct and are kept.
    pub producers: Option<Producers>,
    pub open: Vec<OpenTransaction>,
}

impl Rescan {
    /// Rebuilds the aborted transactions from offset `from` on by scanning the batches, in memory and in the
    /// transaction indexes. Returns the first offset that is corrupt or missing, after which the result may be wrong.
    ///
    /// # Errors
    /// When a segment cannot be read.
    pub async fn run(self, log: &Log) -> Result<Option<Offset>, IoFailure> {
        let Rescan { from, producers, open } = self;
        // If the log could not be flushed, its last batches are only in memory, and the scan misses them.
        let written = log.state().offsets().written().end();
        let has_producers = producers.is_some() && written == log.offsets().end();
        let (producers, transactions) =
            (producers.unwrap_or_default(), Transactions::recovered(open, [], []));
        let mut found = LogSeed { producers, transactions, ..LogSeed::default() };
        let known = log.state().aborted();
        if log.is_remote(from - 1) {
            // No batch on disk shows where a transaction began in the remote part.
            let stored = ExactSnapshots::of(log)
                .state_in(from, from)
                .await?
                .transactions
                .open_at(from.get())
                .into_iter();
            let indexed = known
                .iter()
                .filter(|it| Offset::new(it.first_offset) < from)
                .map(|it| (it.producer_id, it.first_offset));
            for (id, first_offset) in stored.map(|it| (it.producer_id, it.first_offset)).chain(indexed) {
                found.transactions.begin(id, first_offset);
            }
        }
        let (mut kept_end, mut first_lost) = (from, None);
        let bases = log.state().segment_bases();
        for (&base, next) in bases.iter().zip(bases.iter().skip(1).copied().chain([log.offsets().end()])) {
            if base >= from {
                let corrupt = scan_segment(log, base, next, &known, &mut found).await?;

                let end = found.end().max(base);
                let missing =
                    (end < next.min(written) && log.state().is_contiguous_up_to(next)).then_some(end);
                first_lost = first_lost.or(corrupt).or(missing);
                if first_lost.is_some() {
                    // The lost records may have aborts that the indexes list, so keep all known entries.
                    kept_end = Offset::MAX;
                }
            }
            found.transactions.advance_high_watermark(log.high_watermark().get());
            found.transactions.forget_synced(next.get());
        }
        let kept = known
            .into_iter()
            .filter(|aborted| !(kept_end..written).contains(&Offset::new(aborted.last_offset)));
        let aborted = kept.chain(found.transactions.markers_in(from.get()..i64::MAX));
        let found = ProducerState { producers: found.producers, transactions: found.transactions };
        let lock = log.appender.lock().await;
        log.state.borrow_mut().restore_producers(&lock, has_producers.then_some(found), aborted);
        drop(lock);
        if let Err(failure) = TransactionIndexes::of(log).replace_all().await {
            tracing::warn!(
                "Failed to write the transaction indexes of {}: {failure}. The checkpoint keeps their entries",
                log.name
            );
        }
        Ok(first_lost)
    }
}

/// Applies a segment's batches to `found`. Returns the first offset that is corrupt.
async fn scan_segment(
    log: &Log,
    base: Offset,
    next: Offset,
    known: &[AbortedTransaction],
    found: &mut LogSeed,
) -> Result<Option<Offset>, IoFailure> {
    let Some(segment) = log.cold_segment(base).filter(|segment| segment.valid > 0) else {
        return Ok(None);
    };
    let mut scan = SegmentScan::open_at(&log.io, &segment.path, segment.valid).await?;
    found.end_offset = base.get();
    let mut corrupt = None;
    loop {
        scan.run(found).await?;
        if scan.position == segment.valid || found.end() == next {
            return Ok(corrupt);
        }
        corrupt.get_or_insert(found.end());
        let position = scan.position;
        let resumed = scan.resynchronize(found.end()..next).await?;
        let lost = found.end()..resumed.map_or(next, |header| header.base_offset);
        tracing::error!(
            event = "segment_corrupt",
            "Segment {} is corrupt at byte {position}, and offsets {} to {} are unreadable. If a transaction \
                 ended there, consumers with read_committed may get its aborted records or miss its committed ones",
            segment.path.display(),
            lost.start,
            lost.end - 1
        );
        for aborted in known.iter().filter(|aborted| lost.contains(&Offset::new(aborted.last_offset))) {
            found.transactions.end(aborted.producer_id, aborted.last_offset, false);
        }
        // Reset the producer state: a producer's last batch may be among the lost ones, and an unknown
        // producer may continue with any sequence.
        found.producers = Producers::default();
        found.end_offset = lost.end.get();
    }
}

/// Rebuilds the leader epoch cache. A binary search finds the first batch of each epoch, so only a few
/// batches are read. If they agree with an `earlier` cache of the log, that one is used, because it knows more of their origin.
///
/// # Errors
/// When a segment cannot be read.
pub async fn rebuild_epochs(log: &Rc<Log>, earlier: Option<&EpochHistory>) -> Result<(), IoFailure> {
    let mut epochs = EpochHistory::default();
    let mut next = readable_from(log, log.offsets().local_start()).await?;
    while let Some(first) = next {
        epochs.note_batch(first.header.format, first.header.leader_epoch, first.base_offset);
        // Loop invariant: the epoch extends at least to `low`, and `next` is the first batch at or after `high`.
        let (mut low, mut high) = (first.last_offset + 1, log.offsets().end());
        let mut probe = high - 1;
        next = None;
        while low < high {
            match readable_from(log, probe).await? {
                Some(batch) if batch.header.leader_epoch == first.header.leader_epoch => {
                    low = batch.last_offset + 1;
                }
                other => (high, next) = (probe, other),
            }
            probe = low + (high - low) / 2;
        }
    }
    epochs.truncate_from_start(log.local_start().get());
    // A log whose segments are all empty contradicts nothing.
    let found = |earlier| if log.size_bytes() == 0 { earlier } else { &epochs };
    let confirmed = earlier
        .and_then(|earlier| confirm(earlier, found(earlier), log.local_start().get()..log.end().get()));
    let epochs = confirmed.unwrap_or_else(|| epochs.with_exact_from(log.end().get()));
    let lock = log.appender.lock().await;
    log.state.borrow_mut().restore_epochs(&lock, epochs);
    Ok(())
}

/// The `earlier` cache for a log that has only these `offsets` left, if it agrees with the epochs `found` in their batches.
fn confirm(earlier: &EpochHistory, found: &EpochHistory, offsets: Range<i64>) -> Option<EpochHistory> {
    let mut probes = found.starts().iter().map(|start| start.start_offset).chain([offsets.end - 1]);
    if found.starts().is_empty() || probes.any(|offset| earlier.at(offset) != found.at(offset)) {
        return None;
    }
    let mut kept = EpochHistory::from_starts(earlier.starts().iter().copied());
    kept.truncate_from_end(offsets.end);
    kept.truncate_from_start(offsets.start);
    Some(kept.with_exact_from(earlier.exact_from().min(offsets.end)))
}

/// The first batch that ends at or above `offset` and is not damaged.
async fn readable_from(log: &Rc<Log>, offset: Offset) -> Result<Option<BatchLocation>, IoFailure> {
    let bases = log.state().segment_bases();
    for &base in &bases[bases.partition_point(|base| *base <= offset).saturating_sub(1)..] {
        let Some(segment) = log.cold_segment(base) else { continue };
        match Seek::of(log, &segment).batch_with(offset.max(base)).await {
            Ok(Some(found)) => return Ok(Some(found)),
            Err(ReadError::Io(failure)) => return Err(failure),
            Ok(None) | Err(_) => (),
        }
    }
    Ok(None)
}

impl LogState {
    pub fn active_base(&self) -> Offset {
        self.active().base()
    }

    /// Bytes of all segments but the active one.
    pub fn closed_bytes(&self) -> u64 {
        self.segments().bytes() - self.active().bytes()
    }

    /// Whether there is any sign that a transactional producer has written to the log.
    pub fn has_transactions(&self) -> bool {
        !self.producers().transactions.is_empty()
            || self.producers().table.entries().iter().any(|entry| entry.marker.is_some())
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_format::state::EpochStart;

    use super::*;

    fn history(starts: &[(i32, i64)]) -> EpochHistory {
        EpochHistory::from_starts(
            starts.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }),
        )
    }

    /// The segment in which epoch 2 starts is missing, and so is all of epoch 5.
    #[test]
    fn the_rest_of_a_log_confirms_its_epochs_and_another_log_does_not() {
        let confirmed = |found| confirm(&history(&[(0, 0), (2, 10), (5, 20)]), &history(found), 0..18);
        assert_eq!(confirmed(&[(0, 0), (2, 15)]), Some(history(&[(0, 0), (2, 10)])));
        assert_eq!([confirmed(&[(0, 0), (3, 15)]), confirmed(&[(0, 0)]), confirmed(&[])], [None, None, None]);
    }
}
