//! Maps errors of the lower layers (engine, codecs, coordinators) to Kafka's error codes. Handlers and metadata
//! validation choose the codes for their own checks.
//!
//! Source: Kafka 3.2.0, `Errors.java`, `KafkaApis`, `ReplicaManager`. If several codes fit, the client's reaction
//! decides: a retriable code if waiting or a metadata refresh fixes the problem, and a fatal one if the client must
//! change its request.

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::error::{AppendError, ReadError, Rejection};
use thalweg_protocol::batch::Reject;

use thalweg_coordinator::group::{GroupError, Refusal};
use thalweg_coordinator::transaction::TransactionError;

/// The code of "no error".
pub(crate) const NONE: i16 = 0;

/// The error code for a malformed produced batch.
pub(crate) fn of_reject(reject: &Reject) -> ResponseError {
    match reject {
        Reject::Length { .. } | Reject::UnknownMagic { .. } | Reject::Crc { .. } => {
            ResponseError::CorruptMessage
        }
        Reject::ZstdTooEarly | Reject::UnknownCodec { .. } => ResponseError::UnsupportedCompressionType,
        Reject::TooLarge { .. } => ResponseError::MessageTooLarge,
        Reject::TimestampType => ResponseError::InvalidTimestamp,
        Reject::NoBatch { .. }
        | Reject::OldMagic { .. }
        | Reject::SeveralBatches
        | Reject::Trailing { .. }
        | Reject::BaseOffset { .. }
        | Reject::OffsetRange { .. }
        | Reject::Count { .. }
        | Reject::Sequence { .. }
        | Reject::Control => ResponseError::InvalidRecord,
    }
}

/// Kafka's message for NOT_CONTROLLER, in the responses that have one.
pub(crate) const NOT_CONTROLLER: &str = "This is not the correct controller for this cluster.";

/// The error code for a well-formed batch whose append failed.
pub(crate) fn of_append(error: &AppendError) -> ResponseError {
    match error {
        AppendError::Rejected(rejection) => of_rejection(rejection),
        AppendError::NoSpace { .. }
        | AppendError::Io(_)
        | AppendError::Fenced { .. }
        | AppendError::Corrupt(_) => ResponseError::KafkaStorageError,
        AppendError::Removed => ResponseError::UnknownTopicOrPartition,
        AppendError::Closing | AppendError::Following => ResponseError::NotLeaderOrFollower,
    }
}

fn of_rejection(rejection: &Rejection) -> ResponseError {
    match rejection {
        Rejection::TooLarge { .. } => ResponseError::MessageTooLarge,
        Rejection::Untimely { .. } => ResponseError::InvalidTimestamp,
        Rejection::OutOfOrderSequence { .. } => ResponseError::OutOfOrderSequenceNumber,
        Rejection::InvalidProducerEpoch { .. } => ResponseError::InvalidProducerEpoch,
        Rejection::CoordinatorFenced { .. } => ResponseError::TransactionCoordinatorFenced,
        Rejection::NotInTransaction { .. } | Rejection::NoTransaction { .. } => {
            ResponseError::InvalidTxnState
        }
        Rejection::WithoutKey { .. } | Rejection::Unreadable { .. } => ResponseError::InvalidRecord,
        Rejection::OffsetsExhausted => ResponseError::UnknownServerError,
    }
}

/// The error code for a failed read.
pub(crate) fn of_read(error: &ReadError) -> ResponseError {
    match error {
        ReadError::OutOfRange { .. } => ResponseError::OffsetOutOfRange,
        ReadError::Io(_) | ReadError::NoMemory { .. } => ResponseError::KafkaStorageError,
        ReadError::Corrupt(_) => ResponseError::CorruptMessage,
        ReadError::Removed => ResponseError::UnknownTopicOrPartition,
    }
}

