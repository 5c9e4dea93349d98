//! Assigns the replicas of new partitions to brokers, as Kafka does (`AdminUtils.assignReplicasToBrokers`):
//! leaders round-robin, followers with an increasing shift, and evenly across racks if every broker has one.

use std::collections::{BTreeMap, BTreeSet};

/// A live broker and its rack.
pub type BrokerRack<'a> = (i32, Option<&'a str>);

/// Where the round-robin begins. It is random for a new topic.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub broker: usize,
    pub shift: usize,
    /// The first new partition's index.
    pub partition: usize,
}

/// The replicas of `partitions` new partitions. None if `replicas` is zero or exceeds the number of brokers.
pub fn place(
    brokers: &[BrokerRack<'_>],
    partitions: usize,
    replicas: usize,
    origin: Origin,
) -> Option<Vec<Vec<i32>>> {
    if replicas == 0 || replicas > brokers.len() {
        return None;
    }
    let racks: BTreeMap<i32, &str> =
        brokers.iter().filter_map(|(id, rack)| rack.map(|rack| (*id, rack))).collect();
    let by_rack = racks.len() == brokers.len();
    let order = if by_rack { alternated(&racks) } else { brokers.iter().map(|(id, _)| *id).collect() };
    let racks_count = racks.values().collect::<BTreeSet<_>>().len();
    let count = order.len();
    let mut shift = origin.shift;
    let placed = (origin.partition..origin.partition + partitions).map(|partition| {
        if partition > 0 && partition.is_multiple_of(count) {
            shift += 1;
        }
        let first = (partition + origin.broker) % count;
        let step = if by_rack { shift * racks_count } else { shift };
        let others = (0..).map(|n| order[(first + 1 + (step + n) % (count - 1).max(1)) % count]);
        let mut chosen = vec![order[first]];
        for broker in others {
            if chosen.len() == replicas {
                break;
            }
            let used: BTreeSet<&str> = chosen.iter().filter_map(|id| racks.get(id).copied()).collect();
            let is_fresh_rack = !by_rack || used.len() == racks_count || !used.contains(racks[&broker]);
            if is_fresh_rack && !chosen.contains(&broker) {
                chosen.push(broker);
            }
        }
        chosen
    });
    Some(placed.collect())
}

/// Orders the brokers so that their racks alternate.
fn alternated(racks: &BTreeMap<i32, &str>) -> Vec<i32> {
    let mut by_rack: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    racks.iter().for_each(|(id, rack)| by_rack.entry(rack).or_default().push(*id));
    let longest = by_rack.values().map(Vec::len).max().unwrap_or(0);
    (0..longest).flat_map(|turn| by_rack.values().filter_map(move |ids| ids.get(turn).copied())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Origin = Origin { broker: 0, shift: 0, partition: 0 };

    /// This is the example in the comments of Kafka's `AdminUtils`.
    #[test]
    fn partitions_are_spread_as_kafka_does() {
        let brokers: Vec<BrokerRack<'_>> = (0..5).map(|id| (id, None)).collect();
        let placed = place(&brokers, 10, 3, START).unwrap();
        let expected = [
            [0, 1, 2],
            [1, 2, 3],
            [2, 3, 4],
            [3, 4, 0],
            [4, 0, 1],
            [0, 2, 3],
            [1, 3, 4],
            [2, 4, 0],
            [3, 0, 1],
            [4, 1, 2],
        ];
        assert_eq!(placed, expected);
        assert_eq!(place(&brokers, 1, 6, START), None);
        assert_eq!(place(&brokers[..1], 2, 1, START).unwrap(), [[0], [0]]);
    }

    #[test]
    fn replicas_are_in_different_racks() {
        let racks = ["a", "a", "b", "b", "c", "c"];
        let brokers: Vec<BrokerRack<'_>> = (0..).zip(racks).map(|(id, rack)| (id, Some(rack))).collect();
        for origin in 0..6 {
            let start = Origin { broker: origin, shift: origin, partition: 0 };
            for replicas in place(&brokers, 12, 3, start).unwrap() {
                let used: BTreeSet<&str> = replicas.iter().map(|id| racks[*id as usize]).collect();
                assert_eq!(used.len(), 3, "{replicas:?}");
            }
            for replicas in place(&brokers, 12, 6, start).unwrap() {
                assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), 6);
            }
        }
    }
}
