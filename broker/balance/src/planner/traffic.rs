//! Evens out what clients write to and read from each broker, which follows the leaders.
//!
//! Rates are noisy, so only a wide gap between two brokers counts, and a partition moves only if that closes much of it. A single hot
//! partition therefore stays. Busy partitions are placed by their traffic, and the others make up the counts.

use std::collections::BTreeSet;

use super::placement::Placement;
use super::{Evening, Model};
use crate::bounds::TOLERANCE_TRAFFIC_MIN;

/// How often the quiet partitions' leaders and the busy ones' are adjusted to each other.
const ROUNDS: usize = 8;

/// Puts each partition's preferred leader first. Returns the partitions that have moved for their traffic.
pub(super) fn choose_leaders(model: &Model, replicas: &mut Vec<Vec<usize>>) -> BTreeSet<usize> {
    let total: u64 = model.items.iter().map(|item| item.traffic).sum();
    let mean = total / model.members.len().max(1) as u64;
    let gap_max = TOLERANCE_TRAFFIC_MIN.max(mean / 50 * u64::from(model.goals.tolerance_percent));

    let mut by_count = replicas.clone();
    model.count_leaders(&mut by_count, u64::MAX);
    let loads = loads(model, &by_count);
    let of_members = || model.members.iter().map(|broker| loads[*broker]);
    let gap = of_members().max().unwrap_or(0) - of_members().min().unwrap_or(0);
    // Half of the gap, so that noise does not switch between the two ways.
    if model.is_draining
        || model.goals.evening != Evening::Load
        || gap <= gap_max / 2
        || total <= TOLERANCE_TRAFFIC_MIN
    {
        *replicas = by_count;
        return BTreeSet::new();
    }

    let busy_from = (total / model.items.len() as u64 / 2).max(1);
    let mut moved = BTreeSet::new();
    for round in 0..ROUNDS {
        let mut search = Search::new(model, replicas, gap_max, busy_from);
        let changed = search.run();
        if changed.is_empty() && round > 0 {
            break;
        }
        moved.extend(changed);
        *replicas = search.placement.holders;
        // Neither step moves a partition just below the bound, so that noise cannot pass it to and fro.
        model.count_leaders(replicas, busy_from - busy_from / 4);
    }
    moved
}

fn loads(model: &Model, replicas: &[Vec<usize>]) -> Vec<u64> {
    let mut loads = vec![0; model.racks.len()];
    for (item, holders) in model.items.iter().zip(replicas) {
        holders.first().into_iter().for_each(|leader| loads[*leader] += item.traffic);
    }
    loads
}

struct Search<'a> {
    model: &'a Model,
    placement: Placement<'a>,
    loads: Vec<u64>,
    /// By leader: the busy partitions that may move, each with its traffic.
    led: Vec<BTreeSet<(u64, usize)>>,
    gap_max: u64,
    busy_from: u64,
}

