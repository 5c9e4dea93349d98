//! Why a share partition refuses a fetch or an acknowledgement, with the code and text that Kafka uses.

use std::borrow::Cow;

use kafka_protocol::error::ResponseError;
use thalweg_coordinator::share_state::StateError;
use thalweg_engine_core::error::ReadError;

/// The error code and message of a failed fetch or acknowledgement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub error: ResponseError,
    pub message: Option<Cow<'static, str>>,
}

impl Failure {
    pub(crate) const fn new(error: ResponseError, message: &'static str) -> Failure {
        Failure { error, message: Some(Cow::Borrowed(message)) }
    }
}

impl From<ResponseError> for Failure {
    fn from(error: ResponseError) -> Failure {
        Failure { error, message: None }
    }
}

impl From<StateError> for Failure {
    fn from(StateError { error, message }: StateError) -> Failure {
        use ResponseError::*;
        let error = match error {
            NotCoordinator | CoordinatorNotAvailable | CoordinatorLoadInProgress => CoordinatorNotAvailable,
            GroupIdNotFound | UnknownTopicOrPartition => error,
            FencedLeaderEpoch | FencedStateEpoch => NotLeaderOrFollower,
            _ => UnknownServerError,
        };
        Failure { error, message: Some(message) }
    }
}

impl From<&ReadError> for Failure {
    fn from(error: &ReadError) -> Failure {
        Failure::from(match error {
            ReadError::OutOfRange { .. } => ResponseError::OffsetOutOfRange,
            ReadError::Io(_) | ReadError::NoMemory { .. } => ResponseError::KafkaStorageError,
            ReadError::Corrupt(_) => ResponseError::CorruptMessage,
            ReadError::Removed => ResponseError::UnknownTopicOrPartition,
        })
    }
}
