//! The errors of share groups and their state. They carry Kafka's code and text, because brokers exchange them.

use std::borrow::Cow;

use kafka_protocol::error::ResponseError;

use crate::runtime::{StoreError, Unavailable};

/// Why an operation on share state fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StateError {
    pub error: ResponseError,
    pub message: Cow<'static, str>,
}

impl StateError {
    /// The error for a request without a response, which may still arrive and take effect later.
    pub(super) const NO_RESPONSE: StateError = StateError {
        error: ResponseError::CoordinatorNotAvailable,
        message: Cow::Borrowed("The share coordinator has not responded."),
    };

    pub fn new(error: ResponseError, message: impl Into<Cow<'static, str>>) -> StateError {
        StateError { error, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> StateError {
        StateError::new(ResponseError::InvalidRequest, message)
    }

    /// Whether the coordinator was unavailable, as opposed to having rejected the operation.
    pub fn is_unavailable(&self) -> bool {
        use ResponseError::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
        matches!(self.error, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
    }
}

/// Kafka's default message for an error code.
pub fn standard_message(error: ResponseError) -> &'static str {
    match error {
        ResponseError::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        ResponseError::LeaderNotAvailable => {
            "There is no leader for this topic-partition as we are in the middle of a leadership election."
        }
        ResponseError::NotLeaderOrFollower => "The broker is not the current leader of the topic partition.",
        ResponseError::CoordinatorLoadInProgress => {
            "The coordinator is loading and hence can't process requests."
        }
        ResponseError::CoordinatorNotAvailable => "The coordinator is not available.",
        ResponseError::NotCoordinator => "This is not the correct coordinator.",
        ResponseError::InvalidGroupId => "The group id is invalid.",
        ResponseError::TopicAuthorizationFailed => "Topic authorization failed.",
        ResponseError::GroupAuthorizationFailed => "Group authorization failed.",
        ResponseError::ClusterAuthorizationFailed => "Cluster authorization failed.",
        ResponseError::UnsupportedVersion => "The version of API is not supported.",
        ResponseError::NonEmptyGroup => "The group is not empty.",
        ResponseError::GroupIdNotFound => "The group id does not exist.",
        ResponseError::FencedLeaderEpoch => {
            "The leader epoch in the request is older than the epoch on the broker."
        }
        ResponseError::FencedStateEpoch => {
            "The coordinator rejected the request because the state epoch did not match."
        }
        _ => "The server experienced an unexpected error when processing the request.",
    }
}

impl From<ResponseError> for StateError {
    fn from(error: ResponseError) -> StateError {
        StateError::new(error, standard_message(error))
    }
}

impl From<Unavailable> for StateError {
    fn from(error: Unavailable) -> StateError {
        StateError::from(match error {
            Unavailable::Loading => ResponseError::CoordinatorLoadInProgress,
            Unavailable::NotCoordinator => ResponseError::NotCoordinator,
            Unavailable::NotAvailable => ResponseError::CoordinatorNotAvailable,
        })
    }
}

impl From<StoreError> for StateError {
    fn from(error: StoreError) -> StateError {
        match error {
            StoreError::TooLarge => StateError::new(ResponseError::UnknownServerError, error.to_string()),
            StoreError::Deleted => ResponseError::CoordinatorNotAvailable.into(),
            _ => ResponseError::NotCoordinator.into(),
        }
    }
}
