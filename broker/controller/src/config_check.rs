//! Validates a configuration that may make this broker a member of a ZooKeeper or etcd cluster.

use thalweg_config::{BrokerConfig, ConfigError, ConnectString, Protocol};
use thalweg_lifecycle::{AUTO_MODE, FormatItem};

use crate::address::StoreAddress;

/// The values of `cluster.mode` for this control plane.
pub(crate) const MODE: &str = "zookeeper";
pub(crate) const ETCD_MODE: &str = "etcd";

/// Validates the ZooKeeper settings.
///
/// # Errors
/// If `zookeeper.connect` is missing or malformed, or the inter-broker listener is less secure than
/// `control.plane.listener.name`.
pub(crate) fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    store_address(config)?.map_or(Ok(()), |_| check_controller_listener(config))
}

/// Checks whether `kafka-storage.sh format` may write `item`.
///
/// # Errors
/// If ZooKeeper holds `item` for this broker.
pub(crate) fn check_format(config: &BrokerConfig, item: FormatItem) -> Result<(), &'static str> {
    if !config.cluster.names_store() || is_ruled_out(config) {
        return Ok(());
    }
    let has_roles = config.properties.get("process.roles").is_some_and(|roles| !roles.trim().is_empty());
    match item {
        _ if config.cluster.etcd_in_use().is_some() => Err(
            "The configuration has etcd.endpoints, and such a broker gets its cluster id and its users from etcd. Start it without \
             formatting, and add the first users with kafka-configs.sh --etcd-config FILE.",
        ),
        // Kafka requires a node with `process.roles` to be formatted, so existing scripts do that.
        FormatItem::ClusterId if has_roles => Ok(()),
        FormatItem::ClusterId => Err(
            "The configuration has zookeeper.connect, and such a broker gets its cluster id from ZooKeeper. Start it without formatting.",
        ),
        FormatItem::InitialUsers => Err(
            "--add-scram is only for a standalone broker, and this one keeps its users in ZooKeeper. Add them with kafka-configs.sh \
             --zookeeper.",
        ),
    }
}

/// Whether `cluster.mode` names another control plane.
pub(crate) fn is_ruled_out(config: &BrokerConfig) -> bool {
    ![AUTO_MODE, MODE, ETCD_MODE].contains(&config.cluster.mode.as_str())
}

/// The store that the configuration names. None if there is none, or `cluster.mode` rules it out. An unused
/// `zookeeper.connect` is not validated.
///
/// # Errors
/// If `zookeeper.connect` is malformed, the store that `cluster.mode` requires is missing, or the choice is ambiguous.
pub fn store_address(config: &BrokerConfig) -> Result<Option<StoreAddress>, ConfigError> {
    let conflict = |message: &str| Err(ConfigError::Conflict(message.to_owned()));
    let cluster = &config.cluster;
    match (cluster.mode.as_str(), &cluster.zookeeper_connect, &cluster.etcd) {
        (MODE, None, _) => {
            conflict("cluster.mode=zookeeper needs zookeeper.connect=HOST:PORT of the cluster's ZooKeeper")
        }
        (ETCD_MODE, _, None) => {
            conflict("cluster.mode=etcd needs etcd.endpoints=http://HOST:PORT of the cluster's etcd")
        }
        (AUTO_MODE, Some(_), Some(_)) => conflict(
            "zookeeper.connect and etcd.endpoints are both set. Remove one, or choose with cluster.mode=etcd or cluster.mode=zookeeper",
        ),
        (AUTO_MODE | ETCD_MODE, _, Some(etcd)) if cluster.zookeeper_tls.is_some() && etcd.tls.is_none() => {
            conflict(
                "zookeeper.ssl.client.enable=true does not apply to etcd. Use https:// in etcd.endpoints, or remove the setting",
            )
        }
        (AUTO_MODE | ETCD_MODE, _, Some(_)) if cluster.sets_acls => conflict(
            "zookeeper.set.acl=true does not apply to etcd. Protect etcd.prefix with a role of etcd.username, and remove the setting",
        ),
        (AUTO_MODE | ETCD_MODE, _, Some(etcd)) => Ok(Some(StoreAddress::Etcd(Box::new(etcd.clone())))),
        (AUTO_MODE | MODE, Some(text), _) => match ConnectString::parse(text) {
            Ok(servers) => Ok(Some(StoreAddress::ZooKeeper(servers))),
            Err(wrong) => conflict(&wrong.to_string()),
        },
        _ => Ok(None),
    }
}

/// The controller's requests go to the inter-broker listener, so that must not be less secure than
/// `control.plane.listener.name`.
fn check_controller_listener(config: &BrokerConfig) -> Result<(), ConfigError> {
    const KEY: &str = "control.plane.listener.name";
    let name = config.properties.get(KEY).map_or("", str::trim);
    let Some(meant) = config.listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(name))
    else {
        return Ok(());
    };
    let used = &config.listeners[config.inter_broker_listener];
    let lacks = |has: fn(Protocol) -> bool| has(meant.protocol) && !has(used.protocol);
    if lacks(Protocol::has_tls) || lacks(Protocol::has_sasl) {
        return Err(ConfigError::Conflict(format!(
            "{KEY}={name} uses {}, but the controller uses the inter-broker listener {}, with {}. Secure that listener as well, or \
             remove {KEY}",
            meant.protocol.name(),
            used.name,
            used.protocol.name()
        )));
    }
    Ok(())
}
