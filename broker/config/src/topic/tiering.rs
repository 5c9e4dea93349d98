//! A topic's settings of tiered storage, and Kafka 4.4.0's rules for their combination. Messages start with Kafka's, because
//! clients display them.

use crate::keys::topic_keys::{self, HIDDEN_TOPIC_KEYS};
use crate::{InvalidValue, TopicConfig};

/// The value of `local.retention.*` that stands for `retention.*`.
const AS_TOTAL: i64 = -2;

/// A topic's effective settings of tiered storage. The total retention is in [`TopicConfig::log`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicTiering {
    /// Whether this broker tiers the topic: it is requested, tiered storage is on, and the topic is neither compacted nor internal.
    pub enabled: bool,
    /// `remote.storage.enable`.
    pub is_requested: bool,
    /// `remote.log.copy.disable`.
    pub copy_disabled: bool,
    /// `remote.log.delete.on.disable`.
    pub delete_on_disable: bool,
    /// `local.retention.ms`, at most the total retention; None for no limit. With `copy_disabled` it is the total retention.
    pub local_retention_ms: Option<u64>,
    /// `local.retention.bytes`, likewise.
    pub local_retention_bytes: Option<u64>,
    /// `remote.copy.lag.ms`, at most the local retention; None if no age makes a segment due.
    pub copy_lag_ms: Option<u64>,
    /// `remote.copy.lag.bytes`, likewise.
    pub copy_lag_bytes: Option<u64>,
}

/// Why the settings of a tiered topic contradict each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTiering {
    #[error(
        "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list."
    )]
    Compacted,
    #[error(transparent)]
    Value(InvalidValue),
    /// The field is `ms` or `bytes`.
    #[error(
        "When `remote.log.copy.disable` is set to true, the `local.retention.{0}` and `retention.{0}` must be set to the identical \
         value, because nothing more is uploaded. Set local.retention.{0}=-2."
    )]
    CopyDisabled(&'static str),
}

/// The keys of one kind of limit: by size or by time.
struct Keys {
    unit: &'static str,
    total: &'static str,
    local: &'static str,
    lag: &'static str,
}

const BYTES: Keys = Keys {
    unit: "bytes",
    total: "retention.bytes",
    local: "local.retention.bytes",
    lag: "remote.copy.lag.bytes",
};
const MS: Keys =
    Keys { unit: "ms", total: "retention.ms", local: "local.retention.ms", lag: "remote.copy.lag.ms" };

/// Whether `name` is a topic key of tiered storage.
pub fn is_topic_key(name: &str) -> bool {
    HIDDEN_TOPIC_KEYS.iter().any(|key| key.name == name) && !name.starts_with("internal.")
}

/// Whether `name` is one of Kafka's broker keys of tiered storage.
pub fn is_broker_key(name: &str) -> bool {
    crate::keys::tiered_keys::contains(name)
}

impl TopicTiering {
    pub(crate) fn of(config: &TopicConfig, has_tiered_storage: bool) -> TopicTiering {
        let (is_requested, copy_disabled) =
            (config.flag("remote.storage.enable"), config.flag("remote.log.copy.disable"));
        // A change of the broker's defaults can leave values that validation would refuse, so each is capped by the next.
        let limit = |key| u64::try_from(config.number(key)).ok();
        let local = |keys: &Keys| match (copy_disabled, config.number(keys.local)) {
            (true, _) => limit(keys.total).filter(|_| config.deletes()),
            (false, AS_TOTAL) => limit(keys.total),
            (false, _) => lower(limit(keys.local), limit(keys.total).filter(|_| config.deletes())),
        };
        TopicTiering {
            enabled: is_requested && has_tiered_storage && !config.log.compact,
            is_requested,
            copy_disabled,
            delete_on_disable: config.flag("remote.log.delete.on.disable"),
            local_retention_ms: local(&MS),
            local_retention_bytes: local(&BYTES),
            copy_lag_ms: lower(limit(MS.lag), local(&MS)),
            copy_lag_bytes: lower(limit(BYTES.lag), local(&BYTES)),
        }
    }
}

/// The lower of two limits, where None is no limit.
fn lower(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

impl TopicConfig {
    /// Every rule for a tiered topic that these settings break, in the order of Kafka's checks. Empty without
    /// `remote.storage.enable`.
    pub fn tiering_faults(&self) -> Vec<InvalidTiering> {
        if !self.tiering.is_requested {
            return Vec::new();
        }
        let compacted = self.log.compact.then_some(InvalidTiering::Compacted);
        let limits = self.limit_faults(|key| key).map(InvalidTiering::Value);
        let differs = |keys: &Keys| ![AS_TOTAL, self.number(keys.total)].contains(&self.number(keys.local));
        let frozen = [BYTES, MS].into_iter().filter(|keys| self.tiering.copy_disabled && differs(keys));
        compacted
            .into_iter()
            .chain(limits)
            .chain(frozen.map(|keys| InvalidTiering::CopyDisabled(keys.unit)))
            .collect()
    }

    /// Like [`tiering_faults`](Self::tiering_faults), for the broker's topic defaults, with the names of the broker's keys.
    pub fn tiering_default_faults(&self) -> Vec<InvalidValue> {
        self.limit_faults(|key| topic_keys::find(key).and_then(|key| key.synonym).unwrap_or(key)).collect()
    }

    fn limit_faults(&self, name: fn(&'static str) -> &'static str) -> impl Iterator<Item = InvalidValue> {
        let fault = |key, allowed| InvalidValue {
            key: name(key).to_owned(),
            value: self.number(key).to_string(),
            allowed,
        };
        let local = |keys: &Keys| {
            let (total, of_total) = (self.number(keys.total), name(keys.total));
            let allowed = match self.number(keys.local) {
                _ if total < 0 => return None,
                -1 => format!("Value must not be -1 as {of_total} value is set as {total}."),
                local if local > total => {
                    format!("Value must not be more than {of_total} property value: {total}")
                }
                _ => return None,
            };
            Some(fault(keys.local, allowed))
        };
        let lag = |keys: &Keys| {
            let local =
                self.number(if self.number(keys.local) == AS_TOTAL { keys.total } else { keys.local });
            let allowed = || format!("Value must not exceed {} (effective value: {local})", name(keys.local));
            (0..self.number(keys.lag)).contains(&local).then(|| fault(keys.lag, allowed()))
        };
        [local(&BYTES), local(&MS), lag(&BYTES), lag(&MS)].into_iter().flatten()
    }
}
