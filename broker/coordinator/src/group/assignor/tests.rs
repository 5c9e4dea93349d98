//! Tests of the consumer group assignors: against results from Kafka, and property tests on random groups.

use std::collections::BTreeSet;

use thalweg_engine_sim::Prng;
use thalweg_runtime::testing::Seeds;

use super::*;

#[derive(Default)]
struct Member {
    id: String,
    instance_id: Option<String>,
    topics: BTreeSet<usize>,
    target: Assignment,
}

#[derive(Default)]
struct Group {
    /// The partition count of each topic.
    partitions: Vec<i32>,
    members: Vec<Member>,
}

fn topic_id(topic: usize) -> Uuid {
    Uuid::from_u64_pair(1, topic as u64 + 1)
}

fn flat(assignment: &Assignment) -> impl Iterator<Item = (Uuid, i32)> {
    assignment.iter().flat_map(|(id, partitions)| partitions.iter().map(|partition| (*id, *partition)))
}

impl Group {
    fn with_members(
        partitions: Vec<i32>,
        members: usize,
        topics: impl Fn(usize) -> BTreeSet<usize>,
    ) -> Group {
        let member =
            |index| Member { id: format!("member-{index}"), topics: topics(index), ..Member::default() };
        Group { partitions, members: (0..members).map(member).collect() }
    }

    /// Runs the assignor and replaces the targets. Returns how many partitions were taken from their members.
    fn assign(&mut self, assignor: Assignor) -> usize {
        let distinct: BTreeSet<_> = self.members.iter().map(|member| &member.topics).collect();
        let distinct = Vec::from_iter(distinct);
        let info = |topic: &usize| TopicInfo { id: topic_id(*topic), partitions: self.partitions[*topic] };
        let members = self.members.iter().map(|member| MemberSpec {
            id: &member.id,
            instance_id: member.instance_id.as_deref(),
            subscription: distinct.binary_search(&&member.topics).unwrap(),
            target: &member.target,
        });
        let subscriptions = distinct.iter().map(|topics| topics.iter().map(info).collect()).collect();
        let targets = assignor.assign(&GroupSpec { members: members.collect(), subscriptions });
        assert_eq!(targets.len(), self.members.len());
        let replace = |(member, target): (&mut Member, Assignment)| {
            let kept: BTreeSet<_> = flat(&target).collect();
            flat(&std::mem::replace(&mut member.target, target))
                .filter(|partition| !kept.contains(partition))
                .count()
        };
        self.members.iter_mut().zip(targets).map(replace).sum()
    }

    fn loads(&self) -> Vec<usize> {
        self.members.iter().map(|member| flat(&member.target).count()).collect()
    }

    fn assert_each_partition_has_one_subscribed_owner(&self) {
        let mut owned: Vec<_> = self.members.iter().flat_map(|member| flat(&member.target)).collect();
        owned.sort_unstable();
        let subscribed: BTreeSet<usize> =
            self.members.iter().flat_map(|member| member.topics.clone()).collect();
        let partitions =
            |topic: usize| (0..self.partitions[topic]).map(move |index| (topic_id(topic), index));
        assert_eq!(owned, Vec::from_iter(subscribed.into_iter().flat_map(partitions)));
        for Member { topics, target, .. } in &self.members {
            assert!(target.keys().all(|id| topics.iter().any(|topic| topic_id(*topic) == *id)));
            assert!(target.values().all(|partitions| !partitions.is_empty() && partitions.is_sorted()));
        }
    }

    /// Asserts that no member could hand a partition to another subscriber that has at least two fewer.
    fn assert_balanced(&self) {
        let loads = self.loads();
        for topic in 0..self.partitions.len() {
            let with_loads = || self.members.iter().zip(&loads);
            let owners = with_loads().filter(|(member, _)| member.target.contains_key(&topic_id(topic)));
            let subscribers = with_loads().filter(|(member, _)| member.topics.contains(&topic));
            let (most, least) = (owners.map(|(_, load)| load).max(), subscribers.map(|(_, load)| load).min());
            assert!(
                most.zip(least).is_none_or(|(most, least)| *most <= least + 1),
                "topic {topic}: {loads:?}"
            );
        }
    }

    /// A member leaves or joins, or a topic grows.
    fn change(&mut self, random: &mut Prng, is_homogeneous: bool) {
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        match below(5) {
            0 if self.members.len() > 1 => drop(self.members.remove(below(self.members.len()))),
            1 if !self.members.is_empty() => self.partitions[0] += 1 + below(9) as i32,
            _ => {
                let topics = (0..self.partitions.len()).filter(|_| is_homogeneous || below(2) == 0).collect();
                self.members.push(Member { id: below(1 << 40).to_string(), topics, ..Member::default() });
            }
        }
    }
}

fn for_random_groups(test: &'static str, is_homogeneous: bool, check: impl Fn(&mut Group)) {
    Seeds { package: env!("CARGO_PKG_NAME"), test, variable: "ASSIGNOR_SEED", count: 40 }.run(|seed| {
        let mut random = Prng::new(seed);
        let partitions = (0..=random.below(5)).map(|_| 1 + random.below(20) as i32).collect();
        let mut group = Group { partitions, members: Vec::new() };
        for _ in 0..20 {
            group.change(&mut random, is_homogeneous);
            check(&mut group);
            group.assert_each_partition_has_one_subscribed_owner();
        }
    });
}

