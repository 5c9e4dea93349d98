//! Loads a broker's configuration from the sources that the server has: `--config`, `--from-env` and `--override`.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;
use thalweg_config::{Environment, Properties, default_log_dir};
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine_core::format::meta_properties;
use thalweg_startup::{Configuration, Sources, check_default_has_data};

use crate::failure::Failure;
use crate::options::{Opt, Parsed, flag, text};

pub(crate) const FROM_ENV: Opt = flag(
    "from-env",
    "Also read the KAFKA_* variables, as a broker with --from-env or in the container image does.",
);
pub(crate) const OVERRIDE: Opt = text(
    "override",
    "property=value",
    "A setting that the broker gets on its command line. May be repeated.",
);

/// The sources that the options name. None without `--config` and `--from-env`.
pub(crate) fn sources(options: &Parsed) -> Result<Option<Sources>, Failure> {
    let (file, from_env) = (options.value("config")?.map(PathBuf::from), options.has("from-env"));
    if file.is_some() || from_env {
        return Ok(Some(Sources { file, from_env, overrides: options.values("override").to_vec() }));
    }
    match options.has("override") {
        true => Err(Failure::usage("--override needs --config or --from-env.")),
        false => Ok(None),
    }
}

fn required_sources(options: &Parsed) -> Result<Sources, Failure> {
    sources(options)?.ok_or_else(|| Failure::usage("Specify the broker's --config."))
}

/// The configuration that the options name.
pub(crate) fn load(options: &Parsed) -> Result<Configuration, Failure> {
    Configuration::load(&required_sources(options)?, CONTROL_PLANES)
        .map_err(|error| Failure::message(error.to_string()))
}

/// The log directories of a broker whose settings, such as those in `file`, name none.
///
/// # Errors
/// If the broker's data is in a former default, or if root runs the tool, and nothing shows that the broker is root's too: the default
/// is in the home of the broker's user.
pub(crate) fn default_log_dirs(file: Option<&Path>) -> Result<Vec<PathBuf>, Failure> {
    let dir = default_log_dir();
    check_default_has_data(&dir).map_err(|error| Failure::message(format!("{error}.")))?;
    let is_roots = |file: &Path| file.metadata().is_ok_and(|it| it.uid() == 0);
    if !geteuid().is_root() || file.is_none_or(is_roots) && dir.join(meta_properties::FILE_NAME).exists() {
        return Ok(vec![dir]);
    }
    Err(Failure::message(format!(
        "log.dirs is not set, and its default depends on the user who runs the broker. Run this tool as that user. Or name the \
         directory, as with --override log.dirs={} for a broker that runs as root.",
        dir.display()
    )))
}

/// Names the variables that `--from-env` would read, before a tool acts on `--config` without them.
pub(crate) fn report_ignored_variables(options: &Parsed) {
    report_variables_beside(options, "config");
}

/// Like [`report_ignored_variables`], for the file of another option.
pub(crate) fn report_variables_beside(options: &Parsed, option: &'static str) {
    let Some(file) = options.values(option).first().filter(|_| !options.has("from-env")) else { return };
    // Whoever reads the file reports its faults.
    let properties = Properties::load(file.as_ref()).unwrap_or_default();
    let variables = Environment::new(std::env::vars_os()).unread(&properties).join(", ");
    if !variables.is_empty() {
        tell!(
            "Ignoring the variables {variables}. Add --from-env if the broker starts with it, as in the container image."
        );
    }
}
