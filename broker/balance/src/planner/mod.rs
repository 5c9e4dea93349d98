//! The planner: which replicas move where. It is pure and deterministic.
//!
//! No broker gets more than its [`Room`]. Within that limit, its goals are, in this order:
//! 1. A partition keeps its replication factor, and spans as many racks as it can.
//! 2. Replica counts are as even as the racks allow, with the fewest copies ([`counts`], [`cycles`]).
//! 3. Bytes are within a tolerance, which may take further copies ([`bytes`]).
//! 4. Traffic is within twice the tolerance, by leadership if possible ([`traffic`]).
//! 5. Preferred leaders are as even as reordering the replicas can make them.
//!
//! Among equally good moves it takes those that spread each topic. The [relief](relieve) of full disks is a plan of its own.

mod bytes;
mod counts;
mod cycles;
mod placement;
mod relief;
#[cfg(test)]
pub(crate) mod tests;
mod traffic;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::bounds::{PLANNING_PASSES_MAX, TOLERANCE_BYTES_MIN};
pub use crate::reason::Reason;
use crate::{Racks, TopicPartition};
use placement::{Item, Limits, Placement, Rule};
pub use relief::{Excess, relieve};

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
    /// On several disks, of which a replica has to fit on one.
    Split {
        bytes: u64,
        each: u64,
    },
    /// Not even an empty replica: the broker is cordoned or full.
    None,
}

impl Room {
    pub const UNLIMITED: Room = Room::Bytes(u64::MAX);

    /// What is left once `bytes` have been received.
    pub fn after(self, bytes: u64) -> Room {
        match self {
            Room::Bytes(room) => room.checked_sub(bytes).map_or(Room::None, Room::Bytes),
            Room::Split { bytes: room, each } => {
                room.checked_sub(bytes).map_or(Room::None, |bytes| Room::Split { bytes, each })
            }
            Room::None => Room::None,
        }
    }

    /// Whether one more replica fits, after the `incoming` bytes.
    pub fn takes(self, incoming: u64, replica_bytes: u64) -> bool {
        let is_too_large = matches!(self, Room::Split { each, .. } if replica_bytes > each);
        !is_too_large && self.after(incoming + replica_bytes) != Room::None
    }
}

#[derive(Debug, Clone)]
pub struct Partition {
    pub topic_partition: TopicPartition,
    /// The replicas, with the preferred leader first.
    pub replicas: Vec<i32>,
    /// The size of one replica.
    pub bytes: u64,
    /// What clients write and read, in bytes per second.
    pub traffic: u64,
    /// A pinned partition counts towards its brokers' load, but cannot be moved.
    pub pinned: bool,
}

/// The planner's input. `brokers` includes every broker that has a replica.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    pub brokers: Vec<Broker>,
    pub partitions: Vec<Partition>,
}

impl Cluster {
    pub fn racks(&self) -> Racks<'_> {
        Racks::new(self.brokers.iter().map(|broker| (broker.id, broker.rack.as_deref(), !broker.leaving)))
    }
}

/// What a plan evens out, unless a broker is leaving. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evening {
    Racks,
    /// Replicas and leaders. Bytes only decide which replicas move.
    Counts,
    /// Bytes and traffic too.
    Load,
}

#[derive(Debug, Clone, Copy)]
pub struct Goals {
    pub evening: Evening,
    /// By how much of the mean two brokers' bytes may differ.
    pub tolerance_percent: u32,
}

impl Goals {
    pub const fn all(tolerance_percent: u32) -> Goals {
        Goals { evening: Evening::Load, tolerance_percent }
    }
}

/// A new replica list for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub topic_partition: TopicPartition,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    /// The size of one replica.
    pub bytes: u64,
    pub reason: Reason,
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
pub fn plan(cluster: &Cluster, goals: Goals) -> Vec<Move> {
    let model = Model::of(cluster, goals);
    let mut replicas = model.place_replicas(&model.replicas);
    // Iterate to a fixed point, so that planning again gives an empty plan.
    let mut previous = model.replicas.clone();
    for _ in 0..PLANNING_PASSES_MAX {
        if model.is_draining || replicas == previous {
            break;
        }
        previous = replicas;
        replicas = model.place_replicas(&previous);
    }
    let for_traffic = traffic::choose_leaders(&model, &mut replicas);
    let reason = |item: usize| match (&model.replicas[item], &replicas[item]) {
        _ if model.is_draining => Reason::Drain,
        (old, new) if model.spread(new) > model.spread(old) => Reason::Racks,
        _ if for_traffic.contains(&item) => Reason::Traffic,
        (old, new) if new.iter().all(|broker| old.contains(broker)) => Reason::Leaders,
        _ => Reason::Even,
    };
    model.moves(cluster, &replicas, reason)
}

