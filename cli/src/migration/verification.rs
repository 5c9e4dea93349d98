//! Compares what a target holds with the source's metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use thalweg_config::{broker_key, is_password, topic_key};
use thalweg_controller::tools::{Export, Settings};
use thalweg_messages::metadata::{AccessControlEntryRecord, Record};
use thalweg_metadata::quota::{is_quota, text_of};
use thalweg_protocol::batch::BatchHeaderWalker;
use uuid::Uuid;

use super::bootstrap::values;
use super::conversion::{Conversion, kind};
use crate::admin::metadata_log;
use crate::client::Client;
use crate::failure::Failure;
use crate::finding::Finding;
use crate::java;

const REPEAT: &str = "Unless brokers have run under KRaft, stop the controllers, empty and format their directories, and run \
                      --execute for each";

/// Fails if the two exports differ.
pub(super) fn check_equal(expected: &Facts, found: &Export, otherwise: &str) -> Result<(), Failure> {
    let differing = counts(expected.symmetric_difference(&facts(found)));
    differing.map_or(Ok(()), |counts| Err(Failure::message(format!("{otherwise} ({counts})."))))
}

/// The kind and the content of each item of metadata.
pub(super) type Facts = BTreeSet<(&'static str, String)>;

/// All that every place stores, with values in one spelling.
pub(super) fn facts(export: &Export) -> Facts {
    let mut facts = Facts::from([("next producer id", export.next_producer_id.to_string())]);
    let mut add = |kind, owner: &dyn Debug, settings: &Settings| {
        for (key, text) in settings {
            let known = topic_key(key).or_else(|| broker_key(key)).filter(|_| !is_password(key));
            let value = match is_quota(key) {
                true => text.trim().parse().ok().map(|quota| text_of(key, quota)),
                false => known.and_then(|key| key.parse(text).ok()).map(|value| value.to_string()),
            };
            let kind = if is_quota(key) { "quotas" } else { kind };
            facts.insert((kind, format!("{owner:?} {key:?} {}", value.as_ref().unwrap_or(text))));
        }
    };
    export.topics.iter().for_each(|topic| add("topic settings", &topic.name, &topic.settings));
    export.brokers.iter().for_each(|(id, settings)| add("broker settings", id, settings));
    export.groups.iter().for_each(|(id, settings)| add("group settings", id, settings));
    export.clients.iter().for_each(|(entity, settings)| add("SCRAM credentials", entity, settings));
    facts.extend(export.acls.iter().map(|binding| ("ACLs", format!("{binding:?}"))));
    facts.extend(export.tokens.iter().map(|token| ("delegation tokens", format!("{token:?}"))));
    for topic in &export.topics {
        facts.insert(("topics", format!("{} {}", topic.name, topic.id)));
        facts.extend(topic.partitions.iter().enumerate().map(|(index, it)| {
            ("partitions", format!("{} {index} {:?} {:?} {}", topic.id, it.replicas, it.isr, it.leader_epoch))
        }));
    }
    facts
}

/// How many items there are of each kind. None if there are none.
pub(super) fn summary(export: &Export) -> Option<String> {
    counts(facts(export).iter().filter(|(kind, _)| *kind != "next producer id"))
}

/// Compares what the quorum has committed.
pub(super) fn compare(
    client: &mut Client,
    cluster_id: &str,
    expected: &Conversion,
) -> Result<Vec<Finding>, Failure> {
    let found = client.describe_cluster(false)?.cluster_id;
    if *found != *cluster_id {
        return Ok(vec![Finding::Fault(format!(
            "the controllers belong to cluster {found}, not to {cluster_id}"
        ))]);
    }
    let batches = metadata_log::committed(client)?;
    let records = decode(&batches)
        .map_err(|why| Failure::message(format!("The metadata log cannot be read: {why}")))?;
    Ok(differences(expected, &records))
}

pub(super) fn decode(batches: &[u8]) -> Result<Vec<Record>, String> {
    let (mut walker, mut records) = (BatchHeaderWalker::checked(batches), Vec::new());
    while let Some((_, batch)) = walker.next_view().transpose().map_err(|stop| stop.to_string())? {
        for value in if batch.is_control() { Vec::new() } else { values(&batch)? } {
            records.push(Record::read(value).map_err(|error| error.to_string())?);
        }
    }
    Ok(records)
}

pub(super) fn differences(expected: &Conversion, found: &[Record]) -> Vec<Finding> {
    let has_brokers = found.iter().any(|record| matches!(record, Record::RegisterBroker(_)));
    let (wanted, present) = (comparable(&expected.records), comparable(found));
    let only_states_differ = wanted.difference(&present).all(|(kind, _)| *kind == "partitions")
        && partition_ids(&expected.records).is_subset(&partition_ids(found));
    let mut findings = vec![match counts(wanted.difference(&present)) {
        None => Finding::Good(format!("the controllers have all of the metadata ({})", expected.summary())),
        // A snapshot has replaced the migrated records by their current state.
        Some(_) if has_brokers && only_states_differ => Finding::Advice(
            "brokers have run under KRaft, so the partitions' states cannot be compared".to_owned(),
        ),
        Some(missing) if has_brokers => Finding::Unknown(format!(
            "brokers have run under KRaft, so the metadata may have changed since ({missing})"
        )),
        Some(missing) => Finding::Fault(format!(
            "the controllers lack metadata or have an older state of it ({missing}). Do not start a broker. {REPEAT}"
        )),
    }];
    let mut surplus = present.difference(&wanted);
    let is_outdated = !has_brokers && surplus.any(|(kind, _)| *kind != "SCRAM credentials");
    if let Some(surplus) = counts(present.difference(&wanted)) {
        findings.push(if is_outdated { Finding::Fault } else { Finding::Advice }(format!(
            "the controllers also have metadata that the source lacks ({surplus}), from --add-scram or from changes since --execute. To \
             drop it: {REPEAT}"
        )));
    }
    findings
}

fn partition_ids(records: &[Record]) -> BTreeSet<(Uuid, i32)> {
    let id = |record: &Record| match record {
        Record::Partition(partition) => Some((partition.topic_id, partition.partition_id)),
        _ => None,
    };
    records.iter().filter_map(id).collect()
}

/// The kind and the content of each record that a migration writes.
fn comparable(records: &[Record]) -> Facts {
    let content = |record: &Record| match record {
        Record::AccessControlEntry(acl) => {
            Record::from(AccessControlEntryRecord { id: Uuid::nil(), ..acl.clone() }).to_json(0)
        }
        // A snapshot lists the parts of an entity in any order.
        Record::ClientQuota(quota) => {
            let mut quota = quota.clone();
            quota.entity.sort_by(|a, b| a.entity_type.cmp(&b.entity_type));
            Record::from(quota).to_json(0)
        }
        other => other.to_json(0),
    };
    records.iter().filter_map(|record| Some((kind(record)?, content(record)))).collect()
}

/// Counts the records of each kind. Their content is not shown, since it may be secret.
fn counts<'a>(records: impl Iterator<Item = &'a (&'static str, String)>) -> Option<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    records.for_each(|(kind, _)| *counts.entry(kind).or_default() += 1);
    (!counts.is_empty())
        .then(|| java::join(counts.iter().map(|(kind, count)| format!("{kind}: {count}")), ", "))
}
