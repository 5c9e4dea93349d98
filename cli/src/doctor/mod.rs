//! `thalweg doctor`: checks the machine of a broker, or whether Thalweg can replace the brokers of a cluster,
//! and names what to change.
//!
//! It writes a one-page file into each log directory (or its nearest existing ancestor), and a small object into the
//! store of tiered storage, removes both, and changes nothing else.

mod cluster;
mod disk;
mod feature_levels;
mod host;
mod links;
mod settings;
mod store;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_engine::io::DriverChoice;
use thalweg_security::placeholder;

use crate::failure::Failure;
pub use crate::finding::Finding;
use crate::options::{HELP, Parsed, Spec, VERSION, text};
use crate::tool::Tool;
use crate::{finding, session};
pub(crate) use store::describe as describe_store;

pub const TOOL: Tool = Tool {
    name: "doctor",
    summary: "Checks a machine for a Thalweg broker, or whether Thalweg can replace the brokers of a cluster.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text(
            "config",
            "server.properties",
            "The broker's properties file, from which the log directories and the store of tiered storage are read.",
        ),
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
    let mut findings = Vec::new();
    if options.has("config") || options.has("log-dirs") || !options.has("bootstrap-server") {
        findings.extend(check_machine(options)?);
    }
    if options.has("bootstrap-server") {
        findings.extend(cluster::check(&mut session::connect(options)?)?);
    }
    finding::report(&findings, out)
}

fn check_machine(options: &Parsed) -> Result<Vec<Finding>, Failure> {
    let config = options.value("config")?.map(|file| Config::read(Path::new(file))).transpose()?;
    let dirs = match (options.value("log-dirs")?, &config) {
        (Some(dirs), _) => split(dirs),
        (None, Some(config)) => config.log_dirs(),
        (None, None) => {
            return Err(Failure::usage(
                "Specify the broker's --config or its --log-dirs, or a cluster's --bootstrap-server.",
            ));
        }
    };
    let driver = config.as_ref().map_or(Ok(DriverChoice::Auto), Config::driver)?;
    let mut findings = host::check(driver, &dirs);
    if config.as_ref().is_some_and(|config| config.value("tls.kernel.enable") == Some("true")) {
        findings.push(host::check_tls());
    }
    findings.extend(links::check(&dirs));
    let other_disks = links::on_other_disks(&dirs);
    let reachable = dirs.iter().filter(|dir| links::dangling(dir).is_none());
    findings.extend(reachable.chain(&other_disks).flat_map(|dir| disk::check(dir)));
    let is_tiered =
        |config: &Config| config.value(TIERED).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if let Some(file) = options.value("config")?.filter(|_| config.as_ref().is_some_and(is_tiered)) {
        findings.extend(store::check(&crate::storage::read_config(Path::new(file))?));
    }
    Ok(findings)
}

/// The directories of `--log-dirs` or `--config`; None without either.
pub(crate) fn log_dirs(options: &Parsed) -> Result<Option<Vec<PathBuf>>, Failure> {
    match options.value("log-dirs")? {
        Some(dirs) => Ok(Some(split(dirs))),
        None => {
            options.value("config")?.map(|file| Ok(Config::read(Path::new(file))?.log_dirs())).transpose()
        }
    }
}

fn split(dirs: &str) -> Vec<PathBuf> {
    dirs.split(',').map(str::trim).filter(|dir| !dir.is_empty()).map(PathBuf::from).collect()
}

const TIERED: &str = "remote.log.storage.system.enable";

/// The keys that the checks depend on.
const KEYS: [&str; 5] = ["io.driver", "log.dirs", "log.dir", "tls.kernel.enable", TIERED];

/// A broker's settings, read as the broker reads them.
struct Config(BTreeMap<String, String>);

impl Config {
    fn read(file: &Path) -> Result<Config, Failure> {
        let failed = |error: &dyn std::fmt::Display| Failure::message(format!("{}: {error}", file.display()));
        let mut settings = crate::java::properties(file).map_err(|error| failed(&error))?;
        // Resolve only the keys that the checks need, since the user may not have access to the broker's secrets.
        settings.retain(|key, _| KEYS.contains(&key.as_str()) || placeholder::is_key(key));
        placeholder::resolve(&mut settings).map_err(|error| failed(&error))?;
        Ok(Config(settings))
    }

    fn value(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn driver(&self) -> Result<DriverChoice, Failure> {
        DriverChoice::from_name(self.value("io.driver").unwrap_or("auto"))
            .ok_or_else(|| Failure::message("io.driver must be one of: auto, uring, epoll"))
    }

    fn log_dirs(&self) -> Vec<PathBuf> {
        split(self.value("log.dirs").or(self.value("log.dir")).unwrap_or("/tmp/kafka-logs"))
    }
}

/// Formats a byte count with a human-readable unit.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    let step = (1..4).rev().find(|step| bytes >> (10 * (step + 1)) > 0).unwrap_or(0);
    format!("{:.1} {}", bytes as f64 / (1_u64 << (10 * (step + 1))) as f64, UNITS[step])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_formatted_with_a_suitable_unit() {
        let shown = [512, 1 << 20, 3 << 29, 5 << 40].map(size);
        assert_eq!(shown, ["0.5 KiB", "1.0 MiB", "1.5 GiB", "5.0 TiB"]);
    }

    #[test]
    fn log_directories_are_resolved_as_in_the_broker() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("server.properties");
        for (text, expected) in [
            ("log.dirs=/a, /b\nlog.dir=/c\n", &["/a", "/b"][..]),
            ("log.dirs=\nlog.dir=/c\n", &["/c"]),
            ("broker.id=1\n", &["/tmp/kafka-logs"]),
        ] {
            std::fs::write(&file, text).unwrap();
            let found = Config::read(&file).unwrap().log_dirs();
            assert_eq!(found, expected.iter().map(PathBuf::from).collect::<Vec<_>>());
        }
        assert!(Config::read(&dir.path().join("none")).is_err());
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
