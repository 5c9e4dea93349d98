//! Evens out the number of items with direct shifts from the fullest broker to the emptiest.
//!
//! This does nearly all the work, and chooses items that also even out bytes and topics. [`super::cycles`] does the rest.

use std::collections::BTreeSet;

use super::placement::{Placement, Rule};

/// How many smaller and how many larger items are compared for one shift.
const SAMPLE: usize = 12;

pub(super) fn even(placement: &mut Placement, rule: Rule, tolerance_bytes: u64) {
    let mut exhausted = BTreeSet::new();
    while let Some((from, to)) = most_uneven(placement, &exhausted) {
        match choose(placement, rule, from, to, tolerance_bytes) {
            Some(item) => placement.shift(item, from, to),
            None => {
                exhausted.insert((from, to));
            }
        }
    }
}

fn most_uneven(placement: &Placement, exhausted: &BTreeSet<(usize, usize)>) -> Option<(usize, usize)> {
    let ranked = placement.ranked(|broker| (placement.counts[broker], placement.bytes[broker]));
    ranked.iter().rev().find_map(|from| {
        let emptier = ranked.iter().take_while(|to| placement.counts[**to] + 1 < placement.counts[*from]);
        emptier.map(|to| (*from, *to)).find(|pair| !exhausted.contains(pair))
    })
}

fn choose(placement: &Placement, rule: Rule, from: usize, to: usize, tolerance_bytes: u64) -> Option<usize> {
    // Items of this size close the gap in bytes together with the gap in counts.
    let surplus = (placement.counts[from] - placement.counts[to]) as u64;
    let ideal = placement.bytes[from].saturating_sub(placement.bytes[to]) / surplus;
    placement.nearest(rule, from, to, ideal, SAMPLE).into_iter().min_by_key(|item| {
        let error = placement.items[*item].bytes.abs_diff(ideal);
        let notable_error = error / (tolerance_bytes / 4);
        (placement.cost(*item, from, to), notable_error, placement.topic_skew(*item, from, to), error)
    })
}
