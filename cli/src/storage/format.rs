//! `format`: writes `meta.properties` into the log directories that have none. Everything is validated before the first write.

use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_config::bounds::CLUSTER_ID_BYTES_MAX;
use thalweg_config::{BrokerConfig, initial_users};
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine::format::meta_properties::{self, FILE_NAME, MetaProperties, MetaVersion};
use thalweg_engine::format::topic_id;
use thalweg_lifecycle::{FormatItem, check_format};
use uuid::Uuid;

use super::{directory, options, random_id, scram, version};
use crate::failure::Failure;
use crate::options::Parsed;

const VOTERS: &str = "controller.quorum.voters";

/// What a command line asks for.
struct Plan {
    /// Without a directory id.
    identity: MetaProperties,
    /// That of the first directory, if the node is a voter of a dynamic quorum in Kafka's terms.
    voter_directory: Option<Uuid>,
    /// The content of [`initial_users::FILE_NAME`]; empty without users.
    users: String,
}

pub(super) fn run(options: &Parsed, config: &BrokerConfig, out: &mut dyn Write) -> Result<(), Failure> {
    let release = options.value("release-version")?;
    let (version, mut plan) = (version::find(release)?, Plan::of(options, config)?);
    let empty = unformatted(config, &plan.identity, options.has("ignore-formatted"))?;
    empty.iter().try_for_each(|dir| check_no_users(dir))?;
    // A broker that has run may have revoked these users since.
    if !plan.users.is_empty() && empty.len() < config.log_dirs.len() {
        plan.users.clear();
        writeln!(
            out,
            "Skipping --add-scram, since a log directory is already formatted. Add users with kafka-configs.sh."
        )?;
    }
    if empty.is_empty() {
        return Ok(writeln!(out, "All of the log directories are already formatted.")?);
    }
    // The metadata log is created in the first directory.
    let is_first = |dir: &PathBuf| config.log_dirs.first() == Some(dir);
    if release.is_some() {
        tell!("--release-version has no effect: Thalweg has no metadata versions.");
    }
    for dir in &empty {
        let kind = match (is_first(dir), plan.voter_directory) {
            (false, _) => "data",
            (true, None) => "metadata",
            (true, Some(_)) => "dynamic metadata voter",
        };
        writeln!(out, "Formatting {kind} directory {} with metadata.version {version}.", dir.display())?;
        plan.write(dir, is_first(dir)).map_err(|error| {
            Failure::message(format!("Error while formatting {}: {error}", dir.display()))
        })?;
    }
    Ok(())
}

impl Plan {
    fn of(options: &Parsed, config: &BrokerConfig) -> Result<Plan, Failure> {
        if options.has("feature") {
            return Err(Failure::message(
                "--feature is not supported: Thalweg has no feature levels. Remove it.",
            ));
        }
        if !options::scram_arguments(options).is_empty() {
            check_format(CONTROL_PLANES, config, FormatItem::InitialUsers).map_err(Failure::message)?;
        }
        let identity = identity(options.value("cluster-id")?.unwrap_or_default(), config)?;
        let users = options::scram_arguments(options).into_iter().map(scram::parse);
        let users = initial_users::encode(&users.collect::<Result<Vec<_>, _>>()?);
        Ok(Plan { voter_directory: voter_directory(options, config)?, identity, users })
    }

    /// `meta.properties` comes last, so that a directory never counts as formatted without its users.
    fn write(&self, dir: &Path, is_first: bool) -> std::io::Result<()> {
        directory::create(dir)?;
        if is_first && !self.users.is_empty() {
            directory::write_new(dir, initial_users::FILE_NAME, self.users.as_bytes(), 0o600)
                .map_err(|error| std::io::Error::other(format!("{}: {error}", initial_users::FILE_NAME)))?;
        }
        let id = self.voter_directory.filter(|_| is_first).unwrap_or_else(random_id);
        let directory_id = (self.identity.version == MetaVersion::KRaft).then_some(id);
        let content = meta_properties::encode(&MetaProperties { directory_id, ..self.identity.clone() });
        directory::write_new(dir, FILE_NAME, &content, 0o666)
    }
}

fn is_set(config: &BrokerConfig, key: &str) -> bool {
    config.properties.get(key).is_some_and(|value| !value.trim().is_empty())
}

fn is_kraft(config: &BrokerConfig) -> bool {
    is_set(config, "process.roles")
}

/// An interrupted run may have left its users in a directory that is not formatted. They need not be the ones that are wanted now.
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

/// Without `process.roles`, it is what the broker would write itself, which Kafka with ZooKeeper can read too.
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
    let version = if is_kraft(config) { MetaVersion::KRaft } else { MetaVersion::ZooKeeper };
    Ok(MetaProperties {
        version,
        cluster_id: Some(id.to_owned()),
        node_id: Some(node_id),
        directory_id: None,
    })
}

/// Validates the options about the quorum, which can only be this node.
fn voter_directory(options: &Parsed, config: &BrokerConfig) -> Result<Option<Uuid>, Failure> {
    let choices = ["standalone", "no-initial-controllers", "initial-controllers"];
    let given: Vec<&str> = choices.into_iter().filter(|name| options.has(name)).collect();
    match given[..] {
        [one, other, ..] => Err(Failure::message(format!(
            "kafka-storage: error: argument --{other}: not allowed with argument --{one}"
        ))),
        [] if is_kraft(config) && !is_set(config, VOTERS) => Err(Failure::message(format!(
            "Because {VOTERS} is not set on this controller, you must specify one of the following: --standalone, \
             --initial-controllers, or --no-initial-controllers."
        ))),
        [] | ["no-initial-controllers"] => Ok(None),
        [_] if is_set(config, VOTERS) => Err(Failure::message(format!(
            "You cannot specify {VOTERS} and format the node with --initial-controllers or --standalone. Remove one of the two."
        ))),
        [_] => match options.value("initial-controllers")? {
            Some(controllers) => own_directory(controllers, config).map(Some),
            None => Ok(Some(random_id())),
        },
    }
}

/// The directory id of `ID@HOST:PORT:DIRECTORY_ID`.
fn own_directory(controllers: &str, config: &BrokerConfig) -> Result<Uuid, Failure> {
    let (id, address) = controllers.trim().split_once('@').unwrap_or_default();
    let is_own = !address.contains(',') && id.parse().ok() == config.broker_id;
    let directory = address.rsplit_once(':').and_then(|(_, directory)| topic_id::parse(directory).ok());
    directory.filter(|_| is_own).ok_or_else(|| {
        Failure::message(
            "--initial-controllers must name only this node, as ID@HOST:PORT:DIRECTORY_ID. KRaft clusters are not supported; for a \
             cluster, set zookeeper.connect.",
        )
    })
}

/// The directories to format, sorted.
///
/// # Errors
/// If one cannot be read or belongs to another broker, or is formatted and that is not to be ignored.
fn unformatted(
    config: &BrokerConfig,
    wanted: &MetaProperties,
    ignores_formatted: bool,
) -> Result<Vec<PathBuf>, Failure> {
    let (mut empty, mut formatted) = (Vec::new(), None);
    for dir in &config.log_dirs {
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
