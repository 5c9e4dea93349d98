//! Assigns the replicas of new partitions to brokers, as Kafka does (`AdminUtils.assignReplicasToBrokers`):
//! leaders round-robin, followers with an increasing shift, and evenly across racks. As in Kafka 4
//! (`StripedReplicaPlacer`), the brokers without a rack form one more rack, and brokers that are down take part.

use std::collections::{BTreeMap, BTreeSet};

/// A broker and its rack.
pub type BrokerRack<'a> = (i32, Option<&'a str>);

/// Where the round-robin begins. It is random for a new topic.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub broker: usize,
    pub shift: usize,
    /// The first new partition's index.
    pub partition: usize,
}

/// The brokers that can get replicas.
#[derive(Clone, Copy)]
pub(super) struct Members<'a> {
    pub live: &'a [BrokerRack<'a>],
    pub down: &'a [BrokerRack<'a>],
}

/// As [`place`], with a live broker as each preferred leader. A broker that is down gets a replica only if there are too few live
/// ones, or if the partition would otherwise span fewer racks: an assignment outlasts a restart.
pub(super) fn place_on_members(
    Members { live, down }: Members<'_>,
    partitions: usize,
    replicas: usize,
    origin: Origin,
) -> Option<Vec<Vec<i32>>> {
    if replicas > live.len() + down.len() {
        return None;
    }
    let live_racks: BTreeSet<Option<&str>> = live.iter().map(|(_, rack)| *rack).collect();
    let mut placed = place(live, partitions, replicas.min(live.len()), origin)?;
    for (turn, chosen) in (origin.partition + origin.broker..).zip(&mut placed) {
        // The first replicas are each in another rack.
        let in_used_racks = chosen.split_off(chosen.len().min(live_racks.len()));
        let mut racks = live_racks.clone();
        let in_turn = down.iter().cycle().skip(turn % down.len().max(1)).take(down.len());
        // A missing rack may only be unknown: that of a broker which has been down since before there was a record.
        let (in_new_racks, others): (Vec<BrokerRack<'_>>, Vec<_>) =
            in_turn.partition(|(_, rack)| rack.is_some() && racks.insert(*rack));
        let ids = |brokers: Vec<BrokerRack<'_>>| brokers.into_iter().map(|(id, _)| id).collect::<Vec<_>>();
        chosen.extend([ids(in_new_racks), in_used_racks, ids(others)].concat());
        chosen.truncate(replicas);
    }
    Some(placed)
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
    let racks: BTreeMap<i32, Option<&str>> = brokers.iter().copied().collect();
    let order = alternated(&racks);
    let racks_count = racks.values().collect::<BTreeSet<_>>().len();
    let count = order.len();
    let mut shift = origin.shift;
    let placed = (origin.partition..origin.partition + partitions).map(|partition| {
        if partition > 0 && partition.is_multiple_of(count) {
            shift += 1;
        }
        let first = (partition + origin.broker) % count;
        let step = shift * racks_count;
        let others = (0..).map(|n| order[(first + 1 + (step + n) % (count - 1).max(1)) % count]);
        let mut chosen = vec![order[first]];
        for broker in others {
            if chosen.len() == replicas {
                break;
            }
            let used: BTreeSet<Option<&str>> = chosen.iter().map(|id| racks[id]).collect();
            let is_fresh_rack = used.len() == racks_count || !used.contains(&racks[&broker]);
            if is_fresh_rack && !chosen.contains(&broker) {
                chosen.push(broker);
            }
        }
        chosen
    });
    Some(placed.collect())
}

/// Orders the brokers so that their racks alternate.
fn alternated(racks: &BTreeMap<i32, Option<&str>>) -> Vec<i32> {
    let mut by_rack: BTreeMap<Option<&str>, Vec<i32>> = BTreeMap::new();
    racks.iter().for_each(|(id, rack)| by_rack.entry(*rack).or_default().push(*id));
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
    fn brokers_without_a_rack_are_one_more_rack() {
        let brokers = [(1, Some("a")), (2, Some("a")), (3, Some("b")), (4, None), (5, None)];
        for replicas in place(&brokers, 40, 3, START).unwrap() {
            let racks: BTreeSet<_> = replicas.iter().map(|id| brokers[*id as usize - 1].1).collect();
            assert_eq!(racks.len(), 3, "{replicas:?}");
        }
    }

    #[test]
    fn a_broker_that_is_down_never_leads_and_is_used_only_for_its_rack_or_the_replication_factor() {
        let live = [(1, Some("a")), (2, Some("a"))];
        let placed = |down, replicas| place_on_members(Members { live: &live, down }, 2, replicas, START);
        assert_eq!(placed(&[(3, Some("a")), (4, None)], 2).unwrap(), [[1, 2], [2, 1]]);
        assert_eq!(placed(&[(3, Some("a")), (4, None)], 3).unwrap(), [[1, 2, 3], [2, 1, 4]]);
        assert_eq!(placed(&[(3, Some("b")), (4, Some("b"))], 1).unwrap(), [[1], [2]]);
        assert_eq!(placed(&[(3, Some("b")), (4, Some("b"))], 3).unwrap(), [[1, 3, 2], [2, 4, 1]]);
        assert_eq!(placed(&[(3, Some("b"))], 4), None);
        assert_eq!(place_on_members(Members { live: &[], down: &live }, 1, 1, START), None);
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
