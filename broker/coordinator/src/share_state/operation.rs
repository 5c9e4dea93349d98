//! The operations of the share coordinator, and their results.

use super::batch::StateBatch;
use super::error::StateError;

/// The delivery complete count of a share partition that has never reported one.
pub(super) const UNSET: i32 = -1;

/// An operation on one share partition. Each corresponds to one of the share state APIs (keys 83 to 87).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Creates the state, or replaces it with an empty one.
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    /// Returns the state, and fences the leaders of lower epochs.
    Read {
        leader_epoch: i32,
    },
    Write(StateUpdate),
    Delete,
    ReadSummary,
}

/// The result of an [`Operation`]. Fields that the operation does not return are zero or empty.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Outcome {
    pub summary: Summary,
    pub batches: Vec<StateBatch>,
}

/// Changes to merge into the stored state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateUpdate {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// The new start offset. The stored one never decreases.
    pub start_offset: i64,
    /// The number of records from `start_offset` on that are acknowledged or archived.
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
}

/// The stored state from which the leader of a share partition starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredState {
    pub state_epoch: i32,
    /// The start offset, or -1 until a leader has stored one.
    pub start_offset: i64,
    /// The state batches, ascending and disjoint.
    pub batches: Vec<StateBatch>,
}

/// The state without its ranges.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub delivery_complete_count: i32,
}

impl Summary {
    /// The summary of a share partition without state.
    pub const ABSENT: Summary =
        Summary { state_epoch: 0, leader_epoch: 0, start_offset: -1, delivery_complete_count: UNSET };

    /// Whether enough is stored to compute the lag.
    pub fn has_lag(&self) -> bool {
        self.start_offset != -1 && self.delivery_complete_count != UNSET
    }

    /// The number of records below `end_offset` that are still to be processed.
    pub fn lag(&self, end_offset: i64) -> i64 {
        end_offset.saturating_sub(self.start_offset).saturating_sub(i64::from(self.delivery_complete_count))
    }
}

impl Operation {
    /// Validates the operation without the stored state.
    pub(super) fn validate(&self, partition: i32) -> Result<(), StateError> {
        let (leader_epoch, state_epoch, batches) = match self {
            Operation::Initialize { state_epoch, .. } => (0, *state_epoch, &[][..]),
            Operation::Read { leader_epoch } => (*leader_epoch, 0, &[][..]),
            Operation::Write(update) => (update.leader_epoch, update.state_epoch, &update.batches[..]),
            Operation::Delete | Operation::ReadSummary => (0, 0, &[][..]),
        };
        Err(StateError::invalid(match () {
            () if partition < 0 => "The partition id cannot be a negative number.",
            () if leader_epoch < 0 => "The leader epoch cannot be a negative number.",
            () if state_epoch < 0 => "The state epoch cannot be a negative number.",
            () if !batches.iter().all(StateBatch::is_valid) => {
                "A state batch has an invalid range of offsets."
            }
            () => return Ok(()),
        }))
    }

    /// Merges `other` into this operation, if both are writes with the same epochs. Returns whether it was merged.
    pub(super) fn absorb(&mut self, other: &Operation) -> bool {
        let (Operation::Write(ours), Operation::Write(theirs)) = (self, other) else { return false };
        if (ours.state_epoch, ours.leader_epoch) != (theirs.state_epoch, theirs.leader_epoch) {
            return false;
        }
        (ours.start_offset, ours.delivery_complete_count) = ours.progress().max(theirs.progress());
        ours.batches.extend(&theirs.batches);
        true
    }
}

impl StateUpdate {
    /// The start offset and the delivery complete count. Of two such pairs, the greater one is the more recent.
    pub(super) fn progress(&self) -> (i64, i32) {
        (self.start_offset, self.delivery_complete_count)
    }
}
