//! A cluster that carries out the balancer's decisions, with disks of 100 GiB. A restarted replica is in sync after one round.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_config::BalancerConfig;

use crate::balancer::{Balancer, BrokerState, Decision, Observation, Report};
use crate::message::{Load, LogLoad, Pace, Status};
use crate::planner::Move;
use crate::stop::StopRequest;
use crate::{Disk, Disks, Intent, PartitionState, TopicPartition};

pub(super) const GIB: u64 = 1 << 30;
const DISK_BYTES: u64 = 100 * GIB;

#[derive(Clone, Default)]
pub(super) struct Broker {
    rack: Option<String>,
    pub epoch: Option<i64>,
    pub started_ms: Option<i64>,
    pub is_member: bool,
    pub is_ill: bool,
    pub is_silent: bool,
    pub is_older: bool,
    pub is_cordoned: bool,
    /// It copies nothing.
    pub is_stuck: bool,
    /// Its producers' latency has risen.
    pub is_slow: bool,
    has_failed_disk: bool,
    other_bytes: u64,
    latency: [u64; 2],
}

pub(super) struct Model {
    pub now: Duration,
    pub config: BalancerConfig,
    pub intent: Intent,
    pub brokers: Vec<Broker>,
    pub partitions: Vec<PartitionState>,
    pub sizes: Vec<u64>,
    pub write_rates: Vec<u64>,
    /// Otherwise retention deletes as much as producers write.
    pub is_growing: bool,
    pub status: Status,
    pub started: Vec<Move>,
    pub copied_bytes: u64,
    balancer: Balancer,
    paces: BTreeMap<i32, Pace>,
    /// By partition and broker.
    copies: BTreeMap<(usize, i32), u64>,
    appended: BTreeMap<(usize, i32), u64>,
}

impl Model {
    /// Each letter of `racks` is one broker's rack, and `-` means none. The partitions have 1 GiB, and are assigned round-robin.
    pub(super) fn new(racks: &str, partitions: usize, factor: usize) -> Model {
        let partition = |index: usize| {
            let replicas = Vec::from_iter((index..index + factor).map(|at| (at % racks.len()) as i32));
            let (name, leader, isr) =
                (TopicPartition::new("t", index as i32), Some(replicas[0]), replicas.clone());
            PartitionState {
                name,
                leader,
                isr,
                replicas,
                min_isr: factor.min(2),
                ..PartitionState::default()
            }
        };
        let mut model = Model {
            now: Duration::ZERO,
            config: thalweg_config::resolve(Default::default(), 1).unwrap().0.balancer,
            intent: Intent::new(true),
            brokers: Vec::new(),
            partitions: (0..partitions).map(partition).collect(),
            sizes: vec![GIB; partitions],
            write_rates: vec![0; partitions],
            is_growing: true,
            status: Status::default(),
            started: Vec::new(),
            copied_bytes: 0,
            balancer: Balancer::default(),
            paces: BTreeMap::new(),
            copies: BTreeMap::new(),
            appended: BTreeMap::new(),
        };
        racks.chars().for_each(|rack| model.join(rack));
        model
    }

    pub(super) fn join(&mut self, rack: char) {
        self.brokers.push(Broker { rack: (rack != '-').then(|| rack.into()), ..Broker::default() });
        self.start(self.brokers.len() - 1);
    }

    pub(super) fn join_like(&mut self, id: usize) {
        self.join(self.brokers[id].rack.as_ref().map_or('-', |rack| rack.chars().next().unwrap()));
    }

    pub(super) fn start(&mut self, id: usize) {
        self.brokers[id].epoch.get_or_insert(self.now.as_secs() as i64);
        self.brokers[id].started_ms.get_or_insert(self.now.as_millis() as i64);
        self.brokers[id].is_member = true;
    }

    pub(super) fn stop(&mut self, id: usize) {
        (self.brokers[id].epoch, self.brokers[id].started_ms) = (None, None);
        self.partitions.iter_mut().for_each(|one| leave_isr(one, id as i32));
    }

    /// Fails a directory with so many of the broker's replicas.
    pub(super) fn fail_disk(&mut self, id: usize, replicas: usize) {
        self.brokers[id].has_failed_disk = true;
        for one in self.partitions.iter_mut().filter(|one| one.replicas.contains(&(id as i32))).take(replicas)
        {
            one.failed.push(id as i32);
            leave_isr(one, id as i32);
        }
    }

