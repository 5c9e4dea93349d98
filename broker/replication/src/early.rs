//! Early replication: when followers may fetch a batch that the leader has not committed yet, and the rules
//! that keep this safe across a leader restart. Pure.
//!
//! The leader can lose such a batch in a crash. If it then kept leading in the same epoch, it would assign
//! the batch's offsets again, and no truncation would ever remove the follower's copy. Kafka 3.2.0's
//! controller does keep the epoch if the restart coincides with a controller failover. These rules do not
//! rely on the controller:
//!
//! 1. A restarted broker refuses to lead in the last epoch of its log. The log guarantees that this is the
//!    epoch of any batch that was replicated early and lost. The controller elects another ISR member, as it
//!    would have if it had detected the restart. If no other member is alive, the replica stays stopped
//!    without an error until the controller removes them from the ISR, which bumps the epoch.
//! 2. The only member of an ISR does not refuse, because no replica could replace it. So a leader that may be
//!    the only member does not replicate early, and it proposes such an ISR only after it has committed every
//!    batch that followers could fetch.
//!
//! A KRaft controller shrinks the ISR within an epoch, which defeats rule 2. Under KRaft, a restarted broker
//! therefore refuses every epoch that began before its registration, regardless of the ISR, and the refusal
//! bumps the epoch (`replica_manager/metadata_role.rs`).

use std::cell::Cell;

use thalweg_metadata::IsrProposal;

use crate::canary::Canary;
use crate::leadership::Assignment;

/// The early replication state of one replica. It is kept across role changes.
pub(crate) struct EarlyReplication {
    /// The log's last epoch when this process opened it. Cleared once this process has led in that epoch.
    inherited_epoch: Cell<Option<i32>>,
    /// The leader epoch and partition epoch of the last proposal to shrink the ISR to just the leader.
    /// Regardless of the response, a duplicate of that request may take effect until the partition has a
    /// later state.
    sole_isr_proposal: Cell<(i32, i32)>,
}

impl EarlyReplication {
    /// `last_epoch` is the log's last leader epoch before the replica takes its first role in this process.
    pub(crate) fn new(last_epoch: i32) -> EarlyReplication {
        EarlyReplication {
            inherited_epoch: Cell::new(Some(last_epoch)),
            sole_isr_proposal: Cell::new((-1, -1)),
        }
    }

    /// Whether this broker must refuse to be the leader of `assignment`.
    pub(crate) fn needs_new_epoch(&self, assignment: &Assignment) -> bool {
        self.inherited_epoch.get() == Some(assignment.leader_epoch)
            && assignment.isr.len() > 1
            && !Canary::RestartedLeaderKeepsEpoch.is_active()
    }

    /// Records that this broker has become the leader, so that it does not refuse this epoch later, when the ISR grows.
    pub(crate) fn note_leadership(&self, leader_epoch: i32) {
        self.inherited_epoch.set(self.inherited_epoch.get().filter(|epoch| *epoch != leader_epoch));
    }

    pub(crate) fn note_proposal(&self, proposal: &IsrProposal) {
        if proposal.isr.len() == 1 {
            self.sole_isr_proposal.set((proposal.leader_epoch, proposal.partition_epoch));
        }
    }

    /// Whether the leader may replicate early. `assignment` is the state that the controller has confirmed.
    pub(crate) fn is_allowed(&self, assignment: &Assignment) -> bool {
        let is_current = (assignment.leader_epoch, assignment.partition_epoch) > self.sole_isr_proposal.get();
        is_current && assignment.isr.len() > 1 || Canary::SoleIsrMemberReplicatesEarly.is_active()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(leader_epoch: i32, partition_epoch: i32, isr: &[i32]) -> Assignment {
        Assignment { leader: 1, leader_epoch, partition_epoch, isr: isr.to_vec(), replicas: vec![1, 2, 3] }
    }

    fn proposal(isr: &[i32]) -> IsrProposal {
        IsrProposal {
            topic_id: uuid::Uuid::nil(),
            leader_epoch: 4,
            partition_epoch: 7,
            isr: isr.to_vec(),
            broker_epochs: Vec::new(),
        }
    }

    #[test]
    fn only_the_last_epoch_of_the_log_is_refused() {
        let early = EarlyReplication::new(4);
        assert_eq!(
            [3, 4, 5].map(|epoch| early.needs_new_epoch(&state(epoch, 7, &[1, 2]))),
            [false, true, false]
        );
        early.note_leadership(3);
        assert!(early.needs_new_epoch(&state(4, 7, &[1, 2])), "a delayed role changes nothing");
    }

    #[test]
    fn the_only_isr_member_keeps_its_epoch_also_after_the_isr_has_grown() {
        let early = EarlyReplication::new(4);
        assert!(!early.needs_new_epoch(&state(4, 7, &[1])));
        early.note_leadership(4);
        assert!(!early.needs_new_epoch(&state(4, 8, &[1, 2])));
    }

    #[test]
    fn a_leader_that_may_be_the_only_isr_member_does_not_replicate_early() {
        let early = EarlyReplication::new(-1);
        assert!(!early.is_allowed(&state(4, 6, &[1])));
        early.note_proposal(&proposal(&[1, 2]));
        assert!(early.is_allowed(&state(4, 7, &[1, 2, 3])));
        early.note_proposal(&proposal(&[1]));
        assert!(!early.is_allowed(&state(4, 7, &[1, 2, 3])), "the proposal may have succeeded");
        assert!(early.is_allowed(&state(4, 9, &[1, 2])));
        assert!(early.is_allowed(&state(5, 0, &[1, 2])));
    }
}
