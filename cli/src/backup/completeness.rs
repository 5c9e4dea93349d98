//! Checks for `thalweg verify`: a backup can be restored, and a broker has all the records
//! of its journal.

use std::path::{Path, PathBuf};

use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::recovery::resolve::{self, Dispute};
use thalweg_lifecycle::backup::{INCOMPLETE_NAME, MANIFEST_NAME};

use super::manifest::Manifest;
use super::{contents, lineage, log_dir};

/// One message for each partition whose directory conflicts with a held file. Missing directories and damaged
/// held files are reported by the log directory check.
///
/// # Errors
/// If the directories and the held files cannot be compared.
pub(crate) fn conflicts(dirs: &[PathBuf]) -> Result<Vec<String>, String> {
    if log_dir::held_files(dirs).unwrap_or_default().iter().all(|(id, _)| id.is_aside) {
        return Ok(Vec::new());
    }
    let io = Io::new(DriverChoice::Epoll.open().map_err(|error| error.to_string())?);
    let inspection = io.block_on(resolve::inspect(&io, dirs));
    io.shutdown();
    let inspection = inspection.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    let conflict = |dispute: &Dispute| {
        let (dir, _) = dispute.directory.as_ref()?;
        let mut pending = dispute.held.iter().filter(|side| !side.is_aside && side.records.is_ok());
        let (path, obstacle) =
            pending.find_map(|side| Some((side.path.display(), side.obstacle.as_ref()?)))?;
        Some(format!(
            "{}: the partition is offline, and {path} cannot be applied: {obstacle}. Put the original directory back, or run `thalweg recover`",
            dir.display()
        ))
    };
    Ok(inspection.disputes.iter().filter_map(conflict).collect())
}

/// One message for each problem. Empty for a directory that is not a backup, or on which a broker has run since.
pub(crate) fn faults(dir: &Path) -> Vec<String> {
    if dir.join(INCOMPLETE_NAME).is_dir() {
        return vec![format!(
            "{}: a backup or a restore into this directory has not finished. Repeat it",
            dir.display()
        )];
    }
    // Read errors are reported by the log directory check.
    if log_dir::is_used(dir).unwrap_or(true) {
        return Vec::new();
    }
    match Manifest::read(dir) {
        Ok(Some(manifest)) => contents::faults(dir, &manifest),
        Ok(None) if has_lost_its_manifest(dir) => {
            vec![format!(
                "{}: it is missing, so this backup cannot be restored",
                dir.join(MANIFEST_NAME).display()
            )]
        }
        Ok(None) => Vec::new(),
        Err(failure) => vec![failure.text()],
    }
}

/// Only a backup or a restore puts a metadata log where no broker has run, and a restore leaves files of its own.
fn has_lost_its_manifest(dir: &Path) -> bool {
    let is_restored = [log_dir::LOCK_NAME, lineage::FILE_NAME].iter().any(|name| dir.join(name).exists());
    !is_restored && log_dir::is_standalone(&[dir.to_owned()])
}
