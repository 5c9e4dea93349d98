//! The errors that every change of the metadata can have.

use kafka_protocol::error::ResponseError;
use uuid::Uuid;

/// Why a metadata change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The change cannot be written to the metadata log.
    #[error("the metadata log cannot be written: {0}")]
    Storage(String),
    #[error("the server is shutting down")]
    Closing,
    /// Only the controller can make the change, and this broker is not the controller.
    #[error("This is not the correct controller for this cluster.")]
    NotController,
    /// The client has exceeded its controller mutation quota.
    #[error("The throttling quota has been exceeded.")]
    Throttled,
    /// Storing the change would make the metadata log impossible to replay.
    #[error("the change is inconsistent with the current metadata: {0}")]
    Contradiction(#[from] Contradiction),
}

impl ChangeError {
    /// Kafka's error code. KAFKA_STORAGE_ERROR applies only to partitions: if a controller cannot store a
    /// change, the request times out.
    pub fn code(&self) -> ResponseError {
        match self {
            ChangeError::Storage(_) => ResponseError::RequestTimedOut,
            ChangeError::Contradiction(_) => ResponseError::UnknownServerError,
            ChangeError::Closing | ChangeError::NotController => ResponseError::NotController,
            ChangeError::Throttled => ResponseError::ThrottlingQuotaExceeded,
        }
    }
}

/// A record that is inconsistent with those before it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Contradiction {
    #[error("topic {name} ({id}) is created twice")]
    TopicTwice { name: String, id: Uuid },
    #[error("topic {id} does not exist")]
    NoTopic { id: Uuid },
    #[error("partition {index} of topic {name} is out of order: the topic has {count} partitions")]
    PartitionOrder { name: String, index: i32, count: usize },
    #[error("partition {index} of topic {name} does not exist")]
    NoPartition { name: String, index: i32 },
    #[error("broker {id} is not registered")]
    NoBroker { id: i32 },
    #[error("broker {id} is registered with epoch {registered}, not {epoch}")]
    BrokerEpoch { id: i32, epoch: i64, registered: i64 },
    #[error("topic {name} does not exist")]
    NoTopicNamed { name: String },
    #[error("the field {field} has a value that this version does not know")]
    UnknownValue { field: &'static str },
    #[error("the next producer id decreases from {from} to {to}")]
    ProducerIds { from: i64, to: i64 },
}

/// Why there is no response from the controller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// The request may or may not have been carried out.
    #[error("The active controller did not respond in time: {0}")]
    TimedOut(String),
    #[error("Too many requests on this broker are waiting for the active controller. Retry later.")]
    Busy,
    #[error("The broker is shutting down.")]
    Closing,
    #[error("The active controller does not support this version of the request.")]
    UnsupportedVersion,
    #[error("The broker failed to forward the request to the active controller: {0}")]
    Failed(String),
}

impl ForwardError {
    /// Kafka's error code.
    pub fn code(&self) -> ResponseError {
        match self {
            ForwardError::TimedOut(_) | ForwardError::Busy | ForwardError::Closing => {
                ResponseError::RequestTimedOut
            }
            ForwardError::UnsupportedVersion => ResponseError::UnsupportedVersion,
            ForwardError::Failed(_) => ResponseError::UnknownServerError,
        }
    }
}
