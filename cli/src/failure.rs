//! The ways in which a tool fails, classified by what the user sees: the usage, a line on stderr, or only
//! what the tool has already printed.

use std::io;

use crate::client::ClientError;

/// Why a tool stops. Only [`crate::tool`] converts it to an exit code.
#[derive(Debug)]
pub enum Failure {
    /// The command line is invalid. Prints the message and the tool's options on stderr, and exits with 1.
    Usage(String),
    /// Prints one line on stderr, and exits with 1.
    Message(String),
    /// Like `Message`, with this exit code.
    Exit(u8, String),
    /// Like `Message`, but keeps the client error for tools that print its Java exception name.
    Client(ClientError),
    /// The tool has already reported the failure, and only this exit code remains.
    Reported(u8),
    /// Writing to stdout failed: the pipe was closed, or the disk is full.
    Output(io::Error),
}

impl Failure {
    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::Usage(message.into())
    }

    pub fn message(message: impl Into<String>) -> Failure {
        Failure::Message(message.into())
    }

    /// Adds the prefix that the JVM prints for an exception that Kafka's tool does not catch.
    pub fn uncaught(self) -> Failure {
        match self {
            Failure::Message(message) => Failure::Message(format!("Exception in thread \"main\" {message}")),
            other => other,
        }
    }

    /// Prints the failure after `prefix`, for Kafka's tools that report errors on stdout. The result only
    /// carries exit code 1.
    pub fn printed(self, prefix: &str, out: &mut dyn io::Write) -> Failure {
        if matches!(self, Failure::Reported(_) | Failure::Output(_)) {
            return self;
        }
        writeln!(out, "{prefix}{}", self.described()).map_or_else(Failure::Output, |()| Failure::Reported(1))
    }

    /// The message without an exception class.
    pub fn text(&self) -> String {
        match self {
            Failure::Usage(message) | Failure::Message(message) | Failure::Exit(_, message) => {
                message.clone()
            }
            Failure::Client(error) => error.to_string(),
            Failure::Reported(code) => format!("exit code {code}"),
            Failure::Output(error) => error.to_string(),
        }
    }

    /// The message, prefixed with the Java exception class if there is one.
    pub fn described(&self) -> String {
        match self {
            Failure::Client(error) => error.described(),
            other => other.text(),
        }
    }
}

impl From<io::Error> for Failure {
    /// Only errors from writing a tool's output are propagated with `?`. Every other I/O error gets a message
    /// where it happens.
    fn from(error: io::Error) -> Failure {
        Failure::Output(error)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::Client(error)
    }
}
