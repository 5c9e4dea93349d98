//! Gives a log the state in its checkpoint, and adds what the segments have beyond the journal.

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::state::{LogPosition, Transactions};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoFailure};

use super::Opening;
use crate::recovery::checkpoints::Stored;
use crate::recovery::comparison::Fit;
use crate::recovery::derived::load_producers;
use crate::recovery::logs::Notes;
use crate::recovery::scan::{TrailingBytes, scan_from, sync_scanned, sync_scanned_from, up_to_hole};

impl Opening<'_> {
    pub(super) async fn load_clean(&mut self, stored: &Stored) -> Result<(), IoFailure> {
        let on_disk = &self.partition.on_disk;
        if self.has_kafka_rolled(stored).await? {
            // The log was absent at the shutdown, so the offset checkpoints may be those of another with its name.
            if !self.dir.past.checkpoints.knows(self.partition.id) {
                return self.adopt_partition().await;
            }
            // After a clean shutdown, the recovery point is the end of the log. A segment after it was put back since.
            let point = self.recovery_point().await?;
            let is_put_back = on_disk.last().is_some_and(|last| last.bytes > 0 && Some(last.base()) == point);
            let is_closed =
                self.dir.past.is_closed(self.partition) && !is_put_back && self.has_kafka_written().await?;
            let trailing = if is_closed { TrailingBytes::Nothing } else { TrailingBytes::Kafkas };
            return self.adopt(trailing).await;
        }
        self.take_checkpoint(stored);
        let last = (stored.synced.position > 0).then_some((stored.synced.base(), stored.synced.position));
        self.seed.indexed = on_disk.last().map(|last| (last.base(), last.bytes)) == last;
        if !self.seed.indexed && self.seed.corruption.is_none() {
            // Another program, such as Kafka, has written here since the clean shutdown.
            let trailing = if self.dir.past.is_closed(self.partition) {
                TrailingBytes::Nothing
            } else {
                TrailingBytes::Kafkas
            };
            self.scan(from_first_kept(&self.seed, on_disk, stored), stored.synced, trailing).await?;
            sync_scanned(&self.dir.io, &self.seed).await?;
            self.take_kafkas_high_watermark().await?;
        }
        Ok(())
    }

    pub(super) async fn load_unclean(&mut self, stored: &Stored) -> Result<(), IoFailure> {
        let on_disk = &self.partition.on_disk;
        self.take_checkpoint(stored);
        if self.seed.corruption.is_some() {
            return Ok(());
        }
        // The segments have batches that the journal lacks, although the checkpoint does not announce that.
        let is_ahead = self.plan.comparison.as_ref().is_some_and(|comparison| comparison.fit == Fit::Ahead);
        if is_ahead || stored.may_exceed_journal || self.outlasts_journal(stored) {
            let was_absent = self.was_absent(stored).await?;
            let is_continued = self.plan.journal_start == Some(stored.synced.end());
            let trailing = match stored.may_exceed_journal {
                true if !self.dir.past.has_later_run() || was_absent => TrailingBytes::Leading,
                // The scan must not cross a gap that the journal fills.
                false if is_continued && (self.dir.past.may_have_holes() || was_absent) => {
                    TrailingBytes::Leading
                }
                // A replica fetches the records after a gap again, but never those in it.
                false if self.dir.past.may_have_holes() && stored.high_watermark.is_some() => {
                    TrailingBytes::Leading
                }
                false if self.dir.past.may_have_holes() => TrailingBytes::Journaled,
                _ => TrailingBytes::Kafkas,
            };
            self.scan_past_checkpoint(stored, from_first_kept(&self.seed, on_disk, stored), trailing).await?;
        }
        if stored.truncated_below != [0, 0] {
            self.notes.repairs.note_truncated();
        }
        Ok(())
    }

    /// Whether the segments continue the checkpoint, and have whole batches that are torn in the journal. They are scanned
    /// then, because a replay would end before those and overwrite them.
    pub(super) fn outlasts_journal(&self, stored: &Stored) -> bool {
        self.plan.comparison.as_ref().is_some_and(|comparison| !comparison.only_copies.is_empty())
            && self.plan.journal_start == Some(stored.synced.end())
            && self.dir.past.may_have_holes()
    }

    /// Whether nobody has written to a held file's directory since the crash. A gap or a damaged batch is then a torn
    /// write, and otherwise compaction or corruption, which must not hide the later records.
    async fn was_absent(&self, stored: &Stored) -> Result<bool, IoFailure> {
        if !self.plan.is_held || self.plan.has_later_checkpoint || self.dir.past.has_kafka_run {
            return Ok(false);
        }
        let has_grown = self.recovery_point().await? > Some(stored.synced.end());
        Ok(!(has_grown && self.has_kafka_written().await?))
    }

    /// Recovers the batches that the segments have after the checkpoint. The journal replay continues from there.
    async fn scan_past_checkpoint(
        &mut self,
        stored: &PartitionCheckpoint,
        own: &[SegmentSeed],
        trailing: TrailingBytes,
    ) -> Result<(), IoFailure> {
        let is_new = trailing == TrailingBytes::Journaled && stored.synced.end() == Offset::ZERO;
        self.scan(if is_new { up_to_hole(own) } else { own }, stored.synced, trailing).await?;
        tracing::debug!(
            "{}: the checkpoint ends at offset {}, the segments at offset {}",
            self.seed.directory.display(),
            stored.synced.end(),
            self.seed.end()
        );
        // A standalone broker appends in one epoch per run, so batches of an earlier one were put here by someone else.
        // They must not make the original batches look corrupt once those are put back.
        let is_of_earlier_run = self.seed.end() > stored.synced.end()
            && stored.high_watermark.is_none()
            && self.seed.epochs.at(stored.synced.offset) < self.dir.past.checkpoints.leader_epoch;
        if is_of_earlier_run {
            self.seed.epochs = std::mem::take(&mut self.seed.epochs).with_exact_from(self.seed.end_offset);
        }
        // Skip the sync if nothing follows the checkpoint: that data is synced, and thousands of idle logs
        // would take long.
        let is_all = stored.synced.position > 0
            && (self.seed.active(), self.seed.end()) == (stored.synced.base(), stored.synced.end());
        if !is_all {
            sync_scanned_from(&self.dir.io, &self.seed, stored.synced.base()).await?;
        }
        let Notes { repairs, findings, .. } = &mut self.notes;
        repairs.note_untrimmed(&self.seed, own, stored.synced.base());
        repairs.note_leading();
        repairs.note_doubtful_indexes(&self.seed, Some(stored.synced.base()), findings);
        Ok(())
    }

    /// Recovers a partition whose checkpoint is corrupt. It starts from an older checkpoint, if there is one.
    /// If that one's segments have been deleted or compacted since, it scans all segments.
    pub(super) async fn load_outdated(&mut self, stored: Option<&Stored>) -> Result<(), IoFailure> {
        let (io, on_disk, fresh) = (&self.dir.io, &self.partition.on_disk, self.seed.clone());
        if let Some(stored) = stored {
            self.take_checkpoint(stored);
            if self.seed.corruption.is_none() {
                self.scan(on_disk, stored.synced, TrailingBytes::Journaled).await?;
            }
        }
        let (Some(first), Some(last)) = (on_disk.first(), on_disk.last()) else { return Ok(()) };
        let is_usable = stored.is_some() && self.seed.corruption.is_none();
        if !is_usable || self.seed.active() < last.base() {
            let log_start = stored.map_or(0, |stored| stored.log_start).max(first.base_offset);
            let mut whole = LogSeed { log_start, ..fresh };
            if self.dir.past.has_remote_mark {
                // Only this snapshot has the producers and the open transactions of a remote part.
                load_producers(io, &mut whole, first.base()).await?;
                whole.producers.truncate_to(first.base_offset);
            }
            let start = LogPosition::start_of(first.base());
            scan_from(io, &mut whole, on_disk, start, TrailingBytes::Journaled, &mut self.notes.last_batch)
                .await?;
            if !is_usable || whole.end() > self.seed.end() {
                self.seed = whole;
            }
        }
        sync_scanned(io, &self.seed).await
    }

    fn take_checkpoint(&mut self, stored: &Stored) {
        fill_from(&mut self.seed, stored, &self.partition.on_disk);
        let (checksum, is_clean) = (stored.identity.aborted_checksum, self.dir.past.checkpoints.clean);
        self.notes.findings.note_checkpoint(&self.seed, stored.start(), checksum, is_clean);
    }
}

