//! The planner: which replicas move where. It is pure and deterministic.
//!
//! No broker gets more than its [`Room`]. Within that limit, its goals are, in this order:
//! 1. A partition keeps its replication factor, and spans as many racks as it can.
//! 2. Replica counts are as even as the racks allow, with the fewest copies ([`counts`], [`cycles`]).
//! 3. Bytes are within a tolerance, which may take further copies ([`bytes`]).
//! 4. Preferred leaders are as even as reordering the replicas can make them.
//!
//! Among equally good moves it takes those that spread each topic. It does not know the traffic.

mod bytes;
mod counts;
mod cycles;
mod placement;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::admin::TopicPartition;
use crate::bounds::BALANCE_TOLERANCE_BYTES_MIN;
use placement::{Item, Limits, Placement, Rule};

#[derive(Debug, Clone)]
pub struct Broker {
    pub id: i32,
    /// A broker without a rack counts as a rack of its own.
    pub rack: Option<String>,
    /// Whether the broker is being decommissioned.
    pub leaving: bool,
    pub room: Room,
}

/// What a broker may receive. A copy counts in full at once, and a replica that leaves frees nothing, because it stays until it is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    Bytes(u64),
    /// Not even an empty replica: the broker is cordoned or full.
    None,
}

impl Room {
    pub const UNLIMITED: Room = Room::Bytes(u64::MAX);

    /// What is left once `bytes` have been received.
    pub fn after(self, bytes: u64) -> Room {
        match self {
            Room::Bytes(room) => room.checked_sub(bytes).map_or(Room::None, Room::Bytes),
            Room::None => Room::None,
        }
    }
}

#[derive(Debug, Clone)]
pub struct Partition {
    pub topic_partition: TopicPartition,
    /// The replicas, with the preferred leader first.
    pub replicas: Vec<i32>,
    /// The size of one replica.
    pub bytes: u64,
    /// A pinned partition counts towards its brokers' load, but cannot be moved.
    pub pinned: bool,
}

/// The planner's input. `brokers` includes every broker that has a replica, and the number of brokers that
/// stay is at least the highest replication factor.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    pub brokers: Vec<Broker>,
    pub partitions: Vec<Partition>,
}

/// A new replica list for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub topic_partition: TopicPartition,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    /// The size of one replica.
    pub bytes: u64,
}

impl Move {
    /// The brokers that copy the partition; none if only the order changes.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }

    pub fn copies(&self) -> usize {
        self.added().count()
    }

    pub fn bytes_to_copy(&self) -> u64 {
        self.bytes * self.copies() as u64
    }
}

/// Plans the moves. If a broker is leaving, only its replicas move; otherwise any replica may. One for which no broker has room stays.
///
/// Two brokers' bytes may differ by `tolerance_percent` of the mean.
pub fn plan(cluster: &Cluster, tolerance_percent: u32) -> Vec<Move> {
    let model = Model::of(cluster, tolerance_percent);
    let mut replicas = model.place_replicas(&model.replicas);
    // Iterate to a fixed point, so that planning again gives an empty plan.
    let mut previous = model.replicas.clone();
    while !model.is_draining && replicas != previous {
        previous = replicas;
        replicas = model.place_replicas(&previous);
    }
    model.choose_leaders(&mut replicas);
    let moves = cluster.partitions.iter().zip(replicas).map(|(partition, replicas)| Move {
        topic_partition: partition.topic_partition.clone(),
        from: partition.replicas.clone(),
        to: replicas.iter().map(|broker| cluster.brokers[*broker].id).collect(),
        bytes: partition.bytes,
    });
    moves.filter(|planned| planned.from != planned.to).collect()
}

/// Plans the moves that give each partition which is not pinned at least `factor` replicas, as far as the brokers have room.
/// Existing replicas stay.
///
/// The missing replicas start on imaginary brokers, which are then decommissioned.
pub fn raise(cluster: &Cluster, factor: usize, tolerance_percent: u32) -> Vec<Move> {
    let (mut padded, imaginary) = (cluster.clone(), i32::MIN..0);
    padded.brokers.extend(imaginary.clone().take(factor).map(|id| Broker {
        id,
        rack: None,
        leaving: true,
        room: Room::None,
    }));
    for partition in padded.partitions.iter_mut().filter(|partition| !partition.pinned) {
        let missing = factor.saturating_sub(partition.replicas.len());
        partition.replicas.extend(imaginary.clone().take(missing));
    }
    let mut moves = plan(&padded, tolerance_percent);
    for replicas in moves.iter_mut().flat_map(|planned| [&mut planned.from, &mut planned.to]) {
        replicas.retain(|id| !imaginary.contains(id));
    }
    moves
}

