//! Settings from environment variables, by the conventions of the `apache/kafka` and Bitnami container images
//! (`--from-env`).
//!
//! Invariants: a variable that secures the broker in one of those images, or makes it part of a cluster,
//! takes effect or prevents startup. No message contains the value of a variable that may be a secret.

mod identity;
mod name;
mod security;
#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::meta_properties;

use crate::bounds::CLUSTER_ID_BYTES_MAX;
use crate::keys::plugin_keys;
use crate::keys::value::{items, trim};
use crate::properties::SYNONYMS;
use crate::{Properties, broker_key};

/// The cluster id comes from the first of these variables that is set.
const CLUSTER_ID_VARIABLES: [&str; 3] = ["CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "KAFKA_CLUSTER_ID"];

/// Where the `apache/kafka` image looks for stores and their passwords.
const SECRETS_DIR: &str = "/etc/kafka/secrets";

const LOG_DIRS: &str = "log.dirs";
const LISTENERS: &str = "listeners";
const ADVERTISED_VARIABLE: &str = "KAFKA_ADVERTISED_LISTENERS";

/// An environment variable that cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {why}", variable.escape_debug())]
pub struct VariableError {
    variable: String,
    why: String,
}

fn refuse<T>(variable: &str, why: impl Into<String>) -> Result<T, VariableError> {
    Err(VariableError { variable: variable.to_owned(), why: why.into() })
}

/// The cluster id that an environment variable sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterIdVariable {
    pub variable: &'static str,
    pub id: String,
}

/// The variables of a process. It has no `Debug`, since they include passwords.
pub struct Environment {
    variables: BTreeMap<String, OsString>,
    secrets_dir: PathBuf,
}

/// Which variable has set each key.
#[derive(Debug, Default)]
pub struct Origins(BTreeMap<String, String>);

/// The setting from one variable.
struct Setting {
    variable: String,
    value: String,
}

/// Settings by key.
type Settings = BTreeMap<String, Setting>;

