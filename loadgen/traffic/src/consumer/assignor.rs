//! Divides partitions among consumers, as Kafka's assignors do. It does no I/O.

use std::collections::BTreeMap;

use crate::wire::group::Assignment;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Assignor {
    /// Each consumer gets consecutive partitions of each topic
    Range,
    /// The partitions of all topics are dealt in turn
    RoundRobin,
}

impl Assignor {
    /// The consumer of each of a topic's `count` partitions. The topics before it have `earlier` partitions.
    pub fn owners(self, count: usize, earlier: usize, consumers: usize) -> Vec<usize> {
        let range = |one| std::iter::repeat_n(one, count / consumers + usize::from(one < count % consumers));
        match self {
            Self::Range => (0..consumers).flat_map(range).collect(),
            Self::RoundRobin => (0..consumers).cycle().skip(earlier % consumers.max(1)).take(count).collect(),
        }
    }
}

/// `members` has each member's id and topics, and `partitions` each topic's partition count.
pub(super) fn assign(
    assignor: Assignor,
    members: &[(String, Vec<String>)],
    partitions: &BTreeMap<String, usize>,
) -> Vec<(String, Assignment)> {
    let mut assigned = vec![Assignment::new(); members.len()];
    let mut turn = 0;
    for (topic, count) in partitions {
        let subscribers =
            Vec::from_iter((0..members.len()).filter(|member| members[*member].1.contains(topic)));
        let owners = assignor.owners(*count, turn, subscribers.len());
        for (partition, member) in (0..).zip(owners.into_iter().map(|owner| &subscribers[owner])) {
            match assigned[*member].last_mut().filter(|(name, _)| name == topic) {
                Some((_, partitions)) => partitions.push(partition),
                None => assigned[*member].push((topic.clone(), vec![partition])),
            }
        }
        turn += count;
    }
    members.iter().map(|(id, _)| id.clone()).zip(assigned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_assignor_gives_the_remainder_of_every_topic_to_the_first_consumers() {
        assert_eq!(Assignor::Range.owners(8, 5, 3), [0, 0, 0, 1, 1, 1, 2, 2]);
        assert_eq!(Assignor::Range.owners(2, 5, 3), [0, 1]);
    }

    #[test]
    fn each_partition_goes_to_one_subscriber_and_small_topics_are_spread() {
        let member = |id: &str, topics: &str| (id.to_string(), topics.chars().map(String::from).collect());
        let partitions =
            [("a", 1), ("b", 1), ("c", 3), ("d", 1)].map(|(topic, count)| (topic.to_string(), count));
        let found = assign(
            Assignor::RoundRobin,
            &[member("one", "abc"), member("two", "abc"), member("idle", "")],
            &partitions.into(),
        );
        let expected =
            r#"[("one", [("a", [0]), ("c", [0, 2])]), ("two", [("b", [0]), ("c", [1])]), ("idle", [])]"#;
        assert_eq!(format!("{found:?}"), expected);
    }
}
