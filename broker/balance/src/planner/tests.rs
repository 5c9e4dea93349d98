use std::ops::Range;

use super::*;

const GIB: u64 = 1 << 30;
const TOLERANCE: Goals = Goals::all(10);

/// A SplitMix64 random number generator.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn within(&mut self, range: Range<usize>) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        range.start + (mixed ^ (mixed >> 31)) as usize % range.len()
    }
}

/// Brokers with ids from 0. Each letter of `racks` is one broker's rack, and `-` means no rack.
fn brokers(racks: &str) -> Vec<Broker> {
    let broker = |(id, rack): (i32, char)| Broker {
        id,
        rack: (rack != '-').then(|| rack.into()),
        leaving: false,
        room: Room::UNLIMITED,
    };
    (0..).zip(racks.chars()).map(broker).collect()
}

fn partition(topic: usize, index: usize, replicas: Vec<i32>, bytes: u64) -> Partition {
    Partition {
        topic_partition: TopicPartition::new(&format!("t{topic}"), index as i32),
        replicas,
        bytes,
        traffic: 0,
        pinned: false,
    }
}

/// Equal topics, assigned round-robin to the first `used` brokers.
fn round_robin(racks: &str, used: usize, topics: usize, partitions: usize, factor: usize) -> Cluster {
    let one = |index: usize| {
        let replicas = (0..factor).map(|replica| ((index + replica) % used) as i32).collect();
        partition(index / partitions, index % partitions, replicas, 0)
    };
    Cluster { brokers: brokers(racks), partitions: (0..topics * partitions).map(one).collect() }
}

/// A random cluster with unequal racks or none, mixed replication factors, and more replicas on the brokers
/// with low ids.
fn random_cluster(random: &mut Random, brokers_max: usize, partitions_max: usize, sized: bool) -> Cluster {
    let (count, racks) = (random.within(2..brokers_max + 1), random.within(0..4));
    let rack = |_| if racks == 0 { '-' } else { char::from(b'a' + random.within(0..racks + 1) as u8) };
    let brokers = brokers(&(0..count).map(rack).collect::<String>());
    let one = |index| {
        let mut free: Vec<i32> = (0..count as i32).collect();
        let replicas = (0..random.within(1..count.min(4))).map(|_| {
            let among = random.within(1..free.len() + 1);
            free.remove(random.within(0..among))
        });
        let replicas = replicas.collect();
        let bytes = if sized { (random.within(0..10) as u64).pow(3) * GIB / 100 } else { 0 };
        Partition { pinned: random.within(0..12) == 0, ..partition(index % 3, index, replicas, bytes) }
    };
    Cluster { brokers, partitions: (0..partitions_max).map(one).collect() }
}

fn executed(cluster: &Cluster, moves: &[Move]) -> Cluster {
    let targets: BTreeMap<&TopicPartition, &Vec<i32>> =
        moves.iter().map(|one| (&one.topic_partition, &one.to)).collect();
    let mut after = cluster.clone();
    for partition in &mut after.partitions {
        if let Some(target) = targets.get(&partition.topic_partition) {
            partition.replicas.clone_from(target);
        }
    }
    after
}

fn copies(moves: &[Move]) -> usize {
    moves.iter().map(Move::copies).sum()
}

/// By broker, the sum of `weight` over its replicas. `weight` also gets the replica's position.
fn load(cluster: &Cluster, weight: impl Fn(&Partition, usize) -> u64) -> Vec<u64> {
    let mut loads = vec![0; cluster.brokers.len()];
    for partition in &cluster.partitions {
        for (position, broker) in partition.replicas.iter().enumerate() {
            loads[*broker as usize] += weight(partition, position);
        }
    }
    loads
}

fn replica_counts(cluster: &Cluster) -> Vec<u64> {
    load(cluster, |_, _| 1)
}

fn leader_counts(cluster: &Cluster) -> Vec<u64> {
    load(cluster, |_, position| u64::from(position == 0))
}

fn gap(loads: &[u64]) -> u64 {
    loads.iter().max().unwrap() - loads.iter().min().unwrap()
}