/// Each line has an input of an assignor of Kafka 4.4.0 and its output: the assignor, the partition counts, and for each member
/// `id:instance id:subscribed topics:previous target:new target`. A partition is `topic.index`.
#[test]
fn small_groups_get_the_assignments_that_kafka_gives() {
    let parse = |text: &str| {
        let mut assignment = Assignment::new();
        for (topic, index) in text.split(',').filter_map(|partition| partition.split_once('.')) {
            assignment.entry(topic_id(topic.parse().unwrap())).or_default().push(index.parse().unwrap());
        }
        assignment
    };
    for line in include_str!("kafka_results.txt").lines() {
        let fields: Vec<_> = line.split(' ').collect();
        let partitions = fields[1].split(',').map(|count| count.parse().unwrap()).collect();
        let members: Vec<Vec<_>> = fields[2..].iter().map(|member| member.split(':').collect()).collect();
        let member = |fields: &Vec<&str>| Member {
            id: fields[0].to_owned(),
            instance_id: Some(fields[1].to_owned()).filter(|id| !id.is_empty()),
            topics: fields[2].bytes().map(|digit| usize::from(digit - b'0')).collect(),
            target: parse(fields[3]),
        };
        let mut group = Group { partitions, members: members.iter().map(member).collect() };
        group.assign(Assignor::named(fields[0]).unwrap());
        let expected = members.iter().map(|fields| parse(fields[4]));
        assert!(group.members.into_iter().map(|member| member.target).eq(expected), "{line}");
    }
}

#[test]
fn uniform_balances_equal_subscriptions_with_the_fewest_moves() {
    for_random_groups("assignor::tests::uniform_balances_equal", true, |group| {
        let (total, before) = (group.partitions.iter().sum::<i32>() as usize, group.loads());
        let (base, extras) = (total / before.len(), total % before.len());
        let surplus: usize = before.iter().map(|load| load.saturating_sub(base)).sum();
        let kept_extras = before.iter().filter(|load| **load > base).count().min(extras);
        assert_eq!(group.assign(Assignor::Uniform), surplus - kept_extras);
        assert!(group.loads().iter().all(|load| (base..=base + 1).contains(load)));
    });
}

#[test]
fn uniform_balances_different_subscriptions_and_then_moves_nothing() {
    for_random_groups("assignor::tests::uniform_balances_different", false, |group| {
        group.assign(Assignor::Uniform);
        group.assert_balanced();
        assert_eq!(group.assign(Assignor::Uniform), 0);
    });
}

#[test]
fn range_gives_each_member_one_contiguous_range_of_a_topic() {
    for_random_groups("assignor::tests::range_gives", false, |group| {
        group.assign(Assignor::Range);
        let mut runs = group.members.iter().flat_map(|member| member.target.values());
        assert!(runs.all(|run| run.windows(2).all(|pair| pair[0] + 1 == pair[1])));
    });
}

#[test]
fn range_co_partitions_topics_and_keeps_a_static_members_partitions() {
    let mut group = Group::with_members(vec![7, 7], 3, |_| [0, 1].into());
    (0..3).for_each(|index| group.members[index].instance_id = Some(format!("host-{index}")));
    group.assign(Assignor::Range);
    assert!(group.members.iter().all(|member| member.target[&topic_id(0)] == member.target[&topic_id(1)]));
    group.members[0].id = "z".to_owned();
    assert_eq!(group.assign(Assignor::Range), 0);
}

/// A crash between the batches of one large change can leave such targets, and so can the assignment of a classic leader.
#[test]
fn previous_targets_may_overlap_and_name_partitions_that_do_not_exist() {
    for last_topics in [&[0, 1][..], &[1]] {
        let topics =
            |index| BTreeSet::from_iter(if index < 2 { &[0, 1] } else { last_topics }.iter().copied());
        let mut group = Group::with_members(vec![4, 2], 3, topics);
        let target = Assignment::from([(topic_id(0), vec![-1, 0, 1, 9]), (topic_id(5), vec![0])]);
        group.members.iter_mut().for_each(|member| member.target = target.clone());
        group.assign(Assignor::Uniform);
        group.assert_each_partition_has_one_subscribed_owner();
        assert_eq!(group.loads(), [2, 2, 2]);
    }
}

#[test]
fn a_group_without_members_or_topics_gets_nothing() {
    for (assignor, members) in [(Assignor::Uniform, 0), (Assignor::Uniform, 2), (Assignor::Range, 2)] {
        let mut group = Group::with_members(Vec::new(), members, |_| BTreeSet::new());
        group.assign(assignor);
        assert_eq!(group.loads(), vec![0; members]);
    }
}

#[test]
fn a_thousand_members_share_ten_thousand_partitions() {
    for (assignor, kinds) in [(Assignor::Uniform, 1), (Assignor::Uniform, 3), (Assignor::Range, 3)] {
        let mut group = Group::with_members(vec![1000; 10], 1000, |index| (index % kinds..10).collect());
        group.assign(assignor);
        group.members.truncate(900);
        group.assign(assignor);
        group.assert_each_partition_has_one_subscribed_owner();
        if assignor == Assignor::Uniform {
            group.assert_balanced();
        }
    }
}
