//! KRaft's keys. Unless a control plane claims such a configuration, it is usable only if it describes a single combined node,
//! which runs standalone. Each node of a larger cluster would otherwise serve as a cluster of its own.

use thalweg_config::{BrokerConfig, ConfigError, is_own_address};

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";

/// # Errors
/// If the configuration is that of one node among several.
pub(crate) fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    let list = |key| config.properties.list(key);
    let (roles, voters) = (list(ROLES), list(VOTERS));
    // Without roles, Kafka's broker is one of ZooKeeper, and names a quorum only to migrate to it.
    if roles.is_empty() && config.cluster.zookeeper_connect.is_some() {
        return Ok(());
    }
    let has_role = |role: &str| roles.iter().any(|one| one == role);
    let is_other_voter = |voter: &String| {
        let id = voter.split_once('@').and_then(|(id, _)| id.trim().parse().ok());
        config.broker_id.is_some() && id != config.broker_id
    };
    let (key, what) = if has_role("broker") != has_role("controller") {
        (ROLES, "needs other nodes, since the controller quorum and the brokers are separate")
    } else if voters.len() > 1 || voters.iter().any(is_other_voter) {
        (VOTERS, "names other nodes")
    } else if !list(BOOTSTRAP).iter().all(|address| is_own_address(address, &config.properties)) {
        (BOOTSTRAP, "names other nodes")
    } else {
        return Ok(());
    };
    Err(ConfigError::Conflict(format!(
        "{key}={} {what}. KRaft clusters are not supported: each node would run as a separate cluster. Replace {ROLES} and \
         controller.quorum.* with zookeeper.connect, or remove them to run standalone",
        list(key).join(",")
    )))
}
