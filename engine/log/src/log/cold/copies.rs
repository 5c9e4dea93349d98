//! What small fetches have copied beyond their own bytes. A copy of trusted pages takes four system calls, so one copy serves several
//! fetches of a reader that moves forward.
//!
//! This is no cache: a copy is dropped when its last byte is served or its reader has stopped, and none is evicted for another. A
//! fetch that finds no room copies only its own bytes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use thalweg_engine_io::io::Monotonic;

use super::Piece;
use super::trusted::SegmentKey;
use crate::bounds::{COPY_AHEAD_BYTES, COPY_AHEAD_IDLE_MAX};

/// A shard's copies, by segment and first byte, each with the time of its last use.
pub(super) struct Copies {
    kept: RefCell<BTreeMap<(SegmentKey, u64), (Piece<'static>, Monotonic)>>,
    count_max: usize,
}

impl Copies {
    pub fn new(bytes_max: usize) -> Copies {
        Copies { kept: RefCell::default(), count_max: bytes_max / COPY_AHEAD_BYTES }
    }

    /// The start of `wanted`, if a copy has it.
    pub fn take(&self, segment: SegmentKey, wanted: &Range<u64>, now: Monotonic) -> Option<Piece<'static>> {
        let mut kept = self.kept.borrow_mut();
        let last = kept.range_mut((segment, 0)..=(segment, wanted.start)).next_back();
        let (&key, (copy, used)) = last.filter(|(_, (copy, _))| wanted.start < copy.end())?;
        let piece = copy.part(wanted);
        *used = now;
        if piece.end() == copy.end() {
            kept.remove(&key);
        }
        Some(piece)
    }

    /// The bytes to copy for `wanted`, up to the next copy. None without room, or if those are no more than `wanted`.
    pub fn extend(&self, segment: SegmentKey, wanted: &Range<u64>) -> Option<Range<u64>> {
        let (kept, end) = (self.kept.borrow(), wanted.start + COPY_AHEAD_BYTES as u64);
        let next = kept.range((segment, wanted.start)..(segment, end)).next();
        let end = next.map_or(end, |((_, start), _)| *start);
        (kept.len() < self.count_max && end > wanted.end).then_some(wanted.start..end)
    }

    /// Returns the `wanted` start of a new copy, and keeps the copy if it has more.
    pub fn add(
        &self,
        segment: SegmentKey,
        copy: &Piece<'_>,
        wanted: &Range<u64>,
        now: Monotonic,
    ) -> Piece<'static> {
        let mut kept = self.kept.borrow_mut();
        if copy.end() > wanted.end && kept.len() < self.count_max {
            kept.insert((segment, copy.position), (copy.part(&(copy.position..copy.end())), now));
        }
        copy.part(wanted)
    }

    pub fn forget(&self, segments: &Range<SegmentKey>) {
        self.kept.borrow_mut().extract_if((segments.start, 0)..(segments.end, 0), |_, _| true).for_each(drop);
    }

    pub fn drop_idle(&self, now: Monotonic) {
        self.kept.borrow_mut().retain(|_, (_, used)| now.since(*used) < COPY_AHEAD_IDLE_MAX);
    }

    pub fn memory_bytes(&self) -> usize {
        self.kept.borrow().len() * COPY_AHEAD_BYTES
    }
}

impl Piece<'_> {
    /// What this copy has of a range that starts in it.
    fn part(&self, range: &Range<u64>) -> Piece<'static> {
        let within = |position: u64| (position.min(self.end()) - self.position) as usize;
        let bytes = self.bytes.slice(within(range.start)..within(range.end));
        Piece { position: range.start, bytes, trusted: self.trusted.clone(), is_disk: false, source: None }
    }
}
