//! A log's segments, in offset order.
//!
//! Invariants: there is at least one, and only the last is active. They are closed in order, and only closed ones are replaced.

pub(super) mod linked;
pub(super) mod state;

use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::io::{Monotonic, PAGE_BYTES};

use super::{Phase, Segment};

pub(crate) struct Segments {
    list: Vec<Segment>,
    /// The log end at open, if the last segment file is a link; see `linked`.
    pub(super) linked_end: Option<LogPosition>,
}

impl Segments {
    /// The recovered segments, and a new active one unless the last is active.
    pub fn recovered(seed: &LogSeed, options: &LogOptions) -> Segments {
        let mut list: Vec<_> =
            seed.segments.iter().map(|it| Segment::recovered(it.base_offset, it.bytes)).collect();
        match list.last_mut().filter(|last| last.base() == seed.active()) {
            Some(last) => last.reopen(options),
            None => list.push(Segment::new(seed.active_base, options, 0)),
        }
        Segments { list, linked_end: None }
    }

    pub fn active(&self) -> &Segment {
        &self.list[self.len() - 1]
    }

    pub fn active_mut(&mut self) -> &mut Segment {
        let last = self.len() - 1;
        &mut self.list[last]
    }

    pub fn find(&self, base_offset: Offset) -> Option<&Segment> {
        self.get(self.binary_search_by_key(&base_offset, |segment| segment.base()).ok()?)
    }

    pub fn find_mut(&mut self, base_offset: Offset) -> Option<&mut Segment> {
        let at = self.binary_search_by_key(&base_offset, |segment| segment.base()).ok()?;
        self.list.get_mut(at)
    }

    /// The segment that would hold `offset`, and all later ones.
    pub fn starting_at(&self, offset: Offset) -> &[Segment] {
        &self.list[self.index_after(offset).saturating_sub(1)..]
    }

    /// The first base offset above `offset`.
    pub fn base_after(&self, offset: Offset) -> Option<Offset> {
        self.get(self.index_after(offset)).map(|next| next.base())
    }

    fn index_after(&self, offset: Offset) -> usize {
        self.partition_point(|segment| segment.base() <= offset)
    }

    /// The active segment and the segments that are not closed yet.
    pub fn open(&self) -> &[Segment] {
        let open = self.iter().rev().take_while(|segment| segment.phase() != Phase::Closed).count();
        &self.list[self.len() - open..]
    }

    pub fn bytes(&self) -> u64 {
        self.iter().map(|segment| segment.bytes()).sum()
    }

    pub fn roll(&mut self, next: Segment) {
        self.active_mut().note_rolled();
        self.list.push(next);
        debug_assert!(self.open().is_sorted_by_key(|it| it.base()), "segments are out of order");
    }

    /// Removes the segments up to the one with the base offset `last`.
    pub fn remove_through(&mut self, last: Offset) {
        assert!(last < self.active().base(), "deletion of the active segment");
        self.list.drain(..self.index_after(last));
    }

    /// Puts `cleaned` in the place of the `count` segments from its base offset on.
    pub fn replace(&mut self, count: usize, cleaned: Segment) {
        let from = self.partition_point(|segment| segment.base() < cleaned.base());
        let mut replaced = self.list.splice(from..from + count, [cleaned]);
        assert!(replaced.all(|segment| segment.phase() == Phase::Closed), "compaction of an open segment");
    }

    /// Makes the segment of `at` the active one, and shortens it to there. Returns the segments after it.
    pub fn truncate_to(&mut self, at: LogPosition, options: &LogOptions, now: Monotonic) -> Vec<Segment> {
        let gone = self.list.split_off(self.index_after(at.base()));
        self.active_mut().truncate(at.position, options, now);
        gone
    }

    /// Records that the files are copies, which have no preallocated space.
    pub fn note_copied(&mut self) {
        for segment in self.list.iter_mut().filter(|segment| segment.phase() != Phase::Closed) {
            segment.note_allocated(segment.bytes().next_multiple_of(PAGE_BYTES as u64));
        }
    }

    /// Replaces all segments, and returns them.
    pub fn restart(&mut self, active: Segment) -> Vec<Segment> {
        std::mem::replace(&mut self.list, vec![active])
    }
}

impl std::ops::Deref for Segments {
    type Target = [Segment];

    fn deref(&self) -> &[Segment] {
        &self.list
    }
}