fn squares(loads: &[u64]) -> u64 {
    loads.iter().map(|load| load * load).sum()
}

fn racks(cluster: &Cluster, brokers: &[i32]) -> usize {
    let rack = |id: &i32| cluster.brokers[*id as usize].rack.clone().unwrap_or(id.to_string());
    brokers.iter().map(rack).collect::<BTreeSet<_>>().len()
}

fn staying(cluster: &Cluster) -> Vec<i32> {
    cluster.brokers.iter().filter(|broker| !broker.leaving).map(|broker| broker.id).collect()
}

/// The minimum of (sum of squared counts, cost) over all combinations of one choice per partition.
fn exhaustive(brokers: usize, choices: impl Iterator<Item = Vec<(Vec<i32>, usize)>>) -> (u64, usize) {
    let mut cheapest = BTreeMap::from([(vec![0; brokers], 0)]);
    for choices in choices {
        let mut next = BTreeMap::new();
        for ((counts, spent), (chosen, cost)) in
            cheapest.iter().flat_map(|one| choices.iter().map(move |c| (one, c)))
        {
            let mut counts: Vec<u64> = counts.clone();
            chosen.iter().for_each(|broker| counts[*broker as usize] += 1);
            let known = next.entry(counts).or_insert(usize::MAX);
            *known = (spent + cost).min(*known);
        }
        cheapest = next;
    }
    cheapest.iter().map(|(counts, cost)| (squares(counts), *cost)).min().unwrap()
}

/// Every replica set that a partition may have, with the copies that it takes.
fn replica_sets(cluster: &Cluster, partition: &Partition) -> Vec<(Vec<i32>, usize)> {
    let (old, staying) = (&partition.replicas, staying(cluster));
    if partition.pinned {
        return vec![(old.clone(), 0)];
    }
    let wanted = if staying.len() == cluster.brokers.len() { old.len() } else { racks(cluster, old) };
    let required = wanted.min(racks(cluster, &staying));
    let keeps = |new: &Vec<i32>| old.iter().all(|id| new.contains(id) || !staying.contains(id));
    let subset = |mask: u32| staying.iter().copied().filter(|id| mask >> id & 1 == 1).collect::<Vec<_>>();
    let sets = (0..1 << cluster.brokers.len()).map(subset).filter(|new| new.len() == old.len());
    let sets = sets.filter(|new| racks(cluster, new) >= required);
    let sets = sets.filter(|new| staying.len() == cluster.brokers.len() || keeps(new));
    sets.map(|new| (new.clone(), new.iter().filter(|id| !old.contains(id)).count())).collect()
}

#[test]
fn every_plan_is_safe_deterministic_and_leaves_nothing_to_move() {
    for seed in 0..300 {
        let mut random = Random(seed);
        let mut cluster = random_cluster(&mut random, 9, 40, true);
        cluster.brokers[0].leaving = seed % 3 == 0;
        let moves = plan(&cluster, TOLERANCE);
        assert_eq!(moves, plan(&cluster, TOLERANCE), "seed {seed}");
        let (after, available) = (executed(&cluster, &moves), racks(&cluster, &staying(&cluster)));
        for (old, new) in cluster.partitions.iter().zip(&after.partitions) {
            assert_eq!(new.replicas.iter().collect::<BTreeSet<_>>().len(), old.replicas.len(), "seed {seed}");
            assert!(
                racks(&cluster, &new.replicas) >= racks(&cluster, &old.replicas).min(available),
                "seed {seed}"
            );
            assert!(!old.pinned || old.replicas == new.replicas, "seed {seed}");
            assert!(old.pinned || !cluster.brokers[0].leaving || !new.replicas.contains(&0), "seed {seed}");
        }
        assert_eq!(plan(&after, TOLERANCE), [], "seed {seed}");
    }
}

#[test]
fn replica_counts_and_copies_match_an_exhaustive_search() {
    for seed in 0..400 {
        let mut cluster = random_cluster(&mut Random(seed), 5, 5, false);
        cluster.brokers[0].leaving = seed % 3 == 0;
        let moves = plan(&cluster, TOLERANCE);
        let choices = cluster.partitions.iter().map(|partition| replica_sets(&cluster, partition));
        let planned = (squares(&replica_counts(&executed(&cluster, &moves))), copies(&moves));
        assert_eq!(planned, exhaustive(cluster.brokers.len(), choices), "seed {seed}: {cluster:?}");
    }
}

