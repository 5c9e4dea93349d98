//! Keys that a control plane brings along. They are validated, described and read-only like those in this crate's tables, and cause
//! no warning. One may have the name of a Kafka key that otherwise has no effect.

use crate::{BrokerConfig, ConfigError, InvalidValue, Key, Value, broker_key};

impl BrokerConfig {
    /// This configuration, in which `keys` are known too.
    ///
    /// # Errors
    /// The first value that one of them does not allow.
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
    /// If the key does not allow it.
    pub fn value(&self, key: &Key) -> Result<Option<Value>, InvalidValue> {
        self.properties
            .get(key.name)
            .map_or_else(|| Ok(key.default_value()), |text| key.parse(text).map(Some))
    }

    pub(crate) fn control_plane_key(&self, name: &str) -> Option<&'static Key> {
        self.control_plane_keys.iter().copied().find(|key| key.name == name)
    }

    /// The row of a broker's key: the control plane's, or else this crate's, with the default that applies to this broker.
    pub fn key(&self, name: &str) -> Option<&'static Key> {
        self.control_plane_key(name).or_else(|| self.kafka4_default(name)).or_else(|| broker_key(name))
    }
}
