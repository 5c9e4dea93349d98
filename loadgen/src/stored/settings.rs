//! The settings that a point really ran with, as they were read back from the broker. They have the full names of a
//! sweep's parameters: `partitions`, `replication-factor`, `topic.KEY` and `server.KEY`.

use std::collections::{BTreeMap, BTreeSet};

use super::Point;
use crate::sweep::is_same_value;
use crate::sweep::parameter::Parameter;
use crate::units;

/// The values of each setting. It has several if it changed between measurements.
pub type Settings = BTreeMap<String, BTreeSet<String>>;

/// The name of what a parameter sets: `topic.segment.bytes` for `segment-bytes`.
pub fn full_name(parameter: &str) -> String {
    match Parameter::named(parameter) {
        Ok(Parameter::Topic(key)) => format!("topic.{key}"),
        Ok(Parameter::Server(key)) => format!("server.{key}"),
        _ => parameter.to_string(),
    }
}

/// The setting's name for the broker: `segment.bytes` for `topic.segment.bytes`.
pub fn key(full_name: &str) -> &str {
    full_name.split_once('.').map_or(full_name, |(_, key)| key)
}

/// Adds the values of `more` to `settings`.
pub fn add(settings: &mut Settings, more: Settings) {
    more.into_iter().for_each(|(name, values)| settings.entry(name).or_default().extend(values));
}

impl Point {
    /// The effective settings of all repeats.
    pub fn settings(&self) -> Settings {
        let mut all = self.later_settings.clone();
        let mut insert = |name: String, value: String| all.entry(name).or_default().insert(value);
        for (name, field) in [("partitions", "partitions"), ("replication-factor", "replication_factor")] {
            if let Some(count) = self.config[field].as_u64().filter(|count| *count > 0) {
                insert(name.into(), count.to_string());
            }
        }
        let listed =
            [("topic", &self.config["topic_settings"]), ("server", &self.server["effective_settings"])];
        for (prefix, settings) in listed {
            for (key, value) in settings.as_object().into_iter().flatten() {
                insert(format!("{prefix}.{key}"), value.as_str().unwrap_or("").into());
            }
        }
        all
    }

    /// What happened instead, if the value of a varied parameter did not take effect.
    pub fn unapplied(&self, parameter: &str) -> Option<String> {
        let (name, asked) = (full_name(parameter), self.varied.get(parameter)?);
        if self.setting_warnings.iter().any(|warning| says_ignored(warning, &name)) {
            return Some(format!("the broker ignores {}", key(&name)));
        }
        let is_default = name == "replication-factor" && asked.parse::<i64>().is_ok_and(|count| count <= 0);
        let plain = units::setting(key(&name), asked).ok().filter(|_| !is_default)?;
        let used = self.settings().remove(&name)?.into_iter().find(|used| !is_same_value(used, &plain))?;
        Some(format!("the broker used {}={used} instead of {asked}", key(&name)))
    }
}

/// Whether a sweep's warning, such as `broker setting a, b: no effect`, says that a setting is ignored.
fn says_ignored(warning: &str, full_name: &str) -> bool {
    let prefix = if full_name.starts_with("server.") { "broker setting " } else { "topic setting " };
    let parts = warning.strip_prefix(prefix).and_then(|rest| rest.split_once(": "));
    parts.is_some_and(|(keys, finding)| {
        finding.starts_with("no effect") && keys.split([' ', ',', '=']).any(|word| word == key(full_name))
    })
}
