//! The broker's settings of groups with the consumer protocol (KIP-848).

use std::time::Duration;

use super::bounded::MembershipConfig;
use crate::error::ConfigError;
use crate::keys::value::{InvalidValue, items};
use crate::properties::Properties;
use crate::reader::Reader;

const ASSIGNORS: &str = "group.consumer.assignors";
const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";

/// The broker's settings for consumer groups (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` includes `consumer`. The feature levels in the
    /// metadata image decide whether the protocol is on.
    pub enabled: bool,
    /// `group.consumer.max.size`.
    pub size_max: usize,
    /// `group.consumer.assignors`: at least one, and the first is the default.
    pub assignors: Vec<ConsumerAssignor>,
    /// `group.consumer.migration.policy`.
    pub migration_policy: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval: Duration,
    pub membership: MembershipConfig,
}

impl Default for ConsumerGroupConfig {
    fn default() -> ConsumerGroupConfig {
        super::defaults(resolve)
    }
}

/// A server-side assignor of consumer groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumerAssignor {
    Uniform,
    Range,
}

impl ConsumerAssignor {
    const ALL: [ConsumerAssignor; 2] = [ConsumerAssignor::Uniform, ConsumerAssignor::Range];

    /// The name by which members select this assignor.
    pub const fn name(self) -> &'static str {
        match self {
            ConsumerAssignor::Uniform => "uniform",
            ConsumerAssignor::Range => "range",
        }
    }

    pub fn named(name: &str) -> Option<ConsumerAssignor> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Parses an item of `group.consumer.assignors`: an assignor's name, or its class name in Kafka.
    fn configured(item: &str) -> Option<ConsumerAssignor> {
        match item.strip_prefix("org.apache.kafka.coordinator.group.assignor.") {
            Some("UniformAssignor") => Some(ConsumerAssignor::Uniform),
            Some("RangeAssignor") => Some(ConsumerAssignor::Range),
            _ => Self::named(item),
        }
    }
}

/// In which direction a group with members may change its protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl MigrationPolicy {
    pub const fn name(self) -> &'static str {
        match self {
            MigrationPolicy::Bidirectional => "bidirectional",
            MigrationPolicy::Upgrade => "upgrade",
            MigrationPolicy::Downgrade => "downgrade",
            MigrationPolicy::Disabled => "disabled",
        }
    }

    /// Whether a group may change from the classic to the consumer protocol.
    pub const fn allows_upgrade(self) -> bool {
        matches!(self, MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade)
    }

    /// Whether a group may change from the consumer to the classic protocol.
    pub const fn allows_downgrade(self) -> bool {
        matches!(self, MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade)
    }
}

pub(super) fn resolve(reader: &Reader<'_>) -> Result<ConsumerGroupConfig, ConfigError> {
    let policy = reader.text("group.consumer.migration.policy")?.unwrap_or_default();
    let restricted = [MigrationPolicy::Upgrade, MigrationPolicy::Downgrade, MigrationPolicy::Disabled];
    let restricted = restricted.into_iter().find(|known| known.name().eq_ignore_ascii_case(&policy));
    Ok(ConsumerGroupConfig {
        enabled: is_enabled(reader)?,
        size_max: reader.size("group.consumer.max.size")?,
        assignors: assignors(reader)?,
        migration_policy: restricted.unwrap_or(MigrationPolicy::Bidirectional),
        regex_refresh_interval: reader.millis("group.consumer.regex.refresh.interval.ms")?,
        membership: MembershipConfig::resolve(reader, "consumer")?,
    })
}

fn is_enabled(reader: &Reader<'_>) -> Result<bool, InvalidValue> {
    let value = reader.text(PROTOCOLS)?.unwrap_or_default();
    let has = |protocol: &str| items(&value).iter().any(|item| item == protocol);
    if !has("classic") {
        let allowed = "Disabling the 'classic' protocol is not supported.".to_owned();
        return Err(InvalidValue { key: PROTOCOLS.to_owned(), value, allowed });
    }
    Ok(has("consumer"))
}

/// Skips Java classes, so that the file of a Kafka broker with a custom assignor is accepted. Members that
/// request such an assignor get UNSUPPORTED_ASSIGNOR. Any other unknown name is an error.
fn assignors(reader: &Reader<'_>) -> Result<Vec<ConsumerAssignor>, InvalidValue> {
    let value = reader.text(ASSIGNORS)?.unwrap_or_default();
    let names = items(&value);
    let is_mistake = |name: &String| ConsumerAssignor::named(name).is_none() && !name.contains('.');
    if names.is_empty() || names.iter().any(is_mistake) {
        let allowed = "The list must have at least one of: uniform, range".to_owned();
        return Err(InvalidValue { key: ASSIGNORS.to_owned(), value, allowed });
    }
    let mut assignors = Vec::new();
    for assignor in names.iter().filter_map(|name| ConsumerAssignor::configured(name)) {
        if !assignors.contains(&assignor) {
            assignors.push(assignor);
        }
    }
    Ok(if assignors.is_empty() { ConsumerAssignor::ALL.to_vec() } else { assignors })
}

/// A warning for each assignor that is skipped.
pub(crate) fn warnings(properties: &Properties) -> impl Iterator<Item = String> {
    let names = items(properties.get(ASSIGNORS).unwrap_or_default()).into_iter();
    names.filter(|name| ConsumerAssignor::configured(name).is_none()).map(|class| {
        format!(
            "{ASSIGNORS}: skipping {}: Java classes cannot be loaded; use uniform or range",
            class.escape_debug()
        )
    })
}
