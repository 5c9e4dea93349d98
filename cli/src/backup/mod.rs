//! `thalweg backup` and [`thalweg restore`](restore).
//!
//! ```text
//! running broker -> cut (running) --\
//!                                    Source: open segments -> partition: reused parts, and new data
//!                                    -> destination
//! stopped broker, backup (stopped) -/
//! ```
//!
//! A *cut* is a consistent point-in-time state of the partitions: their offsets, segment sizes and producer
//! state. Only the `.log` files of the source are copied. Their indexes are built during the copy, and all
//! other files are generated from the cut.
//!
//! Invariants: the source is never changed. A backup file is immutable once it has its final name, so backups
//! may share files through hard links. A new backup replaces the previous one with a single rename, and only if
//! [a restore accepts it](contents) and [no record is lost](loss). [Deleted topics](deleted) are kept beside it.

mod arguments;
mod backup_lock;
mod batches;
pub mod claim;
pub(crate) mod completeness;
mod contents;
mod copier;
mod deleted;
mod destination;
mod files;
pub(crate) mod handover;
mod last_batch;
mod library;
mod lineage;
mod log_dir;
mod loss;
mod manifest;
mod partition;
mod read_only;
pub mod recover;
pub mod restore;
mod room;
mod running;
pub mod scanner;
mod segment;
mod segment_file;
mod source;
pub(crate) mod standalone;
mod status;
mod stopped;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_lifecycle::backup::topic_defaults;

use crate::broker_config::{FROM_ENV, OVERRIDE};
use crate::doctor::{self, size};
use crate::failure::Failure;
use crate::options::argparse::Outcome;
use crate::options::{HELP, Opt, Parsed, Spec, VERSION, flag, text};
use crate::tool::Tool;
use copier::Copier;
use destination::Destination;
use files::Access;
use log_dir::LogDirs;
use read_only::WorkingCopy;
use source::Source;
use status::Status;

type Result<T> = std::result::Result<T, Failure>;

pub const TOOL: Tool = Tool {
    name: "backup",
    summary: "Copies the data of a running or stopped broker to a directory, or updates such a backup.",
    on_nothing: None,
    spec: &SPEC,
    run: |options, out| run(options, out).map_err(status::for_usage),
};

const CONFIG: Opt = text(
    "config",
    "server.properties",
    "The broker's properties file, from which the log directories are read.",
);
const LOG_DIRS: Opt =
    text("log-dirs", "Directories", "All log directories, comma-separated, instead of --config.");
const THROTTLE: Opt = text(
    "throttle",
    "Bytes",
    "The most that is copied per second, such as 500K, 20M or 1G. No limit by default.",
);
const IGNORE_DAMAGE: Opt =
    flag("ignore-damage", "Copy damaged batches as they are, and leave out partitions that are offline.");

