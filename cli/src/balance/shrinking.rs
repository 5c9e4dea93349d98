//! `decommission --shrink`: lowers the replication factors that exceed the brokers which remain. Does no I/O.

use std::collections::BTreeMap;

use super::planner::{self, Cluster, Move};

/// Plans a decommission in which a partition gives up the replicas for which no broker remains. Only replicas of leaving
/// brokers are removed.
pub fn plan(cluster: &Cluster, tolerance_percent: u32) -> Vec<Move> {
    let narrowed = narrowed(cluster);
    let planned = planner::plan(&narrowed, tolerance_percent);
    let mut targets: BTreeMap<_, _> = planned.into_iter().map(|one| (one.topic_partition, one.to)).collect();
    let moves = cluster.partitions.iter().zip(narrowed.partitions).map(|(before, after)| Move {
        to: targets.remove(&after.topic_partition).unwrap_or(after.replicas),
        topic_partition: after.topic_partition,
        from: before.replicas.clone(),
        bytes: before.bytes,
    });
    let moves =
        cluster.partitions.iter().zip(moves).filter(|(before, one)| !before.pinned && one.from != one.to);
    moves.map(|(_, one)| one).collect()
}

fn narrowed(cluster: &Cluster) -> Cluster {
    let is_leaving = |id: &i32| cluster.brokers.iter().any(|broker| broker.id == *id && broker.leaving);
    let remaining = cluster.brokers.iter().filter(|broker| !broker.leaving).count();
    let mut narrowed = cluster.clone();
    for replicas in narrowed.partitions.iter_mut().map(|partition| &mut partition.replicas) {
        while let Some(last) = replicas.iter().rposition(is_leaving).filter(|_| replicas.len() > remaining) {
            replicas.remove(last);
        }
    }
    narrowed
}

#[cfg(test)]
mod tests {
    use super::super::options::Options;
    use super::super::options::tests::options;
    use super::super::proposal::Proposal;
    use super::super::snapshot::Snapshot;
    use super::super::view::tests::view;

    #[test]
    fn a_cluster_shrinks_to_one_broker_and_copies_only_what_that_lacks() {
        let snapshot =
            Snapshot { view: view(&[1, 2, 3], &[&[2, 1, 3], &[3, 2], &[1]]), ..Snapshot::default() };
        assert!(Proposal::new(&snapshot, &options("2 3"), &[]).unwrap_err().text().contains("--shrink"));
        let moves =
            Proposal::new(&snapshot, &Options { shrinks: true, ..options("2 3") }, &[]).unwrap().moves;
        let moves = Vec::from_iter(moves.iter().map(|one| (&one.from[..], &one.to[..], one.copies())));
        assert_eq!(moves, [(&[2, 1, 3][..], &[1][..], 0), (&[3, 2], &[1], 1)]);
    }
}
