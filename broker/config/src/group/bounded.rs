//! Group settings for which the broker has a default, a minimum and a maximum.

use std::time::Duration;

use crate::error::ConfigError;
use crate::reader::Reader;

/// The broker's default of a group setting, and the bounds of a group's own value. `min <= default <= max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounded {
    pub default: i32,
    pub min: i32,
    pub max: i32,
}

impl Bounded {
    /// Reads `group.KIND.NAME`, `group.KIND.min.NAME` and `group.KIND.max.NAME`.
    pub(super) fn resolve(reader: &Reader<'_>, kind: &str, name: &str) -> Result<Bounded, ConfigError> {
        let [default, min, max] = ["", "min.", "max."].map(|bound| format!("group.{kind}.{bound}{name}"));
        require(reader, &max, Order::AtLeast, &min)?;
        require(reader, &default, Order::AtLeast, &min)?;
        require(reader, &default, Order::AtMost, &max)?;
        Ok(Bounded { default: reader.int(&default)?, min: reader.int(&min)?, max: reader.int(&max)? })
    }

    /// Like [`resolve`](Self::resolve), for a setting that has no bounds in Kafka 4.0 and 4.1. Their
    /// configuration files must be accepted, so a bound that is not set widens to include a configured
    /// default.
    pub(super) fn resolve_widening(
        reader: &Reader<'_>,
        kind: &str,
        name: &str,
    ) -> Result<Bounded, ConfigError> {
        let [key, min, max] = ["", "min.", "max."].map(|bound| format!("group.{kind}.{bound}{name}"));
        for (order, bound) in [(Order::AtLeast, &min), (Order::AtMost, &max)] {
            if reader.is_set(bound) {
                require(reader, &key, order, bound)?;
            }
        }
        let default = reader.int(&key)?;
        Ok(Bounded { default, min: reader.int(&min)?.min(default), max: reader.int(&max)?.max(default) })
    }

    /// The effective value for a group. Its override is clamped, because the bounds may have changed since it was set.
    pub(super) fn of(self, own: Option<i32>) -> u32 {
        own.map_or(self.default, |own| own.clamp(self.min, self.max)).unsigned_abs()
    }

    pub(super) fn millis(self, own: Option<i32>) -> Duration {
        Duration::from_millis(self.of(own).into())
    }
}

/// The timing of membership, which consumer groups and share groups have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipConfig {
    pub session_timeout_ms: Bounded,
    pub heartbeat_interval_ms: Bounded,
    pub assignment_interval_ms: Bounded,
}

impl MembershipConfig {
    /// `kind` is `consumer` or `share`.
    pub(super) fn resolve(reader: &Reader<'_>, kind: &str) -> Result<MembershipConfig, ConfigError> {
        let config = MembershipConfig {
            heartbeat_interval_ms: Bounded::resolve(reader, kind, "heartbeat.interval.ms")?,
            session_timeout_ms: Bounded::resolve(reader, kind, "session.timeout.ms")?,
            assignment_interval_ms: Bounded::resolve(reader, kind, "assignment.interval.ms")?,
        };
        let heartbeat = format!("group.{kind}.heartbeat.interval.ms");
        require(reader, &heartbeat, Order::Below, &format!("group.{kind}.session.timeout.ms"))?;
        Ok(config)
    }
}

/// How one setting must compare with another.
#[derive(Clone, Copy)]
pub(super) enum Order {
    AtLeast,
    AtMost,
    Below,
}

/// Checks the order of two settings. The error has Kafka's wording plus both values, since one of them is
/// usually a default.
pub(super) fn require(reader: &Reader<'_>, key: &str, order: Order, other: &str) -> Result<(), ConfigError> {
    let (value, bound) = (reader.int(key)?, reader.int(other)?);
    let (holds, words) = match order {
        Order::AtLeast => (value >= bound, "greater than or equal to"),
        Order::AtMost => (value <= bound, "less than or equal to"),
        Order::Below => (value < bound, "less than"),
    };
    if holds {
        return Ok(());
    }
    Err(ConfigError::Conflict(format!(
        "{key} must be {words} {other}, but they are {value} and {bound}. Change one of them"
    )))
}
