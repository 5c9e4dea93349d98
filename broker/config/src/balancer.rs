//! The settings of the balancer: `balancer.*`. Those of the active controller apply.

use std::time::Duration;

use crate::error::ConfigError;
use crate::keys::value::items;
use crate::reader::Reader;

/// What the balancer does by itself. Each mode includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalancerMode {
    Off,
    /// It plans, and moves nothing.
    Advise,
    /// It restores replicas, relieves disks, repairs racks and fills new brokers.
    Heal,
    /// It also evens out replicas, bytes, leaders and traffic.
    Full,
}

impl BalancerMode {
    const ALL: [BalancerMode; 4] =
        [BalancerMode::Off, BalancerMode::Advise, BalancerMode::Heal, BalancerMode::Full];

    pub fn name(self) -> &'static str {
        match self {
            BalancerMode::Off => "off",
            BalancerMode::Advise => "advise",
            BalancerMode::Heal => "heal",
            BalancerMode::Full => "full",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BalancerConfig {
    /// `balancer.mode`; None for `auto`.
    pub mode: Option<BalancerMode>,
    /// `balancer.heal.delay.ms`.
    pub heal_delay: Duration,
    /// `balancer.settle.ms`.
    pub settle: Duration,
    /// `balancer.max.bytes.per.second`.
    pub bytes_per_second: u64,
    /// `balancer.disk.relief.percent`, which is below the limit.
    pub relief_percent: u32,
    /// `balancer.disk.limit.percent`.
    pub limit_percent: u32,
    /// `balancer.excluded.topics`.
    pub excluded_topics: Vec<String>,
}

impl BalancerConfig {
    pub fn excludes(&self, topic: &str) -> bool {
        let matches =
            |name: &String| name.strip_suffix('*').map_or(name == topic, |prefix| topic.starts_with(prefix));
        self.excluded_topics.iter().any(matches)
    }
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<BalancerConfig, ConfigError> {
    let percent = |name| reader.unsigned(name).map(|percent| percent as u32);
    let (relief_percent, limit_percent) =
        (percent("balancer.disk.relief.percent")?, percent("balancer.disk.limit.percent")?);
    if relief_percent >= limit_percent {
        return Err(ConfigError::Conflict(format!(
            "balancer.disk.relief.percent={relief_percent} must be below balancer.disk.limit.percent={limit_percent}. Change one of them"
        )));
    }
    let excluded_topics = items(&reader.text("balancer.excluded.topics")?.unwrap_or_default());
    let is_name = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if let Some(wrong) = excluded_topics.iter().find(|name| !is_name(name.strip_suffix('*').unwrap_or(name)))
    {
        return Err(ConfigError::Conflict(format!(
            "balancer.excluded.topics: '{}' is not a topic name. List names, or prefixes such as canary-*, separated by commas",
            wrong.escape_debug()
        )));
    }
    let mode = reader.text("balancer.mode")?.unwrap_or_default();
    Ok(BalancerConfig {
        mode: BalancerMode::ALL.into_iter().find(|one| one.name().eq_ignore_ascii_case(mode.trim())),
        heal_delay: Duration::from_millis(reader.unsigned("balancer.heal.delay.ms")?),
        settle: Duration::from_millis(reader.unsigned("balancer.settle.ms")?),
        bytes_per_second: reader.unsigned("balancer.max.bytes.per.second")?,
        relief_percent,
        limit_percent,
        excluded_topics,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(name: &str, value: &str) -> Result<BalancerConfig, String> {
        let resolved = crate::resolve([(name, value)].into_iter().collect(), 1);
        resolved.map(|(config, _)| config.balancer).map_err(|error| error.to_string())
    }

    #[test]
    fn a_bad_value_is_refused_with_the_allowed_ones() {
        for (name, value, fix) in [
            ("balancer.mode", "on", "advise"),
            ("balancer.max.bytes.per.second", "0", "1048576"),
            ("balancer.settle.ms", "0", "1000"),
            ("balancer.disk.relief.percent", "90", "must be below"),
            ("balancer.disk.limit.percent", "101", "99"),
            ("balancer.excluded.topics", "a,.*canary", "prefixes such as"),
        ] {
            let refusal = resolved(name, value).unwrap_err();
            assert!(refusal.contains(name) && refusal.contains(fix), "{refusal}");
        }
    }

    #[test]
    fn modes_ignore_case_and_topics_are_excluded_by_name_or_prefix() {
        assert_eq!(
            ["auto", "Full"].map(|mode| resolved("balancer.mode", mode).unwrap().mode),
            [None, Some(BalancerMode::Full)]
        );
        let config = resolved("balancer.excluded.topics", "a, canary-*").unwrap();
        assert_eq!(["a", "ab", "canary-1"].map(|topic| config.excludes(topic)), [true, false, true]);
    }
}
