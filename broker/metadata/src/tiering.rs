//! The rules of tiered storage for topics and dynamic broker settings, for all control planes. No I/O.
//!
//! Only what a change introduces is refused. So a topic that an earlier release accepted, or that a change of the broker's file has
//! made inconsistent, keeps running and can still be altered.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_config::tiered::{self, InvalidTiering};
use thalweg_config::{BrokerConfig, InvalidValue, Key, TopicConfig, broker_key, topic_key};

use crate::bounds::WARNED_TOPICS_MAX;
use crate::catalog::Catalog;
use crate::image::{MetadataImage, Topic};
use crate::internal_topic::{REMOTE_LOG_METADATA_TOPIC, is_never_tiered};

const ENABLE: &str = "remote.storage.enable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const EXEMPT: &str = "internal topics and __remote_log_metadata are never tiered";

/// Why a change is refused with INVALID_CONFIG. A message starts with Kafka's, where Kafka has the rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TieringError {
    #[error(
        "Tiered Storage functionality is disabled in the broker, so {key} would have no effect: {reason}."
    )]
    Disabled { key: String, reason: String },
    #[error(
        "Tiered Storage functionality is disabled in brokers {0:?}. Restart them with this version of Thalweg, \
         remote.log.storage.system.enable=true and the same store."
    )]
    NotOnAllBrokers(Vec<i32>),
    #[error("{0} would have no effect: {EXEMPT}.")]
    Exempt(String),
    #[error(
        "It is invalid to disable remote storage without deleting remote data. To stop uploads and keep the remote records, set \
         remote.storage.enable=true,remote.log.copy.disable=true. To delete them, set \
         remote.storage.enable=false,remote.log.delete.on.disable=true."
    )]
    KeepsRemoteData,
    #[error(
        "log.cleanup.policy cannot include compact while the tiered topic '{0}' inherits it. Set cleanup.policy=delete on all \
         tiered topics first."
    )]
    CompactingDefault(String),
    #[error(transparent)]
    Topic(#[from] InvalidTiering),
    #[error(transparent)]
    Default(#[from] InvalidValue),
}

/// The list of remote segments cannot be deleted, truncated or repartitioned, because this tiered topic exists.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{REMOTE_LOG_METADATA_TOPIC} cannot be deleted or given more partitions while tiered topics such as '{0}' exist, because their \
     remote segments would no longer be found. Delete those topics or turn off their tiered storage first."
)]
pub struct ListInUse(String);

/// Applies what follows from a topic's name to its resolved `config`.
///
/// The list of remote segments must outlive them, so neither retention nor compaction applies to it, whatever is stored.
pub(crate) fn restrict(topic: &str, config: &mut Arc<TopicConfig>) {
    if config.tiering.enabled && is_never_tiered(topic) {
        Arc::make_mut(config).tiering.enabled = false;
    }
    if topic == REMOTE_LOG_METADATA_TOPIC {
        let log = Arc::make_mut(&mut Arc::make_mut(config).log);
        (log.compact, log.retention_ms, log.retention_bytes) = (false, None, None);
    }
}

/// Validates the settings `after` a change of `topic`. `before` is None for a new topic.
pub(crate) fn check_topic(
    broker: &BrokerConfig,
    topic: &str,
    before: Option<&TopicConfig>,
    after: &TopicConfig,
) -> Result<(), TieringError> {
    check_effect(broker, topic, before, after.stored())?;
    if is_never_tiered(topic) {
        return Ok(());
    }
    let was_requested = before.is_some_and(|before| before.tiering.is_requested);
    if was_requested && !after.tiering.is_requested && !after.tiering.delete_on_disable {
        return Err(TieringError::KeepsRemoteData);
    }
    let known = before.map(TopicConfig::tiering_faults).unwrap_or_default();
    match after.tiering_faults().into_iter().find(|fault| !known.contains(fault)) {
        // Without a store the limits have no effect. But compaction would take hold of a topic that may have remote segments.
        Some(fault) if broker.tiered.config().is_some() || fault == InvalidTiering::Compacted => {
            Err(fault.into())
        }
        _ => Ok(()),
    }
}

/// Refuses those `settings` of `topic` that are new and would have no effect, because this broker cannot tier it.
///
/// # Errors
/// For a setting of tiered storage that differs from both its default and its value `before`.
pub fn check_effect<'a>(
    broker: &BrokerConfig,
    topic: &str,
    before: Option<&TopicConfig>,
    settings: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<(), TieringError> {
    let reason = broker.tiered.why_not();
    if reason.is_none() && !is_never_tiered(topic) {
        return Ok(());
    }
    // This setting is the only way to turn tiered storage off.
    let is_way_out =
        |name| name == DELETE_ON_DISABLE && before.is_some_and(|config| config.tiering.is_requested);
    let is_refused = |(name, text): &(&'a str, &'a str)| {
        let stored = before.and_then(|config| config.overrides.get(*name));
        tiered::is_topic_key(name) && !is_way_out(*name) && is_new(topic_key(name), text, stored)
    };
    let refused = settings.into_iter().filter(is_refused).min_by_key(|(name, _)| *name != ENABLE);
    match (refused, reason) {
        (None, _) => Ok(()),
        (Some((key, _)), Some(reason)) => {
            Err(TieringError::Disabled { key: key.to_owned(), reason: reason.to_owned() })
        }
        (Some((key, _)), None) => Err(TieringError::Exempt(key.to_owned())),
    }
}

