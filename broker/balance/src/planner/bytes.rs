//! Evens out bytes without making the counts less even, by swapping a large replica for a small one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::placement::{Placement, Rule};

/// How many smaller and how many larger items are compared for each side of a swap.
const SAMPLE: usize = 6;

/// A swap may copy at most this many bytes for each byte by which it brings a broker closer to the other.
const COPIED_PER_GAINED_MAX: u64 = 10;

struct Swap {
    heavy: usize,
    light: usize,
    large: usize,
    /// The item that moves back to the heavy broker. `None` if that broker can give up an item without
    /// getting one back.
    small: Option<usize>,
}

/// The parameters of a search for a swap.
#[derive(Clone, Copy)]
struct Search<'a> {
    rule: Rule<'a>,
    /// Brokers whose bytes differ by no more than this count as balanced.
    gap_bytes: u64,
    /// How many copies a swap may add to the plan. One that exchanges a planned move for another adds none.
    copies_max: i64,
}

/// Balances the bytes. Adds copies only if it `may_copy` and two brokers differ by more than the tolerance, and then aims for
/// half of it, so that new records do not immediately require another rebalance.
pub(super) fn even(placement: &mut Placement, rule: Rule, tolerance_bytes: u64, may_copy: bool) {
    let search = Search { rule, gap_bytes: tolerance_bytes / 2, copies_max: 2 };
    swap_all(placement, Search { copies_max: 0, ..search });
    if may_copy
        && find(placement, Search { gap_bytes: tolerance_bytes, ..search }, &mut BTreeSet::new()).is_some()
    {
        swap_all(placement, search);
    }
}

fn swap_all(placement: &mut Placement, search: Search) {
    let mut exhausted = BTreeSet::new();
    while let Some(Swap { heavy, light, large, small }) = find(placement, search, &mut exhausted) {
        placement.shift(large, heavy, light);
        if let Some(small) = small {
            placement.shift(small, light, heavy);
        }
    }
}

/// Finds a swap, trying the most unequal pairs of brokers first.
fn find(placement: &Placement, search: Search, exhausted: &mut BTreeSet<(usize, usize)>) -> Option<Swap> {
    let ranked = placement.ranked(|broker| placement.bytes[broker]);
    for heavy in ranked.iter().copied().rev() {
        let is_lighter = |light: &usize| placement.bytes[*light] + search.gap_bytes < placement.bytes[heavy];
        for light in ranked.iter().copied().take_while(is_lighter) {
            if !exhausted.contains(&(heavy, light))
                && let Some(swap) = best(placement, search, heavy, light)
            {
                return Some(swap);
            }
            exhausted.insert((heavy, light));
        }
    }
    None
}

fn best(placement: &Placement, search: Search, heavy: usize, light: usize) -> Option<Swap> {
    let half_gap = (placement.bytes[heavy] - placement.bytes[light]) / 2;
    let smallest = placement.nearest(search.rule, light, heavy, 0, 1);
    let ideal_large = half_gap + smallest.first().map_or(0, |item| placement.items[*item].bytes);
    let returning = |from, to, bytes| returning(placement, search, from, to, bytes);
    let larges = placement.nearest(search.rule, heavy, light, ideal_large, SAMPLE);
    let returning_smalls = returning(light, heavy, 0);
    let mut swaps = Vec::new();
    for large in larges.into_iter().chain(returning(heavy, light, ideal_large)) {
        let ideal = placement.items[large].bytes.saturating_sub(half_gap);
        let smalls = placement.nearest(search.rule, light, heavy, ideal, SAMPLE);
        let smalls = smalls.iter().chain(&returning_smalls).copied().map(Some);
        let spare = (placement.counts[heavy] > placement.counts[light]).then_some(None);
        swaps.extend(smalls.chain(spare).map(|small| Swap { heavy, light, large, small }));
    }
    let rated =
        swaps.into_iter().filter_map(|swap| Some((rating(placement, &swap, search.copies_max)?, swap)));
    rated.min_by_key(|(rating, _)| *rating).map(|(_, swap)| swap)
}

/// Items whose planned move a shift would undo, if the search is for swaps that add no copy.
fn returning(placement: &Placement, search: Search, from: usize, to: usize, bytes: u64) -> Vec<usize> {
    let rule: Rule = &|item, holders, from, to| {
        placement.cost(item, from, to) < 0 && (search.rule)(item, holders, from, to)
    };
    if search.copies_max > 0 { Vec::new() } else { placement.nearest(rule, from, to, bytes, SAMPLE) }
}

/// Scores a swap; lower is better. Ranks swaps that add no copy first, then by gain per copy, then by the
/// spread of topics. `None` if the swap is not worthwhile.
fn rating(placement: &Placement, swap: &Swap, copies_max: i64) -> Option<(bool, Reverse<u64>, i64)> {
    let &Swap { heavy, light, large, small } = swap;
    let large_bytes = placement.items[large].bytes;
    let small_bytes = small.map_or(0, |item| placement.items[item].bytes);
    let shifted = large_bytes.checked_sub(small_bytes)?;
    let gained = shifted.min((placement.bytes[heavy] - placement.bytes[light]).checked_sub(shifted)?);
    if gained == 0 || gained < (large_bytes + small_bytes) / COPIED_PER_GAINED_MAX {
        return None;
    }
    let copies =
        placement.cost(large, heavy, light) + small.map_or(0, |item| placement.cost(item, light, heavy));
    let topic_skew = placement.topic_skew(large, heavy, light)
        + small.map_or(0, |item| placement.topic_skew(item, light, heavy));
    (copies <= copies_max).then_some((copies > 0, Reverse(gained / copies.max(1).unsigned_abs()), topic_skew))
}
