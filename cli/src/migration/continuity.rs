//! Compares a broker's old and new file. It reads only the encryption keys that they name.
//!
//! Invariant: no difference between them deletes data, opens access, or stops producers.

use thalweg_config::{BrokerConfig, DynamicConfig, describe_topic, topic_key};
use thalweg_controller::tools::{Export, ExportedTopic};

use super::place::Place;
use crate::finding::Finding::{self, Advice, Fault};
use crate::finding::listed;

pub(super) const TIERED_KEY: &str = "remote.storage.enable";
const MIN_ISR: &str = "min.insync.replicas";

/// How long the coordinators keep their state. Only a file can set them.
const EXPIRIES: [&str; 2] = ["offsets.retention.minutes", "transactional.id.expiration.ms"];
const CLEANER: &str = "log.cleaner.enable";
/// The settings that locate remote segments.
const OBJECT_STORE: [&str; 4] = [
    "rsm.config.storage.root",
    "rsm.config.storage.s3.bucket.name",
    "rsm.config.storage.s3.endpoint.url",
    "rsm.config.key.prefix",
];

pub(super) fn is_tiered(topic: &ExportedTopic) -> bool {
    topic.settings.get(TIERED_KEY).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether the file enables tiered storage, also with a plugin that only Kafka has.
pub(super) fn has_tiering(file: &BrokerConfig) -> bool {
    value(file, "remote.log.storage.system.enable").eq_ignore_ascii_case("true")
}

fn value<'a>(file: &'a BrokerConfig, key: &str) -> &'a str {
    file.properties.get(key).or_else(|| file.key(key)?.default).unwrap_or_default().trim()
}

fn limit(text: &str) -> u64 {
    text.parse().unwrap_or(u64::MAX)
}

/// The file with the cluster's dynamic settings, and those of `broker`.
pub(super) fn effective(export: &Export, file: &BrokerConfig, broker: Option<i32>) -> BrokerConfig {
    let scope = |id: &str| export.brokers.get(id).cloned().unwrap_or_default();
    let broker = broker.map(|id| scope(&id.to_string())).unwrap_or_default();
    file.with_stored_dynamic(DynamicConfig { broker, cluster: scope("") }, |_, _| {})
}

/// Whoever can write to a store can grant themselves any access.
pub(super) fn check_protection(export: &Export, source: &Place, target: &Place) -> Option<Finding> {
    let Place::Store(target) = target else { return None };
    let remedy = target.missing_protection()?;
    if matches!(source, Place::Store(source) if source.missing_protection().is_none()) {
        return Some(Fault(format!(
            "the source is protected, and the target would be open to anybody. Set {remedy}"
        )));
    }
    let mut keys = export.clients.iter().flat_map(|(_, settings)| settings.keys());
    let has_secrets =
        !export.acls.is_empty() || !export.tokens.is_empty() || keys.any(|key| key.starts_with("SCRAM-"));
    // Metadata that no store has had so far must not become open to the network.
    let severity = if matches!(source, Place::Store(_)) || target.is_local() { Advice } else { Fault };
    has_secrets.then(|| {
        severity(format!("anybody who can reach the target can change its ACLs and users. Set {remedy}"))
    })
}

