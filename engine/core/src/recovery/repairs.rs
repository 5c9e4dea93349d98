//! What has to be removed from a log's files after the replay, because they may contain more than the log.
//!
//! With `os` and `memory`, the journal does not keep what was handed to the kernel, and after a power loss
//! any part of that may be missing. Large appends with `disk` are durable in segments only. Each log is
//! recovered up to its first incomplete batch. The remainder is saved beside the segment and truncated before
//! anything is appended, so that a later recovery cannot mistake it for a continuation.

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::small_file::sync;
use thalweg_engine_journal::segment_scan::SegmentScan;
use thalweg_engine_log::log::Log;

use super::derived::Findings;
use super::directory::Directory;

/// The pending repairs of one log. The opening and the replay note them, and settling carries them out.
#[derive(Default)]
pub(super) struct Repairs {
    /// Whether the active segment may have data after the recovered log end.
    is_leading: bool,
    /// Whether the log was truncated in the last generation.
    was_truncated: bool,
    /// Segments with the bytes that belong to the log.
    truncations: Vec<SegmentSeed>,
    /// Segments whose index files may be incomplete, because they date from before the segment was closed.
    doubtful_indexes: Vec<Offset>,
}

impl Repairs {
    pub fn note_leading(&mut self) {
        self.is_leading = true;
    }

    /// The last segment may still have truncated data.
    pub fn note_truncated(&mut self) {
        (self.was_truncated, self.is_leading) = (true, true);
    }

    /// Notes the segments from base offset `from` on that were rolled but not trimmed. They still have their preallocated space.
    pub fn note_untrimmed(&mut self, seed: &LogSeed, found: &[SegmentSeed], from: Offset) {
        let is_longer = |segment: &SegmentSeed| {
            found.iter().any(|found| found.base() == segment.base() && found.bytes > segment.bytes)
        };
        let closed = seed.segments.iter().filter(|segment| segment.base() != seed.active());
        self.truncations.extend(closed.filter(|segment| segment.base() >= from && is_longer(segment)));
    }

    /// Marks the indexes that may be incomplete. An open segment may have part of its index in files. If it
    /// was closed since the checkpoint but not synced, only that part may survive, which makes its records
    /// look older than they are. `open` is the first such segment; None means that any may be.
    pub fn note_doubtful_indexes(&mut self, seed: &LogSeed, open: Option<Offset>, findings: &Findings) {
        // Skip empty segments, whose empty index shows that compaction removed everything.
        let bases = seed.segments.iter().skip(1).map(|next| next.base()).chain([seed.active()]);
        let closed =
            seed.segments.iter().zip(bases).filter(|(s, _)| s.base() != seed.active() && s.bytes > 0);
        // The snapshot at a segment's end is written after its index, or by the clean shutdown that left the old index.
        let is_doubtful = |&(base, next): &(Offset, Offset)| {
            open.is_none_or(|open| base == open || base > open && !findings.has_snapshot(next))
        };
        let doubtful = closed.map(|(segment, next)| (segment.base(), next)).filter(is_doubtful);
        self.doubtful_indexes.extend(doubtful.map(|(base, _)| base));
    }

    /// After the replay, saves the bytes that follow the log's end in its active segment, and schedules their truncation. `found` are
    /// the segments at startup.
    pub async fn save_trailing_bytes(&mut self, log: &Log, found: &[SegmentSeed]) -> Result<(), IoFailure> {
        if !self.is_leading {
            return Ok(());
        }
        let seed = log.to_seed();
        let is_last = |segment: &&SegmentSeed| segment.base() == seed.active();
        let (Some(found), Some(&end)) = (found.iter().find(is_last), seed.segments.last().filter(is_last))
        else {
            return Ok(());
        };
        if end.bytes >= found.bytes {
            // A crashed process may have truncated the file without a sync, so truncate and sync it again.
            self.truncations.extend(self.was_truncated.then_some(end));
            return Ok(());
        }
        let mut scan = SegmentScan::open(log.io(), &seed.directory, found).await?;
        scan.position = end.bytes;
        if !scan.rest_is_zero().await? {
            scan.save_torn(log.io()).await?;
            self.truncations.push(end);
        }
        Ok(())
    }

    /// Once the log is synced, truncates the data that follows its end, and deletes the indexes that may be incomplete. They are
    /// rebuilt on demand.
    pub async fn apply(&self, dir: &Directory, log: &Log) -> Result<(), IoFailure> {
        assert!(
            !log.state().is_dirty(),
            "{} is truncated before its replayed records are synced",
            log.name()
        );
        for segment in &self.truncations {
            let path = FileKind::Log.path(&log.directory(), segment.base_offset);
            let file = log.volume().truncate_unshared(&path, segment.bytes).await?;
            file.sync().await.context("sync", &path)?;
        }
        for base_offset in &self.doubtful_indexes {
            dir.remove_indexes(&log.directory(), *base_offset).await?;
            sync(&dir.io, &log.directory()).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments(all: &[(i64, u64)]) -> Vec<SegmentSeed> {
        all.iter().map(|&(base_offset, bytes)| SegmentSeed { base_offset, bytes }).collect()
    }

    fn seed() -> LogSeed {
        LogSeed {
            segments: segments(&[(0, 70), (10, 70), (20, 0), (30, 70), (40, 70)]),
            active_base: 40,
            ..LogSeed::default()
        }
    }

    #[test]
    fn only_segments_that_were_rolled_after_the_checkpoint_are_trimmed() {
        let mut repairs = Repairs::default();
        repairs.note_untrimmed(
            &seed(),
            &segments(&[(0, 4096), (10, 4096), (20, 0), (30, 70), (40, 4096)]),
            Offset::new(10),
        );
        assert_eq!(repairs.truncations, segments(&[(10, 70)]));
    }

    #[test]
    fn the_index_of_an_empty_or_active_segment_is_never_doubted() {
        let doubted = |open| {
            let mut repairs = Repairs::default();
            repairs.note_doubtful_indexes(&seed(), open, &Findings::default());
            repairs.doubtful_indexes.into_iter().map(Offset::get).collect::<Vec<_>>()
        };
        assert_eq!(
            [doubted(None), doubted(Some(Offset::new(10))), doubted(Some(Offset::new(40)))],
            [vec![0, 10, 30], vec![10, 30], vec![]]
        );
    }
}
