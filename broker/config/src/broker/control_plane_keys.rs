//! Keys that a control plane adds. They are validated, described and read-only like those in this crate's
//! tables, and cause no warning. Such a key may have the name of a Kafka key that otherwise has no effect.

use crate::{BrokerConfig, ConfigError, InvalidValue, Key, Value, broker_key};

impl BrokerConfig {
    /// Returns this configuration with `keys` added to the known keys.
    ///
    /// # Errors
    /// The first invalid value of one of `keys`.
    pub fn with_keys(mut self, keys: &'static [Key]) -> Result<BrokerConfig, ConfigError> {
        for key in keys {
            self.value(key)?;
        }
        self.control_plane_keys.extend(keys);
        Ok(self)
    }

    /// The value of `key` in the file, or else its default.
    ///
    /// # Errors
    /// If the value is invalid for the key.
    pub fn value(&self, key: &Key) -> Result<Option<Value>, InvalidValue> {
        self.properties
            .get(key.name)
            .map_or_else(|| Ok(key.default_value()), |text| key.parse(text).map(Some))
    }

    pub(crate) fn control_plane_key(&self, name: &str) -> Option<&'static Key> {
        self.control_plane_keys.iter().copied().find(|key| key.name == name)
    }

    /// The definition of a broker key: the control plane's, or else this crate's, with the default that
    /// applies to this broker.
    pub fn key(&self, name: &str) -> Option<&'static Key> {
        self.control_plane_key(name).or_else(|| self.kafka4_default(name)).or_else(|| broker_key(name))
    }
}
