//! Whether a partition could span more racks.

use std::collections::{BTreeMap, BTreeSet};

/// The racks of the brokers that have one. Any other broker counts as a rack of its own.
pub struct Racks<'a> {
    by_broker: BTreeMap<i32, &'a str>,
    /// How many racks can hold replicas.
    usable: usize,
}

impl<'a> Racks<'a> {
    /// From each broker's id and rack, and whether it can hold replicas.
    pub fn new(brokers: impl Iterator<Item = (i32, Option<&'a str>, bool)>) -> Racks<'a> {
        let known = Vec::from_iter(brokers.filter_map(|(id, rack, is_usable)| Some((id, rack?, is_usable))));
        let usable = known.iter().filter(|(_, _, is_usable)| *is_usable).map(|(_, rack, _)| rack);
        Racks {
            usable: BTreeSet::from_iter(usable).len(),
            by_broker: known.iter().map(|(id, rack, _)| (*id, *rack)).collect(),
        }
    }

    pub fn span(&self, replicas: &[i32]) -> usize {
        let rack = |id: i32| self.by_broker.get(&id).ok_or(id);
        let is_first = |at: &usize| replicas[..*at].iter().all(|id| rack(*id) != rack(replicas[*at]));
        (0..replicas.len()).filter(is_first).count()
    }

    pub fn is_narrow(&self, replicas: &[i32]) -> bool {
        self.span(replicas) < self.usable.min(replicas.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_narrow_only_if_a_usable_rack_is_unused_and_another_is_used_twice() {
        let brokers = [(1, "a", true), (2, "a", true), (3, "b", true), (4, "c", false)];
        let racks = Racks::new(brokers.into_iter().map(|(id, rack, is_usable)| (id, Some(rack), is_usable)));
        assert!(racks.is_narrow(&[1, 2]));
        assert!(
            [&[1][..], &[1, 3], &[1, 2, 3], &[1, 2, 9]].iter().all(|replicas| !racks.is_narrow(replicas))
        );
    }
}
