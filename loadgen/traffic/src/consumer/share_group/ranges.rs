//! A set of offsets, stored as ranges.

use std::collections::BTreeMap;
use std::ops::Range;

/// Maps the start of each range to its end. The ranges neither overlap nor touch.
#[derive(Debug, Clone, Default)]
pub struct Ranges(BTreeMap<i64, i64>);

impl Ranges {
    pub fn insert(&mut self, mut range: Range<i64>) {
        if range.is_empty() {
            return;
        }
        while let Some((&start, &end)) = self.0.range(..=range.end).next_back()
            && end >= range.start
        {
            self.0.remove(&start);
            range = range.start.min(start)..range.end.max(end);
        }
        self.0.insert(range.start, range.end);
    }

    pub fn remove(&mut self, range: &Range<i64>) {
        while let Some((&start, &end)) = self.0.range(..range.end).next_back()
            && end > range.start
            && !range.is_empty()
        {
            self.0.remove(&start);
            let remainders = [(start, range.start), (range.end, end)];
            self.0.extend(remainders.into_iter().filter(|(start, end)| start < end));
        }
    }

    /// The parts of `range` that are in the set, the last one first.
    pub fn within(&self, range: Range<i64>) -> impl Iterator<Item = Range<i64>> {
        let parts = self.0.range(..range.end).rev();
        parts
            .map(move |(start, end)| range.start.max(*start)..range.end.min(*end))
            .take_while(|part| !part.is_empty())
    }

    pub fn covers(&self, range: Range<i64>) -> bool {
        range.is_empty() || self.within(range.clone()).next() == Some(range)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::payload::SplitMix;

    #[test]
    fn share_ranges_behave_like_a_set_of_offsets() {
        let (mut random, mut ranges, mut model) = (SplitMix(1), Ranges::default(), BTreeSet::new());
        for _ in 0..2000 {
            let start = random.below(60) as i64;
            let range = start..start + random.below(8) as i64;
            let found: BTreeSet<i64> = ranges.within(range.clone()).flatten().collect();
            assert_eq!(found, model.range(range.clone()).copied().collect());
            assert_eq!(ranges.covers(range.clone()), range.clone().all(|offset| model.contains(&offset)));
            if random.below(2) == 0 {
                ranges.insert(range.clone());
                model.extend(range);
            } else {
                ranges.remove(&range);
                model.retain(|offset| !range.contains(offset));
            }
        }
    }
}
