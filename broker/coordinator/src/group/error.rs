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
