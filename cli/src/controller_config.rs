//! The settings that the tools read from the properties file of a KRaft controller. The controller is
//! Kafka's, and validates the rest itself.

use std::collections::BTreeMap;
use std::path::PathBuf;

use thalweg_engine_core::format::meta_properties::{self, MetaProperties};

use crate::failure::Failure;

pub struct ControllerConfig {
    pub id: i32,
    /// The directory that holds the metadata log.
    pub directory: PathBuf,
    properties: BTreeMap<String, String>,
}

fn invalid(what: &str) -> Failure {
    Failure::message(format!("{what}. Is this a valid controller configuration file?"))
}

impl ControllerConfig {
    /// # Errors
    /// If the properties are not a controller's.
    pub fn new(properties: BTreeMap<String, String>) -> Result<ControllerConfig, Failure> {
        let get = |key| properties.get(key).map(|value| value.trim());
        let id = get("node.id").ok_or_else(|| invalid("node.id not found in configuration file"))?;
        let id = match id.parse() {
            Ok(id @ 0..) => id,
            Ok(_) => return Err(invalid("node.id was negative in configuration file")),
            Err(error) => return Err(invalid(&format!("node.id is not a number ({error})"))),
        };
        if !get("process.roles").is_some_and(|roles| roles.contains("controller")) {
            return Err(invalid("process.roles did not contain 'controller' in configuration file"));
        }
        let directory =
            get("metadata.log.dir").or_else(|| get("log.dirs").or(get("log.dir"))?.split(',').next());
        let directory =
            directory.ok_or_else(|| invalid("Neither metadata.log.dir nor log.dirs were found"))?;
        Ok(ControllerConfig { id, directory: directory.trim().into(), properties })
    }

    /// Whether the node is a broker too.
    pub fn is_combined(&self) -> bool {
        self.get("process.roles") != Some("controller")
    }

    /// Whether the file lists the voters. Otherwise they are chosen when the first controller is formatted (KIP-853).
    pub fn has_static_quorum(&self) -> bool {
        self.get("controller.quorum.voters").is_some()
    }

    /// The value of a setting, unless it is empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.properties.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// # Errors
    /// If the directory is not formatted.
    pub fn meta_properties(&self) -> Result<MetaProperties, Failure> {
        let unreadable = |why: String| {
            Failure::message(format!(
                "Unable to read meta.properties from {}: {why}",
                self.directory.display()
            ))
        };
        let bytes = std::fs::read(self.directory.join(meta_properties::FILE_NAME));
        meta_properties::decode(&bytes.map_err(|error| unreadable(error.to_string()))?)
            .map_err(|error| unreadable(error.to_string()))
    }

    /// The name, host and port that each of `controller.listener.names` advertises.
    ///
    /// # Errors
    /// If one has no valid entry in `advertised.listeners` or `listeners`.
    pub fn endpoints(&self) -> Result<Vec<(String, String, u16)>, Failure> {
        let names = self.get("controller.listener.names");
        let names = names.ok_or_else(|| invalid("controller.listener.names was not found"))?;
        let endpoint = |name: &str| {
            let name = name.trim().to_uppercase();
            let unknown = || {
                Failure::message(format!("Cannot find information about controller listener name: {name}"))
            };
            let (host, port) = self.address(&name).ok_or_else(unknown)?;
            Ok((name, host.to_owned(), port))
        };
        names.split(',').map(endpoint).collect()
    }

    fn address(&self, listener: &str) -> Option<(&str, u16)> {
        let lists = ["advertised.listeners", "listeners"].into_iter().filter_map(|key| self.get(key));
        let mut entries =
            lists.flat_map(|list| list.split(',')).filter_map(|entry| entry.trim().split_once("://"));
        let (host, port) =
            entries.find(|(name, _)| name.eq_ignore_ascii_case(listener))?.1.rsplit_once(':')?;
        Some((if host.is_empty() { "localhost" } else { host.trim_matches(['[', ']']) }, port.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> Result<ControllerConfig, String> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        let properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        ControllerConfig::new(properties).map_err(|failure| failure.text())
    }

    #[test]
    fn an_advertised_listener_wins_and_an_empty_host_is_localhost() {
        let config = config(
            "node.id=1 process.roles=controller log.dirs=/a,/b controller.listener.names=a,B \
             listeners=A://:1,B://:2 advertised.listeners=B://[::1]:3",
        )
        .unwrap();
        assert_eq!(config.directory, PathBuf::from("/a"));
        let expected = [("A".to_owned(), "localhost".to_owned(), 1), ("B".to_owned(), "::1".to_owned(), 3)];
        assert_eq!(config.endpoints().unwrap(), expected);
    }

    #[test]
    fn a_broker_configuration_is_rejected_as_a_controller_configuration() {
        let error = config("node.id=1 process.roles=broker log.dirs=/a").err().unwrap();
        assert!(error.contains("process.roles did not contain 'controller'"), "{error}");
    }
}
