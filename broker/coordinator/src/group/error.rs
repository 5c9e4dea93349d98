//! The errors of group requests. The server maps them to Kafka's error codes.

use crate::runtime::{StoreError, Unavailable};

/// Why a group request fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    #[error("the group id is invalid")]
    InvalidGroupId,
    #[error(
        "the session timeout is not between group.min.session.timeout.ms and group.max.session.timeout.ms"
    )]
    InvalidSessionTimeout,
    #[error("the coordinator is loading the group")]
    Loading,
    #[error("the coordinator is not available")]
    NotAvailable,
    #[error("this broker is not the coordinator of the group")]
    NotCoordinator,
    #[error("the member id is unknown")]
    UnknownMember,
    #[error("the member is fenced by another one with the same group.instance.id")]
    FencedInstance,
    #[error("the generation is not the group's current generation")]
    IllegalGeneration,
    #[error("the member's protocols are incompatible with those of the group")]
    InconsistentProtocol,
    #[error("the group is rebalancing")]
    Rebalance,
    #[error("the member must rejoin with the assigned member id")]
    MemberIdRequired,
    #[error("the group has reached its maximum size")]
    Full,
    #[error("the group is not empty")]
    NonEmpty,
    #[error("the group does not exist")]
    NotFound,
    #[error("the group is subscribed to the topic")]
    Subscribed,
    #[error("the record is too large for the offsets topic")]
    RecordTooLarge,
    #[error("the producer's transaction has ended")]
    TransactionEnded,
    #[error("the member epoch is fenced; the member must give up its partitions and rejoin")]
    FencedMemberEpoch,
    #[error("the member epoch is stale")]
    StaleMemberEpoch,
    #[error("another member still uses the group.instance.id")]
    UnreleasedInstance,
    #[error("the assignor is not in group.consumer.assignors")]
    UnsupportedAssignor,
    #[error("the regular expression is invalid")]
    InvalidRegex,
    #[error("the request is invalid")]
    InvalidRequest,
    #[error("the request version or the feature is not supported")]
    UnsupportedVersion,
    #[error("the client may not describe a topic")]
    TopicAuthorization,
    #[error("the coordinator failed to handle the request")]
    Internal,
}

/// An error with the message that its response carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub error: GroupError,
    pub message: Option<String>,
}

impl GroupError {
    pub fn with(self, message: impl Into<String>) -> Refusal {
        Refusal { error: self, message: Some(message.into()) }
    }
}

impl<E: Into<GroupError>> From<E> for Refusal {
    fn from(error: E) -> Refusal {
        Refusal { error: error.into(), message: None }
    }
}

impl From<StoreError> for GroupError {
    fn from(error: StoreError) -> GroupError {
        match error {
            StoreError::TooLarge => GroupError::RecordTooLarge,
            StoreError::Deleted => GroupError::NotAvailable,
            StoreError::Storage => GroupError::NotCoordinator,
            StoreError::Rejected => GroupError::TransactionEnded,
        }
    }
}

impl From<Unavailable> for GroupError {
    fn from(error: Unavailable) -> GroupError {
        match error {
            Unavailable::Loading => GroupError::Loading,
            Unavailable::NotCoordinator => GroupError::NotCoordinator,
            Unavailable::NotAvailable => GroupError::NotAvailable,
        }
    }
}
