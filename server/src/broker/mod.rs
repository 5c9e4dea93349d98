//! The broker's lifecycle: command line, configuration, identity, engine, listeners and clean shutdown.
//!
//! Blocking work runs before the first shard starts, or on separate threads. The exit codes are Kafka's: 0 after a
//! clean shutdown, otherwise 1.

mod arguments;
mod backup_host;
#[cfg(test)]
mod controller_tests;
#[warn(missing_docs)]
pub(crate) mod embedded;
#[cfg(test)]
mod forwarding_tests;
pub(crate) mod host;
mod launch;
#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod listener_tests;
#[cfg(test)]
mod login_tests;
#[cfg(test)]
mod metrics_tests;
mod mounts;
mod output;
mod panics;
mod partition_memory;
#[cfg(test)]
mod replication_tests;
#[cfg(test)]
pub(crate) mod rig;
#[cfg(test)]
mod selection_tests;
mod serve;
mod services;
#[cfg(test)]
mod share_tests;
mod signal;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tiered_tests;
mod token_expiry;

use std::path::PathBuf;
use std::process::ExitCode;

use arguments::{Command, USAGE};
use host::{Readiness, ReadyLines};
use launch::Launch;
pub use serve::{BrokerInstance, ServeError};
pub use services::ShardServices;
#[cfg(test)]
pub(crate) use services::Shared;
use thalweg_engine_core::runtime::Hosting;
use thalweg_lifecycle::Selector;
use thalweg_lifecycle::backup::BackupRequests;
use thalweg_startup::{Configuration, Sources, StartupError};

use crate::bounds::BACKUP_POLL_INTERVAL;

/// Runs the broker with these arguments (without the program name), and returns its exit code. `commit` is for `--version`.
pub fn main(
    arguments: impl IntoIterator<Item = String>,
    control_planes: &[Selector],
    commit: &str,
) -> ExitCode {
    let sources = match Command::parse(arguments) {
        Ok(Command::Serve(sources)) => sources,
        Ok(Command::Version) => {
            println!("{} (Commit:{commit})", env!("CARGO_PKG_VERSION"));
            return ExitCode::SUCCESS;
        }
        Ok(Command::Help) => {
            print!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        Err(mistake) => {
            eprint!("{mistake}\n{USAGE}");
            return ExitCode::FAILURE;
        }
    };
    output::start();
    panics::abort_on_panic();
    match run(&sources, control_planes) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(event = error.event(), "Exiting due to a fatal error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Why the broker failed to start or to shut down cleanly.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BrokerError {
    #[error(transparent)]
    Startup(#[from] StartupError),
    /// An error that mentions keys which environment variables have set.
    #[error("{source} (see {variables})")]
    OfVariables { variables: String, source: Box<BrokerError> },
    #[error("cannot set up signal handling: {0}")]
    Signals(std::io::Error),
    #[error("cannot start the thread that looks for backup tools: {0}")]
    BackupThread(std::io::Error),
    #[error("cannot watch the mounts of the log directories: {0}")]
    Mounts(std::io::Error),
    #[error("cannot create a temporary directory: {0}. Set TMPDIR to a writable directory")]
    TemporaryDirectory(std::io::Error),
    #[error(
        "{0:?} cannot be a log directory. Choose a path in UTF-8, without a comma and without a space at its end"
    )]
    DirectoryName(PathBuf),
    #[error("cannot start the broker's thread: {0}")]
    Thread(std::io::Error),
    #[error("the broker's thread panicked: {0}")]
    Panic(String),
    #[error("the broker stopped before it served clients")]
    NotStarted,
    #[error(transparent)]
    Serve(#[from] ServeError),
}

impl BrokerError {
    /// The event code of the log line that reports this error, if it has one.
    pub(crate) fn event(&self) -> Option<&'static str> {
        match self {
            Self::Startup(error) => error.event(),
            Self::OfVariables { source, .. } => source.event(),
            Self::Serve(error) => error.event(),
            _ => None,
        }
    }
}

fn run(sources: &Sources, control_planes: &[Selector]) -> Result<(), BrokerError> {
    let stop = signal::listen().map_err(BrokerError::Signals)?;
    let backups = BackupRequests::polled(BACKUP_POLL_INTERVAL).map_err(BrokerError::BackupThread)?;
    let configuration = Configuration::load(sources, control_planes)?;
    let lines = if sources.from_env { ReadyLines::WithKRafts } else { ReadyLines::Own };
    let readiness = Readiness { lines, ..Readiness::default() };
    Launch { control_planes, hosting: Hosting::Dedicated, stop, backups, readiness }.run(&configuration)
}
