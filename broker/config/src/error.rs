//! The error of a configuration that cannot be used.

use thalweg_security::placeholder::PlaceholderError;

use crate::keys::value::InvalidValue;
use crate::properties::Properties;

/// Why the server refuses to start with these properties. Names the key, its value and what is allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Value(#[from] InvalidValue),
    #[error("{0}")]
    Listeners(String),
    /// Values that are valid individually but conflict with each other.
    #[error("{0}")]
    Conflict(String),
    #[error(transparent)]
    Placeholder(#[from] PlaceholderError),
}

/// Rejects the `value` of `key`, and says what is `allowed`.
pub(crate) fn refuse<T>(
    key: &str,
    value: impl ToString,
    allowed: impl Into<String>,
) -> Result<T, ConfigError> {
    Err(InvalidValue { key: key.to_owned(), value: value.to_string(), allowed: allowed.into() }.into())
}

impl ConfigError {
    /// Returns this error with the values that config providers supplied to `properties` redacted.
    #[must_use]
    pub fn redacted(self, properties: &Properties) -> ConfigError {
        let message = self.to_string();
        let redacted = properties.redact(&message);
        if redacted == message { self } else { ConfigError::Conflict(redacted) }
    }
}