#[test]
fn leaders_are_as_even_as_any_order_of_the_replicas_makes_them() {
    for seed in 0..200 {
        let cluster = random_cluster(&mut Random(seed), 5, 9, false);
        let after = executed(&cluster, &plan(&cluster, TOLERANCE));
        let choices = after.partitions.iter().map(|partition| {
            let eligible = if partition.pinned { 1 } else { usize::MAX };
            partition.replicas.iter().take(eligible).map(|id| (vec![*id], 0)).collect()
        });
        assert_eq!(
            squares(&leader_counts(&after)),
            exhaustive(after.brokers.len(), choices).0,
            "seed {seed}"
        );
    }
}

#[test]
fn a_balanced_or_empty_cluster_gets_an_empty_plan() {
    assert_eq!(plan(&round_robin("abcabc", 6, 5, 7, 3), TOLERANCE), []);
    assert_eq!(plan(&round_robin("---", 3, 0, 0, 3), TOLERANCE), []);
    assert_eq!(plan(&round_robin("-", 1, 2, 2, 1), TOLERANCE), []);
}

#[test]
fn leaders_are_evened_out_without_copying() {
    let partitions = (0..9).map(|index| partition(0, index, vec![0, 1, 2], GIB)).collect();
    let cluster = Cluster { brokers: brokers("---"), partitions };
    let moves = plan(&cluster, TOLERANCE);
    assert_eq!((moves.len(), copies(&moves)), (6, 0));
    assert_eq!(leader_counts(&executed(&cluster, &moves)), [3, 3, 3]);
}

#[test]
fn a_new_broker_gets_its_share_of_every_topic_and_nothing_else_moves() {
    let cluster = round_robin("----", 3, 10, 12, 3);
    let moves = plan(&cluster, TOLERANCE);
    let after = executed(&cluster, &moves);
    assert_eq!(
        (copies(&moves), replica_counts(&after), leader_counts(&after)),
        (90, vec![90; 4], vec![30; 4])
    );
    for topic in 0..10 {
        let counts =
            load(&after, |partition, _| u64::from(partition.topic_partition.topic == format!("t{topic}")));
        assert!(gap(&counts) <= 2, "t{topic}: {counts:?}");
    }
}

#[test]
fn the_only_broker_of_a_rack_keeps_a_replica_of_every_partition() {
    let cluster = round_robin("abcaab", 3, 1, 12, 3);
    assert_eq!(replica_counts(&executed(&cluster, &plan(&cluster, TOLERANCE))), [4, 6, 12, 4, 4, 6]);
}

#[test]
fn large_replicas_are_swapped_for_small_ones_only_beyond_the_tolerance() {
    let one =
        |index: usize| partition(0, index, vec![index as i32 / 4], if index < 4 { 10 * GIB } else { GIB });
    let cluster = Cluster { brokers: brokers("--"), partitions: (0..8).map(one).collect() };
    let moves = plan(&cluster, TOLERANCE);
    assert_eq!(copies(&moves), 4);
    assert_eq!(load(&executed(&cluster, &moves), |partition, _| partition.bytes), [22 * GIB; 2]);
    assert_eq!(plan(&cluster, Goals::all(200)), []);
}

#[test]
fn a_new_broker_gets_its_share_of_the_bytes_with_few_extra_copies() {
    for seed in 0..20 {
        let (mut cluster, mut random) = (round_robin("------", 5, 20, 10, 3), Random(seed));
        cluster.partitions.iter_mut().for_each(|one| one.bytes = (random.within(0..10) as u64).pow(3) * GIB);
        let moves = plan(&cluster, TOLERANCE);
        let bytes = load(&executed(&cluster, &moves), |partition, _| partition.bytes);
        assert!(gap(&bytes) <= bytes.iter().sum::<u64>() / 6 / 10, "seed {seed}: {bytes:?}");
        assert!(copies(&moves) <= 105, "seed {seed}: {} copies, and the counts need 100", copies(&moves));
    }
}

