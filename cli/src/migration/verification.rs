//! Compares what the quorum has committed with what ZooKeeper holds.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_messages::metadata::{AccessControlEntryRecord, Record};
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
    let mut findings = vec![match counts(wanted.difference(&present)) {
        None => Finding::Good(format!(
            "the controllers have all of {}'s metadata ({})",
            expected.source(),
            expected.summary()
        )),
        // A snapshot has replaced the migrated records by their current state.
        Some(missing) if has_brokers => Finding::Unknown(format!(
            "brokers have run under KRaft, so the metadata may have changed since ({missing})"
        )),
        Some(missing) => Finding::Fault(format!(
            "the controllers lack metadata or have an older state of it ({missing}). Do not start a broker. {REPEAT}"
        )),
    }];
    if let Some(surplus) = counts(present.difference(&wanted)) {
        findings.push(Finding::Advice(format!(
            "the controllers also have metadata that {} lacks ({surplus}), from --add-scram or from changes since --execute", expected.source()
        )));
    }
    findings
}

/// The kind and the content of each record that a migration writes.
fn comparable(records: &[Record]) -> BTreeSet<(&'static str, String)> {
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
