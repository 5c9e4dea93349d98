//! Limits on a connection before its first authentication: a few small messages, within a short time. Does no I/O.

use thalweg_config::SaslSettings;
use thalweg_engine_core::io::Monotonic;

use crate::bounds::{LOGIN_MESSAGES_MAX, LOGIN_TIMEOUT};

/// Why a connection is closed before its login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum LoginExcess {
    #[error(
        "Invalid receive (size = {bytes} larger than sasl.server.max.receive.size={limit}) before authentication. \
         Check that the client's security.protocol matches the listener"
    )]
    Size { bytes: usize, limit: usize },
    #[error("the client sent more than {LOGIN_MESSAGES_MAX} requests before authentication")]
    Messages,
    #[error("the client did not authenticate within {} s", LOGIN_TIMEOUT.as_secs())]
    Timeout,
}

/// A first login that is not complete.
pub(super) struct PendingLogin {
    deadline: Monotonic,
    messages: u32,
    message_bytes_max: usize,
}

impl PendingLogin {
    pub(super) fn new(settings: &SaslSettings, now: Monotonic) -> PendingLogin {
        PendingLogin {
            deadline: now.after(LOGIN_TIMEOUT),
            messages: 0,
            message_bytes_max: settings.message_bytes_max,
        }
    }

    pub(super) fn deadline(&self) -> Monotonic {
        self.deadline
    }

    pub(super) fn count_message(&mut self) {
        self.messages += 1;
    }

    /// Checks that the next message may have `bytes` bytes.
    ///
    /// # Errors
    /// [`LoginExcess`].
    pub(super) fn check(&self, bytes: usize) -> Result<(), LoginExcess> {
        if bytes > self.message_bytes_max {
            return Err(LoginExcess::Size { bytes, limit: self.message_bytes_max });
        }
        if self.messages >= LOGIN_MESSAGES_MAX { Err(LoginExcess::Messages) } else { Ok(()) }
    }
}
