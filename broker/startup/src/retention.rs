//! The topic defaults that decide which records are deleted, and which of two values keeps more. Does no I/O.

use thalweg_config::{BrokerConfig, DynamicConfig, Key, RETENTION_LIMITS, topic_key};

const POLICY: &str = "cleanup.policy";

/// A topic setting that decides which records are deleted.
#[derive(Clone, Copy)]
pub struct RetentionKey {
    topic: &'static Key,
    /// The broker setting that holds its default.
    pub name: &'static str,
}

impl RetentionKey {
    pub fn all() -> impl Iterator<Item = RetentionKey> {
        let keys = RETENTION_LIMITS.into_iter().chain([POLICY]).filter_map(topic_key);
        keys.filter_map(|topic| Some(RetentionKey { topic, name: topic.synonym? }))
    }

    /// Whether it only moves records from the disk to tiered storage.
    pub fn is_local(self) -> bool {
        self.topic.name.starts_with("local.")
    }

    /// The default that topics have with `config`.
    pub fn value(self, config: &BrokerConfig) -> String {
        config.topic_defaults.value(self.topic).unwrap_or_default()
    }

    /// The default of a broker that does not set it.
    pub fn unconfigured(self) -> &'static str {
        self.topic.default.unwrap_or_default()
    }

    /// Whether `one` deletes a record that `other` keeps. Of the policies `compact` and `delete`, that is true both ways.
    pub fn deletes_more(self, one: &str, other: &str) -> bool {
        if self.topic.name == POLICY {
            return ["compact", "delete"].iter().any(|rule| one.contains(rule) && !other.contains(rule));
        }
        // A negative value is no limit. For the local retention, -2 is the total retention, which caps any other value too.
        let limit = |text: &str| text.trim().parse().unwrap_or(u64::MAX);
        limit(one) < limit(other)
    }

    /// Whether the file sets it, in any unit.
    pub fn is_set_in(self, file: &BrokerConfig) -> bool {
        let in_unit = |unit| Some(format!("{}.{unit}", self.name.strip_suffix(".ms")?));
        let mut names = ["minutes", "hours"].into_iter().filter_map(in_unit).chain([self.name.to_owned()]);
        names.any(|name| file.properties.get(&name).is_some())
    }
}

/// A warning for each setting of the broker's file that would keep records which a dynamic setting deletes. `broker` is the id
/// to which the broker's own dynamic settings belong, if it has any.
pub fn overridden(config: &BrokerConfig, broker: Option<i32>) -> Vec<String> {
    let Ok(file) = config.with_dynamic(DynamicConfig::default()) else { return Vec::new() };
    let warning = |key: RetentionKey| {
        let (name, applied, wanted) = (key.name, key.value(config), key.value(&file));
        let (scope, entity) = match broker.filter(|_| config.dynamic.broker.contains_key(name)) {
            Some(id) => ("this broker's dynamic setting", format!("--broker {id}")),
            None => ("the cluster-wide default", "--broker-defaults".to_owned()),
        };
        key.deletes_more(&applied, &wanted).then(|| {
            format!(
                "{name} is {wanted} in the broker's file, but {scope} {name}={applied} overrides it, and deletes records that the \
                 file would keep. To keep them, run: kafka-configs.sh --alter {entity} --add-config '{name}={wanted}'"
            )
        })
    };
    RetentionKey::all().filter(|key| key.is_set_in(&file)).filter_map(warning).collect()
}

/// A warning for each stored setting that has a topic setting's name, and suspends the deletion of records because it is meant to
/// keep more than the broker does.
pub fn suspended(config: &BrokerConfig, broker_id: impl std::fmt::Display) -> Vec<String> {
    let own = format!("--broker {broker_id}");
    let scopes = [(&config.unusable.broker, own.as_str()), (&config.unusable.cluster, "--broker-defaults")];
    let stored = scopes
        .into_iter()
        .flat_map(|(settings, entity)| settings.iter().map(move |setting| (setting, entity)));
    let warning = |((name, value), entity): ((&String, &String), &str)| {
        let right = topic_key(name)?.synonym.filter(|_| config.would_keep_more(name, value))?;
        let fix = match name.as_str() {
            // Compaction would delete records that retention keeps.
            POLICY => format!("Set {name} for each topic that is meant to have it, and then run:"),
            _ => "To apply it, run:".to_owned(),
        };
        let replacement =
            if name == POLICY { String::new() } else { format!(" --add-config '{right}={value}'") };
        Some(format!(
            "The deletion of old records is suspended for the topics that do not set {name}, so the disks may fill up. The stored \
             broker setting {name}={value} has a topic setting's name, and is meant to keep records that {right} does not. {fix} \
             kafka-configs.sh --alter {entity} --delete-config {name}{replacement}"
        ))
    };
    stored.filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_topic_setting_that_suspends_retention_is_reported_with_its_fix() {
        let warnings = |name: &str, value: &str| {
            let broker = [(name.to_owned(), value.to_owned())].into();
            let file = thalweg_config::resolve(Default::default(), 1).unwrap().0;
            suspended(
                &file.with_stored_dynamic(DynamicConfig { broker, ..DynamicConfig::default() }, |_, _| {}),
                7,
            )
        };
        assert!(
            warnings("retention.ms", "-1")[0]
                .ends_with("--broker 7 --delete-config retention.ms --add-config 'log.retention.ms=-1'")
        );
        assert_eq!(warnings("retention.ms", "1000"), [""; 0]);
        assert!(
            warnings(POLICY, "compact")[0].ends_with("--delete-config cleanup.policy"),
            "it must not compact every topic"
        );
    }

    #[test]
    fn a_stored_default_that_deletes_more_than_the_file_is_reported() {
        assert_eq!(RetentionKey::all().count(), RETENTION_LIMITS.len() + 1);
        for (file, stored, is_reported) in [
            (("log.retention.hours", "-1"), ("log.retention.ms", "864000000"), true),
            (("log.retention.minutes", "2"), ("log.retention.ms", "60000"), true),
            (("log.retention.hours", "1"), ("log.retention.ms", "-1"), false),
            (("num.partitions", "2"), ("log.retention.ms", "5"), false),
            (("log.retention.bytes", "-1"), ("log.retention.bytes", "5"), true),
            (("log.cleanup.policy", "compact"), ("log.cleanup.policy", "delete"), true),
            (("log.cleanup.policy", "compact,delete"), ("log.cleanup.policy", "delete"), false),
            (("log.cleaner.delete.retention.ms", "9"), ("log.cleaner.delete.retention.ms", "8"), true),
        ] {
            let config = thalweg_config::resolve([file].into_iter().collect(), 1).unwrap().0;
            let cluster = [(stored.0.to_owned(), stored.1.to_owned())].into();
            let config = config.with_dynamic(DynamicConfig { cluster, ..DynamicConfig::default() }).unwrap();
            assert_eq!(overridden(&config, Some(7)).len(), usize::from(is_reported), "{file:?}; {stored:?}");
        }
    }
}
