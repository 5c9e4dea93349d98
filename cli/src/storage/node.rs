//! What kind of node a configuration describes, and which directories it has.

use std::path::PathBuf;

use thalweg_config::BrokerConfig;

const ROLES: &str = "process.roles";

/// The kind of node. There is no controller-only variant, because such a configuration is rejected when it is loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    /// Standalone, or a member of a ZooKeeper or etcd cluster.
    WithoutRoles,
    /// A KRaft node that runs standalone.
    Combined,
    /// A broker under KRaft controllers.
    Broker,
}

impl Node {
    pub(super) fn of(config: &BrokerConfig) -> Node {
        let roles = config.properties.list(ROLES);
        match roles.iter().all(|role| role == "broker") && config.cluster.mode != "standalone" {
            _ if roles.is_empty() => Node::WithoutRoles,
            true => Node::Broker,
            false => Node::Combined,
        }
    }
}

pub(super) fn is_set(config: &BrokerConfig, key: &str) -> bool {
    config.properties.get(key).is_some_and(|value| !value.trim().is_empty())
}

/// The node's directories, with that of the metadata log first. Thalweg does not use a broker's `metadata.log.dir`, but Kafka starts
/// only if it is formatted too.
pub(super) fn directories(config: &BrokerConfig) -> Vec<PathBuf> {
    let separate = config.properties.get("metadata.log.dir").map(str::trim);
    let separate =
        separate.filter(|dir| !dir.is_empty() && Node::of(config) == Node::Broker).map(PathBuf::from);
    let others = config.log_dirs.iter().filter(|dir| separate.as_ref() != Some(dir));
    separate.iter().chain(others).cloned().collect()
}
