//! Connection limits of single listeners (KIP-402, KIP-612): `listener.name.NAME.max.connections` and
//! `listener.name.NAME.max.connection.creation.rate`.

use std::collections::BTreeMap;

use crate::keys::broker_keys;
use crate::keys::listener_keys::split_prefix;
use crate::keys::value::{InvalidValue, Value};
use crate::{BrokerConfig, Properties};

const CONNECTIONS: &str = "max.connections";
const RATE: &str = "max.connection.creation.rate";

/// The limits by upper-case listener name. The listener need not exist, since it may be added later.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    connections: BTreeMap<String, usize>,
    rates: BTreeMap<String, u32>,
}

pub(crate) fn resolve(properties: &Properties) -> Result<ListenerLimits, InvalidValue> {
    let mut limits = ListenerLimits::default();
    for (name, text) in properties.iter() {
        let Some((listener, key @ (CONNECTIONS | RATE))) = split_prefix(name) else { continue };
        let parsed = broker_keys::find(key).map(|key| key.parse(text)).transpose();
        let parsed = parsed.map_err(|error| InvalidValue { key: name.to_owned(), ..error })?;
        let Some(Value::Number(limit)) = parsed else { continue };
        let (listener, limit) = (listener.to_uppercase(), u32::try_from(limit).unwrap_or(u32::MAX));
        match key {
            CONNECTIONS => drop(limits.connections.insert(listener, limit as usize)),
            _ => drop(limits.rates.insert(listener, limit)),
        }
    }
    Ok(limits)
}

impl BrokerConfig {
    /// The maximum number of open connections of a listener. As in Kafka, the broker-wide limit is the default.
    pub fn connections_max_of(&self, listener: &str) -> usize {
        self.listener_limits.connections.get(listener).copied().unwrap_or(self.connections_max)
    }

    /// The maximum number of new connections per second of a listener. The broker-wide limit is the default.
    pub fn connection_rate_max_of(&self, listener: &str) -> u32 {
        self.listener_limits.rates.get(listener).copied().unwrap_or(self.connection_rate_max)
    }
}
