//! Checks that the new controller's configuration keeps the behaviour that the cluster has with its brokers'
//! settings. Does no I/O.

use std::collections::BTreeSet;

use thalweg_config::{BrokerConfig, broker_key};
use thalweg_controller::tools::Export;
use thalweg_metadata::{TRANSACTIONS_TOPIC, acl, feature};

use super::bootstrap::Bootstrap;
use super::continuity::is_tiered;
use crate::controller_config::ControllerConfig;
use crate::finding::{Finding, listed};
use crate::metadata_version::shown;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

const TIERED: &str = "remote.log.storage.system.enable";

const ANONYMOUS: &str = "User:ANONYMOUS";

/// The first `metadata.version` whose controllers apply an ACL for a range of hosts (KIP-1276).
const ACL_RANGES_FROM: i16 = 32;

/// Settings that a ZooKeeper cluster takes from its brokers, and a KRaft cluster from its controllers.
const CONTROLLERS_SETTINGS: [&str; 8] = [
    "num.partitions",
    "default.replication.factor",
    "delete.topic.enable",
    "auto.leader.rebalance.enable",
    "unclean.leader.election.enable",
    "allow.everyone.if.no.acl.found",
    "delegation.token.max.lifetime.ms",
    "delegation.token.expiry.time.ms",
];

/// The message about brokers that are still registered in the store, if there are any.
pub(super) fn running_brokers(export: &Export) -> Option<String> {
    let running = &export.running_brokers;
    (!running.is_empty())
        .then(|| format!("brokers are running: {}. Stop all of them before --execute", listed(running)))
}

pub(super) fn of_settings(
    export: &Export,
    broker: &BrokerConfig,
    controller: &ControllerConfig,
) -> Vec<Finding> {
    let mut findings: Vec<Finding> =
        faults(export, broker, controller).into_iter().map(Finding::Fault).collect();
    for key in CONTROLLERS_SETTINGS {
        let default = broker_key(key).and_then(|key| key.default).unwrap_or_default();
        let (old, new) =
            (broker.properties.get(key).map_or(default, str::trim), controller.get(key).unwrap_or(default));
        if !old.eq_ignore_ascii_case(new) {
            findings.push(Finding::Advice(format!(
                "the controller's {key}={new} will apply. Set {key}={old} there, as on the broker"
            )));
        }
    }
    findings.extend(of_super_users(broker, controller));
    findings
}

/// Compares the super users. The controller authorizes a forwarded request by the client's principal, and
/// allows a super user regardless of the ACLs.
fn of_super_users(broker: &BrokerConfig, controller: &ControllerConfig) -> Vec<Finding> {
    let Some(authorizer) = &broker.authorizer else { return Vec::new() };
    let old: BTreeSet<&str> = authorizer.super_users.iter().map(String::as_str).collect();
    let new = controller.get("super.users").unwrap_or_default().split(';').map(str::trim);
    let new: BTreeSet<&str> = new.filter(|user| !user.is_empty()).collect();
    let (missing, added) = (Vec::from_iter(old.difference(&new)), Vec::from_iter(new.difference(&old)));
    let missing = (!missing.is_empty()).then(|| {
        Finding::Advice(format!(
            "add to the controller's super.users, as on the broker: {}",
            listed(&missing)
        ))
    });
    let added = if added.contains(&&ANONYMOUS) {
        Some(Finding::Fault(format!(
            "{ANONYMOUS} is a super user only on the controller, so every client without a login could delete topics and ACLs. \
             Remove it there, and secure the controller's listener with TLS or SASL"
        )))
    } else {
        (!added.is_empty()).then(|| {
            Finding::Advice(format!(
                "these are super users only on the controller, and may send any admin request: {}",
                listed(&added)
            ))
        })
    };
    missing.into_iter().chain(added).collect()
}

fn faults(export: &Export, broker: &BrokerConfig, controller: &ControllerConfig) -> Vec<String> {
    let mut partitions = export.topics.iter().flat_map(|topic| &topic.partitions);
    let id = controller.id;
    let is_taken =
        export.running_brokers.contains(&id) || partitions.any(|partition| partition.replicas.contains(&id));
    // Kafka 4 does not read the older name, delegation.token.master.key.
    let secret = controller.get("delegation.token.secret.key");
    // Only the controller can resolve a placeholder.
    let is_secret = |own: &str| secret.is_some_and(|secret| secret == own.trim() || secret.contains("${"));
    let is_open = controller
        .get("allow.everyone.if.no.acl.found")
        .is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let faults = [
        (broker.tiered.config().is_some() && !controller.get(TIERED).is_some_and(|value| value.eq_ignore_ascii_case("true")))
            .then(|| format!("the broker has tiered storage. Set {TIERED}=true on the controller too"))
            .filter(|_| export.topics.iter().any(is_tiered)),
        (is_taken && !controller.is_combined()).then(|| format!("the controller's node.id {id} is a broker's id. Choose another")),
        // The controller authorizes what brokers forward, such as DeleteTopics.
        (broker.authorizer.is_some() && controller.get("authorizer.class.name").is_none()).then(|| {
            format!("the broker has an authorizer, but the controller would allow every admin request. Set authorizer.class.name={AUTHORIZER} there")
        }),
        (is_open && broker.authorizer.as_ref().is_some_and(|authorizer| !authorizer.allows_without_acl)).then(|| {
            "the controller would let every user alter and delete what has no ACL. Remove its allow.everyone.if.no.acl.found".to_owned()
        }),
        broker.delegation.as_ref().is_some_and(|tokens| !is_secret(&tokens.secret.0))
            .then(|| "the broker has delegation tokens enabled. Give the controller the same delegation.token.secret.key".to_owned()),
    ];
    faults.into_iter().flatten().collect()
}

pub(super) fn of_features(export: &Export, bootstrap: &Bootstrap) -> Vec<Finding> {
    let level = bootstrap.level(feature::METADATA);
    let version = shown(feature::METADATA, level);
    let again = "Empty its directory, and format it with the defaults of Kafka 4.4";
    let has_new_groups = export.has_group_records || !export.groups.is_empty();
    let finding = if thalweg_kraft::features::supported(feature::METADATA)
        .is_none_or(|levels| !levels.contains(&level))
    {
        Finding::Fault(format!(
            "the controller is formatted with metadata.version {version}, which Thalweg does not support. {again}"
        ))
    } else if level < ACL_RANGES_FROM && export.acls.iter().any(|binding| acl::is_range(&binding.entry.host))
    {
        Finding::Fault(format!(
            "ACLs name ranges of hosts, which a controller with metadata.version {version} may ignore in admin requests. {again}"
        ))
    } else if has_new_groups && bootstrap.level(feature::GROUP) == 0 {
        Finding::Fault(format!(
            "the cluster has group settings or groups of Kafka 4, but the controller has group.version=0. {again}"
        ))
    } else if has_new_groups && bootstrap.level(feature::SHARE) == 0 {
        Finding::Advice(
            "the controller is formatted with share.version=0, so share groups will be off".to_owned(),
        )
    } else {
        Finding::Good(format!(
            "the controller is formatted for this cluster, with metadata.version {version}, and has not run yet"
        ))
    };
    let has_transactions = export.topics.iter().any(|topic| topic.name == TRANSACTIONS_TOPIC);
    let downgrade = (has_transactions && bootstrap.level(feature::TRANSACTION) < 2).then(|| {
        Finding::Advice(
            "the controller has a transaction.version below 2, so restart transactional producers of Kafka 4"
                .to_owned(),
        )
    });
    [finding].into_iter().chain(downgrade).collect()
}
