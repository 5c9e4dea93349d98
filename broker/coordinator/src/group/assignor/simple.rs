//! The `simple` assignor of share groups. A partition goes to several members if there are more members than partitions.
//!
//! Every partition should have the same number of members: the lowest that leaves no member without a
//! partition. Members keep their partitions as far as that allows. If all members subscribe to the same
//! topics, the partitions of all topics are balanced together; otherwise each topic is balanced separately.
//!
//! As in Kafka, a member that loses its last partition of a topic keeps the topic, with an empty list.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::Assignment;
use super::order::{hash_map_order, string_hash, uuid_hash};

/// The assignor's name in ShareGroupDescribe.
pub(crate) const NAME: &str = "simple";

/// One member of the group.
pub(crate) struct Subscriber<'a> {
    pub id: &'a str,
    /// The subscribed topics that exist.
    pub topics: BTreeSet<Uuid>,
    pub target: &'a Assignment,
}

type Partition = (Uuid, i32);

/// The new target of each member, in the order of `members`. `assignable` has the partitions whose state is initialized.
pub(crate) fn assign(
    members: &[Subscriber<'_>],
    assignable: &Assignment,
    is_homogeneous: bool,
) -> Vec<Assignment> {
    let order = hash_map_order(&members.iter().map(|member| string_hash(member.id)).collect::<Vec<_>>());
    let ordered: Vec<&Subscriber<'_>> = order.iter().map(|index| &members[*index]).collect();
    let topics: BTreeSet<Uuid> = members.iter().flat_map(|member| &member.topics).copied().collect();
    let topics = java_order(topics.into_iter().collect(), 0, |topic| uuid_hash(*topic));
    let pools: Vec<&[Uuid]> = if is_homogeneous { vec![&topics] } else { topics.chunks(1).collect() };

    let mut targets: Vec<Assignment> = members.iter().map(kept_topics).collect();
    for topics in pools {
        let hash = if is_homogeneous { partition_hash } else { |partition: &Partition| partition.1 };
        for ((topic, index), owners) in Pool::new(&ordered, topics, assignable, hash).balance() {
            for owner in owners {
                targets[order[owner]].entry(topic).or_default().push(index);
            }
        }
    }
    targets
}

fn kept_topics(member: &Subscriber<'_>) -> Assignment {
    member
        .target
        .keys()
        .filter(|topic| member.topics.contains(topic))
        .map(|topic| (*topic, Vec::new()))
        .collect()
}

fn partition_hash((topic, index): &Partition) -> i32 {
    uuid_hash(*topic).wrapping_mul(31).wrapping_add(*index)
}

/// Sorts `items` by their bucket in a Java hash table. The table has the default size and grows, or is sized for `expected` items.
fn java_order<T>(mut items: Vec<T>, expected: usize, hash: impl Fn(&T) -> i32) -> Vec<T> {
    let buckets = match expected {
        0 => (4 * items.len()).div_ceil(3).max(16),
        _ => 4 * (expected + 1) / 3 + 1,
    };
    items.sort_by_key(|item| {
        let hash = hash(item).cast_unsigned();
        (hash ^ hash >> 16) as usize & (buckets.next_power_of_two() - 1)
    });
    items
}

/// Partitions that are balanced together. Members are identified by their position.
struct Pool {
    /// The partitions, in the order in which they are visited.
    order: Vec<Partition>,
    owners: BTreeMap<Partition, Vec<usize>>,
    /// How many partitions each member has, and how many it should have.
    counts: Vec<usize>,
    quotas: Vec<usize>,
    /// How many members each partition should have.
    sharing: usize,
}

impl Pool {
    /// Each member starts with as many of its partitions as its quota allows.
    fn new(
        members: &[&Subscriber<'_>],
        topics: &[Uuid],
        assignable: &Assignment,
        hash: fn(&Partition) -> i32,
    ) -> Pool {
        let partitions_in = |assignment: &Assignment| -> Vec<Partition> {
            let of = |topic: &Uuid| assignment.get(topic).into_iter().flatten();
            topics.iter().flat_map(|topic| of(topic).map(|index| (*topic, *index))).collect()
        };
        let all = partitions_in(assignable);
        let subscribes = |member: &&Subscriber<'_>| topics.iter().all(|topic| member.topics.contains(topic));
        let (sharing, quotas) = quotas(&members.iter().map(subscribes).collect::<Vec<_>>(), all.len());
        let mut owners: BTreeMap<_, _> = all.iter().map(|partition| (*partition, Vec::new())).collect();
        let (mut counts, mut visited) = (Vec::new(), Vec::new());
        for (position, member) in members.iter().enumerate() {
            let mut held = partitions_in(member.target);
            held.retain(|partition| owners.contains_key(partition));
            visited.extend(&held);
            let held = java_order(held, 0, hash);
            let kept = &held[held.len().saturating_sub(quotas[position])..];
            kept.iter().for_each(|partition| owners.entry(*partition).or_default().push(position));
            counts.push(kept.len());
        }
        // Within a hash bucket, Kafka visits the partitions in reverse order of insertion.
        let mut seen = BTreeSet::new();
        visited.extend(&all);
        visited.retain(|partition| seen.insert(*partition));
        visited.reverse();
        Pool { order: java_order(visited, all.len(), hash), owners, counts, quotas, sharing }
    }

    fn balance(mut self) -> BTreeMap<Partition, Vec<usize>> {
        self.revoke_overshared();
        self.fill();
        self.assign_leftovers();
        self.owners
    }

    fn revoke_overshared(&mut self) {
        for owners in self.owners.values_mut().filter(|owners| owners.len() > self.sharing) {
            *owners = java_order(std::mem::take(owners), 0, |owner| i32::try_from(*owner).unwrap_or(0));
            for owner in owners.drain(..owners.len() - self.sharing) {
                self.counts[owner] -= 1;
            }
        }
    }

    /// Assigns partitions that need more members to the members below their quota, round-robin. Stops after a
    /// round without an assignment.
    fn fill(&mut self) {
        let mut unfilled: Vec<usize> =
            (0..self.counts.len()).filter(|at| self.counts[*at] < self.quotas[*at]).collect();
        let (mut next, mut has_dealt) = (0, false);
        for partition in &self.order {
            let owners = self.owners.entry(*partition).or_default();
            while owners.len() < self.sharing {
                if next == unfilled.len() && std::mem::take(&mut has_dealt) {
                    next = 0;
                }
                let Some(&member) = unfilled.get(next) else { return };
                if !owners.contains(&member) {
                    owners.push(member);
                    self.counts[member] += 1;
                    has_dealt = true;
                }
                if self.counts[member] < self.quotas[member] {
                    next += 1;
                } else {
                    unfilled.remove(next);
                }
            }
        }
    }

    /// If [`fill`](Self::fill) ends early, Kafka leaves partitions without a member. Here they go to the least loaded subscribers.
    fn assign_leftovers(&mut self) {
        for owners in self.owners.values_mut().filter(|owners| owners.is_empty()) {
            let subscribers = (0..self.counts.len()).filter(|member| self.quotas[*member] > 0);
            if let Some(member) = subscribers.min_by_key(|member| self.counts[*member]) {
                owners.push(member);
                self.counts[member] += 1;
            }
        }
    }
}

/// Computes the number of members per partition, and each member's quota. Uses floating point, because
/// Kafka's rounding decides which members get one more.
fn quotas(is_subscribed: &[bool], partitions: usize) -> (usize, Vec<usize>) {
    let subscribers = is_subscribed.iter().filter(|is_subscribed| **is_subscribed).count();
    let sharing = if partitions == 0 { 0 } else { subscribers.div_ceil(partitions) };
    let mean = (sharing * partitions) as f64 / subscribers as f64;
    let total = |members: usize| (mean * members as f64).ceil() as usize;
    let mut before = 0;
    let quota = |is_subscribed: &bool| {
        before += usize::from(*is_subscribed);
        if *is_subscribed { total(before) - total(before - 1) } else { 0 }
    };
    (sharing, is_subscribed.iter().map(quota).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Results of Kafka 4.4.0: whether the group is homogeneous, `id:partitions` of its topics, and for each member
    /// `id;topics;old target;new target`. Members name topics by position.
    const KAFKA: [&str; 4] = [
        "true 19b89cd868fb0e6f684df992352cccfc:5 m1;0;;0:0,3,4 m5;0;0:0,1,2,3,4;0:1,2",
        "true 75af0a6b10bddbc5cc046aeaf022c445:2 m0;0;0:1;0:0,1 m1;0;0:0;0:0 m2;0;;0:1 m4;0;0:1;0:1 m7;0;0:0;0:0",
        "true 21555b843ed4466534ce7f0e64ff5270:2,37b4c5d368130f6a6e98008ff328b475:6 m2;1,0;;0:0/1:0,1,2 m3;1,0;0:0,1/1:0,1,2,3,4,5;0:1/1:3,4,5",
        "false f73e591aff1c2922c7c365d13d36145a:6,71f76602bfc11bcf2156396ba820c494:5 m1;1;1:0,2;1:0,2,3 m5;0;0:1,2;0:1,2,4 m7;1,0;0:0,3/1:1;0:0,3,5/1:1,4",
    ];

    fn numbers<T: std::str::FromStr>(text: &str) -> Vec<T> {
        text.split(',').filter_map(|number| number.parse().ok()).collect()
    }

    /// This assignor's targets and Kafka's, for a line of [`KAFKA`].
    fn compare(line: &str) -> (Vec<Assignment>, Vec<Assignment>) {
        let words: Vec<&str> = line.split(' ').collect();
        let topic =
            |(id, count): (&str, &str)| (id.parse().expect("an id"), (0..numbers(count)[0]).collect());
        let topics: Vec<(Uuid, Vec<i32>)> =
            words[1].split(',').filter_map(|text| text.split_once(':')).map(topic).collect();
        let id = |position: usize| topics[position].0;
        let target = |text: &str| -> Assignment {
            let lists = text.split('/').filter_map(|list| list.split_once(':'));
            lists.map(|(topic, partitions)| (id(numbers(topic)[0]), numbers(partitions))).collect()
        };
        let fields: Vec<Vec<&str>> = words[2..].iter().map(|member| member.split(';').collect()).collect();
        let old: Vec<Assignment> = fields.iter().map(|fields| target(fields[2])).collect();
        let members = fields.iter().zip(&old).map(|(fields, target)| Subscriber {
            id: fields[0],
            topics: numbers(fields[1]).into_iter().map(id).collect(),
            target,
        });
        let ours =
            assign(&members.collect::<Vec<_>>(), &topics.iter().cloned().collect(), words[0] == "true");
        (ours, fields.iter().map(|fields| target(fields[3])).collect())
    }

    #[test]
    fn small_groups_get_kafkas_assignment() {
        for line in KAFKA {
            let (ours, kafkas) = compare(line);
            assert_eq!(ours, kafkas, "{line}");
        }
    }
}
