//! A log's `.txnindex` files, in which Kafka looks for aborted transactions.
//!
//! Invariant: a checkpoint has every aborted transaction that no durable index has.

use std::ops::Range;

use thalweg_engine_format::format::names::{FileKind, SegmentFileKind};
use thalweg_engine_format::format::transaction_index;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::small_file::{read_file, replace_file, unlink};

use crate::log::Log;

/// The transaction indexes of all segments.
pub struct TransactionIndexes<'l> {
    log: &'l Log,
}

impl<'l> TransactionIndexes<'l> {
    pub fn of(log: &'l Log) -> TransactionIndexes<'l> {
        TransactionIndexes { log }
    }

    /// Writes a segment's `NNN.txnindex`: the transactions whose abort markers are in it. The write is
    /// durable, because later checkpoints omit these transactions.
    pub async fn write(&self, segment: Range<Offset>) -> Result<(), IoFailure> {
        let log = self.log;
        let aborted = log.state().producers().transactions.markers_in(Offset::bare(segment.clone()));
        let path = log.files.path_of(FileKind::TransactionIndex, segment.start);
        replace_file(&log.io, &path, transaction_index::encode(&aborted).into()).await?;
        log.state.borrow_mut().note_aborted_indexed(segment);
        Ok(())
    }

    /// Writes every transaction index that lacks entries, because Kafka looks for aborted transactions there.
    /// Returns the base offsets of those segments.
    pub async fn write_all(&self) -> Result<Vec<Offset>, IoFailure> {
        let log = self.log;
        let segments = {
            let state = log.state.borrow();
            let unstored = state.producers().transactions.unindexed(i64::MAX);
            let bases = state.segments().iter().map(|segment| segment.base());
            let ends = bases.clone().skip(1).chain([Offset::MAX]);
            let has_any = |range: &Range<Offset>| {
                unstored.iter().any(|aborted| range.contains(&Offset::new(aborted.last_offset)))
            };
            bases.zip(ends).map(|(base, end)| base..end).filter(has_any).collect::<Vec<_>>()
        };
        for segment in &segments {
            self.write(segment.clone()).await?;
        }
        Ok(segments.iter().map(|segment| segment.start).collect())
    }

    /// Durably removes the aborted transactions with markers at or above `end` from every `.txnindex`.
    /// Otherwise recovery would load them, and hide the records that reuse their offsets. Any index may have
    /// some, since a replay can roll segments at other offsets.
    pub async fn trim(&self, end: Offset) -> Result<(), IoFailure> {
        let log = self.log;
        for base_offset in self.list().await? {
            let path = log.files.path_of(FileKind::TransactionIndex, base_offset);
            let bytes = read_file(&log.io, &path).await?.unwrap_or_default();
            // Skip an index that cannot be decoded. Recovery reports it and loads nothing from it.
            let Ok(mut aborted) = transaction_index::decode(&bytes) else { continue };
            let before = aborted.len();
            aborted.retain(|aborted| Offset::new(aborted.last_offset) < end);
            if aborted.len() < before {
                replace_file(&log.io, &path, transaction_index::encode(&aborted).into()).await?;
            }
        }
        Ok(())
    }

    /// The base offsets of the `.txnindex` files.
    async fn list(&self) -> Result<Vec<Offset>, IoFailure> {
        let log = self.log;
        let dir = log.directory();
        let entries = log.io.list_dir(&dir).await.context("list", &dir)?;
        Ok(entries.iter().filter_map(|it| SegmentFileKind::TransactionIndex.live_base(&it.name)).collect())
    }

    /// Rewrites the transaction indexes, so that exactly the segments with abort markers have one.
    pub async fn replace_all(&self) -> Result<(), IoFailure> {
        let log = self.log;
        let found = self.list().await?;
        let written = self.write_all().await?;
        for stale in found.into_iter().filter(|base| written.binary_search(base).is_err()) {
            unlink(&log.io, &log.files.path_of(FileKind::TransactionIndex, stale)).await?;
        }
        log.files.sync_directory().await
    }
}
