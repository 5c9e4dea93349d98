//! A share group under random joins, leaves, timeouts, topic changes, failed initializations and failovers.
//!
//! The compacted and shuffled log always replays to the group in memory; no partition is assigned without state or initialized again
//! once it has been assigned; and when the faults stop, every subscribed partition has a member and every member has a partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_sim::Prng;
use thalweg_runtime::testing::{Seeds, assert_coverage};
use uuid::Uuid;

use super::initialization::{Failures, Initialization};
use super::state::ShareGroup;
use super::tests::{Fixture, Record};
use crate::group::topics::Topics;

const MEMBERS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const TOPICS: [&str; 3] = ["t", "u", "v"];

type Partitions = BTreeSet<(Uuid, i32)>;

struct World {
    prng: Prng,
    fixture: Fixture,
    in_flight: Option<Initialization>,
    with_state: Partitions,
    ever_assigned: Partitions,
}

impl World {
    fn step(&mut self) {
        let (member, topic) = (self.prng.pick(&MEMBERS), self.prng.pick(&TOPICS));
        let is_member = self.fixture.group.members.contains_key(&StrBytes::from_static_str(member));
        match self.prng.below(100) {
            0..20 => self.join(member),
            20..25 if is_member => drop(self.fixture.send(member, -1, None).expect("left")),
            25..32 => self.grow(topic),
            32..34 => self.fixture.topics.remove(topic),
            34..44 => self.fixture.advance(self.prng.pick(&[100, 1000, 20_000])),
            44..60 => self.initialize(),
            60..66 => self.fail_over(),
            _ if is_member => drop(self.fixture.beat(member)),
            _ => (),
        }
        let assigned = self.assigned();
        assert!(assigned.is_subset(&self.with_state), "a partition without state is assigned");
        self.ever_assigned.extend(assigned);
    }

    fn join(&mut self, member: &str) {
        let topics = self.prng.pick(&[&TOPICS[..], &TOPICS[..], &TOPICS[..], &TOPICS[..1], &TOPICS[1..]]);
        self.fixture.send(member, 0, Some(topics)).expect("joined");
    }

    fn grow(&mut self, topic: &str) {
        let partitions = self.fixture.topics.get(topic).map_or(0, |topic| topic.partitions);
        self.fixture.topics.set(topic, partitions + self.prng.pick(&[1, 1, 3]));
    }

    /// Begins an initialization, or ends the one in flight.
    fn initialize(&mut self) {
        let Some(begun) = self.in_flight.take() else { return self.in_flight = Some(self.fixture.begin()) };
        let mut failures = Failures::new();
        for partition in
            begun.offsets.iter().flat_map(|(id, offsets)| offsets.keys().map(|index| (*id, *index)))
        {
            assert!(!self.ever_assigned.contains(&partition), "the progress of a partition is discarded");
            if self.prng.chance(0.1) {
                failures.insert(partition, ResponseError::NotCoordinator.into());
            } else {
                self.with_state.insert(partition);
            }
        }
        self.fixture.complete(&begun, &failures);
    }

    fn fail_over(&mut self) {
        let latest: BTreeMap<_, _> = self.fixture.log.drain(..).collect();
        let mut log: Vec<Record> =
            latest.into_iter().filter(|(_, value)| value.is_some() || self.prng.chance(0.5)).collect();
        self.prng.shuffle(&mut log);
        let loaded = self.fixture.replay(&log).unwrap_or_else(ShareGroup::new);
        assert_eq!(stored(&loaded), stored(&self.fixture.group));
        assert_eq!(loaded.held_bytes(), self.fixture.group.held_bytes());
        (self.fixture.group, self.fixture.log, self.in_flight) = (loaded, log, None);
    }

    fn assigned(&self) -> Partitions {
        let topics = self.fixture.group.members.values().flat_map(|member| &member.current.assigned);
        topics.flat_map(|(id, partitions)| partitions.iter().map(|index| (*id, *index))).collect()
    }

    fn beat_all(&mut self) {
        for member in self.fixture.group.members.keys().cloned().collect::<Vec<_>>() {
            self.fixture.beat(&member);
        }
    }

    /// Runs without faults until the group converges. Returns the number of assigned partitions.
    fn settle(&mut self) -> usize {
        for _ in 0..5 {
            self.beat_all();
            self.fixture.advance(16_000);
            self.fixture.initialize();
        }
        let written = self.fixture.log.len();
        self.beat_all();
        assert_eq!(self.fixture.log.len(), written, "the group does not settle");
        let Fixture { group, topics, .. } = &self.fixture;
        let subscribed = group.subscribed.iter().filter_map(|name| topics.get(name));
        let expected: Partitions =
            subscribed.flat_map(|topic| (0..topic.partitions).map(move |index| (topic.id, index))).collect();
        assert_eq!(self.assigned(), expected);
        for member in group.members.values() {
            let has_topic = member.subscription.topics.iter().any(|name| topics.get(name).is_some());
            assert_eq!(member.current.assigned.values().flatten().next().is_some(), has_topic, "{member:?}");
        }
        expected.len()
    }
}

/// The group's persistent state as text, for comparison.
fn stored(group: &ShareGroup) -> String {
    let members =
        group.members.iter().map(|(id, member)| (id, &member.subscription, &member.current, &member.target));
    let state_partitions = group.state_partitions.clone().unwrap_or_default();
    let epochs = (group.epoch, group.metadata_hash, group.target_epoch, group.target_ms);
    format!(
        "{:?}",
        (
            epochs,
            members.collect::<Vec<_>>(),
            state_partitions.initializing,
            state_partitions.initialized,
            state_partitions.deleting
        )
    )
}

#[test]
fn a_share_group_survives_failovers_and_converges() {
    let seeds = Seeds {
        package: env!("CARGO_PKG_NAME"),
        test: "group::share::simulation",
        variable: "SHARE_GROUP_SEED",
        count: 50,
    };
    let assigned = seeds.run(|seed| {
        let (mut prng, mut fixture) = (Prng::new(seed), Fixture::new());
        fixture.settings.assignment_interval = Duration::from_millis(prng.pick(&[0, 1000]));
        let mut world = World {
            prng,
            fixture,
            in_flight: None,
            with_state: Partitions::new(),
            ever_assigned: Partitions::new(),
        };
        (0..150).for_each(|_| world.step());
        world.settle()
    });
    assert_coverage("assigned partitions", 4.0, assigned.into_iter());
}
