//! A topic's configuration: its overrides on top of the broker's defaults, and the engine options that follow from them.

pub(crate) mod tiering;

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_engine_core::log::{
    AppendOptions, CompressionLevels, Durability, LogOptions, TimestampType, Validation,
};
use thalweg_protocol::batch::Codec;

use self::tiering::TopicTiering;
use crate::keys::key::{Key, RECORD_BYTES_MAX};
use crate::keys::topic_keys::{self, HIDDEN_TOPIC_KEYS, TOPIC_KEYS};
use crate::keys::value::{InvalidValue, Value};
use crate::throttle::ThrottledReplicas;

/// Why a topic configuration is invalid. The messages are Kafka's, because clients display them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopicConfig {
    #[error("Unknown topic config name: {0}")]
    Unknown(String),
    #[error(transparent)]
    Value(#[from] InvalidValue),
    #[error("conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})")]
    CompactionLag { min: i64, max: i64 },
}

/// The effective configuration of a topic. It is immutable: a change creates a new one.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicConfig {
    /// The topic's overrides, in canonical spelling.
    pub overrides: BTreeMap<String, String>,
    /// Overrides that another version stored and that are invalid in this one, as they were written. They are
    /// kept, so that a return to that version loses nothing.
    pub unusable: BTreeMap<String, String>,
    /// The engine's options for the topic's logs.
    pub log: Arc<LogOptions>,
    /// The engine's options for appending a producer's batches.
    pub append: AppendOptions,
    /// `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// Whether neither the topic nor the broker sets `min.insync.replicas`. A cluster may then require more.
    pub has_default_min_isr: bool,
    /// `unclean.leader.election.enable`: whether an out-of-sync replica may become leader.
    pub allows_unclean_election: bool,
    /// `leader.replication.throttled.replicas`.
    pub throttled_leaders: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`.
    pub throttled_followers: ThrottledReplicas,
    /// `message.downconversion.enable`: whether records are down-converted for clients that need an older format.
    pub converts_down: bool,
    /// `errors.deadletterqueue.group.enable`: whether share groups may write their dead letters here.
    pub accepts_dead_letters: bool,
    /// `remote.*` and `local.retention.*`.
    pub tiering: TopicTiering,
    values: BTreeMap<&'static str, Value>,
    broker: BrokerWide,
}

/// Broker settings that affect topics but are not the default of a topic key.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BrokerWide {
    pub producer_id_expiration_ms: u64,
    /// Whether a broker setting limits how far in the future a timestamp may be.
    pub limits_future_timestamps: bool,
    /// Whether the broker sets `min.insync.replicas`.
    pub sets_min_isr: bool,
    pub has_tiered_storage: bool,
    /// `compression.validation.enable`.
    pub validates_compressed_batches: bool,
}

const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// How far ahead a timestamp may be unless a setting limits that (KIP-1030).
const TIMESTAMP_AFTER_MAX_MS: i64 = 3_600_000;

impl TopicConfig {
    /// The broker's topic defaults: the values in `set` for the topic keys that broker keys set, and Kafka's
    /// defaults for the others.
    pub(crate) fn defaults(set: BTreeMap<&'static str, Value>, broker: BrokerWide) -> TopicConfig {
        let mut values: BTreeMap<_, _> = TOPIC_KEYS
            .iter()
            .chain(HIDDEN_TOPIC_KEYS)
            .filter_map(|key| Some((key.name, key.default_value()?)))
            .collect();
        // This value leaves the limit to a timestamp difference. `append_options` applies the default if neither is set.
        values.insert(TIMESTAMP_AFTER, Value::Number(i64::MAX));
        values.extend(set);
        TopicConfig::of(values, BTreeMap::new(), broker)
    }

    /// The configuration of a topic with `overrides` where `self` holds the defaults.
    ///
    /// # Errors
    /// If the overrides fail Kafka's validation rules. Clients get INVALID_CONFIG with the error's text.
    pub(crate) fn with_overrides<'a>(
        &self,
        overrides: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<TopicConfig, InvalidTopicConfig> {
        let config = self.with_each(overrides, |_, _, error| Err(error))?;
        config.check_compaction_lag()?;
        Ok(config)
    }

    /// Like [`with_overrides`](Self::with_overrides), for stored overrides. One that does not parse (another
    /// version wrote it) is kept as [`unusable`](Self::unusable) and reported to `skipped`. The combination
    /// of the others is not validated again, because a change of the broker's defaults must not drop a
    /// topic's overrides.
    pub fn with_stored_overrides<'a>(
        &self,
        overrides: impl IntoIterator<Item = (&'a str, &'a str)>,
        mut skipped: impl FnMut(&str, &InvalidTopicConfig),
    ) -> TopicConfig {
        let mut unusable = BTreeMap::new();
        let skip = |name: &str, text: &str, error| {
            skipped(name, &error);
            unusable.insert(name.to_owned(), text.to_owned());
            Ok::<(), std::convert::Infallible>(())
        };
        let Ok(config) = self.with_each(overrides, skip);
        let config = if unusable.contains_key("durability") { config.with_disk_durability() } else { config };
        TopicConfig { unusable, ..config }
    }

    /// Forces `disk` durability. It replaces a stored durability that cannot be parsed, because the default
    /// could be weaker.
    pub(crate) fn with_disk_durability(mut self) -> TopicConfig {
        self.values.insert("durability", Value::Text("disk".to_owned()));
        TopicConfig::of(self.values, self.overrides, self.broker)
    }

    /// Returns these topic defaults for a broker with or without tiered storage.
    pub(crate) fn with_tiered_storage(&self, has_tiered_storage: bool) -> TopicConfig {
        TopicConfig::of(
            self.values.clone(),
            BTreeMap::new(),
            BrokerWide { has_tiered_storage, ..self.broker },
        )
    }

    /// Returns this configuration with its [`unusable`](Self::unusable) overrides replaced.
    pub fn with_unusable(&self, unusable: BTreeMap<String, String>) -> TopicConfig {
        TopicConfig { unusable, ..self.clone() }
    }

    /// All stored overrides of this topic, including unusable ones.
    pub fn stored(&self) -> impl Iterator<Item = (&str, &str)> {
        self.overrides.iter().chain(&self.unusable).map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Applies the overrides that parse on top of the values of `self`. `invalid` handles the others.
    fn with_each<'a, E>(
        &self,
        overrides: impl IntoIterator<Item = (&'a str, &'a str)>,
        mut invalid: impl FnMut(&str, &str, InvalidTopicConfig) -> Result<(), E>,
    ) -> Result<TopicConfig, E> {
        let mut values = self.values.clone();
        let mut kept = BTreeMap::new();
        for (name, text) in overrides {
            match parse(name, text) {
                Ok((key, value)) => {
                    kept.insert(name.to_owned(), value.to_string());
                    values.insert(key.name, value);
                }
                Err(error) => invalid(name, text, error)?,
            }
        }
        Ok(TopicConfig::of(values, kept, self.broker))
    }

    /// Checks that `min.compaction.lag.ms` does not exceed `max.compaction.lag.ms`.
    pub(crate) fn check_compaction_lag(&self) -> Result<(), InvalidTopicConfig> {
        let (min, max) = (self.number("min.compaction.lag.ms"), self.number("max.compaction.lag.ms"));
        match min > max {
            true => Err(InvalidTopicConfig::CompactionLag { min, max }),
            false => Ok(()),
        }
    }

    /// The value that `key` has for this topic, in canonical spelling. One beyond the key's limit is returned as it was set.
    pub fn value(&self, key: &Key) -> Option<String> {
        if key.name == TIMESTAMP_AFTER {
            return Some(self.append.timestamp_after_max_ms.to_string());
        }
        self.values.get(key.name).map(Value::to_string)
    }

    /// Whether the default limit on future timestamps applies. A configured timestamp difference, which
    /// only Kafka 3 has and which may allow more, also overrides it.
    fn has_default_timestamp_limit(&self) -> bool {
        let has_own =
            [TIMESTAMP_AFTER, TIMESTAMP_DIFFERENCE].iter().any(|key| self.overrides.contains_key(*key));
        !self.broker.limits_future_timestamps && !has_own
    }

    /// Whether old records may be deleted: without `delete` in its policy, retention
    /// does not apply to a topic.
    pub fn deletes(&self) -> bool {
        self.has_policy("delete")
    }

    fn of(
        values: BTreeMap<&'static str, Value>,
        overrides: BTreeMap<String, String>,
        broker: BrokerWide,
    ) -> TopicConfig {
        let mut config = TopicConfig {
            has_default_min_isr: !broker.sets_min_isr && !overrides.contains_key("min.insync.replicas"),
            overrides,
            unusable: BTreeMap::new(),
            log: Arc::default(),
            append: AppendOptions::DEFAULT,
            min_insync_replicas: 1,
            allows_unclean_election: is_true(&values, "unclean.leader.election.enable"),
            throttled_leaders: ThrottledReplicas::of(values.get("leader.replication.throttled.replicas")),
            throttled_followers: ThrottledReplicas::of(values.get("follower.replication.throttled.replicas")),
            converts_down: is_true(&values, "message.downconversion.enable"),
            accepts_dead_letters: is_true(&values, "errors.deadletterqueue.group.enable"),
            tiering: TopicTiering::default(),
            values,
            broker,
        };
        config.log = Arc::new(config.log_options());
        config.append = config.append_options();
        config.tiering = TopicTiering::of(&config, broker.has_tiered_storage);
        config.min_insync_replicas = i32::try_from(config.number("min.insync.replicas")).unwrap_or(i32::MAX);
        config
    }

    fn log_options(&self) -> LogOptions {
        let unsigned = |name| u64::try_from(self.number(name)).unwrap_or(0);
        let small = |name| u32::try_from(self.number(name)).unwrap_or(0);
        let limited = |name| match topic_keys::find(name)?.applied(self.values.get(name)?.clone()) {
            Value::Number(number) => u32::try_from(number).ok(),
            _ => None,
        };
        let deletes = self.deletes();
        let retention = |name| u64::try_from(self.number(name)).ok().filter(|_| deletes);
        LogOptions {
            segment_bytes: limited("internal.segment.bytes").unwrap_or_else(|| small("segment.bytes")),
            segment_ms: unsigned("segment.ms"),
            segment_jitter_ms: unsigned("segment.jitter.ms"),
            segment_index_bytes: small("segment.index.bytes"),
            index_interval_bytes: small("index.interval.bytes"),
            message_bytes_max: limited("max.message.bytes").unwrap_or(0),
            timestamp_type: match self.text("message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_difference_max_ms: self.number(TIMESTAMP_DIFFERENCE),
            durability: match self.text("durability") {
                "os" => Durability::Os,
                "memory" => Durability::Memory,
                _ => Durability::Disk,
            },
            flush_messages: unbounded(self.number("flush.messages")),
            flush_ms: unbounded(self.number("flush.ms")),
            retention_ms: retention("retention.ms"),
            retention_bytes: retention("retention.bytes"),
            file_delete_delay_ms: unsigned("file.delete.delay.ms"),
            preallocate: is_true(&self.values, "preallocate"),
            producer_id_expiration_ms: self.broker.producer_id_expiration_ms,
            compact: self.has_policy("compact"),
            delete_retention_ms: unsigned("delete.retention.ms"),
            min_compaction_lag_ms: unsigned("min.compaction.lag.ms"),
            max_compaction_lag_ms: unsigned("max.compaction.lag.ms"),
            min_cleanable_dirty_ratio: self.fraction("min.cleanable.dirty.ratio"),
            compression: match self.text("compression.type") {
                "uncompressed" => Some(Codec::None),
                "gzip" => Some(Codec::Gzip),
                "snappy" => Some(Codec::Snappy),
                "lz4" => Some(Codec::Lz4),
                "zstd" => Some(Codec::Zstd),
                _ => None,
            },
            uses_reserve: false,
        }
    }

    fn append_options(&self) -> AppendOptions {
        let level = |name| i32::try_from(self.number(name)).unwrap_or(0);
        let mut options = AppendOptions::DEFAULT;
        options.validation = if self.broker.validates_compressed_batches {
            Validation::Always
        } else {
            Validation::Uncompressed
        };
        options.timestamp_before_max_ms = self.number("message.timestamp.before.max.ms");
        options.timestamp_after_max_ms = self.number(TIMESTAMP_AFTER);
        if self.has_default_timestamp_limit() {
            // A default must not undo `compression.validation.enable=false`, with which only the header is checked.
            (options.timestamp_after_max_ms, options.trusts_max_timestamp) = (TIMESTAMP_AFTER_MAX_MS, true);
        }
        let bytes_max = u32::try_from(self.number("max.decompressed.message.bytes")).ok();
        options.decompressed_record_bytes_max =
            bytes_max.filter(|bytes| i64::from(*bytes) < RECORD_BYTES_MAX);
        options.levels = CompressionLevels {
            gzip: level("compression.gzip.level"),
            lz4: level("compression.lz4.level"),
            zstd: level("compression.zstd.level"),
        };
        options
    }

    fn has_policy(&self, policy: &str) -> bool {
        matches!(self.values.get("cleanup.policy"), Some(Value::List(policies))
            if policies.iter().any(|set| set == policy))
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        is_true(&self.values, name)
    }

    pub(crate) fn number(&self, name: &str) -> i64 {
        match self.values.get(name) {
            Some(Value::Number(number)) => *number,
            other => unreachable!("{name} is a number with a default, not {other:?}"),
        }
    }

    fn fraction(&self, name: &str) -> f64 {
        match self.values.get(name) {
            Some(Value::Double(number)) => *number,
            other => unreachable!("{name} is a fraction with a default, not {other:?}"),
        }
    }

    fn text(&self, name: &str) -> &str {
        match self.values.get(name) {
            Some(Value::Text(text)) => text,
            other => unreachable!("{name} is a text with a default, not {other:?}"),
        }
    }
}

fn is_true(values: &BTreeMap<&'static str, Value>, name: &str) -> bool {
    matches!(values.get(name), Some(Value::Boolean(true)))
}

fn parse(name: &str, text: &str) -> Result<(&'static Key, Value), InvalidTopicConfig> {
    let key = topic_keys::find(name).ok_or_else(|| InvalidTopicConfig::Unknown(name.to_owned()))?;
    Ok((key, key.parse(text)?))
}

/// Kafka's `Long.MAX_VALUE` means never.
fn unbounded(value: i64) -> u64 {
    if value == i64::MAX { u64::MAX } else { u64::try_from(value).unwrap_or(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults() -> TopicConfig {
        let producer_id_expiration_ms = LogOptions::default().producer_id_expiration_ms;
        let broker = BrokerWide {
            producer_id_expiration_ms,
            limits_future_timestamps: false,
            sets_min_isr: false,
            has_tiered_storage: false,
            validates_compressed_batches: true,
        };
        TopicConfig::defaults(BTreeMap::new(), broker)
    }

    #[test]
    fn the_segment_size_for_tests_overrides_the_ordinary_one() {
        let size = |text| {
            let settings = [("internal.segment.bytes", text), ("segment.bytes", "2000000")];
            defaults().with_overrides(settings).unwrap().log.segment_bytes
        };
        assert_eq!([size("100"), size("-1")], [100, 14]);
    }

    /// The engine's defaults suit batches that a program has built itself.
    fn validated() -> AppendOptions {
        let mut options = AppendOptions::DEFAULT;
        options.validation = Validation::Always;
        (options.timestamp_after_max_ms, options.trusts_max_timestamp) = (TIMESTAMP_AFTER_MAX_MS, true);
        options
    }

    #[test]
    fn a_broker_setting_turns_the_decompression_off_for_every_topic() {
        let broker =
            crate::resolve([("compression.validation.enable", "false")].into_iter().collect(), 1).unwrap().0;
        let topic = broker.topic_defaults.with_overrides([("retention.ms", "1")]).unwrap();
        assert_eq!(topic.append.validation, Validation::Uncompressed);
    }

    #[test]
    fn the_key_table_defaults_match_the_engine_defaults() {
        assert_eq!(*defaults().log, LogOptions::default());
        assert_eq!(defaults().append, validated());
    }

    #[test]
    fn timestamp_limits_and_levels_come_from_the_topic_the_dynamic_default_or_the_file() {
        let file = [
            ("log.message.timestamp.before.max.ms", "1"),
            ("compression.gzip.level", "2"),
            ("compression.lz4.level", "3"),
        ];
        let broker = crate::resolve(file.into_iter().collect(), 1).unwrap().0;
        let cluster = [
            ("log.message.timestamp.after.max.ms", "4"),
            ("compression.lz4.level", "5"),
            ("compression.zstd.level", "6"),
        ];
        let cluster = cluster.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let broker = broker.with_dynamic(crate::DynamicConfig { cluster, ..Default::default() }).unwrap();
        let options =
            broker.topic_defaults.with_overrides([("compression.zstd.level", "-7")]).unwrap().append;
        assert_eq!((options.timestamp_before_max_ms, options.timestamp_after_max_ms), (1, 4));
        assert_eq!(options.levels, CompressionLevels { gzip: 2, lz4: 5, zstd: -7 });
    }

    /// Kafka 3.6 to 3.9 copy the broker's difference into the topic's two limits, where it overrides the topic's own difference.
    #[test]
    fn a_topics_timestamp_difference_still_overrides_the_brokers() {
        let file = [("log.message.timestamp.difference.max.ms", "5")];
        let broker = crate::resolve(file.into_iter().collect(), 1).unwrap().0;
        let topic =
            broker.topic_defaults.with_overrides([("message.timestamp.difference.max.ms", "9")]).unwrap();
        assert_eq!(
            (topic.log.timestamp_difference_max_ms, topic.append.timestamp_after_max_ms),
            (9, i64::MAX)
        );
    }

    #[test]
    fn timestamp_limits_and_levels_have_kafkas_ranges_for_topics_and_brokers() {
        let gzip = Some("between 1 and 9 or equal to -1");
        for (name, text, refusal) in [
            ("compression.gzip.level", "-2", gzip),
            ("compression.gzip.level", "-1", None),
            ("compression.gzip.level", "0", gzip),
            ("compression.gzip.level", "9", None),
            ("compression.gzip.level", "10", gzip),
            ("compression.lz4.level", "0", Some("at least 1")),
            ("compression.lz4.level", "17", None),
            ("compression.lz4.level", "18", Some("no more than 17")),
            ("compression.zstd.level", "-131073", Some("at least -131072")),
            ("compression.zstd.level", "0", None),
            ("compression.zstd.level", "23", Some("no more than 22")),
            ("message.timestamp.after.max.ms", "-1", Some("at least 0")),
            ("message.timestamp.before.max.ms", "-1", Some("at least 0")),
            ("message.timestamp.before.max.ms", "0", None),
        ] {
            let key = topic_keys::find(name).unwrap();
            for key in [key, crate::broker_key(key.synonym.unwrap()).unwrap()] {
                let message = |rule| {
                    format!("Invalid value {text} for configuration {}: Value must be {rule}", key.name)
                };
                assert_eq!(key.parse(text).err().map(|error| error.to_string()), refusal.map(message));
            }
        }
    }

    #[test]
    fn overrides_reach_the_engine() {
        let config = defaults()
            .with_overrides([
                ("segment.bytes", "1048576"),
                ("retention.ms", "-1"),
                ("retention.bytes", "5"),
                ("message.timestamp.type", "LogAppendTime"),
                ("durability", "os"),
                ("flush.messages", "1"),
                ("min.insync.replicas", "2"),
            ])
            .unwrap();
        assert_eq!(config.log.segment_bytes, 1_048_576);
        assert_eq!((config.log.retention_ms, config.log.retention_bytes), (None, Some(5)));
        assert_eq!(config.log.timestamp_type, TimestampType::LogAppendTime);
        assert_eq!((config.log.durability, config.log.flush_messages), (Durability::Os, 1));
        assert_eq!(config.min_insync_replicas, 2);
        assert_eq!(config.overrides.len(), 7);
    }

    #[test]
    fn a_compacted_topic_loses_nothing_to_retention() {
        let config =
            defaults().with_overrides([("cleanup.policy", "compact"), ("retention.bytes", "5")]).unwrap();
        assert_eq!((config.log.retention_ms, config.log.retention_bytes), (None, None));
        let both = defaults().with_overrides([("cleanup.policy", "compact,delete")]).unwrap();
        assert!(both.log.retention_ms.is_some());
    }

    #[test]
    fn an_empty_cleanup_policy_keeps_everything() {
        for empty in ["", " "] {
            let stored = [("cleanup.policy", empty), ("retention.bytes", "5")];
            let topic = defaults().with_stored_overrides(stored, |name, error| panic!("{name}: {error}"));
            let broker = crate::resolve([("log.cleanup.policy", empty)].into_iter().collect(), 1).unwrap().0;
            for log in [&topic.log, &broker.topic_defaults.log] {
                assert_eq!((log.compact, log.retention_ms, log.retention_bytes), (false, None, None));
            }
        }
    }

    #[test]
    fn a_stored_batch_size_is_clamped_to_the_maximum() {
        let limit = |text| {
            let topic = defaults().with_stored_overrides([("max.message.bytes", text)], |_, _| {});
            assert_eq!(topic.stored().collect::<Vec<_>>(), [("max.message.bytes", text)]);
            i64::from(topic.log.message_bytes_max)
        };
        assert_eq!([limit("2147483647"), limit("x")], [100 << 20, 1_048_588]);
    }

    #[test]
    fn error_messages_match_kafka() {
        let unknown = defaults().with_overrides([("nope", "1")]).unwrap_err();
        assert_eq!(unknown.to_string(), "Unknown topic config name: nope");
        let lag =
            defaults().with_overrides([("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "5")]);
        assert_eq!(
            lag.unwrap_err().to_string(),
            "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)"
        );
    }

    #[test]
    fn an_invalid_stored_override_is_skipped_and_reported() {
        let mut skipped = Vec::new();
        let stored = [("segment.bytes", "1048576"), ("gone", "1"), ("retention.ms", "x")];
        let config = defaults().with_stored_overrides(stored, |name, _| skipped.push(name.to_owned()));
        assert_eq!(skipped, ["gone", "retention.ms"]);
        assert_eq!(config.log.segment_bytes, 1_048_576);
        assert_eq!(config.overrides.len(), 1);
        assert_eq!(config.stored().collect::<Vec<_>>(), [stored[0], stored[1], stored[2]]);
    }

    /// If conflicting default compaction lags invalidated every override, topics would lose `retention.ms=-1`
    /// and the offsets topic its compaction, and records would be deleted.
    #[test]
    fn defaults_that_contradict_each_other_drop_no_stored_override() {
        let number = |name, number| (name, Value::Number(number));
        let set = [number("min.compaction.lag.ms", 10), number("max.compaction.lag.ms", 5)];
        let defaults = TopicConfig::defaults(set.into_iter().collect(), defaults().broker);
        let stored = [("cleanup.policy", "compact"), ("durability", "os"), ("retention.ms", "-1")];
        let config = defaults.with_stored_overrides(stored, |name, error| panic!("{name}: {error}"));
        assert!(config.log.compact && !config.deletes());
        assert_eq!((config.log.durability, config.overrides.len()), (Durability::Os, 3));
        assert!(defaults.with_overrides([("retention.ms", "-1")]).is_err(), "a new alteration is refused");
    }
}