pub(super) fn compare(
    export: &Export,
    from: &BrokerConfig,
    to: &BrokerConfig,
    broker: Option<i32>,
    has_tiered_topics: bool,
) -> Vec<Finding> {
    let (old, new) = (effective(export, from, broker), effective(export, to, broker));
    let is_open = |file: &BrokerConfig| file.authorizer.as_ref().map(|it| it.allows_without_acl);
    let secret = |file: &BrokerConfig| file.delegation.as_ref().map(|tokens| tokens.secret.0.clone());
    let is_moved =
        to.tiered.config().is_none() || OBJECT_STORE.iter().any(|key| value(from, key) != value(to, key));
    let mut needed = vec![
        (
            broker.zip(to.broker_id).is_some_and(|(old, new)| old != new),
            "the broker id",
            "it would not start",
        ),
        (from.authorizer.is_some() && to.authorizer.is_none(), "authorizer.class.name", "no ACL would apply"),
        (
            [from, to].map(is_open) == [Some(false), Some(true)],
            "allow.everyone.if.no.acl.found",
            "more would be allowed",
        ),
        (
            !export.tokens.is_empty() && secret(from) != secret(to),
            "delegation.token.secret.key",
            "no token would work",
        ),
        (
            has_tiered_topics && is_moved,
            "tiered storage and its rsm.config.*",
            "remote records would be lost",
        ),
        (
            loses_encryption_keys(from, to),
            "rsm.config.encryption.* with all of its key pairs",
            "remote records would be unreadable, or be uploaded unencrypted",
        ),
        (
            !compacts(from) && compacts(to),
            "log.cleaner.enable=false",
            "compacted topics would lose their older records",
        ),
    ];
    needed.extend(
        EXPIRIES
            .map(|key| (limit(value(to, key)) < limit(value(from, key)), key, "stored state would expire")),
    );
    let fault = |(_, what, why)| Fault(format!("the new file must keep {what}, or {why}"));
    let mut findings = Vec::from_iter(needed.into_iter().filter(|(is_lost, ..)| *is_lost).map(fault));
    let would_not_join =
        !export.acls.is_empty() && to.omits_authorizer() && to.cluster.etcd_in_use().is_some();
    if would_not_join && from.authorizer.is_none() {
        findings.push(Fault(
            "the metadata has ACLs, so the new file must set authorizer.class.name, or the broker would not join its etcd cluster. \
             To go on without enforcing them, add the line authorizer.class.name="
                .to_owned(),
        ));
    }
    findings.extend(opened_controller_listeners(from, to));
    let stalled = export.topics.iter().filter(|topic| is_writable(topic, &old) && !is_writable(topic, &new));
    let stalled = Vec::from_iter(stalled.map(|topic| &topic.name));
    if !stalled.is_empty() {
        findings.push(Fault(format!(
            "these would refuse acks=all. Set {MIN_ISR}=1 until `thalweg replicate` has added replicas: {}",
            listed(&stalled)
        )));
    }
    for key in describe_topic(&old, &old.topic_defaults, |_| true).iter().filter_map(|it| topic_key(&it.name))
    {
        let [old, new] = [&old, &new].map(|config| config.topic_defaults.value(key).unwrap_or_default());
        findings.extend(
            (old != new).then(|| Advice(format!("the default of {} changes from {old} to {new}", key.name))),
        );
    }
    findings
}

/// Names what a single broker's file keeps beyond Kafka's defaults, and no cluster-wide default can keep for brokers that join.
pub(super) fn advice_for_joiners(to: &BrokerConfig) -> Option<Finding> {
    let is_longer = |key: &&str| {
        to.key(key).and_then(|it| it.default).is_some_and(|it| limit(it) < limit(value(to, key)))
    };
    let keys = EXPIRIES.into_iter().filter(is_longer).chain((!compacts(to)).then_some(CLEANER));
    let settings = Vec::from_iter(keys.map(|key| format!("{key}={}", value(to, key))));
    (!settings.is_empty()).then(|| {
        Advice(format!(
            "each broker that joins needs these in its own file, or it deletes more: {}",
            listed(&settings)
        ))
    })
}

fn compacts(file: &BrokerConfig) -> bool {
    value(file, CLEANER).eq_ignore_ascii_case("true")
}

/// Whether the new file has a store, but not every private key of the old one under the same id.
fn loses_encryption_keys(from: &BrokerConfig, to: &BrokerConfig) -> bool {
    let Some((old, new)) = from.tiered.config().and_then(|it| it.encryption.as_ref()).zip(to.tiered.config())
    else {
        return false;
    };
    let content =
        |path| std::fs::read_to_string(path).ok().map(|pem| pem.split_whitespace().collect::<String>());
    old.key_pairs.iter().any(|(id, old)| {
        let Some(new) = new.encryption.as_ref().and_then(|it| it.key_pairs.get(id)) else { return true };
        // A key that was moved to another path cannot be compared.
        content(&old.private_key).zip(content(&new.private_key)).is_some_and(|(old, new)| old != new)
    })
}

/// A controller serves no records, so its listener often has no login. Without `controller.listener.names`, it is one for clients.
fn opened_controller_listeners(from: &BrokerConfig, to: &BrokerConfig) -> impl Iterator<Item = Finding> {
    let names = from.properties.list("controller.listener.names");
    let opened =
        to.listeners.iter().filter(move |new| names.iter().any(|name| name.eq_ignore_ascii_case(&new.name)));
    opened.map(|listener| {
        Fault(format!(
            "the controller's listener {} would serve records to clients. Remove it from the new file's listeners. In a container, \
             add `--to-override listeners=...` without it",
            listener.name
        ))
    })
}

/// Whether the topic has enough replicas for `acks=all`. A KRaft node asks for no more than there are.
fn is_writable(topic: &ExportedTopic, config: &BrokerConfig) -> bool {
    let own = topic.settings.get(MIN_ISR).and_then(|text| text.trim().parse().ok());
    let needed = usize::try_from(own.unwrap_or(config.topic_defaults.min_insync_replicas)).unwrap_or(1);
    config.is_kraft_node || topic.partitions.iter().all(|partition| partition.replicas.len() >= needed)
}
