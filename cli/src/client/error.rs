//! The errors of the admin client, and the Java exception names under which Kafka's tools report them.

use std::io;

use kafka_protocol::error::ResponseError;
use thalweg_security::client::AuthenticationFailure;

use super::Address;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("Failed to create new KafkaAdminClient: {0}")]
    Bootstrap(String),
    /// A response that the tool cannot use.
    #[error("{0}")]
    Unusable(String),
    #[error("Connection to {address} could not be established: {source}. Broker may not be available.")]
    Unreachable { address: Address, source: io::Error },
    #[error("Connection to {address} was lost: {source}")]
    Broken { address: Address, source: io::Error },
    /// Authentication failed. As in Kafka, the message names no broker, since all of them would reject the client.
    #[error(transparent)]
    Unauthenticated(AuthenticationFailure),
    #[error("Invalid response from {address}, which may not be a Kafka broker: {why}")]
    Malformed { address: Address, why: String },
    #[error("The broker at {address} does not support a request that this command needs (API key {api}).")]
    Unsupported { api: i16, address: Address },
    #[error("Request {api} cannot be sent in version {version}: {why}")]
    Unencodable { api: i16, version: i16, why: String },
    #[error("{0}")]
    TimedOut(String),
    #[error("{}", .0.message)]
    Refused(KafkaError),
}

/// An error code from a broker, with the broker's message or Kafka's own for that code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaError {
    pub code: ResponseError,
    pub message: String,
}

impl KafkaError {
    /// The error for a response's code and optional message; `None` for code 0.
    pub fn of(code: i16, message: Option<&str>) -> Option<KafkaError> {
        let code = ResponseError::try_from_code(code)?;
        let message = message.map_or_else(|| default_message(code), str::to_owned);
        Some(KafkaError { code, message })
    }

    /// Formats the error like a Java exception: its class and its message.
    pub fn described(&self) -> String {
        format!("{}: {}", exception(self.code), self.message)
    }

    pub fn is_topic_exists(&self) -> bool {
        self.code == ResponseError::TopicAlreadyExists
    }

    pub fn is_invalid_config(&self) -> bool {
        self.code == ResponseError::InvalidConfig
    }

    /// Whether the error reports an unknown topic name or topic id.
    pub fn is_topic_unknown(&self) -> bool {
        matches!(self.code, ResponseError::UnknownTopicOrPartition | ResponseError::UnknownTopicId)
    }
}

impl ClientError {
    /// Classifies an I/O error on a connection as an authentication failure or a lost connection.
    pub fn broken(address: &Address, error: io::Error) -> ClientError {
        match AuthenticationFailure::within(error) {
            Ok(refusal) => ClientError::Unauthenticated(refusal),
            Err(source) => ClientError::Broken { address: address.clone(), source },
        }
    }

    /// Creates the error for a response's code and optional message.
    ///
    /// # Panics
    /// If `code` is 0, which means success.
    pub fn refused(code: i16, message: Option<&str>) -> ClientError {
        match KafkaError::of(code, message) {
            Some(error) => ClientError::Refused(error),
            None => panic!("code 0 is no error"),
        }
    }

    /// Whether a retry of the same request may succeed, possibly at another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Unreachable { .. } | ClientError::Broken { .. } => true,
            // A request that timed out at the broker may still be running there, so a retry would find it
            // half done. An unknown topic is not retried either, as in Kafka's admin client.
            ClientError::Refused(error) => {
                let settled = [
                    ResponseError::RequestTimedOut,
                    ResponseError::UnknownTopicOrPartition,
                    ResponseError::UnknownTopicId,
                ];
                error.code.is_retriable() && !settled.contains(&error.code)
            }
            _ => false,
        }
    }

    /// Formats the error like the exception that Kafka's client would throw: its class and its message.
    pub fn described(&self) -> String {
        match self {
            ClientError::Refused(error) => error.described(),
            ClientError::TimedOut(message) => {
                format!("org.apache.kafka.common.errors.TimeoutException: {message}")
            }
            ClientError::Unauthenticated(refusal) => format!("{}: {refusal}", refusal.exception()),
            ClientError::Unsupported { .. } => {
                format!("org.apache.kafka.common.errors.UnsupportedVersionException: {self}")
            }
            other => format!("org.apache.kafka.common.KafkaException: {other}"),
        }
    }
}

/// The Java exception class for an error code. It is derived from the code's name, with a few exceptions.
pub fn exception(code: ResponseError) -> String {
    let name = format!("{code}");
    let name = match code {
        ResponseError::TopicAlreadyExists => "TopicExists",
        ResponseError::InvalidTopicException => "InvalidTopic",
        ResponseError::InvalidConfig => "InvalidConfiguration",
        ResponseError::MessageTooLarge => "RecordTooLarge",
        ResponseError::RequestTimedOut => "Timeout",
        ResponseError::UnknownServerError | ResponseError::Unknown(_) => "UnknownServer",
        ResponseError::NonEmptyGroup => "GroupNotEmpty",
        ResponseError::ClusterAuthorizationFailed => "ClusterAuthorization",
        ResponseError::TopicAuthorizationFailed => "TopicAuthorization",
        ResponseError::GroupAuthorizationFailed => "GroupAuthorization",
        ResponseError::DelegationTokenAuthorizationFailed => "DelegationTokenAuthorization",
        ResponseError::DelegationTokenAuthDisabled => "DelegationTokenDisabled",
        ResponseError::DelegationTokenRequestNotAllowed => "UnsupportedByAuthentication",
        ResponseError::KafkaStorageError => "KafkaStorage",
        _ => name.as_str(),
    };
    let name = name.strip_suffix("Exception").unwrap_or(name);
    format!("org.apache.kafka.common.errors.{name}Exception")
}