/// The cluster with brokers, racks and topics as indexes.
struct Model {
    /// The rack of each broker.
    racks: Vec<usize>,
    rooms: Vec<Room>,
    /// The brokers that stay.
    members: Vec<usize>,
    is_draining: bool,
    items: Vec<Item>,
    /// The replicas of each partition.
    replicas: Vec<Vec<usize>>,
    tolerance_bytes: u64,
}

impl Model {
    fn of(cluster: &Cluster, tolerance_percent: u32) -> Model {
        let Cluster { brokers, partitions } = cluster;
        let indexes: BTreeMap<i32, usize> = brokers.iter().map(|broker| broker.id).zip(0..).collect();
        let rack = |(index, broker): (usize, &Broker)| {
            brokers
                .iter()
                .position(|other| other.rack.is_some() && other.rack == broker.rack)
                .unwrap_or(index)
        };
        let members: Vec<usize> = (0..brokers.len()).filter(|index| !brokers[*index].leaving).collect();
        let total: u64 = partitions.iter().map(|one| one.bytes * one.replicas.len() as u64).sum();
        let tolerance = total / members.len().max(1) as u64 / 100 * u64::from(tolerance_percent);
        let replicas = |one: &Partition| one.replicas.iter().map(|id| indexes[id]).collect();
        Model {
            racks: brokers.iter().enumerate().map(rack).collect(),
            rooms: brokers.iter().map(|broker| broker.room).collect(),
            is_draining: members.len() < brokers.len(),
            members,
            items: items(partitions),
            replicas: partitions.iter().map(replicas).collect(),
            tolerance_bytes: tolerance.max(BALANCE_TOLERANCE_BYTES_MIN),
        }
    }

    /// The number of racks of `brokers`, with `from` replaced by `to`.
    fn spread_after(&self, brokers: &[usize], from: usize, to: usize) -> usize {
        let rack = |broker: usize| self.racks[if broker == from { to } else { broker }];
        let is_first =
            |index: &usize| brokers[..*index].iter().all(|one| rack(*one) != rack(brokers[*index]));
        (0..brokers.len()).filter(is_first).count()
    }

    fn spread(&self, brokers: &[usize]) -> usize {
        self.spread_after(brokers, 0, 0)
    }

    fn place_replicas(&self, original: &[Vec<usize>]) -> Vec<Vec<usize>> {
        let limits = Limits { members: &self.members, rooms: &self.rooms, stored: &self.replicas };
        let mut placement = Placement::new(&self.items, limits, original, original);
        match self.is_draining {
            true => self.drain(&mut placement),
            false => self.repair_racks(&mut placement),
        }
        let required = |(old, new): (&Vec<usize>, &Vec<usize>)| match self.is_draining {
            true => self.spread(old).min(self.spread(new)),
            false => self.spread(new),
        };
        let required: Vec<usize> = original.iter().zip(&placement.holders).map(required).collect();
        let rule: Rule = &|item, holders, from, to| {
            !(self.is_draining && original[item].contains(&from))
                && self.spread_after(holders, from, to) >= required[item]
        };
        counts::even(&mut placement, rule, self.tolerance_bytes);
        cycles::optimize(&mut placement, rule);
        bytes::even(&mut placement, rule, self.tolerance_bytes);
        // The shifts may have made room for a replica that had none.
        self.drain(&mut placement);
        original.iter().zip(&placement.holders).map(|(old, new)| in_original_order(old, new)).collect()
    }