/// Plans a decommission in which a partition gives up the replicas for which no broker remains. Only replicas of leaving
/// brokers are removed.
pub fn shrink(cluster: &Cluster, goals: Goals) -> Vec<Move> {
    let is_leaving = |id: &i32| cluster.brokers.iter().any(|broker| broker.id == *id && broker.leaving);
    let remaining = cluster.brokers.iter().filter(|broker| !broker.leaving).count().max(1);
    let mut narrowed = cluster.clone();
    for replicas in narrowed.partitions.iter_mut().map(|partition| &mut partition.replicas) {
        while let Some(last) = replicas.iter().rposition(is_leaving).filter(|_| replicas.len() > remaining) {
            replicas.remove(last);
        }
    }
    let mut targets =
        BTreeMap::from_iter(plan(&narrowed, goals).into_iter().map(|one| (one.topic_partition, one.to)));
    let movable = cluster.partitions.iter().zip(narrowed.partitions).filter(|(before, _)| !before.pinned);
    let moves = movable.map(|(before, after)| Move {
        to: targets.remove(&after.topic_partition).unwrap_or(after.replicas),
        topic_partition: after.topic_partition,
        from: before.replicas.clone(),
        bytes: before.bytes,
        reason: Reason::Drain,
    });
    moves.filter(|one| one.from != one.to).collect()
}

/// Plans the moves that give each partition which is not pinned at least `factor` replicas, as far as the brokers have room.
/// Existing replicas stay.
///
/// The missing replicas start on imaginary brokers, which are then decommissioned.
pub fn raise(cluster: &Cluster, factor: usize, goals: Goals) -> Vec<Move> {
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
    let mut moves = plan(&padded, goals);
    for planned in &mut moves {
        planned.from.retain(|id| !imaginary.contains(id));
        planned.to.retain(|id| !imaginary.contains(id));
        planned.reason = Reason::Replicate;
    }
    moves.retain(|planned| planned.from != planned.to);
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
    goals: Goals,
}

impl Model {
    fn of(cluster: &Cluster, goals: Goals) -> Model {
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
        let tolerance = total / members.len().max(1) as u64 / 100 * u64::from(goals.tolerance_percent);
        let replicas = |one: &Partition| one.replicas.iter().map(|id| indexes[id]).collect();
        Model {
            racks: brokers.iter().enumerate().map(rack).collect(),
            rooms: brokers.iter().map(|broker| broker.room).collect(),
            is_draining: members.len() < brokers.len(),
            members,
            items: items(partitions),
            replicas: partitions.iter().map(replicas).collect(),
            tolerance_bytes: tolerance.max(TOLERANCE_BYTES_MIN),
            goals,
        }
    }

    fn moves(
        &self,
        cluster: &Cluster,
        replicas: &[Vec<usize>],
        reason: impl Fn(usize) -> Reason,
    ) -> Vec<Move> {
        let changed = (0..replicas.len()).filter(|item| replicas[*item] != self.replicas[*item]);
        let planned = |item: usize| Move {
            topic_partition: cluster.partitions[item].topic_partition.clone(),
            from: cluster.partitions[item].replicas.clone(),
            to: replicas[item].iter().map(|broker| cluster.brokers[*broker].id).collect(),
            bytes: cluster.partitions[item].bytes,
            reason: reason(item),
        };
        changed.map(planned).collect()
    }

    fn placement<'a>(&'a self, original: &'a [Vec<usize>], holders: &[Vec<usize>]) -> Placement<'a> {
        let limits = Limits { members: &self.members, rooms: &self.rooms, stored: &self.replicas };
        Placement::new(&self.items, limits, original, holders)
    }

    /// Whether the plan touches only the partitions that have to move.
    fn is_repair(&self) -> bool {
        self.is_draining || self.goals.evening == Evening::Racks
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
        let mut placement = self.placement(original, original);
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
            !(self.is_repair() && self.replicas[item].contains(&from))
                && self.spread_after(holders, from, to) >= required[item]
        };
        counts::even(&mut placement, rule, self.tolerance_bytes);
        cycles::optimize(&mut placement, rule);
        bytes::even(&mut placement, rule, self.tolerance_bytes, self.goals.evening == Evening::Load);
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
    /// leadership, goes on one of the replicas. Partitions whose traffic is at least `kept_from` keep theirs.
    fn count_leaders(&self, replicas: &mut [Vec<usize>], kept_from: u64) {
        let leadership =
            |item: &Item| Item { bytes: 0, pinned: item.pinned || item.traffic >= kept_from, ..*item };
        let items: Vec<Item> = self.items.iter().map(leadership).collect();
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
            replicas[item].contains(&to) && (!self.is_repair() || original[item].is_empty())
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
        items.push(Item {
            topic,
            bytes: partition.bytes,
            traffic: partition.traffic,
            pinned: partition.pinned,
        });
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
