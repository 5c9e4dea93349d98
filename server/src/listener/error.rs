//! The errors of a change of the listeners.

use thalweg_config::EncoderError;
use thalweg_startup::LoadError;

use crate::connection::ListenError;

/// Why listener settings cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Encoder(#[from] EncoderError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The settings are valid at startup, but not as a change of running listeners.
    #[error("{0}")]
    Change(String),
    #[error("cannot start a thread to load the listeners' settings: {0}")]
    Thread(std::io::Error),
}
