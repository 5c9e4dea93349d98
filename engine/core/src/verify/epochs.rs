//! Compares the leader epochs of batches, which no CRC covers, with the epoch list of Thalweg's checkpoint or of `leader-epoch-checkpoint`.

use std::ops::Range;
use std::path::{Path, PathBuf};

use thalweg_engine_format::state::EpochHistory;
use thalweg_engine_format::unit::Offset;

use super::report::{Report, Severity};
use super::segment::Batch;

pub(super) struct Epochs {
    history: EpochHistory,
    /// The name of the file that the epoch list comes from.
    source: String,
    previous: i32,
    /// Consecutive batches that contradict the list.
    mismatches: Vec<Mismatch>,
}

struct Mismatch {
    segment: PathBuf,
    offsets: Range<Offset>,
    found: i32,
    expected: i32,
}

/// The most mismatches to report. With more, the list is probably wrong and not the batches.
const MISMATCHES_MAX: usize = 16;

impl Epochs {
    pub fn new(history: EpochHistory, source: &str) -> Epochs {
        Epochs { history, source: source.to_owned(), previous: -1, mismatches: Vec::new() }
    }

    pub fn push(&mut self, batch: &Batch, segment: &Path) {
        let (offset, found) = (batch.header.base_offset, batch.header.leader_epoch);
        let previous = std::mem::replace(&mut self.previous, found);
        let Some(expected) = self.history.exactly_at(offset.get()) else { return };
        if batch.header.format < thalweg_protocol::batch::MAGIC {
            return;
        }
        if found == expected {
            // A lower epoch that matches the list means that the epoch counter was reset here. The list has
            // dropped the earlier entries, so the earlier mismatches are no errors.
            let is_flipped = self
                .mismatches
                .last()
                .is_some_and(|last| last.offsets.end == offset && last.expected == found);
            if found < previous && !is_flipped {
                self.mismatches.clear();
            }
        } else if let Some(last) =
            self.mismatches.last_mut().filter(|last| (last.found, last.expected) == (found, expected))
        {
            last.offsets.end = batch.end();
        } else if self.mismatches.len() < MISMATCHES_MAX {
            self.mismatches.push(Mismatch {
                segment: segment.to_owned(),
                offsets: offset..batch.end(),
                found,
                expected,
            });
        }
    }

    pub fn finish(self, report: &mut Report<'_>) {
        for Mismatch { segment, offsets, found, expected } in self.mismatches {
            let what = format!("the leader epoch is {found}, but {} has {expected}", self.source);
            report.records(Severity::Damaged, &segment, (offsets.start, Some(offsets.end)), what);
        }
    }
}
