//! The types of leader elections, partition reassignments and the unregistration of brokers.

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
    /// Some of the new replicas are neither live brokers nor members that are down.
    NotAlive {
        adding: Vec<i32>,
        live: Vec<i32>,
    },
    /// None of the replicas that would remain has the partition's records.
    NoLeader {
        remaining: Vec<i32>,
    },
    /// The change could not be stored. The request may be retried.
    NotStored,
}

/// Why a broker is not unregistered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnregistrationError {
    #[error("Broker ID {0} is not currently registered")]
    NotRegistered(i32),
    #[error(
        "Broker {0} is running and holds replicas. Move them with `thalweg decommission {0}`, which also unregisters it."
    )]
    InUse(i32),
    #[error("Failed to store the unregistration: {0}. Retry the request.")]
    NotStored(String),
}

impl UnregistrationError {
    /// Kafka's error code.
    pub fn code(&self) -> ResponseError {
        match self {
            UnregistrationError::NotRegistered(_) => ResponseError::BrokerIdNotRegistered,
            UnregistrationError::InUse(_) => ResponseError::InvalidRequest,
            UnregistrationError::NotStored(_) => ResponseError::RequestTimedOut,
        }
    }
}
