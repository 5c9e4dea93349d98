//! The guarantee of acknowledged DeleteRecords requests for one partition.
//!
//! Deleted records never reappear, with Kafka's one exception: the leader does not wait for an eligible
//! leader replica whose broker it sees as fenced. The guarantee ends only if such a replica is elected before
//! it has rejoined the ISR.

use std::collections::{BTreeMap, BTreeSet};

use crate::control::State;

/// The acknowledged deletions of one partition.
#[derive(Clone, Debug, Default)]
pub struct Deletions {
    /// By leader epoch: the leader, and the ELR members that were fenced at some time in it.
    epochs: BTreeMap<i32, (i32, BTreeSet<i32>)>,
    /// The acknowledged log start offsets, each with the replicas that may not have applied it.
    acknowledged: Vec<(i64, BTreeSet<i32>)>,
}

impl Deletions {
    /// The guaranteed log start offset.
    pub fn log_start(&self) -> i64 {
        self.acknowledged.iter().map(|(offset, _)| *offset).max().unwrap_or(0)
    }

    /// Records a new partition state from the control plane.
    pub fn observe(&mut self, state: &State, is_live: impl Fn(i32) -> bool) {
        let (_, fenced) = self.epochs.entry(state.leader_epoch).or_insert((state.leader, BTreeSet::new()));
        fenced.extend(state.elr.iter().filter(|id| !is_live(**id)));
        self.acknowledged.retain_mut(|(_, exempt)| {
            let holds = !exempt.contains(&state.leader);
            exempt.retain(|id| !state.isr.contains(id));
            holds
        });
    }

    /// Records that `broker` acknowledged a request that was sent when it knew `epoch`. Its metadata may lag,
    /// so it may have seen any state since then, and may have been replaced as the leader.
    pub fn acknowledge(&mut self, offset: i64, broker: i32, epoch: i32) {
        let mut exempt = BTreeSet::new();
        for (_, (leader, fenced)) in self.epochs.range(epoch..) {
            if exempt.contains(leader) {
                return;
            }
            exempt.extend(fenced.iter().filter(|_| *leader == broker));
        }
        self.acknowledged.push((offset, exempt));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The leader, the ISR and the ELR.
    type Epoch = (i32, &'static [i32], &'static [i32]);

    /// Broker 1 acknowledges a deletion between `before` and `after`. Broker 2 is fenced.
    fn promised(before: &[Epoch], after: &[Epoch]) -> i64 {
        let mut deletions = Deletions::default();
        for (leader_epoch, (leader, isr, elr)) in (0..).zip(before.iter().chain(after)) {
            let state = State {
                leader: *leader,
                leader_epoch,
                isr: isr.to_vec(),
                elr: elr.to_vec(),
                ..State::default()
            };
            deletions.observe(&state, |id| id != 2);
            if leader_epoch as usize == before.len() - 1 {
                deletions.acknowledge(7, 1, 0);
            }
        }
        deletions.log_start()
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
