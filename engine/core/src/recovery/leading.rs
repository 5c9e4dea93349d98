//! Recovers logs whose segments may contain more than the checkpoint and the journals record.
//!
//! With `os` and `memory`, the journal does not keep what was handed to the kernel, and after a power loss
//! any part of that may be missing. Large appends with `disk` are durable in segments only. Each log is
//! recovered up to its first incomplete batch. The remainder is saved beside the segment and truncated before
//! anything is appended, so that a later recovery cannot mistake it for a continuation.

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::small_file::sync;
use thalweg_engine_journal::segment_scan::SegmentScan;

use super::adopt::TrailingBytes;
use super::directory::Directory;

/// A segment to truncate to the bytes that belong to its log.
pub(super) struct Truncation {
    partition: PartitionId,
    segment: SegmentSeed,
}

impl Directory {
    /// Recovers the batches that the segments have after the checkpoint. The journal replay continues from there.
    pub(super) async fn scan_past_checkpoint(
        &mut self,
        seed: &mut LogSeed,
        stored: &PartitionCheckpoint,
        own: &[SegmentSeed],
        trailing: TrailingBytes,
    ) -> Result<(), IoFailure> {
        self.scan_from(seed, own, stored.synced, trailing).await?;
        tracing::debug!(
            "{}: the checkpoint ends at offset {}, the segments at offset {}",
            seed.directory.display(),
            stored.synced.offset,
            seed.end_offset
        );
        // A standalone broker appends in one epoch per run, so batches of an earlier one were put here by someone else.
        // They must not make the original batches look corrupt once those are put back.
        let is_of_earlier_run = seed.end_offset > stored.synced.offset
            && stored.high_watermark().is_none()
            && seed.epochs.at(stored.synced.offset) < self.checkpoints.leader_epoch;
        if is_of_earlier_run {
            seed.epochs = std::mem::take(&mut seed.epochs).with_exact_from(seed.end_offset);
        }
        // Skip the sync if nothing follows the checkpoint: that data is synced, and thousands of idle logs
        // would take long.
        let is_all = stored.synced.position > 0
            && (seed.active_base, seed.end_offset) == (stored.synced.segment, stored.synced.offset);
        if !is_all {
            self.sync_scanned_from(seed, stored.synced.segment).await?;
        }
        // A segment that was rolled but not trimmed still has its preallocated space.
        let is_longer = |segment: &SegmentSeed| {
            own.iter().any(|found| found.base_offset == segment.base_offset && found.bytes > segment.bytes)
        };
        let closed = seed.segments.iter().filter(|segment| segment.base_offset != seed.active_base);
        let unfinished =
            closed.filter(|segment| segment.base_offset >= stored.synced.segment && is_longer(segment));
        self.truncations
            .extend(unfinished.map(|segment| Truncation { partition: stored.id, segment: *segment }));
        self.leading.insert(stored.id);
        self.note_doubtful_indexes(seed, Some(stored.synced.segment));
        Ok(())
    }

    /// Marks the indexes that may be incomplete. An open segment may have part of its index in files. If it
    /// was closed since the checkpoint but not synced, only that part may survive, which makes its records
    /// look older than they are. `open` is the first such segment; None means that any may be.
    pub(super) fn note_doubtful_indexes(&mut self, seed: &LogSeed, open: Option<i64>) {
        let Some(id) = seed.id else { return };
        // Skip empty segments, whose empty index shows that compaction removed everything.
        let bases = seed.segments.iter().skip(1).map(|next| next.base_offset).chain([seed.active_base]);
        let closed =
            seed.segments.iter().zip(bases).filter(|(s, _)| s.base_offset != seed.active_base && s.bytes > 0);
        // The snapshot at a segment's end is written after its index, or by the clean shutdown that left the old index.
        let is_doubtful = |&(base, next): &(i64, i64)| {
            open.is_none_or(|open| base == open || base > open && !self.derived.has_snapshot(id, next))
        };
        let doubtful = closed.map(|(segment, next)| (segment.base_offset, next)).filter(is_doubtful);
        self.doubtful_indexes.extend(doubtful.map(|(base, _)| (id, base)));
    }

    /// After the replay, saves the bytes that follow each log's end in its active segment, and schedules
    /// their truncation.
    pub(super) async fn save_trailing_bytes(&mut self) -> Result<(), IoFailure> {
        for id in std::mem::take(&mut self.leading) {
            let Some(log) = self.served(id) else { continue };
            let seed = log.to_seed();
            let found = self.found.get(&id).into_iter().flatten();
            let is_last = |segment: &SegmentSeed| segment.base_offset == seed.active_base;
            let (Some(found), Some(end)) =
                (found.copied().find(is_last), seed.segments.last().copied().filter(is_last))
            else {
                continue;
            };
            if end.bytes >= found.bytes {
                if self.truncated.contains(&id) {
                    // A crashed process may have truncated the file without a sync, so truncate and sync it again.
                    self.truncations.push(Truncation { partition: id, segment: end });
                }
                continue;
            }
            let mut scan = SegmentScan::open(&self.io, &seed.directory, &found).await?;
            scan.position = end.bytes;
            if !scan.rest_is_zero().await? {
                scan.save_torn(&self.io).await?;
                self.truncations.push(Truncation { partition: id, segment: end });
            }
        }
        Ok(())
    }

    /// Once the logs are flushed, truncates the data that follows their ends.
    pub(super) async fn truncate_trailing_bytes(&mut self) -> Result<(), IoFailure> {
        for Truncation { partition, segment } in std::mem::take(&mut self.truncations) {
            let Some(log) = self.logs.get(&partition).filter(|_| self.may_change(partition)) else {
                continue;
            };
            assert!(!log.is_dirty(), "{partition} is truncated before its replayed records are synced");
            let path = FileKind::Log.path(&log.directory(), segment.base_offset);
            let file = self.volume.truncate_unshared(&path, segment.bytes).await?;
            file.sync().await.context("sync", &path)?;
        }
        Ok(())
    }

    /// Deletes the indexes that may be incomplete. They are rebuilt on demand.
    pub(super) async fn drop_doubtful_indexes(&mut self) -> Result<(), IoFailure> {
        for (partition, base_offset) in std::mem::take(&mut self.doubtful_indexes) {
            let Some(log) = self.logs.get(&partition).filter(|_| self.may_change(partition)) else {
                continue;
            };
            let directory = log.directory();
            self.remove_indexes(&directory, base_offset).await?;
            sync(&self.io, &directory).await?;
        }
        Ok(())
    }
}
