//! `format`: writes `meta.properties` into the log directories that have none. Everything is validated before the first write.

use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_config::bounds::CLUSTER_ID_BYTES_MAX;
use thalweg_config::{BrokerConfig, initial_users};
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine_core::format::meta_properties::{self, FILE_NAME, MetaProperties, MetaVersion};
use thalweg_engine_core::io::privacy::FILE_MODE;
use thalweg_lifecycle::{FormatItem, check_format};

use super::node::{self, Node};
use super::quorum::MetadataDirectory;
use super::{directory, random_id, scram, version};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::secret_file;

/// The validated arguments of `format`.
struct Plan {
    /// The `meta.properties` to write, still without a directory id.
    identity: MetaProperties,
    metadata_directory: MetadataDirectory,
    /// The content of [`initial_users::FILE_NAME`]; empty without users.
    users: String,
}

pub(super) fn run(options: &Parsed, config: &BrokerConfig, out: &mut dyn Write) -> Result<(), Failure> {
    let version = version::find(options.value("release-version")?, options.values("feature"))?;
    let (mut plan, dirs) = (Plan::of(options, config)?, node::directories(config));
    let empty = unformatted(&dirs, &plan.identity, options.has("ignore-formatted")).inspect_err(|_| {
        if !plan.users.is_empty() {
            tell!(
                "To add a user to a broker that has already run, stop it, and use kafka-storage.sh set-scram."
            );
        }
    })?;
    empty.iter().try_for_each(|dir| check_no_users(dir))?;
    // Do not add users if some directories are already formatted: a broker that has run may have revoked them since.
    if !plan.users.is_empty() && empty.len() < dirs.len() {
        plan.users.clear();
        writeln!(
            out,
            "Skipping --add-scram, since a log directory is already formatted. Add users with kafka-configs.sh, or without a \
             login with kafka-storage.sh set-scram."
        )?;
    }
    if empty.is_empty() {
        return Ok(writeln!(out, "All of the log directories are already formatted.")?);
    }
    warn_of_options_without_effect(options, config);
    for dir in &empty {
        let is_first = dirs.first() == Some(dir);
        let kind = if is_first { plan.metadata_directory.description() } else { "data" };
        writeln!(out, "Formatting {kind} directory {} with metadata.version {version}.", dir.display())?;
        plan.write(dir, is_first).map_err(|error| {
            Failure::message(format!("Error while formatting {}: {error}", dir.display()))
        })?;
    }
    Ok(())
}

/// Warns about controller options. Kafka accepts them for a broker too, so scripts pass the same options to all nodes.
fn warn_of_options_without_effect(options: &Parsed, config: &BrokerConfig) {
    for name in ["release-version", "feature", "add-scram", "add-scram-file"]
        .into_iter()
        .filter(|name| options.has(name))
    {
        match Node::of(config) {
            Node::Broker => {
                tell!("--{name} has no effect on a broker. Pass it when you format the controllers.")
            }
            _ if name == "release-version" => {
                tell!("--{name} has no effect: a standalone broker has no metadata version.")
            }
            _ => (),
        }
    }
}

impl Plan {
    fn of(options: &Parsed, config: &BrokerConfig) -> Result<Plan, Failure> {
        let is_broker = Node::of(config) == Node::Broker;
        if options.has("feature") && !is_broker {
            return Err(Failure::message(
                "--feature is not supported: a standalone broker has no feature levels. Remove it.",
            ));
        }
        let in_file = secret_file::lines(options, "add-scram-file")?;
        if options.has("add-scram") || !in_file.is_empty() {
            check_format(CONTROL_PLANES, config, FormatItem::InitialUsers).map_err(Failure::message)?;
        }
        let identity = identity(options.value("cluster-id")?.unwrap_or_default(), config)?;
        let users = options.values("add-scram").iter().chain(&in_file).map(|argument| scram::parse(argument));
        let users = users.collect::<Result<Vec<_>, _>>()?;
        let users = if is_broker { String::new() } else { initial_users::encode(&users) };
        Ok(Plan { metadata_directory: MetadataDirectory::of(options, config)?, identity, users })
    }

