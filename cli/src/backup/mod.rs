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
//! may share files through hard links. A new backup replaces the previous one with a single rename.

mod arguments;
mod batches;
pub(crate) mod completeness;
mod copier;
mod destination;
mod files;
mod log_dir;
mod loss;
mod manifest;
mod partition;
pub mod recover;
pub mod restore;
mod running;
pub mod scanner;
mod segment;
mod source;
mod stopped;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::path::{Path, PathBuf};

use crate::doctor::{self, size};
use crate::failure::Failure;
use crate::options::{HELP, Opt, Parsed, Spec, VERSION, flag, text};
use crate::tool::Tool;
use copier::Copier;
use destination::Destination;
use log_dir::LogDirs;
use source::Source;

type Result<T> = std::result::Result<T, Failure>;

pub const TOOL: Tool = Tool {
    name: "backup",
    summary: "Copies the data of a running or stopped broker to a directory, or updates such a backup.",
    on_nothing: None,
    spec: &SPEC,
    run,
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
        LOG_DIRS,
        text("to", "Directory", "REQUIRED: a new or empty directory, or an earlier backup of this broker."),
        THROTTLE,
        IGNORE_DAMAGE,
        flag(
            "overwrite",
            "Replace an earlier backup even if it has records that the broker lacks, or a broker has run on it.",
        ),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<()> {
    arguments::check(&SPEC, options)?;
    let (dirs, to) = paths(options, "to")?;
    let mut copier = copier(options)?;
    let dirs = LogDirs::open(&dirs)?;
    let destination = Destination::open(&to, &dirs, options.has("overwrite"))?;
    let source = if dirs.is_running { running::read(&dirs)? } else { stopped::read(&dirs, |_| true)? };
    // The segment files are open, so the locks can be released and a broker may start again.
    drop(dirs);
    accept_offline(&source, options)?;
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
    let (count, bytes) = (source.partitions.len(), source.bytes());
    destination.replace(source, &mut copier)?;
    let (total, copied, to) = (size(bytes), size(copier.copied_bytes()), to.display());
    Ok(writeln!(out, "Backup complete: {count} partitions with {total} in {to} ({copied} copied)")?)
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
    options.exclude_each_other(&["config", "log-dirs"])?;
    let dirs = doctor::log_dirs(options)?.filter(|dirs| !dirs.is_empty());
    let dirs = dirs.ok_or_else(|| Failure::usage("Specify the broker's --config or its --log-dirs."))?;
    let backup = options
        .value(backup)?
        .filter(|path| !path.is_empty())
        .ok_or_else(|| Failure::usage(format!("Specify the backup's directory with --{backup}.")))?;
    Ok((dirs, Path::new(backup).to_owned()))
}

fn copier(options: &Parsed) -> Result<Copier> {
    let rate = |text| {
        bytes_per_second(text).ok_or_else(|| {
            Failure::usage(format!("--throttle {text} is not a positive number of bytes, such as 20M."))
        })
    };
    Ok(Copier::new(options.value("throttle")?.map(rate).transpose()?, options.has("ignore-damage")))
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
