//! The error with which a control plane ends the broker.

use std::fmt;

use thalweg_engine_core::error::StartError;

/// Why the broker cannot start or continue. The error is unrecoverable, so it is only a message for the operator.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct FatalError {
    message: String,
    event: Option<&'static str>,
}

impl FatalError {
    pub fn new(error: impl fmt::Display) -> FatalError {
        FatalError { message: error.to_string(), event: None }
    }

    /// Sets the event code of the log line that reports this error.
    pub fn with_event(self, event: Option<&'static str>) -> FatalError {
        FatalError { event, ..self }
    }

    pub fn event(&self) -> Option<&'static str> {
        self.event
    }
}

impl From<StartError> for FatalError {
    fn from(error: StartError) -> FatalError {
        FatalError::new(error)
    }
}
