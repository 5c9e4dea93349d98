//! Values that Kafka accepts and that are applied only up to a limit, or not at all, and the warnings about them.
//!
//! A value is stored and described as it was set, so that a tool which compares settings finds no difference.

use crate::keys::key::{Key, Limit};
use crate::keys::value::Value;

impl Key {
    /// The nearest value that can be applied.
    pub(crate) fn applied(&self, value: Value) -> Value {
        match (self.limit, value) {
            (Limit::Numbers(min, max), Value::Number(number)) => Value::Number(number.clamp(min, max)),
            (Limit::Fractions(min, max), Value::Double(number)) => Value::Double(number.clamp(min, max)),
            (_, value) => value,
        }
    }

    /// The warning for a valid value that is clamped to the key's limit. The default causes no warning.
    pub fn limit_warning(&self, text: &str) -> Option<String> {
        if self.limit == Limit::None {
            return None;
        }
        let value = self.parse(text).ok().filter(|value| Some(value) != self.default_value().as_ref())?;
        let applied = self.applied(value.clone());
        (applied != value)
            .then(|| format!("{}: {value} is outside the supported range, so {applied} applies", self.name))
    }

    /// The warning for a valid value that is clamped or has no effect.
    pub fn warning(&self, text: &str) -> Option<String> {
        if self.has_effect() { self.limit_warning(text) } else { Some(no_effect(self.name, self.doc)) }
    }
}

/// The warning for keys without effect, which have the description `doc`.
pub(crate) fn no_effect(names: &str, doc: &str) -> String {
    format!("{names}: {}", doc.replacen("No effect", "no effect", 1))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::{BrokerConfig, DynamicConfig, broker_key, describe_topic, resolve, topic_key};

    const GENEROUS: &str = "2000000000";

    fn file(settings: &[(&str, &str)]) -> (BrokerConfig, Vec<String>) {
        resolve(settings.iter().copied().collect(), 1).unwrap()
    }

    fn setting(name: &str, value: &str) -> BTreeMap<String, String> {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn a_large_message_limit_is_clamped_at_every_scope_and_described_as_set() {
        let (of_file, warnings) = file(&[("message.max.bytes", GENEROUS)]);
        assert_eq!(
            warnings,
            ["message.max.bytes: 2000000000 is outside the supported range, so 104857600 applies"]
        );
        let bare = file(&[]).0;
        let cluster = setting("message.max.bytes", GENEROUS);
        let dynamic = bare.with_dynamic(DynamicConfig { cluster, ..DynamicConfig::default() }).unwrap();
        let own = bare.topic_config(&setting("max.message.bytes", GENEROUS)).unwrap();
        for (broker, topic) in
            [(&of_file, &of_file.topic_defaults), (&dynamic, &dynamic.topic_defaults), (&bare, &own)]
        {
            assert_eq!(topic.log.message_bytes_max, 100 << 20);
            let described = describe_topic(broker, topic, |_| false);
            let key = described.iter().find(|key| key.name == "max.message.bytes").unwrap();
            assert_eq!(key.value.as_deref(), Some(GENEROUS));
        }
    }

    #[test]
    fn other_values_beyond_a_limit_are_clamped_with_a_warning() {
        let (config, warnings) = file(&[
            ("log.cleaner.io.buffer.load.factor", "1.0"),
            ("max.request.partition.size.limit", "5000"),
            ("offsets.topic.segment.bytes", "1"),
            ("replica.fetch.response.max.bytes", GENEROUS),
        ]);
        assert_eq!((config.cleaner.load_factor, config.described_partitions_max), (0.95, 2000));
        assert_eq!((config.groups.topic_segment_bytes, config.follower.response_bytes_max), (14, 64 << 20));
        assert_eq!(warnings.len(), 4, "{warnings:?}");
    }

    #[test]
    fn only_a_value_that_is_not_applied_has_a_warning() {
        let limit = topic_key("max.message.bytes").unwrap();
        assert_eq!([limit.warning("104857600"), limit.warning("many")], [None, None]);
        assert!(limit.warning("104857601").is_some());
        assert_eq!(broker_key("group.max.size").unwrap().warning("2147483647"), None);
        let threads = broker_key("num.network.threads").unwrap().warning("4").unwrap();
        assert!(threads.starts_with("num.network.threads: no effect: "), "{threads}");
    }
}