    pub(super) fn fail_over(&mut self) {
        self.balancer = Balancer::default();
    }

    pub(super) fn permit(&mut self, request: StopRequest) {
        self.ask(&request).unwrap();
    }

    pub(super) fn ask(&mut self, request: &StopRequest) -> Result<(), String> {
        self.intent.grant(request, |id| self.brokers[id as usize].started_ms, self.now.as_millis() as i64)
    }

    fn bytes_on(&self, index: usize, id: i32) -> Option<u64> {
        let is_whole = self.partitions[index].replicas.contains(&id);
        if is_whole { Some(self.sizes[index]) } else { self.copies.get(&(index, id)).copied() }
    }

    fn used_bytes(&self, id: usize) -> u64 {
        self.brokers[id].other_bytes
            + (0..self.sizes.len()).filter_map(|index| self.bytes_on(index, id as i32)).sum::<u64>()
    }

    pub(super) fn used_percent(&self, id: usize) -> u64 {
        self.used_bytes(id).div_ceil(GIB)
    }

    /// Adds other files.
    pub(super) fn fill_disk(&mut self, id: usize, percent: u64) {
        self.brokers[id].other_bytes += percent * GIB - self.used_bytes(id);
    }

    pub(super) fn counts(&self) -> Vec<usize> {
        (0..self.brokers.len() as i32)
            .map(|id| self.partitions.iter().filter(|one| one.replicas.contains(&id)).count())
            .collect()
    }

    pub(super) fn leader_counts(&self) -> Vec<usize> {
        (0..self.brokers.len() as i32)
            .map(|id| self.partitions.iter().filter(|one| one.leader == Some(id)).count())
            .collect()
    }

    pub(super) fn is_moving(&self) -> bool {
        self.partitions.iter().any(|one| one.reason.is_some())
    }