/// The error code for an error of the group coordinator.
pub(crate) fn of_group(error: GroupError) -> ResponseError {
    match error {
        GroupError::InvalidGroupId => ResponseError::InvalidGroupId,
        GroupError::InvalidSessionTimeout => ResponseError::InvalidSessionTimeout,
        GroupError::Loading => ResponseError::CoordinatorLoadInProgress,
        GroupError::NotAvailable => ResponseError::CoordinatorNotAvailable,
        GroupError::NotCoordinator => ResponseError::NotCoordinator,
        GroupError::UnknownMember => ResponseError::UnknownMemberId,
        GroupError::FencedInstance => ResponseError::FencedInstanceId,
        GroupError::IllegalGeneration => ResponseError::IllegalGeneration,
        GroupError::InconsistentProtocol => ResponseError::InconsistentGroupProtocol,
        GroupError::Rebalance => ResponseError::RebalanceInProgress,
        GroupError::MemberIdRequired => ResponseError::MemberIdRequired,
        GroupError::Full => ResponseError::GroupMaxSizeReached,
        GroupError::NonEmpty => ResponseError::NonEmptyGroup,
        GroupError::NotFound => ResponseError::GroupIdNotFound,
        GroupError::Subscribed => ResponseError::GroupSubscribedToTopic,
        GroupError::RecordTooLarge | GroupError::Internal => ResponseError::UnknownServerError,
        GroupError::TransactionEnded => ResponseError::InvalidProducerEpoch,
        GroupError::FencedMemberEpoch => ResponseError::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => ResponseError::StaleMemberEpoch,
        GroupError::UnreleasedInstance => ResponseError::UnreleasedInstanceId,
        GroupError::UnsupportedAssignor => ResponseError::UnsupportedAssignor,
        GroupError::InvalidRegex => ResponseError::InvalidRegularExpression,
        GroupError::InvalidRequest => ResponseError::InvalidRequest,
        GroupError::UnsupportedVersion => ResponseError::UnsupportedVersion,
        GroupError::TopicAuthorization => ResponseError::TopicAuthorizationFailed,
    }
}

/// The error code and the error message of a group response. A message may quote the client, so it is
/// truncated to fit a protocol string.
pub(crate) fn of_refusal(Refusal { error, message }: Refusal) -> (i16, Option<StrBytes>) {
    let fitted = |mut message: String| {
        message.truncate(message.floor_char_boundary(thalweg_protocol::coordinator::STRING_BYTES_MAX));
        StrBytes::from_string(message)
    };
    (of_group(error).code(), message.map(fitted))
}

/// The error code for an error of the transaction coordinator.
pub(crate) fn of_transaction(error: TransactionError) -> ResponseError {
    match error {
        TransactionError::InvalidId => ResponseError::InvalidRequest,
        TransactionError::InvalidTimeout => ResponseError::InvalidTransactionTimeout,
        TransactionError::UnknownProducer => ResponseError::InvalidProducerIdMapping,
        TransactionError::Fenced => ResponseError::ProducerFenced,
        TransactionError::InvalidState => ResponseError::InvalidTxnState,
        TransactionError::Concurrent => ResponseError::ConcurrentTransactions,
        TransactionError::NotInTransaction => ResponseError::TransactionAbortable,
        TransactionError::NotFound => ResponseError::TransactionalIdNotFound,
        TransactionError::Loading => ResponseError::CoordinatorLoadInProgress,
        TransactionError::NotAvailable => ResponseError::CoordinatorNotAvailable,
        TransactionError::NotCoordinator => ResponseError::NotCoordinator,
    }
}

/// The error code for a TxnOffsetCommit that fails verification. `knows_abortable` is true if the request's
/// version has TRANSACTION_ABORTABLE.
pub(crate) fn of_verification(error: TransactionError, knows_abortable: bool) -> ResponseError {
    match error {
        TransactionError::Fenced => ResponseError::InvalidProducerEpoch,
        TransactionError::NotInTransaction if !knows_abortable => ResponseError::InvalidTxnState,
        error => of_transaction(error),
    }
}

/// The error code for a Produce that fails verification. Its clients do not retry coordinator errors, except
/// that those of transaction version 2 (`raises_epoch`) retry CONCURRENT_TRANSACTIONS.
pub(crate) fn in_produce(
    error: TransactionError,
    knows_abortable: bool,
    raises_epoch: bool,
) -> ResponseError {
    match error {
        TransactionError::Concurrent if !raises_epoch => ResponseError::NotEnoughReplicas,
        TransactionError::Loading | TransactionError::NotAvailable | TransactionError::NotCoordinator => {
            ResponseError::NotEnoughReplicas
        }
        error => of_verification(error, knows_abortable),
    }
}

/// The error code of a transaction response. Clients that do not support PRODUCER_FENCED get INVALID_PRODUCER_EPOCH.
pub(crate) fn transaction_code(error: Option<TransactionError>, knows_fenced: bool) -> i16 {
    match error {
        Some(TransactionError::Fenced) if !knows_fenced => ResponseError::InvalidProducerEpoch.code(),
        error => error.map_or(NONE, |error| of_transaction(error).code()),
    }
}

/// The error code of a group response; 0 if there is no error.
pub(crate) fn group_code(error: Option<GroupError>) -> i16 {
    error.map_or(NONE, |error| of_group(error).code())
}
