//! Typed access to the [plugin's keys](crate::keys::plugin_keys), under the prefixes that the file has chosen.
//!
//! Callers name a key with its default prefix. Errors name it as the file does.

use crate::keys::plugin_keys::{self, LIST_PREFIX, STORE_PREFIX};
use crate::keys::value::trim;
use crate::{ConfigError, InvalidValue, Key, Properties, Value};

/// The plugin's settings in a file.
#[derive(Clone, Copy)]
pub(crate) struct Plugin<'a> {
    properties: &'a Properties,
    /// Each default prefix, with the one that replaces it.
    prefixes: [(&'static str, &'a str); 2],
}

impl<'a> Plugin<'a> {
    pub(crate) fn new(properties: &'a Properties) -> Plugin<'a> {
        let prefix = |key, default: &'static str| {
            (default, properties.get(key).map(trim).filter(|prefix| !prefix.is_empty()).unwrap_or(default))
        };
        let prefixes = [
            prefix("remote.log.storage.manager.impl.prefix", STORE_PREFIX),
            prefix("remote.log.metadata.manager.impl.prefix", LIST_PREFIX),
        ];
        Plugin { properties, prefixes }
    }

    /// The name that `key` has in the file.
    pub(super) fn name(&self, key: &str) -> String {
        let own = |(default, own): &(&str, &str)| Some(format!("{own}{}", key.strip_prefix(default)?));
        self.prefixes.iter().find_map(own).unwrap_or_else(|| unreachable!("{key} has a default prefix"))
    }

    /// The definition of the key that the file calls `name`.
    pub(crate) fn key(&self, name: &str) -> Option<&'static Key> {
        let find = |(default, own): &(&str, &str)| {
            plugin_keys::find(&format!("{default}{}", name.strip_prefix(own)?))
        };
        self.prefixes.iter().find_map(find)
    }

    /// Whether `name` has one of the prefixes and is no broker key.
    pub(crate) fn covers(&self, name: &str) -> bool {
        self.prefixes.iter().any(|(_, own)| name.starts_with(own)) && crate::broker_key(name).is_none()
    }

    /// The names of all settings with one of the prefixes, known or not.
    pub(super) fn names(self) -> impl Iterator<Item = &'a str> {
        self.properties.iter().map(|(name, _)| name).filter(move |name| self.covers(name))
    }

    /// Validates every known setting, even one that is unused.
    pub(super) fn check(&self) -> Result<(), InvalidValue> {
        for (name, text) in self.properties.iter() {
            if let Some(key) = self.key(name) {
                key.parse(text).map_err(|error| InvalidValue { key: name.to_owned(), ..error })?;
            }
        }
        Ok(())
    }

    pub(super) fn is_set(&self, key: &str) -> bool {
        self.properties.get(&self.name(key)).is_some()
    }

    /// The effective value, clamped to the key's limit.
    pub(super) fn value(&self, key: &str) -> Result<Option<Value>, InvalidValue> {
        let Some(definition) = plugin_keys::find(key) else { unreachable!("{key} is not in the table") };
        let name = self.name(key);
        let Some(text) = self.properties.get(&name) else { return Ok(definition.default_value()) };
        let value = definition.parse(text).map_err(|error| InvalidValue { key: name, ..error })?;
        Ok(Some(definition.applied(value)))
    }

    /// A string value. An empty string counts as not set.
    pub(super) fn text(&self, key: &str) -> Result<Option<String>, InvalidValue> {
        Ok(self.value(key)?.map(|value| value.to_string()).filter(|text| !text.is_empty()))
    }

    /// A string that must be set. `fix` completes the sentence "Set it to".
    pub(super) fn required(&self, key: &str, fix: &str) -> Result<String, ConfigError> {
        let missing = || format!("Missing required configuration {}. Set it to {fix}", self.name(key));
        self.text(key)?.ok_or_else(|| ConfigError::Conflict(missing()))
    }

    pub(super) fn list(&self, key: &str) -> Vec<String> {
        self.properties.list(&self.name(key))
    }

    pub(super) fn flag(&self, key: &str) -> Result<bool, InvalidValue> {
        Ok(self.value(key)? == Some(Value::Boolean(true)))
    }

    /// A number, or None if it is not set or `T` cannot hold it, such as -1 for an unsigned type.
    pub(super) fn number<T: TryFrom<i64>>(&self, key: &str) -> Result<Option<T>, InvalidValue> {
        Ok(match self.value(key)? {
            Some(Value::Number(number)) => T::try_from(number).ok(),
            _ => None,
        })
    }

    /// The error for a `value` of `key` that is not a secret.
    pub(super) fn invalid(&self, key: &str, value: &str, allowed: impl Into<String>) -> ConfigError {
        InvalidValue { key: self.name(key), value: value.to_owned(), allowed: allowed.into() }.into()
    }
}
