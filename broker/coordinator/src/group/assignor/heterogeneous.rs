//! The `uniform` assignor for members with different subscriptions.
//!
//! Members keep their partitions, and each free partition goes to the least loaded subscriber of its topic.
//! Then, topic by topic, partitions move from the most to the least loaded subscribers, until a whole pass
//! moves nothing.
//!
//! In this module a member is identified by its position in the visiting order.

use std::collections::HashMap;
use std::ops::Range;

use super::table::{Table, positions_by_subscription, visiting_order};
use super::{Assignment, GroupSpec};

/// The most balancing passes. This bounds the work for subscriptions in which each move only enables the
/// next, such as a long chain.
const PASSES_MAX: usize = 16;

pub(super) fn assign(spec: &GroupSpec<'_>) -> Vec<Assignment> {
    let (mut table, order) = (Table::new(spec), visiting_order(&spec.members));
    let claim = |(position, member): (usize, &usize)| -> usize {
        table.claim(position, &spec.members[*member]).iter().map(Vec::len).sum()
    };
    let loads = order.iter().enumerate().map(claim).collect();
    let mut balancer = Balancer { table, loads, members: positions_by_subscription(spec, &order) };
    let topics = balancer.topics_by_weight();
    topics.iter().for_each(|topic| balancer.assign_free(*topic));
    balancer.balance(&topics);
    let mut table = balancer.table;
    table.owners.iter_mut().flatten().for_each(|owner| *owner = order[*owner]);
    table.into_assignments(order.len())
}

struct Balancer {
    table: Table,
    /// The partition count of each member.
    loads: Vec<usize>,
    /// The members of each subscription.
    members: Vec<Vec<usize>>,
}

/// The subscribers of a topic as `(load, member)` pairs, in ascending order.
type Ranking = Vec<(usize, usize)>;

impl Balancer {
    fn subscribers(&self, topic: usize) -> impl Iterator<Item = usize> {
        self.table.topics[topic].subscriptions.iter().flat_map(|index| &self.members[*index]).copied()
    }

    /// The topics that have subscribers. Those with the most partitions per subscriber come first: they leave the least choice.
    fn topics_by_weight(&self) -> Vec<usize> {
        let topics = &self.table.topics;
        let count = |index: &usize| self.members[*index].len();
        let counts: Vec<usize> =
            topics.iter().map(|topic| topic.subscriptions.iter().map(count).sum()).collect();
        let signed_id = |topic: usize| {
            let (high, low) = topics[topic].id.as_u64_pair();
            (high.cast_signed(), low.cast_signed())
        };
        let mut sorted: Vec<usize> = (0..topics.len()).filter(|topic| counts[*topic] > 0).collect();
        sorted.sort_unstable_by(|&a, &b| {
            let by_weight = (topics[b].cells.len() * counts[a]).cmp(&(topics[a].cells.len() * counts[b]));
            by_weight.then_with(|| (counts[a], signed_id(a)).cmp(&(counts[b], signed_id(b))))
        });
        sorted
    }

    fn rank(&self, topic: usize) -> Ranking {
        let mut ranking: Ranking =
            self.subscribers(topic).map(|member| (self.loads[member], member)).collect();
        ranking.sort_unstable();
        ranking
    }

    fn give(&mut self, cell: usize, member: usize) {
        if let Some(previous) = self.table.owners[cell].replace(member) {
            self.loads[previous] -= 1;
        }
        self.loads[member] += 1;
    }

    fn assign_free(&mut self, topic: usize) {
        let cells = self.table.topics[topic].cells.clone();
        let free: Vec<usize> = cells.filter(|cell| self.table.owners[*cell].is_none()).collect();
        if free.is_empty() {
            return;
        }
        let (ranking, mut receivers) = (self.rank(topic), Receivers::default());
        for cell in free {
            self.give(cell, receivers.next(&ranking).1);
        }
    }

    fn balance(&mut self, topics: &[usize]) {
        let mut unchanged = 0;
        for topic in topics.iter().cycle().take(PASSES_MAX * topics.len()) {
            unchanged = if self.balance_topic(*topic) { 1 } else { unchanged + 1 };
            if unchanged == topics.len() {
                return;
            }
        }
    }

    /// Whether an owner of one of the topic's partitions has at least two more partitions than another subscriber.
    fn is_unbalanced(&self, topic: usize) -> bool {
        let owners = self.table.owners[self.table.topics[topic].cells.clone()].iter().flatten();
        let most = owners.map(|owner| self.loads[*owner]).max().unwrap_or(0);
        self.subscribers(topic).any(|member| self.loads[member] + 1 < most)
    }

    /// Moves the topic's partitions from more to less loaded subscribers. Returns whether any has moved.
    fn balance_topic(&mut self, topic: usize) -> bool {
        if !self.is_unbalanced(topic) {
            return false;
        }
        let mut held: HashMap<usize, Vec<usize>> = HashMap::new();
        for cell in self.table.topics[topic].cells.clone() {
            held.entry(self.table.owners[cell].unwrap_or_default()).or_default().push(cell);
        }
        let (mut ranking, mut receivers) = (self.rank(topic), Receivers::default());
        let mut donors = Donors::new(ranking.len());
        while let Some((load, giver)) = donors.next(&ranking) {
            let Some(cell) = held.get_mut(&giver).and_then(Vec::pop) else {
                donors.exclude_last(&mut ranking);
                continue;
            };
            let (taker_load, taker) = receivers.next(&ranking);
            if load <= taker_load + 1 {
                break;
            }
            self.give(cell, taker);
        }
        true
    }
}

/// Iterates over the members that receive partitions, least loaded first. Each round visits all members with
/// the current load, and then increments that load.
#[derive(Default)]
struct Receivers {
    load: usize,
    /// The positions in the ranking that this round has yet to visit. Each round starts at position 0.
    round: Range<usize>,
}

impl Receivers {
    /// The next member to receive a partition, as `(load, member)`.
    fn next(&mut self, ranking: &Ranking) -> (usize, usize) {
        if self.round.is_empty() {
            let end = self.round.end;
            self.load = if end == 0 { ranking[0].0 } else { self.load + 1 };
            self.round = 0..end + ranking[end..].iter().take_while(|(load, _)| *load == self.load).count();
        }
        self.round.start += 1;
        (self.load, ranking[self.round.start - 1].1)
    }
}

/// Iterates over the members that give up partitions, most loaded first. The counterpart of [`Receivers`].
struct Donors {
    load: usize,
    /// The positions in the ranking of the members that currently give up partitions.
    active: Range<usize>,
    /// The position that was visited last.
    last: usize,
}

impl Donors {
    fn new(members: usize) -> Donors {
        Donors { load: 0, active: members..members, last: members }
    }

    /// The next member to give up a partition, as `(load, member)`.
    fn next(&mut self, ranking: &Ranking) -> Option<(usize, usize)> {
        if self.last == self.active.start {
            let below = &ranking[..self.active.start];
            self.load = if self.active.is_empty() { below.last()?.0 } else { self.load.checked_sub(1)? };
            self.active.start -= below.iter().rev().take_while(|(load, _)| *load == self.load).count();
            self.last = self.active.end;
        }
        self.last -= 1;
        Some((self.load, ranking[self.last].1))
    }

    /// Excludes the last visited member, because it has no partition of the topic left.
    fn exclude_last(&mut self, ranking: &mut Ranking) {
        self.active.end -= 1;
        ranking.swap(self.last, self.active.end);
    }
}
