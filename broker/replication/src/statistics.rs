//! Metrics about the replicas of one shard. No replication decision depends on them.

use std::ops::AddAssign;

use thalweg_metadata::{IsrOutcome, IsrProposal};

/// The state of a replica that has a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReplicaStatus {
    /// The controller has not assigned a role to the replica.
    #[default]
    Unassigned,
    /// The replica's log directory has failed, or it could not take its role.
    Offline,
    /// `lag`: how many records the follower was behind the leader's high watermark at the last response; 0
    /// before the first.
    Follower {
        lag: u64,
    },
    Leader(LeaderStatus),
}

/// A partition as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderStatus {
    /// The number of replicas, excluding those that a reassignment is adding.
    pub replication_factor: usize,
    pub isr_size: usize,
    pub is_reassigning: bool,
}

/// A partition's reassignment, as the controller has sent it with a role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reassigning {
    pub(crate) is_ongoing: bool,
    /// How many replicas the reassignment adds.
    pub(crate) adding: usize,
}

impl Reassigning {
    pub fn of(adding: &[i32], removing: &[i32]) -> Reassigning {
        Reassigning { is_ongoing: !(adding.is_empty() && removing.is_empty()), adding: adding.len() }
    }
}

/// Replication counters since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicationTotals {
    /// ISR changes that this broker has proposed and the controller has accepted. As in Kafka, those that the controller makes
    /// itself, when a broker stops or is fenced, are not counted.
    pub isr_expands: u64,
    pub isr_shrinks: u64,
    pub failed_isr_updates: u64,
    /// Record bytes that the replica fetchers have received.
    pub fetched_bytes: u64,
}

impl ReplicationTotals {
    /// The counts for one response to a proposal that was to replace an ISR of `isr_size` members.
    pub(crate) fn of_proposal(
        isr_size: usize,
        proposal: &IsrProposal,
        outcome: &IsrOutcome,
    ) -> ReplicationTotals {
        let is_accepted = matches!(outcome, IsrOutcome::Current(isr, _) if isr.len() == proposal.isr.len());
        ReplicationTotals {
            isr_expands: u64::from(is_accepted && proposal.isr.len() > isr_size),
            isr_shrinks: u64::from(is_accepted && proposal.isr.len() < isr_size),
            failed_isr_updates: u64::from(!is_accepted),
            fetched_bytes: 0,
        }
    }
}

impl AddAssign for ReplicationTotals {
    fn add_assign(&mut self, more: ReplicationTotals) {
        self.isr_expands += more.isr_expands;
        self.isr_shrinks += more.isr_shrinks;
        self.failed_isr_updates += more.failed_isr_updates;
        self.fetched_bytes += more.fetched_bytes;
    }
}
