//! Validates AlterConfigs and IncrementalAlterConfigs against the current settings, and turns them into records. No I/O.
//!
//! The order of the checks follows `ZkAdminManager` of Kafka 3.2.0.

mod group;
mod segment_list;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_config::{self as config, DynamicConfig, InvalidDynamicConfig, InvalidTopicConfig, Key, Kind};
use thalweg_engine_core::format::metadata_record::{ConfigRecord, MetadataRecord};

pub use self::segment_list::check_list_edits;
use crate::bounds::{CONFIG_TEXT_BYTES_MAX, DYNAMIC_SETTINGS_MAX};
use crate::dialect::{Dialect, ErrorMessage};
use crate::error::{ChangeError, ForwardError};
use crate::image::MetadataImage;
use crate::name::check_topic_name;
use crate::replay::ImageBuilder;
use crate::tiering::{self, TieringError};

/// The resource whose configuration is altered.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ConfigResource {
    Topic(String),
    /// This broker.
    Broker,
    /// The cluster-wide default for all brokers.
    Cluster,
    /// A group, which need not exist.
    Group(String),
}

/// The operation on one key (KIP-339).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EditKind {
    Set,
    Delete,
    /// Adds to a list.
    Append,
    /// Removes from a list.
    Subtract,
}

impl EditKind {
    /// The operation's code in IncrementalAlterConfigs.
    pub fn code(self) -> i8 {
        match self {
            EditKind::Set => 0,
            EditKind::Delete => 1,
            EditKind::Append => 2,
            EditKind::Subtract => 3,
        }
    }

    pub fn from_code(code: i8) -> Option<EditKind> {
        let all = [EditKind::Set, EditKind::Delete, EditKind::Append, EditKind::Subtract];
        all.into_iter().find(|kind| kind.code() == code)
    }
}

/// One key and its operation. `value` is None if the client sent null.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEdit {
    pub name: String,
    pub kind: EditKind,
    pub value: Option<String>,
}

/// The requested change of one resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alteration {
    pub resource: ConfigResource,
    pub edits: Vec<ConfigEdit>,
    /// Whether keys without an edit are unset (AlterConfigs) or kept (IncrementalAlterConfigs).
    pub replaces: bool,
}