    pub(super) fn says(&self, text: &str) -> bool {
        self.status.notes.iter().any(|note| note.to_string().contains(text))
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.round();
        }
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, is_done: impl Fn(&Model) -> bool) {
        let deadline = self.now + Duration::from_secs(3 * 3600);
        while !is_done(self) {
            assert!(self.now < deadline, "{:?}", self.status);
            self.round();
        }
    }

    fn report(&self, id: usize) -> Report {
        let broker = &self.brokers[id];
        let log = |index: usize| {
            let appended_bytes = self.appended.get(&(index, id as i32)).copied().unwrap_or(0);
            Some(LogLoad {
                partition: index as i32,
                bytes: self.bytes_on(index, id as i32)?,
                appended_bytes,
                ..LogLoad::default()
            })
        };
        let space = Some((DISK_BYTES.saturating_sub(self.used_bytes(id)), DISK_BYTES));
        let mut disks = vec![Disk { space, is_cordoned: broker.is_cordoned, ..Disk::default() }];
        disks.extend(broker.has_failed_disk.then(|| Disk { is_offline: true, ..Disk::default() }));
        let logs = [("t".to_owned(), (0..self.sizes.len()).filter_map(log).collect())].into();
        match broker {
            Broker { epoch: None, .. } | Broker { is_silent: true, .. } => Report::Missing,
            Broker { is_older: true, .. } => Report::Unsupported,
            _ => Report::Load(Load { disks: Disks(disks), logs, produce_latency: broker.latency.to_vec() }),
        }
    }

    pub(super) fn decide(&mut self) -> Decision {
        let state = |(id, broker): (usize, &Broker)| {
            let Broker { rack, epoch, started_ms, is_member, is_ill, .. } = broker.clone();
            (id as i32, BrokerState { rack, epoch, started_ms, is_member, is_ill, report: self.report(id) })
        };
        let seen = Observation {
            now: self.now,
            now_ms: self.now.as_millis() as i64,
            config: self.config.clone(),
            returns_leaders: true,
            has_kafka_broker: false,
            intent: self.intent.clone(),
            brokers: self.brokers.iter().enumerate().map(state).collect(),
            partitions: self.partitions.clone(),
        };
        self.balancer.decide(seen)
    }

    pub(super) fn cancel(&mut self, index: usize) {
        (self.partitions[index].target, self.partitions[index].reason) = (None, None);
        self.copies.retain(|(other, _), _| *other != index);
    }

    pub(super) fn round(&mut self) {
        self.advance(if self.is_moving() { 2 } else { 10 });
        let Decision { intent, cancel, paces, start, elect, unregister, status, .. } = self.decide();
        for index in cancel.iter().map(|name| name.partition as usize) {
            assert!(self.partitions[index].reason.is_some() && !self.partitions[index].needs_new_replica());
            self.cancel(index);
        }
        for one in start {
            let index = one.topic_partition.partition as usize;
            for id in one.added() {
                let broker = &self.brokers[id as usize];
                assert!(
                    broker.epoch.is_some() && broker.is_member && !broker.is_cordoned && !broker.is_ill,
                    "{one:?}"
                );
                assert!(paces[&id].copies.contains(&(one.topic_partition.clone(), id)));
                assert!(self.used_bytes(id as usize) + one.bytes <= 90 * GIB, "{one:?}");
            }
            let partition = &mut self.partitions[index];
            assert!(
                partition.target.is_none() && partition.leader.is_some() && partition.replicas == one.from,
                "{one:?}"
            );
            assert!(
                one.to.len() >= one.from.len()
                    || self.intent.order.as_ref().is_some_and(|order| order.shrinks)
            );
            (partition.target, partition.reason) = (Some(one.to.clone()), Some(one.reason));
            self.complete(index);
            self.balancer.note_started(&one, self.now);
            self.started.push(one);
        }
        for name in elect {
            let one = &mut self.partitions[name.partition as usize];
            one.leader = Some(one.replicas[0])
                .filter(|first| one.isr.contains(first) && one.leader.is_some())
                .or(one.leader);
        }
        unregister.into_iter().for_each(|id| self.brokers[id as usize].is_member = false);
        (self.intent, self.paces, self.status) = (intent, paces, status);
    }

    fn advance(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.brokers
            .iter_mut()
            .for_each(|broker| broker.latency[usize::from(broker.is_slow)] += 100 * seconds);
        let mut budgets = Vec::from_iter(
            (0..self.brokers.len() as i32)
                .map(|id| self.paces.get(&id).map_or(GIB, |it| it.bytes_per_second) * seconds),
        );
        for index in 0..self.partitions.len() {
            let one = &mut self.partitions[index];
            let is_up = |id: &i32| self.brokers[*id as usize].epoch.is_some() && !one.failed.contains(id);
            one.leader = one.leader.or(one.isr.iter().copied().find(is_up));
            let Some(leader) = one.leader else { continue };
            let rejoining =
                Vec::from_iter(one.replicas.iter().copied().filter(|id| is_up(id) && !one.isr.contains(id)));
            one.isr.extend(rejoining);
            *self.appended.entry((index, leader)).or_default() += self.write_rates[index] * seconds;
            self.sizes[index] += self.write_rates[index] * seconds * u64::from(self.is_growing);

            for id in Vec::from_iter(one.adding().filter(|id| !one.isr.contains(id))) {
                let broker = &self.brokers[id as usize];
                if broker.epoch.is_some() && !broker.is_stuck {
                    let copied = self.copies.entry((index, id)).or_default();
                    let more = (self.sizes[index] - *copied).min(budgets[id as usize]);
                    *copied += more;
                    budgets[id as usize] -= more;
                    self.copied_bytes += more;
                    one.isr.extend((*copied == self.sizes[index]).then_some(id));
                }
            }
            self.complete(index);
        }
    }

    fn complete(&mut self, index: usize) {
        let one = &mut self.partitions[index];
        if one.target.is_some() && one.adding().all(|id| one.isr.contains(&id)) {
            one.replicas = one.future_replicas().to_vec();
            one.isr.retain(|id| one.replicas.contains(id));
            one.failed.retain(|id| one.replicas.contains(id));
            one.leader = one.leader.filter(|id| one.isr.contains(id)).or(one
                .replicas
                .iter()
                .copied()
                .find(|id| one.isr.contains(id)));
            self.cancel(index);
        }
    }
}

/// The last member stays.
fn leave_isr(one: &mut PartitionState, id: i32) {
    if one.isr.len() > 1 {
        one.isr.retain(|member| *member != id);
    }
    if one.leader == Some(id) {
        one.leader = one.isr.iter().copied().find(|member| *member != id);
    }
}
