//! Loads the configuration: the file, then the environment variables with `--from-env`, then each `--override`.

use thalweg_config::{BrokerConfig, ClusterIdVariable, Environment, Origins, Properties};
use thalweg_lifecycle::{Selector, configure};

use super::BrokerError;
use super::arguments::Sources;

/// The configuration that a broker starts with.
pub(super) struct Configuration {
    pub config: BrokerConfig,
    pub cluster_id: Option<ClusterIdVariable>,
    pub origins: Origins,
}

/// Loads the configuration and logs its warnings. Each message names the environment variables that it
/// concerns, or else the file.
pub(super) fn load(sources: &Sources, control_planes: &[Selector]) -> Result<Configuration, BrokerError> {
    let environment = Environment::new(std::env::vars_os());
    let (properties, origins) = properties(sources, &environment)?;
    let cluster_id = if sources.from_env { environment.cluster_id()? } else { None };
    let file = sources.file.as_ref().map_or("--from-env".to_owned(), |file| file.display().to_string());
    let (config, _) = resolve(properties, control_planes, |message| {
        origins.mentioned_in(message).unwrap_or_else(|| file.clone())
    })?;
    Ok(Configuration { config, cluster_id, origins })
}

/// The configuration of an embedded broker, and its warnings. No environment variable is read.
pub(super) fn of_properties(
    properties: Properties,
    control_planes: &[Selector],
) -> Result<(Configuration, Vec<String>), BrokerError> {
    let (config, warnings) = resolve(properties, control_planes, |_| "broker configuration".to_owned())?;
    Ok((Configuration { config, cluster_id: None, origins: Origins::default() }, warnings))
}

/// Validates the properties, and logs the warnings. `place` names the source of the keys that a message mentions.
fn resolve(
    properties: Properties,
    control_planes: &[Selector],
    place: impl Fn(&str) -> String,
) -> Result<(BrokerConfig, Vec<String>), BrokerError> {
    // The CPUs in the affinity mask, or the cgroup CPU quota rounded down. With more threads than that, all of them
    // stall whenever the quota is exhausted.
    let cores = std::thread::available_parallelism().map_err(BrokerError::Cores)?;
    let (config, warnings) = configure(control_planes, properties, cores.get())
        .map_err(|source| BrokerError::Config { place: place(&source.to_string()), source })?;
    for warning in &warnings {
        tracing::warn!(event = "config_warning", "{}: {warning}", place(warning));
    }
    Ok((config, warnings))
}

fn properties(sources: &Sources, environment: &Environment) -> Result<(Properties, Origins), BrokerError> {
    let mut file = sources.file.as_deref().map(Properties::load).transpose()?.unwrap_or_default();
    if sources.from_env {
        let mut overrides = Properties::default();
        sources.overrides.iter().try_for_each(|setting| overrides.apply_override(setting))?;
        return Ok(environment.apply(file, &overrides)?);
    }
    sources.overrides.iter().try_for_each(|setting| file.apply_override(setting))?;
    let unread = environment.unread(&file);
    if !unread.is_empty() {
        tracing::info!(
            event = "environment_ignored",
            "Ignoring the environment variables {}. To take settings from them, start with --from-env",
            unread.join(", ")
        );
    }
    Ok((file, Origins::default()))
}
