//! Where recent reads have ended, so that a sequential reader needs no index and gets read-ahead.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::LogRole;
use uuid::Uuid;

use super::bounds::{AHEAD_IDLE, CURSORS_MAX};
use super::scan::Anchor;

/// What a reader carries from one read to the next.
#[derive(Clone, Default)]
pub(super) struct Streak {
    /// The bytes that it has read in sequence.
    pub bytes: usize,
    /// Offsets whose segments have no abort marker, so that the search for aborted transactions skips them at once.
    pub without_aborts: Range<i64>,
    /// Whether its last read needed aborted transactions.
    pub has_transactions: bool,
}

/// One read. A reader may take only a part of it, and then continues within it.
#[derive(Clone)]
pub(super) struct Cursor {
    pub role: LogRole,
    pub segment: Uuid,
    pub first: Anchor,
    /// None at the segment's end.
    pub next: Option<Anchor>,
    /// The offset after the last batch.
    pub next_offset: i64,
    pub streak: Streak,
    pub used: Monotonic,
}

impl Cursor {
    /// What a read that began at `started` inherits. Read-ahead for a reader with long pauses would be evicted unread.
    pub(super) fn streak_at(&self, started: Monotonic) -> Streak {
        let bytes = if started < self.used.after(AHEAD_IDLE) { self.streak.bytes } else { 0 };
        Streak { bytes, ..self.streak.clone() }
    }

    /// Where to look for `offset` in this segment.
    pub(super) fn anchor(&self, segment: Uuid, offset: i64) -> Option<Anchor> {
        let anchor = if offset < self.next_offset { Some(self.first) } else { self.next };
        anchor.filter(|_| segment == self.segment)
    }
}

#[derive(Default)]
pub(super) struct Cursors(RefCell<BTreeMap<(PartitionId, i64), Cursor>>);

impl Cursors {
    /// The read that has or ends at `offset`.
    pub(super) fn find(&self, id: PartitionId, role: LogRole, offset: i64) -> Option<Cursor> {
        let cursors = self.0.borrow();
        let (_, cursor) = cursors.range((id, offset)..=(id, i64::MAX)).next()?;
        (cursor.role == role && cursor.first.base_offset <= offset).then(|| cursor.clone())
    }

    /// Stores a read in place of the one that it has continued.
    pub(super) fn advance(&self, id: PartitionId, previous: Option<&Cursor>, cursor: Cursor) {
        let mut cursors = self.0.borrow_mut();
        if let Some(previous) = previous {
            cursors.remove(&(id, previous.next_offset));
        }
        if cursors.len() >= CURSORS_MAX
            && let Some(oldest) = cursors.iter().min_by_key(|(_, cursor)| cursor.used).map(|(key, _)| *key)
        {
            cursors.remove(&oldest);
        }
        cursors.insert((id, cursor.next_offset), cursor);
    }

    /// The number of readers that share the room for read-ahead.
    pub(super) fn active(&self, now: Monotonic) -> usize {
        self.0.borrow().values().filter(|cursor| now.since(cursor.used) < AHEAD_IDLE).count()
    }

    pub(super) fn forget(&self, id: PartitionId) {
        self.0.borrow_mut().retain(|(other, _), _| *other != id);
    }
}
