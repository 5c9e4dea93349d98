//! Decides whether offsets without a batch were compacted or are missing.
//!
//! The topic's settings are not in its directory, and a follower copies gaps without having compacted anything. So the decision rests
//! on what the checkpoints and the rest of the log show.

use std::ops::Range;
use std::path::PathBuf;

use super::report::{Report, Severity};
use thalweg_engine_format::unit::Offset;

/// Whether a log is known to be compacted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compaction {
    Yes,
    No,
    Unknown,
}

pub(super) struct Gap {
    /// The segment that has the next batch.
    pub segment: PathBuf,
    pub offsets: Range<Offset>,
    /// Whether the gap ends at a segment's base offset, as it does if the previous segment is missing.
    pub is_between_segments: bool,
    /// Whether compaction is ruled out as the cause.
    pub is_certain: bool,
    /// The segment before the gap, if its file is empty.
    pub emptied: Option<PathBuf>,
}

pub(super) struct Gaps {
    compaction: Compaction,
    undecided: Vec<Gap>,
}

/// The most gaps between segments that are reported for one log.
const UNDECIDED_MAX: usize = 1024;

impl Gaps {
    pub fn new(compaction: Compaction) -> Gaps {
        Gaps { compaction, undecided: Vec::new() }
    }

    pub fn note_compaction(&mut self) {
        self.compaction = Compaction::Yes;
    }

    pub fn push(&mut self, gap: Gap, report: &mut Report<'_>) {
        if gap.is_between_segments && is_wide(&gap.offsets) {
            self.note_compaction();
        } else if gap.is_certain {
            report_missing(&gap, report);
        } else if !gap.is_between_segments {
            self.note_compaction();
        } else if self.undecided.len() < UNDECIDED_MAX {
            self.undecided.push(gap);
        }
    }

    pub fn finish(self, report: &mut Report<'_>) {
        for gap in &self.undecided {
            match self.compaction {
                Compaction::Yes => (),
                Compaction::No => report_missing(gap, report),
                Compaction::Unknown => {
                    let what = "these offsets before the segment have no records. Unless the topic is compacted, a segment is missing";
                    report.records(
                        Severity::Repairable,
                        &gap.segment,
                        (gap.offsets.start, Some(gap.offsets.end)),
                        what,
                    );
                }
            }
        }
    }
}

/// Whether a gap is too wide for a lost segment. A follower starts a new segment after a compaction gap that
/// none can span.
pub(super) fn is_wide(gap: &Range<Offset>) -> bool {
    gap.end.saturating_sub(1 << 30) > gap.start
}

fn report_missing(gap: &Gap, report: &mut Report<'_>) {
    let what = match gap.is_between_segments {
        true if gap.emptied.is_some() => "the file is empty, and its records are missing",
        true => "the records before this segment are missing",
        false => "the records are missing, or the next batch has a wrong base offset",
    };
    let segment = gap.emptied.as_ref().unwrap_or(&gap.segment);
    report.records(Severity::Damaged, segment, (gap.offsets.start, Some(gap.offsets.end)), what);
}
