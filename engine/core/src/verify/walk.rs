//! Reads a log's segments in order, and passes their batches to the checks of indexes, transactions, epochs and gaps.
//!
//! Invariant: each corruption is reported once. Its consequences, such as index entries without a batch, are not.

use std::io;
use std::path::{Path, PathBuf};

use thalweg_engine_format::state::Anchor;
use thalweg_engine_format::unit::Offset;
use thalweg_protocol::batch::MAGIC;

use super::epochs::Epochs;
use super::gaps::{Gap, Gaps};
use super::index::{Fault, Index};
use super::journal::Journaled;
use super::report::{REBUILD, Report, Severity};
use super::segment::{Batch, Invalid, Piece, SegmentReader};
use super::transactions::Transactions;

/// A `.log` file of the partition.
pub(super) struct Segment {
    pub path: PathBuf,
    pub base_offset: Offset,
    /// The base offset of the next segment.
    pub next_offset: Option<Offset>,
    pub indexes: Vec<Index>,
}

/// What is known of a log before it is read.
#[derive(Default)]
pub(super) struct Expected {
    pub log_start: Offset,
    /// The first offset that a crash can have damaged. `i64::MAX` after a clean shutdown.
    pub unsynced_from: Offset,
    /// The minimum log end offset, and the name of the file that records it.
    pub end: Option<(Offset, &'static str)>,
    /// A batch that the log had at its last checkpoint.
    pub anchor: Option<Anchor>,
    /// The base offsets of index files whose segment is missing.
    pub orphans: Vec<Offset>,
    pub journaled: Journaled,
}

pub(super) struct Walk<'a, 'r> {
    pub expected: &'a Expected,
    pub report: &'a mut Report<'r>,
    pub transactions: Transactions,
    pub epochs: Epochs,
    pub gaps: Gaps,
    /// The offset after the last batch.
    pub end: Offset,
    /// Whether corruption has made the offset of the next batch unknown.
    pub is_lost: bool,
    /// Whether recovery would truncate the log at `end`, so that the rest is not read.
    pub is_torn: bool,
    /// Whether the last batch has a record without a key.
    pub is_keyless: bool,
    /// The last segment, if its file is empty.
    pub emptied: Option<PathBuf>,
}

impl Walk<'_, '_> {
    pub fn segment(&mut self, mut segment: Segment) {
        self.report.summary.segments += 1;
        self.skip_to(segment.base_offset, &segment.path, true);
        self.is_lost = false;
        let read = self.batches(&mut segment);
        if self.report.read(&segment.path, read).is_none() {
            self.lose(&mut segment);
        }
        let is_synced = segment.next_offset.unwrap_or(Offset::MAX - 1) < self.expected.unsynced_from;
        for index in segment.indexes {
            let path = index.path.clone();
            match index.finish(segment.next_offset.is_some()) {
                Err(Fault::Io(error)) => drop(self.report.read::<()>(&path, Err(error))),
                Err(Fault::Wrong(what)) if is_synced => {
                    self.report.damaged(&path, format!("{what}. {REBUILD}"))
                }
                Err(Fault::Empty) if is_synced => {
                    self.report.repairable(&path, "the file is empty, and the broker rebuilds it");
                }
                // After a crash, recovery does not use the indexes of segments that were still being written.
                _ => (),
            }
        }
    }

    fn batches(&mut self, segment: &mut Segment) -> io::Result<()> {
        let offsets =
            segment.base_offset..segment.next_offset.unwrap_or(segment.base_offset.saturating_add(1 << 32));
        let mut reader = SegmentReader::open(&segment.path, offsets)?;
        let mut next = reader.next()?;
        self.emptied = next.is_none().then(|| segment.path.clone());
        while let Some(piece) = next.take().filter(|_| !self.is_torn) {
            if let Piece::Batch(batch) = &piece
                && batch.header.base_offset == self.end
            {
                reader.advance_to(batch.end());
            }
            next = reader.next()?;
            match piece {
                Piece::Batch(batch) => {
                    let following = match &next {
                        Some(Piece::Batch(next)) => Some(next.header.base_offset),
                        _ => None,
                    };
                    self.batch(batch, following, segment);
                }
                Piece::Invalid(invalid) => {
                    let is_unwritten =
                        reader.source.has_unwritten_sector(invalid.bytes.start, invalid.bytes.end)?;
                    self.invalid(&invalid, is_unwritten, segment);
                }
                Piece::Zeros(from) => self.zeros(from, segment),
            }
        }
        Ok(())
    }

