//! The broker's lifecycle: command line, configuration, identity, engine, listeners and clean shutdown.
//!
//! Blocking work runs before the first shard starts, or on separate threads. The exit codes are Kafka's: 0 after a
//! clean shutdown, otherwise 1.

mod arguments;
#[cfg(test)]
mod controller_tests;
mod dir_lock;
pub(crate) mod host;
#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod listener_tests;
mod log_dirs;
#[cfg(test)]
mod login_tests;
mod output;
mod panics;
mod permissions;
#[cfg(test)]
mod replication_tests;
#[cfg(test)]
pub(crate) mod rig;
mod serve;
mod services;
mod signal;
#[cfg(test)]
mod tests;
mod token_expiry;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use arguments::{Command, USAGE};
use dir_lock::LockError;
pub use serve::{Broker, ServeError};
pub use services::ShardServices;
#[cfg(test)]
pub(crate) use services::Shared;
use thalweg_lifecycle::Selector;
use thalweg_lifecycle::identity::{self, IdentityError};

use thalweg_config::{BrokerConfig, ConfigError, Properties, PropertiesError, resolve_file};

/// Runs the program with these arguments (without its name) until it has ended.
pub fn main(arguments: impl IntoIterator<Item = String>, control_planes: &[Selector]) -> ExitCode {
    let (file, overrides) = match Command::parse(arguments) {
        Ok(Command::Serve { file, overrides }) => (file, overrides),
        Ok(Command::Version) => {
            println!("{}", env!("CARGO_PKG_VERSION"));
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
    panics::end_the_process();
    match run(&file, &overrides, control_planes) {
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
    Properties(#[from] PropertiesError),
    #[error("{file}: {source}")]
    Config { file: String, source: ConfigError },
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("cannot create log directory {}: {source}. Create it, or change log.dirs", dir.display())]
    Directory { dir: PathBuf, source: std::io::Error },
    #[error("cannot set up signal handling: {0}")]
    Signals(std::io::Error),
    #[error("cannot determine the number of available CPUs: {0}")]
    Cores(std::io::Error),
    #[error(transparent)]
    Serve(#[from] ServeError),
}

impl BrokerError {
    /// The event code of the log line that reports this error, if it has one.
    pub(crate) fn event(&self) -> Option<&'static str> {
        match self {
            Self::Lock(LockError::Taken { .. }) => Some("log_dir_locked"),
            Self::Serve(error) => error.event(),
            _ => None,
        }
    }
}

fn run(file: &Path, overrides: &[String], control_planes: &[Selector]) -> Result<(), BrokerError> {
    let stop = signal::listen().map_err(BrokerError::Signals)?;
    let config = configure(file, overrides)?;
    // The locks are held until exit: the engine must close every file before another broker may start.
    let (dirs, mut locks) = log_dirs::take_dirs(&config.log_dirs)?;
    let identity = identity::read(&config, &dirs)?;
    let Some(broker) = serve::check(config, identity, stop, control_planes)? else { return Ok(()) };
    locks.iter_mut().for_each(dir_lock::DirLock::keep_file);
    dirs.iter().for_each(|dir| permissions::restrict(dir));
    Ok(serve::run(broker)?)
}

/// Loads the configuration from `file` and `overrides`, and logs its warnings.
fn configure(file: &Path, overrides: &[String]) -> Result<BrokerConfig, BrokerError> {
    let mut properties = Properties::load(file)?;
    for setting in overrides {
        properties.apply_override(setting)?;
    }
    // The CPUs in the affinity mask, or the cgroup CPU quota rounded down. With more threads than that, all of them
    // stall whenever the quota is exhausted.
    let cores = std::thread::available_parallelism().map_err(BrokerError::Cores)?;
    let (config, warnings) = resolve_file(properties, cores.get())
        .map_err(|source| BrokerError::Config { file: file.display().to_string(), source })?;
    for warning in warnings {
        tracing::warn!(event = "config_warning", "{}: {warning}", file.display());
    }
    Ok(config)
}
