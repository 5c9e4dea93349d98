//! KRaft's keys. There is no quorum of controllers here, so a configuration is usable only if it describes a single combined node,
//! which runs standalone. Each node of a larger cluster would otherwise serve as a cluster of its own.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use crate::cluster::ClusterMode;
use crate::error::ConfigError;
use crate::keys::value::split_list;
use crate::{BrokerConfig, listener};

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";

/// # Errors
/// If the configuration is that of one node among several.
pub(crate) fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    let list = |key| {
        let items = config.properties.get(key).map(split_list).unwrap_or_default();
        items.into_iter().filter(|item| !item.is_empty()).collect::<Vec<_>>()
    };
    let (roles, voters) = (list(ROLES), list(VOTERS));
    // Without roles, Kafka's broker is one of ZooKeeper, and names a quorum only to migrate to it.
    if config.cluster.mode == ClusterMode::Standalone
        || (roles.is_empty() && config.cluster.zookeeper.is_some())
    {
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
    } else if !list(BOOTSTRAP).iter().all(|address| is_own(address, config)) {
        (BOOTSTRAP, "names other nodes")
    } else {
        return Ok(());
    };
    Err(ConfigError::Conflict(format!(
        "{key}={} {what}. KRaft clusters are not supported, and each node would serve as a cluster of its own. For a cluster, \
         replace {ROLES} and controller.quorum.* by zookeeper.connect; for one standalone broker, remove them",
        list(key).join(",")
    )))
}

/// Whether `HOST:PORT` is one of this node's listeners, including the controller's, which are not opened.
fn is_own(address: &str, config: &BrokerConfig) -> bool {
    let Some((host, Ok(port))) = address.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>()))
    else {
        return false;
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let at_port = |key| {
        let listed = listener::addresses(key, config.properties.get(key).unwrap_or_default());
        listed.unwrap_or_default().into_iter().filter(|own| own.port == port)
    };
    let is_named = |own: listener::Address| own.host.is_some_and(|own| own.eq_ignore_ascii_case(host));
    let is_bound = |own: SocketAddr| {
        // Only an address of this machine can be bound.
        let is_here = |ip| ip == own.ip() || (own.ip().is_unspecified() && UdpSocket::bind((ip, 0)).is_ok());
        (host, port).to_socket_addrs().is_ok_and(|mut found| found.any(|at| is_here(at.ip())))
    };
    at_port("advertised.listeners").chain(at_port("listeners")).any(is_named)
        || at_port("listeners").filter_map(|own| listener::bind_address(&own).ok()).any(is_bound)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve;

    /// From the `server.properties` of Kafka 4.
    const SINGLE_NODE: [(&str, &str); 7] = [
        (ROLES, "broker,controller"),
        ("node.id", "1"),
        (BOOTSTRAP, "localhost:9093"),
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        ("advertised.listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
        ("controller.listener.names", "CONTROLLER"),
        ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT"),
    ];

    fn refusal(changes: &[(&str, &str)]) -> Option<String> {
        let kept =
            SINGLE_NODE.into_iter().filter(|(key, _)| changes.iter().all(|(changed, _)| changed != key));
        resolve(kept.chain(changes.iter().copied()).collect(), 1).err().map(|error| error.to_string())
    }

    #[test]
    fn a_single_combined_node_is_accepted() {
        assert_eq!(refusal(&[]), None);
        assert_eq!(refusal(&[(BOOTSTRAP, "127.0.0.1:9093")]), None);
        assert_eq!(refusal(&[(BOOTSTRAP, ""), (VOTERS, "1@kafka:9093")]), None);
    }

    #[test]
    fn a_node_among_others_is_refused_by_the_key_that_says_so() {
        for (key, value) in [
            (ROLES, "broker"),
            (ROLES, "controller"),
            (VOTERS, "1@a:9093,2@b:9093,3@c:9093"),
            (VOTERS, "2@localhost:9093"),
            (BOOTSTRAP, "localhost:9093,localhost:9094"),
            (BOOTSTRAP, "192.0.2.1:9093"),
        ] {
            assert!(refusal(&[(key, value)]).unwrap().starts_with(&format!("{key}={value} ")));
        }
    }

    #[test]
    fn a_quorum_does_not_count_for_a_zookeeper_broker_or_one_that_is_told_to_be_standalone() {
        let voters = (VOTERS, "2@b:9093,3@c:9093");
        assert_eq!(refusal(&[voters, (ROLES, ""), ("zookeeper.connect", "zoo1")]), None);
        assert_eq!(refusal(&[voters, ("cluster.mode", "alone")]), None);
    }
}
