//! A cache of the values that config providers supply for dynamic settings.
//!
//! Settings are validated and applied on a shard, which must not block on file reads. So
//! [`BrokerConfig::read_providers`] runs on another thread first, and caches its results here. On a cache
//! miss, as at startup, placeholders are resolved inline.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use thalweg_security::placeholder::{self, PlaceholderError};

use crate::bounds::PROVIDED_RESULTS_MAX;
use crate::{BrokerConfig, DynamicConfig, Properties, is_listener_setting};

/// Dynamic settings that have a placeholder or declare a provider.
type Inputs = BTreeMap<String, String>;

/// The file's properties overridden by the [`Inputs`], with placeholders resolved.
type Resolution = Result<Properties, PlaceholderError>;

/// The cache of provider results. All configurations derived from one file share it.
#[derive(Clone, Default)]
pub struct Provided {
    /// The cached results, newest first.
    results: Arc<Mutex<VecDeque<(Inputs, Resolution)>>>,
    records: bool,
}

impl std::fmt::Debug for Provided {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Provided").finish_non_exhaustive()
    }
}

impl Provided {
    /// Returns `file` overridden by `dynamic`, with placeholders resolved.
    pub(crate) fn merge(&self, file: &Properties, dynamic: &DynamicConfig) -> Resolution {
        let (inputs, plain): (Inputs, Inputs) =
            BTreeMap::from_iter(settings(dynamic)).into_iter().partition(is_input);
        let known = self.lock().iter().find(|(known, _)| *known == inputs).map(|(_, result)| result.clone());
        let mut merged = known.unwrap_or_else(|| self.read(file, inputs))?;
        plain.into_iter().for_each(|(name, value)| merged.set(name, value));
        Ok(merged)
    }

    fn read(&self, file: &Properties, inputs: Inputs) -> Resolution {
        let mut merged = file.clone();
        if inputs.is_empty() {
            return Ok(merged);
        }
        inputs.iter().for_each(|(name, value)| merged.set(name.clone(), value.clone()));
        let result = merged.resolve_placeholders();
        if self.records {
            self.keep(inputs, result.clone());
        }
        result
    }

    fn keep(&self, inputs: Inputs, result: Resolution) {
        let mut results = self.lock();
        results.retain(|(known, _)| *known != inputs);
        results.push_front((inputs, result));
        results.truncate(PROVIDED_RESULTS_MAX);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Inputs, Resolution)>> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All dynamic settings except listener settings. Per-broker values follow the cluster-wide defaults that
/// they override.
fn settings(dynamic: &DynamicConfig) -> impl Iterator<Item = (String, String)> {
    let all = dynamic.cluster.iter().chain(&dynamic.broker).filter(|(name, _)| !is_listener_setting(name));
    all.map(|(name, value)| (name.clone(), value.clone()))
}

fn is_input((name, value): &(String, String)) -> bool {
    placeholder::is_key(name) || value.contains("${")
}

impl DynamicConfig {
    /// Whether validating or applying these settings may need a config provider.
    pub fn uses_providers(&self) -> bool {
        settings(self).any(|setting| is_input(&setting))
    }
}

impl BrokerConfig {
    /// Resolves the placeholders in `stored` again and caches the result, so that validating and applying
    /// these settings reads no file. Blocks.
    pub fn read_providers(&self, stored: DynamicConfig) {
        let fresh = Provided { records: true, ..Provided::default() };
        let recording = BrokerConfig { provided: fresh.clone(), ..self.clone() };
        for settings in stored.exposing_new_defaults(&self.dynamic).into_iter().chain([stored]) {
            recording.with_stored_dynamic(settings, |_, _| {});
        }
        for (inputs, result) in fresh.lock().drain(..).rev() {
            self.provided.keep(inputs, result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve;

    fn config() -> BrokerConfig {
        let providers = [
            ("config.providers", "file"),
            ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ];
        resolve(providers.into_iter().collect(), 1).unwrap().0
    }

    #[test]
    fn a_default_from_a_provider_is_validated_even_if_this_broker_overrides_it() {
        let (config, folder) = (config(), tempfile::tempdir().unwrap());
        let file = folder.path().join("values");
        let retention = |value: String| [("log.retention.ms".to_owned(), value)].into();
        let cluster = retention(format!("${{file:{}:ms}}", file.display()));
        let stored = DynamicConfig { broker: retention("5".to_owned()), cluster };
        assert!(stored.uses_providers());
        for (ms, is_valid) in [("7", true), ("7d", false)] {
            std::fs::write(&file, format!("ms={ms}")).unwrap();
            config.read_providers(stored.clone());
            std::fs::remove_file(&file).unwrap();
            assert_eq!(config.with_dynamic(stored.clone()).is_ok(), is_valid, "{ms}");
        }
    }

    #[test]
    fn a_value_from_a_provider_is_validated_as_a_change_and_redacted_in_the_error() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("values");
        let alter = |config: &BrokerConfig, key: &str, value: u32| {
            let broker = [(key.to_owned(), format!("${{file:{}:n}}", file.display()))].into();
            let stored = DynamicConfig { broker, ..DynamicConfig::default() };
            std::fs::write(&file, format!("n={value}")).unwrap();
            config.read_providers(stored.clone());
            std::fs::remove_file(&file).unwrap();
            config.with_dynamic(stored).map_err(|error| error.to_string())
        };
        let limited = alter(&config(), "max.connections", 5).unwrap();
        for config in [config(), limited] {
            assert!(alter(&config, "max.connections", 0).unwrap_err().contains("Invalid max.connections 0"));
        }
        let doubled = alter(&config(), "num.io.threads", 16).unwrap();
        assert!(alter(&doubled, "num.io.threads", 32).is_ok());
        let refusal = alter(&doubled, "num.io.threads", 33).unwrap_err();
        assert!(
            refusal.contains("num.io.threads=${file:")
                && refusal.contains("double the current value ${file:"),
            "{refusal}"
        );
    }

    #[test]
    fn cached_provider_results_are_applied_without_reading_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("values");
        let config = config();
        let broker = [("log.retention.ms".to_owned(), format!("${{file:{}:ms}}", file.display()))].into();
        let stored = DynamicConfig { broker, ..DynamicConfig::default() };
        assert!(stored.uses_providers() && !DynamicConfig::default().uses_providers());
        for ms in [7, 8] {
            std::fs::write(&file, format!("ms={ms}")).unwrap();
            config.read_providers(stored.clone());
            std::fs::remove_file(&file).unwrap();
            let applied = config.with_stored_dynamic(stored.clone(), |name, error| panic!("{name}: {error}"));
            for config in [config.with_dynamic(stored.clone()).unwrap(), applied] {
                assert_eq!(config.topic_defaults.log.retention_ms, Some(ms));
            }
        }
        config.read_providers(stored.clone());
        std::fs::write(&file, "ms=9").unwrap();
        assert!(config.with_dynamic(stored).is_err(), "a failure is not tried again on the shard");
    }
}
