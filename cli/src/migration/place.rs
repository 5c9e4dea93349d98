//! Where a broker's file and its log directories say that the metadata is.

use std::collections::BTreeSet;
use std::fmt;

use thalweg_config::{BrokerConfig, resolve_file};
use thalweg_controller::tools::store_address;
use thalweg_startup::Sources;

use super::about;
use super::store::Store;
use crate::backup::standalone;
use crate::controller_config::ControllerConfig;
use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;

pub(super) enum Place {
    Standalone,
    Store(Box<Store>),
    /// With the controller whose directory is on this machine, if the command names one.
    Kraft(Option<Controller>),
}

pub(super) struct Controller {
    pub config: ControllerConfig,
    pub file: String,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Standalone => f.write_str("a standalone broker"),
            Place::Store(store) => store.fmt(f),
            Place::Kraft(_) => f.write_str("KRaft"),
        }
    }
}

impl Place {
    /// The source and the target.
    pub(super) fn pair(
        from: &BrokerConfig,
        to: &BrokerConfig,
        options: &Parsed,
    ) -> Result<(Place, Place), Failure> {
        let dirs = |config: &BrokerConfig| {
            BTreeSet::from_iter(config.log_dirs.iter().map(|dir| dir.canonicalize().unwrap_or(dir.clone())))
        };
        if dirs(from) != dirs(to) {
            return Err(Failure::message(
                "The records stay where they are, so give both files the same log.dirs.",
            ));
        }
        let (mut source, target) = (Place::named(from, options, "from")?, Place::named(to, options, "to")?);
        // A broker ignores zookeeper.connect and the controller's role once it has a metadata log of its own.
        let is_optional = from.cluster.mode == "auto" && from.cluster.etcd.is_none() && !is_only_broker(from);
        if is_optional && !matches!(target, Place::Standalone) && standalone::is_in(&from.log_dirs) {
            source = Place::Standalone;
        }
        let has_controller = options.has("controller-config");
        let mistake = match (&source, &target, options.has("bootstrap-controller")) {
            (_, Place::Kraft(None), false) => {
                "Add --controller-config to write a new controller, or --bootstrap-controller to finish."
            }
            (_, Place::Standalone | Place::Store(_) | Place::Kraft(Some(_)), true) => {
                "--bootstrap-controller needs process.roles=broker in --to."
            }
            _ if has_controller && !is_only_broker(from) && !is_only_broker(to) => {
                "--controller-config needs process.roles=broker in --from or --to."
            }
            _ => return Ok((source, target)),
        };
        Err(Failure::usage(mistake))
    }

    fn named(config: &BrokerConfig, options: &Parsed, option: &'static str) -> Result<Place, Failure> {
        if is_only_broker(config) {
            return Ok(Place::Kraft(controller(options)?));
        }
        if !config.is_kraft_node || config.cluster.mode != "auto" {
            return Ok(Place::store(config)?.unwrap_or(Place::Standalone));
        }
        let mut properties =
            Vec::from_iter(config.log_dirs.first().and_then(|dir| Some(("log.dirs", dir.to_str()?))));
        properties.extend(config.properties.iter());
        let config = ControllerConfig::new(
            properties.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
        )?;
        Ok(Place::Kraft(Some(Controller {
            config,
            file: options.value(option)?.unwrap_or_default().to_owned(),
        })))
    }

    pub(super) fn store(config: &BrokerConfig) -> Result<Option<Place>, Failure> {
        let address = store_address(config).map_err(|error| Failure::message(error.to_string()))?;
        Ok(address.map(|address| Place::Store(Box::new(Store { address, config: config.cluster.clone() }))))
    }

    /// Whether the place can have only one broker, whose directories are on this machine.
    pub(super) fn is_single(&self) -> bool {
        matches!(self, Place::Standalone) || matches!(self, Place::Kraft(Some(it)) if it.config.is_combined())
    }

    /// Whether a broker with this file may be Kafka.
    pub(super) fn may_run_kafka(&self, file: &BrokerConfig) -> bool {
        match self {
            Place::Standalone => false,
            Place::Store(store) => store.address.kind().admits_kafka && file.cluster.mode != "zookeeper",
            Place::Kraft(_) => true,
        }
    }
}

pub(super) fn is_only_broker(config: &BrokerConfig) -> bool {
    config.properties.list("process.roles") == ["broker"] && config.cluster.mode != "standalone"
}

/// The controller of `--controller-config`.
fn controller(options: &Parsed) -> Result<Option<Controller>, Failure> {
    let Some(file) = options.value("controller-config")? else { return Ok(None) };
    let config = ControllerConfig::new(java::properties(file).map_err(|error| about(file, error))?)?;
    if config.is_combined() {
        return Err(about(file, "the controller is also a broker. Set process.roles=controller"));
    }
    Ok(Some(Controller { config, file: file.to_owned() }))
}

/// No control plane checks the settings, since the file may be Kafka's, or half-way between two of them.
pub(super) fn settings(sources: &Sources) -> Result<BrokerConfig, Failure> {
    let (properties, _) = sources.properties().map_err(|error| Failure::message(error.to_string()))?;
    Ok(resolve_file(properties, 1).map_err(|error| about(sources.name(), error))?.0)
}
