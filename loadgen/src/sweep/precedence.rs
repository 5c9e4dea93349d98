//! Broker settings that another setting overrides. DescribeConfigs shows such a setting with the value that it
//! was given, so only Kafka's rules of precedence reveal that it has no effect.

use super::Settings;

/// A broker key, and one that takes precedence over it.
const BY_BROKER_KEY: [(&str, &str); 7] = [
    ("log.retention.hours", "log.retention.minutes"),
    ("log.retention.hours", "log.retention.ms"),
    ("log.retention.minutes", "log.retention.ms"),
    ("log.roll.hours", "log.roll.ms"),
    ("log.roll.jitter.hours", "log.roll.jitter.ms"),
    ("log.flush.scheduler.interval.ms", "log.flush.interval.ms"),
    ("num.io.threads", "num.shards"),
];
/// A broker key, and the topic key of which it is the default. Most others are `KEY` or `log.KEY`.
const BY_TOPIC_KEY: [(&str, &str); 14] = [
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms"),
    ("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    ("log.flush.interval.messages", "flush.messages"),
    ("log.flush.interval.ms", "flush.ms"),
    ("log.index.size.max.bytes", "segment.index.bytes"),
    ("log.retention.hours", "retention.ms"),
    ("log.retention.minutes", "retention.ms"),
    ("log.roll.hours", "segment.ms"),
    ("log.roll.jitter.ms", "segment.jitter.ms"),
    ("log.roll.ms", "segment.ms"),
    ("log.segment.delete.delay.ms", "file.delete.delay.ms"),
    ("message.max.bytes", "max.message.bytes"),
];

/// The setting among those of the `broker` and the `topic` that overrides the broker's `key`.
pub fn overriding(key: &str, broker: &Settings, topic: &Settings) -> Option<String> {
    let stronger = |table: &'static [(&str, &str)]| table.iter().filter(move |it| it.0 == key).map(|it| it.1);
    let of_broker = stronger(&BY_BROKER_KEY).find(|other| broker.contains_key(*other));
    let mut topic_keys = stronger(&BY_TOPIC_KEY).chain([key.strip_prefix("log.").unwrap_or(key)]);
    let of_topic = topic_keys.find(|other| topic.contains_key(*other));
    let of_broker = of_broker.map(|other| format!("the broker setting {other}"));
    of_broker.or_else(|| of_topic.map(|other| format!("the topic setting {other}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_synonym_or_a_topic_setting_overrides_a_broker_setting() {
        let set = |key: &str| Settings::from([(key.to_string(), "1".to_string())]);
        let (broker, topic) = (set("log.roll.ms"), set("segment.bytes"));
        let of = |key| overriding(key, &broker, &topic);
        assert_eq!(of("log.roll.hours").unwrap(), "the broker setting log.roll.ms");
        assert_eq!(of("log.segment.bytes").unwrap(), "the topic setting segment.bytes");
        assert_eq!([of("log.roll.ms"), of("cache.bytes")], [None, None]);
    }
}
