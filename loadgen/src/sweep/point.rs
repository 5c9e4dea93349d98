//! One point of a sweep, and how its parameters become settings of the broker, the topic and the run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::parameter::Parameter;
use crate::units;

/// The options of `run` that name a group.
const GROUP_OPTIONS: [&str; 2] = ["group", "share-group"];
/// Those that name a file to read.
pub const FILE_OPTIONS: [&str; 3] = ["payload-file", "producer-config", "consumer-config"];

/// One combination of values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Point {
    pub id: String,
    /// The name of the point's table; empty if the scenario has only one.
    pub table: String,
    /// The parameters that vary over the sweep, which form the point's name.
    pub varied: BTreeMap<String, String>,
    /// All of the point's parameters, including the varied ones.
    pub settings: BTreeMap<String, String>,
}

impl Point {
    pub fn name(&self) -> String {
        let varied: Vec<String> = self.varied.iter().map(|(k, v)| format!("{k}={v}")).collect();
        let name = if varied.is_empty() { "the only point".to_string() } else { varied.join(" ") };
        if self.table.is_empty() { name } else { format!("{}: {name}", self.table) }
    }

    fn parameters(&self) -> impl Iterator<Item = (Parameter<'_>, &str)> {
        self.settings.iter().filter_map(|(name, value)| Some((Parameter::named(name).ok()?, value.as_str())))
    }

    /// Settings of the broker, which only a restart changes.
    pub fn server_settings(&self) -> BTreeMap<String, String> {
        let own = |(parameter, value)| match parameter {
            Parameter::Server(key) => Some(plain(key, value)),
            _ => None,
        };
        self.parameters().filter_map(own).collect()
    }

    /// The keys of the broker settings that vary over the sweep.
    pub fn varied_server_keys(&self) -> impl Iterator<Item = &str> {
        self.varied.keys().filter_map(|name| match Parameter::named(name) {
            Ok(Parameter::Server(key)) => Some(key),
            _ => None,
        })
    }

    /// The keys of the topic settings that vary over the sweep.
    pub fn varied_topic_keys(&self) -> impl Iterator<Item = &str> {
        self.varied.keys().filter_map(|name| match Parameter::named(name) {
            Ok(Parameter::Topic(key)) => Some(key),
            _ => None,
        })
    }

    /// Settings of the topic, by the broker's names for them.
    pub fn topic_settings(&self) -> BTreeMap<String, String> {
        let own = |(parameter, value)| match parameter {
            Parameter::Topic(key) => Some(plain(key, value)),
            _ => None,
        };
        self.parameters().filter_map(own).collect()
    }

    /// `None` for the cluster's default.
    pub fn replication_factor(&self) -> Option<u32> {
        self.settings.get("replication-factor")?.parse().ok().filter(|replicas| *replicas > 0)
    }

    /// Options of `run`. The name of a group gets `group_suffix`, so that no run joins an existing group.
    pub fn run_options(&self, group_suffix: &str) -> Vec<String> {
        let topic = self.topic_settings().into_iter();
        let mut out: Vec<String> =
            topic.flat_map(|(k, v)| ["--topic-config".to_string(), format!("{k}={v}")]).collect();
        for (parameter, value) in self.parameters() {
            match parameter {
                Parameter::Switch(name) if value == "true" => out.push(format!("--{name}")),
                Parameter::Option(name) => out.extend(run_option(name, value, group_suffix)),
                _ => {}
            }
        }
        out
    }
}

fn run_option(name: &str, value: &str, group_suffix: &str) -> Vec<String> {
    let value = match name {
        _ if GROUP_OPTIONS.contains(&name) => format!("{value}{group_suffix}"),
        // The commands in a report must work from any directory.
        _ if FILE_OPTIONS.contains(&name) => {
            std::path::absolute(value).map_or(value.into(), |path| path.display().to_string())
        }
        _ => value.to_string(),
    };
    // As a word of its own, a value such as -1 would be taken for an option.
    if value.starts_with('-') { vec![format!("--{name}={value}")] } else { vec![format!("--{name}"), value] }
}

/// Converts a value with a unit to the plain number that brokers expect. An invalid unit is left in place,
/// and refused before the sweep starts.
fn plain(key: &str, value: &str) -> (String, String) {
    (key.to_string(), units::setting(key, value).unwrap_or_else(|_invalid| value.to_string()))
}