    /// Moves every replica off the leaving brokers, the largest first, and to an unused rack if there is one.
    fn drain(&self, placement: &mut Placement) {
        let leaving = (0..self.racks.len()).filter(|broker| !self.members.contains(broker));
        let mut replicas: Vec<(usize, usize)> =
            leaving.flat_map(|from| placement.items_of(from).map(move |item| (item, from))).collect();
        replicas.sort_by_key(|(item, _)| Reverse(self.items[*item].bytes));
        for (item, from) in replicas {
            let holders = &placement.holders[item];
            let staying = holders.iter().filter(|broker| self.members.contains(broker));
            let used: BTreeSet<usize> = staying.map(|broker| self.racks[*broker]).collect();
            let best =
                self.members.iter().copied().filter(|to| placement.takes(item, *to)).min_by_key(|to| {
                    let load = (placement.counts[*to], placement.bytes[*to] / self.tolerance_bytes);
                    (
                        used.contains(&self.racks[*to]),
                        load,
                        placement.siblings(item, *to),
                        placement.bytes[*to],
                    )
                });
            if let Some(to) = best {
                placement.shift(item, from, to);
            }
        }
    }

    /// Moves each replica that shares a rack with another of its partition to an unused rack, the largest first.
    fn repair_racks(&self, placement: &mut Placement) {
        let is_narrow =
            |item: &usize| self.spread(&placement.holders[*item]) < placement.holders[*item].len();
        let mut narrow: Vec<usize> =
            (0..self.items.len()).filter(|item| !self.items[*item].pinned).filter(is_narrow).collect();
        narrow.sort_by_key(|item| Reverse(self.items[*item].bytes));
        for item in narrow {
            while let Some((from, to)) = self.widening_shift(placement, item) {
                placement.shift(item, from, to);
            }
        }
    }

    /// From the fullest broker of a rack that has several replicas, to the emptiest one of an unused rack.
    fn widening_shift(&self, placement: &Placement, item: usize) -> Option<(usize, usize)> {
        let holders = &placement.holders[item];
        let in_rack_of =
            |broker: usize| holders.iter().filter(|one| self.racks[**one] == self.racks[broker]).count();
        let load = |broker: &usize| (placement.counts[*broker], placement.siblings(item, *broker));
        let from = holders.iter().copied().filter(|from| in_rack_of(*from) > 1).max_by_key(load)?;
        let unused = self.members.iter().copied().filter(|to| in_rack_of(*to) == 0);
        Some((from, unused.filter(|to| placement.takes(item, *to)).min_by_key(load)?))
    }

    /// Puts each partition's preferred leader first. This is also a placement problem: one item, the
    /// leadership, goes on one of the replicas.
    fn choose_leaders(&self, replicas: &mut [Vec<usize>]) {
        let items: Vec<Item> = self.items.iter().map(|item| Item { bytes: 0, ..*item }).collect();
        let leaders: Vec<Vec<usize>> =
            replicas.iter().map(|all| all.iter().copied().take(1).collect()).collect();
        // A partition that is reassigned anyway changes its leader at no cost.
        let kept = |(item, leader): (usize, &Vec<usize>)| {
            if replicas[item] == self.replicas[item] { leader.clone() } else { Vec::new() }
        };
        let original: Vec<Vec<usize>> = leaders.iter().enumerate().map(kept).collect();
        let stored = replicas.to_vec();
        let limits = Limits { members: &self.members, rooms: &self.rooms, stored: &stored };
        let mut placement = Placement::new(&items, limits, &original, &leaders);
        let rule: Rule = &|item, _, _, to| {
            replicas[item].contains(&to) && (!self.is_draining || original[item].is_empty())
        };
        counts::even(&mut placement, rule, self.tolerance_bytes);
        cycles::optimize(&mut placement, rule);
        for (replicas, leader) in replicas.iter_mut().zip(&placement.holders) {
            replicas.sort_by_key(|broker| !leader.contains(broker));
        }
    }
}

fn items(partitions: &[Partition]) -> Vec<Item> {
    let mut topics: BTreeMap<&str, usize> = BTreeMap::new();
    let mut items = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let next = topics.len();
        let topic = *topics.entry(&partition.topic_partition.topic).or_insert(next);
        items.push(Item { topic, bytes: partition.bytes, pinned: partition.pinned });
    }
    items
}

/// Reorders `new` so that each broker that is also in `old` keeps its old position.
fn in_original_order(old: &[usize], new: &[usize]) -> Vec<usize> {
    let mut added = new.iter().filter(|broker| !old.contains(broker));
    old.iter()
        .filter_map(|broker| if new.contains(broker) { Some(broker) } else { added.next() })
        .copied()
        .collect()
}
