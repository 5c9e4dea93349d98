//! Makes the counts as even as the rule allows, and the copies as few as those counts allow.
//!
//! This is minimum-cost flow by cycle cancelling. The nodes are the brokers, and an edge costs the copies of the cheapest
//! shift between two of them. One more node, the pool, closes a chain of shifts into a cycle: its edges cost the change in the sum
//! of the squared counts, weighted to outweigh any copies. Each negative cycle is an improvement, such as a detour through
//! a third broker where racks forbid the direct shift.

use super::placement::{Placement, Rule};

/// The cost of each edge, by source and destination. The last node is the pool.
type Graph = Vec<Vec<Option<i64>>>;

pub(super) fn optimize(placement: &mut Placement, rule: Rule) {
    // Building the graph reads every item, so one graph serves for as many cycles as it has.
    let mut improved = true;
    while improved {
        improved = false;
        let mut graph = build(placement, rule);
        while let Some(cycle) = negative_cycle(&graph) {
            improved |= cancel(placement, rule, &mut graph, &cycle);
        }
    }
}

fn build(placement: &Placement, rule: Rule) -> Graph {
    let nodes = placement.counts.len() + 1;
    let mut graph = vec![vec![None; nodes]; nodes];
    for from in placement.members {
        add_shifts(placement, rule, *from, &mut graph[*from]);
    }
    price_counts(placement, &mut graph);
    graph
}

fn add_shifts(placement: &Placement, rule: Rule, from: usize, edges: &mut [Option<i64>]) {
    // The destinations that have no edge from `from` yet: one list for the items that it has received, and
    // one for its original items.
    let mut unreached = [placement.members.to_vec(), placement.members.to_vec()];
    for item in placement.items_of(from) {
        let mut reach = |to: usize| {
            let is_allowed = placement.allows(rule, item, from, to);
            if is_allowed {
                let cost = placement.cost(item, from, to);
                edges[to] = Some(edges[to].map_or(cost, |known| known.min(cost)));
            }
            is_allowed
        };
        let original = &placement.original[item];
        let left = original.iter().filter(|to| !placement.holders[item].contains(to));
        for to in left.filter(|to| placement.members.contains(to)) {
            reach(*to);
        }
        unreached[usize::from(original.contains(&from))].retain(|to| *to != from && !reach(*to));
    }
}

fn price_counts(placement: &Placement, graph: &mut Graph) {
    let pool = graph.len() - 1;
    let weight = graph.len() as i64;
    for broker in placement.members {
        let count = placement.counts[*broker] as i64;
        graph[pool][*broker] = Some(weight * (1 - 2 * count));
        graph[*broker][pool] = Some(weight * (1 + 2 * count));
    }
}

/// Bellman-Ford from all nodes at once. Returns the cycle's edges.
fn negative_cycle(graph: &Graph) -> Option<Vec<(usize, usize)>> {
    let mut distances = vec![0; graph.len()];
    let mut parents = vec![None; graph.len()];
    loop {
        let mut relaxed = None;
        for (from, edges) in graph.iter().enumerate() {
            for (to, cost) in edges.iter().enumerate() {
                if let Some(cost) = cost
                    && distances[from] + cost < distances[to]
                {
                    distances[to] = distances[from] + cost;
                    parents[to] = Some(from);
                    relaxed = Some(to);
                }
            }
        }
        if let Some(cycle) = cycle_above(&parents, relaxed?) {
            return Some(cycle);
        }
    }
}

/// The cycle that following the parents from `node` leads into, if any.
fn cycle_above(parents: &[Option<usize>], node: usize) -> Option<Vec<(usize, usize)>> {
    let start = (0..parents.len()).try_fold(node, |node, _| parents[node])?;
    let mut edges = Vec::new();
    let mut to = start;
    while edges.is_empty() || to != start {
        let from = parents[to]?;
        edges.push((from, to));
        to = from;
    }
    Some(edges)
}

/// One edge of a cycle, with the items that could take it.
struct Hop {
    from: usize,
    to: usize,
    cost: i64,
    candidates: std::vec::IntoIter<usize>,
}

/// Shifts items around the cycle while that is an improvement, and returns whether it was. An edge that runs out of items is removed.
fn cancel(placement: &mut Placement, rule: Rule, graph: &mut Graph, cycle: &[(usize, usize)]) -> bool {
    let pool = graph.len() - 1;
    let hop = |&(from, to): &(usize, usize)| {
        let cost = graph[from][to].filter(|_| from != pool && to != pool)?;
        Some(Hop { from, to, cost, candidates: placement.items_of(from).collect::<Vec<_>>().into_iter() })
    };
    let mut hops: Vec<Hop> = cycle.iter().filter_map(hop).collect();
    let mut improved = false;
    while cycle.iter().filter_map(|(from, to)| graph[*from][*to]).sum::<i64>() < 0 {
        if let Err((from, to)) = shift_once(placement, rule, &mut hops) {
            graph[from][to] = None;
            break;
        }
        price_counts(placement, graph);
        improved = true;
    }
    improved
}

/// Shifts one item along every hop, or none at all. The error is the edge that has no item left.
fn shift_once(placement: &mut Placement, rule: Rule, hops: &mut [Hop]) -> Result<(), (usize, usize)> {
    let mut shifted = Vec::with_capacity(hops.len());
    for Hop { from, to, cost, candidates } in hops {
        let (from, to) = (*from, *to);
        let fits = |item: &usize| {
            placement.cost(*item, from, to) <= *cost && placement.allows(rule, *item, from, to)
        };
        let Some(item) = candidates.find(fits) else {
            shifted.into_iter().rev().for_each(|(item, from, to)| placement.shift(item, to, from));
            return Err((from, to));
        };
        placement.shift(item, from, to);
        shifted.push((item, from, to));
    }
    Ok(())
}
