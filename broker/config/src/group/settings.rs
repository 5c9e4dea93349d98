//! One group's settings: its overrides, and the effective values under the broker's defaults and bounds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::GroupConfig;
use super::bounded::MembershipConfig;
use crate::keys::group_keys;
use crate::keys::offset_reset::OffsetReset;
use crate::keys::value::Value;

/// The effective settings of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupSettings {
    pub consumer: ConsumerGroupSettings,
    pub share: ShareGroupSettings,
    /// `streams.session.timeout.ms`.
    pub streams_session_timeout: Duration,
}

/// The effective settings of a group with the consumer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerGroupSettings {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub assignment_interval: Duration,
}

/// The effective settings of a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroupSettings {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub assignment_interval: Duration,
    /// `share.record.lock.duration.ms`.
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`.
    pub delivery_count_limit: i16,
    /// `share.partition.max.record.locks`.
    pub record_locks_max: usize,
    /// `share.auto.offset.reset`.
    pub offset_reset: OffsetReset,
    /// `share.isolation.level`.
    pub read_committed: bool,
    /// `share.renew.acknowledge.enable`.
    pub renew_enabled: bool,
    /// `errors.deadletterqueue.topic.name`, unless it is empty.
    pub dead_letter_topic: Option<Arc<str>>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub dead_letter_copies_record: bool,
}

impl Default for GroupSettings {
    fn default() -> GroupSettings {
        super::defaults(super::resolve).settings(&GroupOverrides::default())
    }
}

impl Default for ConsumerGroupSettings {
    fn default() -> ConsumerGroupSettings {
        GroupSettings::default().consumer
    }
}

impl Default for ShareGroupSettings {
    fn default() -> ShareGroupSettings {
        GroupSettings::default().share
    }
}

/// The overrides of one group, parsed once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupOverrides {
    stored: BTreeMap<String, String>,
    consumer: Membership,
    share: Membership,
    streams_session_timeout_ms: Option<i32>,
    lock_duration_ms: Option<i32>,
    delivery_count_limit: Option<i32>,
    record_locks_max: Option<i32>,
    offset_reset: Option<OffsetReset>,
    read_committed: bool,
    forbids_renewal: bool,
    dead_letter_topic: Option<Arc<str>>,
    dead_letter_copies_record: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Membership {
    session_timeout_ms: Option<i32>,
    heartbeat_interval_ms: Option<i32>,
    assignment_interval_ms: Option<i32>,
}

impl GroupOverrides {
    /// A setting that this version cannot parse is kept, and has no effect.
    pub fn new(stored: BTreeMap<String, String>) -> GroupOverrides {
        let value = |name: &str| group_keys::find(name)?.parse(stored.get(name)?).ok();
        let text = |name: &str| value(name).map(|value| value.to_string()).filter(|text| !text.is_empty());
        let int = |name: &str| text(name)?.parse().ok();
        let membership = |kind: &str| Membership {
            session_timeout_ms: int(&format!("{kind}.session.timeout.ms")),
            heartbeat_interval_ms: int(&format!("{kind}.heartbeat.interval.ms")),
            assignment_interval_ms: int(&format!("{kind}.assignment.interval.ms")),
        };
        GroupOverrides {
            consumer: membership("consumer"),
            share: membership("share"),
            streams_session_timeout_ms: int("streams.session.timeout.ms"),
            lock_duration_ms: int("share.record.lock.duration.ms"),
            delivery_count_limit: int("share.delivery.count.limit"),
            record_locks_max: int("share.partition.max.record.locks"),
            offset_reset: text("share.auto.offset.reset").and_then(|text| OffsetReset::parse(&text)),
            read_committed: text("share.isolation.level").is_some_and(|level| level == "read_committed"),
            forbids_renewal: value("share.renew.acknowledge.enable") == Some(Value::Boolean(false)),
            dead_letter_topic: text("errors.deadletterqueue.topic.name").map(Arc::from),
            dead_letter_copies_record: value("errors.deadletterqueue.copy.record.enable")
                == Some(Value::Boolean(true)),
            stored,
        }
    }

    /// All overrides, as they were written.
    pub fn stored(&self) -> &BTreeMap<String, String> {
        &self.stored
    }
}

impl Membership {
    fn within(&self, broker: &MembershipConfig) -> ConsumerGroupSettings {
        ConsumerGroupSettings {
            session_timeout: broker.session_timeout_ms.millis(self.session_timeout_ms),
            heartbeat_interval: broker.heartbeat_interval_ms.millis(self.heartbeat_interval_ms),
            assignment_interval: broker.assignment_interval_ms.millis(self.assignment_interval_ms),
        }
    }
}

impl GroupConfig {
    /// The effective settings of a group: its overrides in `own`, clamped to the broker's bounds, or else the
    /// broker's defaults. Does not allocate.
    pub fn settings(&self, own: &GroupOverrides) -> GroupSettings {
        let broker = &self.share;
        let membership = own.share.within(&broker.membership);
        let delivery_count_limit = broker.delivery_count_limit.of(own.delivery_count_limit);
        let share = ShareGroupSettings {
            session_timeout: membership.session_timeout,
            heartbeat_interval: membership.heartbeat_interval,
            assignment_interval: membership.assignment_interval,
            lock_duration: broker.lock_duration_ms.millis(own.lock_duration_ms),
            delivery_count_limit: i16::try_from(delivery_count_limit).unwrap_or(i16::MAX),
            record_locks_max: broker.record_locks_max.of(own.record_locks_max) as usize,
            offset_reset: own.offset_reset.unwrap_or(OffsetReset::Latest),
            read_committed: own.read_committed,
            renew_enabled: !own.forbids_renewal,
            dead_letter_topic: own.dead_letter_topic.clone(),
            dead_letter_copies_record: own.dead_letter_copies_record,
        };
        let streams_session_timeout = own
            .streams_session_timeout_ms
            .map_or(self.streams_session_timeout, |ms| Duration::from_millis(ms.unsigned_abs().into()));
        GroupSettings {
            consumer: own.consumer.within(&self.consumer.membership),
            share,
            streams_session_timeout,
        }
    }
}