const SPEC: Spec = Spec {
    options: &[
        CONFIG,
        FROM_ENV,
        OVERRIDE,
        LOG_DIRS,
        text("to", "Directory", "REQUIRED: a new or empty directory, or an earlier backup of this broker."),
        THROTTLE,
        IGNORE_DAMAGE,
        flag(
            "overwrite",
            "Replace an earlier backup even if it has records that the broker lacks, or a broker has run on it.",
        ),
        flag("quiet", "Print only errors, damage, and the deleted topics that are kept."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

pub(crate) fn parse(arguments: &[String]) -> Result<Outcome> {
    status::parse(&TOOL, arguments)
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<()> {
    arguments::check(&SPEC, options)?;
    let (dirs, to) = paths(options, "to")?;
    let mut copier = copier(options)?;
    let dirs = LogDirs::open(&dirs)?;
    let destination = Destination::open(&to, &dirs, options.has("overwrite"))?;
    let create_copy = || WorkingCopy::create(destination.working_copy(), Access::at(&dirs.dirs[0])?);
    let working_copy = read_only::needs_copy(&dirs).then(create_copy).transpose()?;
    let mut source = match &working_copy {
        Some(copy) => copy.read(&dirs, &mut copier)?,
        None if dirs.is_running => running::read(&dirs)?,
        None => stopped::read(&dirs, |_| true)?,
    };
    let origin = match dirs.is_running {
        true => String::new(),
        false => format!(", from {}, where no broker runs", dirs.dirs[0].display()),
    };
    // The segment files are open, so the locks can be released and a broker may start again.
    drop(dirs);
    accept_offline(&source, options)?;
    if source.topic_defaults.is_empty() {
        // The user may have no access to the secrets that the file names.
        let config = broker_config(options).ok().flatten();
        source.topic_defaults = config.as_ref().map_or_else(|| destination.topic_defaults(), topic_defaults);
    }
    let is_quiet = options.has("quiet");
    // A scheduled job is told once that its broker has become a cluster member.
    if !is_quiet || source.is_member && destination.is_new() {
        explain_limits(&source);
    }
    let (count, bytes, is_partial) = (source.partitions.len(), source.bytes(), !source.offline.is_empty());
    let has_faults = destination.replace(source, &mut copier)?;
    let (total, copied, to) = (size(bytes), size(copier.copied_bytes()), to.display());
    let summary = format!("{count} partitions with {total} in {to} ({copied} copied){origin}");
    if is_partial || has_faults || copier.has_copied_damage() {
        return Err(Status::DamageRemains
            .because(format!("Backup written with damage: {summary}. Restore it with --ignore-damage.")));
    }
    if is_quiet { Ok(()) } else { Ok(writeln!(out, "Backup complete: {summary}")?) }
}

fn explain_limits(source: &Source) {
    if source.is_member {
        tell!(
            "This broker is a cluster member. Its backup has only its own replicas, without topic settings, ACLs and users, and a \
             transaction may be partly in it. Use it with `thalweg restore --topic` to salvage records. It cannot restore the member."
        );
    }
    if source.partitions.iter().any(|partition| partition.cut.remote_start.is_some()) {
        tell!(
            "Records that are only in tiered storage are not copied. A restored broker reads them from the same store."
        );
    }
}

/// The broker's configuration, if the user has named its file.
fn broker_config(options: &Parsed) -> Result<Option<BrokerConfig>> {
    match has_other_sources(options) {
        true => Ok(Some(crate::broker_config::load(options)?.config)),
        false => {
            options.value("config")?.map(|file| crate::storage::read_config(Path::new(file))).transpose()
        }
    }
}

/// Whether the broker has settings that are not in its file.
fn has_other_sources(options: &Parsed) -> bool {
    options.has_if_known("from-env") || options.has_if_known("override")
}

/// The log directories, and the backup directory from the option that `backup` names.
fn paths(options: &Parsed, backup: &'static str) -> Result<(Vec<PathBuf>, PathBuf)> {
    if let Some(word) = options.rest.first() {
        let advice = match (options.has(backup), options.has_if_known("topic")) {
            (false, _) => format!("Name the backup with --{backup}."),
            (true, true) => "Separate several topics or log directories with commas.".to_owned(),
            (true, false) => "Separate several log directories with commas.".to_owned(),
        };
        return Err(Failure::usage(format!("Unexpected argument {word}. {advice}")));
    }
    let dirs = named_log_dirs(options)?;
    let backup = options
        .value(backup)?
        .filter(|path| !path.is_empty())
        .ok_or_else(|| Failure::usage(format!("Specify the backup's directory with --{backup}.")))?;
    Ok((dirs, Path::new(backup).to_owned()))
}

fn named_log_dirs(options: &Parsed) -> Result<Vec<PathBuf>> {
    options.exclude_each_other(&["config", "log-dirs"])?;
    if has_other_sources(options) {
        options.exclude("log-dirs", &["from-env", "override"])?;
        let config = crate::broker_config::load(options)?.config;
        return match config.properties.names_log_dirs() {
            true => Ok(config.log_dirs),
            false => crate::broker_config::default_log_dirs(options.value("config")?.map(Path::new)),
        };
    }
    let dirs = unchanged_log_dirs(options, "Add the broker's --override or --from-env, or use --log-dirs.")?;
    dirs.filter(|dirs| !dirs.is_empty())
        .ok_or_else(|| Failure::usage("Specify the broker's --config or its --log-dirs."))
}

/// The directories of `--log-dirs`, or those of `--config` unless its broker [overrides](crate::log_dir_override) them.
fn unchanged_log_dirs(options: &Parsed, remedy: &str) -> Result<Option<Vec<PathBuf>>> {
    let dirs = doctor::log_dirs(options)?;
    if let Some((file, dirs)) = options.value("config")?.zip(dirs.as_ref()) {
        crate::log_dir_override::check(Path::new(file), dirs, remedy)?;
    }
    Ok(dirs)
}

fn copier(options: &Parsed) -> Result<Copier> {
    let rate = |text| {
        bytes_per_second(text).ok_or_else(|| {
            Failure::usage(format!("--throttle {text} is not a positive number of bytes, such as 20M."))
        })
    };
    let mut copier =
        Copier::new(options.value("throttle")?.map(rate).transpose()?, options.has("ignore-damage"));
    copier.is_quiet = options.has_if_known("quiet");
    Ok(copier)
}

fn bytes_per_second(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let unit = |(suffix, shift)| Some((text.strip_suffix(suffix)?, shift));
    let (digits, shift) = [('K', 10), ('M', 20), ('G', 30)].into_iter().find_map(unit).unwrap_or((&text, 0));
    digits.parse::<u64>().ok()?.checked_mul(1 << shift).filter(|rate| *rate > 0)
}

/// Rejects a source with offline partitions or directories, unless the user has accepted that.
fn accept_offline(source: &Source, options: &Parsed) -> Result<()> {
    source.offline.iter().for_each(|what| tell!("Cannot copy {what}"));
    if source.offline.is_empty() || options.has("ignore-damage") {
        return Ok(());
    }
    Err(Failure::message("Nothing was copied. Fix the errors above, or copy the rest with --ignore-damage."))
}
