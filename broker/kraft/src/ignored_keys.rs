//! Settings of `server.properties` that take effect in the other modes, but not on a broker under KRaft controllers.
//!
//! A Kafka broker ignores them too, so they cause a warning and do not prevent startup.

use thalweg_config::Properties;

/// Keys that the controllers read from their own configuration files.
const CONTROLLER_KEYS: &[&str] = &[
    "auto.leader.rebalance.enable",
    "controller.quota.window.num",
    "controller.quota.window.size.seconds",
    "delegation.token.expiry.check.interval.ms",
    "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms",
    "leader.imbalance.check.interval.seconds",
    "metadata.log.max.record.bytes.between.snapshots",
    "unclean.leader.election.enable",
];

/// Keys that no node of a KRaft cluster reads, in addition to `zookeeper.*`.
const OTHER_MODE_KEYS: &[&str] = &[
    "broker.id.generation.enable",
    "cluster.controller.enable",
    "leader.imbalance.per.broker.percentage",
    "reserved.broker.max.id",
];

/// The warnings about ignored keys: one line for each kind of fix, with the keys' names but not their values.
pub(crate) fn warnings(properties: &Properties) -> impl Iterator<Item = String> {
    let line = |is_ignored: fn(&str) -> bool, text: &str| {
        let names: Vec<&str> =
            properties.iter().map(|(name, _)| name).filter(|name| is_ignored(name)).collect();
        (!names.is_empty()).then(|| format!("{}: {text}", names.join(", ").escape_debug()))
    };
    let of_controllers = line(
        |name| CONTROLLER_KEYS.contains(&name),
        "the KRaft controllers apply their own values, and not this broker's. Set these keys on every controller, and remove them here",
    );
    let of_other_modes = line(
        |name| OTHER_MODE_KEYS.contains(&name) || name.starts_with("zookeeper."),
        "no effect in a KRaft cluster. Remove these keys",
    );
    of_controllers.into_iter().chain(of_other_modes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(keys: &[&str]) -> Vec<String> {
        let properties: Properties = keys.iter().map(|key| (*key, "1")).collect();
        warnings(&properties).map(|line| line.split_once(':').unwrap().0.to_owned()).collect()
    }

    #[test]
    fn ignored_keys_are_listed_in_one_warning_per_kind_of_fix() {
        let keys = [
            "delegation.token.max.lifetime.ms",
            "num.partitions",
            "unclean.leader.election.enable",
            "zookeeper.set.acl",
        ];
        assert_eq!(
            named(&keys),
            ["delegation.token.max.lifetime.ms, unclean.leader.election.enable", "zookeeper.set.acl"]
        );
        assert!(
            named(&["delegation.token.secret.key", "delete.topic.enable", "min.insync.replicas"]).is_empty()
        );
    }

    #[test]
    fn every_ignored_key_is_a_broker_key_and_in_the_manual() {
        let manual = include_str!("../../../docs/kraft.md");
        for key in CONTROLLER_KEYS.iter().chain(OTHER_MODE_KEYS) {
            assert!(
                thalweg_config::broker_key(key).is_some() && manual.contains(&format!("`{key}`")),
                "{key}"
            );
        }
    }
}