#[test]
fn the_replicas_of_a_dead_broker_go_to_the_rack_that_their_partitions_lack() {
    let mut cluster = round_robin("ab-abc", 3, 1, 6, 3);
    cluster.brokers[2].leaving = true;
    assert_eq!(replica_counts(&executed(&cluster, &plan(&cluster, TOLERANCE))), [6, 6, 0, 0, 0, 6]);
}

#[test]
fn two_brokers_leave_at_once() {
    let mut cluster = round_robin("abcabc", 6, 2, 6, 3);
    cluster.brokers[..2].iter_mut().for_each(|broker| broker.leaving = true);
    let moves = plan(&cluster, TOLERANCE);
    assert_eq!((copies(&moves), replica_counts(&executed(&cluster, &moves))), (12, vec![0, 0, 6, 12, 12, 6]));
}

#[test]
fn a_hundred_thousand_partitions_get_the_fewest_copies() {
    let (mut cluster, mut random) = (round_robin(&"abc".repeat(10), 27, 1000, 100, 3), Random(1));
    cluster.partitions.iter_mut().for_each(|one| one.bytes = random.within(0..1 << 30) as u64);
    let moves = plan(&cluster, TOLERANCE);
    let after = executed(&cluster, &moves);
    assert_eq!((copies(&moves), gap(&replica_counts(&after)), gap(&leader_counts(&after))), (30_000, 0, 1));
}

#[test]
fn raising_keeps_every_replica_and_adds_only_the_missing_ones_in_unused_racks() {
    for seed in 0..300 {
        let mut random = Random(seed);
        let cluster = random_cluster(&mut random, 7, 40, true);
        let factor = random.within(1..cluster.brokers.len() + 1);
        let racks = |ids: &[i32]| {
            let rack = |id: &i32| cluster.brokers[*id as usize].rack.clone().unwrap_or(id.to_string());
            ids.iter().map(rack).collect::<BTreeSet<_>>().len()
        };
        let all = racks(&Vec::from_iter(cluster.brokers.iter().map(|broker| broker.id)));
        let short = cluster.partitions.iter().filter(|one| !one.pinned && one.replicas.len() < factor);
        let moves = raise(&cluster, factor, TOLERANCE);
        assert!(moves.iter().map(|one| &one.from).eq(short.map(|one| &one.replicas)), "seed {seed}");
        for one in moves {
            assert_eq!((one.to.len(), BTreeSet::from_iter(&one.to).len()), (factor, factor), "seed {seed}");
            assert!(one.from.iter().all(|id| one.to.contains(id)), "seed {seed}: {one:?}");
            assert_eq!(racks(&one.to), all.min(racks(&one.from) + one.copies()), "seed {seed}: {one:?}");
        }
    }
}

#[test]
fn raising_the_partitions_of_one_broker_spreads_the_copies_and_the_leaders() {
    let moves = raise(&round_robin("-----", 1, 200, 50, 1), 3, TOLERANCE);
    for id in 1..5 {
        assert_eq!(moves.iter().filter(|one| one.to.contains(&id)).count(), 5000);
        assert_eq!(moves.iter().filter(|one| one.to[0] == id).count(), 2000);
    }
}

#[test]
fn a_rebalance_restores_the_racks_with_one_copy_for_each_missing_rack() {
    let cluster = round_robin("ababcc", 4, 2, 12, 3);
    let moves = plan(&cluster, TOLERANCE);
    let after = executed(&cluster, &moves);
    assert!(after.partitions.iter().all(|one| racks(&after, &one.replicas) == 3));
    assert_eq!((copies(&moves), replica_counts(&after)), (24, vec![12; 6]));
}

#[test]
fn rack_repair_stops_at_the_disk_limit() {
    let mut cluster = round_robin("aab", 2, 1, 6, 2);
    cluster.partitions.iter_mut().for_each(|one| one.bytes = GIB);
    cluster.brokers[2].room = Room::Bytes(2 * GIB);
    assert_eq!(replica_counts(&executed(&cluster, &plan(&cluster, TOLERANCE)))[2], 2);
}

