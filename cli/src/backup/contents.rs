//! Reads a backup, and decides whether it can be restored. `restore` reads its input here, and `backup` and `verify` apply the
//! same rules to theirs.
//!
//! The rules cover the files and the logs that a restore interprets. The batches of the other logs are checked as they are copied.

use std::path::Path;

use super::log_dir::{self, LogDirs};
use super::manifest::Manifest;
use super::restore::transactions;
use super::source::Source;
use super::{Result, stopped};

/// Opens the partitions of the topics that `is_wanted`, and lists in `offline` what is missing or unusable. It takes no lock.
pub(super) fn read(dir: &Path, manifest: &Manifest, is_wanted: impl Fn(&str) -> bool) -> Result<Source> {
    let mut source =
        stopped::read(&LogDirs::of_backup(dir)?, |topic| is_wanted(topic) && manifest.covers(topic))?;
    if !log_dir::is_used(dir)? {
        source.offline.extend(manifest.differences(dir, is_wanted)?);
    }
    if let Err(failure) = transactions::committing(&source.partitions) {
        source.offline.push(format!("the transactions: {}", failure.text()));
    }
    Ok(source)
}

/// One message for each reason for which a restore would refuse the backup.
pub(super) fn faults(dir: &Path, manifest: &Manifest) -> Vec<String> {
    read(dir, manifest, |_| true).map_or_else(|failure| vec![failure.text()], |source| source.offline)
}
