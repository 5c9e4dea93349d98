//! The configuration as DescribeConfigs shows it: value, where it comes from, and its synonyms (KIP-226).
//!
//! The order and rules of synonyms follow `ConfigHelper` and `DynamicBrokerConfig.brokerConfigSynonyms` of
//! Kafka 3.2.0. Keys that cannot change at runtime are read-only.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_engine_core::format::java_properties::looks_like_setting;

use crate::broker::dynamic::is_dynamic;
use crate::keys::all_keys;
use crate::keys::coordinator_keys::UNSUPPORTED_COORDINATOR_KEYS;
use crate::keys::group_keys::{self, GROUP_KEYS, HIDDEN_GROUP_KEYS};
use crate::keys::key::{Key, Kind};
use crate::keys::listener_keys::base_key;
use crate::keys::tiered_keys;
use crate::keys::topic_keys::{self, HIDDEN_TOPIC_KEYS, TOPIC_KEYS};
use crate::{BrokerConfig, GroupOverrides, TopicConfig, default_log_dir, secrets};

/// Where a value comes from (`DescribeConfigsResponse.ConfigSource`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigSource {
    Topic,
    DynamicBroker,
    DynamicDefaultBroker,
    StaticBroker,
    Default,
    DynamicBrokerLogger,
    ClientMetrics,
    Group,
}

impl ConfigSource {
    /// The wire code of this source.
    pub const fn code(self) -> i8 {
        match self {
            ConfigSource::Topic => 1,
            ConfigSource::DynamicBroker => 2,
            ConfigSource::DynamicDefaultBroker => 3,
            ConfigSource::StaticBroker => 4,
            ConfigSource::Default => 5,
            ConfigSource::DynamicBrokerLogger => 6,
            ConfigSource::ClientMetrics => 7,
            ConfigSource::Group => 8,
        }
    }
}

/// A value that applies, or that would apply if the synonyms before it were not set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synonym {
    pub name: String,
    /// None if the value is sensitive.
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// One key of a broker, topic or group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    pub name: String,
    /// None if the value is null or sensitive.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub read_only: bool,
    pub sensitive: bool,
    pub synonyms: Vec<Synonym>,
    /// `ConfigType`; 0 for unknown.
    pub kind: i8,
    pub documentation: Option<&'static str>,
}

impl Described {
    /// Describes a cluster-wide setting that is in no key table and is not a secret.
    pub fn cluster_default(name: String, value: &str) -> Described {
        let stored =
            Synonym { name, value: Some(value.to_owned()), source: ConfigSource::DynamicDefaultBroker };
        Described::stored(stored, None, Kind::String)
    }

    /// Describes a stored setting that is no secret, with the value `in_force` and possibly one that it overrides.
    fn stored(in_force: Synonym, overridden: Option<Synonym>, kind: Kind) -> Described {
        let Synonym { name, value, source } = in_force.clone();
        Described {
            name,
            value,
            source,
            read_only: false,
            sensitive: false,
            synonyms: Vec::from_iter([in_force].into_iter().chain(overridden)),
            kind: kind.code(),
            documentation: None,
        }
    }

    /// This key with a default that no table can hold, because it depends on the machine or the cluster.
    #[must_use]
    pub fn with_default(mut self, default: impl ToString) -> Described {
        let (value, source) = (Some(default.to_string()), ConfigSource::Default);
        if self.source == source {
            self.value.clone_from(&value);
        }
        self.synonyms.retain(|synonym| synonym.source != source);
        self.synonyms.push(Synonym { name: self.name.clone(), value, source });
        self
    }

    /// A logger and its level.
    pub fn logger(name: &str, level: &str) -> Described {
        Described {
            name: name.to_owned(),
            value: Some(level.to_owned()),
            source: ConfigSource::DynamicBrokerLogger,
            read_only: false,
            sensitive: false,
            synonyms: Vec::new(),
            kind: 0,
            documentation: Some(""),
        }
    }
}

