//! `thalweg claim-store`: lets a broker on a backup, or on restored log directories, delete objects from its store.
//!
//! The claim removes the [`COPY_MARKS`]. It needs no lock: a running broker notices it within seconds, and an interrupted claim
//! leaves a mark, which still protects the store.

use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_lifecycle::backup::{COPY_MARKS, MANIFEST_NAME, UNCLAIMED_NAME, check_startable};

use super::files::{self, Access};
use super::lineage::Version;
use super::{CONFIG, LOG_DIRS, Result, log_dir, named_log_dirs, status};
use crate::broker_config::{FROM_ENV, OVERRIDE};
use crate::failure::Failure;
use crate::options::argparse::Outcome;
use crate::options::{HELP, Parsed, Spec, VERSION};
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "claim-store",
    summary: "Lets a restored broker delete objects from tiered storage. Run it only when the original broker is gone for good.",
    on_nothing: None,
    spec: &SPEC,
    run: |options, out| run(options, out).map_err(status::for_usage),
};

const SPEC: Spec =
    Spec { options: &[CONFIG, FROM_ENV, OVERRIDE, LOG_DIRS, HELP, VERSION], abbreviations: false };

/// Marks restored log directories. The marks are durable once the directories are synced.
pub(super) fn mark_unclaimed(dirs: &[PathBuf], access: Access) -> Result<()> {
    dirs.iter().try_for_each(|dir| access.write(&dir.join(UNCLAIMED_NAME), &[]))?;
    tell!(
        "The restored broker deletes no object from tiered storage. Once the original broker is gone for good, run `thalweg claim-store`."
    );
    Ok(())
}

pub(crate) fn parse(arguments: &[String]) -> Result<Outcome> {
    status::parse(&TOOL, arguments)
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<()> {
    super::arguments::check(&SPEC, options)?;
    crate::broker_config::report_ignored_variables(options);
    if let Some(word) = options.rest.first() {
        return Err(Failure::usage(format!(
            "Unexpected argument {word}. Name the broker with --config or --log-dirs."
        )));
    }
    let dirs = log_dir::resolve_all(&named_log_dirs(options)?)?;
    dirs.iter().try_for_each(|dir| check_claimable(dir))?;
    // Only the manifest shows that the broker began on a backup, which later updates must know. A damaged one stops no claim.
    if dirs.iter().any(|dir| dir.join(MANIFEST_NAME).exists())
        && let Ok(version) = Version::read(&dirs)
    {
        version.lineage.write(&dirs, Access::at(&dirs[0])?.for_files())?;
    }
    let mut was_marked = false;
    for dir in &dirs {
        for mark in COPY_MARKS.map(|name| dir.join(name)) {
            was_marked |= mark.try_exists().map_err(files::failed("read", &mark))?;
            files::remove(&mark)?;
        }
        files::sync_dir(dir)?;
    }
    let outcome = match was_marked {
        true => {
            "The broker now owns its store. It applies retention, and deletes the objects that it no longer needs."
        }
        false => "The broker already owns its store.",
    };
    Ok(writeln!(out, "{outcome}")?)
}

fn check_claimable(dir: &Path) -> Result<()> {
    check_startable(dir, false).map_err(|error| Failure::message(format!("The {error}.")))?;
    let why = if files::list(dir)?.is_empty() {
        "is empty or does not exist. Name the broker's log directories."
    } else if dir.join(MANIFEST_NAME).exists() && !log_dir::is_used(dir)? {
        "is a backup on which no broker has run. Restore it or start a broker on a copy, and claim the store for that."
    } else {
        return Ok(());
    };
    Err(Failure::message(format!("{} {why}", dir.display())))
}
