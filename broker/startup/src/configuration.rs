//! Loads the configuration: the file, then the environment variables with `--from-env`, then each `--override`.

use std::path::PathBuf;

use nix::sys::resource::{Resource, getrlimit};
use thalweg_config::{BrokerConfig, ClusterIdVariable, Environment, Origins, Properties};
use thalweg_lifecycle::{Selector, configure};

use crate::error::StartupError;
use crate::memory;

/// Where the settings come from. Each source overrides those above it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sources {
    pub file: Option<PathBuf>,
    pub from_env: bool,
    /// Each is `property=value`.
    pub overrides: Vec<String>,
}

impl Sources {
    /// Merges the sources, and validates no value.
    ///
    /// # Errors
    /// If the file, a variable or an override cannot be read.
    pub fn properties(&self) -> Result<(Properties, Origins), StartupError> {
        let mut file = self.file.as_deref().map(Properties::load).transpose()?.unwrap_or_default();
        if self.from_env {
            let mut overrides = Properties::default();
            self.overrides.iter().try_for_each(|setting| overrides.apply_override(setting))?;
            return Ok(Environment::new(std::env::vars_os()).apply(file, &overrides)?);
        }
        self.overrides.iter().try_for_each(|setting| file.apply_override(setting))?;
        Ok((file, Origins::default()))
    }

    /// The name of the sources in a message.
    pub fn name(&self) -> String {
        self.file.as_ref().map_or("--from-env".to_owned(), |file| file.display().to_string())
    }
}

/// The configuration that a broker starts with.
pub struct Configuration {
    pub config: BrokerConfig,
    pub cluster_id: Option<ClusterIdVariable>,
    pub origins: Origins,
    /// The settings that are unknown, suspicious or without effect.
    pub warnings: Vec<String>,
    /// The environment variables that only `--from-env` would read.
    pub ignored_variables: Vec<String>,
}

impl Configuration {
    /// Loads the configuration and logs its warnings.
    ///
    /// # Errors
    /// The first invalid setting. The message names the environment variables that it concerns, or else the file.
    pub fn load(sources: &Sources, control_planes: &[Selector]) -> Result<Configuration, StartupError> {
        let environment = Environment::new(std::env::vars_os());
        let (properties, origins) = sources.properties()?;
        let (cluster_id, ignored_variables) = match sources.from_env {
            true => (environment.cluster_id()?, Vec::new()),
            false => (None, environment.unread(&properties).into_iter().map(str::to_owned).collect()),
        };
        if !ignored_variables.is_empty() {
            tracing::info!(
                event = "environment_ignored",
                "Ignoring the environment variables {}. To take settings from them, start with --from-env",
                ignored_variables.join(", ")
            );
        }
        let resolved = resolve(properties, control_planes, origins, &sources.name())?;
        Ok(Configuration { cluster_id, ignored_variables, ..resolved })
    }

    /// The configuration of an embedded broker. No environment variable is read.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn of_properties(
        properties: Properties,
        control_planes: &[Selector],
    ) -> Result<Configuration, StartupError> {
        resolve(properties, control_planes, Origins::default(), "broker configuration")
    }
}

/// Validates the properties, and logs the warnings. `name` is the source of the keys that no variable has set.
fn resolve(
    properties: Properties,
    control_planes: &[Selector],
    origins: Origins,
    name: &str,
) -> Result<Configuration, StartupError> {
    let place = |message: &str| origins.mentioned_in(message).unwrap_or_else(|| name.to_owned());
    // The CPUs in the affinity mask, or the cgroup CPU quota rounded down. With more threads than that, all of them
    // stall whenever the quota is exhausted.
    let cores = std::thread::available_parallelism().map_err(StartupError::Cores)?;
    let data_bytes_max = getrlimit(Resource::RLIMIT_DATA).map_or(u64::MAX, |(soft, _)| soft);
    let memory_bytes = thalweg_engine_core::io::memory_limit_bytes().min(data_bytes_max);
    let (mut config, mut warnings) =
        configure(control_planes, properties, memory::usable_cores(cores.get(), memory_bytes))
            .map_err(|source| StartupError::Config { place: place(&source.to_string()), source })?;
    warnings.extend(memory::fit(&mut config, memory_bytes));
    for warning in &warnings {
        tracing::warn!(event = "config_warning", "{}: {warning}", place(warning));
    }
    Ok(Configuration { config, cluster_id: None, origins, warnings, ignored_variables: Vec::new() })
}
