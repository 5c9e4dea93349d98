//! Finds the topics that the target could not create, or could not write to, with the brokers that it has. Does no I/O.

use thalweg_config::BrokerConfig;
use thalweg_controller::tools::Export;
use thalweg_metadata::REPLICAS_DEFAULT;
use thalweg_metadata::internal_topic::{
    OFFSETS_TOPIC, REMOTE_LOG_METADATA_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
};

use super::continuity::has_tiering;
use super::place::Place;
use crate::finding::Finding::{self, Advice};
use crate::java;

/// Kafka's defaults for an internal topic. Only Thalweg on etcd or ZooKeeper lowers them to the number of brokers.
const KAFKAS_FACTOR: usize = 3;
const KAFKAS_MIN_ISR: usize = 2;

/// A topic that a broker creates when it is first needed.
pub(crate) struct Internal {
    pub topic: &'static str,
    pub factor_key: &'static str,
    pub min_isr_key: Option<&'static str>,
    needed_by: &'static str,
}

pub(crate) const INTERNAL_TOPICS: [Internal; 4] = [
    Internal {
        topic: OFFSETS_TOPIC,
        factor_key: "offsets.topic.replication.factor",
        min_isr_key: None,
        needed_by: "consumer groups",
    },
    Internal {
        topic: TRANSACTIONS_TOPIC,
        factor_key: "transaction.state.log.replication.factor",
        min_isr_key: Some("transaction.state.log.min.isr"),
        needed_by: "transactions",
    },
    Internal {
        topic: SHARE_STATE_TOPIC,
        factor_key: "share.coordinator.state.topic.replication.factor",
        min_isr_key: Some("share.coordinator.state.topic.min.isr"),
        needed_by: "share groups",
    },
    Internal {
        topic: REMOTE_LOG_METADATA_TOPIC,
        factor_key: "rlmm.config.remote.log.metadata.topic.replication.factor",
        min_isr_key: Some("rlmm.config.remote.log.metadata.topic.min.isr"),
        needed_by: "tiered storage",
    },
];

/// `new` is the new file with the dynamic settings.
pub(super) fn check(export: &Export, new: &BrokerConfig, target: &Place, brokers: usize) -> Vec<Finding> {
    let otherwise = |needed: usize| match target.is_single() {
        true => String::new(),
        false => format!(", or start {needed} brokers"),
    };
    let mut findings = Vec::new();
    let factor = match new.replication_factor_default {
        Some(factor) => usize::try_from(factor).unwrap_or(1),
        None if target.may_run_kafka(new) => 1,
        None => brokers.min(REPLICAS_DEFAULT),
    };
    let min_isr = usize::try_from(new.topic_defaults.min_insync_replicas).unwrap_or(1);
    if factor > brokers {
        findings.push(Advice(format!(
            "no topic can be created with default.replication.factor={factor}. Set it to {brokers} in the new file{}",
            otherwise(factor)
        )));
    }
    if min_isr > factor.min(brokers) && !new.is_kraft_node {
        findings.push(Advice(format!(
            "with min.insync.replicas={min_isr}, new topics would have too few replicas for acks=all. Set it to {}",
            factor.min(brokers)
        )));
    }
    if matches!(target, Place::Standalone) {
        return findings;
    }
    let is_kafkas = target.may_run_kafka(new);
    let is_missing = |one: &&Internal| match one.topic {
        REMOTE_LOG_METADATA_TOPIC if !has_tiering(new) => false,
        // Kafka 3.2 has no share groups.
        SHARE_STATE_TOPIC if is_kafkas && matches!(target, Place::Store(_)) => false,
        name => export.topics.iter().all(|topic| topic.name != name),
    };
    for one in INTERNAL_TOPICS.iter().filter(is_missing) {
        let number = |key, kafkas| {
            new.properties.get(key).map_or(is_kafkas.then_some(kafkas), |text| text.trim().parse().ok())
        };
        let factor = number(one.factor_key, KAFKAS_FACTOR).unwrap_or(KAFKAS_FACTOR.min(brokers));
        let min_isr = one.min_isr_key.and_then(|key| Some((key, number(key, KAFKAS_MIN_ISR)?)));
        let too_high = [
            (factor > brokers).then(|| format!("{}={brokers}", one.factor_key)),
            min_isr.filter(|(_, min)| *min > factor.min(brokers)).map(|(key, _)| format!("{key}=1")),
        ];
        let settings = java::join(too_high.into_iter().flatten(), " and ");
        findings.extend((!settings.is_empty()).then(|| {
            Advice(format!(
                "{} does not exist yet, and would have too few brokers or replicas, so {} would not work. Set {settings} in the new \
                 file{}",
                one.topic,
                one.needed_by,
                if factor > brokers { otherwise(factor) } else { String::new() }
            ))
        }));
    }
    findings
}