impl<'a> Search<'a> {
    fn new(model: &'a Model, replicas: &[Vec<usize>], gap_max: u64, busy_from: u64) -> Search<'a> {
        let mut led = vec![BTreeSet::new(); model.racks.len()];
        for (index, item) in
            model.items.iter().enumerate().filter(|(_, item)| !item.pinned && item.traffic >= busy_from)
        {
            replicas[index]
                .first()
                .into_iter()
                .for_each(|leader| led[*leader].extend([(item.traffic, index)]));
        }
        let placement = model.placement(&model.replicas, replicas);
        Search { model, placement, loads: loads(model, replicas), led, gap_max, busy_from }
    }

    /// Returns the partitions that it has changed. Each step lowers the sum of the squared loads, so it ends.
    fn run(&mut self) -> Vec<usize> {
        let mut changed = Vec::new();
        loop {
            let pairs = self.uneven_pairs();
            let follows = |&(heavy, light): &(usize, usize)| {
                let item = self
                    .candidates(heavy, light)
                    .find(|item| self.placement.holders[*item].contains(&light))?;
                Some((heavy, light, item, None))
            };
            let swap = || pairs.iter().find_map(|&(heavy, light)| self.swap(heavy, light));
            let Some((heavy, light, item, back)) = pairs.iter().find_map(follows).or_else(swap) else {
                return changed;
            };
            if !self.placement.holders[item].contains(&light) {
                self.placement.shift(item, heavy, light);
            }
            self.placement.holders[item].sort_by_key(|broker| *broker != light);
            self.hand_over(item, heavy, light);
            if let Some(back) = back {
                if self.placement.holders[back][0] == light {
                    self.hand_over(back, light, heavy);
                }
                self.placement.shift(back, light, heavy);
            }
            changed.extend(back.into_iter().chain([item]));
        }
    }

    fn hand_over(&mut self, item: usize, from: usize, to: usize) {
        let traffic = self.model.items[item].traffic;
        self.loads[from] -= traffic;
        self.loads[to] += traffic;
        if self.led[from].remove(&(traffic, item)) {
            self.led[to].insert((traffic, item));
        }
    }

    /// Each heavy broker with a light one, the most unequal first.
    fn uneven_pairs(&self) -> Vec<(usize, usize)> {
        let ranked = self.placement.ranked(|broker| self.loads[broker]);
        let pairs = ranked.iter().rev().flat_map(|heavy| ranked.iter().map(|light| (*heavy, *light)));
        pairs.filter(|(heavy, light)| self.loads[*heavy] > self.loads[*light] + self.gap_max).collect()
    }

    /// The busy partitions of `heavy` that would narrow the gap clearly, the busiest first.
    fn candidates(&self, heavy: usize, light: usize) -> impl Iterator<Item = usize> {
        let traffic_max = (self.loads[heavy] - self.loads[light]) / 4 * 3;
        self.led[heavy].range(..=(traffic_max, usize::MAX)).rev().map(|(_, item)| *item)
    }

    /// A busy replica to copy to `light`, and a quiet one to copy back, such that racks, counts and bytes stay as even as they are.
    fn swap(&self, heavy: usize, light: usize) -> Option<(usize, usize, usize, Option<usize>)> {
        let (model, placement) = (self.model, &self.placement);
        let keeps_racks = |item: usize, holders: &[usize], from: usize, to: usize| {
            model.spread_after(holders, from, to) >= model.spread(&placement.holders[item])
        };
        let is_quiet = |item: usize, holders: &[usize], from: usize, to: usize| {
            (model.items[item].traffic < self.busy_from || holders[0] != from)
                && keeps_racks(item, holders, from, to)
        };
        let spread_of_bytes = |shifted: i128| {
            let change = |broker: usize| {
                if broker == heavy { -shifted } else { i128::from(broker == light) * shifted }
            };
            let bytes =
                || model.members.iter().map(|broker| i128::from(placement.bytes[*broker]) + change(*broker));
            bytes().max().unwrap_or(0) - bytes().min().unwrap_or(0)
        };
        let allowed = spread_of_bytes(0).max(model.tolerance_bytes.into());
        let mut movable =
            self.candidates(heavy, light).filter(|item| placement.allows(&keeps_racks, *item, heavy, light));
        movable.find_map(|item| {
            let bytes = model.items[item].bytes;
            let alone = (placement.counts[heavy] > placement.counts[light]).then_some(None);
            let backs = placement.nearest(&is_quiet, light, heavy, bytes, 1).into_iter().map(Some);
            let shifted = |back: &Option<usize>| {
                i128::from(bytes) - back.map_or(0, |back| i128::from(model.items[back].bytes))
            };
            let back =
                alone.into_iter().chain(backs).find(|back| spread_of_bytes(shifted(back)) <= allowed)?;
            Some((heavy, light, item, back))
        })
    }
}