/// Every broker key, and the unknown keys that were set. `broker_id` is the id in use.
pub fn describe_broker(config: &BrokerConfig, broker_id: i32) -> Vec<Described> {
    describe_broker_with(config, broker_id, |_| false)
}

/// Like [`describe_broker`], but also includes the broker defaults of topic keys newer than Kafka 3.2.0 that
/// the request names, even if they are not set.
pub fn describe_broker_with(
    config: &BrokerConfig,
    broker_id: i32,
    is_named: impl Fn(&str) -> bool,
) -> Vec<Described> {
    let is_requested = |name| match tiered_keys::contains(name) {
        true => config.tiered.config().is_some() || is_named(name),
        false => topic_keys::is_later(name) && is_named(name),
    };
    let is_unknown = |name: &str| config.key(name).is_none();
    let in_file = config.properties.iter();
    let in_file = in_file.filter(|(name, value)| base_key(name).is_some() || looks_like_setting(name, value));
    let unusable_names = config.unusable.broker.keys().chain(config.unusable.cluster.keys());
    let misplaced_names = unusable_names.map(String::as_str).filter(|name| topic_keys::find(name).is_some());
    let unknown_names: BTreeSet<&str> = (in_file.map(|(name, _)| name))
        .chain(config.dynamic.broker.keys().chain(config.dynamic.cluster.keys()).map(String::as_str))
        .chain(misplaced_names)
        .filter(|name| is_unknown(name))
        .collect();
    let known = all_keys()
        .filter(|key| config.control_plane_key(key.name).is_none())
        .filter(|key| !is_hidden(key) || set_value(config, key.name).is_some() || is_requested(key.name))
        .map(|key| config.kafka4_default(key.name).unwrap_or(key))
        .chain(config.control_plane_keys.iter().copied())
        .map(|key| concealed(describe_broker_key(config, key, broker_id)));
    known.chain(unknown_names.into_iter().map(|name| concealed(unknown_key(config, name)))).collect()
}

/// Describes only the cluster-wide dynamic defaults.
pub fn describe_cluster_default(config: &BrokerConfig) -> Vec<Described> {
    let describe = |(name, value): (&String, &String)| {
        let key = config.key(name).or_else(|| base_key(name)).or_else(|| topic_keys::find(name));
        let sensitive = key.is_none_or(Key::is_sensitive);
        let value = key.map_or_else(String::new, |key| canonical(key, value));
        let value = (!sensitive).then_some(value);
        let source = ConfigSource::DynamicDefaultBroker;
        Described {
            name: name.clone(),
            value: value.clone(),
            source,
            read_only: !is_dynamic(name),
            sensitive,
            synonyms: vec![Synonym { name: name.clone(), value, source }],
            kind: key.map_or(0, |key| key.kind.code()),
            documentation: key.map(|key| key.doc),
        }
    };
    config.dynamic.cluster.iter().chain(&config.unusable.cluster).map(describe).map(concealed).collect()
}

/// Marks a key as sensitive if it is not a password but still helps to gain access: `super.users`, as in
/// Kafka, and a URL with credentials. The whole value is hidden, because a tool that writes back what it has
/// read would store a partly masked one.
fn concealed(mut key: Described) -> Described {
    let is_secret = |value: &Option<String>| value.as_deref().is_some_and(secrets::is_in);
    if key.name == "super.users"
        || is_secret(&key.value)
        || key.synonyms.iter().any(|synonym| is_secret(&synonym.value))
    {
        (key.value, key.sensitive) = (None, true);
        key.synonyms.iter_mut().for_each(|synonym| synonym.value = None);
    }
    key
}

