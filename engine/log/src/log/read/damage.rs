//! What reads have found wrong with a log's segments: corrupt ranges, files that are gone or too short, and offsets that no
//! segment has.
//!
//! Invariant: this is only a memory of findings. Each read checks the files again, so a repaired file is served at once.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoFailure, ReadError};

use super::seek::Seek;
use super::slice::failed_sync;
use crate::bounds::{LOGGED_CORRUPTIONS_MAX, SEGMENT_GAP_MAX};
use crate::log::cold::ColdSegment;
use crate::log::{Log, LogState};

#[derive(Default)]
pub(super) struct Findings {
    /// The files and positions that were logged last. Clients retry a failed fetch many times per second.
    logged: RefCell<VecDeque<(PathBuf, u64)>>,
    /// The gaps between segments that reads have crossed, by the base offset of the segment after each.
    gaps: RefCell<BTreeMap<Offset, Gap>>,
}

struct Gap {
    /// The log's cache key at the time of the read.
    content: u64,
    /// The lowest offset that a read has not found.
    start: Offset,
}

impl Findings {
    /// Whether this place has not been logged yet.
    fn is_new(&self, corruption: &Corruption) -> bool {
        let (mut logged, place) = (self.logged.borrow_mut(), (corruption.path.clone(), corruption.position));
        if logged.contains(&place) {
            return false;
        }
        logged.push_front(place);
        logged.truncate(LOGGED_CORRUPTIONS_MAX);
        true
    }
}

pub(crate) fn damage(segment: &ColdSegment, position: u64, offset: Offset, what: &str) -> ReadError {
    let path = segment.path.clone();
    ReadError::Corrupt(Corruption { path, position, offset: offset.get(), what: what.to_string() })
}

pub(super) fn log_once(log: &Log, error: &ReadError) {
    if let ReadError::Corrupt(corruption) = error
        && log.reader.findings.is_new(corruption)
    {
        tracing::error!(event = "segment_corrupt", "{}: {corruption}", log.name);
    }
}

/// Tells corruption from a failing disk. A failed sync explains missing data, which the next recovery restores from the
/// journal. Without one, a segment file that is gone or too short is corrupt.
pub(super) fn attributed(log: &Log, error: ReadError) -> ReadError {
    match &error {
        ReadError::Corrupt(corruption) => base_offset_of(&corruption.path)
            .and_then(|base| failed_sync(log, base, corruption.position))
            .map_or(error, Into::into),
        ReadError::Io(failure) => lost_file(log, failure).map_or(error, Into::into),
        _ => error,
    }
}

pub(crate) fn lost_file(log: &Log, failure: &IoFailure) -> Option<Corruption> {
    let what = match failure.source.kind() {
        ErrorKind::NotFound => "the segment file has disappeared",
        ErrorKind::UnexpectedEof => {
            "the segment file has become shorter than the data that was written to it"
        }
        _ => return None,
    };
    let base = base_offset_of(&failure.path).filter(|base| log.state().segments().find(*base).is_some())?;
    (failure.path == log.files.path_of(FileKind::Log, base) && log.volume().failure().is_none())
        .then(|| Corruption::of_file(failure.path.clone(), what.to_owned()))
}

fn base_offset_of(path: &Path) -> Option<Offset> {
    path.file_stem()?.to_str()?.parse().ok().map(Offset::new)
}

/// Notes that `segment` ends before `offsets`, and that the next one begins after them.
pub(super) fn note_gap(log: &Log, segment: &ColdSegment, offsets: Range<Offset>) {
    if offsets.is_empty() || log.state().may_have_gaps() || offsets.end - offsets.start > SEGMENT_GAP_MAX {
        return;
    }
    let mut gaps = log.reader.findings.gaps.borrow_mut();
    gaps.retain(|end, gap| gap.content == segment.content && *end > log.local_start());
    let gap = gaps.entry(offsets.end).or_insert(Gap { content: segment.content, start: offsets.start });
    gap.start = gap.start.min(offsets.start);
}

impl LogState {
    /// Whether compaction may have left gaps between segments.
    pub(crate) fn may_have_gaps(&self) -> bool {
        !self.is_sealed && (self.options().compact || self.cleaned() > Offset::ZERO)
    }

    /// Whether the segment before `base_offset` must end there. Only compaction leaves a gap between two segments that this engine
    /// has written. A Kafka follower also rolls at the gaps that it copies.
    pub(crate) fn is_contiguous_up_to(&self, base_offset: Offset) -> bool {
        !self.may_have_gaps() && base_offset.get() > self.epochs().exact_from()
    }
}

impl Log {
    /// Records that no compaction has left a gap between two segments, and that none will. Any such gap is then a loss.
    pub fn note_sealed(&self) {
        self.state.borrow_mut().is_sealed = true;
    }

    /// Whether `offsets`, which lie between two segments, are lost here, and may be on another replica.
    pub fn has_lost(&self, offsets: Range<Offset>) -> bool {
        (1..=SEGMENT_GAP_MAX).contains(&(offsets.end - offsets.start))
            && self.replica.has_peers()
            && self.state().is_contiguous_up_to(offsets.end)
    }

    /// After a read from `offset`: the corruption, if the read has skipped records because their segment was deleted or
    /// shortened by another program. It is logged once. A gap in a part that Kafka may have written is logged, but not returned.
    #[inline]
    pub fn skipped_records(&self, offset: Offset) -> Option<Corruption> {
        if self.reader.findings.gaps.borrow().is_empty() {
            return None;
        }
        self.gap_at(offset)
    }

    #[cold]
    fn gap_at(&self, offset: Offset) -> Option<Corruption> {
        let gaps = self.reader.findings.gaps.borrow();
        let (&end, gap) = gaps.range(offset.next()..).next()?;
        if offset < gap.start || gap.content != self.files.content() || self.state().may_have_gaps() {
            return None;
        }
        let what = format!(
            "offsets {} to {} are missing at the end of this segment or after it. A segment file was deleted or shortened",
            gap.start,
            end - 1
        );
        let corruption = Corruption::of_file(self.cold_segment(offset)?.path, what);
        let is_certain = self.state().is_contiguous_up_to(end);
        match (self.reader.findings.is_new(&corruption), is_certain) {
            (true, true) => tracing::error!(event = "segment_missing", "{}: {corruption}", self.name),
            (true, false) => tracing::warn!(
                event = "segment_missing",
                "{}: {corruption}, unless the topic was compacted under Kafka. Readers skip these offsets",
                self.name
            ),
            (false, _) => (),
        }
        is_certain.then_some(corruption)
    }

    /// After a read from `offset` has failed as corrupt: the offset of the next batch that is intact.
    ///
    /// # Errors
    /// See [`ReadError`]. A file that has disappeared or become shorter since the start cannot be searched.
    pub async fn next_readable_offset(self: &Rc<Self>, offset: Offset) -> Result<Offset, ReadError> {
        let search = async || {
            let segment = self.cold_segment(offset).ok_or(ReadError::Removed)?;
            Seek::of(self, &segment).after_damage(offset).await
        };
        self.consistent(search).await
    }
}
