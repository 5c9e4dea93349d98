//! Simulates a group under seeded random events. Clients of both protocols join, change subscriptions, lose
//! responses, restart and crash. Topics change, time jumps, and the coordinator reloads the group from a
//! compacted log, sometimes in the middle of a change.
//!
//! After every event no partition has two owners, in the group or among its clients, and a reload gives the
//! live state. Once the faults stop, the group converges and stops changing.
//!
//! A failure prints its seed; `CONSUMER_SEED=N cargo test -p thalweg-coordinator group::consumer::simulation` replays it.

mod client;
mod coordinator;

use std::collections::BTreeSet;
use std::time::Duration;

use thalweg_config::MigrationPolicy;
use thalweg_runtime::testing::{Seeds, assert_coverage};

use self::client::Client;
use self::coordinator::{Coordinator, Group};
use super::owned::Partition;
use super::testing::SESSION;
use crate::group::topics::Topics;

const SEEDS: u64 = 80;
const STEPS: usize = 400;
const CLIENTS: usize = 5;
const TOPICS: [&str; 3] = ["a1", "a2", "b"];

/// A SplitMix64 random number generator.
struct Prng(u64);

impl Prng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }

    fn one_in(&mut self, chances: usize) -> bool {
        self.below(chances) == 0
    }
}

struct World {
    coordinator: Coordinator,
    clients: Vec<Client>,
    prng: Prng,
    /// Fault injection is off: responses are not lost, and clients act without delay.
    is_fault_free: bool,
    /// How often a consumer group has given a client a partition.
    acquired: usize,
}

impl World {
    fn new(seed: u64) -> World {
        let (mut prng, mut coordinator) = (Prng(seed), Coordinator::new());
        let settings = &mut coordinator.env.settings;
        settings.assignment_interval = Duration::from_millis(500 * prng.below(3) as u64);
        if prng.one_in(4) {
            settings.migration_policy = MigrationPolicy::Upgrade;
        }
        for name in TOPICS {
            coordinator.env.topics.set(name, 3);
        }
        let classic_quarters = prng.below(4);
        let clients = (0..CLIENTS).map(|index| Client::new(index, classic_quarters, &mut prng)).collect();
        World { coordinator, clients, prng, is_fault_free: false, acquired: 0 }
    }

    fn step(&mut self) {
        let client = self.prng.below(CLIENTS);
        match self.prng.below(100) {
            0..=3 => self.restart(client),
            4..=6 => self.clients[client].subscribe(&mut self.prng),
            7 => self.change_topic(),
            8..=10 => self.reload(),
            11..=13 => self.crash_within(client),
            14..=18 => self.coordinator.resolve(),
            19 => self.coordinator.pass(Duration::from_millis(self.prng.below(12_000) as u64)),
            20..=29 => self.coordinator.pass(Duration::from_millis(self.prng.below(700) as u64)),
            _ => self.poll(client),
        }
        self.check();
    }

    fn change_topic(&mut self) {
        let (name, topics) = (TOPICS[self.prng.below(TOPICS.len())], &mut self.coordinator.env.topics);
        match topics.get(name) {
            Some(_) if self.prng.one_in(2) => topics.remove(name),
            topic => drop(topics.set(name, topic.map_or(2, |topic| topic.partitions + 1))),
        }
        self.clients.iter_mut().for_each(Client::want_rebalance);
    }

    fn reload(&mut self) {
        let end = self.prng.below(self.coordinator.log.0.len() + 1);
        self.coordinator.log.compact(end, || self.prng.one_in(2));
        self.coordinator.check_log();
        self.coordinator.load();
        self.clients.iter_mut().for_each(Client::disconnect);
    }

    /// The coordinator stores only a part of a step's records, and the client gets no response.
    fn crash_within(&mut self, client: usize) {
        if self.clients[client].is_classic || !matches!(self.coordinator.group, Group::Consumer(_)) {
            return;
        }
        let start = self.coordinator.log.0.len();
        let request = self.clients[client].heartbeat();
        let _lost = self.coordinator.heartbeat(&request);
        self.coordinator.log.0.truncate(start + self.prng.below(8));
        self.coordinator.load();
        self.clients.iter_mut().for_each(Client::disconnect);
    }

