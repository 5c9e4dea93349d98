//! Checks a sweep's settings with the broker before anything is measured, so that no report charts mere noise.
//!
//! DescribeConfigs shows which keys a broker defines, and their values. Thalweg logs a key that it ignores or clamps with
//! `event=config_warning`. Topic keys are not logged, so for those the documentation in DescribeConfigs
//! decides.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::Settings;
use super::testbed::Testbed;
use crate::cluster::{Cluster, ClusterError};
use crate::wire::request::{NewTopic, Resource};
use crate::wire::response::Described;
use crate::wire::{self, error};

/// How Thalweg's documentation of a key begins if the broker ignores it.
const NO_EFFECT: &str = "No effect";
/// How long to wait for a new topic to appear.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum edit distance between a misspelt key and the suggested one.
const EDITS_MAX: usize = 3;

#[derive(Debug, PartialEq, Eq)]
pub enum Finding {
    /// The broker does not define the key.
    Unknown(String),
    /// The broker accepts the setting, and ignores it or warns about it.
    Warning(String),
}

impl Finding {
    pub fn text(&self) -> &str {
        let (Self::Unknown(text) | Self::Warning(text)) = self;
        text
    }
}

/// The findings, by the setting's key.
pub type Findings = BTreeMap<String, Finding>;

/// What a broker says about the settings that it was started with.
#[derive(Debug, Default)]
pub struct ServerReview {
    pub findings: Findings,
    /// The values that the broker reports; `None` if it could not be asked.
    pub effective: Option<Settings>,
}

/// Reviews the `settings` that the testbed was started with, beside its properties `file`.
pub fn of_server(testbed: &Testbed, file: &Path, settings: &Settings) -> ServerReview {
    if settings.is_empty() {
        return ServerReview { effective: Some(Settings::new()), ..ServerReview::default() };
    }
    let (broker, address) = testbed.first();
    match describe_broker(testbed, &address) {
        Ok(described) => ServerReview::of(settings, &described, &config_warnings(&broker.logged(), file)),
        // A broker on which DescribeConfigs fails is still measured.
        Err(e) => {
            try_eprintln!("warning: the broker settings could not be checked: {e}");
            ServerReview::default()
        }
    }
}

impl ServerReview {
    fn of(settings: &Settings, described: &[Described], logged: &[String]) -> Self {
        let (mut findings, mut effective) = (Findings::new(), Settings::new());
        for (key, wanted) in settings {
            let finding = server_finding(key, described, logged);
            let reported =
                described.iter().find(|it| it.name == *key && it.has_type).and_then(|it| it.value.as_deref());
            let value = finding.as_ref().and_then(clamped_value).or(reported).map(str::to_string);
            let changed = value.as_ref().filter(|value| !is_same_value(value, wanted));
            let changed =
                changed.map(|value| format!("broker setting {key}: the broker uses {value}, not {wanted}"));
            findings.extend(finding.or(changed.map(Finding::Warning)).map(|finding| (key.clone(), finding)));
            effective.extend(value.map(|value| (key.clone(), value)));
        }
        Self { findings, effective: Some(effective) }
    }
}

/// DescribeConfigs shows a clamped setting as it was given. Only Thalweg's warning has the value that applies.
fn clamped_value(finding: &Finding) -> Option<&str> {
    Some(finding.text().strip_suffix(" applies")?.rsplit_once(", so ")?.1)
}

/// Brokers report values in a canonical form, such as `1.0` for `1`, and `a,b` for `A, b`.
pub fn is_same_value(one: &str, other: &str) -> bool {
    let plain = |text: &str| text.replace(' ', "").to_lowercase();
    plain(one) == plain(other) || one.parse::<f64>().is_ok_and(|number| other.parse() == Ok(number))
}

fn describe_broker(testbed: &Testbed, address: &str) -> Result<Vec<Described>, ClusterError> {
    let mut cluster = Cluster::new(address, None, testbed.access.clone());
    cluster.check_versions(&[wire::DESCRIBE_CONFIGS])?;
    let brokers = cluster.metadata(&[])?.brokers;
    let broker = brokers.iter().find(|broker| address.ends_with(&format!(":{}", broker.port)));
    let broker =
        broker.ok_or_else(|| ClusterError::Topic(format!("the metadata lists no broker at {address}")))?;
    cluster.describe_configs(Resource::Broker, &broker.node.to_string())
}

