//! `thalweg doctor`: checks the configuration and the machine of a broker, or whether Thalweg can replace the brokers of a cluster,
//! and names what to change.
//!
//! It writes a one-page file into each log directory (or its nearest existing ancestor), and a small object into the
//! store of tiered storage, removes both, and changes nothing else.

mod certificates;
mod cluster;
mod disk;
mod etcd;
mod feature_levels;
mod host;
mod links;
mod settings;
mod start;
mod store;
mod stored_listeners;

use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_config::tiered::TieredStorage;
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine_core::io::DriverChoice;
use thalweg_security::placeholder;
use thalweg_startup::{Configuration, Sources};

use crate::failure::Failure;
pub use crate::finding::Finding;
use crate::options::{HELP, Parsed, Spec, VERSION, text};
use crate::tool::Tool;
use crate::{broker_config, finding, log_dir_override, session};
pub(crate) use store::describe as describe_store;

pub const TOOL: Tool = Tool {
    name: "doctor",
    summary: "Checks whether a broker would start on this machine, or whether Thalweg can replace the brokers of a cluster.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text(
            "config",
            "server.properties",
            "The broker's properties file, which is checked as a start would check it.",
        ),
        broker_config::FROM_ENV,
        broker_config::OVERRIDE,
        text("log-dirs", "Directories", "A comma-separated list of log directories, instead of --config."),
        text(
            "bootstrap-server",
            "HOST:PORT",
            "Brokers of a running cluster, whose features, settings, topics and groups are checked.",
        ),
        session::COMMAND_CONFIG,
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    if options.has("command-config") {
        options.require(&["bootstrap-server"])?;
    }
    let mut findings = match (broker_config::sources(options)?, options.value("log-dirs")?) {
        (Some(mut sources), dirs) => {
            sources.overrides.extend(dirs.map(|dirs| format!("log.dirs={dirs}")));
            check_broker(&sources)
        }
        (None, Some(dirs)) => check_machine(DriverChoice::Auto, &split(dirs)),
        (None, None) if options.has("bootstrap-server") => Vec::new(),
        (None, None) => {
            return Err(Failure::usage(
                "Specify the broker's --config or its --log-dirs, or a cluster's --bootstrap-server.",
            ));
        }
    };
    if options.has("bootstrap-server") {
        findings.extend(cluster::check(&mut session::connect(options)?)?);
    }
    finding::report(&findings, out)
}

fn check_broker(sources: &Sources) -> Vec<Finding> {
    let configuration = match Configuration::load(sources, CONTROL_PLANES) {
        Ok(configuration) => configuration,
        Err(error) => return [vec![start::refusal(error)], check_machine(DriverChoice::Auto, &[])].concat(),
    };
    let config = &configuration.config;
    let (mut findings, is_unusable) = config.cluster.etcd_in_use().map(etcd::check).unwrap_or_default();
    findings.extend(check_log_dirs_in_use(sources, config));
    findings.extend(start::check(&configuration, !is_unusable));
    findings.extend(check_machine(config.io_driver, &config.log_dirs));
    if config.kernel_tls {
        findings.push(host::check_tls());
    }
    if config.tiered != TieredStorage::Off {
        findings.extend(store::check(config));
    }
    findings
}

/// The other checks say nothing about the data of a broker that overrides the log directories of its file.
fn check_log_dirs_in_use(sources: &Sources, config: &BrokerConfig) -> Option<Finding> {
    let names_dirs =
        sources.from_env || sources.overrides.iter().any(|it| it.trim_start().starts_with("log.dir"));
    let file = sources.file.as_ref().filter(|_| !names_dirs)?;
    // Kafka also locks the directory of its metadata log.
    let metadata_dir = config.properties.get("metadata.log.dir").map(|dir| dir.trim().into());
    let dirs = Vec::from_iter(config.log_dirs.iter().cloned().chain(metadata_dir));
    let remedy = "A start with that file alone would not serve that data. Set log.dirs in the file, or add the broker's --override \
                  or --from-env";
    log_dir_override::check(file, &dirs, remedy)
        .err()
        .map(|failure| Finding::Fault(failure.text().to_string()))
}

fn check_machine(driver: DriverChoice, dirs: &[PathBuf]) -> Vec<Finding> {
    let mut findings = host::check(driver, dirs);
    findings.extend(links::check(dirs));
    let other_disks = links::on_other_disks(dirs);
    let reachable = dirs.iter().filter(|dir| links::dangling(dir).is_none());
    findings.extend(reachable.chain(&other_disks).flat_map(|dir| disk::check(dir)));
    findings
}

/// The directories of `--log-dirs` or `--config`; None without either.
pub(crate) fn log_dirs(options: &Parsed) -> Result<Option<Vec<PathBuf>>, Failure> {
    match options.value("log-dirs")? {
        Some(dirs) => Ok(Some(split(dirs))),
        None => options.value("config")?.map(|file| configured_log_dirs(Path::new(file))).transpose(),
    }
}

fn split(dirs: &str) -> Vec<PathBuf> {
    dirs.split(',').map(str::trim).filter(|dir| !dir.is_empty()).map(PathBuf::from).collect()
}

/// The log directories of a broker's file. Other keys are not resolved, since the user may not have access to the broker's secrets.
fn configured_log_dirs(file: &Path) -> Result<Vec<PathBuf>, Failure> {
    const KEYS: [&str; 2] = ["log.dirs", "log.dir"];
    let failed = |error: &dyn std::fmt::Display| Failure::message(format!("{}: {error}", file.display()));
    let mut settings = crate::java::properties(file).map_err(|error| failed(&error))?;
    settings.retain(|key, _| KEYS.contains(&key.as_str()) || placeholder::is_key(key));
    placeholder::resolve(&mut settings).map_err(|error| failed(&error))?;
    let mut values = KEYS.iter().filter_map(|key| settings.get(*key)).map(|value| value.trim());
    values
        .find(|value| !value.is_empty())
        .map_or_else(|| broker_config::default_log_dirs(Some(file)), |dirs| Ok(split(dirs)))
}

/// Formats a byte count with a human-readable unit.
pub(crate) fn size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_formatted_with_a_suitable_unit() {
        let shown = [512, 1 << 20, 3 << 29, 5 << 40].map(size);
        assert_eq!(shown, ["512 B", "1.0 MiB", "1.5 GiB", "5.0 TiB"]);
    }

    #[test]
    fn log_directories_are_resolved_as_in_the_broker() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("server.properties");
        for (text, expected) in
            [("log.dirs=/a, /b\nlog.dir=/c\n", &["/a", "/b"][..]), ("log.dirs=\nlog.dir=/c\n", &["/c"])]
        {
            std::fs::write(&file, text).unwrap();
            let found = configured_log_dirs(&file).unwrap();
            assert_eq!(found, expected.iter().map(PathBuf::from).collect::<Vec<_>>());
        }
        assert!(configured_log_dirs(&dir.path().join("none")).is_err());
    }

    #[test]
    fn a_directory_that_works_has_no_fault_and_nothing_is_left_in_it() {
        let dir = tempfile::tempdir().unwrap();
        let findings = disk::check(dir.path());
        assert!(!findings.iter().any(|finding| matches!(finding, Finding::Fault(_))), "{findings:?}");
        assert!(findings.len() > 1 && std::fs::read_dir(dir.path()).unwrap().next().is_none());
        let findings = disk::check(Path::new("/proc/none/x"));
        assert!(matches!(findings.last(), Some(Finding::Fault(_))), "{findings:?}");
    }
}
