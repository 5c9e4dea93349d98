//! Creates a tool's client from `--bootstrap-server` and `--command-config`.

use std::path::Path;

use crate::client::{Client, Settings};
use crate::failure::Failure;
use crate::options::{Opt, Parsed, text};

/// The options of the tools that talk to brokers or to KRaft controllers.
pub const BOOTSTRAP_SERVER: Opt =
    text("bootstrap-server", "HOST:PORT", "The brokers to connect to, comma-separated.");
pub const BOOTSTRAP_CONTROLLER: Opt =
    text("bootstrap-controller", "HOST:PORT", "KRaft controllers to connect to instead.");
pub const COMMAND_CONFIG: Opt = text("command-config", "FILE", "A client properties file.");

/// Creates a client from `--bootstrap-server` or `--bootstrap-controller`.
///
/// # Errors
/// Unless exactly one of the two lists is given, and is valid.
pub fn connect_to_either(options: &Parsed, settings: Settings) -> Result<Client, Failure> {
    match (options.value("bootstrap-server")?, options.value("bootstrap-controller")?) {
        (Some(brokers), None) => Ok(Client::new(brokers, settings)?),
        (None, Some(controllers)) => Ok(Client::for_controllers(controllers, settings)?),
        (Some(_), Some(_)) => {
            Err(Failure::message("You cannot specify both --bootstrap-controller and --bootstrap-server."))
        }
        (None, None) => {
            Err(Failure::message("You must specify either --bootstrap-controller or --bootstrap-server."))
        }
    }
}

/// A client for the options that all tools share.
///
/// # Errors
/// If an address or a property is invalid, or the properties file cannot be read.
pub fn connect(options: &Parsed) -> Result<Client, Failure> {
    let settings = settings(options)?;
    Ok(Client::new(options.value("bootstrap-server")?.unwrap_or_default(), settings)?)
}

/// The settings in `--command-config`, or the defaults.
///
/// # Errors
/// If a property is invalid, or the file cannot be read.
pub fn settings(options: &Parsed) -> Result<Settings, Failure> {
    settings_in(options.value("command-config")?)
}

/// Like [`settings`], for a tool in which Kafka 4 has renamed the option `older` to `--command-config`.
///
/// # Errors
/// As [`settings`], and when both are given.
pub fn settings_or(options: &Parsed, older: &'static str) -> Result<Settings, Failure> {
    if options.has(older) && options.has("command-config") {
        return Err(Failure::message(format!(
            "--{older} and --command-config cannot be specified together."
        )));
    }
    settings_in(options.value(older)?.or(options.value("command-config")?))
}

fn settings_in(path: Option<&str>) -> Result<Settings, Failure> {
    let settings = settings_among_others(path)?;
    settings.unused_warning().iter().for_each(|warning| tell!("WARN {warning}"));
    Ok(settings)
}

/// The client settings in a file that also has other settings, so that unknown keys cause no warning.
///
/// # Errors
/// As [`settings`].
pub fn settings_among_others(path: Option<&str>) -> Result<Settings, Failure> {
    let Some(path) = path else { return Ok(Settings::default()) };
    let settings = Settings::load(Path::new(path)).map_err(|error| Failure::message(error.to_string()))?;
    settings.warnings.iter().for_each(|warning| tell!("WARN {warning}"));
    Ok(settings)
}
