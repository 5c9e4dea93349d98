//! What a leader does with a KRaft controller's answer to an ISR proposal. Pure.

use std::time::Duration;

use thalweg_engine::canary::Canary;
use thalweg_metadata::{IsrOutcome, IsrProposal};

use crate::bounds::{PROPOSAL_BACKOFF, STALE_PROPOSAL_BACKOFF};

/// See the module. The proposed members count for the high watermark until the proposal is withdrawn or its record arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// The controller has written the change to the metadata log.
    AwaitRecord,
    /// It is not known whether the change was made. The leader asks again after this backoff, unless the log has told by then.
    Repeat(Duration),
    /// The partition is still in the state on which the proposal is based.
    Withdraw,
}

impl Step {
    pub(crate) fn after(outcome: &IsrOutcome, proposal: &IsrProposal) -> Step {
        match outcome {
            IsrOutcome::Current(_, partition_epoch) if *partition_epoch > proposal.partition_epoch => {
                Step::AwaitRecord
            }
            IsrOutcome::Current(..) | IsrOutcome::NotAttempted => Step::Withdraw,
            IsrOutcome::Stale | IsrOutcome::Failed if Canary::UnclearProposalForgotten.is_active() => {
                Step::Withdraw
            }
            // The repetition of a proposal that has succeeded is stale too (KAFKA-14144).
            IsrOutcome::Stale => Step::Repeat(STALE_PROPOSAL_BACKOFF),
            IsrOutcome::Failed => Step::Repeat(PROPOSAL_BACKOFF),
        }
    }
}
