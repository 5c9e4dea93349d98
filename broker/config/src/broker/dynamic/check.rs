//! The rules for a change of dynamic broker settings, beyond those that also hold in `server.properties`.

use std::collections::BTreeMap;

use thalweg_security::placeholder;

use super::{DynamicConfig, is_dynamic, is_per_broker};
use crate::broker::misplaced;
use crate::broker::tiered::plugin::Plugin;
use crate::error::ConfigError;
use crate::keys::listener_keys::{base_key, is_security_setting, is_store_key, split_prefix};
use crate::{BrokerConfig, Properties};

/// Keys that Kafka lets change by at most a factor of two at a time.
pub(super) const THREAD_KEYS: &[&str] = &[
    "background.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
];

/// Limited like [`THREAD_KEYS`], but with different error messages.
const CLEANER_THREADS: &str = "log.cleaner.threads";

/// Keys that may be 0 in `server.properties`, but cannot be set to 0 dynamically.
const POSITIVE_KEYS: &[&str] = &["max.connection.creation.rate", "max.connections"];

/// Why a dynamic configuration is refused. The texts are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDynamicConfig {
    #[error("Cannot update these configs dynamically: Set({0})")]
    NotDynamic(String),
    #[error("Cannot update these configs at default cluster level, broker id must be specified: Set({0})")]
    PerBroker(String),
    #[error(
        "These security configs can be dynamically updated only per-listener using the listener prefix: Set({0})"
    )]
    NoListenerPrefix(String),
    #[error(
        "Invalid value org.apache.kafka.common.config.ConfigException: Dynamic thread count update validation failed for \
         {key}={value}, value {rule} the current value {current} for configuration Invalid dynamic configuration"
    )]
    Threads { key: String, value: i64, current: i64, rule: &'static str },
    #[error(
        "Invalid value org.apache.kafka.common.config.ConfigException: Log cleaner threads {0} for configuration Invalid \
         dynamic configuration"
    )]
    CleanerThreads(String),
    #[error(
        "Invalid value org.apache.kafka.common.config.ConfigException: Invalid {0} 0 for configuration Invalid dynamic \
         configuration"
    )]
    Zero(String),
    /// A topic setting, with what to do instead.
    #[error("{0}")]
    Misplaced(String),
    #[error(transparent)]
    Value(#[from] ConfigError),
}

impl InvalidDynamicConfig {
    /// Returns this error with the values that config providers supplied to `properties` redacted.
    fn redacted(self, properties: &Properties) -> Self {
        let message = self.to_string();
        let redacted = properties.redact(&message);
        if redacted == message { self } else { ConfigError::Conflict(redacted).into() }
    }
}

/// Validates that `dynamic` may replace the dynamic settings of `config`.
pub(super) fn check_change(
    config: &BrokerConfig,
    dynamic: &DynamicConfig,
) -> Result<(), InvalidDynamicConfig> {
    check_names(config, dynamic)?;
    check_listener_types(dynamic)?;
    check_overridden_defaults(config, dynamic)?;
    let (before, after) = (&config.effective, config.merged(dynamic)?);
    check_positive(before, &after)?;
    check_threads(config, &after).map_err(|error| error.redacted(&after).redacted(before))
}

pub(super) fn check_names(
    config: &BrokerConfig,
    dynamic: &DynamicConfig,
) -> Result<(), InvalidDynamicConfig> {
    check_names_of(config, &dynamic.broker, false)?;
    check_names_of(config, &dynamic.cluster, true)
}

impl BrokerConfig {
    /// Whether nothing in this broker reads a dynamic setting of this name. A plugin of a Kafka broker may. Names that begin with
    /// `thalweg.` are those in which the tools keep notes, such as which throttles they have set.
    pub fn is_unknown_setting(&self, name: &str) -> bool {
        let key =
            self.key(name).or_else(|| Plugin::new(&self.properties).key(name)).or_else(|| base_key(name));
        key.is_none() && !placeholder::is_key(name) && !name.starts_with("thalweg.")
    }
}

