//! The `uniform` assignor for members that all subscribe to the same topics.
//!
//! Each member gets the same number of partitions, and some get one more. A member keeps its partitions up to that quota.

use super::order::hash_map_order;
use super::table::{Table, visiting_order};
use super::{Assignment, GroupSpec};

pub(super) fn assign(spec: &GroupSpec<'_>) -> Vec<Assignment> {
    let (mut table, order) = (Table::new(spec), visiting_order(&spec.members));
    let held: Vec<_> = order.iter().map(|member| table.claim(*member, &spec.members[*member])).collect();
    let mut free: Vec<usize> = (0..table.owners.len()).filter(|cell| table.owners[*cell].is_none()).collect();
    let (base, mut extras) = (table.owners.len() / order.len(), table.owners.len() % order.len());
    let mut missing = Vec::with_capacity(order.len());
    for (position, held) in held.iter().enumerate() {
        let count: usize = held.iter().map(Vec::len).sum();
        // An extra partition goes to a member that has it already, or else to one of the last members.
        let has_extra = extras > 0 && (count > base || order.len() - position <= extras);
        extras -= usize::from(has_extra);
        let quota = base + usize::from(has_extra);
        release_surplus(&table, held, quota, &mut free);
        missing.push(quota.saturating_sub(count));
    }
    let receivers =
        order.iter().zip(missing).flat_map(|(member, missing)| std::iter::repeat_n(*member, missing));
    for (cell, member) in free.into_iter().zip(receivers) {
        table.owners[cell] = Some(member);
    }
    table.into_assignments(order.len())
}

/// Adds the partitions that a member holds beyond its `quota` to `free`.
fn release_surplus(table: &Table, held: &[Vec<usize>], mut quota: usize, free: &mut Vec<usize>) {
    for cells in held {
        if cells.len() > quota {
            let partitions: Vec<i32> = cells.iter().map(|cell| table.partition(*cell)).collect();
            free.extend(hash_map_order(&partitions).into_iter().skip(quota).map(|index| cells[index]));
        }
        quota = quota.saturating_sub(cells.len());
    }
}
