//! The errors of the ZooKeeper client.

/// Why a call failed. The numeric codes are those of `KeeperException.Code`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZkError {
    /// The request was sent and got no response: it may have been applied.
    #[error("the connection to ZooKeeper was lost (ConnectionLoss)")]
    ConnectionLoss,
    /// The session has expired, so its ephemeral nodes and watches are gone.
    #[error("the ZooKeeper session has expired")]
    SessionExpired,
    #[error("the ZooKeeper node does not exist (NoNode)")]
    NoNode,
    #[error("the ZooKeeper node already exists (NodeExists)")]
    NodeExists,
    #[error("the ZooKeeper node was changed concurrently (BadVersion)")]
    BadVersion,
    #[error("the ZooKeeper node has children (NotEmpty)")]
    NotEmpty,
    #[error(
        "ZooKeeper denied access (NoAuth). This broker must authenticate with the same identity as the other brokers: with SASL (the \
         Client section of the JAAS file in KAFKA_OPTS) or with a certificate (zookeeper.ssl.keystore.location)"
    )]
    NoAuth,
    /// The node's ACL grants write access only to its creator, but the connection is not authenticated.
    #[error(
        "ZooKeeper has not authenticated this broker, so it cannot set the ACLs that zookeeper.set.acl=true requires (InvalidACL). \
         ZooKeeper's configuration needs \
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider for SASL, or \
         authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider for certificates"
    )]
    InvalidAcl,
    /// Another operation of the same multi failed.
    #[error("another operation of the ZooKeeper transaction failed")]
    Inconsistent,
    #[error("the request of {0} bytes exceeds ZooKeeper's limit (jute.maxbuffer)")]
    TooLarge(usize),
    #[error("the response from ZooKeeper is malformed")]
    Malformed,
    #[error("the ZooKeeper session was closed")]
    Closed,
    #[error("ZooKeeper responded with error code {0}")]
    Other(i32),
}

const CODES: [(i32, ZkError); 10] = [
    (-2, ZkError::Inconsistent),
    (-4, ZkError::ConnectionLoss),
    (-101, ZkError::NoNode),
    (-102, ZkError::NoAuth),
    (-103, ZkError::BadVersion),
    (-110, ZkError::NodeExists),
    (-111, ZkError::NotEmpty),
    (-112, ZkError::SessionExpired),
    (-114, ZkError::InvalidAcl),
    // With `sessionRequireClientSASLAuth`, the server returns this code for any unauthenticated request.
    (-124, ZkError::NoAuth),
];

impl ZkError {
    /// Converts a non-zero error code.
    pub(super) fn from_code(code: i32) -> ZkError {
        CODES.iter().find(|(known, _)| *known == code).map_or(ZkError::Other(code), |(_, error)| *error)
    }

    /// The code on the wire.
    pub(super) fn code(self) -> i32 {
        CODES.iter().find(|(_, error)| *error == self).map_or(-1, |(code, _)| *code)
    }
}

/// A failed multi. None of its operations was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct MultiFailure {
    /// The index of the operation that failed, or None if the request failed as a whole.
    pub at: Option<usize>,
    pub error: ZkError,
}

impl From<ZkError> for MultiFailure {
    fn from(error: ZkError) -> MultiFailure {
        MultiFailure { at: None, error }
    }
}