    /// Checks one batch. `following` is the base offset of the next batch in the file.
    fn batch(&mut self, mut batch: Batch, following: Option<Offset>, segment: &mut Segment) {
        let (base_offset, span) = (batch.header.base_offset, batch.end() - batch.header.base_offset);
        let limit = following.or(segment.next_offset).or(self.expected.end.map(|(end, _)| end));
        // The batch does not fit at its base offset, but would fit directly after the previous batch.
        let overshoots = base_offset > self.end
            && limit.is_some_and(|limit| (self.end.saturating_add(span)..batch.end()).contains(&limit));
        let is_end_known = following.is_some()
            || segment.next_offset.is_some()
            || limit == Some(self.end.saturating_add(span));
        if base_offset < self.end || overshoots && is_end_known {
            if self.end >= self.expected.unsynced_from {
                return self.tear(&segment.path, batch.position, "the batch does not continue the log");
            }
            let end = self.end.saturating_add(span);
            let what = format!(
                "the batch at byte {} has base offset {base_offset}, which does not fit its neighbours",
                batch.position
            );
            self.report.records(Severity::Damaged, &segment.path, (self.end, Some(end)), what);
            self.lose(segment);
            self.end = end.min(limit.unwrap_or(end)).max(self.end);
            return;
        }
        if self
            .expected
            .anchor
            .is_some_and(|it| Offset::new(it.base_offset) == base_offset && it.crc != batch.header.crc)
        {
            let what = "the last checkpoint has another batch here, so the directory holds a different log than it did";
            self.report.records(Severity::Damaged, &segment.path, (base_offset, Some(batch.end())), what);
        }
        // A compressed message of an old format states only its last offset.
        if batch.header.format < MAGIC {
            batch.header.base_offset = self.end;
        }
        self.skip_to(batch.header.base_offset, &segment.path, false);
        if self.is_torn {
            return;
        }
        if batch.is_compacted {
            self.gaps.note_compaction();
        }
        let is_synced = batch.end() <= self.expected.unsynced_from;
        if is_synced && batch.header.base_offset >= self.expected.log_start {
            self.epochs.push(&batch, &segment.path);
        }
        self.transactions.push(&batch, segment.base_offset, is_synced, self.report);
        segment.indexes.iter_mut().for_each(|index| index.push(&batch));
        self.report.count_batch(batch.header.total_bytes);
        (self.end, self.is_lost, self.is_keyless) = (batch.end(), false, batch.is_keyless);
    }

    /// Advances to `offset`, and reports any gap or overlap before it.
    fn skip_to(&mut self, offset: Offset, segment: &Path, is_between_segments: bool) {
        let offsets = self.end.max(self.expected.log_start)..offset;
        if self.end >= self.expected.unsynced_from {
            // An interrupted recovery or a power loss can leave such segments. A gap counts only after a
            // keyless batch, because a follower of a compacted log has gaps anywhere.
            if offset < self.end || offset > self.end && self.is_keyless {
                return self.tear(segment, 0, "the segment does not continue the log");
            }
        } else if offset < self.end {
            let what = "the segment before this one has these offsets too";
            self.report.records(Severity::Damaged, segment, (offset, Some(self.end)), what);
        } else if !offsets.is_empty() && !self.is_lost {
            let has_orphan =
                is_between_segments && self.expected.orphans.iter().any(|base| offsets.contains(base));
            let gap = Gap {
                segment: segment.to_owned(),
                offsets,
                is_between_segments,
                is_certain: self.is_keyless || has_orphan,
                emptied: self.emptied.take().filter(|_| is_between_segments),
            };
            self.gaps.push(gap, self.report);
        }
        self.end = offset;
    }

    fn invalid(&mut self, invalid: &Invalid, is_unwritten: bool, segment: &mut Segment) {
        let Invalid { bytes, why, next_offset } = invalid;
        let known_end = self.expected.end.map(|(end, _)| end).filter(|end| *end >= self.end);
        let end = next_offset.or(segment.next_offset).or(known_end);
        let what = format!("bytes {} to {} are not a valid batch: {why}", bytes.start, bytes.end - 1);
        if self.end >= self.expected.unsynced_from {
            let is_journaled = end.is_some_and(|end| self.expected.journaled.replayed_end(self.end) >= end);
            if next_offset.is_none() || is_unwritten || is_journaled {
                return self.tear(&segment.path, bytes.start, why);
            }
        }
        if end.is_some_and(|end| end > self.end && end <= self.expected.log_start) {
            self.report.repairable(&segment.path, format!("{what}. Their records were deleted before"));
        } else {
            self.report.records(Severity::Damaged, &segment.path, (self.end, end), what);
        }
        self.lose(segment);
    }

    /// Handles trailing zeros, which are preallocated space unless records are expected there.
    fn zeros(&mut self, from: u64, segment: &mut Segment) {
        let end = segment.next_offset.or(self.expected.end.map(|(end, _)| end));
        if self.end < self.expected.unsynced_from
            && end.is_some_and(|end| end > self.end.max(self.expected.log_start))
        {
            let what = format!("the file has only zeros from byte {from} on");
            self.report.records(Severity::Damaged, &segment.path, (self.end, end), what);
            self.lose(segment);
        }
    }

    fn tear(&mut self, segment: &Path, position: u64, why: &str) {
        let what = format!(
            "a crash left an incomplete write at byte {position}, offset {} ({why}). A start replaces it from the journal or truncates it",
            self.end
        );
        self.report.repairable(segment, what);
        self.is_torn = true;
    }

    fn lose(&mut self, segment: &mut Segment) {
        self.is_lost = true;
        self.transactions.forget_open();
        segment.indexes.clear();
    }
}
