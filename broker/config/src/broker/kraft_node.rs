//! Configuration rules for a KRaft node, which follows Kafka 4. Other brokers follow Kafka 3.2.0.

use std::collections::BTreeSet;

use crate::keys::kafka4_keys::KAFKA4_DEFAULTS;
use crate::keys::value::items;
use crate::{BrokerConfig, ClusterConfig, Key, Properties};

/// Whether the broker is configured as a KRaft node. A combined node that may still join a ZooKeeper or etcd cluster
/// is not, since it must follow that cluster's rules. A node with only the broker role never joins one.
pub(super) fn is_configured(properties: &Properties, cluster: &ClusterConfig) -> bool {
    let roles = properties.list("process.roles");
    !roles.is_empty() && (roles == ["broker"] || !cluster.names_store() || cluster.mode == "standalone")
}

/// Kafka 4.4.0 drops the repeated items of a list, where Kafka 3.2.0 refuses repeated listeners and log directories.
pub(super) fn without_repeated_items(properties: &Properties) -> Properties {
    let mut distinct = properties.clone();
    for key in ["advertised.listeners", "listeners", "log.dir", "log.dirs"] {
        let Some(text) = properties.get(key) else { continue };
        let (mut list, mut seen) = (items(text), BTreeSet::new());
        list.retain(|item| seen.insert(item.clone()));
        distinct.set(key.to_owned(), list.join(","));
    }
    distinct
}

impl BrokerConfig {
    /// The definition of `name` with its Kafka 4 default, if that applies to this broker and differs from the
    /// main tables.
    pub(crate) fn kafka4_default(&self, name: &str) -> Option<&'static Key> {
        KAFKA4_DEFAULTS.iter().find(|key| self.is_kraft_node && key.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigError, resolve};

    const COMBINED: (&str, &str) = ("process.roles", "broker,controller");
    const ZOOKEEPER: (&str, &str) = ("zookeeper.connect", "zookeeper:2181");

    fn resolved(settings: &[(&str, &str)]) -> Result<BrokerConfig, ConfigError> {
        resolve(settings.iter().copied().collect(), 1).map(|(config, _)| config)
    }

    /// ZooKeeper generates ids from 1001, and brokers keep them when they move to KRaft.
    #[test]
    fn a_kraft_node_may_have_an_id_above_1000() {
        for roles in [COMBINED, ("process.roles", "broker")] {
            for key in ["node.id", "broker.id"] {
                assert_eq!(resolved(&[roles, (key, "1001")]).unwrap().broker_id, Some(1001));
            }
            assert!(resolved(&[roles, ("node.id", "-2")]).is_err());
        }
        let id = ("node.id", "1001");
        assert!(resolved(&[id]).is_err() && resolved(&[id, COMBINED, ZOOKEEPER]).is_err());
        assert!(resolved(&[id, COMBINED, ZOOKEEPER, ("cluster.mode", "standalone")]).is_ok());
        // The control plane reports the leftover `zookeeper.connect` later.
        assert!(resolved(&[id, ("process.roles", "broker"), ZOOKEEPER]).is_ok());
    }

    #[test]
    fn a_kraft_node_drops_repeated_listeners_and_log_directories() {
        let listeners = ("listeners", "PLAINTEXT://127.0.0.1:1, PLAINTEXT://127.0.0.1:1");
        let config = resolved(&[COMBINED, listeners, ("log.dirs", "/b,/a,/b")]).unwrap();
        assert_eq!((config.listeners.len(), config.log_dirs), (1, vec!["/b".into(), "/a".into()]));
        assert!(resolved(&[COMBINED, ("log.dirs", "")]).is_err());
    }

    #[test]
    fn the_defaults_of_kafka_4_change_nothing_about_stored_records() {
        let [old, new] = [&[][..], &[COMBINED]].map(|settings| resolved(settings).unwrap());
        assert_eq!((&old.topic_defaults.log, &old.groups), (&new.topic_defaults.log, &new.groups));
    }
}