/// Keys that Kafka 3.2.0 describes only if they are set: those of its unfinished tiered storage, of its own
/// tests and of its authorizers, and the replication throttles that tools set and remove.
fn is_hidden(key: &Key) -> bool {
    let names = [
        "allow.everyone.if.no.acl.found",
        "metadata.log.segment.min.bytes",
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "super.users",
    ];
    // Tools read this one to find out whether a broker has tiered storage.
    (tiered_keys::contains(key.name) && key.name != "remote.log.storage.system.enable")
        || key.name.ends_with(".throttled.rate")
        || names.contains(&key.name)
        || crate::keys::security_keys::is_later(key.name)
        || crate::keys::kafka4_keys::is_later(key.name)
        || topic_keys::is_later(key.name)
        || UNSUPPORTED_COORDINATOR_KEYS.iter().any(|other| other.name == key.name)
}

fn describe_broker_key(config: &BrokerConfig, key: &Key, broker_id: i32) -> Described {
    let synonyms = broker_synonyms(config, key.name);
    let value = match key.name {
        "broker.id" | "node.id" => Some(broker_id.to_string()),
        // The default depends on the memory.
        "cache.bytes" if set_value(config, key.name).is_none() => Some(config.cache_bytes.to_string()),
        name => set_value(config, name).map(|text| canonical(key, text)).or(key.default.map(str::to_owned)),
    };
    let described = Described {
        name: key.name.to_owned(),
        value: value.filter(|_| !key.is_sensitive()),
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        read_only: !is_dynamic(key.name),
        sensitive: key.is_sensitive(),
        synonyms,
        kind: key.kind.code(),
        documentation: Some(key.doc),
    };
    match key.name {
        "log.dir" => described.with_default(default_log_dir().display()),
        _ => described,
    }
}

/// The sources of values, in order of precedence.
fn settings<'a>(config: &'a BrokerConfig, name: &str) -> [(ConfigSource, Option<&'a str>); 3] {
    [
        (ConfigSource::DynamicBroker, config.dynamic.broker.get(name).map(String::as_str)),
        (ConfigSource::DynamicDefaultBroker, config.cluster_default(name)),
        (
            ConfigSource::StaticBroker,
            config.properties.described(name).or_else(|| config.properties.get(other_id_key(name)?)),
        ),
    ]
}

/// The other name of the broker id key. If only one of the two is set, its value is shown for both.
fn other_id_key(name: &str) -> Option<&'static str> {
    match name {
        "broker.id" => Some("node.id"),
        "node.id" => Some("broker.id"),
        _ => None,
    }
}

fn set_value<'a>(config: &'a BrokerConfig, name: &str) -> Option<&'a str> {
    settings(config, name).into_iter().find_map(|(_, value)| value)
}

/// An unknown key may hold a secret, so its value is hidden.
fn unknown_key(config: &BrokerConfig, name: &str) -> Described {
    if let Some(described) = misplaced_topic_key(config, name) {
        return described;
    }
    let set = settings(config, name).into_iter().filter(|(_, value)| value.is_some());
    let described = hidden(name, set.map(|(source, _)| source));
    base_key(name).map_or(described, |key| of_listener(config, name, key))
}

/// A stored broker setting that has a topic setting's name. It may suspend retention, and tools delete only what is described.
fn misplaced_topic_key(config: &BrokerConfig, name: &str) -> Option<Described> {
    let key = topic_keys::find(name)?;
    let stored = [
        (ConfigSource::DynamicBroker, config.unusable.broker.get(name)),
        (ConfigSource::DynamicDefaultBroker, config.unusable.cluster.get(name)),
    ];
    let mut synonyms =
        stored.into_iter().filter_map(|(source, value)| Some(synonym(key, value?.clone(), source)));
    Some(Described::stored(synonyms.next()?, synonyms.next(), key.kind))
}

/// A key with a listener's prefix has the type of `key`, and that key as its synonym.
fn of_listener(config: &BrokerConfig, name: &str, key: &Key) -> Described {
    let own = settings(config, name).into_iter().filter_map(|(source, value)| {
        Some(Synonym { name: name.to_owned(), ..synonym(key, canonical(key, value?), source) })
    });
    let synonyms: Vec<_> = own.chain(broker_synonyms(config, key.name)).collect();
    Described {
        name: name.to_owned(),
        value: synonyms.first().and_then(|synonym| synonym.value.clone()),
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        // Kafka reports such a key as read-only, although it can be altered.
        read_only: true,
        sensitive: key.is_sensitive(),
        synonyms,
        kind: key.kind.code(),
        documentation: Some(key.doc),
    }
}

