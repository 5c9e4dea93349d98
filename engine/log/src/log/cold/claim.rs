//! The bytes of segments that reads are validating and have not added spans for yet.
//!
//! Invariant: claims do not overlap. A read moves forward, and waits only for the claim on its next byte, whose holder is further
//! on. So reads never wait for each other in a cycle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use thalweg_engine_io::reactor::sync::Notify;

use super::trusted::SegmentKey;

struct Entry {
    end: u64,
    /// Whether the bytes have arrived in the holder's buffer.
    is_read: bool,
    released: Notify,
}

/// A shard's claims, by segment and first byte.
#[derive(Default)]
pub(crate) struct Claims(RefCell<BTreeMap<(SegmentKey, u64), Entry>>);

/// Dropping it wakes the waiting reads, whether or not spans were added.
pub(super) struct Claim<'c> {
    claims: &'c Claims,
    key: (SegmentKey, u64),
}

impl Claims {
    /// Waits until the claim on this byte is released. Returns false at once if there is none.
    pub async fn wait_for(&self, segment: SegmentKey, position: u64) -> bool {
        let released = {
            let claims = self.0.borrow();
            let last = claims.range((segment, 0)..=(segment, position)).next_back();
            last.filter(|(_, entry)| position < entry.end).map(|(_, entry)| entry.released.clone())
        };
        let Some(released) = released else { return false };
        released.notified().await;
        true
    }

    /// Claims the range up to the next claim, and returns that part. Its first byte must be unclaimed.
    pub(super) fn claim(&self, segment: SegmentKey, range: Range<u64>) -> (Range<u64>, Claim<'_>) {
        let (mut claims, key) = (self.0.borrow_mut(), (segment, range.start));
        let end = claims.range(key..(segment, range.end)).next().map_or(range.end, |((_, start), _)| *start);
        claims.insert(key, Entry { end, is_read: false, released: Notify::new() });
        (range.start..end, Claim { claims: self, key })
    }

    /// Whether `test` holds for a claim that overlaps the range and whose bytes have been read.
    pub(super) fn any_read_within(
        &self,
        segment: SegmentKey,
        range: Range<u64>,
        test: impl Fn(Range<u64>) -> bool,
    ) -> bool {
        let claims = self.0.borrow();
        let before_end = claims.range((segment, 0)..(segment, range.end)).rev();
        before_end
            .take_while(|(_, entry)| entry.end > range.start)
            .any(|((_, start), entry)| entry.is_read && test(*start..entry.end))
    }
}

impl Claim<'_> {
    pub fn note_read(&self) {
        self.claims.0.borrow_mut().entry(self.key).and_modify(|entry| entry.is_read = true);
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if let Some(entry) = self.claims.0.borrow_mut().remove(&self.key) {
            entry.released.notify_all();
        }
    }
}
