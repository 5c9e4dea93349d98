//! Cluster-wide retention limits that are minimums: a broker whose own configuration keeps more applies that instead.
//!
//! `thalweg migrate` stores them, so that no broker deletes more than the old one. They must not override what the user later writes
//! into a file. A minimum is a number with a plus sign, which Kafka and earlier releases read as that number.

use super::DynamicConfig;
use crate::broker::resolve;
use crate::error::ConfigError;
use crate::{BrokerConfig, topic_key};

const SIGN: char = '+';

/// The topic keys whose higher values keep more records. A negative value is no limit.
pub const RETENTION_LIMITS: [&str; 7] = [
    "retention.ms",
    "retention.bytes",
    "local.retention.ms",
    "local.retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
];

/// `value` as a minimum. One that is no limit stays as it is.
pub fn as_minimum(value: &str) -> String {
    value.parse::<u64>().map_or_else(|_no_limit| value.to_owned(), |limit| format!("{SIGN}{limit}"))
}

/// Whether a stored retention limit is a minimum.
pub fn is_minimum(value: &str) -> bool {
    value.starts_with(SIGN)
}

/// `dynamic` without the minimums that the file of `config` exceeds.
pub(super) fn without_exceeded(
    config: &BrokerConfig,
    dynamic: &DynamicConfig,
) -> Result<DynamicConfig, ConfigError> {
    let mut applied = dynamic.clone();
    for key in RETENTION_LIMITS.into_iter().filter_map(topic_key) {
        let Some(name) = key.synonym else { continue };
        let stored = dynamic.cluster.get(name).and_then(|text| text.strip_prefix(SIGN)?.parse::<u64>().ok());
        let Some(minimum) = stored else { continue };
        let file = resolve::reconfigured(config, &config.merged(&DynamicConfig::default())?)?;
        if file.topic_defaults.value(key).is_some_and(|own| own.parse().unwrap_or(u64::MAX) > minimum) {
            applied.cluster.remove(name);
        }
    }
    Ok(applied)
}

impl BrokerConfig {
    /// The cluster-wide default of `name`, unless it is a minimum that does not apply to this broker.
    pub(crate) fn cluster_default(&self, name: &str) -> Option<&str> {
        let stored = self.dynamic.cluster.get(name)?.as_str();
        let is_limit = || {
            RETENTION_LIMITS
                .into_iter()
                .any(|key| topic_key(key).is_some_and(|key| key.synonym == Some(name)))
        };
        let is_exceeded = is_minimum(stored) && is_limit() && self.effective.get(name) != Some(stored);
        (!is_exceeded).then_some(stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigSource, describe_broker};

    #[test]
    fn a_file_that_keeps_more_overrides_a_minimum_but_no_other_default() {
        const NAME: &str = "log.retention.ms";
        for (hours, stored, applied, is_from_cluster) in [
            ("1", "+7200000", Some(7_200_000), true),
            ("3", "+7200000", Some(10_800_000), false),
            ("-1", "+7200000", None, false),
            ("3", "7200000", Some(7_200_000), true),
        ] {
            let file = crate::resolve([("log.retention.hours", hours)].into_iter().collect(), 1).unwrap().0;
            let cluster = [(NAME.to_owned(), stored.to_owned())].into();
            let config = file.with_dynamic(DynamicConfig { cluster, ..DynamicConfig::default() }).unwrap();
            assert_eq!(config.topic_defaults.log.retention_ms, applied, "{hours}, {stored}");
            assert_eq!(config.stored().cluster[NAME], stored);
            let described = describe_broker(&config, 1).into_iter().find(|key| key.name == NAME).unwrap();
            assert_eq!(described.source == ConfigSource::DynamicDefaultBroker, is_from_cluster);
        }
    }
}