/// The message that Kafka's tools print for a code if the broker sent none. Covers only the codes that the
/// tools can receive.
fn default_message(code: ResponseError) -> String {
    use ResponseError as E;
    let text = match code {
        E::UnknownServerError => "The server experienced an unexpected error when processing the request.",
        E::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        E::OffsetOutOfRange => {
            "The requested offset is not within the range of offsets maintained by the server."
        }
        E::LeaderNotAvailable => {
            "There is no leader for this topic-partition as we are in the middle of a leadership election."
        }
        E::RequestTimedOut => "The request timed out.",
        E::InvalidTopicException => "The request attempted to perform an operation on an invalid topic.",
        E::CoordinatorLoadInProgress => "The coordinator is loading and hence can't process requests.",
        E::CoordinatorNotAvailable => "The coordinator is not available.",
        E::NotCoordinator => "This is not the correct coordinator.",
        E::InvalidGroupId => "The configured groupId is invalid.",
        E::UnknownMemberId => "The coordinator is not aware of this member.",
        E::RebalanceInProgress => "The group is rebalancing, so a rejoin is needed.",
        E::NotController => "This is not the correct controller for this cluster.",
        E::TopicAlreadyExists => "Topic with this name already exists.",
        E::InvalidPartitions => "Number of partitions is below 1.",
        E::InvalidReplicationFactor => {
            "Replication factor is below 1 or larger than the number of available brokers."
        }
        E::InvalidReplicaAssignment => "Replica assignment is invalid.",
        E::InvalidConfig => "Configuration is invalid.",
        E::InvalidRequest => {
            "This most likely occurs because of a request being malformed by the client library or the message was \
             sent to an incompatible broker. See the broker logs for more details."
        }
        E::UnsupportedVersion => "The version of API is not supported.",
        E::PolicyViolation => "Request parameters do not satisfy the configured policy.",
        E::NonEmptyGroup => "The group is not empty.",
        E::GroupIdNotFound => "The group id does not exist.",
        E::GroupSubscribedToTopic => {
            "Deleting offsets of a topic is forbidden while the consumer group is actively subscribed to it."
        }
        E::UnknownTopicId => "This server does not host this topic ID.",
        E::KafkaStorageError => "Disk error when trying to access log file on the disk.",
        E::LogDirNotFound => "The user-specified log directory is not found in the broker config.",
        E::TopicDeletionDisabled => "Topic deletion is disabled.",
        E::ClusterAuthorizationFailed => "Cluster authorization failed.",
        E::TopicAuthorizationFailed => "Topic authorization failed.",
        E::GroupAuthorizationFailed => "Group authorization failed.",
        E::GroupMaxSizeReached => "The group has reached its maximum size.",
        E::InvalidRecordState => {
            "The record state is invalid. The acknowledgement of delivery could not be completed."
        }
        E::ShareSessionNotFound => "The share session was not found.",
        E::InvalidShareSessionEpoch => "The share session epoch is invalid.",
        E::ShareSessionLimitReached => "The limit of share sessions has been reached.",
        E::PreferredLeaderNotAvailable => "The preferred leader was not available.",
        E::EligibleLeadersNotAvailable => "Eligible topic partition leaders are not available.",
        E::NoReassignmentInProgress => "No partition reassignment is in progress.",
        E::DelegationTokenAuthDisabled => "Delegation Token feature is not enabled.",
        E::DelegationTokenNotFound => "Delegation Token is not found on server.",
        E::DelegationTokenOwnerMismatch => "Specified Principal is not valid Owner/Renewer.",
        E::DelegationTokenRequestNotAllowed => {
            "Delegation Token requests are not allowed on PLAINTEXT/1-way SSL channels and on delegation token \
             authenticated channels."
        }
        E::DelegationTokenAuthorizationFailed => "Delegation Token authorization failed.",
        E::DelegationTokenExpired => "Delegation Token is expired.",
        E::InvalidUpdateVersion => "The given update version was invalid.",
        E::FeatureUpdateFailed => "Unable to update finalized features due to an unexpected server error.",
        E::BrokerIdNotRegistered => "The given broker ID was not registered.",
        E::DuplicateVoter => "The voter is already part of the set of voters.",
        E::VoterNotFound => "The voter is not part of the set of voters.",
        E::InvalidPrincipalType => "Supplied principalType is not supported.",
        other => return format!("Error {} ({other}).", other.code()),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_map_to_java_exception_names() {
        let name = |code: i16| exception(ResponseError::try_from_code(code).unwrap());
        let package = "org.apache.kafka.common.errors.";
        assert_eq!(name(3), format!("{package}UnknownTopicOrPartitionException"));
        assert_eq!(name(17), format!("{package}InvalidTopicException"));
        assert_eq!(name(36), format!("{package}TopicExistsException"));
        assert_eq!(name(69), format!("{package}GroupIdNotFoundException"));
    }
}
