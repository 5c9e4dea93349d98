//! Assigns partitions round-robin to the members that subscribe to their topics. It does no I/O.

use std::collections::BTreeMap;

use crate::wire::group::Assignment;

/// `members` has each member's id and topics, and `partitions` each topic's partition count.
pub fn assign(
    members: &[(String, Vec<String>)],
    partitions: &BTreeMap<String, usize>,
) -> Vec<(String, Assignment)> {
    let mut assigned = vec![Assignment::new(); members.len()];
    let mut turn = 0;
    for (topic, count) in partitions {
        let subscribers =
            Vec::from_iter((0..members.len()).filter(|member| members[*member].1.contains(topic)));
        for (partition, member) in
            (0..*count as i32).zip(subscribers.iter().cycle().skip(turn % subscribers.len().max(1)))
        {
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
    fn each_partition_goes_to_one_subscriber_and_small_topics_are_spread() {
        let member = |id: &str, topics: &str| (id.to_string(), topics.chars().map(String::from).collect());
        let partitions =
            [("a", 1), ("b", 1), ("c", 3), ("d", 1)].map(|(topic, count)| (topic.to_string(), count));
        let found =
            assign(&[member("one", "abc"), member("two", "abc"), member("idle", "")], &partitions.into());
        let expected =
            r#"[("one", [("a", [0]), ("c", [0, 2])]), ("two", [("b", [0]), ("c", [1])]), ("idle", [])]"#;
        assert_eq!(format!("{found:?}"), expected);
    }
}
