//! The guarantee of acknowledged DeleteRecords requests for one partition.
//!
//! Deleted records never reappear, with two exceptions that Kafka has too:
//! - The leader does not wait for an eligible leader replica whose broker it sees as fenced. The guarantee ends only if such a
//!   replica is elected before it has rejoined the ISR.
//! - The leader does not wait for `min.insync.replicas`. The guarantee ends with the disks of all replicas that have been in
//!   the ISR since.
//!
//! With `durability=os`, a power loss may end a log below its start. If that replica leads, those offsets are assigned again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::control::State;

/// The acknowledged deletions of one partition.
#[derive(Clone, Debug, Default)]
pub struct Deletions {
    /// By leader epoch: the leader, and the ELR members that were fenced at some time in it.
    epochs: BTreeMap<i32, (i32, BTreeSet<i32>)>,
    isr: BTreeSet<i32>,
    acknowledged: Vec<Deletion>,
    /// The replicas whose logs a power loss has ended below their start, and that have not caught up.
    fallen: BTreeSet<i32>,
}

#[derive(Clone, Debug)]
struct Deletion {
    log_start: i64,
    /// The ELR members that may not have applied it.
    exempt: BTreeSet<i32>,
    /// The replicas that must have stored it.
    holders: BTreeSet<i32>,
}

impl Deletions {
    /// The guaranteed log start offset.
    pub fn log_start(&self) -> i64 {
        self.acknowledged.iter().map(|deletion| deletion.log_start).max().unwrap_or(0)
    }

    /// Records a new partition state from the control plane.
    pub fn observe(&mut self, state: &State, is_live: impl Fn(i32) -> bool) {
        let (_, fenced) = self.epochs.entry(state.leader_epoch).or_insert((state.leader, BTreeSet::new()));
        fenced.extend(state.elr.iter().filter(|id| !is_live(**id)));
        let before = std::mem::replace(&mut self.isr, state.isr.iter().copied().collect());
        self.acknowledged.retain_mut(|Deletion { exempt, holders, .. }| {
            let holds = !exempt.contains(&state.leader);
            exempt.retain(|id| !state.isr.contains(id));
            // The leader that enters an empty ISR may have lost its log, and only hand over.
            holders.extend(self.isr.difference(&before).filter(|id| **id != state.leader));
            holders.retain(|id| state.replicas.contains(id));
            holds
        });
    }

    /// Records that `broker` acknowledged a request that was sent when it knew `epoch`. Its metadata may lag,
    /// so it may have seen any state since then, and may have been replaced as the leader.
    pub fn acknowledge(&mut self, log_start: i64, broker: i32, epoch: i32) {
        let mut exempt = BTreeSet::new();
        for (_, (leader, fenced)) in self.epochs.range(epoch..) {
            if exempt.contains(leader) {
                return;
            }
            exempt.extend(fenced.iter().filter(|_| *leader == broker));
        }
        let holders = self.isr.iter().copied().chain([broker]).collect();
        self.acknowledged.push(Deletion { log_start, exempt, holders });
    }

    /// Whether a power loss may explain that the replica on `broker` starts too early. If it leads, the guarantee ends there.
    pub fn has_fallen(&mut self, broker: i32, log: Range<i64>, is_leader: bool) -> bool {
        if log.start >= self.log_start() {
            self.fallen.remove(&broker);
        } else if log.is_empty() {
            self.fallen.insert(broker);
        }
        let has_fallen = self.fallen.contains(&broker);
        if has_fallen && is_leader {
            self.acknowledged.iter_mut().for_each(|it| it.log_start = it.log_start.min(log.start));
        }
        has_fallen
    }

    /// Records that `broker` has lost its copy of the partition.
    pub fn lose_disk(&mut self, broker: i32) {
        self.acknowledged
            .retain_mut(|deletion| !deletion.holders.remove(&broker) || !deletion.holders.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The leader, the ISR and the ELR.
    type Epoch = (i32, &'static [i32], &'static [i32]);

    /// Broker 1 acknowledges a deletion between `before` and `after`. Broker 2 is fenced.
    fn deletions(before: &[Epoch], after: &[Epoch]) -> Deletions {
        let mut deletions = Deletions::default();
        for (leader_epoch, (leader, isr, elr)) in (0..).zip(before.iter().chain(after)) {
            let state = State {
                leader: *leader,
                leader_epoch,
                isr: isr.to_vec(),
                elr: elr.to_vec(),
                replicas: vec![1, 2, 3],
                ..State::default()
            };
            deletions.observe(&state, |id| id != 2);
            if leader_epoch as usize == before.len() - 1 {
                deletions.acknowledge(7, 1, 0);
            }
        }
        deletions
    }

    fn promised(before: &[Epoch], after: &[Epoch]) -> i64 {
        deletions(before, after).log_start()
    }

    #[test]
    fn a_deletion_is_lost_only_with_the_disks_of_all_isr_members() {
        let without_leaders_disk = |before, after| {
            let mut deletions = deletions(before, after);
            deletions.lose_disk(1);
            deletions.log_start()
        };
        let (alone, both): (&[Epoch], &[Epoch]) = (&[(1, &[1], &[])], &[(1, &[1, 3], &[])]);
        assert_eq!(without_leaders_disk(both, alone), 7);
        assert_eq!(without_leaders_disk(alone, both), 7);
        assert_eq!(without_leaders_disk(alone, alone), 0);
    }

    #[test]
    fn only_the_election_of_a_fenced_elr_member_can_undo_a_deletion() {
        let alone: Epoch = (1, &[1], &[2, 3]);
        assert_eq!(promised(&[alone], &[]), 7);
        assert_eq!(promised(&[alone], &[(3, &[3], &[2])]), 7);
        assert_eq!(promised(&[alone], &[(1, &[1, 2], &[]), (2, &[2], &[1])]), 7);
        assert_eq!(promised(&[(1, &[1, 2], &[]), (2, &[2], &[1])], &[]), 7);
        assert_eq!(promised(&[alone], &[(2, &[2], &[3])]), 0);
        assert_eq!(promised(&[alone, (2, &[2], &[3])], &[]), 0);
    }
}