#[test]
fn a_cordoned_or_full_broker_gets_not_even_an_empty_replica() {
    let mut cluster = round_robin("-----", 3, 1, 12, 2);
    (cluster.brokers[0].leaving, cluster.brokers[3].room) = (true, Room::None);
    let counts = replica_counts(&executed(&cluster, &plan(&cluster, TOLERANCE)));
    assert_eq!(counts, [0, 8, 8, 0, 8]);
}

#[test]
fn no_plan_exceeds_a_room_or_strands_a_replica_that_fits() {
    for seed in 0..600 {
        let mut random = Random(seed);
        let mut cluster = random_cluster(&mut random, 9, 40, true);
        cluster.brokers[0].leaving = seed % 3 == 0;
        for broker in &mut cluster.brokers {
            let gib = random.within(0..30) as u64;
            broker.room = if gib < 5 { Room::None } else { Room::Bytes((gib - 5) * GIB) };
        }
        let moves = if seed % 3 == 1 { raise(&cluster, 2, TOLERANCE) } else { plan(&cluster, TOLERANCE) };
        let after = executed(&cluster, &moves);
        for broker in &cluster.brokers {
            let received = moves.iter().filter(|one| one.added().any(|id| id == broker.id));
            let received: Vec<u64> = received.map(|one| one.bytes).collect();
            assert!(
                received.is_empty() || broker.room.after(received.iter().sum()) != Room::None,
                "seed {seed}"
            );
        }
        for (old, new) in cluster.partitions.iter().zip(&after.partitions) {
            let distinct = BTreeSet::from_iter(&new.replicas);
            assert!(
                distinct.len() >= old.replicas.len() && distinct.iter().all(|id| **id >= 0),
                "seed {seed}"
            );
            let is_stranded = !old.pinned && cluster.brokers[0].leaving && new.replicas.contains(&0);
            let fits = |broker: &Broker| {
                let received = moves.iter().filter(|one| one.added().any(|id| id == broker.id));
                let room = broker.room.after(received.map(|one| one.bytes).sum());
                !new.replicas.contains(&broker.id) && room.after(new.bytes) != Room::None
            };
            assert!(!is_stranded || !cluster.brokers.iter().any(fits), "seed {seed}: {new:?}");
        }
    }
}

fn traffic_by_broker(cluster: &Cluster) -> Vec<u64> {
    load(cluster, |partition, position| if position == 0 { partition.traffic } else { 0 })
}

/// The partitions that broker 0 leads get 300 kB/s each, and the others 2 kB/s.
fn heat_first_broker(mut cluster: Cluster) -> Cluster {
    cluster
        .partitions
        .iter_mut()
        .for_each(|one| one.traffic = if one.replicas[0] == 0 { 300_000 } else { 2_000 });
    cluster
}

#[test]
fn traffic_is_evened_out_by_leadership_and_the_quiet_partitions_make_up_the_counts() {
    let cluster = heat_first_broker(round_robin("---", 3, 1, 9, 3));
    let moves = plan(&cluster, TOLERANCE);
    let after = executed(&cluster, &moves);
    assert_eq!(
        (copies(&moves), traffic_by_broker(&after), leader_counts(&after)),
        (0, vec![304_000; 3], vec![3; 3])
    );
    assert!(moves.iter().any(|one| one.reason == Reason::Traffic));
    assert_eq!(plan(&after, TOLERANCE), []);
    assert_eq!(plan(&cluster, Goals { evening: Evening::Counts, ..TOLERANCE }), []);
}

#[test]
fn traffic_takes_a_copy_only_where_no_other_replica_can_lead() {
    let cluster = heat_first_broker(round_robin("---", 3, 1, 9, 1));
    let moves = plan(&cluster, TOLERANCE);
    let after = executed(&cluster, &moves);
    assert_eq!(
        (copies(&moves), traffic_by_broker(&after), replica_counts(&after)),
        (4, vec![304_000; 3], vec![3; 3])
    );
}

#[test]
fn a_single_hot_partition_is_not_chased() {
    let mut cluster = round_robin("---", 3, 1, 9, 3);
    cluster.partitions[0].traffic = 900_000;
    assert_eq!(plan(&cluster, TOLERANCE), []);
}

