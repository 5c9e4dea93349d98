//! Why a remote read has failed. No failure means that an offset is out of range.

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::error::ReadError;
use uuid::Uuid;

use crate::layout::ObjectError;
use crate::segment::RemoteSegment;

/// The failure of a remote read or lookup.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RemoteError {
    #[error("the list of remote segments cannot be read: {0}")]
    ListUnavailable(String),
    #[error(
        "no remote segment of this log's history has offset {0}. If it is lost, skip it with kafka-delete-records.sh"
    )]
    NoSegment(i64),
    /// The store has failed, or the local log, in which the read has gone on.
    #[error("{0}")]
    Failed(String),
    #[error(
        "the store returned invalid data for remote segment {start_offset:020} ({uuid}): {what}. If this repeats, the object \
         is damaged: restore it, or skip it with kafka-delete-records.sh"
    )]
    Damaged { start_offset: i64, uuid: Uuid, what: String },
}

/// What a client learns of a [`RemoteError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unavailable {
    /// The list of remote segments is not loaded.
    List,
    Records,
}

impl Unavailable {
    /// Kafka's error code. Clients retry after both, and neither makes them reset their offset.
    pub fn code(self) -> ResponseError {
        match self {
            Unavailable::List => ResponseError::ReplicaNotAvailable,
            Unavailable::Records => ResponseError::UnknownServerError,
        }
    }
}

impl RemoteError {
    pub fn cause(&self) -> Unavailable {
        if matches!(self, RemoteError::ListUnavailable(_)) { Unavailable::List } else { Unavailable::Records }
    }

    pub(super) fn damaged(segment: &RemoteSegment, what: impl ToString) -> RemoteError {
        RemoteError::Damaged {
            start_offset: segment.start_offset,
            uuid: segment.id.uuid,
            what: what.to_string(),
        }
    }
}

impl From<ObjectError> for RemoteError {
    fn from(error: ObjectError) -> RemoteError {
        RemoteError::Failed(error.to_string())
    }
}

impl From<ReadError> for RemoteError {
    fn from(error: ReadError) -> RemoteError {
        RemoteError::Failed(error.to_string())
    }
}
