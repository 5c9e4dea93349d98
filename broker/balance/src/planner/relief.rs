//! Takes replicas off disks that are too full, until enough is planned to leave. Unlike a decommission, it never empties a broker.

use super::{Cluster, Goals, Model, Move, Reason};
use crate::bounds::TINY_REPLICA_BYTES;

/// A replica is sizeable if it is at least this fraction of what has to leave.
const SIZEABLE_SHARE: u64 = 100;

/// What one broker has to give up.
pub struct Excess {
    pub broker: i32,
    pub bytes: u64,
    /// The partitions whose replicas would free space, as indexes into [`Cluster::partitions`].
    pub candidates: Vec<usize>,
    /// The disk is about to refuse records, which is worse than a partition that spans fewer racks.
    pub is_critical: bool,
}

/// Plans the smallest of the sizeable replicas first, since they free space soonest, and internal topics last.
pub fn relieve(cluster: &Cluster, excesses: &[Excess]) -> Vec<Move> {
    let model = Model::of(cluster, Goals::all(0));
    let mut placement = model.placement(&model.replicas, &model.replicas);
    for excess in excesses {
        let Some(from) = cluster.brokers.iter().position(|broker| broker.id == excess.broker) else {
            continue;
        };
        let mut candidates = excess.candidates.clone();
        candidates.retain(|item| {
            !model.items[*item].pinned
                && model.items[*item].bytes >= TINY_REPLICA_BYTES
                && model.replicas[*item].contains(&from)
        });
        candidates.sort_by_key(|item| {
            let (bytes, topic) = (model.items[*item].bytes, &cluster.partitions[*item].topic_partition.topic);
            let sizeable = excess.bytes / SIZEABLE_SHARE;
            (topic.starts_with("__"), bytes < sizeable, bytes.abs_diff(sizeable))
        });
        let mut left = excess.bytes;
        for item in candidates {
            if left == 0 {
                break;
            }
            let holders = &placement.holders[item];
            let narrows = |to: usize| model.spread_after(holders, from, to) < model.spread(holders);
            let takers = model.members.iter().copied().filter(|to| placement.takes(item, *to));
            let best = takers
                .filter(|to| excess.is_critical || !narrows(*to))
                .min_by_key(|to| (narrows(*to), placement.bytes[*to]));
            if let Some(to) = best {
                placement.shift(item, from, to);
                left = left.saturating_sub(model.items[item].bytes);
            }
        }
    }
    model.moves(cluster, &placement.holders, |_| Reason::Relief)
}
