//! The exit statuses of `backup`, `restore` and `recover`, by which a scheduled job decides what to do.

use super::Result;
use crate::failure::Failure;
use crate::options::argparse::Outcome;
use crate::options::{Parsed, usage};
use crate::tool::Tool;

/// Why a tool does not exit with 0. Every other failure has status 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Usage = 2,
    /// A later attempt may succeed without any change.
    Busy = 3,
    NoSpace = 4,
    /// An update would remove records that only the backup has.
    WouldLoseRecords = 5,
    /// The tool has done what it was asked to, and the result is still damaged or has offline partitions.
    DamageRemains = 6,
}

const HELP_TEXT: &str = "Exit status: 0 success, 1 failure or damage, 2 invalid command line, 3 a directory is in use, 4 not enough \
    disk space,\n5 an update would lose records, 6 finished, but damage or offline partitions remain.\n";

impl Status {
    pub fn because(self, message: impl Into<String>) -> Failure {
        Failure::Exit(self as u8, message.into())
    }

    pub fn is_of(self, failure: &Failure) -> bool {
        matches!(failure, Failure::Exit(code, _) if *code == self as u8)
    }
}

/// Parses the command line of one of the tools. Unlike in Kafka's tools, `--help` is no failure.
pub(super) fn parse(tool: &Tool, arguments: &[String]) -> Result<Outcome> {
    let help = || format!("{}\n\n{HELP_TEXT}\n{}", tool.summary, usage(tool.spec));
    match Parsed::parse(tool.spec, arguments) {
        Ok(_) if arguments.is_empty() => Err(Status::Usage.because(help().trim_end())),
        Ok(parsed) if parsed.has("help") => Ok(Outcome::Help(help(), 0)),
        Ok(parsed) if parsed.has("version") => Ok(Outcome::Version),
        Ok(parsed) => Ok(Outcome::Parsed(parsed)),
        Err(fault) => Err(for_usage(Failure::usage(fault.to_string()))),
    }
}

/// Gives a usage error its own status.
pub(super) fn for_usage(failure: Failure) -> Failure {
    match failure {
        Failure::Usage(message) => Status::Usage.because(format!("{message}\n--help lists the options.")),
        other => other,
    }
}
