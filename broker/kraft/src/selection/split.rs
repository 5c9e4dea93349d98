//! The steps that split a combined node into Kafka's controller and a Thalweg broker, with this node's paths and listeners.
//!
//! Both keep the node's id and `meta.properties`. The controller accepts a broker with its own id; only Kafka's broker refuses that.

use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_engine_core::format::meta_properties;
use thalweg_metadata::METADATA_LOG;

const LISTENER_KEYS: [&str; 2] = ["listeners", "advertised.listeners"];

/// `metadata.log.dir`, if it is set.
pub(super) fn metadata_log_dir(config: &BrokerConfig) -> Option<PathBuf> {
    config.properties.get("metadata.log.dir").map(str::trim).filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

/// The steps as sentences for the operator, without the final full stop.
pub(super) fn steps(config: &BrokerConfig) -> String {
    let separate = metadata_log_dir(config);
    let Some(dir) = separate.iter().chain(&config.log_dirs).find(|dir| dir.join(METADATA_LOG).is_dir())
    else {
        return "Run each controller as a node of its own with kafka-controller-start.sh, and set process.roles=broker here".to_owned();
    };
    let (prepare, controller_dir) = separate_metadata_log(config, dir);
    let controller_dir = controller_dir.display();
    format!(
        "Nothing has been changed. To split this node into Kafka's controller and a Thalweg broker: (1) {prepare}. (2) In a copy of \
         the configuration, set `process.roles=controller` `log.dirs={controller_dir}` `metadata.log.dir={controller_dir}`{}. Start \
         Kafka with that copy. (3) In this configuration, keep node.id and set `process.roles=broker`{}. Start Thalweg again",
        listeners(config, true),
        listeners(config, false),
    )
}

/// The first step, and the controller's directory after it. `dir` is the current location of the metadata log.
fn separate_metadata_log(config: &BrokerConfig, dir: &Path) -> (String, PathBuf) {
    let is_shared = config.log_dirs.iter().any(|log_dir| log_dir == dir);
    let dir: PathBuf = std::path::absolute(dir).as_deref().unwrap_or(dir).components().collect();
    if !is_shared {
        return ("Stop Kafka on this node".to_owned(), dir);
    }
    let mut new = dir.clone().into_os_string();
    new.push("-controller");
    let new = PathBuf::from(new);
    let [log, identity, to] =
        [&dir.join(METADATA_LOG), &dir.join(meta_properties::FILE_NAME), &new].map(|path| quoted(path));
    (format!("With Kafka stopped, run `mkdir {to} && cp {identity} {to} && mv {log} {to}`"), new)
}

/// The listener settings of the controller or of the broker, as the rest of a sentence that sets keys.
fn listeners(config: &BrokerConfig, of_controller: bool) -> String {
    let names = config.properties.list("controller.listener.names");
    let is_controllers = |listener: &str| {
        let name = listener.split_once("://").map_or(listener, |(name, _)| name);
        names.iter().any(|controllers| controllers.eq_ignore_ascii_case(name))
    };
    let (mut set, mut removed) = (String::new(), String::new());
    for key in LISTENER_KEYS.into_iter().filter(|key| config.properties.get(key).is_some()) {
        let mut kept = config.properties.list(key);
        kept.retain(|listener| is_controllers(listener) == of_controller);
        match kept.is_empty() {
            true => removed += &format!(", and remove `{key}`"),
            false => set += &format!(" `{key}={}`", kept.join(",")),
        }
    }
    set + &removed
}

/// Quotes `path` as one shell word.
fn quoted(path: &Path) -> String {
    shlex::Quoter::new().allow_nul(true).join([&*path.to_string_lossy()]).expect("only NUL can be refused")
}