/// Fills `seed` from the checkpoint, and checks it against the segment files.
fn fill_from(seed: &mut LogSeed, stored: &Stored, on_disk: &[SegmentSeed]) {
    let synced = stored.synced;
    seed.end_offset = synced.offset;
    seed.active_base = synced.segment;
    seed.first_dirty_offset = stored.first_dirty_offset;
    seed.high_watermark = stored.high_watermark;
    seed.moves = stored.moves;
    seed.epochs = stored.epochs.clone();
    // A log without records keeps its epoch: see `Log::is_emptied`.
    let is_emptied = synced.offset > 0 && stored.first_offset() == synced.offset;
    seed.epochs.truncate_from_end(synced.offset.saturating_add(i64::from(is_emptied)));
    seed.producers = stored.producers();
    seed.producers.truncate_to(synced.offset);
    let indexed = seed.transactions.markers_in(i64::MIN..synced.offset);
    seed.transactions =
        Transactions::recovered(stored.open.iter().copied(), indexed, stored.aborted.iter().copied());

    // Segments entirely below the log start offset count as deleted, even if their files still exist.
    let first = on_disk.partition_point(|segment| segment.base() <= stored.start()).saturating_sub(1);
    let closed = on_disk[first.min(on_disk.len())..].iter().copied();
    seed.segments = closed.filter(|segment| segment.base() < synced.base()).collect();
    if stored.identity.is_truncating && stored.start() >= synced.base() {
        // A full truncation was interrupted. An earlier file may reach beyond the new log start, and would come back.
        seed.segments.clear();
    }
    let active = on_disk.iter().find(|segment| segment.base() == synced.base());
    match active {
        Some(found) if found.bytes >= synced.position => {
            seed.segments.push(SegmentSeed { base_offset: synced.segment, bytes: synced.position });
        }
        None if synced.position == 0 => (),
        found => seed.corruption = Some(missing(seed, synced, found.map_or(0, |found| found.bytes))),
    }
    seed.log_start =
        stored.log_start.max(seed.segments.first().map_or(synced.segment, |first| first.base_offset));
}

