//! The types of leader elections and partition reassignments.

use kafka_protocol::error::ResponseError;

/// A topic's name and a partition index.
pub type PartitionName = (String, i32);

/// The outcome of the leader election of one partition.
pub type ElectionResult = (PartitionName, Result<(), ResponseError>);

/// A partition and its target replicas. `None` cancels its reassignment.
pub type ReassignmentTarget = (PartitionName, Option<Vec<i32>>);

/// The type of a leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    Preferred,
    /// Elects any replica if no in-sync one can lead. Records may be lost.
    Unclean,
}

impl Election {
    /// The error if no replica can be elected.
    pub fn refusal(self) -> ResponseError {
        match self {
            Election::Preferred => ResponseError::PreferredLeaderNotAvailable,
            Election::Unclean => ResponseError::EligibleLeadersNotAvailable,
        }
    }
}

/// A reassignment in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    pub partition: PartitionName,
    /// The old and the new replicas together.
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

/// Why a reassignment is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReassignmentError {
    Unknown,
    /// There is no reassignment to cancel.
    NotInProgress,
    /// Some of the new replicas are not live brokers.
    NotAlive {
        adding: Vec<i32>,
        live: Vec<i32>,
    },
    /// None of the resulting replicas has the partition's records.
    NoLeader,
    /// The change could not be stored. The request may be retried.
    NotStored,
}
