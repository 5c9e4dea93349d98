//! The reasons for which a connection ends, and which of them are logged as warnings.

use std::io;
use std::time::Duration;

use thalweg_protocol::frame::FrameError;

use super::foreign_protocol::ForeignProtocol;
use super::login::LoginExcess;
use super::pipeline::Failed;
use crate::bounds::{HELD_REQUEST_TIMEOUT, SLOW_READER_BYTES_MIN, STALLED_REQUEST_TIMEOUT};
use crate::dispatch::{self, DispatchError};

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error("the client disconnected")]
    Closed,
    #[error("the client disconnected in the middle of a request")]
    ClosedInside,
    #[error("the broker is shutting down, or the listener was removed")]
    Shutdown,
    #[error("idle for {} ms (connections.max.idle.ms)", .0.as_millis())]
    Idle(Duration),
    #[error("a large request made no progress for {} s while request memory was exhausted", STALLED_REQUEST_TIMEOUT.as_secs())]
    Stalled,
    #[error(
        "the client read fewer than {SLOW_READER_BYTES_MIN} bytes of its responses in {} s while response memory was exhausted",
        STALLED_REQUEST_TIMEOUT.as_secs()
    )]
    SlowReader,
    #[error("the client is not authenticated")]
    Unauthenticated,
    #[error(
        "a request timed out after {} s: this broker has not received the cluster metadata from the controller yet",
        HELD_REQUEST_TIMEOUT.as_secs()
    )]
    NoMetadata,
    #[error(transparent)]
    Login(LoginExcess),
    #[error("{0}")]
    Handshake(String),
    #[error("receive failed: {0}")]
    Receive(io::Error),
    #[error("send failed: {0}")]
    Send(io::Error),
    #[error(transparent)]
    ForeignProtocol(ForeignProtocol),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Dispatch(#[from] DispatchError),
    #[error("{failed} (client id {client_id:?})")]
    Request { failed: Failed, client_id: String },
}

impl End {
    /// The rate-limiting key if this deserves a warning: the client sent something invalid, or blocks others.
    pub(super) fn warning_kind(&self) -> Option<String> {
        match self {
            End::Closed
            | End::ClosedInside
            | End::Shutdown
            | End::Idle(_)
            | End::Receive(_)
            | End::Send(_) => None,
            End::Unauthenticated | End::Dispatch(DispatchError::Unauthenticated { .. }) => {
                Some("authentication".to_owned())
            }
            End::Login(LoginExcess::Size { .. }) => Some("size before authentication".to_owned()),
            End::Handshake(_) => Some("TLS handshake".to_owned()),
            End::ForeignProtocol(ForeignProtocol::Text(_)) => Some("plain text".to_owned()),
            End::Dispatch(DispatchError::SessionExpired { .. }) => Some("expired session".to_owned()),
            End::Dispatch(DispatchError::Version { name, .. }) => Some(format!("version of {name}")),
            End::Dispatch(DispatchError::Api { key, .. }) => {
                Some(dispatch::name_of(*key).unwrap_or_else(|| "unknown API".to_owned()))
            }
            End::Dispatch(DispatchError::Size { name, .. }) => Some(format!("size of {name}")),
            End::Frame(_) => Some("size".to_owned()),
            End::Dispatch(DispatchError::CutOff { .. }) => Some("cut off".to_owned()),
            End::Dispatch(DispatchError::Header(_)) => Some("header".to_owned()),
            End::Request { failed, .. } => Some(failed.api.to_owned()),
            End::Login(_) | End::ForeignProtocol(_) | End::Stalled | End::SlowReader | End::NoMetadata => {
                Some(self.to_string())
            }
        }
    }
}