impl Environment {
    /// Creates an environment from names and values, such as those of [`std::env::vars_os`].
    pub fn new(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Environment {
        let named = variables.into_iter().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
        Environment { variables: named.collect(), secrets_dir: SECRETS_DIR.into() }
    }

    /// Merges `file`, the variables and `overrides`, in increasing precedence. Blocks while it reads
    /// passwords from files.
    ///
    /// # Errors
    /// For the first variable that cannot be applied. Values are validated later, with those of the file.
    pub fn apply(
        &self,
        mut file: Properties,
        overrides: &Properties,
    ) -> Result<(Properties, Origins), VariableError> {
        security::check_jaas_option(self)?;
        identity::check_commands(self)?;
        let mut settings = self.settings()?;
        if file.get(LISTENERS).is_none() {
            derive_listeners(&mut settings);
        }
        let listeners = (overrides.get(LISTENERS))
            .or(settings.get(LISTENERS).map(|setting| setting.value.as_str()))
            .or(file.get(LISTENERS));
        let names = name::listener_names(listeners.unwrap_or_default());
        let settings = by_key(settings.into_iter().map(|(key, one)| (name::respell(key, &names), one)))?;
        let mut settings = security::resolve(settings, &self.secrets_dir)?;
        file.overlay(&settings.iter().map(|(key, one)| (key.as_str(), one.value.as_str())).collect());
        file.overlay(overrides);
        security::check_client_auth(&settings, &file)?;
        identity::check_initial_controllers(self, &file)?;
        settings.retain(|key, _| overrides.get(key).is_none());
        if !settings.contains_key(LOG_DIRS) && overrides.get(LOG_DIRS).is_none() {
            check_log_dir(&settings, &file)?;
        }
        Ok((file, Origins(settings.into_iter().map(|(key, one)| (key, one.variable)).collect())))
    }

    /// The cluster id, or None if no variable sets one. Like Kafka, this accepts ids that are not UUIDs.
    ///
    /// # Errors
    /// For an id that is too long, or is not one line of text.
    pub fn cluster_id(&self) -> Result<Option<ClusterIdVariable>, VariableError> {
        for variable in CLUSTER_ID_VARIABLES {
            let id = trim(self.text(variable)?);
            if id.len() > CLUSTER_ID_BYTES_MAX || id.contains(char::is_control) {
                let why = format!(
                    "a cluster id is one line of at most {CLUSTER_ID_BYTES_MAX} bytes. kafka-storage.sh random-uuid prints one"
                );
                return refuse(variable, why);
            }
            if !id.is_empty() {
                return Ok(Some(ClusterIdVariable { variable, id: id.to_owned() }));
            }
        }
        Ok(None)
    }

    /// The variables that would set a known key, except those that `file` reads through a config provider.
    pub fn unread(&self, file: &Properties) -> Vec<&str> {
        let is_provided = |variable: &str| file.iter().any(|(_, value)| value.contains(variable));
        let names = self.variables.keys().map(String::as_str);
        names.filter(|name| name::key(name).is_some_and(|key| is_known(&key)) && !is_provided(name)).collect()
    }

    /// The value of `variable`; empty if it is not set.
    fn text(&self, variable: &str) -> Result<&str, VariableError> {
        let text = self.variables.get(variable).map_or(Some(""), |value| value.to_str());
        text.map_or_else(|| refuse(variable, "the value is not UTF-8"), Ok)
    }

    fn settings(&self) -> Result<Settings, VariableError> {
        let mut found = Vec::new();
        for (variable, raw) in &self.variables {
            let Some(key) = name::key(variable) else { continue };
            let raw = raw.to_string_lossy();
            if is_known(&key)
                || !(name::is_for_others(variable, &raw) || security::check_bitnami(variable, &key, &raw)?)
            {
                let value = text::unescape(self.text(variable)?).or_else(|why| refuse(variable, why))?;
                found.push((key, Setting { variable: variable.clone(), value }));
            }
        }
        by_key(found)
    }
}

/// Whether `key` is a broker's key, with or without a listener's prefix, or one of the store of tiered storage.
fn is_known(key: &str) -> bool {
    broker_key(crate::listener::unprefixed_key(key).unwrap_or(key))
        .or_else(|| plugin_keys::find(key))
        .is_some()
}

/// # Errors
/// If two variables give one key different values.
fn by_key(found: impl IntoIterator<Item = (String, Setting)>) -> Result<Settings, VariableError> {
    let mut settings = Settings::new();
    for (key, setting) in found {
        if let Some(other) = settings.get(&key).filter(|other| other.value != setting.value) {
            let why = format!("{} sets {key} to another value. Remove one of the two", other.variable);
            return refuse(&setting.variable, why);
        }
        settings.insert(key, setting);
    }
    Ok(settings)
}

/// The file's `log.dirs` wins over a variable's `log.dir`, as in Kafka. But the file may be an image's default, and a new broker would
/// then start empty, outside the volume that the variable names.
fn check_log_dir(settings: &Settings, all: &Properties) -> Result<(), VariableError> {
    let is_formatted = |dir: &String| Path::new(dir).join(meta_properties::FILE_NAME).exists();
    match settings.get("log.dir") {
        Some(one) if all.overrules_log_dir() && !all.list(LOG_DIRS).iter().any(is_formatted) => refuse(
            &one.variable,
            "the configuration file's log.dirs wins over log.dir and holds no data, so the broker would start empty there. Set \
             KAFKA_LOG_DIRS instead, or remove this variable",
        ),
        _ => Ok(()),
    }
}

/// As in the `apache/kafka` image, if only `advertised.listeners` is set, the broker listens on those ports
/// on all interfaces.
fn derive_listeners(settings: &mut Settings) {
    let advertised = settings.get("advertised.listeners").filter(|one| one.variable == ADVERTISED_VARIABLE);
    let on_all_interfaces = |address: String| match (address.split_once("://"), address.rsplit_once(':')) {
        (Some((name, _)), Some((_, port))) => format!("{name}://0.0.0.0:{port}"),
        _ => address,
    };
    let addresses = advertised.map(|one| items(&one.value)).unwrap_or_default();
    let value = addresses.into_iter().map(on_all_interfaces).collect::<Vec<_>>().join(",");
    if !value.is_empty() && settings.get(LISTENERS).is_none_or(|set| set.value.is_empty()) {
        settings.insert(LISTENERS.to_owned(), Setting { variable: ADVERTISED_VARIABLE.to_owned(), value });
    }
}

impl Origins {
    /// The variable that has set `key`, or else its synonym.
    fn variable(&self, key: &str) -> Option<&String> {
        let mut synonyms = SYNONYMS.iter().filter(|pair| pair.contains(&key)).flatten();
        self.0.get(key).or_else(|| synonyms.find_map(|synonym| self.0.get(*synonym)))
    }

    /// The variables that set the keys which `message` mentions, as a list to add to that message. None if
    /// there are none.
    pub fn mentioned_in(&self, message: &str) -> Option<String> {
        let words = message.split(|letter: char| !letter.is_alphanumeric() && !"._-".contains(letter));
        let mut variables: Vec<&str> = Vec::new();
        for variable in words.filter_map(|word| self.variable(word.trim_end_matches('.'))) {
            if !variables.contains(&variable.as_str()) {
                variables.push(variable);
            }
        }
        (!variables.is_empty()).then(|| variables.join(", "))
    }
}