fn hidden(name: &str, sources: impl IntoIterator<Item = ConfigSource>) -> Described {
    let synonym = |source| Synonym { name: name.to_owned(), value: None, source };
    let synonyms: Vec<_> = sources.into_iter().map(synonym).collect();
    Described {
        name: name.to_owned(),
        value: None,
        source: synonyms.first().map_or(ConfigSource::StaticBroker, |synonym| synonym.source),
        read_only: true,
        sensitive: true,
        synonyms,
        kind: 0,
        documentation: None,
    }
}

/// Every topic key, and the unknown keys that were set.
///
/// A key that Kafka 3.2.0 lacks is described if it is set for the topic or the broker, or if it
/// `is_named`. So a tool that copies all settings of a topic to a Kafka 3.2.0 broker does not send it keys that it would refuse.
pub fn describe_topic(
    broker: &BrokerConfig,
    topic: &TopicConfig,
    is_named: impl Fn(&str) -> bool,
) -> Vec<Described> {
    let unknown_names = topic.unusable.keys().filter(|name| topic_keys::find(name).is_none());
    let unknown_names = unknown_names.map(|name| hidden(name, [ConfigSource::Topic]));
    let is_set = |key: &&Key| topic.stored().any(|(name, _)| name == key.name);
    let is_inherited = |key: &Key| key.synonym.is_some_and(|name| set_value(broker, name).is_some());
    let is_shown = |key: &&Key| {
        !topic_keys::is_later(key.name) || is_set(key) || is_inherited(key) || is_named(key.name)
    };
    // Kafka 4 shows the keys of tiered storage on every topic.
    let is_revealed = |key: &&Key| {
        let is_wanted = broker.tiered.config().is_some() || is_inherited(key) || is_named(key.name);
        is_set(key) || (is_wanted && crate::tiered::is_topic_key(key.name))
    };
    let keys = TOPIC_KEYS.iter().filter(is_shown).chain(HIDDEN_TOPIC_KEYS.iter().filter(is_revealed));
    keys.map(|key| describe_topic_key(broker, topic, key)).chain(unknown_names).collect()
}

fn describe_topic_key(broker: &BrokerConfig, topic: &TopicConfig, key: &Key) -> Described {
    // An unusable value is still shown, so that a tool that writes back what it has read does not lose it.
    let unusable = topic.unusable.get(key.name);
    let own = topic.overrides.get(key.name).or(unusable).map(|value| Synonym {
        name: key.name.to_owned(),
        value: Some(value.clone()),
        source: ConfigSource::Topic,
    });
    let inherited = key.synonym.map(|name| broker_synonyms(broker, name)).unwrap_or_default();
    let synonyms: Vec<_> = own.into_iter().chain(inherited).collect();
    Described {
        name: key.name.to_owned(),
        value: unusable.cloned().or_else(|| topic.value(key)),
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        read_only: false,
        sensitive: false,
        synonyms,
        kind: key.kind.code(),
        documentation: Some(key.doc),
    }
}

/// Every group key, and the unknown keys that were set. As in Kafka, a value is shown as it was set, even if it is clamped.
pub fn describe_group(broker: &BrokerConfig, group: &GroupOverrides) -> Vec<Described> {
    let stored = group.stored();
    let is_set = |key: &&Key| {
        stored.contains_key(key.name) || key.synonym.is_some_and(|name| set_value(broker, name).is_some())
    };
    let keys = GROUP_KEYS.iter().chain(HIDDEN_GROUP_KEYS.iter().filter(is_set));
    let unknown = stored.keys().filter(|name| group_keys::find(name).is_none());
    let unknown = unknown.map(|name| hidden(name, [ConfigSource::Group]));
    keys.map(|key| describe_group_key(broker, key, stored.get(key.name))).chain(unknown).collect()
}

