//! Settings that another setting overrides. DescribeConfigs shows such a setting with the value that it
//! was given, so only the brokers' rules of precedence reveal that it has no effect.

use super::Settings;

const DURABILITY: &str = "durability";
/// Each flush setting of a topic, followed by its broker defaults in the order of their precedence.
const FLUSH_KEYS: [&[&str]; 2] = [
    &["flush.messages", "log.flush.interval.messages"],
    &["flush.ms", "log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
];
const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";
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
const BY_TOPIC_KEY: [(&str, &str); 17] = [
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms"),
    ("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    ("log.flush.interval.messages", "flush.messages"),
    ("log.flush.interval.ms", "flush.ms"),
    ("log.flush.scheduler.interval.ms", "flush.ms"),
    ("log.index.size.max.bytes", "segment.index.bytes"),
    ("log.retention.hours", "retention.ms"),
    ("log.retention.minutes", "retention.ms"),
    ("log.roll.hours", "segment.ms"),
    ("log.roll.jitter.hours", "segment.jitter.ms"),
    ("log.roll.jitter.ms", "segment.jitter.ms"),
    ("log.roll.ms", "segment.ms"),
    ("log.segment.bytes", INTERNAL_SEGMENT_BYTES),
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

/// The setting of the `topic` that overrides its `key`.
pub fn overriding_in_topic(key: &str, topic: &Settings) -> Option<String> {
    (key == "segment.bytes" && topic.contains_key(INTERNAL_SEGMENT_BYTES))
        .then(|| format!("the topic setting {INTERNAL_SEGMENT_BYTES}"))
}

/// Whether `key` of a topic or a broker decides what an acknowledgement guarantees.
pub fn decides_durability(key: &str) -> bool {
    key == DURABILITY || FLUSH_KEYS.iter().any(|keys| keys.contains(&key))
}

/// Fails if a flush setting overrides the durability of the `topic`, which DescribeConfigs does not show.
/// `defaults` are the settings of the broker, or those of a new topic.
pub fn check_durability(topic: &Settings, defaults: &Settings) -> Result<(), String> {
    let effective = |keys: &[&str]| {
        keys.iter().find_map(|key| topic.get_key_value(*key).or(defaults.get_key_value(*key)))
    };
    let is_limit = |(_, value): &(&String, &String)| value.parse().is_ok_and(|n: i64| n < i64::MAX);
    let weaker = effective(&[DURABILITY]).filter(|(_, value)| ["os", "memory"].contains(&value.as_str()));
    let limits = FLUSH_KEYS.into_iter().filter_map(effective).filter(is_limit);
    let limits: Vec<String> = limits.map(|(key, value)| format!("{key}={value}")).collect();
    match weaker {
        Some((_, durability)) if !limits.is_empty() => Err(format!(
            "durability={durability} has no effect, because a flush limit implies durability=disk: remove {}, or set \
             durability=disk",
            limits.join(" and ")
        )),
        _ => Ok(()),
    }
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

    #[test]
    fn only_an_effective_flush_limit_overrides_a_weaker_durability() {
        let settings = |text: &str| -> Settings {
            text.split(' ').filter_map(|it| it.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect()
        };
        let is_refused = |topic, defaults| check_durability(&settings(topic), &settings(defaults)).is_err();
        assert!(is_refused("durability=os", "log.flush.scheduler.interval.ms=5"));
        assert!(is_refused("durability=memory", "durability=disk flush.ms=5"));
        assert!(is_refused("flush.messages=9", "durability=os"));
        assert!(!is_refused("durability=disk", "durability=os log.flush.interval.ms=5"));
        assert!(!is_refused("durability=os flush.ms=9223372036854775807", "log.flush.interval.ms=5"));
        assert!(!is_refused("flush.messages=1", ""));
    }
}
