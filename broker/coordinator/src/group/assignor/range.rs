//! The `range` assignor: each topic is split into contiguous ranges, one for each of its subscribers. The
//! first subscribers get the longer ranges.
//!
//! It ignores the previous targets. Static members are ordered by instance id, so they keep their partitions across restarts.

use super::table::{Table, positions_by_subscription};
use super::{Assignment, GroupSpec};

pub(super) fn assign(spec: &GroupSpec<'_>) -> Vec<Assignment> {
    let mut order: Vec<usize> = (0..spec.members.len()).collect();
    order.sort_by_key(|index| {
        let member = &spec.members[*index];
        (member.instance_id.is_none(), member.instance_id.unwrap_or(member.id))
    });
    let (mut table, positions) = (Table::new(spec), positions_by_subscription(spec, &order));
    for topic in &table.topics {
        let count: usize = topic.subscriptions.iter().map(|index| positions[*index].len()).sum();
        let partitions = topic.cells.len();
        // Subscribers beyond the number of partitions get nothing.
        let first = |index: &usize| positions[*index].iter().take(partitions);
        let mut subscribers: Vec<usize> = topic.subscriptions.iter().flat_map(first).copied().collect();
        subscribers.sort_unstable();
        let runs = subscribers.iter().enumerate().flat_map(|(rank, position)| {
            std::iter::repeat_n(order[*position], partitions / count + usize::from(rank < partitions % count))
        });
        for (owner, member) in table.owners[topic.cells.clone()].iter_mut().zip(runs) {
            *owner = Some(member);
        }
    }
    table.into_assignments(order.len())
}
