//! The errors of calls to a store.

/// Why a call failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The request was sent and got no response: it may have been applied, but not after any later call.
    #[error("the connection to the metadata store was lost (ConnectionLoss)")]
    ConnectionLoss,
    /// The session has expired, so its ephemeral nodes and watches are gone.
    #[error("the session with the metadata store has expired")]
    SessionExpired,
    #[error("the metadata node does not exist (NoNode)")]
    NoNode,
    #[error("the metadata node already exists (NodeExists)")]
    NodeExists,
    #[error("the metadata node was changed concurrently (BadVersion)")]
    BadVersion,
    #[error("the metadata node has children (NotEmpty)")]
    NotEmpty,
    #[error("the name is not valid for a metadata node")]
    InvalidPath,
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
    #[error("another operation of the transaction failed")]
    Inconsistent,
    #[error(
        "the request of {0} bytes exceeds a limit of the metadata store (ZooKeeper's jute.maxbuffer, or etcd's --max-request-bytes or --max-txn-ops)"
    )]
    TooLarge(usize),
    #[error("the response from the metadata store is malformed")]
    Malformed,
    #[error("the session with the metadata store was closed")]
    Closed,
    #[error("ZooKeeper responded with error code {0}")]
    Other(i32),
}

/// A failed multi. None of its operations was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct MultiFailure {
    /// The index of the operation that failed, or None if the request failed as a whole.
    pub at: Option<usize>,
    pub error: StoreError,
}

impl From<StoreError> for MultiFailure {
    fn from(error: StoreError) -> MultiFailure {
        MultiFailure { at: None, error }
    }
}