/// The configuration warnings in a broker's log, without the names of the file and the logger. Only Thalweg's
/// log lines carry the event code that identifies them.
fn config_warnings(log: &str, file: &Path) -> Vec<String> {
    let file = format!("{}: ", file.display());
    let lines = log.lines().filter_map(|line| line.strip_suffix(" event=config_warning"));
    let lines = lines.map(|line| line.rsplit_once(" (").map_or(line, |(message, _logger)| message));
    lines.map(|line| line.split_once(&file).map_or(line, |(_, warning)| warning).to_string()).collect()
}

fn server_finding(key: &str, described: &[Described], logged: &[String]) -> Option<Finding> {
    if described.iter().any(|d| d.name == key && !d.has_type) {
        return Some(unknown("broker", key, described));
    }
    // A warning starts with the keys that it is about. The advice after them may name other keys.
    let is_about_key = |line: &&String| {
        let subject = line.split(": ").next().unwrap_or("");
        subject.split([' ', ',', '=']).any(|word| word == key)
    };
    logged.iter().find(is_about_key).map(|line| Finding::Warning(format!("broker setting {line}")))
}

/// Reviews `settings` on a temporary topic with this many `replicas`; 0 is the cluster's default.
pub fn of_topic(
    cluster: &mut Cluster<'_>,
    settings: &Settings,
    replicas: i16,
) -> Result<Findings, ClusterError> {
    cluster.check_versions(&[wire::DESCRIBE_CONFIGS])?;
    let (described, is_accepted) = match describe_new_topic(cluster, settings, replicas) {
        Err(ClusterError::Refused { code: error::INVALID_CONFIG, .. }) => {
            (describe_new_topic(cluster, &Settings::new(), replicas)?, false)
        }
        described => (described?, true),
    };
    let mut findings = Findings::new();
    for key in settings.keys() {
        match described.iter().find(|d| d.name == *key) {
            Some(d) => findings.extend(without_effect(d).map(|finding| (key.clone(), finding))),
            None if !is_accepted && is_rejected(cluster, key, &settings[key], replicas) => {
                findings.insert(key.clone(), unknown("topic", key, &described));
            }
            None => {}
        }
    }
    Ok(findings)
}

/// Whether the broker rejects a topic with only this setting. Brokers list some keys only where they are set,
/// so an unlisted key may be valid.
pub fn is_rejected(cluster: &mut Cluster<'_>, key: &str, value: &str, replicas: i16) -> bool {
    let described = describe_new_topic(cluster, &[(key.to_string(), value.to_string())].into(), replicas);
    matches!(described, Err(ClusterError::Refused { code: error::INVALID_CONFIG, .. }))
}

/// The settings that a topic gets if it names none.
pub fn topic_defaults(cluster: &mut Cluster<'_>) -> Result<Settings, ClusterError> {
    cluster.check_versions(&[wire::DESCRIBE_CONFIGS])?;
    let described = describe_new_topic(cluster, &Settings::new(), 0)?;
    Ok(described.into_iter().filter_map(|it| Some((it.name, it.value?))).collect())
}

/// The settings of a temporary topic.
pub fn describe_new_topic(
    cluster: &mut Cluster<'_>,
    settings: &Settings,
    replicas: i16,
) -> Result<Vec<Described>, ClusterError> {
    let topics = [format!("sweep-settings-{}", super::unique())];
    let configs = Vec::from_iter(settings.clone());
    let topic = NewTopic { name: &topics[0], partitions: 1, replication: replicas, configs: &configs };
    let described = cluster
        .create_topics(&[topic])
        .and_then(|_| cluster.placement(&topics, METADATA_TIMEOUT))
        .and_then(|_| cluster.describe_configs(Resource::Topic, &topics[0]));
    // A request that failed on its way back has still created the topic.
    let deleted = cluster.delete_topics(&topics);
    described.and_then(|described| deleted.map(|()| described))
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
        Described {
            name: name.into(),
            value: None,
            has_type,
            is_set_for_group: false,
            documentation: documentation.into(),
        }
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
    fn a_value_that_the_broker_changes_or_clamps_is_recorded_with_a_warning() {
        let cases = [("ratio", "1", "1.0"), ("shards", "8", "2"), ("limit", "900", "900")];
        let settings = cases.map(|(key, wanted, _)| (key.to_string(), wanted.to_string())).into();
        let all =
            cases.map(|(key, _, value)| Described { value: Some(value.into()), ..described(key, true, "") });
        let logged = ["limit: 900 is outside the supported range, so 100 applies".to_string()];
        let ServerReview { findings, effective } = ServerReview::of(&settings, &all, &logged);
        assert_eq!(Vec::from_iter(effective.unwrap().into_values()), ["100", "1.0", "2"]);
        assert_eq!(Vec::from_iter(findings.keys()), ["limit", "shards"]);
        assert_eq!(findings["shards"].text(), "broker setting shards: the broker uses 2, not 8");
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
