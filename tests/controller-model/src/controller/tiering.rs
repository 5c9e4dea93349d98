//! The rules for a topic's settings of tiered storage (KIP-405). Only the error codes are Kafka's, not the messages.

use kafka_protocol::error::ResponseError::InvalidConfig;

use super::{Refusal, refuse};

pub(super) const ENABLE: &str = "remote.storage.enable";
pub(super) const COPY_DISABLE: &str = "remote.log.copy.disable";
pub(super) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// The value of `local.retention.*` that stands for `retention.*`.
const AS_TOTAL: i64 = -2;

/// The units of the limits, each with the default of `retention.*`.
const UNITS: [(&str, i64); 2] = [("bytes", -1), ("ms", 7 * 24 * 3_600_000)];

/// A topic's own value of a setting.
type Values<'a> = &'a dyn Fn(&str) -> Option<&'a str>;

/// Checks a topic's settings `after` a change. `is_available` is the controllers' `remote.log.storage.system.enable`.
pub(super) fn check(is_available: bool, before: Values<'_>, after: Values<'_>) -> Result<(), Refusal> {
    let invalid = |why: &str| refuse(InvalidConfig, why.to_owned());
    if !is_set(after, ENABLE) {
        return match is_set(before, ENABLE) && !is_set(after, DELETE_ON_DISABLE) {
            true => invalid("Tiering cannot be turned off without remote.log.delete.on.disable=true."),
            false => Ok(()),
        };
    }
    if !is_available {
        return invalid("The controllers do not have remote.log.storage.system.enable=true.");
    }
    if after("cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
        return invalid("A compacted topic cannot be tiered.");
    }
    for (unit, default) in UNITS {
        let number = |key: &str| after(&format!("{key}.{unit}")).and_then(|value| value.parse::<i64>().ok());
        let total = number("retention").unwrap_or(default);
        let local = number("local.retention").filter(|local| *local != AS_TOTAL).unwrap_or(total);
        if total >= 0 && !(0..=total).contains(&local) {
            return invalid(&format!("local.retention.{unit} exceeds retention.{unit}."));
        }
        if local >= 0 && number("remote.copy.lag").is_some_and(|lag| lag > local) {
            return invalid(&format!("remote.copy.lag.{unit} exceeds local.retention.{unit}."));
        }
        if is_set(after, COPY_DISABLE) && local != total {
            return invalid(&format!("Without copying, local.retention.{unit} must be retention.{unit}."));
        }
    }
    Ok(())
}

fn is_set(values: Values<'_>, key: &str) -> bool {
    values(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIERED: &str = "remote.storage.enable=true";

    fn accepts(is_available: bool, before: &str, after: &str) -> bool {
        fn value<'a>(settings: &'a str, key: &str) -> Option<&'a str> {
            settings.split(' ').find_map(|setting| setting.strip_prefix(key)?.strip_prefix('='))
        }
        check(is_available, &|key| value(before, key), &|key| value(after, key)).is_ok()
    }

    #[test]
    fn a_tiered_topic_needs_controllers_with_tiered_storage() {
        assert!(accepts(true, "", TIERED) && !accepts(false, "", TIERED));
        assert!(accepts(false, "", "local.retention.ms=-1 cleanup.policy=compact"));
    }

    #[test]
    fn tiering_is_turned_off_only_with_the_deletion_of_its_objects() {
        assert!(!accepts(true, TIERED, ""));
        assert!(accepts(true, TIERED, "remote.log.delete.on.disable=true"));
    }

    #[test]
    fn the_settings_of_a_tiered_topic_must_agree() {
        for (settings, is_valid) in [
            ("cleanup.policy=delete,compact", false),
            ("retention.bytes=5 local.retention.bytes=5", true),
            ("retention.bytes=5 local.retention.bytes=6", false),
            ("local.retention.ms=-1", false),
            ("retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=9", true),
            ("local.retention.ms=8 remote.copy.lag.ms=9", false),
            ("remote.log.copy.disable=true local.retention.ms=-2", true),
            ("remote.log.copy.disable=true local.retention.ms=8", false),
        ] {
            assert_eq!(accepts(true, "", &format!("{TIERED} {settings}")), is_valid, "{settings}");
        }
    }
}