#[test]
fn noisy_traffic_comes_to_rest_and_breaks_no_higher_goal() {
    for seed in 0..200 {
        let mut random = Random(seed);
        let mut cluster = random_cluster(&mut random, 7, 40, seed % 2 == 0);
        let without_traffic = executed(&cluster, &plan(&cluster, TOLERANCE));
        let rates =
            Vec::from_iter(cluster.partitions.iter().map(|_| (random.within(0..10) as u64).pow(3) * 10_000));
        let mut rounds_with_moves = 0;
        for _ in 0..30 {
            for (one, rate) in cluster.partitions.iter_mut().zip(&rates) {
                one.traffic = rate / 100 * random.within(98..103) as u64;
            }
            let moves = plan(&cluster, TOLERANCE);
            rounds_with_moves += usize::from(!moves.is_empty());
            cluster = executed(&cluster, &moves);
        }
        assert!(rounds_with_moves <= 8, "seed {seed}: {rounds_with_moves}");
        assert_eq!(
            squares(&replica_counts(&cluster)),
            squares(&replica_counts(&without_traffic)),
            "seed {seed}"
        );
        for (one, other) in cluster.partitions.iter().zip(&without_traffic.partitions) {
            assert_eq!(racks(&cluster, &one.replicas), racks(&cluster, &other.replicas), "seed {seed}");
        }
    }
}

#[test]
fn a_repair_of_racks_alone_moves_no_other_partition() {
    let mut cluster = round_robin("abab", 2, 1, 6, 2);
    cluster.partitions[0].replicas = vec![0, 2];
    let moves = plan(&cluster, Goals { evening: Evening::Racks, ..TOLERANCE });
    assert_eq!((moves.len(), moves[0].reason), (1, Reason::Racks));
}

fn relieved(cluster: &Cluster, bytes: u64, is_critical: bool) -> Vec<Move> {
    relieve(
        cluster,
        &[Excess { broker: 0, bytes, candidates: (0..cluster.partitions.len()).collect(), is_critical }],
    )
}

#[test]
fn relief_takes_the_smallest_sizeable_replicas_and_stops_when_enough_is_planned() {
    let sizes = [0, GIB / 100, 50 * GIB, 2 * GIB, GIB, GIB];
    let mut partitions =
        Vec::from_iter((0..).zip(sizes).map(|(index, bytes)| partition(0, index, vec![0], bytes)));
    partitions[5].topic_partition.topic = "__consumer_offsets".to_owned();
    let moves = relieved(&Cluster { brokers: brokers("--"), partitions }, 3 * GIB, false);
    assert_eq!(Vec::from_iter(moves.iter().map(|one| one.topic_partition.partition)), [3, 4]);
}

#[test]
fn relief_gives_up_a_rack_only_for_a_critical_disk_and_rack_repair_does_not_undo_it() {
    let mut cluster = Cluster { brokers: brokers("abb"), partitions: vec![partition(0, 0, vec![0, 1], GIB)] };
    cluster.brokers[0].room = Room::None;
    assert_eq!(relieved(&cluster, GIB, false), []);
    let after = executed(&cluster, &relieved(&cluster, GIB, true));
    assert_eq!((&after.partitions[0].replicas[..], plan(&after, TOLERANCE)), (&[2, 1][..], vec![]));
}

#[test]
fn a_cluster_shrinks_to_one_broker_and_copies_only_what_that_lacks() {
    let partitions =
        [vec![1, 0, 2], vec![2, 1], vec![0]].map(|replicas| partition(replicas.len(), 0, replicas, 0)).into();
    let mut cluster = Cluster { brokers: brokers("---"), partitions };
    cluster.brokers[1..].iter_mut().for_each(|broker| broker.leaving = true);
    let moves = shrink(&cluster, TOLERANCE);
    let moves = Vec::from_iter(moves.iter().map(|one| (&one.from[..], &one.to[..], one.copies())));
    assert_eq!(moves, [(&[1, 0, 2][..], &[0][..], 0), (&[2, 1], &[0], 1)]);
}
