//! Why a request to a controller has no response.

use std::io;

use thalweg_net::Endpoint;

/// Why a request to a controller has failed without a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChannelError {
    /// An I/O error, a timeout, or a failed TLS handshake or authentication.
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the quorum has no active controller. Check that a majority of the controllers is running")]
    NoLeader,
    #[error(
        "the controller at {0} belongs to another cluster (INCONSISTENT_CLUSTER_ID). Check controller.quorum.* and the cluster.id in \
         meta.properties"
    )]
    OtherCluster(Endpoint),
    #[error(
        "the controller at {0} denies this broker's principal ClusterAction on the cluster (CLUSTER_AUTHORIZATION_FAILED). Add that \
         ACL, or add the principal to the controllers' super.users"
    )]
    Unauthorized(Endpoint),
    #[error(
        "{0} is not a controller's listener. Check controller.quorum.voters and controller.quorum.bootstrap.servers"
    )]
    NoController(Endpoint),
    #[error(
        "the controller has no version of {0} in common with this broker, which needs controllers of Kafka 3.9 or later"
    )]
    Unsupported(&'static str),
}

impl ChannelError {
    /// An I/O error that names the controller.
    pub(super) fn at(at: &Endpoint, error: &io::Error) -> ChannelError {
        io::Error::new(error.kind(), format!("the connection to the controller at {at} failed: {error}"))
            .into()
    }

    /// Whether no controller has responded, which is less informative than any other failure.
    pub(crate) fn is_unreachable(&self) -> bool {
        use io::ErrorKind::{ConnectionReset, InvalidData, PermissionDenied, UnexpectedEof};
        let is_response =
            |kind| matches!(kind, ConnectionReset | InvalidData | PermissionDenied | UnexpectedEof);
        matches!(self, ChannelError::Io(error) if !is_response(error.kind()))
    }

    pub(super) fn timed_out() -> ChannelError {
        io::Error::new(io::ErrorKind::TimedOut, "no controller has responded in time").into()
    }
}