/// Why a configuration change failed, as reported to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AlterationError {
    #[error("Error due to duplicate config keys")]
    Twice,
    #[error("Null value not supported for : {0}")]
    Null(String),
    #[error("Config value {verb} is not allowed for config key: {key}")]
    NotAList { verb: &'static str, key: String, is_topic: bool },
    #[error("The topic '{0}' does not exist.")]
    NoTopic(String),
    /// APPEND or SUBTRACT on an unknown key.
    #[error("Unknown {} config name: {key}", if *is_topic { "topic" } else { "broker" })]
    UnknownList { verb: &'static str, key: String, is_topic: bool },
    /// An unknown key, or two settings that contradict each other.
    #[error("{0}")]
    Config(String),
    /// An invalid value.
    #[error("{0}")]
    Value(ErrorMessage),
    #[error("Invalid config value for resource ConfigResource(type=TOPIC, name='{topic}'): {why}")]
    TopicValue { topic: String, why: String },
    /// An error from a remote controller, or from forwarding the request to it.
    #[error("{1}")]
    Controller(ResponseError, String),
    #[error(transparent)]
    Change(#[from] ChangeError),
}

impl AlterationError {
    /// Kafka's error code and message.
    pub fn in_dialect(self, dialect: Dialect) -> (ResponseError, String) {
        let (code, text) = (self.code(), self.to_string());
        match self {
            _ if dialect == Dialect::Kafka3 => (code, text),
            AlterationError::TopicValue { why, .. } => (ResponseError::InvalidConfig, why),
            AlterationError::NotAList { is_topic: false, .. } => (ResponseError::InvalidConfig, text),
            AlterationError::NotAList { verb, key, .. }
            | AlterationError::UnknownList { verb, key, is_topic: true } => {
                (ResponseError::InvalidConfig, not_a_list(verb, &key))
            }
            AlterationError::UnknownList { key, .. } => (code, format!("Unknown config name: {key}")),
            AlterationError::NoTopic(name) => match check_topic_name(&name) {
                Ok(()) => (code, text),
                Err(message) => (ResponseError::InvalidTopicException, message.in_dialect(dialect)),
            },
            AlterationError::Value(message) => (code, message.in_dialect(dialect)),
            _ => (code, text),
        }
    }

    /// Kafka's error code.
    pub fn code(&self) -> ResponseError {
        match self {
            AlterationError::NoTopic(_) => ResponseError::UnknownTopicOrPartition,
            AlterationError::Config(_) | AlterationError::UnknownList { .. } => ResponseError::InvalidConfig,
            AlterationError::Controller(error, _) => *error,
            AlterationError::Change(error) => error.code(),
            _ => ResponseError::InvalidRequest,
        }
    }
}

/// Kafka 4's error message for APPEND or SUBTRACT on a topic or group key that is not a list.
fn not_a_list(verb: &str, key: &str) -> String {
    format!("Can't {} to key {key} because its type is not LIST.", verb.to_uppercase())
}

impl From<InvalidDynamicConfig> for AlterationError {
    fn from(error: InvalidDynamicConfig) -> AlterationError {
        use InvalidDynamicConfig::{NoListenerPrefix, NotDynamic, PerBroker};
        let text = error.to_string();
        AlterationError::Value(match error {
            // Kafka 3 prints a Scala set, and Kafka 4 a Java one.
            NotDynamic(keys) | PerBroker(keys) | NoListenerPrefix(keys) => {
                ErrorMessage::new(&text, text.replace(&format!("Set({keys})"), &format!("[{keys}]")))
            }
            _ => text.into(),
        })
    }
}

impl From<TieringError> for AlterationError {
    fn from(error: TieringError) -> AlterationError {
        AlterationError::Config(error.to_string())
    }
}

impl From<ForwardError> for AlterationError {
    fn from(error: ForwardError) -> AlterationError {
        AlterationError::Controller(error.code(), error.to_string())
    }
}

/// The records that apply `alteration` to `image`.
///
/// # Errors
/// The error that Kafka returns.
pub fn plan(alteration: &Alteration, image: &MetadataImage) -> Result<Vec<MetadataRecord>, AlterationError> {
    check_edits(&alteration.edits)?;
    match &alteration.resource {
        ConfigResource::Topic(name) => plan_topic(name, alteration, image),
        ConfigResource::Broker | ConfigResource::Cluster => plan_broker(alteration, image),
        ConfigResource::Group(name) => group::plan(name, alteration, image),
    }
}

/// The resource's dynamic settings after `alteration`. `newer` holds the changes since `image`.
///
/// # Errors
/// The same as for [`plan`].
pub fn settings_after(
    alteration: &Alteration,
    image: &MetadataImage,
    newer: &[MetadataRecord],
) -> Result<BTreeMap<String, String>, AlterationError> {
    let mut builder = ImageBuilder::new(image.clone());
    builder.apply_all(newer).map_err(ChangeError::from)?;
    let records = plan(alteration, builder.image())?;
    builder.apply_all(&records).map_err(ChangeError::from)?;
    let after = builder.image();
    Ok(match &alteration.resource {
        ConfigResource::Topic(name) => {
            let stored = after.topic(name).map(|topic| topic.config.stored());
            let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
            stored.into_iter().flatten().map(owned).collect()
        }
        ConfigResource::Broker => after.stored_settings(&after.broker.id.to_string()),
        ConfigResource::Cluster => after.stored_settings(""),
        ConfigResource::Group(name) => after.stored_group_settings(name),
    })
}

/// Applies the edits of a broker or cluster `alteration` to `stored`, without validating the values.
pub fn edit_stored(stored: &mut DynamicConfig, alteration: &Alteration) {
    let settings = match alteration.resource {
        ConfigResource::Topic(_) | ConfigResource::Group(_) => return,
        ConfigResource::Broker => &mut stored.broker,
        ConfigResource::Cluster => &mut stored.cluster,
    };
    if let Ok(wanted) = edited_broker(settings, alteration) {
        *settings = wanted;
    }
}

/// Validates the edits of one resource, whatever its type.
///
/// # Errors
/// A duplicate key, a missing value, or a name or value that is too long.
pub fn check_edits(edits: &[ConfigEdit]) -> Result<(), AlterationError> {
    let mut names = HashSet::new();
    if !edits.iter().all(|edit| names.insert(edit.name.as_str())) {
        return Err(AlterationError::Twice);
    }
    let is_null = |edit: &&ConfigEdit| edit.kind != EditKind::Delete && edit.value.is_none();
    let nulls: Vec<&str> = edits.iter().filter(is_null).map(|edit| edit.name.as_str()).collect();
    if !nulls.is_empty() {
        return Err(AlterationError::Null(nulls.join(",")));
    }
    let is_long = |text: &str| text.len() > CONFIG_TEXT_BYTES_MAX;
    match edits.iter().find(|edit| is_long(&edit.name) || edit.value.as_deref().is_some_and(is_long)) {
        Some(edit) => Err(too_long(&edit.name)),
        None => Ok(()),
    }
}

fn too_long(name: &str) -> AlterationError {
    let message = format!("The name or value of {name:.40} is longer than {CONFIG_TEXT_BYTES_MAX} bytes");
    AlterationError::Config(message)
}

fn plan_topic(
    name: &str,
    alteration: &Alteration,
    image: &MetadataImage,
) -> Result<Vec<MetadataRecord>, AlterationError> {
    let topic = image.topic(name);
    let stored = topic.map(|topic| topic.config.stored());
    let set = stored.into_iter().flatten().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut wanted = edited(&set, alteration)?;
    let topic = topic.ok_or_else(|| AlterationError::NoTopic(name.to_owned()))?;
    let unusable = untouched(&topic.config.unusable, alteration);
    wanted.retain(|name, _| !unusable.contains_key(name));
    let config = image.config.topic_config(&wanted).map_err(|error| refused(name, error))?;
    tiering::check_topic(&image.config, name, Some(&topic.config), &config)?;
    check_list_edits(name, image, &alteration.edits, alteration.replaces)?;
    let config = if unusable.is_empty() { config } else { Arc::new(config.with_unusable(unusable)) };
    let after = config.stored().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Ok(records(ConfigRecord::TOPIC, name, &set, &after))
}

/// The ignored settings that `alteration` leaves unchanged.
fn untouched(unusable: &BTreeMap<String, String>, alteration: &Alteration) -> BTreeMap<String, String> {
    let edited: HashSet<&String> = alteration.edits.iter().map(|edit| &edit.name).collect();
    let is_edited = |name: &String| edited.contains(name);
    let stays = |(name, _): &(&String, &String)| !alteration.replaces && !is_edited(name);
    unusable.iter().filter(stays).map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn refused(topic: &str, error: InvalidTopicConfig) -> AlterationError {
    match error {
        InvalidTopicConfig::Value(error) => {
            AlterationError::TopicValue { topic: topic.to_owned(), why: error.to_string() }
        }
        error => AlterationError::Config(error.to_string()),
    }
}

fn plan_broker(
    alteration: &Alteration,
    image: &MetadataImage,
) -> Result<Vec<MetadataRecord>, AlterationError> {
    let is_cluster = alteration.resource == ConfigResource::Cluster;
    let mut dynamic = image.config.dynamic.clone();
    let mut unusable = image.config.unusable.clone();
    let unusable = unusable.scope(is_cluster);
    let mut set = std::mem::take(dynamic.scope(is_cluster));
    set.extend(unusable.clone());
    let mut wanted = edited_broker(&set, alteration)?;
    let name = if is_cluster { String::new() } else { image.broker.id.to_string() };
    let records = records(ConfigRecord::BROKER, &name, &set, &wanted);
    // An ignored setting that is not edited must not fail the other edits.
    let unusable = untouched(unusable, alteration);
    wanted.retain(|name, _| !unusable.contains_key(name));
    let is_unknown = |name: &&String| !set.contains_key(*name) && image.config.is_unknown_setting(name);
    let unknown = wanted.keys().find(is_unknown).filter(|_| !image.may_have_kafka_brokers()).cloned();
    *dynamic.scope(is_cluster) = wanted;
    let after = image.config.with_dynamic(dynamic)?;
    if let Some(name) = unknown {
        return Err(AlterationError::Config(format!(
            "Unknown broker config name: {name}. It would have no effect"
        )));
    }
    tiering::check_broker(image, &after)?;
    Ok(records)
}

fn edited_broker(
    set: &BTreeMap<String, String>,
    alteration: &Alteration,
) -> Result<BTreeMap<String, String>, AlterationError> {
    let wanted = edited(set, alteration)?;
    if wanted.len() > DYNAMIC_SETTINGS_MAX {
        return Err(AlterationError::Value(
            format!("More than {DYNAMIC_SETTINGS_MAX} settings of one broker are not kept").into(),
        ));
    }
    Ok(wanted)
}

/// The settings after the edits.
fn edited(
    set: &BTreeMap<String, String>,
    alteration: &Alteration,
) -> Result<BTreeMap<String, String>, AlterationError> {
    let mut wanted = if alteration.replaces { BTreeMap::new() } else { set.clone() };
    for ConfigEdit { name, kind, value } in &alteration.edits {
        let value = value.clone().unwrap_or_default();
        match kind {
            EditKind::Delete => drop(wanted.remove(name)),
            EditKind::Set => drop(wanted.insert(name.clone(), value)),
            EditKind::Append | EditKind::Subtract => {
                let key = list_key(&alteration.resource, name, *kind)?;
                let list = edited_list(key, wanted.get(name), &value, *kind);
                if list.len() > CONFIG_TEXT_BYTES_MAX {
                    return Err(too_long(name));
                }
                wanted.insert(name.clone(), list);
            }
        }
    }
    Ok(wanted)
}

/// The key that an APPEND or a SUBTRACT names.
fn list_key(resource: &ConfigResource, name: &str, kind: EditKind) -> Result<&'static Key, AlterationError> {
    let found = match resource {
        ConfigResource::Topic(_) => config::topic_key(name),
        ConfigResource::Broker | ConfigResource::Cluster => config::broker_key(name),
        ConfigResource::Group(_) => config::group_key(name),
    };
    let verb = if kind == EditKind::Append { "append" } else { "subtract" };
    let is_topic = matches!(resource, ConfigResource::Topic(_));
    match (found, resource) {
        (Some(key), _) if key.kind == Kind::List => Ok(key),
        // Kafka 3 has no group settings.
        (_, ConfigResource::Group(_)) => Err(AlterationError::Config(not_a_list(verb, name))),
        (Some(key), _) => Err(AlterationError::NotAList { verb, key: key.name.to_owned(), is_topic }),
        (None, _) => Err(AlterationError::UnknownList { verb, key: name.to_owned(), is_topic }),
    }
}

fn edited_list(key: &Key, set: Option<&String>, value: &str, kind: EditKind) -> String {
    let current = set.map_or(key.default.unwrap_or_default(), String::as_str);
    let mut items: Vec<&str> = current.split(',').filter(|item| !item.is_empty()).collect();
    if kind == EditKind::Append {
        let mut there: HashSet<&str> = items.iter().copied().collect();
        items.extend(value.split(',').filter(|item| there.insert(item)));
    } else {
        // If an item is in the list more than once, each mention in the request removes one occurrence.
        let mut named: HashMap<&str, usize> = HashMap::new();
        value.split(',').for_each(|item| *named.entry(item).or_default() += 1);
        items.retain(|item| match named.get_mut(item) {
            Some(times @ 1..) => {
                *times -= 1;
                false
            }
            Some(0) | None => true,
        });
    }
    items.join(",")
}

/// The records that change the settings from `before` to `after`.
fn records(
    resource_type: i8,
    resource: &str,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Vec<MetadataRecord> {
    let record = |name: &String, value: Option<String>| {
        let (resource_name, name) = (resource.to_owned(), name.clone());
        MetadataRecord::from(ConfigRecord { resource_type, resource_name, name, value })
    };
    let unset = before.keys().filter(|name| !after.contains_key(*name)).map(|name| record(name, None));
    let set = after
        .iter()
        .filter(|(name, value)| before.get(*name) != Some(value))
        .map(|(name, value)| record(name, Some(value.clone())));
    unset.chain(set).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::creation::TopicSpec;

    fn image(overrides: &[(&str, &str)]) -> MetadataImage {
        let configs =
            overrides.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
        let spec = TopicSpec { configs, ..TopicSpec::with_defaults("t".to_owned()) };
        MetadataImage::sample(7, &[]).with_topics(&[spec])
    }

    fn setting(resource_type: i8, resource: &str, name: &str, value: &str) -> MetadataRecord {
        let (resource_name, name, value) = (resource.to_owned(), name.to_owned(), Some(value.to_owned()));
        ConfigRecord { resource_type, resource_name, name, value }.into()
    }

    /// The image after an alteration, and the number of its records.
    fn after(alteration: &Alteration, image: &MetadataImage) -> (MetadataImage, usize) {
        let records = plan(alteration, image).unwrap();
        (image.clone().after(&records), records.len())
    }

    fn edit(name: &str, kind: EditKind, value: &str) -> ConfigEdit {
        ConfigEdit { name: name.to_owned(), kind, value: Some(value.to_owned()) }
    }

    fn on(resource: ConfigResource, edits: Vec<ConfigEdit>) -> Alteration {
        Alteration { resource, edits, replaces: false }
    }

    fn topic() -> ConfigResource {
        ConfigResource::Topic("t".to_owned())
    }

    /// The topic's settings after the edits, and the number of records that the edits produce.
    fn altered(before: &[(&str, &str)], edits: Vec<ConfigEdit>) -> (Vec<(String, String)>, usize) {
        let (image, records) = after(&on(topic(), edits), &image(before));
        (image.topic("t").unwrap().config.overrides.clone().into_iter().collect(), records)
    }

    fn refusal(resource: ConfigResource, edits: Vec<ConfigEdit>) -> (ResponseError, String) {
        let error = plan(&on(resource, edits), &image(&[])).unwrap_err();
        (error.code(), error.to_string())
    }

    #[test]
    fn incremental_edits_change_only_their_keys() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let before = &[("retention.ms", "5"), ("segment.bytes", "2000000")];
        let set = vec![edit("retention.ms", EditKind::Set, "6")];
        assert_eq!(
            altered(before, set),
            (vec![pair("retention.ms", "6"), pair("segment.bytes", "2000000")], 1)
        );
        let unset = vec![edit("retention.ms", EditKind::Delete, ""), edit("never.set", EditKind::Delete, "")];
        assert_eq!(altered(before, unset), (vec![pair("segment.bytes", "2000000")], 1));
        let same = vec![edit("retention.ms", EditKind::Set, "5")];
        assert_eq!(altered(before, same).1, 0);
    }

    #[test]
    fn alter_configs_unsets_the_keys_that_it_omits() {
        let edits = vec![edit("retention.bytes", EditKind::Set, "9")];
        let all = Alteration { replaces: true, ..on(topic(), edits) };
        let (image, records) = after(&all, &image(&[("retention.ms", "5")]));
        assert_eq!(records, 2);
        let topic = image.topic("t").unwrap();
        assert_eq!(topic.config.log.retention_bytes, Some(9));
        assert!(!topic.config.overrides.contains_key("retention.ms"));
    }

    #[test]
    fn an_ignored_setting_stays_until_it_is_edited_or_replaced() {
        let stored = [("gone", "1"), ("retention.ms", "x")];
        let image =
            image(&[]).after(&stored.map(|(name, value)| setting(ConfigRecord::TOPIC, "t", name, value)));
        let after = |edits, replaces| {
            let (image, records) = after(&Alteration { replaces, ..on(topic(), edits) }, &image);
            let config = &image.topic("t").unwrap().config;
            (config.stored().map(|(name, _)| name.to_owned()).collect::<Vec<_>>(), records)
        };
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let other = || vec![edit("retention.bytes", EditKind::Set, "9")];
        assert_eq!(after(other(), false), (owned(&["retention.bytes", "gone", "retention.ms"]), 1));
        assert_eq!(after(other(), true), (owned(&["retention.bytes"]), 3));
        let fixed = vec![edit("retention.ms", EditKind::Set, "5"), edit("gone", EditKind::Delete, "")];
        assert_eq!(after(fixed, false), (owned(&["retention.ms"]), 2));
    }

    #[test]
    fn an_ignored_broker_setting_blocks_no_other_edit_and_can_be_deleted() {
        let image = image(&[]).after(&[setting(ConfigRecord::BROKER, "7", "log.segment.bytes", "x")]);
        let after = |name: &str, value: &str| {
            let edits = vec![edit(name, EditKind::Set, value)];
            let (image, records) = after(&on(ConfigResource::Broker, edits), &image);
            (image.config.dynamic.broker.len(), image.config.unusable.broker.len(), records)
        };
        assert_eq!(after("log.retention.ms", "5"), (1, 1, 1));
        assert_eq!(after("log.segment.bytes", "2000000"), (1, 0, 1));
    }

    #[test]
    fn append_and_subtract_start_from_the_effective_value() {
        let policy = |before: &[(&str, &str)], kind, value: &str| {
            altered(before, vec![edit("cleanup.policy", kind, value)]).0[0].1.clone()
        };
        assert_eq!(policy(&[], EditKind::Append, "compact"), "delete,compact");
        assert_eq!(policy(&[("cleanup.policy", "compact")], EditKind::Append, "compact"), "compact");
        assert_eq!(policy(&[], EditKind::Subtract, "delete"), "");
        assert_eq!(policy(&[("cleanup.policy", "compact,delete")], EditKind::Subtract, "delete"), "compact");
        let replicas = |kind, value: &str| {
            let key = "leader.replication.throttled.replicas";
            altered(&[(key, "1:7,1:7,2:7")], vec![edit(key, kind, value)]).0[0].1.clone()
        };
        assert_eq!(replicas(EditKind::Subtract, "1:7,2:7,3:7"), "1:7");
        assert_eq!(replicas(EditKind::Append, "3:7,2:7,3:7"), "1:7,1:7,2:7,3:7");
    }

    #[test]
    fn errors_match_kafka() {
        use ResponseError::{InvalidConfig, InvalidRequest, UnknownTopicOrPartition};
        let set = |name: &str, value: &str| vec![edit(name, EditKind::Set, value)];
        let error_text = |code, text: &str| (code, text.to_owned());
        assert_eq!(
            refusal(topic(), set("nope", "1")),
            error_text(InvalidConfig, "Unknown topic config name: nope")
        );
        assert_eq!(
            refusal(topic(), set("retention.ms", "x")),
            error_text(
                InvalidRequest,
                "Invalid config value for resource ConfigResource(type=TOPIC, name='t'): Invalid value x for \
                 configuration retention.ms: Not a number of type LONG"
            )
        );
        let null = vec![ConfigEdit { value: None, ..edit("retention.ms", EditKind::Set, "") }];
        assert_eq!(
            refusal(topic(), null),
            error_text(InvalidRequest, "Null value not supported for : retention.ms")
        );
        let twice = [set("retention.ms", "1"), set("retention.ms", "2")].concat();
        assert_eq!(refusal(topic(), twice), error_text(InvalidRequest, "Error due to duplicate config keys"));
        assert_eq!(
            refusal(topic(), vec![edit("retention.ms", EditKind::Append, "1")]),
            error_text(InvalidRequest, "Config value append is not allowed for config key: retention.ms")
        );
        assert_eq!(
            refusal(ConfigResource::Topic("u".into()), set("retention.ms", "1")),
            error_text(UnknownTopicOrPartition, "The topic 'u' does not exist.")
        );
        assert_eq!(
            refusal(ConfigResource::Broker, set("broker.id", "1")),
            error_text(InvalidRequest, "Cannot update these configs dynamically: Set(broker.id)")
        );
        assert_eq!(
            refusal(ConfigResource::Broker, set("log.retention.ms", "x")),
            error_text(
                InvalidRequest,
                "Invalid value x for configuration log.retention.ms: Not a number of type LONG"
            )
        );
        let long = "x".repeat(CONFIG_TEXT_BYTES_MAX + 1);
        assert_eq!(refusal(ConfigResource::Broker, set("my.key", &long)).0, InvalidConfig);
    }

    /// A misspelled `log.retention.ms` was confirmed, and had no effect.
    #[test]
    fn an_unknown_broker_setting_is_refused_unless_a_kafka_broker_may_read_it() {
        for name in ["log.retention.days", "listener.name.plaintext.max.conections"] {
            let edits = || vec![edit(name, EditKind::Set, "30")];
            let (code, message) = refusal(ConfigResource::Broker, edits());
            assert_eq!((code, message.contains(name)), (ResponseError::InvalidConfig, true), "{message}");
            let mut mixed = image(&[]);
            mixed.has_kafka_brokers = true;
            assert_eq!(plan(&on(ConfigResource::Broker, edits()), &mixed).unwrap().len(), 1);
        }
    }

    #[test]
    fn the_notes_of_the_tools_are_stored_as_broker_settings() {
        let note = vec![edit("thalweg.rebalance.leader.rate", EditKind::Set, "1")];
        assert_eq!(plan(&on(ConfigResource::Broker, note), &image(&[])).unwrap().len(), 1);
    }

    /// Each appended value is within the size limit, but the resulting list does not fit into a record. That
    /// must fail this resource with INVALID_CONFIG, and not the whole request with a storage error.
    #[test]
    fn an_append_that_makes_a_list_too_long_fails_with_invalid_config() {
        let pieces =
            |from: u32| (from..from + 3000).map(|id| format!("{id}:7")).collect::<Vec<_>>().join(",");
        let key = "leader.replication.throttled.replicas";
        let (first, second) = (pieces(10_000), pieces(20_000));
        let error = plan(&on(topic(), vec![edit(key, EditKind::Append, &second)]), &image(&[(key, &first)]));
        let error = error.unwrap_err();
        assert_eq!(error.code(), ResponseError::InvalidConfig);
        assert!(error.to_string().contains(key), "{error}");
    }

    #[test]
    fn broker_settings_are_stored_under_the_broker_id_and_cluster_defaults_under_an_empty_name() {
        let planned = |resource| {
            let edits = vec![edit("log.retention.ms", EditKind::Set, "5")];
            plan(&on(resource, edits), &image(&[])).unwrap()
        };
        let (broker, cluster) = (planned(ConfigResource::Broker), planned(ConfigResource::Cluster));
        let names = [&broker, &cluster].map(|records| match &records[..] {
            [MetadataRecord::Config(record)] => (record.resource_type, record.resource_name.clone()),
            other => panic!("{other:?}"),
        });
        assert_eq!(names, [(4, "7".to_owned()), (4, String::new())]);
        assert_eq!(image(&[]).after(&cluster).config.topic_defaults.log.retention_ms, Some(5));
    }
}
