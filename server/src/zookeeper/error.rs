//! What ZooKeeper refuses, and what its client cannot know.

/// Why a call did not do what it was to do. Numbers are those of `KeeperException.Code`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZkError {
    /// It was sent and not answered: it may have happened.
    #[error("the connection to ZooKeeper broke")]
    ConnectionLoss,
    /// The session's ephemeral nodes and watches are gone.
    #[error("the ZooKeeper session has expired")]
    SessionExpired,
    #[error("there is no such node in ZooKeeper")]
    NoNode,
    #[error("the node in ZooKeeper is there already")]
    NodeExists,
    #[error("the node in ZooKeeper has another version")]
    BadVersion,
    #[error("the node in ZooKeeper has children")]
    NotEmpty,
    #[error(
        "ZooKeeper allows it to others only. This broker has to be known to it as theirs are: by a login (section Client of the file \
         that KAFKA_OPTS names) or a certificate (zookeeper.ssl.keystore.location)"
    )]
    NoAuth,
    /// The creator of a node was to be the only one to alter it.
    #[error(
        "ZooKeeper does not know who this broker is, and cannot protect nodes for it (zookeeper.set.acl=true). Its configuration needs \
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider for logins, or \
         authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider for certificates"
    )]
    InvalidAcl,
    /// Another operation of the same multi failed.
    #[error("another part of the change failed")]
    Inconsistent,
    #[error("the request is larger than ZooKeeper takes ({0} bytes)")]
    TooLarge(usize),
    #[error("ZooKeeper's answer cannot be read")]
    Malformed,
    #[error("the ZooKeeper session was closed")]
    Closed,
    #[error("ZooKeeper answers with error {0}")]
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
    // With `sessionRequireClientSASLAuth`, whatever was asked.
    (-124, ZkError::NoAuth),
];

impl ZkError {
    /// The error of a code other than 0.
    pub(super) fn from_code(code: i32) -> ZkError {
        CODES.iter().find(|(known, _)| *known == code).map_or(ZkError::Other(code), |(_, error)| *error)
    }

    /// As a server says it.
    pub(super) fn code(self) -> i32 {
        CODES.iter().find(|(_, error)| *error == self).map_or(-1, |(code, _)| *code)
    }
}

/// A multi of which nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct MultiFailure {
    /// The operation that failed, if it was one of them.
    pub at: Option<usize>,
    pub error: ZkError,
}

impl From<ZkError> for MultiFailure {
    fn from(error: ZkError) -> MultiFailure {
        MultiFailure { at: None, error }
    }
}
