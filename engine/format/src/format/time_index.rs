//! The time index of a segment (`.timeindex`): sparse entries from timestamp to offset.
//!
//! | bytes | field |
//! |---|---|
//! | 0..8 | timestamp in milliseconds, i64 big-endian |
//! | 8..12 | offset minus the segment's base offset, i32 big-endian |
//!
//! An entry `(t, o)` means that `t` is the greatest timestamp up to offset `o`, so a record later than `t`
//! comes after `o`. `o` is the last offset of the first batch with `t` (a Kafka 3.2.0 leader may use an
//! earlier offset within that batch, see `segment_index`). Kafka considers an entry each time that it adds
//! one to the offset index, and once more when the segment rolls or closes; it skips one whose timestamp is
//! not above the last entry's. So timestamps increase strictly, and the last entry of a rolled segment holds
//! the segment's greatest timestamp. Kafka uses that for retention and rolling, and `kafka-dump-log
//! --verify-index-only` compares it with the log. One entry of `segment.index.bytes` is reserved for it.
//!
//! While a segment is active the file is preallocated and zero-filled like the offset index.

use super::{
    AppendError, Malformed, be_i32, be_i64, check_whole_entries, check_zero_tail, partition_point,
    relative_offset,
};

const FORMAT: &str = "time index";

/// Bytes of one entry.
pub const ENTRY_BYTES: usize = 12;
const _: () = assert!(crate::bounds::INDEX_BLOCK_BYTES.is_multiple_of(ENTRY_BYTES));

/// The value for "no record has a timestamp".
pub const NO_TIMESTAMP: i64 = -1;

/// The greatest timestamp so far, and the last offset of the first batch that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampOffset {
    /// Milliseconds since 1970, or [`NO_TIMESTAMP`].
    pub timestamp: i64,
    pub offset: i64,
}

sparse_index!(TimeIndexView, TimeIndexAppender, TimestampOffset);

impl<'a> TimeIndexView<'a> {
    /// Wraps the bytes without validating them, and finds the end of the entries by binary search.
    ///
    /// Timestamp 0 at the base offset is a legal first entry, but is all zeros. It counts as an entry if
    /// another one follows, or if it is the whole file, because a file of one entry has been trimmed.
    pub fn new(base_offset: i64, bytes: &'a [u8]) -> Self {
        let slots = bytes.len() / ENTRY_BYTES;
        let is_zero = |n: usize| be_i64(bytes, n * ENTRY_BYTES) == Some(0);
        let after_first = partition_point(slots.saturating_sub(1), |n| !is_zero(n + 1));
        let first_zero = bytes.iter().take(ENTRY_BYTES).all(|byte| *byte == 0);
        let entries = match after_first {
            0 if slots == 0 || (first_zero && slots > 1) => 0,
            more => more + 1,
        };
        Self { base_offset, bytes, entries }
    }

    /// Like [`new`](Self::new), but validates every entry: timestamps must increase strictly from 0, offsets
    /// must neither decrease nor lie below the base offset, only zeros may follow, and the length must be a
    /// multiple of the entry size. That includes Kafka's own sanity check.
    pub fn check(base_offset: i64, bytes: &'a [u8]) -> Result<Self, Malformed> {
        check_whole_entries(FORMAT, bytes, ENTRY_BYTES)?;
        let view = Self::new(base_offset, bytes);
        let (mut last_timestamp, mut last_relative) = (NO_TIMESTAMP, 0);
        for n in 0..view.entries {
            let (timestamp, relative) = view.raw(n).unwrap_or((NO_TIMESTAMP, -1));
            if timestamp <= last_timestamp || relative < last_relative {
                let expected = format!("an entry above ({last_timestamp}, {last_relative})");
                let found = format!("({timestamp}, {relative})");
                return Err(Malformed::byte(FORMAT, n * ENTRY_BYTES, expected, found));
            }
            (last_timestamp, last_relative) = (timestamp, relative);
        }
        check_zero_tail(FORMAT, bytes, view.entries * ENTRY_BYTES).map(|()| view)
    }