fn describe_group_key(broker: &BrokerConfig, key: &Key, own: Option<&String>) -> Described {
    let own = own.map(|text| synonym(key, canonical(key, text), ConfigSource::Group));
    let inherited = match key.synonym {
        Some(name) => broker_synonyms(broker, name),
        None => Vec::from_iter(key.default.map(|text| synonym(key, text.to_owned(), ConfigSource::Default))),
    };
    let synonyms: Vec<_> = own.into_iter().chain(inherited).collect();
    Described {
        name: key.name.to_owned(),
        value: synonyms.first().and_then(|synonym| synonym.value.clone()),
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        read_only: false,
        sensitive: false,
        synonyms,
        kind: key.kind.code(),
        documentation: Some(key.doc),
    }
}

/// Shows the values of the keys of a topic or group that this broker does not know. That is safe where a KRaft controller has
/// accepted them: it stores only its own keys for these resources, and none of those is a secret.
pub fn reveal_unknown(mut keys: Vec<Described>, stored: &BTreeMap<String, String>) -> Vec<Described> {
    for key in keys.iter_mut().filter(|key| key.sensitive) {
        let value = stored.get(&key.name);
        (key.value, key.sensitive, key.read_only) = (value.cloned(), false, false);
        key.synonyms.iter_mut().for_each(|synonym| synonym.value = value.cloned());
    }
    keys
}

/// The keys of a client metrics subscription (KIP-714), which only Kafka's brokers use.
pub fn describe_subscription(stored: &BTreeMap<String, String>) -> Vec<Described> {
    let known =
        [("interval.ms", Kind::Int, "300000"), ("match", Kind::List, ""), ("metrics", Kind::List, "")];
    let names: BTreeSet<&str> =
        known.iter().map(|(name, ..)| *name).chain(stored.keys().map(String::as_str)).collect();
    let describe = |name: &str| {
        let (key, own) = (known.iter().find(|(known, ..)| *known == name), stored.get(name));
        let source = own.map_or(ConfigSource::Default, |_| ConfigSource::ClientMetrics);
        Described {
            name: name.to_owned(),
            value: own.cloned().or_else(|| key.map(|(.., default)| (*default).to_owned())),
            source,
            read_only: false,
            sensitive: false,
            synonyms: Vec::from_iter(own.map(|own| Synonym {
                name: name.to_owned(),
                value: Some(own.clone()),
                source,
            })),
            kind: key.map_or(0, |(_, kind, _)| kind.code()),
            documentation: None,
        }
    };
    names.into_iter().map(describe).collect()
}

/// Keys with a coarser time unit that apply when the first key is not set, finest first.
const COARSER: &[(&str, &[&str])] = &[
    ("log.retention.ms", &["log.retention.minutes", "log.retention.hours"]),
    ("log.roll.ms", &["log.roll.hours"]),
    ("log.roll.jitter.ms", &["log.roll.jitter.hours"]),
    ("log.flush.interval.ms", &["log.flush.scheduler.interval.ms"]),
];

/// The values set for `name` and its coarser keys, then their defaults. The list starts at the first entry
/// for `name` itself.
fn broker_synonyms(config: &BrokerConfig, name: &str) -> Vec<Synonym> {
    let coarser = COARSER.iter().find(|(finest, _)| *finest == name).map_or(&[][..], |(_, names)| names);
    let keys: Vec<&Key> =
        std::iter::once(name).chain(coarser.iter().copied()).filter_map(|name| config.key(name)).collect();
    let set = (0..settings(config, name).len()).flat_map(|place| {
        keys.iter().filter_map(move |key| {
            let (source, value) = settings(config, key.name)[place];
            Some(synonym(key, canonical(key, value?), source))
        })
    });
    let defaults =
        keys.iter().filter_map(|key| Some(synonym(key, key.default?.to_owned(), ConfigSource::Default)));
    set.chain(defaults).skip_while(|synonym| synonym.name != name).collect()
}

