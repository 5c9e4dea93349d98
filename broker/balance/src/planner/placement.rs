//! Items on brokers, with each broker's load kept up to date. An item is a partition's replicas, or its leadership.

use std::collections::{BTreeSet, HashMap};

use super::Room;

#[derive(Debug, Clone, Copy)]
pub(super) struct Item {
    pub topic: usize,
    pub bytes: u64,
    pub traffic: u64,
    pub pinned: bool,
}

/// Whether an item with these holders may go from the first broker to the second.
pub(super) type Rule<'a> = &'a dyn Fn(usize, &[usize], usize, usize) -> bool;

/// Orders a broker's items by size. Items of one size are shuffled, so that neighbours belong to different topics.
type Key = (u64, u64, usize);

/// Which brokers may receive what.
#[derive(Clone, Copy)]
pub(super) struct Limits<'a> {
    /// The brokers that stay.
    pub members: &'a [usize],
    /// By broker.
    pub rooms: &'a [Room],
    /// By item: the brokers on which it needs no room, because their disks have it.
    pub stored: &'a [Vec<usize>],
}

pub(super) struct Placement<'a> {
    pub items: &'a [Item],
    /// The brokers that may receive items.
    pub members: &'a [usize],
    rooms: &'a [Room],
    stored: &'a [Vec<usize>],
    /// The bytes that each broker has to receive.
    incoming: Vec<u64>,
    /// By item: the brokers that can hold it at no cost.
    pub original: &'a [Vec<usize>],
    /// By item: the brokers that hold it now.
    pub holders: Vec<Vec<usize>>,
    /// The number of items on each broker.
    pub counts: Vec<usize>,
    /// The bytes on each broker.
    pub bytes: Vec<u64>,
    /// The items on each broker that are not pinned.
    movable: Vec<BTreeSet<Key>>,
    /// The number of items, by topic and broker.
    topic_counts: HashMap<(usize, usize), i64>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(
        items: &'a [Item],
        Limits { members, rooms, stored }: Limits<'a>,
        original: &'a [Vec<usize>],
        holders: &[Vec<usize>],
    ) -> Placement<'a> {
        let brokers = rooms.len();
        let mut placement = Placement {
            items,
            members,
            rooms,
            stored,
            incoming: vec![0; brokers],
            original,
            holders: holders.to_vec(),
            counts: vec![0; brokers],
            bytes: vec![0; brokers],
            movable: vec![BTreeSet::new(); brokers],
            topic_counts: HashMap::new(),
        };
        for (item, holders) in holders.iter().enumerate() {
            holders.iter().for_each(|broker| placement.add(item, *broker));
        }
        placement
    }

    pub(super) fn shift(&mut self, item: usize, from: usize, to: usize) {
        let key = self.key(item);
        assert!(self.movable[from].remove(&key), "item {item} is not movable from broker {from}");
        self.counts[from] -= 1;
        self.bytes[from] -= self.items[item].bytes;
        self.incoming[from] -= self.room_needed(item, from).unwrap_or(0);
        *self.topic_counts.entry((self.items[item].topic, from)).or_default() -= 1;
        self.holders[item].iter_mut().filter(|holder| **holder == from).for_each(|holder| *holder = to);
        self.add(item, to);
    }

    fn add(&mut self, item: usize, broker: usize) {
        self.counts[broker] += 1;
        self.bytes[broker] += self.items[item].bytes;
        self.incoming[broker] += self.room_needed(item, broker).unwrap_or(0);
        *self.topic_counts.entry((self.items[item].topic, broker)).or_default() += 1;
        if !self.items[item].pinned {
            let key = self.key(item);
            self.movable[broker].insert(key);
        }
    }

    fn key(&self, item: usize) -> Key {
        (self.items[item].bytes, shuffled(item), item)
    }

    /// The movable items of a broker, the smallest first.
    pub(super) fn items_of(&self, broker: usize) -> impl Iterator<Item = usize> {
        self.movable[broker].iter().map(|key| key.2)
    }

    pub(super) fn allows(&self, rule: Rule, item: usize, from: usize, to: usize) -> bool {
        let holders = &self.holders[item];
        self.takes(item, to) && holders.contains(&from) && rule(item, holders, from, to)
    }

    /// Whether a broker lacks the item, and has room for it.
    pub(super) fn takes(&self, item: usize, to: usize) -> bool {
        let fits = |bytes| self.rooms[to].takes(self.incoming[to], bytes);
        !self.holders[item].contains(&to) && self.room_needed(item, to).is_none_or(fits)
    }

    fn room_needed(&self, item: usize, broker: usize) -> Option<u64> {
        (!self.stored[item].contains(&broker)).then_some(self.items[item].bytes)
    }

    /// How a shift changes the number of copies: -1, 0 or 1.
    pub(super) fn cost(&self, item: usize, from: usize, to: usize) -> i64 {
        i64::from(self.original[item].contains(&from)) - i64::from(self.original[item].contains(&to))
    }

    /// How many items of this item's topic a broker holds.
    pub(super) fn siblings(&self, item: usize, broker: usize) -> i64 {
        self.topic_counts.get(&(self.items[item].topic, broker)).copied().unwrap_or(0)
    }

    /// A score for how a shift affects the spread of the item's topic. Lower is better.
    pub(super) fn topic_skew(&self, item: usize, from: usize, to: usize) -> i64 {
        self.siblings(item, to) - self.siblings(item, from)
    }

    /// Items that may shift and are closest to `bytes` in size: up to `count` below it, and as many from it upwards.
    pub(super) fn nearest(&self, rule: Rule, from: usize, to: usize, bytes: u64, count: usize) -> Vec<usize> {
        // Among items of equal size, the sample starts at a different one after each shift. Otherwise
        // rejected items would fill it.
        let pivot = (bytes, shuffled(self.counts[from] + self.counts[to] * self.items.len()), 0);
        let allowed = |key: &Key| self.allows(rule, key.2, from, to).then_some(key.2);
        let below = self.movable[from].range(..pivot).rev().filter_map(allowed).take(count);
        below.chain(self.movable[from].range(pivot..).filter_map(allowed).take(count)).collect()
    }

    /// The brokers that may receive items, in ascending order of `load`.
    pub(super) fn ranked<K: Ord>(&self, load: impl Fn(usize) -> K) -> Vec<usize> {
        let mut brokers = self.members.to_vec();
        brokers.sort_by_key(|broker| load(*broker));
        brokers
    }
}

/// Fibonacci hashing.
fn shuffled(number: usize) -> u64 {
    (number as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}
