//! Topic settings that are given to a broker under the topic's name, such as `retention.ms` for `log.retention.ms`.
//!
//! Kafka accepts and ignores them, so it deletes records that the user meant to keep.

use thalweg_engine_core::log::LogOptions;

use crate::error::ConfigError;
use crate::keys::topic_keys;
use crate::{BrokerConfig, broker_key};

/// What to do instead, if `name` is only a topic setting.
pub(crate) fn advice(name: &str) -> Option<String> {
    let key = topic_keys::find(name).filter(|_| broker_key(name).is_none())?;
    Some(match key.synonym {
        Some(synonym) => {
            format!("{name} is a topic setting, and has no effect on a broker. Set {synonym} instead")
        }
        None => format!("{name} is a topic setting, and has no effect on a broker. Set it for each topic"),
    })
}

/// Refuses a file with a misplaced setting that would keep records which the broker deletes.
pub(super) fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    let ignored = config.properties.iter().find(|(name, text)| config.would_keep_more(name, text));
    let Some((name, text)) = ignored else { return Ok(()) };
    let synonym = topic_keys::find(name).and_then(|key| key.synonym).unwrap_or(name);
    let fix = match name {
        // As the default of all topics, compaction would delete records that retention keeps.
        "cleanup.policy" => "Remove it, and set it for each topic that is meant to have it".to_owned(),
        _ => format!("Replace it with the line {synonym}={}, or remove it", text.trim()),
    };
    Err(ConfigError::Conflict(format!(
        "{name} is a topic setting, and has no effect on a broker, which would delete records that it is meant to keep. {fix}"
    )))
}

impl BrokerConfig {
    /// Whether `name` is a misplaced topic setting that would keep more records with the value `text` than the broker's defaults do.
    pub fn would_keep_more(&self, name: &str, text: &str) -> bool {
        let meant = || self.topic_defaults.with_overrides([(name, text)]);
        advice(name).is_some() && meant().is_ok_and(|meant| keeps_more(&meant.log, &self.topic_defaults.log))
    }
}

fn keeps_more(meant: &LogOptions, applied: &LogOptions) -> bool {
    let is_longer =
        |meant: Option<u64>, applied: Option<u64>| meant.unwrap_or(u64::MAX) > applied.unwrap_or(u64::MAX);
    let compacts_less = !meant.compact
        || meant.delete_retention_ms > applied.delete_retention_ms
        || meant.min_compaction_lag_ms > applied.min_compaction_lag_ms;
    is_longer(meant.retention_ms, applied.retention_ms)
        || is_longer(meant.retention_bytes, applied.retention_bytes)
        || applied.compact && compacts_less
}

#[cfg(test)]
mod tests {
    use crate::{DynamicConfig, resolve};

    fn refusal(settings: &[(&str, &str)]) -> Option<String> {
        resolve(settings.iter().copied().collect(), 1).err().map(|error| error.to_string())
    }

    #[test]
    fn a_file_is_refused_if_a_misplaced_setting_would_keep_more_records() {
        let line = |settings| {
            refusal(settings).unwrap().split(' ').find(|word| word.contains('=')).map(str::to_owned)
        };
        assert_eq!(line(&[("retention.ms", "-1")]).unwrap(), "log.retention.ms=-1,");
        assert!(refusal(&[("cleanup.policy", "compact")]).unwrap().contains("for each topic"));
        assert_eq!(
            line(&[("retention.bytes", "9"), ("log.retention.bytes", "8")]).unwrap(),
            "log.retention.bytes=9,"
        );
        for harmless in [
            &[("retention.ms", "1000")][..],
            &[("retention.ms", "-1"), ("log.retention.ms", "-1")],
            &[("segment.bytes", "99999")],
        ] {
            assert_eq!(refusal(harmless), None, "{harmless:?}");
        }
    }

    #[test]
    fn a_harmless_misplaced_setting_gets_a_warning_with_the_right_name() {
        let (_, warnings) = resolve([("segment.bytes", "99999")].into_iter().collect(), 1).unwrap();
        assert_eq!(
            warnings,
            [
                "segment.bytes is a topic setting, and has no effect on a broker. Set log.segment.bytes instead"
            ]
        );
    }

    /// `kafka-configs.sh` confirmed `retention.ms=-1` as a broker default, and records were still deleted after seven days.
    #[test]
    fn a_topic_setting_is_refused_as_a_dynamic_broker_setting_with_the_right_name() {
        let config = resolve(Default::default(), 1).unwrap().0;
        for is_cluster in [false, true] {
            let changed = |name: &str| {
                let mut dynamic = DynamicConfig::default();
                dynamic.scope(is_cluster).insert(name.to_owned(), "2".to_owned());
                config.with_dynamic(dynamic).map(drop).map_err(|error| error.to_string())
            };
            assert!(changed("retention.ms").unwrap_err().ends_with("Set log.retention.ms instead"));
            assert!(changed("max.message.bytes").unwrap_err().ends_with("Set message.max.bytes instead"));
            assert_eq!(changed("min.insync.replicas"), Ok(()));
        }
    }
}
