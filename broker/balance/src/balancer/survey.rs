//! One observation with what follows from it for every goal: sizes, standings, and the room that copies in progress leave.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_config::BalancerMode;

use super::meter::Meter;
use super::presence::{Presence, Standing};
use super::{Observation, PlacementLimits};
use crate::bounds::{GROWTH_HORIZON, RELIEF_MARGIN_PERCENT};
use crate::message::{Load, LogLoad};
use crate::planner::{Broker, Cluster, Partition, Room};
use crate::{Order, PartitionState};

pub(super) struct Survey<'a> {
    pub seen: &'a Observation,
    pub presence: &'a Presence,
    pub meter: &'a Meter,
    pub standings: BTreeMap<i32, Standing>,
    /// See [`Presence::is_broken`].
    pub broken: BTreeSet<i32>,
    /// By partition: its largest replica. None unless a replica in sync has reported it, because unknown is not zero.
    pub sizes: Vec<Option<u64>>,
    /// By broker, with all reassignments in progress, whoever has started them.
    replica_counts: BTreeMap<i32, usize>,
    incoming_bytes: BTreeMap<i32, u64>,
}

/// How a goal sees the cluster.
pub(super) struct Scope<'a> {
    /// How full its copies may make a disk.
    pub fill_percent: u32,
    pub is_rack_aware: bool,
    pub leaving: &'a BTreeSet<i32>,
    pub may_receive: &'a dyn Fn(i32) -> bool,
    pub may_move: &'a dyn Fn(&PartitionState) -> bool,
}

impl<'a> Survey<'a> {
    pub(super) fn new(seen: &'a Observation, presence: &'a Presence, meter: &'a Meter) -> Survey<'a> {
        let mut survey = Survey {
            seen,
            presence,
            meter,
            standings: seen.brokers.keys().map(|id| (*id, presence.standing(*id, seen))).collect(),
            broken: seen.brokers.keys().copied().filter(|id| presence.is_broken(*id, seen)).collect(),
            sizes: Vec::with_capacity(seen.partitions.len()),
            replica_counts: BTreeMap::new(),
            incoming_bytes: BTreeMap::new(),
        };
        for partition in &seen.partitions {
            let is_known = partition.isr.iter().any(|id| survey.load(*id).is_some());
            let size =
                partition.holders().map(|id| survey.bytes_on(id, partition)).max().filter(|_| is_known);
            survey.sizes.push(size);
            partition.holders().for_each(|id| *survey.replica_counts.entry(id).or_default() += 1);
            for id in partition.adding() {
                let growth = meter.write_rate(&partition.name).saturating_mul(GROWTH_HORIZON.as_secs());
                let missing = size.unwrap_or(0).saturating_sub(survey.bytes_on(id, partition));
                *survey.incoming_bytes.entry(id).or_default() += missing + growth;
            }
        }
        survey
    }

    pub(super) fn standing(&self, id: i32) -> Standing {
        self.standings.get(&id).copied().unwrap_or(Standing::Dead)
    }

    pub(super) fn load(&self, id: i32) -> Option<&'a Load> {
        self.seen.brokers.get(&id)?.load()
    }

    pub(super) fn log(&self, id: i32, partition: &PartitionState) -> Option<&'a LogLoad> {
        self.load(id)?.log(&partition.name.topic, partition.name.partition)
    }

    pub(super) fn bytes_on(&self, id: i32, partition: &PartitionState) -> u64 {
        self.log(id, partition).map_or(0, |log| log.bytes)
    }

    pub(super) fn replica_count(&self, id: i32) -> usize {
        self.replica_counts.get(&id).copied().unwrap_or(0)
    }

    /// The partitions, each with its size.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&'a PartitionState, u64)> + Clone {
        self.seen.partitions.iter().zip(self.sizes.iter().map(|size| size.unwrap_or(0)))
    }

    pub(super) fn order(&self) -> Option<&'a Order> {
        self.seen.intent.order.as_ref()
    }

    /// How full a rebalance may make a disk, if the relief would undo more.
    pub(super) fn rebalance_percent_max(&self) -> Option<u32> {
        (self.seen.mode() >= BalancerMode::Heal)
            .then(|| self.seen.config.relief_percent - RELIEF_MARGIN_PERCENT)
    }

    pub(super) fn is_leaving(&self, id: i32) -> bool {
        self.order().is_some_and(|order| order.leaving.contains(&id))
    }

    pub(super) fn is_pinned(&self, partition: &PartitionState) -> bool {
        partition.is_pinned || self.seen.config.excludes(&partition.name.topic)
    }

    /// Whether a replica will not be in sync again by itself.
    pub(super) fn is_lost(&self, id: i32, partition: &PartitionState) -> bool {
        let is_out = !partition.isr.contains(&id) || partition.failed.contains(&id);
        self.standing(id) == Standing::Dead || is_out && self.broken.contains(&id)
    }

    /// What a broker may receive. One that is not running well gets nothing, however idle it looks.
    pub(super) fn room(&self, id: i32, fill_percent: u32) -> Room {
        let is_open = self.standing(id) == Standing::Running
            && self.seen.brokers[&id].is_member
            && !self.is_leaving(id);
        match self.load(id).filter(|load| is_open && !load.disks.has_offline()) {
            Some(load) => {
                load.disks.room(fill_percent).after(self.incoming_bytes.get(&id).copied().unwrap_or(0))
            }
            None => Room::None,
        }
    }

    /// The planner's input: the cluster after all reassignments in progress. Its partitions are in the order of the observation's.
    pub(super) fn cluster(&self, scope: &Scope<'_>) -> Cluster {
        let counts = |id: &i32| {
            self.replica_count(*id) > 0 || self.seen.brokers[id].is_member && !self.standing(*id).is_absent()
        };
        let broker = |id: i32| Broker {
            id,
            rack: self.seen.brokers[&id].rack.clone().filter(|_| scope.is_rack_aware),
            leaving: scope.leaving.contains(&id),
            room: if (scope.may_receive)(id) { self.room(id, scope.fill_percent) } else { Room::None },
        };
        let partition = |(partition, size): (&PartitionState, &Option<u64>)| Partition {
            topic_partition: partition.name.clone(),
            replicas: partition.future_replicas().to_vec(),
            bytes: size.unwrap_or(0),
            traffic: self.meter.rate(&partition.name),
            pinned: size.is_none()
                || partition.leader.is_none()
                || partition.target.is_some()
                || !(scope.may_move)(partition),
        };
        Cluster {
            brokers: self.seen.brokers.keys().copied().filter(counts).map(broker).collect(),
            partitions: self.seen.partitions.iter().zip(&self.sizes).map(partition).collect(),
        }
    }

    pub(super) fn placement_limits(&self) -> PlacementLimits {
        let those =
            |test: &dyn Fn(i32) -> bool| self.seen.brokers.keys().copied().filter(|id| test(*id)).collect();
        let is_beyond_limit =
            |id| self.load(id).is_some_and(|load| load.disks.is_fuller_than(self.seen.config.limit_percent));
        PlacementLimits {
            avoided: those(&|id| {
                self.is_leaving(id)
                    || self.standing(id) == Standing::Dead
                    || self.broken.contains(&id)
                    || is_beyond_limit(id)
            }),
            full: those(&|id| self.load(id).is_some_and(|load| load.disks.is_full())),
        }
    }
}
