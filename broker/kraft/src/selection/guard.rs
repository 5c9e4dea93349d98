//! Prevents the other control planes from running on a KRaft cluster's configuration or directories.
//!
//! The only KRaft configuration that they may serve is a single combined node on which Kafka has never run.
//! Each node of a larger cluster would become a separate cluster, and a standalone broker would mistake
//! Kafka's metadata log for its own.

use std::path::PathBuf;

use thalweg_config::{BrokerConfig, ConfigError, is_own_address};
use thalweg_engine_core::handover::{GUARD_NAME, KRAFT_MARK_NAME};
use thalweg_lifecycle::{FatalError, Selection, SelectionInput, Selector};
use thalweg_metadata::METADATA_LOG;

use super::{QUORUM_STATE, ROLES, Roles, is_explicitly_standalone, split};

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";

/// A selector that either refuses startup or declines, and is never selected. It runs before the other
/// selectors that claim nothing.
pub const DIRECTORY_GUARD: Selector =
    Selector { modes: &[], keys: &[], claims: None, check, select, check_format: |_, _| Ok(()) };

fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    let roles = Roles::of(config);
    // Without `process.roles`, a Kafka broker runs in ZooKeeper mode, and configures a quorum only to migrate to it.
    if is_explicitly_standalone(config) || roles == Roles::None && config.cluster.names_store() {
        return Ok(());
    }
    let setting = |key| format!("{key}={}", config.properties.list(key).join(","));
    let refusal = match (roles, key_with_other_nodes(config)) {
        (Roles::Controller, _) => format!(
            "{} is the configuration of a KRaft controller, and Thalweg is only a broker. kafka-controller-start.sh formats and \
             runs Apache Kafka's controller with this file",
            setting(ROLES)
        ),
        (_, None) => return Ok(()),
        (Roles::Combined, Some(key)) => {
            format!(
                "{} names other nodes, and Thalweg cannot be a KRaft controller. {}",
                setting(key),
                split::steps(config)
            )
        }
        (_, Some(key)) => format!(
            "{} names other nodes, but {ROLES} is not set. Set {ROLES}=broker to join that cluster, or remove controller.quorum.* \
             to run standalone",
            setting(key)
        ),
    };
    Err(ConfigError::Conflict(refusal))
}

fn key_with_other_nodes(config: &BrokerConfig) -> Option<&'static str> {
    let voters = config.properties.list(VOTERS);
    let is_other_voter = |voter: &String| {
        let id = voter.split_once('@').and_then(|(id, _)| id.trim().parse().ok());
        config.broker_id.is_some() && id != config.broker_id
    };
    if voters.len() > 1 || voters.iter().any(is_other_voter) {
        return Some(VOTERS);
    }
    let is_own = |address: &String| is_own_address(address, &config.properties);
    (!config.properties.list(BOOTSTRAP).iter().all(is_own)).then_some(BOOTSTRAP)
}

fn select(input: SelectionInput<'_>) -> Result<Selection, FatalError> {
    let (config, dirs) = (input.config, &input.identity.dirs);
    match kafkas_directory(config, dirs).or_else(|| brokers_directory(config, dirs)) {
        Some(refusal) => Err(FatalError::new(refusal).with_event(Some("kraft_directory"))),
        None => Ok(Selection::Declined(format!("{ROLES}=broker is not set"))),
    }
}

/// The error message for a directory in which Kafka has run in KRaft mode.
fn kafkas_directory(config: &BrokerConfig, dirs: &[PathBuf]) -> Option<String> {
    // A standalone broker does not open `metadata.log.dir`, so that directory is not checked if standalone
    // mode is explicitly configured.
    let separate = split::metadata_log_dir(config).filter(|_| !is_explicitly_standalone(config));
    let mut logs = dirs.iter().chain(&separate).map(|dir| dir.join(METADATA_LOG));
    let log = logs.find(|log| log.join(QUORUM_STATE).exists())?;
    let in_cluster = match Roles::of(config) {
        Roles::Combined => format!("Thalweg cannot be a KRaft controller. {}.", split::steps(config)),
        _ => format!(
            "To replace a broker of that cluster, start with its {ROLES}=broker, and without cluster.mode."
        ),
    };
    Some(format!(
        "{} is the metadata log of a Kafka node in KRaft mode. {in_cluster} To serve the records as a standalone broker instead, \
         run `thalweg migrate`. Or, without topic settings and ACLs, move that directory out of log.dirs, keep it, and set cluster.mode=standalone",
        log.display()
    ))
}

/// The error message for a directory in which Thalweg has run as a KRaft broker.
fn brokers_directory(config: &BrokerConfig, dirs: &[PathBuf]) -> Option<String> {
    let is_marked = |dir: &&PathBuf| [KRAFT_MARK_NAME, GUARD_NAME].iter().any(|name| dir.join(name).exists());
    let dir = dirs.iter().find(is_marked).filter(|_| !is_explicitly_standalone(config))?;
    Some(format!(
        "{} belongs to a broker of a KRaft cluster, and {ROLES}=broker is not set. Set it, with that cluster's controllers. To leave \
         the cluster for good with this broker's replicas, but without topic settings and ACLs, set cluster.mode=standalone",
        dir.display()
    ))
}
