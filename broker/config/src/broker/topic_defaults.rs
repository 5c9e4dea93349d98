//! The defaults of topic settings, from the broker keys that are their synonyms.

use std::collections::BTreeMap;

use crate::TopicConfig;
use crate::error::{ConfigError, refuse};
use crate::keys::topic_keys::{HIDDEN_TOPIC_KEYS, TOPIC_KEYS};
use crate::keys::value::{InvalidValue, Value};
use crate::reader::Reader;
use crate::topic::BrokerWide;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// Builds the topic defaults from the broker keys that the topic table lists as synonyms.
pub(super) fn resolve(reader: &Reader<'_>, has_tiered_storage: bool) -> Result<TopicConfig, ConfigError> {
    let mut set = BTreeMap::new();
    for key in TOPIC_KEYS.iter().chain(HIDDEN_TOPIC_KEYS) {
        let Some(synonym) = key.synonym else { continue };
        let Some(value) = topic_default(reader, synonym)? else { continue };
        // The topic key's bounds also apply to its default. The error names the broker key that the operator set.
        key.parse(&value.to_string()).map_err(|error| InvalidValue { key: synonym.to_owned(), ..error })?;
        set.insert(key.name, value);
    }
    let broker = BrokerWide {
        producer_id_expiration_ms: reader.unsigned("producer.id.expiration.ms")?,
        sets_min_isr: reader.is_set("min.insync.replicas"),
        has_tiered_storage,
        validates_compressed_batches: reader.flag("compression.validation.enable")?,
        limits_future_timestamps: [
            "log.message.timestamp.after.max.ms",
            "log.message.timestamp.difference.max.ms",
        ]
        .iter()
        .any(|key| reader.is_set(key)),
    };
    let defaults = TopicConfig::defaults(set, broker);
    // This is the only topic check that spans two keys. With defaults that fail it, no topic could be altered.
    defaults.check_compaction_lag().map_err(|error| {
        ConfigError::Conflict(format!(
            "log.cleaner.min.compaction.lag.ms, log.cleaner.max.compaction.lag.ms: {error}"
        ))
    })?;
    Ok(defaults)
}

fn topic_default(reader: &Reader<'_>, synonym: &str) -> Result<Option<Value>, ConfigError> {
    let at_least = |found: Option<(String, i64)>, min: i64| match found {
        Some((key, ms)) if ms < min => refuse(&key, ms, format!("{key} must be at least {min} ms")),
        found => Ok(found.map(|(_, ms)| Value::Number(ms))),
    };
    match synonym {
        "log.retention.ms" => retention_ms(reader),
        "log.roll.ms" => at_least(reader.first_ms(&[("log.roll.ms", 1), ("log.roll.hours", HOUR_MS)])?, 1),
        "log.roll.jitter.ms" => {
            at_least(reader.first_ms(&[("log.roll.jitter.ms", 1), ("log.roll.jitter.hours", HOUR_MS)])?, 0)
        }
        "log.flush.interval.ms" => at_least(
            reader.first_ms(&[("log.flush.interval.ms", 1), ("log.flush.scheduler.interval.ms", 1)])?,
            0,
        ),
        // Use the value as it was set: the topic key has the same default and applies its own limit.
        _ => Ok(match (crate::broker_key(synonym), reader.properties.get(synonym)) {
            (Some(key), Some(text)) => Some(key.parse(text)?),
            _ => None,
        }),
    }
}

/// Kafka treats any negative retention as unlimited, and rejects 0.
fn retention_ms(reader: &Reader<'_>) -> Result<Option<Value>, ConfigError> {
    let units =
        [("log.retention.ms", 1), ("log.retention.minutes", MINUTE_MS), ("log.retention.hours", HOUR_MS)];
    match reader.first_ms(&units)? {
        Some((key, 0)) => {
            refuse(&key, 0, "log.retention.ms must be unlimited (-1) or, equal or greater than 1")
        }
        found => Ok(found.map(|(_, ms)| Value::Number(ms.max(-1)))),
    }
}

#[cfg(test)]
mod tests {
    use crate::{BrokerConfig, DynamicConfig};

    fn resolved(settings: &[(&str, &str)]) -> BrokerConfig {
        crate::resolve(settings.iter().copied().collect(), 1).unwrap().0
    }

    /// The limit on future timestamps, and whether it is checked against the batch header's max timestamp only.
    fn ahead_max(config: &BrokerConfig, topic: &[(&str, &str)]) -> (i64, bool) {
        let append = config.topic_defaults.with_overrides(topic.iter().copied()).unwrap().append;
        (append.timestamp_after_max_ms, append.trusts_max_timestamp)
    }

    /// One record with a timestamp in microseconds kept its segment, and all later ones, for ever.
    #[test]
    fn timestamps_are_limited_to_an_hour_ahead_unless_a_setting_says_otherwise() {
        let (hour, unlimited) = ((3_600_000, true), (i64::MAX, false));
        let broker = resolved(&[]);
        assert_eq!(ahead_max(&broker, &[("retention.ms", "1")]), hour);
        assert_eq!(ahead_max(&broker, &[("message.timestamp.after.max.ms", "5")]), (5, false));
        assert_eq!(ahead_max(&broker, &[("message.timestamp.difference.max.ms", "5")]), unlimited);
        for key in ["log.message.timestamp.after.max.ms", "log.message.timestamp.difference.max.ms"] {
            let setting = (key, "9223372036854775807");
            assert_eq!(ahead_max(&resolved(&[setting]), &[]), unlimited);
            let cluster = [(setting.0.to_owned(), setting.1.to_owned())].into();
            let set = broker.with_dynamic(DynamicConfig { cluster, ..DynamicConfig::default() }).unwrap();
            assert_eq!(ahead_max(&set, &[]), unlimited);
            assert_eq!(ahead_max(&set.with_dynamic(DynamicConfig::default()).unwrap(), &[]), hour);
        }
    }
}
