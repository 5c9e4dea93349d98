//! The errors that every change of the metadata can have.

use kafka_protocol::error::ResponseError;
use uuid::Uuid;

/// Why nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The metadata log cannot take the change.
    #[error("the metadata log cannot be written: {0}")]
    Storage(String),
    #[error("the server is shutting down")]
    Closing,
    /// The client has exceeded its controller mutation quota.
    #[error("The throttling quota has been exceeded.")]
    Throttled,
    /// Storing it would make the metadata log impossible to replay.
    #[error("the change is inconsistent with the current metadata: {0}")]
    Contradiction(#[from] Contradiction),
}

impl ChangeError {
    /// Kafka's code.
    pub fn code(&self) -> ResponseError {
        match self {
            ChangeError::Storage(_) | ChangeError::Contradiction(_) => ResponseError::KafkaStorageError,
            ChangeError::Closing => ResponseError::NotController,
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
    #[error("the next producer id decreases from {from} to {to}")]
    ProducerIds { from: i64, to: i64 },
}