fn synonym(key: &Key, value: String, source: ConfigSource) -> Synonym {
    let value = (!key.is_sensitive()).then_some(value);
    Synonym { name: key.name.to_owned(), value, source }
}

/// The canonical spelling of a value that was set. The value was validated at startup.
fn canonical(key: &Key, text: &str) -> String {
    match key.kind {
        Kind::Password => String::new(),
        _ => key.parse(text).map_or_else(|_invalid| text.to_owned(), |value| value.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DynamicConfig, resolve};

    fn config(settings: &[(&str, &str)]) -> BrokerConfig {
        resolve(settings.iter().copied().collect(), 1).unwrap().0
    }

    fn find(described: Vec<Described>, name: &str) -> Described {
        described.into_iter().find(|key| key.name == name).unwrap()
    }

    fn shown(described: &Described) -> Vec<(&str, &str, ConfigSource)> {
        described
            .synonyms
            .iter()
            .map(|s| (s.name.as_str(), s.value.as_deref().unwrap_or("(hidden)"), s.source))
            .collect()
    }

    #[test]
    fn a_topics_override_comes_before_the_brokers_values() {
        let broker = config(&[("log.segment.bytes", "2000000")]);
        let topic = broker.topic_defaults.with_overrides([("segment.bytes", "1048576")]).unwrap();
        let key = find(describe_topic(&broker, &topic, |_| false), "segment.bytes");
        assert_eq!(key.value.as_deref(), Some("1048576"));
        assert_eq!(key.source, ConfigSource::Topic);
        assert_eq!(
            shown(&key),
            [
                ("segment.bytes", "1048576", ConfigSource::Topic),
                ("log.segment.bytes", "2000000", ConfigSource::StaticBroker),
                ("log.segment.bytes", "1073741824", ConfigSource::Default),
            ]
        );
    }

    #[test]
    fn an_unusable_override_is_shown_as_stored() {
        let broker = config(&[]);
        let stored = [("gone", "secret"), ("retention.ms", "x")];
        let topic = broker.topic_defaults.with_stored_overrides(stored, |_, _| {});
        let described = describe_topic(&broker, &topic, |_| false);
        let key = find(described.clone(), "retention.ms");
        assert_eq!((key.value.as_deref(), key.source), (Some("x"), ConfigSource::Topic));
        let gone = find(described, "gone");
        assert_eq!((gone.value, gone.source, gone.sensitive), (None, ConfigSource::Topic, true));
    }

    #[test]
    fn a_stored_broker_setting_with_a_topic_settings_name_is_shown() {
        let set = |value: &str| [("retention.ms".to_owned(), value.to_owned())].into();
        let stored = DynamicConfig { broker: set("-1"), cluster: set("5") };
        let broker = config(&[]).with_stored_dynamic(stored, |_, _| {});
        let key = find(describe_broker(&broker, 0), "retention.ms");
        assert_eq!((key.value.as_deref(), key.source), (Some("-1"), ConfigSource::DynamicBroker));
        assert_eq!(shown(&key)[1], ("retention.ms", "5", ConfigSource::DynamicDefaultBroker));
        assert_eq!(find(describe_cluster_default(&broker), "retention.ms").value.as_deref(), Some("5"));
    }

    #[test]
    fn coarser_synonyms_are_listed_only_after_the_finest_key_as_in_kafka() {
        let coarse = config(&[("log.retention.hours", "1")]);
        let key = find(describe_topic(&coarse, &coarse.topic_defaults, |_| false), "retention.ms");
        assert_eq!((key.value.as_deref(), key.source), (Some("3600000"), ConfigSource::Default));
        assert!(key.synonyms.is_empty());
        let fine = config(&[("log.retention.hours", "1"), ("log.retention.ms", "5")]);
        let key = find(describe_topic(&fine, &fine.topic_defaults, |_| false), "retention.ms");
        assert_eq!(
            shown(&key),
            [
                ("log.retention.ms", "5", ConfigSource::StaticBroker),
                ("log.retention.hours", "1", ConfigSource::StaticBroker),
                ("log.retention.hours", "168", ConfigSource::Default),
            ]
        );
    }

    #[test]
    fn some_keys_are_shown_only_where_they_are_set() {
        let names = |described: Vec<Described>| described.into_iter().map(|key| key.name).collect::<Vec<_>>();
        let (rate, local) = ("leader.replication.throttled.rate".to_owned(), "local.retention.ms".to_owned());
        let bare = config(&[("broker.id", "3")]);
        assert!(!names(describe_broker(&bare, 3)).contains(&rate));
        assert!(!names(describe_topic(&bare, &bare.topic_defaults, |_| false)).contains(&local));
        let dynamic =
            DynamicConfig { broker: [(rate.clone(), "7".into())].into(), ..DynamicConfig::default() };
        let key = find(describe_broker(&bare.with_dynamic(dynamic).unwrap(), 3), &rate);
        assert_eq!((key.value.as_deref(), key.sensitive, key.read_only), (Some("7"), false, false));
        let topic = bare.topic_defaults.with_overrides([(local.as_str(), "100")]).unwrap();
        assert_eq!(
            shown(&find(describe_topic(&bare, &topic, |_| false), &local)),
            [
                ("local.retention.ms", "100", ConfigSource::Topic),
                ("log.local.retention.ms", "-2", ConfigSource::Default)
            ]
        );
        let node = find(describe_broker(&bare, 3), "node.id");
        assert_eq!(
            shown(&node),
            [("node.id", "3", ConfigSource::StaticBroker), ("node.id", "-1", ConfigSource::Default)]
        );
    }

    #[test]
    fn newer_topic_keys_are_shown_if_set_inherited_or_requested() {
        let later = |described: Vec<Described>| {
            let later = described.into_iter().filter(|key| topic_keys::is_later(&key.name));
            later
                .map(|key| format!("{}={} {:?}", key.name, key.value.unwrap(), key.source))
                .collect::<Vec<_>>()
        };
        let broker = config(&[("log.message.timestamp.after.max.ms", "5")]);
        let topic = broker.topic_defaults.with_overrides([("compression.zstd.level", "7")]).unwrap();
        let is_named = |name: &str| name == "compression.gzip.level";
        let gzip = "compression.gzip.level=-1 Default";
        assert_eq!(
            later(describe_topic(&broker, &topic, is_named)),
            [gzip, "compression.zstd.level=7 Topic", "message.timestamp.after.max.ms=5 StaticBroker"]
        );
        assert_eq!(
            later(describe_broker_with(&broker, 1, is_named)),
            [gzip, "log.message.timestamp.after.max.ms=5 StaticBroker"]
        );
    }

    #[test]
    fn values_of_secrets_and_unknown_keys_are_hidden() {
        let broker = config(&[("ssl.key.password", "hunter2"), ("my.key", "hunter2")]);
        let described = describe_broker(&broker, 7);
        assert!(!format!("{described:?}").contains("hunter2"));
        assert!(find(described.clone(), "my.key").sensitive);
        assert!(find(described.clone(), "ssl.key.password").sensitive);
        assert_eq!(find(described, "broker.id").value.as_deref(), Some("7"));
    }

    #[test]
    fn a_url_with_credentials_is_hidden_under_a_listeners_prefix_too() {
        let name = "listener.name.a.sasl.oauthbearer.token.endpoint.url";
        let key = find(describe_broker(&config(&[(name, "https://al:hunter2@login.example")]), 1), name);
        assert!(key.sensitive && !format!("{key:?}").contains("hunter2"), "{key:?}");
    }
}