    pub fn entry(&self, n: usize) -> Option<TimestampOffset> {
        if n >= self.entries {
            return None;
        }
        let (timestamp, relative) = self.raw(n)?;
        Some(TimestampOffset { timestamp, offset: self.base_offset.wrapping_add(relative.into()) })
    }

    /// The greatest entry at or below `target` milliseconds: no record before its offset is later than its
    /// timestamp, so the search for the first record at or after `target` starts there. Below the first
    /// entry: `(NO_TIMESTAMP, base offset)`.
    pub fn lookup(&self, target: i64) -> TimestampOffset {
        let last = self.count_while(|entry| entry.timestamp <= target).checked_sub(1);
        last.and_then(|n| self.entry(n))
            .unwrap_or(TimestampOffset { timestamp: NO_TIMESTAMP, offset: self.base_offset })
    }

    fn raw(&self, n: usize) -> Option<(i64, i32)> {
        Some((be_i64(self.bytes, n * ENTRY_BYTES)?, be_i32(self.bytes, n * ENTRY_BYTES + 8)?))
    }
}

impl TimeIndexAppender {
    /// Appends the 12 bytes of `entry` to `out` if its timestamp is above the last entry's. Returns whether it did.
    pub fn maybe_append(&mut self, entry: TimestampOffset, out: &mut Vec<u8>) -> Result<bool, AppendError> {
        if self.is_full() {
            return Err(AppendError::Full { entries: self.entries });
        }
        self.append_later(entry, out)
    }

    /// Appends the final entry of a segment that rolls or closes, which may use the reserved slot. An offset
    /// beyond the index's range is stored as the largest one within it: retention and lookups need the
    /// timestamp, and scan from there.
    pub fn finish(&mut self, entry: TimestampOffset, out: &mut Vec<u8>) -> Result<bool, AppendError> {
        let offset = entry.offset.min(self.base_offset.saturating_add(i32::MAX.into()));
        self.append_later(TimestampOffset { offset, ..entry }, out)
    }

    /// Whether the index is full, so that its segment must roll before the next append. One entry is reserved
    /// for [`finish`](Self::finish).
    pub fn is_full(&self) -> bool {
        self.entries + 1 >= self.entries_max
    }

