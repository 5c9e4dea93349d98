//! Errors that Kafka 3.2.0 and 4.4.0 report differently. Tools print them and scripts match them, so each client gets those of its own
//! generation. The dialect never decides whether a request is valid.

use std::fmt;

/// The Kafka version whose responses a client expects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    Kafka3,
    Kafka4,
}

impl Dialect {
    pub fn choose<T>(self, kafka3: T, kafka4: T) -> T {
        match self {
            Dialect::Kafka3 => kafka3,
            Dialect::Kafka4 => kafka4,
        }
    }
}

/// One error message in both dialects. `Display`, and so the log, uses the Kafka 3 wording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorMessage {
    kafka3: String,
    /// The Kafka 4 wording. None if it equals that of Kafka 3.
    kafka4: Option<String>,
}

impl ErrorMessage {
    pub(crate) fn new(kafka3: impl Into<String>, kafka4: impl Into<String>) -> ErrorMessage {
        ErrorMessage { kafka3: kafka3.into(), kafka4: Some(kafka4.into()) }
    }

    pub fn in_dialect(self, dialect: Dialect) -> String {
        dialect.choose(None, self.kafka4).unwrap_or(self.kafka3)
    }
}

impl<T: Into<String>> From<T> for ErrorMessage {
    fn from(text: T) -> ErrorMessage {
        ErrorMessage { kafka3: text.into(), kafka4: None }
    }
}

impl fmt::Display for ErrorMessage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.kafka3)
    }
}
