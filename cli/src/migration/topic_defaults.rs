//! Carries the defaults of topics across a migration, as dynamic settings. Does no I/O.
//!
//! Invariant: afterwards the defaults delete no record that the old broker kept, and none that a change in the new file keeps.
//! The limits that the tool stores are minimums, so a file that is later changed to keep more still applies.

use thalweg_config::{BrokerConfig, as_minimum};
use thalweg_controller::tools::Export;
use thalweg_startup::retention::{self, RetentionKey};

use super::continuity::{effective, has_tiering};
use crate::finding::Finding::{self, Advice, Fault};
use crate::finding::listed;

/// The prefixes of the dynamic broker settings that decide how topics, producers and groups behave, whichever broker has them.
const SHARED: [&str; 11] = [
    "compression.",
    "durability",
    "errors.deadletterqueue.",
    "group.",
    "log.",
    "max.decompressed.message.bytes",
    "message.max.bytes",
    "min.insync.replicas",
    "producer.id.expiration.ms",
    "transaction.partition.verification.enable",
    "unclean.leader.election.enable",
];
/// The exceptions, which size the log cleaner of one machine.
const OF_MACHINE: [&str; 4] =
    ["log.cleaner.backoff.", "log.cleaner.dedupe.", "log.cleaner.io.", "log.cleaner.threads"];

/// The other brokers to which a cluster-wide default applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Others {
    None,
    /// A single broker's cluster may grow. The defaults must also hold on brokers whose files are not written yet, because each
    /// replica applies its own.
    Future,
    /// Their files are unknown, and may keep more than this broker's.
    Existing,
}

pub(super) fn carry(
    export: &mut Export,
    from: &BrokerConfig,
    to: &BrokerConfig,
    broker: Option<i32>,
    others: Others,
) -> Vec<Finding> {
    let may_grow = others == Others::Future;
    let mut findings = Vec::from_iter(broker.filter(|_| may_grow).and_then(|id| share(export, id)));
    // What a broker without settings of its own has applied.
    let old = effective(export, from, None);
    let mut conflicts = Vec::new();
    // Without tiered storage, the local retention has had no effect.
    for key in RetentionKey::all().filter(|key| !key.is_local() || has_tiering(from)) {
        let (name, applied, wanted) = (key.name, key.value(&old), key.value(to));
        // A stored value that has overridden the old file goes on overriding a new file that keeps no more than that.
        let is_raised = key.deletes_more(&key.value(from), &wanted);
        let keeps_more = is_raised && key.deletes_more(&applied, &wanted);
        if keeps_more && key.deletes_more(&wanted, &applied) {
            conflicts.push(Fault(format!(
                "{name} is {applied} now and {wanted} in the new file, and each deletes records that the other keeps. Keep the old \
                 value in the new file, and change it after the migration"
            )));
            continue;
        }
        if is_raised {
            findings.extend(raise(export, key, &wanted));
        }
        let kept = if keeps_more { wanted.clone() } else { applied };
        let is_stored = export.brokers.get("").is_some_and(|defaults| defaults.contains_key(name));
        let would_lose =
            key.deletes_more(&wanted, &kept) || may_grow && key.deletes_more(key.unconfigured(), &kept);
        if would_lose && !is_stored && others == Others::Existing {
            conflicts.push(Fault(format!(
                "{name} is {kept} now and {wanted} in the new file, which would delete more. Keep the old value in the new file of \
                 each broker, and change it after the migration"
            )));
        } else if would_lose && !is_stored {
            findings.push(Advice(format!(
                "{name}={kept} becomes a cluster-wide default, so that no broker deletes more. It overrides a file that \
                 keeps less. To lower or remove it, use `kafka-configs.sh --broker-defaults`"
            )));
            export.brokers.entry(String::new()).or_default().insert(name.to_owned(), as_minimum(&kept));
        }
    }
    if conflicts.is_empty() {
        findings
            .extend(retention::overridden(&effective(export, to, broker), broker).into_iter().map(Advice));
    }
    export.brokers.entry(String::new()).or_default();
    [findings, conflicts].concat()
}

/// Makes the only broker's own settings cluster-wide, because they have covered all topics.
fn share(export: &mut Export, broker: i32) -> Option<Finding> {
    let own = export.brokers.get_mut(&broker.to_string())?;
    let shared = Vec::from_iter(own.extract_if(.., |name, _| is_shared(name)));
    let names = listed(&Vec::from_iter(shared.iter().map(|(name, _)| name)));
    let advice = (!shared.is_empty()).then(|| {
        Advice(format!(
            "these settings of broker {broker} become cluster-wide defaults, so that they hold on brokers that join: {names}"
        ))
    });
    export.brokers.entry(String::new()).or_default().extend(shared);
    advice
}

fn is_shared(name: &str) -> bool {
    let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    is_in(&SHARED) && !is_in(&OF_MACHINE)
}

/// Raises the stored values that would override `wanted` and only keep less.
fn raise(export: &mut Export, key: RetentionKey, wanted: &str) -> Option<Finding> {
    let stored = export.brokers.values_mut().filter_map(|scope| scope.get_mut(key.name));
    let lower = stored.filter(|value| key.deletes_more(value, wanted) && !key.deletes_more(wanted, value));
    let old = Vec::from_iter(lower.map(|value| std::mem::replace(value, as_minimum(wanted))));
    (!old.is_empty()).then(|| {
        Advice(format!(
            "the dynamic setting {}={} is raised to {wanted}, as in the new file",
            key.name,
            listed(&old)
        ))
    })
}

#[cfg(test)]
mod tests {
    use thalweg_config::{describe_topic, topic_key};

    use super::super::standalone::tests::file;
    use super::*;

    #[test]
    fn every_default_of_a_topic_is_shared() {
        let config = file("");
        for described in describe_topic(&config, &config.topic_defaults, |_| true) {
            assert!(topic_key(&described.name).unwrap().synonym.is_none_or(is_shared), "{}", described.name);
        }
        assert!(!["log.cleaner.threads", "listeners", "max.connections"].into_iter().any(is_shared));
    }
}
