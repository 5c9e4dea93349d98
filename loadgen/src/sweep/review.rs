//! Checks a sweep's settings with the broker before anything is measured, so that no report charts mere noise.
//!
//! DescribeConfigs shows which keys a broker defines. Thalweg logs a key that it defines but ignores with
//! `event=config_warning`. Topic keys are not logged, so for those the documentation in DescribeConfigs
//! decides.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::server::Server;
use crate::clock::Clock;
use crate::cluster::{Cluster, ClusterError};
use crate::wire::request::{NewTopic, Resource};
use crate::wire::response::Described;
use crate::wire::{self, error};

/// How Thalweg's documentation of a key begins if the broker ignores it.
const NO_EFFECT: &str = "No effect";
/// How long to wait for a newly started broker to register, and for a new topic to appear.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum edit distance between a misspelt key and the suggested one.
const EDITS_MAX: usize = 3;

pub type Settings = BTreeMap<String, String>;

#[derive(Debug, PartialEq, Eq)]
pub enum Finding {
    /// The broker does not define the key.
    Unknown(String),
    /// The broker accepts the setting, and ignores it or warns about it.
    Warning(String),
}

/// The findings, by the setting's key.
pub type Findings = BTreeMap<String, Finding>;

/// Reviews the `settings` that `server` was started with.
pub fn of_server(
    cluster: &mut Cluster<'_>,
    server: &Server,
    settings: &Settings,
) -> Result<Findings, ClusterError> {
    cluster.check_versions(&[wire::DESCRIBE_CONFIGS])?;
    let id = broker_id(cluster, &server.bootstrap)?;
    let described = cluster.describe_configs(Resource::Broker, &id.to_string())?;
    let logged = server.config_warnings();
    let finding = |key: &String| Some((key.clone(), server_finding(key, &described, &logged)?));
    Ok(settings.keys().filter_map(finding).collect())
}

fn broker_id(cluster: &mut Cluster<'_>, address: &str) -> Result<i32, ClusterError> {
    let deadline = Instant::now() + METADATA_TIMEOUT;
    loop {
        let brokers = cluster.metadata(&[])?.brokers;
        match brokers.iter().find(|broker| address.ends_with(&format!(":{}", broker.port))) {
            Some(broker) => return Ok(broker.node),
            None if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(50)),
            None => return Err(ClusterError::Topic(format!("the metadata lists no broker at {address}"))),
        }
    }
}

fn server_finding(key: &str, described: &[Described], logged: &[String]) -> Option<Finding> {
    // Config providers define their own keys.
    if described.iter().any(|d| d.name == key && !d.has_type) && !key.starts_with("config.providers") {
        return Some(unknown("broker", key, described));
    }
    // A warning starts with the keys that it is about. The advice after them may name other keys.
    let is_about_key = |line: &&String| {
        let subject = line.split(": ").next().unwrap_or("");
        subject.split([' ', ',', '=']).any(|word| word == key)
    };
    logged.iter().find(is_about_key).map(|line| Finding::Warning(format!("broker setting {line}")))
}

/// Reviews `settings` on a temporary topic.
pub fn of_topic(cluster: &mut Cluster<'_>, settings: &Settings) -> Result<Findings, ClusterError> {
    cluster.check_versions(&[wire::DESCRIBE_CONFIGS])?;
    let (described, is_accepted) = match describe_new_topic(cluster, settings) {
        Err(ClusterError::Refused { code: error::INVALID_CONFIG, .. }) => {
            (describe_new_topic(cluster, &Settings::new())?, false)
        }
        described => (described?, true),
    };
    let mut findings = Findings::new();
    for key in settings.keys() {
        match described.iter().find(|d| d.name == *key) {
            Some(d) => findings.extend(without_effect(d).map(|finding| (key.clone(), finding))),
            None if !is_accepted && is_rejected(cluster, key, &settings[key]) => {
                findings.insert(key.clone(), unknown("topic", key, &described));
            }
            None => {}
        }
    }
    Ok(findings)
}

/// Whether the broker rejects a topic with only this setting. Brokers list some keys only where they are set,
/// so an unlisted key may be valid.
fn is_rejected(cluster: &mut Cluster<'_>, key: &str, value: &str) -> bool {
    let described = describe_new_topic(cluster, &[(key.to_string(), value.to_string())].into());
    matches!(described, Err(ClusterError::Refused { code: error::INVALID_CONFIG, .. }))
}

fn describe_new_topic(
    cluster: &mut Cluster<'_>,
    settings: &Settings,
) -> Result<Vec<Described>, ClusterError> {
    let topics = [format!("sweep-settings-{:x}", Clock::start().unix_us(0))];
    let configs = Vec::from_iter(settings.clone());
    cluster.create_topics(&[NewTopic {
        name: &topics[0],
        partitions: 1,
        replication: 1,
        configs: &configs,
    }])?;
    let described = cluster
        .placement(&topics, METADATA_TIMEOUT)
        .and_then(|_| cluster.describe_configs(Resource::Topic, &topics[0]));
    cluster.delete_topics(&topics).and(described)
}

fn without_effect(described: &Described) -> Option<Finding> {
    let reason = described.documentation.strip_prefix(NO_EFFECT)?;
    Some(Finding::Warning(format!("topic setting {}: no effect{reason}", described.name)))
}

fn unknown(kind: &str, key: &str, described: &[Described]) -> Finding {
    let defined = described.iter().filter(|d| d.has_type).map(|d| d.name.as_str());
    // Ignore the prefix `log.`: users easily confuse a topic setting with its broker default, which often has it.
    let edits =
        |name: &str| strsim::osa_distance(key.trim_start_matches("log."), name.trim_start_matches("log."));
    let closest = defined.map(|name| (edits(name), name)).min().filter(|(edits, _)| *edits <= EDITS_MAX);
    let suggestion = closest.map_or(String::new(), |(_, name)| format!(" (did you mean {name}?)"));
    Finding::Unknown(format!("unknown {kind} setting {}{suggestion}", key.escape_debug()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(name: &str, has_type: bool, documentation: &str) -> Described {
        Described { name: name.into(), value: None, has_type, documentation: documentation.into() }
    }

    #[test]
    fn a_key_without_a_type_is_unknown_and_the_closest_defined_one_is_suggested() {
        let keys = [
            ("num.shards", true),
            ("log.segment.bytes", true),
            ("num.shard", false),
            ("segment.bytes", false),
            ("my.plugin", false),
        ];
        let all = keys.map(|(name, has_type)| described(name, has_type, ""));
        for (key, text) in [
            ("num.shard", "unknown broker setting num.shard (did you mean num.shards?)"),
            ("segment.bytes", "unknown broker setting segment.bytes (did you mean log.segment.bytes?)"),
            ("my.plugin", "unknown broker setting my.plugin"),
        ] {
            assert_eq!(server_finding(key, &all, &[]), Some(Finding::Unknown(text.into())));
        }
        assert_eq!(server_finding("num.shards", &all, &[]), None);
    }

    #[test]
    fn a_logged_warning_applies_to_its_leading_keys_and_not_to_those_in_its_advice() {
        let logged = ["a.threads, b.threads: whatever the wording: use num.shards instead".to_string()];
        let expected = Finding::Warning(format!("broker setting {}", logged[0]));
        assert_eq!(server_finding("b.threads", &[], &logged), Some(expected));
        assert_eq!(server_finding("num.shards", &[], &logged), None);
        assert_eq!(server_finding("threads", &[], &logged), None);
    }
}