fn missing(seed: &LogSeed, synced: LogPosition, bytes: u64) -> Corruption {
    let path = FileKind::Log.path(&seed.directory, synced.segment);
    let what =
        format!("the file has {bytes} bytes, but the checkpoint records {} synced bytes", synced.position);
    Corruption { path, position: bytes, offset: -1, what }
}

/// The segments without those below the log start offset, whose deletion is pending.
fn from_first_kept<'a>(seed: &LogSeed, on_disk: &'a [SegmentSeed], stored: &Stored) -> &'a [SegmentSeed] {
    let first = seed.segments.first().map_or(stored.synced.base(), |first| first.base());
    &on_disk[on_disk.partition_point(|segment| segment.base() < first)..]
}

#[cfg(test)]
mod tests {
    use thalweg_engine_io::id::PartitionId;
    use uuid::Uuid;

    use super::*;

    /// The seed of a log that starts at `log_start`, and is synced up to byte 500 of segment 20.
    fn filled(log_start: i64, files: &[(i64, u64)]) -> LogSeed {
        let mut stored = Stored::empty(PartitionId { topic: Uuid::nil(), index: 0 }, String::new());
        stored.checkpoint.synced = LogPosition { segment: 20, position: 500, offset: 25 };
        stored.checkpoint.log_start = log_start;
        let on_disk =
            Vec::from_iter(files.iter().map(|&(base_offset, bytes)| SegmentSeed { base_offset, bytes }));
        let mut seed = LogSeed::default();
        fill_from(&mut seed, &stored, &on_disk);
        seed
    }

    #[test]
    fn a_log_has_neither_deleted_segments_nor_bytes_after_the_checkpoint() {
        let seed = filled(12, &[(0, 900), (10, 900), (20, 4096), (30, 4096)]);
        let segments = Vec::from_iter(seed.segments.iter().map(|it| (it.base_offset, it.bytes)));
        assert_eq!((seed.log_start..seed.end_offset, segments), (12..25, vec![(10, 900), (20, 500)]));
        assert!(seed.corruption.is_none());
    }

    #[test]
    fn a_segment_that_lacks_synced_bytes_is_a_corruption() {
        assert_eq!(filled(0, &[(20, 499)]).corruption.map(|it| it.position), Some(499));
        assert_eq!(filled(0, &[(10, 900)]).corruption.map(|it| it.position), Some(0));
    }
}
