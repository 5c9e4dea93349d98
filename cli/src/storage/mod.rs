//! `kafka-storage.sh`, as in Kafka 4.4.0: generates a cluster id, and formats and describes log directories.
//!
//! A broker of a KRaft cluster needs formatted directories. Any other formats them itself, and uses this tool only to choose the cluster
//! id or to set a SCRAM password. It never replaces or deletes a broker's files. Deliberately omitted: the bootstrap metadata of a
//! controller, `version-mapping` and `feature-dependencies`.

mod directory;
mod format;
mod info;
mod node;
mod options;
mod quorum;
mod scram;
mod set_scram;
#[cfg(test)]
mod tests;
mod version;

use std::io::Write;
use std::path::Path;

use thalweg_config::{BrokerConfig, Properties};
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine_core::format::topic_id;
use thalweg_lifecycle::configure;
use uuid::Uuid;

use crate::failure::Failure;
use crate::options::Parsed;
use crate::tool::Tool;

pub use options::{COMMANDS, parse};

pub const TOOL: Tool = Tool {
    name: "storage",
    summary: "This tool generates a cluster id, and formats and describes log directories.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    match options.rest.first().map(String::as_str) {
        Some("random-uuid") => Ok(writeln!(out, "{}", topic_id::format(random_id()))?),
        Some("format") => format::run(options, &config(options)?, out),
        Some("set-scram") => set_scram::run(options, &config(options)?, out),
        Some("info") => info::run(&config(options)?, out),
        other => panic!("the command line was read, and {other:?} is no command"),
    }
}

/// A random id whose text never begins with a dash, which a command line would treat as an option.
pub(crate) fn random_id() -> Uuid {
    loop {
        if let Some(id) = topic_id::from_random(Uuid::new_v4().into_bytes()) {
            return id;
        }
    }
}

/// The configuration of `--config`, validated as the broker does.
fn config(options: &Parsed) -> Result<BrokerConfig, Failure> {
    read_config(Path::new(options.value("config")?.unwrap_or_default()))
}

/// Reads a broker's properties file, and validates it as the broker does.
pub(crate) fn read_config(file: &Path) -> Result<BrokerConfig, Failure> {
    let properties = Properties::load(file).map_err(|error| Failure::message(error.to_string()))?;
    let resolved = configure(CONTROL_PLANES, properties, 1)
        .map_err(|error| Failure::message(format!("{}: {error}", file.display())))?;
    Ok(resolved.0)
}
