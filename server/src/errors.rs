//! Maps errors of the lower layers (engine, codecs, coordinators) to Kafka's error codes. Handlers and metadata
//! validation choose the codes for their own checks.
//!
//! Source: Kafka 3.2.0, `Errors.java`, `KafkaApis`, `ReplicaManager`. If several codes fit, the client's reaction
//! decides: a retriable code if waiting or a metadata refresh fixes the problem, and a fatal one if the client must
//! change its request.

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::error::{AppendError, ReadError, Rejection};
use thalweg_protocol::batch::Reject;

use thalweg_coordinator::group::{GroupError, Refusal};
use thalweg_coordinator::transaction::TransactionError;

/// The code of "no error".
pub(crate) const NONE: i16 = 0;

/// Why a produced batch is malformed.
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

/// What Kafka says with NOT_CONTROLLER, where it says anything.
pub(crate) const NOT_CONTROLLER: &str = "This is not the correct controller for this cluster.";

/// Why a well-formed batch was not acknowledged.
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

/// Why a read returned nothing.
pub(crate) fn of_read(error: &ReadError) -> ResponseError {
    match error {
        ReadError::OutOfRange { .. } => ResponseError::OffsetOutOfRange,
        ReadError::Io(_) | ReadError::NoMemory { .. } => ResponseError::KafkaStorageError,
        ReadError::Corrupt(_) => ResponseError::CorruptMessage,
        ReadError::Removed => ResponseError::UnknownTopicOrPartition,
    }
}

/// Why a consumer group does not do what it is asked.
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

/// The error code and the error message of a group response. A message may quote the client, so it is cut to fit a string.
pub(crate) fn of_refusal(Refusal { error, message }: Refusal) -> (i16, Option<StrBytes>) {
    let fitted = |mut message: String| {
        message.truncate(message.floor_char_boundary(thalweg_protocol::coordinator::STRING_BYTES_MAX));
        StrBytes::from_string(message)
    };
    (of_group(error).code(), message.map(fitted))
}

/// Why a transaction does not go on as it is asked.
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

/// Why the transaction coordinator refuses a TxnOffsetCommit. `knows_abortable`: the request's version has TRANSACTION_ABORTABLE.
pub(crate) fn of_verification(error: TransactionError, knows_abortable: bool) -> ResponseError {
    match error {
        TransactionError::Fenced => ResponseError::InvalidProducerEpoch,
        TransactionError::NotInTransaction if !knows_abortable => ResponseError::InvalidTxnState,
        error => of_transaction(error),
    }
}

/// The same for Produce, whose clients do not retry a coordinator's errors. Those of transaction version 2 (`raises_epoch`) do
/// retry CONCURRENT_TRANSACTIONS.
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

/// The code of a response about a transaction. Clients that do not know PRODUCER_FENCED are told INVALID_PRODUCER_EPOCH.
pub(crate) fn transaction_code(error: Option<TransactionError>, knows_fenced: bool) -> i16 {
    match error {
        Some(TransactionError::Fenced) if !knows_fenced => ResponseError::InvalidProducerEpoch.code(),
        error => error.map_or(NONE, |error| of_transaction(error).code()),
    }
}

/// The code of a response: 0 where there is no error.
pub(crate) fn group_code(error: Option<GroupError>) -> i16 {
    error.map_or(NONE, |error| of_group(error).code())
}