/// Unknown keys pass, because a Kafka broker may have stored them for its plugins.
fn check_names_of(
    config: &BrokerConfig,
    settings: &BTreeMap<String, String>,
    is_cluster: bool,
) -> Result<(), InvalidDynamicConfig> {
    let plugin = Plugin::new(&config.properties);
    let is_known = |name: &str| config.key(name).or_else(|| plugin.key(name)).is_some();
    let named = |is_wrong: &dyn Fn(&str) -> bool| {
        let names: Vec<&str> = settings.keys().map(String::as_str).filter(|name| is_wrong(name)).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    if let Some(advice) = settings.keys().find_map(|name| misplaced::advice(name)) {
        return Err(InvalidDynamicConfig::Misplaced(advice));
    }
    if let Some(names) = named(&|name| (is_known(name) || is_security_setting(name)) && !is_dynamic(name)) {
        return Err(InvalidDynamicConfig::NotDynamic(names));
    }
    if let Some(names) = named(&is_store_key) {
        return Err(InvalidDynamicConfig::NoListenerPrefix(names));
    }
    match named(&|name| is_cluster && is_per_broker(name)) {
        Some(names) => Err(InvalidDynamicConfig::PerBroker(names)),
        None => Ok(()),
    }
}

/// Checks the types of listener settings, even if the listener does not exist yet. Placeholders are checked
/// when they are resolved.
fn check_listener_types(dynamic: &DynamicConfig) -> Result<(), ConfigError> {
    for (name, text) in dynamic.broker.iter().chain(&dynamic.cluster).filter(|(_, text)| !text.contains("${"))
    {
        base_key(name).map(|key| key.parse(text)).transpose()?;
    }
    Ok(())
}

/// Validates new cluster-wide defaults as if this broker did not override them, because other brokers will use them. The rule on
/// thread counts does not apply: it depends on the current value of each broker.
fn check_overridden_defaults(
    config: &BrokerConfig,
    dynamic: &DynamicConfig,
) -> Result<(), InvalidDynamicConfig> {
    let Some(exposed) = dynamic.exposing_new_defaults(&config.dynamic) else { return Ok(()) };
    check_positive(&config.merged(dynamic)?, &config.merged(&exposed)?)?;
    config.resolved(exposed).map(drop)
}

fn check_positive(before: &Properties, after: &Properties) -> Result<(), InvalidDynamicConfig> {
    let is_limit = |name: &str| POSITIVE_KEYS.contains(&split_prefix(name).map_or(name, |(_, key)| key));
    let is_zero = |text: &str| text.trim().parse() == Ok(0);
    let becomes_zero = |(name, text): &(&str, &str)| {
        is_limit(name) && is_zero(text) && !before.get(name).is_some_and(is_zero)
    };
    after
        .iter()
        .find(becomes_zero)
        .map_or(Ok(()), |(name, _)| Err(InvalidDynamicConfig::Zero(name.to_owned())))
}

fn check_threads(config: &BrokerConfig, after: &Properties) -> Result<(), InvalidDynamicConfig> {
    for name in THREAD_KEYS {
        let Some((current, value)) = numbers(config, after, name) else { continue };
        let rule = match value {
            _ if value < current / 2 => "should be at least half",
            _ if value > current.saturating_mul(2) => "should not be greater than double",
            _ => continue,
        };
        return Err(InvalidDynamicConfig::Threads { key: (*name).to_owned(), value, current, rule });
    }
    check_cleaner_threads(config, after)
}

fn check_cleaner_threads(config: &BrokerConfig, after: &Properties) -> Result<(), InvalidDynamicConfig> {
    let Some((current, value)) = numbers(config, after, CLEANER_THREADS) else { return Ok(()) };
    let rule = match value {
        _ if value == current => return Ok(()),
        0 => "should be at least 1".to_owned(),
        _ if value < current / 2 => {
            format!("cannot be reduced to less than half the current value {current}")
        }
        _ if value > current.saturating_mul(2) => {
            format!("cannot be increased to more than double the current value {current}")
        }
        _ => return Ok(()),
    };
    Err(InvalidDynamicConfig::CleanerThreads(rule))
}

/// The value of `name` in `config`, and in `after`.
fn numbers(config: &BrokerConfig, after: &Properties, name: &str) -> Option<(i64, i64)> {
    let default = config.key(name)?.default;
    let number = |properties: &Properties| properties.get(name).or(default)?.trim().parse().ok();
    number(&config.effective).zip(number(after))
}
