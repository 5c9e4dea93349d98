//! Tracks which offsets the share group has accepted, as its members observed it. It does no I/O.

use std::collections::HashMap;
use std::ops::Range;

use super::ranges::Ranges;
use crate::audit::{Audit, Seen, SeenRange};

#[derive(Debug, Clone, Default)]
struct Partition {
    confirmed: Ranges,
    /// Acknowledged with an unknown outcome, and not delivered since.
    in_doubt: Ranges,
    /// The group's start offset, as the broker last reported it.
    start_offset: i64,
}

/// The accepted offsets of all partitions, by their index in the run.
#[derive(Debug, Default)]
pub struct Acceptances {
    partitions: Vec<Partition>,
    /// Records that were delivered after their confirmed acceptance.
    repeated: u64,
    first_repeated: Option<(u32, i64)>,
}

impl Acceptances {
    pub(super) fn new(partitions: usize) -> Self {
        Self { partitions: vec![Partition::default(); partitions], ..Self::default() }
    }

    pub(super) fn note_delivery(&mut self, index: u32, offsets: &Range<i64>) {
        let partition = &mut self.partitions[index as usize];
        partition.in_doubt.remove(offsets);
        for again in partition.confirmed.within(offsets.clone()) {
            self.repeated = self.repeated.saturating_add(again.end.abs_diff(again.start));
            self.first_repeated.get_or_insert((index, again.start));
        }
    }

    /// Called before the acknowledgement is sent.
    pub(super) fn note_attempt(&mut self, index: u32, offsets: &Range<i64>) {
        self.partitions[index as usize].in_doubt.insert(offsets.clone());
    }

    pub(super) fn note_refusal(&mut self, index: u32, offsets: &Range<i64>) {
        self.partitions[index as usize].in_doubt.remove(offsets);
    }

    pub(super) fn note_confirmation(&mut self, index: u32, offsets: &Range<i64>) {
        let partition = &mut self.partitions[index as usize];
        partition.in_doubt.remove(offsets);
        partition.confirmed.insert(offsets.clone());
    }

    pub(super) fn note_start_offset(&mut self, index: u32, offset: i64) {
        let known = &mut self.partitions[index as usize].start_offset;
        *known = offset.max(*known);
    }

    /// Whether no record from `begin` to `ends` is still to be delivered.
    pub(super) fn is_complete(&self, begin: &[i64], ends: &[i64]) -> bool {
        let bounds = begin.iter().zip(ends);
        (self.partitions.iter().zip(bounds))
            .all(|(p, (begin, end))| p.confirmed.covers(p.start_offset.max(*begin)..*end))
    }

    /// Reduces `seen` to one delivery of each accepted record, so that the audit counts every other record as lost.
    pub fn keep_accepted(&self, seen: &mut Seen) {
        // Deliveries of the same records have the same key.
        let mut delivered: HashMap<(u32, u32, u32, u64), Ranges> = HashMap::new();
        for r in seen.ranges.drain(..) {
            let key = (r.partition, r.run, r.producer, r.first_sequence.wrapping_sub(r.offset as u64));
            delivered.entry(key).or_default().insert(r.offset..r.offset + i64::from(r.count));
        }
        let accepted: Vec<Ranges> = self.partitions.iter().map(Partition::accepted).collect();
        for ((partition, run, producer, shift), ranges) in delivered {
            let parts = ranges.within(0..i64::MAX).flat_map(|r| accepted[partition as usize].within(r));
            seen.ranges.extend(parts.map(|part| SeenRange {
                partition,
                offset: part.start,
                run,
                producer,
                first_sequence: shift.wrapping_add(part.start as u64),
                count: u32::try_from(part.end - part.start).unwrap_or(u32::MAX),
            }));
        }
    }

    /// Counts the records that were delivered after their confirmed acceptance as duplicated.
    pub fn add_repeats(&self, audit: Audit) -> Audit {
        let example = |(index, offset)| {
            format!("partition {index} offset {offset} was delivered again after its confirmed acceptance")
        };
        let examples = self.first_repeated.map(example).into_iter().collect();
        audit.plus(&Audit { duplicated: self.repeated, examples, ..Audit::default() })
    }
}

impl Partition {
    fn accepted(&self) -> Ranges {
        let mut accepted = self.confirmed.clone();
        self.in_doubt.within(0..self.start_offset).for_each(|range| accepted.insert(range));
        accepted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of ten delivered records count as accepted.
    fn accepted(acceptances: &Acceptances) -> u32 {
        let range = SeenRange { partition: 0, offset: 0, run: 1, producer: 0, first_sequence: 0, count: 10 };
        let mut seen = Seen { ranges: vec![range, range], ..Seen::default() };
        acceptances.keep_accepted(&mut seen);
        seen.ranges.iter().map(|range| range.count).sum()
    }

    #[test]
    fn an_unknown_share_outcome_counts_only_below_the_start_offset_and_without_a_later_delivery() {
        let mut acceptances = Acceptances::new(1);
        acceptances.note_attempt(0, &(0..10));
        assert_eq!(accepted(&acceptances), 0);
        acceptances.note_start_offset(0, 8);
        assert_eq!(accepted(&acceptances), 8);
        acceptances.note_delivery(0, &(0..2));
        assert_eq!(accepted(&acceptances), 6);
        acceptances.note_refusal(0, &(2..3));
        assert_eq!(accepted(&acceptances), 5);
        assert_eq!(acceptances.add_repeats(Audit::default()).duplicated, 0);
    }
}
