//! How a leader handles a KRaft controller's response to an ISR proposal. Pure.

use std::time::Duration;

use thalweg_metadata::{IsrOutcome, IsrProposal};

use crate::bounds::{PROPOSAL_BACKOFF, STALE_PROPOSAL_BACKOFF};
use crate::canary::Canary;

/// The leader's next step after an AlterPartition response. The proposed members count for the high watermark
/// until the proposal is withdrawn or its metadata record arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// The controller has written the change to the metadata log.
    AwaitRecord,
    /// The outcome is unknown. The leader retries after this backoff, unless the metadata log has a later
    /// state by then.
    Repeat(Duration),
    /// The change was not made: the partition is still in the state on which the proposal is based.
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
            // A retry of a proposal that has succeeded is rejected as stale too (KAFKA-14144).
            IsrOutcome::Stale => Step::Repeat(STALE_PROPOSAL_BACKOFF),
            IsrOutcome::Failed => Step::Repeat(PROPOSAL_BACKOFF),
        }
    }
}
