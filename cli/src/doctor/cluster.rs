//! Checks whether Thalweg can replace the brokers of a running cluster. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use thalweg_config::topic_key;
use thalweg_metadata::feature;

use super::{feature_levels, settings};
use crate::admin::configs::{self, Entry, Resource, Source};
use crate::admin::{features, groups, records, topics};
use crate::bounds::DESCRIBED_TOPICS_MAX;
use crate::client::{Client, ClientError, Target};
use crate::finding::{Finding, listed};

/// # Errors
/// If no broker responds.
pub(super) fn check(client: &mut Client) -> Result<Vec<Finding>, ClientError> {
    let features = features::describe(client, &Target::Any)?;
    let mut brokers: Vec<i32> = client.nodes()?.iter().map(|node| node.id).collect();
    brokers.sort_unstable();
    let is_kraft = features.level(feature::METADATA) > 0;
    let mut findings = if is_kraft { feature_levels::check(&features) } else { Vec::new() };
    findings.extend(check_brokers(client, &brokers));
    findings.extend(check_stopped_brokers(client));
    let hosted = hosted_topics(client, &brokers);
    if let Err(error) = &hosted {
        findings.push(unchecked("hidden topics and groups", "Describe on the cluster", error));
    }
    findings.extend(check_topics(client, hosted.as_ref().ok())?);
    if features.level(feature::STREAMS) > 0 {
        findings.extend(check_streams_groups(client, hosted.is_ok()));
    }
    Ok(findings)
}

fn unchecked(what: &str, permission: &str, error: &ClientError) -> Finding {
    let denials = [ResponseError::ClusterAuthorizationFailed, ResponseError::TopicAuthorizationFailed];
    Finding::Unknown(match error {
        ClientError::Refused(refusal) if denials.contains(&refusal.code) => {
            format!("{what} could not be checked. Use --command-config with a user who has {permission}")
        }
        _ => format!("{what} could not be checked: {error}"),
    })
}

/// Checks each broker's settings. Findings that several brokers share are merged into one.
fn check_brokers(client: &mut Client, brokers: &[i32]) -> Vec<Finding> {
    let mut found: Vec<(Finding, Vec<i32>)> = Vec::new();
    for &broker in brokers {
        let findings = match configs::describe(client, &Resource::Broker(Some(broker)), true) {
            Ok(entries) => settings::check(&entries),
            Err(error) => {
                vec![unchecked("roles, settings and plug-ins", "DescribeConfigs on the cluster", &error)]
            }
        };
        for finding in findings {
            match found.iter_mut().find(|(known, _)| *known == finding) {
                Some((_, brokers)) => brokers.push(broker),
                None => found.push((finding, vec![broker])),
            }
        }
    }
    let named = |(finding, ids): (Finding, Vec<i32>)| {
        finding.prefixed(&format!("broker{} {}: ", if ids.len() == 1 { "" } else { "s" }, listed(&ids)))
    };
    found.into_iter().map(named).collect()
}

/// Reports fenced brokers, which only Kafka 4 lists.
fn check_stopped_brokers(client: &mut Client) -> Option<Finding> {
    let brokers = client.describe_cluster(true).ok()?.brokers;
    let fenced: Vec<i32> =
        brokers.iter().filter(|broker| broker.is_fenced).map(|broker| broker.broker_id.0).collect();
    (!fenced.is_empty())
        .then(|| Finding::Advice(format!("brokers that are down were not checked: {}", listed(&fenced))))
}

/// Metadata silently omits the topics that the user may not describe. DescribeLogDirs lists all of them, or nothing.
fn hosted_topics(client: &mut Client, brokers: &[i32]) -> Result<BTreeSet<String>, ClientError> {
    let mut names = BTreeSet::new();
    for &broker in brokers {
        let directories = records::log_dirs(client, broker)?;
        names.extend(
            directories
                .into_iter()
                .flat_map(|directory| directory.replicas)
                .map(|replica| replica.topic_partition.topic),
        );
    }
    Ok(names)
}

fn check_topics(client: &mut Client, hosted: Option<&BTreeSet<String>>) -> Result<Vec<Finding>, ClientError> {
    let metadata = client.describe_topics(None)?;
    let visible: Vec<topics::Topic> =
        metadata.topics.iter().filter_map(|topic| topics::described(topic).ok()).collect();
    let names: BTreeSet<&String> =
        visible.iter().map(|topic| &topic.name).chain(hosted.into_iter().flatten()).collect();
    let (described, mut findings) = topic_settings(client, &names.into_iter().cloned().collect::<Vec<_>>());
    let is_complete = findings.is_empty() && hosted.is_some();
    findings.extend(check_topic_settings(&described));
    if findings.is_empty() && is_complete {
        findings.push(Finding::Good("no topic has a setting that Thalweg lacks".to_owned()));
    }
    findings.extend(check_replication(&visible));
    Ok(findings)
}

