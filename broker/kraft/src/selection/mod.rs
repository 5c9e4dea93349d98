//! Decides whether this broker joins a KRaft cluster, and refuses configurations that would damage one. Runs
//! before the engine starts, and writes nothing.
//!
//! `process.roles=broker` selects this control plane. For every other configuration, the
//! [guard](DIRECTORY_GUARD) checks that neither the configuration nor the log directories belong to a node of
//! a KRaft cluster.

mod guard;
mod log_dirs;
mod split;
#[cfg(test)]
mod tests;

use thalweg_config::{BrokerConfig, ConfigError};
use thalweg_lifecycle::{FatalError, Selection, SelectionInput, Selector};

use crate::config::{KEYS, KraftConfig};
use crate::factory::KraftFactory;

pub use guard::DIRECTORY_GUARD;

/// The value of `cluster.mode` for this control plane.
const MODE: &str = "kraft";

const ROLES: &str = "process.roles";

/// The file that a Kafka node creates next to its metadata log at its first start.
const QUORUM_STATE: &str = "quorum-state";

/// The KRaft control plane, for the list of control planes.
pub const SELECTOR: Selector =
    Selector { modes: &[MODE], keys: KEYS, claims: Some(claims), check, select, check_format: |_, _| Ok(()) };

/// The value of `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Roles {
    None,
    Broker,
    Controller,
    Combined,
}

impl Roles {
    fn of(config: &BrokerConfig) -> Roles {
        let roles = config.properties.list(ROLES);
        match ["broker", "controller"].map(|role| roles.iter().any(|one| one == role)) {
            [false, false] => Roles::None,
            [true, false] => Roles::Broker,
            [false, true] => Roles::Controller,
            [true, true] => Roles::Combined,
        }
    }
}

/// Whether standalone mode is explicitly configured, which overrides any cluster settings.
fn is_explicitly_standalone(config: &BrokerConfig) -> bool {
    config.cluster.mode == "standalone"
}

fn claims(config: &BrokerConfig) -> bool {
    config.cluster.mode == MODE || Roles::of(config) == Roles::Broker && !is_explicitly_standalone(config)
}

fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    let conflict = |message: &str| Err(ConfigError::Conflict(message.to_owned()));
    if Roles::of(config) != Roles::Broker {
        return conflict("cluster.mode=kraft needs process.roles=broker");
    }
    if config.cluster.zookeeper_connect.is_some() {
        return conflict(
            "process.roles=broker and zookeeper.connect are both set. Remove zookeeper.connect to join a KRaft cluster, or \
             process.roles to join a ZooKeeper cluster",
        );
    }
    if config.cluster.etcd.is_some() {
        return conflict(
            "process.roles=broker and etcd.endpoints are both set. Remove etcd.* to join a KRaft cluster, or process.roles to \
             join an etcd cluster",
        );
    }
    if config.broker_id.is_none() {
        return conflict(
            "Missing configuration node.id, which is required when process.roles is defined. Set it to an id that no other \
             broker of the cluster has",
        );
    }
    KraftConfig::resolve(config).map(drop)
}

fn select(input: SelectionInput<'_>) -> Result<Selection, FatalError> {
    log_dirs::check(input.config, input.identity)
        .map_err(|error| FatalError::new(&error).with_event(Some(error.event())))?;
    Ok(Selection::Selected(Box::new(KraftFactory::new(input.config, input.identity)?)))
}