    /// Formats one directory. `meta.properties` is written last, so that a directory never counts as
    /// formatted without its users.
    fn write(&self, dir: &Path, is_first: bool) -> std::io::Result<()> {
        directory::create(dir)?;
        if is_first && !self.users.is_empty() {
            directory::write_new(dir, initial_users::FILE_NAME, self.users.as_bytes(), 0o600)
                .map_err(|error| std::io::Error::other(format!("{}: {error}", initial_users::FILE_NAME)))?;
        }
        let id = match self.metadata_directory {
            MetadataDirectory::Voter(id) if is_first => id,
            _ => random_id(),
        };
        let directory_id = (self.identity.version == MetaVersion::KRaft).then_some(id);
        let content = meta_properties::encode(&MetaProperties { directory_id, ..self.identity.clone() });
        directory::write_new(dir, FILE_NAME, &content, FILE_MODE)
    }
}

/// Rejects an unformatted directory with the users file of an interrupted run, since those may not be the
/// users that are wanted now.
fn check_no_users(dir: &Path) -> Result<(), Failure> {
    let path = dir.join(initial_users::FILE_NAME);
    if path.symlink_metadata().is_ok() {
        return Err(Failure::message(format!(
            "{} holds the users of a format that was interrupted. Remove that file, and format again.",
            path.display()
        )));
    }
    Ok(())
}

/// The `meta.properties` to write. Without `process.roles`, it is what the broker would write itself, which
/// Kafka in ZooKeeper mode can read too.
fn identity(cluster_id: &str, config: &BrokerConfig) -> Result<MetaProperties, Failure> {
    check_format(CONTROL_PLANES, config, FormatItem::ClusterId).map_err(Failure::message)?;
    let id = cluster_id.trim();
    if id.is_empty() || id.len() > CLUSTER_ID_BYTES_MAX || id.contains(char::is_control) {
        return Err(Failure::message(format!(
            "A cluster id is one line of 1 to {CLUSTER_ID_BYTES_MAX} bytes. kafka-storage.sh random-uuid prints one."
        )));
    }
    let node_id = config
        .broker_id
        .ok_or_else(|| Failure::message("The configuration must set node.id or broker.id."))?;
    let version =
        if Node::of(config) == Node::WithoutRoles { MetaVersion::ZooKeeper } else { MetaVersion::KRaft };
    Ok(MetaProperties {
        version,
        cluster_id: Some(id.to_owned()),
        node_id: Some(node_id),
        directory_id: None,
    })
}

/// The directories to format, sorted.
///
/// # Errors
/// If a directory cannot be read or belongs to another broker, or is already formatted and
/// `--ignore-formatted` is not given.
fn unformatted(
    dirs: &[PathBuf],
    wanted: &MetaProperties,
    ignores_formatted: bool,
) -> Result<Vec<PathBuf>, Failure> {
    let (mut empty, mut formatted) = (Vec::new(), None);
    for dir in dirs {
        match directory::read(dir).map_err(Failure::message)? {
            None => empty.push(dir.clone()),
            Some(stored) => {
                check_same(&dir.join(FILE_NAME), &stored, wanted)?;
                formatted.get_or_insert(dir);
            }
        }
    }
    if let Some(dir) = formatted.filter(|_| !ignores_formatted) {
        return Err(Failure::message(format!(
            "Log directory {} is already formatted. Use --ignore-formatted to ignore this directory and format the others.",
            dir.display()
        )));
    }
    empty.sort();
    Ok(empty)
}

fn check_same(path: &Path, stored: &MetaProperties, wanted: &MetaProperties) -> Result<(), Failure> {
    let path = path.display();
    if let Some((read, expected)) = stored.cluster_id.as_ref().zip(wanted.cluster_id.as_ref())
        && read != expected
    {
        return Err(Failure::message(format!(
            "Invalid cluster.id in: {path}. Expected {expected}, but read {read}"
        )));
    }
    if let Some((read, expected)) = stored.node_id.zip(wanted.node_id)
        && read != expected
    {
        return Err(Failure::message(format!(
            "Stored node id {read} doesn't match previous node id {expected} in {path}. If the data was moved, set node.id={read}; for \
             a new node, use empty log.dirs."
        )));
    }
    Ok(())
}
