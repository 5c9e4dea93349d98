//! Validates a configuration that may make this broker a member of a ZooKeeper cluster.

use thalweg_config::{BrokerConfig, ConfigError, Protocol};
use thalweg_lifecycle::{AUTO_MODE, FormatItem};

use crate::client::ConnectString;

/// The value of `cluster.mode` for this control plane.
pub(crate) const MODE: &str = "zookeeper";

/// Validates the ZooKeeper settings.
///
/// # Errors
/// If `zookeeper.connect` is missing or malformed, or the inter-broker listener is less secure than
/// `control.plane.listener.name`.
pub(crate) fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    servers(config)?.map_or(Ok(()), |_| check_controller_listener(config))
}

/// Checks whether `kafka-storage.sh format` may write `item`.
///
/// # Errors
/// If ZooKeeper holds `item` for this broker.
pub(crate) fn check_format(config: &BrokerConfig, item: FormatItem) -> Result<(), &'static str> {
    if config.cluster.zookeeper_connect.is_none() || is_ruled_out(config) {
        return Ok(());
    }
    let has_roles = config.properties.get("process.roles").is_some_and(|roles| !roles.trim().is_empty());
    match item {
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
    ![AUTO_MODE, MODE].contains(&config.cluster.mode.as_str())
}

/// Parses `zookeeper.connect`. None if it is not set or not used; an unused value is not validated.
///
/// # Errors
/// If it is malformed, or missing although `cluster.mode` requires it.
pub(crate) fn servers(config: &BrokerConfig) -> Result<Option<ConnectString>, ConfigError> {
    match &config.cluster.zookeeper_connect {
        None if config.cluster.mode == MODE => Err(ConfigError::Conflict(
            "cluster.mode=zookeeper needs zookeeper.connect=HOST:PORT of the cluster's ZooKeeper".to_owned(),
        )),
        Some(text) if !is_ruled_out(config) => {
            ConnectString::parse(text).map(Some).map_err(|wrong| ConfigError::Conflict(wrong.to_string()))
        }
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