/// The settings of the topics, and a finding about those that cannot be described.
fn topic_settings(client: &mut Client, names: &[String]) -> (Vec<(String, Vec<Entry>)>, Vec<Finding>) {
    let (mut described, mut refused, mut reason) = (Vec::new(), Vec::new(), None);
    let mut pending: Vec<&[String]> = names.chunks(DESCRIBED_TOPICS_MAX).rev().collect();
    while let Some(names) = pending.pop() {
        let resources: Vec<Resource> = names.iter().cloned().map(Resource::Topic).collect();
        match configs::describe_all(client, &resources, false) {
            Ok(entries) => described.extend(names.iter().cloned().zip(entries)),
            // One topic's error fails the whole call, so retry the topics one by one.
            Err(ClientError::Refused(_)) if names.len() > 1 => pending.extend(names.chunks(1).rev()),
            Err(ClientError::Refused(refusal)) if refusal.is_topic_unknown() => {}
            Err(error) => {
                refused.extend(names);
                reason = Some(error);
            }
        }
    }
    let what = format!("the settings of topics {}", listed(&refused));
    (described, reason.iter().map(|error| unchecked(&what, "DescribeConfigs on all topics", error)).collect())
}

fn check_topic_settings(topics: &[(String, Vec<Entry>)]) -> Vec<Finding> {
    let (mut tiered, mut ignored) = (Vec::new(), BTreeMap::<&str, Vec<&String>>::new());
    for (topic, entries) in topics {
        for entry in entries.iter().filter(|entry| entry.source == Source::TOPIC) {
            let value = entry.value.as_deref().unwrap_or_default();
            if entry.name == "remote.storage.enable" && value.eq_ignore_ascii_case("true") {
                tiered.push(topic);
            } else if topic_key(&entry.name)
                .is_none_or(|key| key.parse(value).is_err() || key.limit_warning(value).is_some())
            {
                ignored.entry(&entry.name).or_default().push(topic);
            }
        }
    }
    let tiered = (!tiered.is_empty()).then(|| {
        // Kafka hides the settings of its plugin, so only the broker's own file can tell.
        Finding::Unknown(format!(
            "topics use tiered storage: {}. Thalweg serves them only if Aiven's plugin has uploaded them to S3 or a directory. \
             Check each broker's file with `thalweg doctor --config`",
            listed(&tiered)
        ))
    });
    let ignored = ignored.iter().map(|(key, topics)| {
        Finding::Advice(format!(
            "Thalweg does not know the topic setting {key}, or its value in: {}",
            listed(topics)
        ))
    });
    tiered.into_iter().chain(ignored).collect()
}

fn check_replication(topics: &[topics::Topic]) -> Vec<Finding> {
    let advice = |applies: fn(&topics::Partition) -> bool, text: &str| {
        let found = topics.iter().filter(|topic| topic.partitions.iter().any(applies));
        let mut names: Vec<&String> = found.map(|topic| &topic.name).collect();
        names.sort();
        (!names.is_empty()).then(|| Finding::Advice(format!("{text}: {}", listed(&names))))
    };
    let lagging =
        advice(|one| one.isr.len() < one.replicas.len(), "wait until under-replicated topics are in sync");
    let single = advice(
        |one| one.replicas.len() == 1,
        "topics with one replica are offline while their broker is replaced",
    );
    lagging.into_iter().chain(single).collect()
}

/// Without Describe on the cluster, ListGroups silently omits groups.
fn check_streams_groups(client: &mut Client, sees_all: bool) -> Option<Finding> {
    let groups = match groups::list_all(client, &[]) {
        Ok(groups) => groups,
        Err(error) => return Some(unchecked("streams groups", "Describe on the cluster", &error)),
    };
    let streams: Vec<&String> =
        groups.iter().filter(|group| group.kind == "Streams").map(|group| &group.id).collect();
    if streams.is_empty() {
        return sees_all.then(|| Finding::Good("there is no streams group".to_owned()));
    }
    Some(Finding::Fault(format!(
        "streams groups stop when a Thalweg broker becomes their coordinator: {}. Restart these applications with \
         group.protocol=classic, and delete the groups that remain",
        listed(&streams)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tiered_storage_enabled_on_the_topic_itself_needs_a_further_check() {
        let topic = |name: &str, key: &str, value: &str, source| {
            let entry = Entry {
                name: key.into(),
                value: Some(value.into()),
                sensitive: false,
                source,
                synonyms: Vec::new(),
            };
            (name.to_owned(), vec![entry])
        };
        let findings = check_topic_settings(&[
            topic("cold", "remote.storage.enable", "true", Source::TOPIC),
            topic("local", "remote.storage.enable", "false", Source::TOPIC),
            topic("plain", "future.key", "1", Source::DEFAULT),
            topic("odd", "future.key", "1", Source::TOPIC),
            topic("huge", "max.message.bytes", "2000000000", Source::TOPIC),
        ]);
        let [Finding::Unknown(tiered), Finding::Advice(unknown), Finding::Advice(lowered)] = &findings[..]
        else {
            panic!("{findings:?}")
        };
        assert!(tiered.contains("storage: cold.") && unknown.ends_with("in: odd"), "{findings:?}");
        assert!(lowered.ends_with("in: huge"), "{findings:?}");
    }
}
