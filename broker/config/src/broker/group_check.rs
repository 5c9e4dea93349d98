//! Validates the settings of a group against the broker's bounds, with the check order and error messages of
//! Kafka 4.4.0.

use std::collections::BTreeMap;

use crate::keys::group_keys;
use crate::keys::value::{InvalidValue, Value};
use crate::{BrokerConfig, broker_key};

const KINDS: [&str; 3] = ["consumer", "share", "streams"];

/// Group keys `KIND.NAME` that must lie between the broker's `group.KIND.min.NAME` and `group.KIND.max.NAME`,
/// where those exist.
const BOUNDED: [&str; 6] = [
    "heartbeat.interval.ms",
    "session.timeout.ms",
    "record.lock.duration.ms",
    "delivery.count.limit",
    "partition.max.record.locks",
    "assignment.interval.ms",
];

/// Why a group configuration is invalid. The messages are Kafka's, because clients display them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGroupConfig {
    #[error("Unknown group config name: {0}")]
    Unknown(String),
    #[error(transparent)]
    Value(#[from] InvalidValue),
    #[error("{key} must be in the range {min} to {max} inclusive.")]
    Range { key: String, min: i64, max: i64 },
    #[error("{0}.session.timeout.ms must be greater than {0}.heartbeat.interval.ms")]
    Session(&'static str),
    #[error("errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'")]
    InternalDeadLetterTopic,
}

type Values = BTreeMap<&'static str, Value>;

impl BrokerConfig {
    /// Validates the complete new settings of a group.
    ///
    /// # Errors
    /// The first rule that the settings violate.
    pub fn check_group(&self, settings: &BTreeMap<String, String>) -> Result<(), InvalidGroupConfig> {
        let values = parse(settings)?;
        for kind in KINDS {
            BOUNDED.iter().try_for_each(|name| self.check_range(&values, kind, name))?;
        }
        KINDS.into_iter().try_for_each(|kind| self.check_session(&values, kind))?;
        match values.get("errors.deadletterqueue.topic.name") {
            Some(Value::Text(topic)) if topic.starts_with("__") => {
                Err(InvalidGroupConfig::InternalDeadLetterTopic)
            }
            _ => Ok(()),
        }
    }

    fn check_range(&self, values: &Values, kind: &str, name: &str) -> Result<(), InvalidGroupConfig> {
        let key = format!("{kind}.{name}");
        let Some(value) = number(values.get(key.as_str())) else { return Ok(()) };
        let bound = |which: &str| self.file_number(&format!("group.{kind}.{which}.{name}"));
        let widened = match key.as_str() {
            "share.delivery.count.limit" => Some(self.groups.share.delivery_count_limit),
            "share.partition.max.record.locks" => Some(self.groups.share.record_locks_max),
            _ => None,
        };
        let widened = widened.map(|bounds| (i64::from(bounds.min), i64::from(bounds.max)));
        match widened.or_else(|| bound("min").zip(bound("max"))) {
            Some((min, max)) if !(min..=max).contains(&value) => {
                Err(InvalidGroupConfig::Range { key, min, max })
            }
            _ => Ok(()),
        }
    }

    fn check_session(&self, values: &Values, kind: &'static str) -> Result<(), InvalidGroupConfig> {
        let keys = ["session.timeout.ms", "heartbeat.interval.ms"].map(|name| format!("{kind}.{name}"));
        let is_set = keys.iter().any(|key| values.contains_key(key.as_str()));
        let [session, heartbeat] = keys.map(|key| {
            number(values.get(key.as_str())).or_else(|| self.file_number(&format!("group.{key}")))
        });
        if is_set && session <= heartbeat { Err(InvalidGroupConfig::Session(kind)) } else { Ok(()) }
    }

    /// The value of a broker key that is not dynamic.
    fn file_number(&self, name: &str) -> Option<i64> {
        number(self.value(broker_key(name)?).ok()?.as_ref())
    }
}

fn parse(settings: &BTreeMap<String, String>) -> Result<Values, InvalidGroupConfig> {
    if let Some(unknown) = settings.keys().find(|name| group_keys::find(name).is_none()) {
        return Err(InvalidGroupConfig::Unknown(unknown.clone()));
    }
    let set = group_keys::all().filter_map(|key| Some((key, settings.get(key.name)?)));
    set.map(|(key, text)| Ok((key.name, key.parse(text)?))).collect()
}

fn number(value: Option<&Value>) -> Option<i64> {
    if let Some(Value::Number(number)) = value { Some(*number) } else { None }
}