    fn check(&mut self) {
        self.deliver();
        // A client that the group has removed stops at its own session or poll timeout.
        for client in self.clients.iter_mut().filter(|client| !self.coordinator.has_member(&client.id)) {
            client.owned.clear();
        }
        let Group::Consumer(group) = &self.coordinator.group else { return };
        assert_disjoint("members", group.members.values().flat_map(|member| member.current.owned()));
        assert_disjoint("clients", self.clients.iter().flat_map(|client| client.owned.iter().copied()));
        assert!(group.epoch >= group.assignment_epoch);
        assert!(group.members.values().all(|member| member.current.epoch <= group.assignment_epoch));
        assert_eq!(group.deadlines.len(), group.members.len(), "a member has no deadline");
    }

    /// Every client polls three times a second.
    fn run_without_faults(&mut self, seconds: usize) {
        self.is_fault_free = true;
        for _ in 0..seconds {
            for client in (0..3 * CLIENTS).map(|turn| turn % CLIENTS) {
                self.poll(client);
                self.check();
            }
            self.coordinator.resolve();
            self.coordinator.pass(Duration::from_secs(1));
        }
    }

    fn converge(&mut self) {
        self.run_without_faults(28);
        let Group::Consumer(group) = &self.coordinator.group else { return };
        assert_eq!(group.state_name(), "Stable");
        assert_eq!(group.members.len(), CLIENTS);
        let topics = &self.coordinator.env.topics;
        for (name, topic) in TOPICS.iter().filter_map(|name| Some((name, topics.get(name)?))) {
            let subscribers = || self.clients.iter().filter(|client| client.subscribes(name));
            let owned =
                subscribers().flat_map(|client| &client.owned).filter(|(id, _)| *id == topic.id).count();
            assert!(
                subscribers().count() == 0 || owned == topic.partitions as usize,
                "{name} has unowned partitions"
            );
        }
        let records = self.coordinator.log.0.len();
        self.run_without_faults(1);
        assert_eq!(self.coordinator.log.0.len(), records, "a stable group writes");
    }

    /// Lets all sessions expire, which must empty the group.
    fn expire_all_sessions(&mut self) {
        for _ in 0..3 {
            self.coordinator.pass(SESSION);
        }
        self.coordinator.check_log();
        match &self.coordinator.group {
            Group::Consumer(group) => {
                assert_eq!((group.state_name(), group.held_bytes(), group.due()), ("Empty", 0, None))
            }
            Group::Classic(group) => assert_eq!(group.member_count(), 0),
        }
    }
}

fn assert_disjoint(owners: &str, partitions: impl Iterator<Item = Partition>) {
    let mut seen = BTreeSet::new();
    for partition in partitions {
        assert!(seen.insert(partition), "two {owners} own {partition:?}");
    }
}

#[test]
fn a_partition_never_has_two_owners_and_the_group_converges() {
    let test = "group::consumer::simulation";
    let seeds = Seeds { package: env!("CARGO_PKG_NAME"), test, variable: "CONSUMER_SEED", count: SEEDS };
    let counts = seeds.run(|seed| {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        world.converge();
        let counts = [world.acquired, world.coordinator.upgrades, world.coordinator.downgrades];
        world.expire_all_sessions();
        counts
    });
    for (at, (what, mean_min)) in
        [("acquisitions", 20.0), ("upgrades", 0.2), ("downgrades", 0.04)].into_iter().enumerate()
    {
        assert_coverage(what, mean_min, counts.iter().map(|counts| counts[at]));
    }
}

/// The simulation must be able to fail: it detects a group that loses track of partition ownership.
#[test]
#[should_panic(expected = "two members own")]
fn canary_a_second_owner_is_detected() {
    let mut world = World::new(1);
    for _ in 0..10 * STEPS {
        world.step();
        if let Group::Consumer(group) = &mut world.coordinator.group {
            group.index.owned = Default::default();
            world.poll(0);
            world.check();
            world.coordinator.load();
        }
    }
}