    fn append_later(&mut self, entry: TimestampOffset, out: &mut Vec<u8>) -> Result<bool, AppendError> {
        let last_timestamp = self.last.map_or(NO_TIMESTAMP, |last| last.timestamp);
        if entry.timestamp <= last_timestamp {
            return Ok(false);
        }
        if self.entries >= self.entries_max {
            return Err(AppendError::Full { entries: self.entries });
        }
        if let Some(last) = self.last.filter(|last| entry.offset < last.offset) {
            return Err(AppendError::NotAscending { last: last.offset, got: entry.offset });
        }
        let relative = relative_offset(self.base_offset, entry.offset)?;
        out.extend_from_slice(&entry.timestamp.to_be_bytes());
        out.extend_from_slice(&relative.to_be_bytes());
        self.entries += 1;
        self.last = Some(entry);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ROLLED: &[u8] =
        include_bytes!("../../../tests/fixtures/kafka-3.2.0/segment/00000000000000000188.timeindex");
    const ACTIVE: &[u8] =
        include_bytes!("../../../tests/fixtures/kafka-3.2.0/active/00000000000000000560.timeindex");
    const CLOSED: &[u8] =
        include_bytes!("../../../tests/fixtures/kafka-3.2.0/closed/00000000000000000560.timeindex");

    fn encode(base: i64, entries: &[TimestampOffset]) -> Vec<u8> {
        let mut appender = TimeIndexAppender::new(base, (entries.len() + 1) * ENTRY_BYTES);
        let mut bytes = Vec::new();
        for entry in entries {
            assert!(appender.maybe_append(*entry, &mut bytes).unwrap());
        }
        bytes
    }

    #[test]
    fn reads_what_kafka_wrote() {
        let view = TimeIndexView::check(188, ROLLED).unwrap();
        let first = TimestampOffset { timestamp: 0x1a2_048c_9079, offset: 195 };
        assert_eq!(view.len(), ROLLED.len() / ENTRY_BYTES);
        assert_eq!(view.entry(0), Some(first));
        assert_eq!(view.lookup(first.timestamp), first);
        assert_eq!(
            view.lookup(first.timestamp - 1),
            TimestampOffset { timestamp: NO_TIMESTAMP, offset: 188 }
        );
        assert_eq!(Some(view.lookup(i64::MAX)), view.last());
        assert_eq!(encode(188, &view.iter().collect::<Vec<_>>()), ROLLED);
    }

    #[test]
    fn preallocated_zeros_are_not_entries() {
        let view = TimeIndexView::check(560, ACTIVE).unwrap();
        assert_eq!(ACTIVE.len(), 1020);
        assert_eq!(view.trimmed(), CLOSED);
    }

    #[test]
    fn an_all_zero_first_entry_counts_only_if_it_cannot_be_preallocated_space() {
        let zero = TimestampOffset { timestamp: 0, offset: 7 };
        assert_eq!(TimeIndexView::new(7, &[0; 12]).last(), Some(zero));
        assert_eq!(TimeIndexView::new(7, &[0; 24]).last(), None);
        let two = encode(7, &[zero, TimestampOffset { timestamp: 1, offset: 8 }]);
        assert_eq!(TimeIndexView::check(7, &two).unwrap().len(), 2);
    }

    #[test]
    fn one_entry_is_reserved_for_the_roll() {
        let mut appender = TimeIndexAppender::new(0, 2 * ENTRY_BYTES);
        let mut out = Vec::new();
        let at = |timestamp, offset| TimestampOffset { timestamp, offset };
        assert_eq!(appender.maybe_append(at(NO_TIMESTAMP, 0), &mut out), Ok(false));
        assert_eq!(appender.maybe_append(at(5, 1), &mut out), Ok(true));
        assert!(appender.is_full());
        assert_eq!(appender.maybe_append(at(6, 2), &mut out), Err(AppendError::Full { entries: 1 }));
        assert_eq!(appender.finish(at(5, 2), &mut out), Ok(false));
        assert!(appender.finish(at(6, 0), &mut out).is_err());
        assert_eq!(appender.finish(at(6, 2), &mut out), Ok(true));
        assert!(appender.finish(at(7, 3), &mut out).is_err());
        assert_eq!(out.len(), 24);
    }

    fn ascending() -> impl Strategy<Value = (i64, Vec<TimestampOffset>)> {
        (0..i64::MAX / 2, prop::collection::vec((1i64..1000, 0i64..1000), 0..200)).prop_map(
            |(base, steps)| {
                let mut entry = TimestampOffset { timestamp: 0, offset: base };
                let entries = steps.into_iter().map(|(later, offsets)| {
                    entry.timestamp += later;
                    entry.offset += offsets;
                    entry
                });
                (base, entries.collect())
            },
        )
    }

    proptest! {
        #[test]
        fn entries_round_trip_and_lookups_match_a_linear_scan((base, entries) in ascending(), tail in 0usize..50, target in 0i64..200_000) {
            let mut bytes = encode(base, &entries);
            bytes.resize(bytes.len() + if entries.is_empty() { 24 } else { tail * ENTRY_BYTES }, 0);
            let view = TimeIndexView::check(base, &bytes).unwrap();
            prop_assert_eq!(view.iter().collect::<Vec<_>>(), entries.clone());
            let scanned = entries.iter().rev().find(|entry| entry.timestamp <= target).copied();
            prop_assert_eq!(view.lookup(target), scanned.unwrap_or(TimestampOffset { timestamp: NO_TIMESTAMP, offset: base }));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(base: i64, bytes: Vec<u8>, target: i64) {
            let view = TimeIndexView::new(base, &bytes);
            let _ = (view.lookup(target), view.entries_below(target), view.iter().count());
            let _ = TimeIndexView::check(base, &bytes);
        }
    }
}
