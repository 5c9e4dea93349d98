//! Writes Kafka's transaction indexes, producer snapshots and leader epoch checkpoint.

use std::ops::Range;
use std::path::Path;

use thalweg_engine_format::format::names::{FileKind, SegmentFileKind};
use thalweg_engine_format::format::transaction_index;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::small_file::{read_file, replace_file, unlink, write_file};

use crate::log::Log;

impl Log {
    /// Writes a segment's `NNN.txnindex`: the transactions whose abort markers are in it. The write is
    /// durable, because later checkpoints omit these transactions.
    pub(crate) async fn write_aborted(&self, segment: Range<i64>) -> Result<(), IoFailure> {
        let aborted = self.state.borrow().producers.transactions.markers_in(segment.clone());
        let path = self.path_of(FileKind::TransactionIndex, segment.start);
        replace_file(&self.io, &path, transaction_index::encode(&aborted).into()).await?;
        self.state.borrow_mut().producers.transactions.mark_indexed(&segment);
        Ok(())
    }

    /// Writes every transaction index that lacks entries, because Kafka looks for aborted transactions there.
    /// Returns the base offsets of those segments.
    pub(crate) async fn write_all_aborted(&self) -> Result<Vec<i64>, IoFailure> {
        let segments = {
            let state = self.state.borrow();
            let unstored = state.producers.transactions.unindexed(i64::MAX);
            let bases = state.segments.iter().map(|segment| segment.base_offset);
            let ends = bases.clone().skip(1).chain([i64::MAX]);
            let has_any =
                |range: &Range<i64>| unstored.iter().any(|aborted| range.contains(&aborted.last_offset));
            bases.zip(ends).map(|(base, end)| base..end).filter(has_any).collect::<Vec<_>>()
        };
        for segment in &segments {
            self.write_aborted(segment.clone()).await?;
        }
        Ok(segments.iter().map(|segment| segment.start).collect())
    }

    /// Durably removes the aborted transactions with markers at or above `end` from every `.txnindex`.
    /// Otherwise recovery would load them, and hide the records that reuse their offsets. Any index may have
    /// some, since a replay can roll segments at other offsets.
    pub async fn trim_transaction_indexes(&self, end: i64) -> Result<(), IoFailure> {
        for base_offset in self.list_transaction_indexes().await? {
            let path = self.path_of(FileKind::TransactionIndex, base_offset);
            let bytes = read_file(&self.io, &path).await?.unwrap_or_default();
            // Skip an index that cannot be decoded. Recovery reports it and loads nothing from it.
            let Ok(mut aborted) = transaction_index::decode(&bytes) else { continue };
            let before = aborted.len();
            aborted.retain(|aborted| aborted.last_offset < end);
            if aborted.len() < before {
                replace_file(&self.io, &path, transaction_index::encode(&aborted).into()).await?;
            }
        }
        Ok(())
    }

    /// Writes `NNN.snapshot`: the producer state at `offset`, as Kafka does on a roll and at shutdown.
    pub(crate) async fn write_snapshot(&self, offset: i64) -> Result<(), IoFailure> {
        let path = self.path_of(FileKind::Snapshot, offset);
        self.write_if_changed(&path, self.producer_snapshot(offset)).await
    }

    /// Encodes the producer snapshot at `offset`.
    pub(crate) fn producer_snapshot(&self, offset: i64) -> Vec<u8> {
        let state = self.state.borrow();
        let current = || state.producers.snapshot(offset);
        state.rolled_snapshot(offset).unwrap_or_else(current)
    }

    /// Writes a file unless it already has this content. The old file is unlinked and not truncated, because
    /// a backup may have a hard link to it.
    pub(crate) fn write_if_changed<'a>(
        &'a self,
        path: &'a Path,
        content: Vec<u8>,
    ) -> Boxed<'a, Result<(), IoFailure>> {
        Box::pin(async move {
            match read_file(&self.io, path).await {
                Ok(Some(old)) if old == content => return Ok(()),
                Ok(None) => (),
                _ => unlink(&self.io, path).await?,
            }
            write_file(&self.io, path, content.into()).await
        })
    }

    /// The base offsets of the `.txnindex` files.
    pub(crate) async fn list_transaction_indexes(&self) -> Result<Vec<i64>, IoFailure> {
        let dir = self.directory();
        let entries = self.io.list_dir(&dir).await.context("list", &dir)?;
        Ok(entries.iter().filter_map(|it| SegmentFileKind::TransactionIndex.live_offset(&it.name)).collect())
    }
}