/// Whether `text` differs from the default of `key` and from the `stored` value. An invalid value is left to the usual validation.
fn is_new(key: Option<&Key>, text: &str, stored: Option<&String>) -> bool {
    let Some((key, Ok(value))) = key.map(|key| (key, key.parse(text))) else { return false };
    ![key.default_value(), stored.and_then(|text| key.parse(text).ok())].contains(&Some(value))
}

/// Validates the broker's configuration `after` a change of its dynamic settings.
pub(crate) fn check_broker(image: &MetadataImage, after: &BrokerConfig) -> Result<(), TieringError> {
    let before = &image.config;
    if let Some(reason) = before.tiered.why_not() {
        let (old, new) = (&before.dynamic, &after.dynamic);
        for (old, new) in [(&old.broker, &new.broker), (&old.cluster, &new.cluster)] {
            let is_refused = |(name, text): &(&String, &String)| {
                tiered::is_broker_key(name) && is_new(broker_key(name), text, old.get(*name))
            };
            if let Some((key, _)) = new.iter().find(is_refused) {
                return Err(TieringError::Disabled { key: key.clone(), reason: reason.to_owned() });
            }
        }
        // Other brokers of the cluster may have a store.
        let is_affected =
            image.topic(REMOTE_LOG_METADATA_TOPIC).is_some() && !before.topic_defaults.log.compact;
        return check_no_compaction(image, after, |topic| is_affected && topic.config.tiering.is_requested);
    }
    let known = before.topic_defaults.tiering_default_faults();
    if let Some(fault) =
        after.topic_defaults.tiering_default_faults().into_iter().find(|fault| !known.contains(fault))
    {
        return Err(fault.into());
    }
    check_no_compaction(image, after, |topic| topic.config.tiering.enabled)
}

fn check_no_compaction(
    image: &MetadataImage,
    after: &BrokerConfig,
    is_tiered: impl Fn(&Topic) -> bool,
) -> Result<(), TieringError> {
    let would_compact = |topic: &&Arc<Topic>| {
        let config = &topic.config;
        after.topic_defaults.log.compact
            && is_tiered(topic)
            && !config.overrides.contains_key("cleanup.policy")
    };
    image
        .topics()
        .find(would_compact)
        .map_or(Ok(()), |topic| Err(TieringError::CompactingDefault(topic.name.clone())))
}

/// Refuses to delete, truncate or repartition `topic`.
///
/// # Errors
/// If it is the list of remote segments, and still needed.
pub fn check_list_is_unused(topic: &str, catalog: &impl Catalog) -> Result<(), ListInUse> {
    let user = (topic == REMOTE_LOG_METADATA_TOPIC).then(|| catalog.tiered_topic()).flatten();
    user.map_or(Ok(()), |user| Err(ListInUse(user)))
}

/// Logs which of `topics` have settings of tiered storage that this broker does not obey: one line per reason.
pub fn warn_of_ignored_settings<'a>(broker: &BrokerConfig, topics: impl IntoIterator<Item = &'a Arc<Topic>>) {
    for (reason, names) in ignored(broker, topics) {
        let (count, some) = (names.len(), names[..names.len().min(WARNED_TOPICS_MAX)].join(", "));
        tracing::warn!(
            event = "topic_not_tiered",
            "{count} topic(s) have settings of tiered storage but are not tiered, so local.retention.* does not free their disk \
             space ({some}): {reason}."
        );
    }
}

/// The names of the topics whose settings of tiered storage are ignored, by reason.
fn ignored<'b, 't>(
    broker: &'b BrokerConfig,
    topics: impl IntoIterator<Item = &'t Arc<Topic>>,
) -> BTreeMap<&'b str, Vec<&'t str>> {
    let mut ignored: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for topic in topics {
        let (tiering, mut stored) = (topic.config.tiering, topic.config.stored());
        let is_set = |(name, text): (&str, &str)| {
            tiered::is_topic_key(name) && name != DELETE_ON_DISABLE && is_new(topic_key(name), text, None)
        };
        let reason = match broker.tiered.why_not() {
            Some(reason) if stored.any(is_set) => reason,
            _ if tiering.enabled || !tiering.is_requested => continue,
            _ if is_never_tiered(&topic.name) => EXEMPT,
            _ => "compacted topics cannot be tiered. Set cleanup.policy=delete",
        };
        ignored.entry(reason).or_default().push(topic.name.as_str());
    }
    ignored
}
