//! `thalweg migrate`: moves the metadata of stopped brokers between a standalone broker's log, ZooKeeper, etcd and KRaft controllers.
//!
//! ```text
//! standalone, store, kraft -> plan -> standalone, store, kraft (conversion, bootstrap)
//!         readers          one Export        writers
//!
//! plan: adapts (topic_defaults, kafka_versions) and checks (continuity, creation, start, admission)
//!
//! transfer: stage the target -> verify it -> retire the source (the commit point) -> activate the target
//! ```
//!
//! Invariants: nothing is written while a broker runs, or after a fault. No secret is printed.

mod admission;
mod bootstrap;
mod continuity;
mod conversion;
pub(crate) mod creation;
mod kafka_versions;
mod kraft;
mod new_settings;
mod place;
mod plan;
mod readiness;
mod standalone;
mod start;
mod store;
#[cfg(test)]
mod tests;
mod topic_defaults;
mod transfer;
mod verification;

use std::io::Write;

use thalweg_startup::Sources;

use self::place::Place;
use self::transfer::Migration;
use crate::failure::Failure;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, text};
use crate::tool::Tool;
use crate::{broker_config, finding};

pub const TOOL: Tool = Tool {
    name: "migrate",
    summary: "Moves topics, settings, ACLs and users between a standalone broker, etcd, ZooKeeper and KRaft. Without --execute, it only shows its plan, also while the brokers run.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text("from", "FILE", "REQUIRED: the properties file with which a broker has run so far."),
        text(
            "to",
            "FILE",
            "The file with which that broker will run, on the same log.dirs. REQUIRED without --to-override.",
        ),
        text(
            "to-override",
            "property=value",
            "A setting that only the new broker has, by its name in server.properties. May be repeated.",
        ),
        flag("execute", "Move the metadata. All brokers must be stopped. Repeat it after an interruption."),
        flag(
            "from-env",
            "Add the KAFKA_* variables to both files, as a broker with --from-env does. A store that --to names wins.",
        ),
        text("override", "property=value", "Add a setting to both files. May be repeated."),
        text(
            "controller-config",
            "FILE",
            "The file of a stopped KRaft controller on this machine, to read or to write.",
        ),
        text(
            "bootstrap-controller",
            "HOST:PORT",
            "The new KRaft controllers once they run, to verify them and finish.",
        ),
        text("command-config", "FILE", "A client properties file for --bootstrap-controller."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    options.require(&["from", if options.has("to-override") { "to-override" } else { "to" }])?;
    options.exclude("controller-config", &["bootstrap-controller"])?;
    if options.has("command-config") {
        options.require(&["bootstrap-controller"])?;
    }
    broker_config::report_variables_beside(options, "from");
    let sources = |name| -> Result<Sources, Failure> {
        let (file, overrides) = (options.value(name)?.map(Into::into), options.values("override").to_vec());
        Ok(Sources { file, from_env: options.has("from-env"), overrides })
    };
    let (old, new) = (sources("from")?, sources(if options.has("to") { "to" } else { "from" })?);
    let from = place::settings(&old)?;
    if let Some(file) = old.file.as_ref().filter(|_| !old.from_env && old.overrides.is_empty()) {
        // Kafka also locks the directory of its metadata log.
        let metadata_dir = from.properties.get("metadata.log.dir").map(|dir| dir.trim().into());
        let dirs = Vec::from_iter(from.log_dirs.iter().cloned().chain(metadata_dir));
        crate::log_dir_override::check(file, &dirs, "Add the broker's --override or --from-env.")?;
    }
    let (to, advice) = new_settings::load(&old, &new, options.values("to-override"))?;
    finding::report(&advice, out)?;
    let (source, target) = Place::pair(&from, &to, options)?;
    Migration::open(options, (&from, source), (&to, target))?.run(out)
}

fn about(subject: impl std::fmt::Display, error: impl std::fmt::Display) -> Failure {
    Failure::message(format!("{subject}: {error}"))
}
